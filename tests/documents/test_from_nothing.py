"""Documents that begin with nothing are true: they are walked through in an empty directory, with nothing but what they say."""

from __future__ import annotations

import shutil
import sys
from pathlib import Path

import pytest

from tests.cluster.node_rig import free_ports
from tests.documents.blocks import replaced
from tests.documents.walking import document, environment_of, put_commands, walk
from tests.named import REPOSITORY

PORTS = ("18080", "18081", "29090", "18088", "18090", "18091", "18092")

pytestmark = pytest.mark.skipif(shutil.which("curl") is None, reason="a command of the documents is curl")
NEEDS_NGINX = pytest.mark.skipif(not (shutil.which("nginx") and shutil.which("openssl")), reason="needs nginx and openssl")


@pytest.fixture
def here(tmp_path: Path) -> Path:
    (tmp_path / "here").mkdir()
    return tmp_path / "here"


@pytest.fixture
def ports() -> dict[str, str]:
    """Those of the documents, and free ones to use instead."""
    return dict(zip(PORTS, map(str, free_ports(len(PORTS))), strict=True))


@pytest.mark.parametrize("guide", ["files", "identity", "mesh", "tunnels", pytest.param("proxies", marks=NEEDS_NGINX)])
async def test_the_guide_is_true(tmp_path: Path, here: Path, ports: dict[str, str], guide: str) -> None:
    await walk(document(f"docs/guides/{guide}.md"), here, environment_of(put_commands(tmp_path / "bin")), ports)


@pytest.mark.parametrize("guides", [("raft", "raft-operations", "raft-backups"), ("elections",)], ids=["raft", "elections"])
async def test_the_guide_to_groups_is_true(tmp_path: Path, here: Path, guides: tuple[str, ...]) -> None:
    layout = here / "cluster_configs" / "raft"
    shutil.copytree(REPOSITORY / "cluster_configs" / "raft", layout)
    used = ["18181", "18182", "18183", "29181", "29182"]
    replace = dict(zip(used, map(str, free_ports(len(used))), strict=True))
    for path in layout.iterdir():
        path.write_text(replaced(path.read_text(), replace))
    blocks = [block for guide in guides for block in document(f"docs/guides/{guide}.md")]
    await walk(blocks, here, environment_of(put_commands(tmp_path / "bin")), replace)


async def test_the_layout_with_nats_starts_as_its_readme_says(tmp_path: Path, here: Path) -> None:
    environment = environment_of(put_commands(tmp_path / "bin"))
    environment["PATH"] += ":/usr/sbin"
    if shutil.which("nats-server", path=environment["PATH"]) is None:
        pytest.skip("nats-server is not installed")
    layout = shutil.copytree(REPOSITORY / "cluster_configs" / "nats", here / "cluster_configs" / "nats")
    used = [f"{first}{number}" for first in (1821, 2422, 2622, 2722) for number in (1, 2, 3, 4)]
    replace = dict(zip(used, map(str, free_ports(len(used))), strict=True))
    for path in layout.iterdir():
        path.write_text(replaced(path.read_text(), replace))
    await walk(document("cluster_configs/nats/README.md"), here, environment, replace)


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
