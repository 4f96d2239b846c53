"""File transfers between two nodes."""

import asyncio
import random

import pytest
import pytest_asyncio

from majula.transfer import operations as transfer
from tests.cluster.rigs.mesh_rig import PAIR, PATIENT, MeshRig

pytestmark = [pytest.mark.compact, pytest.mark.asyncio(loop_scope="module")]


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    return tmp_path_factory.mktemp("shared")


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def mesh(tmp_path_factory, shared):
    more = {"*": PATIENT, "b": f"files: [{{path: '{shared}', write: true}}]"}
    async with MeshRig(tmp_path_factory.mktemp("transfers"), relays=PAIR, more=more) as mesh:
        yield mesh


async def copy(client, direction, local, remote, **options):
    line = await client.ask(transfer.START, transfer.TransferStartRequest(direction, "b", str(local), remote, **options))
    while line.state not in transfer.FINAL:
        (line,) = (await client.ask(transfer.LIST, transfer.TransfersRequest(id=line.id, wait_s=5))).transfers
    return line


async def test_file_arrives_whole_although_the_link_is_cut_midway(mesh, shared, tmp_path):
    content, relay = random.randbytes(40_000_000), mesh.relays["b", "a"]
    (tmp_path / "film").write_bytes(content)
    copying = asyncio.create_task(copy(await mesh.client("a"), "upload", tmp_path / "film", "films/"))
    await relay.until(lambda: sum(relay.passed.values()) > 5_000_000)
    assert not (shared / "films" / "film").exists()
    assert relay.kill()
    assert (await copying).state == "done"
    assert [path.read_bytes() == content for path in (shared / "films").iterdir()] == [True]


async def test_folder_is_downloaded_and_the_same_request_copies_only_the_rest(mesh, shared, tmp_path):
    client, source = await mesh.client("a"), shared / "photos"
    (source / "2026").mkdir(parents=True)
    (source / "2026" / "été.jpg").write_bytes(b"summer")
    (source / "link").symlink_to("2026")
    first = await copy(client, "download", tmp_path / "copy", "photos")
    (source / "empty").touch()
    second = await copy(client, "download", tmp_path / "copy", "photos")
    assert [(line.state, line.files, line.skipped, line.left_out) for line in (first, second)] == [
        ("done", 1, 0, 0),
        ("done", 2, 1, 0),
    ]
    assert (tmp_path / "copy" / "link").readlink().name == "2026"
    assert (tmp_path / "copy" / "2026" / "été.jpg").read_bytes() == b"summer"


async def test_copy_of_a_link_that_the_user_names_gets_the_name_of_the_link(mesh, shared, tmp_path):
    (tmp_path / "build-7").write_text("seven")
    (tmp_path / "latest").symlink_to("build-7")
    await (await mesh.client("a")).upload("b", str(tmp_path / "latest"), "builds/")
    assert {path.name: path.read_text() for path in (shared / "builds").iterdir()} == {"latest": "seven"}
