"""Nodes and commands as forks of a process that has imported Majula already. Imports are most of the cost of a real start.

Read in this order: `stand_in` takes the place of `python -m MODULE`; `server` forks for it; `plugin` gives each worker of a test
run a server, and lets `majula.testing.Node` use it. Only on Linux.

A fork gets the arguments, environment, directory, umask, limits and standard streams of its caller. `plugin.REAL_STARTS` lists
the tests that would notice the differences:

- It shares the server's hash seed, locale and other settings of Python's start, and hides a missing import.
- /proc shows the server's arguments and environment.
- A command has another pid and process group than its stand-in. So SIGSTOP misses it, and a signal to the group its children.
"""

import os
import shlex
import sys
from collections.abc import Sequence
from pathlib import Path

from tests.forks import stand_in

MAJULA = (*stand_in.COMMAND, "majula.api.cli.start")
"""The command `majula`: a fork, unless the running test needs real starts."""


def own_server() -> str | None:
    """The socket of the running test's server; None: the test needs real starts."""
    return os.environ.get(stand_in.SERVER)


def variables_for_shell(server: str | None) -> dict[str, str]:
    """The variables with which a shell that inherits none finds `python`, and `MAJULA` as `majula`. server: its socket."""
    path = f"{Path(sys.executable).parent}:{os.defpath}"
    if server:
        return {"PATH": f"{Path(server).parent}:{path}", stand_in.SERVER: server}
    return {"PATH": path}


def write_program(path: Path, command: Sequence[str]) -> None:
    """Write a script that runs this command with the script's arguments."""
    path.write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
    path.chmod(0o755)
