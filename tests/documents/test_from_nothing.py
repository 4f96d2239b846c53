"""Documents are true that begin with nothing, or with the machines that `majula up` and `majula join` have linked."""

from __future__ import annotations

import shutil
import subprocess
import time
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest

import majula.sync
from tests.cluster.rigs.node_rig import free_ports
from tests.documents.blocks import replaced
from tests.documents.machines import linked_machines
from tests.documents.walking import Place, document, environment_of, put_commands, walk
from tests.named import REPOSITORY
from tests.patience import POLL_S

pytestmark = pytest.mark.skipif(shutil.which("curl") is None, reason="a command of the documents is curl")
NEEDS_NGINX = pytest.mark.skipif(not (shutil.which("nginx") and shutil.which("openssl")), reason="needs nginx and openssl")
NATS_SERVER = shutil.which("nats-server") or shutil.which("nats-server", path="/usr/sbin")
NEEDS_NATS = pytest.mark.skipif(NATS_SERVER is None, reason="nats-server is not installed")


@pytest.fixture(scope="module")
def machines(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Mapping[str, Place]]:
    """One mesh serves all guides, in any order: its start costs more than most of them."""
    with linked_machines(tmp_path_factory.mktemp("m"), "home", "laptop") as places:
        yield places


def free_instead_of(*ports: str) -> dict[str, str]:
    """A free port for each of these. None contains one of them, as 13000 does 3000: it would be replaced again."""
    found: list[str] = []
    while len(found) < len(ports):
        (candidate,) = map(str, free_ports(1))
        if not any(port in candidate for port in ports):
            found.append(candidate)
    return dict(zip(ports, found, strict=True))


async def test_the_guide_to_files_is_true(machines: Mapping[str, Place]) -> None:
    await walk(document("docs/guides/files.md"), *machines["laptop"], {}, machines=machines)


async def test_the_guide_to_tunnels_is_true(machines: Mapping[str, Place]) -> None:
    ports = free_instead_of("3000", "8000", "8001", "8002", "8003")
    await walk(document("docs/guides/tunnels.md"), *machines["laptop"], ports, machines=machines)


@NEEDS_NGINX
async def test_the_guide_to_proxies_is_true(machines: Mapping[str, Place]) -> None:
    """nginx listens on loopback instead of the ports 80 and 443. curl finds names below `localhost` there without DNS."""
    http, https = free_ports(2)
    replace = free_instead_of("3000") | {
        "majula proxies enable": f"majula proxies enable --http 127.0.0.1:{http} --https 127.0.0.1:{https}",
        "https://safe.example.org/": f"https://safe.localhost:{https}/",
        "example.org/": f"localhost:{http}/",
        "example.org": "localhost",
    }
    await walk(document("docs/guides/proxies.md"), *machines["vps"], replace, machines=machines)


async def test_the_guide_to_stores_is_true(machines: Mapping[str, Place]) -> None:
    laptop = machines["laptop"]
    await walk(document("docs/guides/stores.md"), *laptop, {"18080": laptop.environment["PORT"]})


def test_a_synchronous_handler_that_raises_runs_again_and_leaves_a_dead_letter(machines: Mapping[str, Place]) -> None:
    """The guide to stores says so without an example."""
    laptop = machines["laptop"]
    create = "majula store create mail --attempts 2"
    said = subprocess.check_output(["sh", "-c", f"{create} && {create}"], env=laptop.environment, text=True)
    assert "nothing changes" in said
    attempts = []

    def send(message: majula.sync.StoredMessage) -> None:
        attempts.append(message.attempt)
        raise OSError("no such mailbox")

    (socket,) = Path(laptop.environment["MAJULA_RUN_ROOT"]).glob("*/native-*.sock")
    with majula.sync.connect(f"unix:{socket}") as client:
        client.store("mail").append("welcome", {"to": "ann"}, id="welcome-ann")
        client.store("mail").consume("senders", send, backoff_s=0.1)
        while not (letters := client.store("mail-dead").peek()):
            time.sleep(POLL_S)
    headers = letters[0].headers
    assert (attempts, headers["Majula-Id"], headers["Majula-Error"]) == ([1, 2], "welcome-ann", "OSError: no such mailbox")


@NEEDS_NATS
@pytest.mark.parametrize("guide", ["nats", "jetstream"])
async def test_the_guide_with_a_nats_server_is_true(machines: Mapping[str, Place], guide: str) -> None:
    call = "majula call @nats.call.plant7.door.open"
    replace = free_instead_of("4222") | {
        "nats-server": str(NATS_SERVER),
        call: f"until {call} 2> /dev/null; do sleep 0.1; done",  # a reader types more slowly than the bridge connects
    }
    await walk(document(f"docs/guides/{guide}.md"), *machines["home"], replace)


@NEEDS_NATS
async def test_the_layout_with_nats_starts_as_its_readme_says(tmp_path: Path, here: Path) -> None:
    environment = environment_of(put_commands(tmp_path / "bin"))
    environment["PATH"] += ":/usr/sbin"
    layout = shutil.copytree(REPOSITORY / "cluster_configs" / "nats", here / "cluster_configs" / "nats")
    used = [f"{first}{number}" for first in (1821, 2422, 2622, 2722) for number in (1, 2, 3, 4)]
    replace = free_instead_of(*used)
    for path in layout.iterdir():
        path.write_text(replaced(path.read_text(), replace))
    await walk(document("cluster_configs/nats/README.md"), here, environment, replace)
