"""Documents that begin with nothing are true: they are walked through in an empty directory, with nothing but what they say."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.cluster.node_rig import free_ports
from tests.documents.blocks import replaced
from tests.documents.walking import document, environment_of, put_commands, walk
from tests.named import REPOSITORY

pytestmark = pytest.mark.skipif(shutil.which("curl") is None, reason="a command of the documents is curl")
NEEDS_NGINX = pytest.mark.skipif(not (shutil.which("nginx") and shutil.which("openssl")), reason="needs nginx and openssl")


@pytest.mark.parametrize("guide", ["files", "tunnels", pytest.param("proxies", marks=NEEDS_NGINX)])
async def test_the_guide_is_true(tmp_path: Path, here: Path, ports: dict[str, str], guide: str) -> None:
    await walk(document(f"docs/guides/{guide}.md"), here, environment_of(put_commands(tmp_path / "bin")), ports)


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
