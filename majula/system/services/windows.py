"""The task of the Task Scheduler. See `macos` for what each method promises.

`schtasks` answers in the user's language, so only its exit codes are read. The task's text is kept beside the node's file.
"""

from __future__ import annotations

import sys

assert sys.platform == "win32"

import ctypes
import html
import os
import re
import subprocess
import tempfile
from ctypes.wintypes import DWORD
from pathlib import Path
from typing import Final

from majula.system import holders
from majula.system.clock import lasts
from majula.system.files.windows_acl import kernel32, own_sid
from majula.system.services.shared import NO_DESKTOP, Job, Launch, Refused, output_of, succeeds

_ENDED_S: Final = 10.0
_COMMAND: Final = re.compile(r'(?<=<Command>")[^"]+(?="</Command>)')

# By default a task neither starts nor goes on with batteries, ends after three days, and has a low priority.
# A trigger for the logon of any user would need an administrator.
_TASK: Final = """\
<Task version="1.2" xmlns="http://schemas.microsoft.com/windows/2004/02/mit/task">
  <RegistrationInfo><Description>The node of majula up. majula down --disable removes this task.</Description></RegistrationInfo>
  <Triggers><LogonTrigger><UserId>{user}</UserId></LogonTrigger></Triggers>
  <Principals>
    <Principal id="User">
      <UserId>{user}</UserId><LogonType>InteractiveToken</LogonType><RunLevel>LeastPrivilege</RunLevel>
    </Principal>
  </Principals>
  <Settings>
    <MultipleInstancesPolicy>IgnoreNew</MultipleInstancesPolicy>
    <DisallowStartIfOnBatteries>false</DisallowStartIfOnBatteries>
    <StopIfGoingOnBatteries>false</StopIfGoingOnBatteries>
    <IdleSettings><StopOnIdleEnd>false</StopOnIdleEnd></IdleSettings>
    <ExecutionTimeLimit>PT0S</ExecutionTimeLimit>
    <Priority>4</Priority>
  </Settings>
  <Actions Context="User">
    <Exec><Command>"{python}"</Command><Arguments>{arguments}</Arguments></Exec>
  </Actions>
</Task>
"""


class Task(Job):
    """The task that runs a launch while its user is logged in at the screen."""

    KIND = "scheduled task"

    def __init__(self, launch: Launch) -> None:
        self._launch = launch
        self._name = f"majula-{own_sid()}"  # all users share the names
        self._lock = launch.file.parent / "task" / "task.lock"
        self.path = self._lock.with_name("task.xml")
        self._is_registered: bool | None = None

    @property
    def text(self) -> str:
        return self.path.read_text("utf-8", "replace") if self.path.is_file() and self.is_name_taken else ""

    @property
    def is_name_taken(self) -> bool:
        if self._is_registered is None:  # a command asks often, and `schtasks` is slow
            self._is_registered = succeeds(_schtasks(), "/Query", "/TN", self._name)
        return self._is_registered

    @property
    def python(self) -> Path | None:
        found = _COMMAND.search(self.text)
        return Path(html.unescape(found[0])) if found else None

    @property
    def is_running(self) -> bool:
        return holders.holder_of(self._lock) is not None

    @property
    def obstacle(self) -> str:
        # SSH logins and services are in session 0. Without a desktop `/Run` would succeed, and start nothing.
        session = DWORD()
        has_desktop = kernel32.ProcessIdToSessionId(os.getpid(), ctypes.byref(session)) and session.value
        return "" if has_desktop or self.is_running else NO_DESKTOP.format(self.KIND)

    def wanted_text(self) -> str:
        launch = self._launch
        python = launch.python.with_name("pythonw.exe")  # it opens no window
        if not python.exists():
            raise Refused(f"a task needs {python}, which is missing")
        variables = [f"{name}={value}" for name, value in launch.variables.items()]
        words = ["-P", "-m", "majula.system.services.task", self._lock, launch.log, launch.module, launch.file, *variables]
        arguments = subprocess.list2cmdline(map(str, words))
        if "%" in f"{python}{arguments}":
            raise Refused("a task cannot name a path with %, which it takes for a variable")
        if former := self.text:
            return _COMMAND.sub(lambda _: html.escape(str(python), quote=False), former)
        escaped = {"python": html.escape(str(python), quote=False), "arguments": html.escape(arguments, quote=False)}
        return _TASK.format(user=own_sid(), **escaped)

    def register(self) -> None:
        with tempfile.TemporaryDirectory(dir=self.path.parent) as folder:
            copy = Path(folder, self.path.name)  # schtasks reads only UTF-16 reliably
            copy.write_text(f'<?xml version="1.0" encoding="UTF-16"?>\n{self.path.read_text("utf-8")}', "utf-16")
            output_of(_schtasks(), "/Create", "/F", "/TN", self._name, "/XML", str(copy))
        self._is_registered = True

    def remove(self) -> None:
        output_of(_schtasks(), "/Delete", "/F", "/TN", self._name)
        self._is_registered = False
        self.path.unlink()

    def start(self) -> None:
        self.stop()  # a task that still runs ignores `/Run`
        output_of(_schtasks(), "/Run", "/TN", self._name)

    def stop(self) -> None:
        if self.is_running:
            succeeds(_schtasks(), "/End", "/TN", self._name)  # it may have ended by itself meanwhile
            if lasts(lambda: self.is_running, _ENDED_S):
                raise Refused(f"`schtasks /End /TN {self._name}` has not ended the task")


def _schtasks() -> str:
    """The path of `schtasks`, searched on PATH alone: Windows would look in the working directory first."""
    folders = [folder for folder in map(Path, os.get_exec_path()) if folder.is_absolute()]
    programs = (folder / f"schtasks{suffix}" for folder in folders for suffix in (".exe", ".cmd"))
    return str(next(filter(os.path.isfile, programs), Path(os.environ["SYSTEMROOT"], "System32", "schtasks.exe")))
