"""The node of `majula up` and `majula join`: its files, and how a change of them comes into force.

Its owner may be logged in through this node, and that login ends when the node stops. So a detached process replaces a node that
runs, and starts it as it was if the new one does not come up.
"""

from __future__ import annotations

import importlib
import os
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from shlex import quote
from typing import Any

import msgspec

from majula import findings, roles
from majula.actorsystem.process import describe
from majula.api import folders
from majula.api.cli.start import held_interrupts
from majula.api.console_address import console_url
from majula.config import NodeConfig
from majula.config.channels import has_links
from majula.config.files import host_name, replace_file, shown
from majula.config.load import Surroundings, read_node_config
from majula.config.revisions import RevisionStore
from majula.errors import ConfigError, DiskFull, MajulaError
from majula.identity.certificate import read_certificate
from majula.identity.files import load_authority, load_certificates, unfinished_authority
from majula.identity.operations import NodeId
from majula.runner import background, machine_file
from majula.runner.detached import run_detached
from majula.runner.exits import ALREADY_RUNNING, BAD_CONFIG, CANNOT_BIND, CANNOT_WRITE, NOT_READY, USAGE, NodeExit
from majula.runner.layout import not_free
from majula.runner.lock import DirectoryLock
from majula.runner.plan import make_plan
from majula.runner.service import Service
from majula.runner.stored_files import damaged_files
from majula.storage import read_file

RELINK_S = 30.0
"""A change is taken back if a member that was linked is not linked again by then."""
_HUNG_S = 30.0
"""A restart kills a node that has not stopped this long after `drain_s`."""


class Options(msgspec.Struct, frozen=True):
    """Those of the command line; None: not given. source: of the invite."""

    name: str | None = None
    port: int | None = None
    public: str | None = None
    source: str | None = None
    compact: bool = False
    service: bool = False
    foreground: bool = False
    disable: bool = False


class _Way(msgspec.Struct, frozen=True):
    """How a node is started. text: of its file. unit: the text of the installed one; empty: there is none."""

    text: bytes
    unit: str
    by_unit: bool


def stop(service: Service, data_dir: Path, *, kill_after_s: float | None = None) -> None:
    """Stop the node, however it was started."""
    background.stop(data_dir, kill_after_s=kill_after_s)
    if service.is_usable:
        service.stop()  # systemd may be about to restart a node that has failed


class OwnNode:
    """The node as its files describe it.

    Attributes:
        stored: the text of its file; empty: there is none yet, and `config` is that of a new node.
        certificate, root: its own and that of its authority; empty: it has none.
        authority: None: this node is not one.
    """

    def __init__(self, options: Options) -> None:
        self._options = options
        self.file = folders.node_file()
        self._service = Service(self.file, os.getuid())
        if options.service:
            self._service.check()
        elif not options.foreground:
            self._service.check_interpreter()
        self.stored = read_file(self.file)
        self._text = self.stored or machine_file.first_text(host_name(), folders.data_dir())
        self.config = self._read(self._text)
        self.data_dir = Path(self.config.data_dir)
        self.certificate, self.root = load_certificates(self.data_dir)
        is_unfinished = unfinished_authority(self.data_dir) is not None
        if is_unfinished and options.public is None:
            raise NodeExit(USAGE, f"`majula up --public HOST` was interrupted here: run it again. {self.how_to_leave()}")
        self.authority = None if is_unfinished else load_authority(self.data_dir)

    @property
    def is_in_mesh(self) -> bool:
        return bool(self.certificate) or has_links(self.config)

    @property
    def dials_public_node(self) -> bool:
        return any(one.name == machine_file.CHANNEL and one.type == "client" for one in self.config.channels)

    def how_to_leave(self) -> str:
        """A sentence with commands that put the node's files aside."""
        suffix = time.strftime("%Y%m%d-%H%M%S")
        moves = [f"mv {quote(str(path))} {quote(f'{path}.{suffix}')}" for path in (self.file, self.data_dir) if path.exists()]
        return f"To begin anew, put its files aside:\n  {' && '.join(['majula down', *moves])}"

    def text_with(self, name: str | None) -> bytes:
        """The file with this name, and with the port and the processes of the options."""
        if self.certificate:
            certified = read_certificate(self.certificate).node_id
            if name not in (None, certified):
                raise NodeExit(USAGE, f"this machine is {certified} in its mesh, and cannot become {name}. {self.how_to_leave()}")
            name = certified
        text = self._text
        if name is not None:
            try:
                text = machine_file.with_name(text, msgspec.convert(name, NodeId))
            except ValueError:
                raise NodeExit(USAGE, f"--name: expected up to 128 letters, digits and ._-, got {name!r}") from None
        if self._options.compact:
            text = machine_file.as_compact(text)
        return text if self._options.port is None else machine_file.with_port(text, self._options.port)

    def check(self, text: bytes) -> NodeConfig:
        """The configuration of this text. Raises if it is invalid, or if a port is in use that it asks for anew."""
        config = self._read(text)
        former = {listener.port for listener in make_plan(self.config).listeners} if self.stored else set()
        for listener in make_plan(config).listeners:
            if not listener.host or listener.port in former:
                continue
            if listener.port == config.majula_servers[0].port:
                option = "--port PORT"
            elif listener.role in (roles.SIGNALING, roles.LINKS + machine_file.CHANNEL):
                option = "--public HOST:PORT"
            else:
                continue  # the node reports those that the user has added
            if reason := not_free(listener):
                raise NodeExit(CANNOT_BIND, f"{reason}; `{option}` chooses another port")
        return config

    def apply(self, text: bytes, store_keys: Callable[[], object] | None = None, *, restarts: bool = False) -> None:
        """Let the node run with this file, wait until it is ready, and say so. With `--foreground`, only store the change.

        Args:
            store_keys: called while the node is stopped.
            restarts: also if nothing changes.
        """
        service = self._service
        store = partial(self._store, text, store_keys) if store_keys is not None or text != self.stored else None
        if store is not None and read_file(self.file) != self.stored:
            raise NodeExit(USAGE, f"{self.file} was changed meanwhile: run the command again")
        pid = background.pid_of(self.data_dir)
        if pid is None:
            if store is not None:
                stop(service, self.data_dir)
                store()
            if self._options.foreground:
                self.stored, self.config = text, self._read(text)
                return
            if self._options.service:
                service.install()
            self._start(self._read(text), by_unit=service.is_usable)
            words = "is up"
        elif self._options.foreground:
            raise NodeExit(ALREADY_RUNNING, f"{self.config.node_id} runs already (pid {pid}): `majula down` stops it")
        else:
            words = "is up" if self._change(pid, text, store, restarts=restarts) else "is up already"
        self.stored, self.config = text, self._read(text)
        self._say(words, background.until_ready(self.config))

    def _store(self, text: bytes, store_keys: Callable[[], object] | None) -> None:
        """Ctrl-C waits until both keys and file are stored."""
        self.file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        with held_interrupts():
            lock = DirectoryLock(self.data_dir)
            try:
                if store_keys is not None:
                    store_keys()
                replace_file(self.file, text, mode=None if self.stored else 0o600)
            finally:
                lock.release()

    def _start(self, config: NodeConfig, *, by_unit: bool) -> dict[str, Any]:
        """Returns the status of the node, once it is ready."""
        if by_unit:
            self._service.start()
        else:
            background.start(self.file, config, folders.log_file())
        return background.until_ready(config)

    def _change(self, pid: int, text: bytes, store: Callable[[], None] | None, *, restarts: bool) -> bool:
        """Restart the running node if that is needed. Returns whether it was."""
        service, is_wanted = self._service, restarts or store is not None
        if not is_wanted and not self._options.service:
            return False
        status = background.status_of(self.config)
        former = _Way(self._text_in_force(status), service.text, service.is_active)
        self._check_restart(pid, text, former)
        if self._options.service:
            service.install()
        # The restart may end the user's last login, and with it a unit that does not outlast logins.
        new = _Way(text, service.text, former.by_unit or (service.is_usable and service.outlasts_login))
        if not is_wanted and (not new.by_unit or (former.by_unit and former.unit == new.unit)):
            return False
        for one in _findings(status):
            if one.code in (findings.AUDIT_NOT_STORED.name, findings.REMOVALS_NOT_STORED.name):
                print(f"warning: {one.text}", file=sys.stderr)
        log = folders.log_file()
        print(f"restarting; this goes on if your connection ends, and {quote(str(log))} names a failure", file=sys.stderr)
        sys.stdout.flush()
        run_detached(partial(self._replace, store, former, new), log)
        return True

    def _text_in_force(self, status: dict[str, Any]) -> bytes:
        """The file before those edits by hand that wait for a restart.

        If an operation has changed it since, the file as it is: to go back must not return a right that was withdrawn.
        """
        number = (status.get("configuration") or {}).get("in_force")
        for entry, text in RevisionStore(self.data_dir / "config").newest_first() if number else ():
            if entry.revision == number:
                return text
            if entry.source != "file":
                break
        return self.stored

    def _check_restart(self, pid: int, text: bytes, former: _Way) -> None:
        """Refuse if it is known already that the node would not come back."""
        name = self.config.node_id
        if not former.by_unit and background.is_of_process_one(pid):
            raise NodeExit(USAGE, f"{name} is the command of a container or another service (pid {pid}): restart it there")
        problems = list(damaged_files(self.data_dir, name))
        try:
            for module in make_plan(self._read(text)).modules:
                importlib.import_module(module)
        except ImportError as error:
            problems.append(f"the installation is incomplete: {error}")
        if problems:
            raise NodeExit(BAD_CONFIG, "\n".join([f"{name} keeps running, as it would not start again:", *problems]))

    def _replace(self, store: Callable[[], None] | None, former: _Way, new: _Way) -> None:
        """The work of the detached process."""
        if new.by_unit:
            self._service.leave_login()
        must_link = new != former and self._is_linked(self.config, 0)
        try:
            self._stop()
            if store is not None:
                store()
            config = self._read(new.text)
            status = self._start(config, by_unit=new.by_unit)
            port = config.majula_servers[0].port
            if port != self.config.majula_servers[0].port and f":{port}/" not in _gateway(status):
                raise NodeExit(CANNOT_BIND, f"the gateway has not got the port {port}")
            if must_link and not self._is_linked(config, RELINK_S):
                raise NodeExit(NOT_READY, "the node has not linked again")
        except Exception as error:
            if new == former and background.pid_of(self.data_dir) is not None:
                raise  # it runs, and there is nothing to take back
            failure = _as_exit(error)
            raise NodeExit(failure.code, "\n".join([failure.reason, *self._go_back(former)])) from error

    def _go_back(self, former: _Way) -> list[str]:
        """Start the node as it was, else in any way. No failure ends this. Returns the outcome in words."""
        lines: list[str] = []

        def attempt(step: Callable[[], object]) -> bool:
            try:
                step()
            except Exception as error:
                lines.append(_as_exit(error).reason)
                return False
            return True

        def restore_file() -> None:
            if former.text != self.stored:
                edited = self.file.with_name(f"{self.file.name}.failed")
                replace_file(edited, self.stored, mode=0o600)
                lines.append(f"your edits are kept in {quote(str(edited))}")
            if read_file(self.file) != former.text:
                replace_file(self.file, former.text)

        attempt(self._stop)
        attempt(restore_file)
        if self._service.text != former.unit:
            attempt(partial(self._service.write, former.unit))
        name = self.config.node_id
        for by_unit in (True, False) if former.by_unit else (False,):
            if attempt(partial(self._start, self.config, by_unit=by_unit)) or background.pid_of(self.data_dir) is not None:
                return [*lines, f"{name} runs {'as before' if by_unit == former.by_unit else 'again, but outside its unit'}"]
            attempt(self._stop)
        return [*lines, f"{name} does not start as before either, and is down"]

    def _stop(self) -> None:
        stop(self._service, self.data_dir, kill_after_s=self.config.drain_s + _HUNG_S)

    def _is_linked(self, config: NodeConfig, patience_s: float) -> bool:
        with suppress(MajulaError):  # a node that does not answer
            link = background.link_of(config, machine_file.CHANNEL, patience_s)
            return link is not None and link.state == "up"
        return False

    def _say(self, words: str, status: dict[str, Any]) -> None:
        print(status["node_id"], words)
        if gateway := _gateway(status):
            print(f"  gateway  {gateway}")
            print(f"  console  {console_url(gateway)}   `majula console` opens it")
        print(f"  file     {quote(str(self.file))}")
        print(f"  log      {self._service.log_command if self._service.is_active else quote(str(folders.log_file()))}")
        for sentence in findings.sentences(_findings(status), "problem"):
            print(f"  problem  {sentence}")
        sys.stdout.flush()

    def become(self) -> None:
        """Replace this process by the node."""
        command = background.node_command(self.file)
        sys.stdout.flush()
        os.chdir(self.file.parent)
        with held_interrupts():
            os.execv(command[0], command)  # noqa: S606 - our own interpreter

    def _read(self, text: bytes) -> NodeConfig:
        loaded = read_node_config(text, shown(self.file), Surroundings.own(directory=self.file.parent))
        if loaded.refusals:
            raise ConfigError(problems=loaded.refusals)
        if not loaded.given.get("data_dir"):  # the default follows the name, and `down` must find it in any case
            raise NodeExit(BAD_CONFIG, f"{self.file} must name its data directory: add `data_dir: {loaded.config.data_dir}`")
        return loaded.config


def _gateway(status: dict[str, Any]) -> str:
    """The address of the first gateway that listens; empty: none does."""
    return next((line["address"] for line in status["addresses"] if line["address"].startswith("http")), "")


def _findings(status: dict[str, Any]) -> list[findings.Finding]:
    return msgspec.convert(status.get("findings", ()), list[findings.Finding])


def _as_exit(error: Exception) -> NodeExit:
    if isinstance(error, NodeExit):
        return error
    if isinstance(error, MajulaError):
        return NodeExit(CANNOT_WRITE if isinstance(error, DiskFull) else NOT_READY, error.message)
    return NodeExit(NOT_READY, describe(error))
