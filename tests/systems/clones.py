"""The README's way on another system: a clone without links, its virtual environment, and the README's own commands."""

from __future__ import annotations

import re
import shlex
import subprocess
import sysconfig
from pathlib import Path

from tests.systems.machines import REPOSITORY, Machine

ORDINARY_USER = """
import os

def symlink(*arguments, **options):
    raise OSError(22, "A required privilege is not held by the client", None, 1314)

os.symlink = symlink
for name in [name for name in os.environ if name.startswith("MACHINE_")]:
    os.environ[name.removeprefix("MACHINE_")] = os.environ.pop(name)
"""
"""Each Python under Wine runs this first. It refuses links, which Wine would pretend to make, and takes its machine's folders."""


def readme_lines(*, is_windows: bool) -> list[list[list[str]]]:
    """The line of the demo and that of the tests. Each has three commands, as words: make the environment, install, and run."""
    python, separator = ("python", "; ") if is_windows else ("python3", " && ")
    page = REPOSITORY / ("docs/guides/install.md" if is_windows else "README.md")
    lines = re.findall(rf"^{python} -m venv .*", page.read_text("utf-8"), re.MULTILINE)
    return [[shlex.split(command) for command in line.replace("\\", "/").split(separator)] for line in lines]


def check_out(clone: Path) -> None:
    """Write this tree, with its uncommitted changes, as Git for Windows does by default."""
    git = ["git", f"--git-dir={clone / '.git'}", "-c", "core.compression=0"]
    as_on_windows = ["-c", "core.symlinks=false", "-c", "core.autocrlf=true"]
    subprocess.run(["git", "init", "--quiet", clone], check=True)
    subprocess.run([*git, "--work-tree=.", "add", "--all"], cwd=REPOSITORY, check=True)
    subprocess.run([*git, *as_on_windows, "checkout-index", "--all"], cwd=clone, check=True)


def allow_python_of_wine(clone: Path) -> None:
    """It is older than the one that Majula requires; `.ci/wine` says why."""
    for name, required, present in (("pyproject.toml", b'">=3.15"', b'">=3.14"'), ("run_node.py", b"(3, 15)", b"(3, 14)")):
        file = clone / name
        file.write_bytes(file.read_bytes().replace(required, present))


def install(machine: Machine) -> None:
    """Make the machine's clone, and install it with the test tools.

    Tests download nothing. So the environment borrows pip and the dependencies: from `.ci/wine`, or from this test run.
    """
    clone = machine.clone
    check_out(clone)
    _, (make_environment, (pip, *arguments), _) = readme_lines(is_windows=machine.system == "windows")
    if machine.system == "windows":
        machine.run(*make_environment, "--without-pip", "--system-site-packages")
        allow_python_of_wine(clone)
        (clone / ".venv/Lib/site-packages/sitecustomize.py").write_text(ORDINARY_USER)
    else:
        machine.run(*make_environment, "--without-pip")
        (packages,) = clone.glob(".venv/lib/*/site-packages")
        (packages / "borrowed.pth").write_text(sysconfig.get_path("purelib"))  # Python reads no `.pth` file of that folder
    machine.run(pip.replace("pip", "python"), "-m", "pip", *arguments, "--no-index", "--no-build-isolation")
