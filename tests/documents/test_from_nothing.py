"""Documents are true that begin with nothing, or with the machines that `majula up` and `majula join` have linked."""

from __future__ import annotations

import shutil
import ssl
import subprocess
import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from textwrap import dedent

import pytest

import majula.sync
from tests.cluster.rigs.acme_rig import Pebble, needs_pebble
from tests.cluster.rigs.node_rig import free_ports
from tests.documents.blocks import Block, replaced
from tests.documents.machines import linked_machines
from tests.documents.walking import Place, document, environment_of, put_commands, walk
from tests.named import REPOSITORY
from tests.waiting import POLL_S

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


def guide_and_reference(subject: str) -> list[Block]:
    """The examples of a reference page go on where its guide ends."""
    return document(f"docs/guides/{subject}.md") + document(f"docs/reference/{subject}.md")


async def test_the_guide_to_files_is_true(machines: Mapping[str, Place]) -> None:
    await walk(document("docs/guides/files.md"), *machines["laptop"], {}, machines=machines)


async def test_the_guide_to_tunnels_is_true(machines: Mapping[str, Place]) -> None:
    ports = free_instead_of("3000", "8000", "8001", "8002", "8003")
    await walk(guide_and_reference("tunnels"), *machines["laptop"], ports, machines=machines)


@NEEDS_NGINX
@needs_pebble
async def test_the_guide_to_proxies_is_true(machines: Mapping[str, Place], tmp_path: Path) -> None:
    """nginx listens on loopback instead of the ports 80 and 443, and pebble stands in for Let's Encrypt.

    curl finds names below `localhost` without DNS.
    """
    http, https = free_ports(2)
    async with Pebble().running(tmp_path, http) as pebble:
        (root,) = pebble.trust.get_ca_certs(binary_form=True)
        (tmp_path / "root.pem").write_text(ssl.DER_cert_to_PEM_cert(root))
        listeners = f"--http 127.0.0.1:{http} --https 127.0.0.1:{https}"
        authority = f"--acme-directory {pebble.settings['directory']} --acme-ca {pebble.settings['ca_file']}"
        replace = free_instead_of("3000") | {
            "majula proxies enable": f"majula proxies enable {listeners} {authority}",
            "curl ": f"CURL_CA_BUNDLE={tmp_path}/root.pem curl ",
            "[::]:80": f"127.0.0.1:{http}",
            "[::]:443": f"127.0.0.1:{https}",
            "you@example.org": pebble.settings["email"],
            "https://photos.example.org/": f"https://photos.localhost:{https}/",
            "https://api.example.org/": f"https://api.localhost:{https}/",
            "18080": machines["vps"].environment["PORT"],
            "https://safe.example.org/": f"https://safe.localhost:{https}/",
            "…shop.example.org/": "…shop.localhost:…/",  # by HTTP or HTTPS, as its certificate is being ordered
            "example.org/": f"localhost:{http}/",
            "example.org": "localhost",
        }
        await walk(guide_and_reference("proxies"), *machines["vps"], replace, machines=machines)


@NEEDS_NGINX
async def test_a_site_without_acme_is_served_by_plain_http(machines: Mapping[str, Place]) -> None:
    """The guide to proxies says so without an example."""
    service, http, https = free_ports(3)
    server = f"$ echo hello > index.html; python3 -u -m http.server {service} --bind 127.0.0.1\nServing HTTP …"
    publish = dedent(f"""\
        $ majula proxies enable --http 127.0.0.1:{http} --https 127.0.0.1:{https}
        …
        $ majula serve {service} --host plain.localhost
        …
        http://plain.localhost:{http}/
        It has no certificate: …
        $ curl -s http://plain.localhost:{http}/
        hello
    """)
    await walk([Block("console", "server", server), Block("console", "", publish)], *machines["laptop"], {})


async def test_the_guide_to_stores_is_true(machines: Mapping[str, Place]) -> None:
    laptop = machines["laptop"]
    await walk(guide_and_reference("stores"), *laptop, {"18080": laptop.environment["PORT"]})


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
    error = f"OSError: no such mailbox at {__file__}:{send.__code__.co_firstlineno + 2} in send"
    assert (attempts, headers["Majula-Id"], headers["Majula-Error"]) == ([1, 2], "welcome-ann", error)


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
