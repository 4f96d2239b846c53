"""`python -m majula.system.programs.guard [PREFIX...]`: kill the commands of a worker that was killed itself.

The worker writes a line `+PID` to standard input when it has started a command, and `-PID` when that has ended. The system closes
the pipe however the worker ends. One guard serves all commands: a parent for each, as `job` is, costs more than most jobs.

At its end, the guard removes the temporary files whose names begin with a PREFIX.
"""

from __future__ import annotations

import signal
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

from majula.system.programs import KILL, signal_group


def main() -> None:
    """Follow the worker's commands until the pipe closes, then kill those that are left."""
    signal.signal(signal.SIGTERM, signal.SIG_IGN)  # A service manager sends it to all processes, and the worker then drains.
    running: set[int] = set()
    for line in sys.stdin:
        pid = int(line[1:])
        if line.startswith("+"):
            running.add(pid)
        else:
            running.discard(pid)
    for pid in running:
        with suppress(OSError):  # It has ended, or runs as another user.
            signal_group(pid, KILL)
    for prefix in sys.argv[1:]:
        with suppress(OSError):  # No folder is writable.
            for path in Path(tempfile.gettempdir()).glob(f"{prefix}*"):
                path.unlink()


if __name__ == "__main__":
    main()
