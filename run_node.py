"""Run a node from a clone: `python run_node.py [CONFIG]`. Without CONFIG: node1 with one gateway on 127.0.0.1:18080.

It says what to do if Majula is not installed. So it uses nothing of Majula for that, and no syntax that Python 3.6 lacks.
"""

import re
import runpy
import shlex
import shutil
import sys
import sysconfig
from importlib.util import find_spec
from pathlib import Path

OLDEST_PYTHON = (3, 15)
WRONG_SYSTEM = 71  # as in majula/runner/exits.py

# The modules of the dependencies that every system needs; a test compares them with pyproject.toml.
MODULES = (
    *("thespian", "aiohttp", "yaml", "msgpack", "msgspec", "cryptography", "click", "psutil", "ruamel", "blake3", "pybase64"),
    *("crossplane", "sortedcontainers", "jwt", "cronsim", "tblib", "passlib"),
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
    programs = venv / Path(sysconfig.get_path("scripts")).name
    python = programs / "python"
    present = {name for name in ("python", "pip", "majula") if shutil.which(name, path=str(programs))}
    install = _line(python, "-m", "pip", "install", "-e", clone)
    run = _line(python, *sys.argv)
    is_in_use = venv.resolve() == Path(sys.prefix).resolve()
    if not is_in_use and present >= {"python", "majula"}:
        return f"Use the installation in {venv}:{run}"
    if sys.version_info < OLDEST_PYTHON:
        newer = next(filter(shutil.which, (f"python3.{minor}" for minor in range(OLDEST_PYTHON[1], 20))), None)
        anew = ["--clear"] if "python" in present else []  # otherwise it would keep its old Python
        create = _line(newer or ("py" if shutil.which("py") else "python3"), "-m", "venv", *anew, venv)
        return f"Install {'' if newer else 'a newer Python, then '}Majula, and start again:{create}{install}{run}"
    create = "" if present >= {"python", "pip"} else _line(sys.executable, "-m", "venv", venv)
    return f"Install Majula, and start again:{create}{install}{run}"


def _line(*words: object) -> str:
    """A command for the user's shell, on a line of its own."""
    return "\n    " + " ".join(_quoted(str(word)) for word in words)


def _quoted(word: str) -> str:
    """A usual path in the form that all shells take, also those of Windows."""
    if not re.fullmatch(r"[\w ./\\:-]+", word):
        return shlex.quote(word)
    return f'"{word}"' if " " in word else word


if __name__ == "__main__":
    main()
