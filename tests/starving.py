"""Hold a process up, as a busy or slow machine does, at little cost to the other tests."""

import importlib
import os
import subprocess
import sys
import time
from pathlib import Path

_RIVAL = "import sys, time\nuntil = time.monotonic() + float(sys.argv[1])\nwhile time.monotonic() < until: pass"


def starve(seconds: float) -> None:
    """Block the caller for this time, in which it wants a processor and hardly gets one. It needs no privilege."""
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {max(cores)})
    with subprocess.Popen([sys.executable, "-IS", "-c", _RIVAL, str(seconds)]) as rival:
        os.nice(12)  # a fifteenth of the rival's weight
        while rival.poll() is None:
            pass
    os.sched_setaffinity(0, cores)


def import_slowly(folder: Path, seconds: float) -> None:
    """Block the caller for this time, in which it imports one module after the other."""
    sys.path.append(str(folder))
    for number in range(round(seconds / 0.05)):
        name = f"slow_{os.getpid()}_{number}"
        (folder / f"{name}.py").touch()
        importlib.invalidate_caches()
        importlib.import_module(name)
        time.sleep(0.05)
