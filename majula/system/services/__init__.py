"""The job by which the system's service manager starts a node. Modules in reading order:

- `shared`: what all jobs have in common, and how their managers are called.
- `macos`: the agent of launchd. It says what the methods of each job promise.
- `windows`: the task of the Task Scheduler; `task`: the program that it runs.
- `linux`: the unit of systemd, which starts at boot and not at login; `unit_file`: its text.
"""

from __future__ import annotations

import sys

from majula.system.services.shared import Launch, Refused

if sys.platform == "win32":
    from majula.system.services.windows import Task as LoginJob
else:
    from majula.system.services.macos import Agent as LoginJob

__all__ = ["Launch", "LoginJob", "Refused"]
