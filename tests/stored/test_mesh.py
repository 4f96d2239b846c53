"""Two nodes continue where those of 0.1.0 have stopped: with a Raft group, proxies and a transfer."""

import gzip
import os
import shutil
from pathlib import Path

import aiohttp
import msgpack
import pytest
import pytest_asyncio
from blake3 import blake3

from majula.testing import Node, free_ports
from tests.stored.directories import copy
from tests.stored.write_mesh import FILM, command, nodes, until_led
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="module")

STORED = Path(__file__).parent / "mesh1"
KEYS = {"größe": {"items": [1, None]}, "bytes": b"\xff\0"}


def relocate(folder):
    """Adapt the two values that no copy keeps: the target's path in the note, and the source's inode and path in the journal."""
    (note,) = (folder / "garage/data").rglob("house.*")
    note.write_bytes(msgpack.packb(msgpack.unpackb(note.read_bytes()) | {"root": str(folder / "garage/shelf")}))
    (journal,) = folder.rglob("*.majula-journal")
    with journal.open("rb") as file:
        stored_origin = next(msgpack.Unpacker(file))[1]
    film = folder / "house/shelf/film"
    origin = blake3(b"%d %s" % (film.stat().st_ino, bytes(film))).digest(16)  # as 0.1.0 computes it
    journal.write_bytes(journal.read_bytes().replace(stored_origin, origin))


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("stored") / "mesh"
    copy(STORED, folder)
    return folder


@pytest.fixture(scope="module")
def partial_file(folder):
    """It stays open, so that no new file gets its inode."""
    (packed,) = folder.rglob("*.majula-part.gz")
    part = packed.rename(packed.with_suffix(""))
    part.write_bytes(gzip.decompress(part.read_bytes()))
    with part.open("rb") as file:
        yield file


@pytest.fixture(scope="module")
def ports():
    link, http = free_ports(2)
    return {"listen": link, "dial": link, "http": http}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def client(folder, partial_file, ports):
    if not shutil.which("nginx"):
        pytest.skip("needs nginx")
    house, garage = nodes(folder, **ports)
    relocate(folder)
    async with house, garage:
        yield await house.connect()


async def keys_of(client):
    await until_led(client)
    return {line.key: line.value async for line in client.raft("orders").scan()}


async def test_group_has_its_keys_and_takes_new_ones(client):
    assert await keys_of(client) == KEYS | {"later": True}
    orders = client.raft("orders")
    stored = await orders.get("later")
    assert (await orders.put("new", 1)).revision > stored.revision


async def test_backup_restores_the_keys_of_its_time(tmp_path):
    node = Node(tmp_path, extra=f"raft: [{{group: orders, peers: [n1], dbpath: {tmp_path}/orders}}]")
    await command("raft", "restore", "orders", STORED / "orders.backup", node.config)
    async with node:
        assert await keys_of(await node.connect()) == KEYS | {"deleted": 1}


async def test_proxies_are_listed_and_served(client, ports):
    office, shop = (await client.proxies()).proxies
    assert (office.name, shop.name) == ("office", "shop")
    assert [target.node for target in shop.targets] == ["garage"]
    # The stored port of the service is not this test's own. No node exposes it, so none dials it, and the shop answers 502.
    async with aiohttp.ClientSession(f"http://127.0.0.1:{ports['http']}") as session:
        for host, path, status in (("office.test", "/", 403), ("shop.test", "/shop/", 502), ("shop.test", "/other", 404)):
            async with session.get(path, headers={"Host": host}) as answer:
                assert answer.status == status


async def test_transfer_continues_its_partial_file_to_the_end(client, folder, partial_file):
    async def ended():
        return [line for line in (await client.transfers()).transfers if line.state in ("done", "failed")]

    (line,) = await until(ended)
    assert (line.state, line.error) == ("done", "")
    (film,) = (folder / "garage/shelf").iterdir()
    assert (film.name, film.read_bytes() == FILM) == ("film", True)
    assert os.path.samestat(film.stat(), os.fstat(partial_file.fileno())), "the transfer has begun anew"
