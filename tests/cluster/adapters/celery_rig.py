"""Real `celery` commands, and the program that sends them tasks."""

import json
import os
import secrets
import subprocess
import sys
from contextlib import ExitStack, suppress
from urllib.parse import urlencode

import psutil
from celery import Celery
from kombu import pools

import majula.celery  # noqa: F401
from tests.source_tree import ROOT
from tests.waiting import TIMEOUT_S, block_until


def url_of(node, /, **options):
    return f"majula://?{urlencode({'address': node.address()} | options)}"


class Command:
    """One running `celery` command. Its output is in a file."""

    def __init__(self, folder, words, environment):
        self._log = folder / f"{secrets.token_hex(4)}.log"
        with self._log.open("w") as log:
            command = [sys.executable, "-m", "celery", "-A", "tests.cluster.adapters.celery_app", *words]
            self.process = subprocess.Popen(command, cwd=folder, env=environment, stdout=log, stderr=log)

    @property
    def output(self):
        return self._log.read_text()

    def until_said(self, text):
        def has_said():
            has_ended = self.process.poll() is not None
            assert text in self.output or not has_ended, self.output
            return text in self.output

        block_until(has_said, what=text, poll_s=0.05)

    def stop(self):
        """A warm shutdown."""
        self.process.terminate()
        assert self.process.wait(TIMEOUT_S) == 0, self.output

    def kill(self):
        if self.process.poll() is None:
            main = psutil.Process(self.process.pid)
            main.suspend()  # or it would replace its children
            for process in [main, *main.children(recursive=True)]:
                with suppress(psutil.NoSuchProcess):
                    process.kill()
            self.process.wait()


class Application(ExitStack):
    """The commands and senders of one test. They share a folder, a prefix and `settings`, and end with the block."""

    def __init__(self, folder):
        super().__init__()
        self.folder = folder
        self.prefix = f"t{secrets.token_hex(3)}"
        self.settings = {}

    def url(self, node, /, **options):
        return url_of(node, **{"prefix": self.prefix} | options)

    def sender(self, node, /, **options):
        app = Celery(broker=self.url(node, **options), set_as_current=False)
        app.conf.update(self.settings)
        self.callback(_close, app)
        return app

    def command(self, node, /, *words, **options):
        variables = {"BROKER": self.url(node, **options), "SETTINGS": json.dumps(self.settings), "PYTHONPATH": str(ROOT)}
        command = Command(self.folder, words, os.environ | variables | {"PYTHONUNBUFFERED": "1"})
        self.callback(lambda: print(command.output))  # pytest shows it after a failure
        self.callback(command.kill)
        return command

    def worker(self, node, /, *words, name="one", mingles=False, **options):
        words = ("worker", "--loglevel=INFO", "--concurrency=2", f"--hostname={name}@test", *words)
        worker = self.command(node, *words, *([] if mingles else ["--without-mingle"]), **options)
        worker.until_said(f"{name}@test ready")
        return worker

    def ledger(self):
        path = self.folder / "ledger"
        return path.read_text().splitlines() if path.exists() else []

    def until_noted(self, *lines):
        block_until(lambda: set(lines) <= set(self.ledger()), what=f"{lines[:3]} in the ledger", poll_s=0.05)


def _close(app):
    """Also end the client, which would otherwise look for its node until the last test."""
    pools.reset()
    app.connection().transport.broker.discard()
    app.close()
