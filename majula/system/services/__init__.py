"""Start a node whenever its user logs in: by an agent of launchd (`macos`), or a task of the Task Scheduler (`windows`).

`shared` has what both have in common, and `task` is the program that the task runs. Linux uses none of this: see
`majula.admin.machine.systemd` for the unit of systemd.
"""

from __future__ import annotations

import sys

from majula.system.services.shared import Launch, Refused

if sys.platform == "win32":
    from majula.system.services.windows import Task as LoginJob
else:
    from majula.system.services.macos import Agent as LoginJob

__all__ = ["Launch", "LoginJob", "Refused"]
