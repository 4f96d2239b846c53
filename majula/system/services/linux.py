"""The systemd unit of `majula up --service`: one of the system for root, else one of the user."""

from __future__ import annotations

import os
import shlex
from contextlib import suppress
from pathlib import Path

from majula.system.clock import lasts
from majula.system.services.shared import Job, Launch, Refused, Unanswered, output_of
from majula.system.services.unit_file import interpreter_of, runs_file, unit_text, with_interpreter

SYSTEM_UNITS = Path("/etc/systemd/system")
_NAME = "majula.service"
_SCOPE_S = 5.0


class Unit(Job):
    """The unit that runs a launch for the user `uid`, whose programs have their configurations in `config_home`."""

    KIND = "unit"
    OCCASION = "boot"
    FILE_MODE = 0o644

    def __init__(self, launch: Launch, uid: int, config_home: Path) -> None:
        self._launch = launch
        self._uid = uid
        self._scope = ["--user"] if uid else []
        self.log_command = shlex.join(["journalctl", *self._scope, "-u", "majula"])
        self.path = (self._user_units(config_home) if uid else SYSTEM_UNITS) / _NAME

    def _user_units(self, config_home: Path) -> Path:
        """The folder of the user's units. The manager has its own XDG_CONFIG_HOME, which need not be the shell's."""
        with suppress(Refused, ValueError):
            for folder in map(Path, shlex.split(self._systemctl("show", "--property=UnitPath", "--value"))):
                if folder.name == "user.control":  # the first one lies beside the user's own units
                    return folder.with_name("user")
        return config_home / "systemd/user"

    @property
    def text(self) -> str:
        text = self.path.read_text(errors="replace") if self.path.is_file() else ""
        return text if runs_file(text, self._launch.file) else ""

    @property
    def python(self) -> Path | None:
        return interpreter_of(self.text)

    @property
    def is_running(self) -> bool:
        return not self._problem("systemctl", *self._scope, "is-active", _NAME)

    @property
    def obstacle(self) -> str:
        problem = self._problem("systemctl", *self._scope, "show-environment")
        return f"systemd does not answer: {problem}; log in as this user" if problem else ""

    @property
    def logout_advice(self) -> str:
        with suppress(Refused):
            if not self._uid or self._run("loginctl", "show-user", str(self._uid), "--property=Linger", "--value") == "yes":
                return ""
        return f"run `sudo loginctl enable-linger {self._uid}`, then `majula up --service`"

    def wanted_text(self) -> str:
        launch = self._launch
        if former := self.text:
            return with_interpreter(former, launch.python)
        run_root = launch.variables.get("MAJULA_RUN_ROOT", "")
        return unit_text(launch.python, launch.file, None if self._uid else "root", run_root=run_root)

    def make_folder(self) -> None:
        self.path.parent.mkdir(parents=True, exist_ok=True)

    def reload(self) -> None:
        self._systemctl("daemon-reload")

    def enable(self) -> str:
        self._systemctl("enable", _NAME)
        advice = self.logout_advice
        if advice and (problem := self._problem("loginctl", "--no-ask-password", "enable-linger", str(self._uid))):
            return f"warning: the service runs only while you are logged in: {problem}; {advice}"
        return ""

    def remove(self) -> None:
        self._systemctl("disable", _NAME)
        self.path.unlink()
        self.reload()
        self._problem("systemctl", *self._scope, "reset-failed", _NAME)  # refused if it has not failed

    def start(self) -> None:
        """Start the unit, and wait until the node has told systemd that it is ready."""
        self._wait_for("start")

    def stop(self) -> None:
        self._wait_for("stop")

    def leave_login(self) -> None:
        """Move this process into a scope of its own, if systemd can: logind may kill all processes of a login that ends."""
        name = f"majula-restart-{os.getpid()}.scope"
        manager = ("org.freedesktop.systemd1", "/org/freedesktop/systemd1", "org.freedesktop.systemd1.Manager")
        call = ("StartTransientUnit", "ssa(sv)a(sa(sv))", name, "fail", "1", "PIDs", "au", "1", str(os.getpid()), "0")
        if not self._problem("busctl", *self._scope, "call", *manager, *call):
            lasts(lambda: name not in Path("/proc/self/cgroup").read_text(), _SCOPE_S)

    def _wait_for(self, verb: str) -> None:
        """Start or stop the unit, and wait as long as systemd answers: the unit's own timeouts may allow a long drain."""
        while True:
            with suppress(Unanswered):
                self._systemctl(verb, _NAME)  # a repeated command joins the one that is under way
                return
            self._systemctl("show-environment")

    def _systemctl(self, *words: str) -> str:
        try:
            return self._run("systemctl", *self._scope, *words)
        except Refused as error:
            raise type(error)(f"{error}: see `{self.log_command}`") from None

    def _problem(self, *command: str) -> str:
        """Why the command has failed; empty: it has not."""
        try:
            self._run(*command)
        except Refused as error:
            return str(error)
        return ""

    def _run(self, *command: str) -> str:
        environment = {"XDG_RUNTIME_DIR": f"/run/user/{self._uid}", **os.environ}  # cron and `su` do not set it
        return output_of(*command, environment=environment)
