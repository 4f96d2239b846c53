"""Other processes: start, watch and end them.

- `posix`, `linux`: they say what each function promises. `macos` and `windows` say only what differs.
- `child`, `worker`: the programs by which those two do without Linux's signal at a parent's end, and without fork.
- `job`: the program that runs the command of an election. Windows has none.
- `guard`: the program that kills the commands of a killed `majula store consume`.

After an update, running programs of an earlier release start these. `tests/surface/test_started_code.py` pins what they expect.

In a virtual environment of Windows, `sys.executable` is a launcher. So the pid of a started Python may not be the one that this
Python has for itself. But the two processes end together.
"""

from __future__ import annotations

import sys

if sys.platform == "win32":
    from majula.system.programs.windows import (
        HAS_SIGNALS,
        KILL,
        OWN_GROUP,
        child_command,
        claim_name,
        exclusive_lock,
        hand_over,
        inner_groups,
        is_run_by_init,
        open_log,
        run_detached,
        signal_group,
        start_detached,
        stop_program,
    )
else:
    from majula.system.programs.posix import (
        HAS_SIGNALS,
        KILL,
        OWN_GROUP,
        exclusive_lock,
        hand_over,
        inner_groups,
        open_log,
        signal_group,
        start_detached,
    )

    if sys.platform == "linux":
        from majula.system.programs.linux import child_command, claim_name, is_run_by_init, run_detached, stop_program
    else:
        from majula.system.programs.macos import child_command, claim_name, is_run_by_init, run_detached, stop_program

__all__ = [
    "HAS_SIGNALS",
    "KILL",
    "OWN_GROUP",
    "child_command",
    "claim_name",
    "exclusive_lock",
    "hand_over",
    "inner_groups",
    "is_run_by_init",
    "open_log",
    "run_detached",
    "signal_group",
    "start_detached",
    "stop_program",
]
