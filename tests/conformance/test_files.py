"""Files are copied by each surface: the Go API, the Python clients and the command line."""

import asyncio
import json
import os
import pty
import shlex
import signal
import sys

import aiohttp
import pytest
import pytest_asyncio
from click.testing import CliRunner

import majula
from majula.api.cli import exits
from majula.api.cli.main import main
from majula.errors import Cancelled, Conflict, InvalidRequest, NoSuchNode, NotFound, PermissionDenied
from tests.cluster.rigs.mesh_rig import PAIR, PATIENT, MeshRig
from tests.conformance.seed_client import SeedClient
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="module")

NAMES = ("Rechnung März (1).pdf", "e\u0301te\u0301", "写真 🎉.jpg", "call 10:30.txt", "-rf", " 100% 'a'\\b* ", "a\nb", "x" * 255)


class GuardedMesh(MeshRig):
    """The second gateway of each node needs a token."""

    def _make(self, name):
        node = super()._make(name)
        entry = f"port: {node.ports[1]}"
        node.config.write_text(node.config.read_text().replace(entry, f"{entry}, auth: token"))
        return node


@pytest.fixture(scope="module")
def near(tmp_path_factory):
    return tmp_path_factory.mktemp("near")


@pytest.fixture(scope="module")
def far(tmp_path_factory):
    return tmp_path_factory.mktemp("far")


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def mesh(tmp_path_factory, near, far):
    (near / "note").write_text("near")
    (far / "note").write_text("far")
    more = {name: f"files: [{{path: '{path}', write: true}}]" for name, path in (("a", near), ("b", far))}
    async with GuardedMesh(tmp_path_factory.mktemp("files"), gateways=2, relays=PAIR, more={"*": PATIENT, **more}) as mesh:
        # The transfer actor may read the path from the router after the first request from a gateway.
        client = await mesh.client("a")
        await until(lambda: client.list_files("b"), ignoring=NoSuchNode)
        yield mesh


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def client(mesh):
    return await mesh.client("a")


@pytest.fixture
def command(mesh, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("MAJULA_ADDRESS", mesh.nodes["a"].address())
    return lambda *words: asyncio.to_thread(CliRunner().invoke, main, words, catch_exceptions=False)


@pytest.mark.parametrize("direction", ["upload", "download"])
async def test_go_api_answers_with_the_id_of_the_transfer(mesh, client, near, far, direction):
    source, target, folder, text = (
        ("local_path", "remote_path", far, "near") if direction == "upload" else ("remote_path", "local_path", near, "far")
    )
    port, args = mesh.nodes["a"].ports[0], {"remote_node": "b", source: "note"}
    (folder / "http").write_text("old")
    async with aiohttp.ClientSession(f"http://127.0.0.1:{port}") as web:
        assert (await web.post(f"/majula/{direction}", json=args)).status == 400
        by_http = await (await web.get(f"/majula/{direction}/me", params=args | {target: "http", "overwrite": "true"})).json()
    program = await SeedClient.connect(port, direction)
    program.send(f"{direction.upper()}_FILE", args=args)
    assert (await program.expect("ERROR"))["code"] == "invalid_request"
    program.send(f"{direction.upper()}_FILE", args=args | {target: "package"}, id=1)
    by_package = (await program.expect("ACK"))["result"]
    await program.close()
    for name, answer in (("http", by_http), ("package", by_package)):
        await client.watch_transfer(answer.pop("transfer_id"))
        assert answer == {"status": f"{direction} dispatched", **args, target: name}
        assert (folder / name).read_text() == text


async def test_token_is_limited_to_its_nodes_and_to_the_shared_folders(mesh, client, tmp_path):
    (tmp_path / "private").touch()
    made = await client.create_token(["file:b"])
    async with majula.connect(f"ws://127.0.0.1:{mesh.nodes['a'].ports[1]}", token=made.secret) as guest:
        line = await guest.upload("b", "note", "guest/")
        assert line.state == "done"
        with pytest.raises(PermissionDenied, match="file:c"):
            await guest.upload("c", "note", "guest/")
        with pytest.raises(PermissionDenied):
            await guest.transfers()
        with pytest.raises(InvalidRequest, match="outside of `files` of node a"):
            await guest.upload("b", tmp_path / "private", "guest/")
        with pytest.raises(InvalidRequest, match="outside of `files` of node a"):
            await guest.download("b", "note", tmp_path)


async def test_transfer_starts_once_and_raises_its_error(client):
    once = client.upload("b", "note", "once")
    first, second = await asyncio.gather(once, once.start())
    assert first.id == second.id and await once == first
    with pytest.raises(Conflict):
        await client.upload("b", "note", "once")
    with pytest.raises(NotFound):
        [line async for line in client.download("b", "missing", "missing")]


async def test_synchronous_client_blocks_until_the_end(mesh, tmp_path):
    lines = []

    def program():
        with majula.sync.connect(mesh.nodes["a"].address()) as client:
            client.upload("b", "note", "blocking")
            return client.download("b", "blocking", tmp_path, on_progress=lines.append)

    assert await asyncio.to_thread(program) == lines[-1]
    assert (tmp_path / "blocking").read_text() == "near"


async def test_cp_keeps_names_and_goes_on_after_a_source_that_fails(command, tmp_path):
    for name in NAMES:
        (tmp_path / name).write_text(name)
    sent = await command("cp", "--", "missing", *NAMES, "b:My Files")
    assert (sent.exit_code, len(sent.stdout.splitlines())) == (exits.NOT_FOUND, len(NAMES)), sent.output
    assert "/missing -> b:My Files/ has failed" in sent.stderr
    back = await command("cp", "-r", "--json", "b:My Files", "back/")
    assert json.loads(back.stdout.splitlines()[-1])["state"] == "done"
    assert {path.name: path.read_text() for path in (tmp_path / "back" / "My Files").iterdir()} == {name: name for name in NAMES}


async def test_cp_replaces_a_file_only_with_overwrite(command, tmp_path):
    (tmp_path / "note").write_text("mine")
    assert (await command("cp", "b:note", ".")).exit_code == exits.CONFLICT
    assert (await command("cp", "--overwrite", "b:note", f"../{tmp_path.name}")).exit_code == 0
    assert (tmp_path / "note").read_text() == "far"


@pytest.mark.parametrize("words", [("x", "y"), ("b:x", "b:y"), ("", "b:"), ("b:../x", "."), ("caf\udce9", "b:")], ids=ascii)
async def test_cp_refuses_invalid_paths(command, words):
    assert (await command("cp", *words)).exit_code == exits.USAGE


async def test_ctrl_c_leaves_the_transfer_running_and_says_how_to_cancel_it(mesh, client, command):
    screen, terminal = pty.openpty()
    relay = mesh.relays["b", "a"]
    relay.freeze()  # a paused actor would be replaced as hung, and finish the transfer
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "majula.api.cli.start", "cp", "b:note", "stopped", stderr=terminal
    )
    os.close(terminal)
    try:
        shown = await asyncio.to_thread(os.read, screen, 4_096)
        process.send_signal(signal.SIGINT)
        assert await process.wait() == -signal.SIGINT
        while b"cancel" not in shown or not shown.endswith(b"\n"):
            shown += await asyncio.to_thread(os.read, screen, 4_096)
        assert b"---]   0%" in shown
        watch, cancel = (shlex.split(line.partition("  majula ")[2]) for line in shown.decode().split("\r\n")[-3:-1])
        assert f"{cancel[2]}  running" in (await command("transfers", "list")).stdout
        assert "is cancelled" in (await command(*cancel)).stdout
        assert (await command(*watch)).exit_code == exits.FAILED
        with pytest.raises(Cancelled):
            await client.watch_transfer(cancel[2])
    finally:
        os.close(screen)
        relay.flow()
        await process.wait()


@pytest.mark.parametrize("role", ["transfer", "gateway:{}"])
async def test_waiting_outlasts_a_killed_role(mesh, client, tmp_path, role):
    a, b = mesh.nodes["a"], mesh.nodes["b"]
    await b.pause("transfer")
    copy = client.download("b", "note", tmp_path)
    await copy.start()
    waiting = asyncio.ensure_future(copy)
    await a.kill(role.format(a.ports[0]))
    await b.resume("transfer")
    assert (await waiting).state == "done" and (tmp_path / "note").read_text() == "far"
