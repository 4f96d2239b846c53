"""Everything that differs between Linux, macOS and Windows. No other package asks which system it runs on.

Each subject is a package whose `__init__` offers the same names on every system, from the module of that system: `linux`, `macos`
or `windows`. `posix` has what the first two share.

- `process`: this process: its event loop, memory, limits and signals.
- `memory`: how much memory this process may use, and the budgets of buffers that follow from it.
  `node_memory`: how much the processes of a node use together.
- `files`: private files, atomic writes, locks, the user, and the usual folders.
- `run_dirs`: where nodes listen, and whether a run directory is private.
- `folders`: access to the files below a folder, which no name can leave.
- `sockets`: local sockets that know their peer's user, and options of TCP and UDP.
- `holders`: which process holds a lock file.
- `databases`: the SQLite files that this process has open, whose POSIX locks any `close` would end.
- `programs`: other processes: start, watch and end them. `services`: start a node at boot or at login.
- `terminal`: a command's standard streams, Ctrl-C, and the user's shell. `extras`: the command that installs an extra.
- `clock`: a clock that goes on while the machine sleeps. `scheduler`: how long a process waits for a processor.
- `systemd`: what a service tells it. `linux`: calls for the parts that run only there.
"""

from __future__ import annotations

import errno
import sys
from typing import Final

NAME: Final = {"linux": "Linux", "darwin": "macOS", "win32": "Windows"}.get(sys.platform, sys.platform)
"""The name of this system for people."""

CAN_FORK_ROLES: Final = sys.platform == "linux"
"""Whether a node can have a process for each role."""

HAS_NGINX: Final = sys.platform == "linux"
"""Whether a node can have a proxy manager, and so nginx and mapped paths."""

HAS_SYSTEMD: Final = sys.platform == "linux"
"""Whether services and run directories follow the conventions of systemd. It need not be running."""

HAS_WINDOWS_PATHS: Final = sys.platform == "win32"
"""Whether paths have backslashes and no control characters, and users write variables in them as `%NAME%`."""

RUNS_NODES: Final = sys.platform in ("linux", "darwin", "win32")
"""Whether this system can run a node. On other systems only clients run."""

FULL_DISK_ERRORS: Final = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)
"""A write fails with one of these at the limit of the disk, of a quota, or of a file's size."""

REFUSED_ATTRIBUTE_ERRORS: Final = (errno.EPERM, errno.EACCES, errno.EINVAL, errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOSYS)
"""A disk refuses an owner, a mode or a time with one of these. FAT does, and a mount that shows all files as another user's."""


def pidfd_problem() -> str:
    """Why this Linux runs only the layout `single`. It is empty if all layouts run, and on other systems."""
    if sys.platform == "linux":
        from majula.system.linux import kernel_problem  # noqa: PLC0415 - it loads ctypes

        return kernel_problem()
    else:
        return ""


def lacks_pidfd() -> bool:
    return bool(pidfd_problem())


def needs_linux(part: str) -> str:
    """The sentence that refuses a part which only Linux has."""
    return f"{part} needs Linux, and this is {NAME}"
