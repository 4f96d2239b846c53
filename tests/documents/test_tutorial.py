"""The tutorial is true, in an empty directory."""

from __future__ import annotations

import shutil
import sys
from pathlib import Path

import pytest

from tests.documents.walking import document, environment_of, put_commands, walk
from tests.named import REPOSITORY

PORTS = ("18080", "18081", "29090", "18088", "18090", "18091", "18092")

pytestmark = pytest.mark.skipif(shutil.which("curl") is None, reason="a command of the documents is curl")


async def test_the_tour_is_true(here: Path, ports: dict[str, str]) -> None:
    commands = put_commands(here / ".venv" / "bin")
    shutil.copytree(REPOSITORY / "cluster_configs", here / "cluster_configs")
    config = here / "cluster_configs" / "single.yaml"
    config.write_text(config.read_text().replace(PORTS[0], ports[PORTS[0]]))
    await walk(document("docs/tour.md"), here, environment_of(commands), ports)


def on_another_port(ports: dict[str, str]) -> dict[str, str]:
    """Somebody may have the tutorial's: it is changed in the file that `init` has written."""
    moved = f"sed s/{PORTS[0]}/{ports[PORTS[0]]}/"
    return ports | {"majula init": f"majula init | {moved}; {moved} -i majula.yaml"}


async def test_the_tutorial_is_true(tmp_path: Path, here: Path, ports: dict[str, str]) -> None:
    commands = put_commands(tmp_path / "bin")
    installed = {
        "python3 -m venv .venv": f"{sys.executable} -m venv --without-pip .venv",
        ".venv/bin/pip install -q ~/majula": f"cp --remove-destination {commands}/* .venv/bin",
    }
    await walk(document("docs/tutorial/README.md"), here, environment_of(commands), installed | on_another_port(ports))


@pytest.mark.long  # it asks a package registry
async def test_the_tutorial_is_true_with_the_packages_that_it_installs(tmp_path: Path, here: Path, ports: dict[str, str]) -> None:
    ignore = shutil.ignore_patterns(".*", "build", "*.egg-info", "__pycache__", "node_modules", "tests")
    clone = shutil.copytree(REPOSITORY, tmp_path / "majula", symlinks=True, ignore=ignore)  # to install leaves a folder there
    # pip warns of the machine's own settings, too; only errors matter.
    replace = {"~/majula": str(clone), "pip install -q": "pip install -qqq"} | on_another_port(ports)
    environment = environment_of(tmp_path / "bin")
    del environment["PYTHONPATH"]
    await walk(document("docs/tutorial/README.md"), here, environment, replace, patience_s=600.0)
