"""`majula up --service` on macOS and Windows: a job that starts the node when its user logs in."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from majula.admin.machine import background
from majula.admin.machine.systemd import Service
from majula.api import folders
from majula.config import NodeConfig
from majula.config.files import replace_file
from majula.runner.exits import BAD_CONFIG, NOT_READY, USAGE, NodeExit
from majula.runner.process import LOG_FILE
from majula.system import HAS_SYSTEMD, files
from majula.system.programs import open_log
from majula.system.services import Launch, LoginJob, Refused

_BEGUN_S = 20.0
"""The manager has this long to start the job."""


class LoginService:
    """The job that runs the node of `file`. It offers what `Service` does, and raises NodeExit if the manager refuses."""

    KIND = LoginJob.KIND
    OCCASION = "login"

    outlasts_login = True
    """It belongs to the desktop, so the end of a terminal or of a login by SSH does not stop it."""

    def __init__(self, file: Path) -> None:
        self._log = folders.log_file()
        variables = {LOG_FILE: str(self._log)}
        if run_root := os.environ.get("MAJULA_RUN_ROOT"):
            variables["MAJULA_RUN_ROOT"] = run_root
        self._job = LoginJob(Launch(Path(os.path.abspath(sys.executable)), background.RUNNER, file, self._log, variables))
        self.path = self._job.path
        self.log_command = files.quoted(self._log)

    @property
    def text(self) -> str:
        return self._job.text

    @property
    def is_installed(self) -> bool:
        return bool(self.text)

    @property
    def is_name_taken(self) -> bool:
        return self._job.is_name_taken

    @property
    def is_usable(self) -> bool:
        return self.is_installed and self._job.has_desktop

    @property
    def is_active(self) -> bool:
        return self.is_installed and self._job.is_running

    def check(self) -> None:
        if self.is_name_taken and not self.is_installed:
            raise NodeExit(USAGE, f"this user has the {self.KIND} of another node: remove it, or leave out --service")
        if not self._job.has_desktop:
            raise NodeExit(USAGE, f"a {self.KIND} needs a login at the screen: run this command there, or leave out --service")
        with _refusals(USAGE):
            self._job.wanted_text()

    def check_installed(self) -> None:
        if (python := self._job.python) is None:
            return
        if not python.exists():
            raise NodeExit(BAD_CONFIG, f"the {self.KIND} starts {python}, which is gone: `majula up --service` corrects that")
        if python.parent.resolve() != Path(sys.executable).parent.resolve():
            advice = "`majula up --service` changes that"
            print(f"warning: the {self.KIND} starts {python}, not this installation: {advice}", file=sys.stderr)

    def install(self) -> None:
        with _refusals(USAGE):
            self.write(self._job.wanted_text())
        print(f"the {self.KIND} runs the node while you are logged in at the screen, not from the boot on", file=sys.stderr)

    def write(self, text: str) -> None:
        with _refusals(NOT_READY):
            if not text:
                self._job.remove()
            elif text != (former := self.text):
                files.make_private_folder(self.path.parent)
                replace_file(self.path, text.encode(), mode=0o600)
                try:
                    self._job.register()
                except Refused:
                    replace_file(self.path, former.encode(), mode=0o600)  # else the next attempt would find nothing to do
                    raise

    def start(self, config: NodeConfig) -> None:
        """Returns when the node is ready."""
        with suppress(OSError):  # launchd makes no folder, and no private file
            files.make_private_folder(self._log.parent)
            os.close(open_log(self._log))
        offset = self._log.stat().st_size if self._log.exists() else 0
        with _refusals(NOT_READY):
            self._job.start()
        deadline = time.monotonic() + _BEGUN_S

        def check_alive() -> None:
            if not self._job.is_running and (background.reasons_in(self._log, offset) or time.monotonic() > deadline):
                raise NodeExit(NOT_READY, background.why_not_started(self._log, offset))

        background.until_ready(config, check_alive)

    def stop(self) -> None:
        with _refusals(NOT_READY):
            self._job.stop()

    def leave_login(self) -> None:
        """A detached process has left it already."""


AnyService = Service | LoginService


def service_of(file: Path) -> AnyService:
    """That of this system and user."""
    return Service(file, files.user_id()) if HAS_SYSTEMD else LoginService(file)


@contextmanager
def _refusals(code: int) -> Iterator[None]:
    try:
        yield
    except Refused as error:
        raise NodeExit(code, str(error)) from None
