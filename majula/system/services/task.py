"""`pythonw -m majula.system.services.task LOCK LOG MODULE FILE [NAME=VALUE ...]`: the program of the task on Windows.

A task can neither set variables nor keep output. This program does both for the node, and waits for it. It holds LOCK meanwhile,
which tells that the task runs. The Task Scheduler ends only this process; the node then stops by itself.
"""

from __future__ import annotations

import os
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

from majula.system import files, holders, programs


def main(lock: Path, log: Path, module: str, file: Path, variables: dict[str, str]) -> int:
    """Run the node, and return its exit code."""
    with ExitStack() as held:
        descriptor = files.open_private(lock, os.O_RDWR | os.O_CREAT)
        files.lock(descriptor)
        held.enter_context(holders.announced(lock, descriptor))
        output = nowhere = subprocess.DEVNULL
        with suppress(OSError):  # a node runs without its log too
            files.make_private_folder(log.parent)
            output = programs.open_log(log)
        # Not pythonw, which has no standard error for its children.
        command = [str(Path(sys.executable).with_name("python.exe")), *programs.child_command(module, [str(file)])[1:]]
        environment = os.environ | variables
        node = programs.start_detached(command, cwd=file.parent, env=environment, stdin=nowhere, stdout=nowhere, stderr=output)
        return node.wait()


if __name__ == "__main__":
    given = dict(word.split("=", 1) for word in sys.argv[5:])
    sys.exit(main(Path(sys.argv[1]), Path(sys.argv[2]), sys.argv[3], Path(sys.argv[4]), given))
