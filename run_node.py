"""Run a node from a clone: `python run_node.py [CONFIG]`. Without CONFIG: node1 with one gateway on 127.0.0.1:18080.

It says what to do if Majula is not installed. So it uses nothing of Majula for that, and no syntax that Python 3.6 lacks.
"""

import os
import runpy
import shlex
import shutil
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

OLDEST_PYTHON = (3, 11)
WRONG_SYSTEM = 71  # as in majula/runner/exits.py
IS_WINDOWS = os.name == "nt"

# The dependencies in pyproject.toml by the names of their modules; a test compares. The system's time zones replace `tzdata`.
MODULES = (
    *("thespian", "aiohttp", "yaml", "msgpack", "msgspec", "cryptography", "click", "psutil", "ruamel", "blake3", "pybase64"),
    *("crossplane", "sortedcontainers", "jwt", "cronsim", "tblib", "passlib"),
    *(("winloop",) if IS_WINDOWS else ("uvloop", "setproctitle")),
)


def main(*words: str) -> None:
    """Run `python -m majula.runner WORDS` with the arguments of this script."""
    problem = _problem()
    if problem:
        print(f"majula: {problem}. {_advice()}", file=sys.stderr)
        sys.exit(WRONG_SYSTEM)
    sys.argv[1:1] = words
    runpy.run_module("majula.runner", run_name="__main__")


def _problem() -> str:
    """Why this Python cannot run a node; empty: it can."""
    if sys.version_info < OLDEST_PYTHON:
        return "a node needs Python {}.{} or newer, and this is {}.{}".format(*OLDEST_PYTHON, *sys.version_info[:2])
    missing = [name for name in MODULES if find_spec(name) is None]
    return f"{sys.executable} lacks packages that a node needs, such as {missing[0]}" if missing else ""


def _advice() -> str:
    """The commands that run this script in the clone's `.venv`."""
    clone = Path(__file__).resolve().parent
    if clone == Path.cwd():
        clone = Path()
    venv = clone / ".venv"
    python = venv / ("Scripts/python.exe" if IS_WINDOWS else "bin/python")
    install = _line(python, "-m", "pip", "install", "-e", clone)
    run = _line(python, *sys.argv)
    is_in_use = venv.resolve() == Path(sys.prefix).resolve()
    if not is_in_use and python.exists() and shutil.which("majula", path=str(python.parent)):
        return f"Use the installation in {venv}:{run}"
    if sys.version_info < OLDEST_PYTHON:
        newer = next(filter(shutil.which, (f"python3.{minor}" for minor in range(OLDEST_PYTHON[1], 20))), None)
        anew = ["--clear"] if python.exists() else []  # otherwise it would keep its old Python
        create = _line(newer or ("py" if IS_WINDOWS else "python3"), "-m", "venv", *anew, venv)
        return f"Install {'' if newer else 'a newer Python, then '}Majula, and start again:{create}{install}{run}"
    has_pip = python.exists() and shutil.which("pip", path=str(python.parent))
    create = "" if has_pip else _line(sys.executable, "-m", "venv", venv)
    return f"Install Majula, and start again:{create}{install}{run}"


def _line(*words: object) -> str:
    """A command for the user's shell, on a line of its own."""
    texts = [str(word) for word in words]
    return "\n    " + (subprocess.list2cmdline(texts) if IS_WINDOWS else " ".join(map(shlex.quote, texts)))


if __name__ == "__main__":
    main()
