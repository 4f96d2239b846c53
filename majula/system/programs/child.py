"""`python -m majula.system.programs.child PARENT MODULE ARGUMENTS`: run a module, and ask it to stop when PARENT has ended."""

from __future__ import annotations

import runpy
import sys
import threading

if sys.platform == "win32":
    from majula.system.programs.windows import stop_after
else:
    from majula.system.programs.macos import stop_after

if __name__ == "__main__":
    _, parent, *sys.argv = sys.argv
    threading.Thread(target=stop_after, args=(int(parent),), name="parent", daemon=True).start()
    runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
