"""The systemd unit of `majula up --service`: one of the system for root, else one of the user."""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
import time
from contextlib import suppress
from functools import cached_property
from pathlib import Path

import click

from majula.api import folders
from majula.api.cli.unit import interpreter_of, runs_file, unit_text, with_interpreter
from majula.config import NodeConfig
from majula.config.files import replace_file
from majula.runner.exits import BAD_CONFIG, NOT_READY, USAGE, NodeExit

SYSTEM_UNITS = Path("/etc/systemd/system")
_NAME = "majula.service"
_SCOPE_S = 5.0
_POLL_S = 0.02


class Service:
    """The unit that runs the node of `file` for the user `uid`. Its methods raise NodeExit if systemd refuses."""

    KIND = "unit"
    OCCASION = "boot"

    def __init__(self, file: Path, uid: int) -> None:
        self._file = file
        self._uid = uid
        self._scope = ["--user"] if uid else []

    @cached_property
    def path(self) -> Path:
        """Where systemd looks for the unit. A user's manager has its own XDG_CONFIG_HOME, which need not be the shell's."""
        if not self._uid:
            return SYSTEM_UNITS / _NAME
        with suppress(_Failed, ValueError):
            for folder in map(Path, shlex.split(self._run("systemctl", "--user", "show", "--property=UnitPath", "--value"))):
                if folder.name == "user.control":  # the first one lies beside the user's own units
                    return folder.with_name("user") / _NAME
        return folders.config_home() / "systemd/user" / _NAME

    @property
    def text(self) -> str:
        """Of the installed unit; empty: there is none for this node."""
        text = self.path.read_text(errors="replace") if self.path.is_file() else ""
        return text if runs_file(text, self._file) else ""

    @property
    def is_installed(self) -> bool:
        return bool(self.text)

    @property
    def is_name_taken(self) -> bool:
        """By any unit, also that of another node."""
        return os.path.lexists(self.path)

    @property
    def is_usable(self) -> bool:
        """Whether the unit is installed, and systemd answers."""
        return self.is_installed and not self._problem("systemctl", *self._scope, "show-environment")

    @property
    def is_active(self) -> bool:
        return self.is_installed and not self._problem("systemctl", *self._scope, "is-active", _NAME)

    @property
    def outlasts_login(self) -> bool:
        """False: systemd stops the unit when its user has logged out."""
        try:
            return not self._uid or self._run("loginctl", "show-user", str(self._uid), "--property=Linger", "--value") == "yes"
        except _Failed:
            return False

    @property
    def log_command(self) -> str:
        return shlex.join(["journalctl", *self._scope, "-u", "majula"])

    def check(self) -> None:
        """Refuse, before anything is changed, if the unit cannot be installed."""
        if self.is_name_taken and not self.is_installed:
            raise NodeExit(USAGE, f"{self.path} is the unit of another node: remove it, or leave out --service")
        if problem := self._problem("systemctl", *self._scope, "show-environment"):
            raise NodeExit(USAGE, f"systemd does not answer ({problem}): log in as this user, or leave out --service")

    def check_installed(self) -> None:
        """Refuse if the installed unit cannot start the node. Warn if it starts another installation, or ends at logout."""
        python = interpreter_of(self.text)
        if python is not None and not python.exists():
            raise NodeExit(BAD_CONFIG, f"{self.path} starts {python}, which is gone: `majula up --service` corrects the unit")
        if python is not None and python.parent.resolve() != Path(sys.executable).parent.resolve():
            print(
                f"warning: the unit starts {python}, not this installation: `majula up --service` changes that", file=sys.stderr
            )

        if self.is_installed and not self.outlasts_login:
            print(f"warning: the unit runs only while you are logged in: {self._lingering_advice}", file=sys.stderr)

    @property
    def _lingering_advice(self) -> str:
        return f"run `sudo loginctl enable-linger {self._uid}`, then `majula up --service`"

    def install(self) -> None:
        """Write the unit, or give it this interpreter, and let it start at boot."""
        python = Path(os.path.abspath(sys.executable))
        try:
            if former := self.text:
                text = with_interpreter(former, python)
            else:
                run_root = os.environ.get("MAJULA_RUN_ROOT", "")
                text = unit_text(python, self._file, None if self._uid else "root", run_root=run_root)
        except click.UsageError as error:
            raise NodeExit(USAGE, error.message) from None
        self.write(text)
        self._systemctl("enable", _NAME)
        if not self.outlasts_login and (
            problem := self._problem("loginctl", "--no-ask-password", "enable-linger", str(self._uid))
        ):
            print(
                f"warning: the service runs only while you are logged in ({problem}): {self._lingering_advice}", file=sys.stderr
            )

    def write(self, text: str) -> None:
        """Give the unit this text; empty: remove it."""
        if not text:
            self._systemctl("disable", _NAME)
            self.path.unlink()
        elif text != self.text:
            self.path.parent.mkdir(parents=True, exist_ok=True)
            replace_file(self.path, text.encode(), mode=0o644)
        self._systemctl("daemon-reload")
        if not text:
            self._problem("systemctl", *self._scope, "reset-failed", _NAME)  # refused if it has not failed

    def start(self, config: NodeConfig) -> None:
        """Returns when the node has told systemd that it is ready."""
        self._systemctl("start", _NAME)

    def stop(self) -> None:
        self._systemctl("stop", _NAME)

    def leave_login(self) -> None:
        """Move this process into a scope of its own, if systemd can: logind may kill all processes of a login that ends."""
        name = f"majula-restart-{os.getpid()}.scope"
        manager = ("org.freedesktop.systemd1", "/org/freedesktop/systemd1", "org.freedesktop.systemd1.Manager")
        call = ("StartTransientUnit", "ssa(sv)a(sa(sv))", name, "fail", "1", "PIDs", "au", "1", str(os.getpid()), "0")
        if self._problem("busctl", *self._scope, "call", *manager, *call):
            return
        deadline = time.monotonic() + _SCOPE_S
        while name not in Path("/proc/self/cgroup").read_text() and time.monotonic() < deadline:
            time.sleep(_POLL_S)

    def _systemctl(self, *words: str) -> None:
        command = ["systemctl", *self._scope, *words]
        if problem := self._problem(*command):
            raise NodeExit(NOT_READY, f"`{shlex.join(command)}` has failed ({problem}): see `{self.log_command}`")

    def _problem(self, *command: str) -> str:
        """Why the command has failed; empty: it has not."""
        try:
            self._run(*command)
        except _Failed as error:
            return str(error)
        return ""

    def _run(self, *command: str) -> str:
        """What the command prints. Raises _Failed."""
        environment = {"XDG_RUNTIME_DIR": f"/run/user/{self._uid}", **os.environ}  # cron and `su` do not set it
        try:
            done = subprocess.run(  # noqa: S603 - programs of systemd, without a shell
                command, env=environment, stdin=subprocess.DEVNULL, capture_output=True, errors="replace", check=False
            )
        except OSError as error:
            raise _Failed(f"{command[0]}: {error.strerror}") from error
        if done.returncode:
            raise _Failed(done.stderr.strip().partition("\n")[0] or f"exit code {done.returncode}")
        return done.stdout.strip()


class _Failed(Exception):
    """A command of systemd has failed."""
