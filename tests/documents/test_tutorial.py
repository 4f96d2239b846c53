"""The tutorial is true, in an empty directory."""

from __future__ import annotations

import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.rigs.homes import Home
from tests.documents.blocks import Block
from tests.documents.walking import document, environment_of, put_commands, walk
from tests.named import REPOSITORY

PORT = "18080"

pytestmark = pytest.mark.skipif(shutil.which("curl") is None, reason="a command of the documents is curl")


@pytest.fixture
def home(tmp_path: Path) -> Iterator[Home]:
    """The reader's folders. The node of `majula up` outlives its terminal, so it is stopped here if the walk fails."""
    home = Home(tmp_path)
    yield home
    home.close()


def tutorial() -> list[Block]:
    """Somebody may use the default port, so `majula up` names it, and the walk replaces it."""
    blocks = document("docs/tutorial/README.md")
    return [block._replace(text=block.text.replace("$ majula up\n", f"$ majula up --port {PORT}\n")) for block in blocks]


def environment_in(home: Home) -> dict[str, str]:
    """`majula` is not on the path until the tutorial has installed it."""
    folders = {name: value for name, value in home.variables.items() if name != "PATH"}
    return environment_of(home.folder / "nothing", **folders)


async def test_the_tutorial_is_true(tmp_path: Path, here: Path, home: Home) -> None:
    commands = put_commands(tmp_path / "bin")
    replace = {
        PORT: str(home.port),
        "python3 -m venv .venv": f"{sys.executable} -m venv --without-pip .venv",
        ".venv/bin/pip install -q ~/majula": f"cp --remove-destination {commands}/* .venv/bin",
    }
    await walk(tutorial(), here, environment_in(home), replace)
    assert home.file.exists()
    assert home.pid is None


@pytest.mark.long  # it asks a package registry
async def test_the_tutorial_is_true_with_the_packages_that_it_installs(tmp_path: Path, here: Path, home: Home) -> None:
    ignore = shutil.ignore_patterns(".*", "build", "*.egg-info", "__pycache__", "node_modules", "tests")
    clone = shutil.copytree(REPOSITORY, tmp_path / "majula", symlinks=True, ignore=ignore)  # to install leaves a folder there
    # pip warns of the machine's own settings, too; only errors matter.
    replace = {PORT: str(home.port), "~/majula": str(clone), "pip install -q": "pip install -qqq"}
    environment = environment_in(home)
    del environment["PYTHONPATH"]
    # pip would look for the user's settings below the new XDG_CONFIG_HOME.
    environment.setdefault("PIP_CONFIG_FILE", str(Path.home() / ".config/pip/pip.conf"))
    await walk(tutorial(), here, environment, replace, timeout_s=600.0)
