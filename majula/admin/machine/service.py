"""`majula up --service`: the unit, agent or task that starts the node at boot or at login."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from majula.admin.machine import background
from majula.api import folders
from majula.config import NodeConfig
from majula.config.files import replace_file
from majula.runner.exits import BAD_CONFIG, NOT_READY, USAGE, NodeExit
from majula.runner.process import LOG_FILE
from majula.system import HAS_SYSTEMD, files
from majula.system.programs import open_log
from majula.system.services import Launch, LoginJob, Refused
from majula.system.services.linux import Unit

_BEGUN_S = 20.0
"""The manager has this long to start the job."""


class Service:
    """The job of this system and user for the node of `file`. Its methods raise NodeExit if the manager refuses."""

    def __init__(self, file: Path) -> None:
        self._log = folders.log_file()
        self._marker = folders.service_marker(file)
        variables = {LOG_FILE: str(self._log)}
        if run_root := os.environ.get("MAJULA_RUN_ROOT"):
            variables["MAJULA_RUN_ROOT"] = run_root
        launch = Launch(Path(os.path.abspath(sys.executable)), background.RUNNER, file, self._log, variables)
        self.job = Unit(launch, files.user_id(), folders.config_home()) if HAS_SYSTEMD else LoginJob(launch)

    @property
    def is_installed(self) -> bool:
        return bool(self.job.text)

    @property
    def is_usable(self) -> bool:
        """Whether the job is installed, and its manager can start it now."""
        return self.is_installed and not self.job.obstacle

    @property
    def is_active(self) -> bool:
        return self.is_installed and self.job.is_running

    @property
    def outlasts_login(self) -> bool:
        return not self.job.logout_advice

    @property
    def shown_log(self) -> str:
        """The path of the running node's log, or the command that prints it."""
        return self.job.log_command if isinstance(self.job, Unit) and self.is_active else files.quoted(self._log)

    def check(self) -> None:
        """Refuse, before anything is changed, if the job cannot be installed."""
        job = self.job
        if job.is_name_taken and not self.is_installed:
            subject = f"{job.path} is" if os.path.lexists(job.path) else "this user has"
            raise NodeExit(USAGE, f"{subject} the {job.KIND} of another node: remove it, or leave out --service")
        if obstacle := job.obstacle:
            raise NodeExit(USAGE, f"{obstacle}, or leave out --service")
        if not isinstance(job, Unit):  # its text depends on the node's file, which may not exist yet
            with _refusals(USAGE):
                job.wanted_text()

    def check_installed(self) -> None:
        """Refuse if the installed job cannot start the node. Warn if it starts another installation, or ends at logout."""
        if (python := self.job.python) is not None:
            starts = f"the {self.job.KIND} starts {python}"
            if not python.exists():
                raise NodeExit(BAD_CONFIG, f"{starts}, which is gone: `majula up --service` corrects that")
            if python.parent.resolve() != Path(sys.executable).parent.resolve():
                print(f"warning: {starts}, not this installation: `majula up --service` changes that", file=sys.stderr)
        if self.is_installed and (advice := self.job.logout_advice):
            print(f"warning: the {self.job.KIND} runs only while you are logged in: {advice}", file=sys.stderr)

    def install(self) -> None:
        """Write the job, or give it this interpreter, and let it start at boot or at login."""
        with _refusals(USAGE):
            self.write(self.job.wanted_text())
        with _refusals(NOT_READY):
            if note := self.job.enable():
                print(note, file=sys.stderr)

    def write(self, text: str) -> None:
        """Give the job this text; empty: remove it."""
        job = self.job
        with _refusals(NOT_READY):
            if not text:
                job.remove()
                return
            if text != (former := job.text):
                job.make_folder()
                replace_file(job.path, text.encode(), mode=job.FILE_MODE)
                try:
                    job.register()
                except Refused:
                    replace_file(job.path, former.encode(), mode=job.FILE_MODE)  # else the next attempt would find nothing to do
                    raise
            job.reload()

    def start(self, config: NodeConfig) -> None:
        """Start the job, and wait until the node is ready."""
        with suppress(OSError):  # a full disk must not keep the node down
            self._marker.touch(0o600)
        with _refusals(NOT_READY):
            if isinstance(self.job, Unit):
                self.job.start()
            else:
                self._start_and_watch(config)

    def _start_and_watch(self, config: NodeConfig) -> None:
        """Start a job whose manager neither waits for the node nor says why it has ended."""
        with suppress(OSError):  # launchd makes no folder, and no private file
            files.make_private_folder(self._log.parent)
            os.close(open_log(self._log))
        offset = self._log.stat().st_size if self._log.exists() else 0
        self.job.start()
        deadline = time.monotonic() + _BEGUN_S

        def check_alive() -> None:
            if not self.job.is_running and (background.reasons_in(self._log, offset) or time.monotonic() > deadline):
                raise NodeExit(NOT_READY, background.why_not_started(self._log, offset))

        background.until_ready(config, check_alive)

    def stop(self) -> None:
        with _refusals(NOT_READY):
            self.job.stop()


@contextmanager
def _refusals(code: int) -> Iterator[None]:
    try:
        yield
    except Refused as error:
        raise NodeExit(code, str(error)) from None
