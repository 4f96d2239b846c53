"""Both Python clients and the commands follow a log of a real node."""

import asyncio
import json
import os
import signal
import sys
import time
from contextlib import asynccontextmanager
from datetime import UTC, datetime

import pytest
import pytest_asyncio

import majula
from majula.api.sdk import feeds
from majula.errors import Compacted, InvalidRequest, PermissionDenied
from majula.gateway.operations import RENEW, SessionRenewRequest
from majula.testing import Node
from tests.cluster.rigs.mesh_rig import PATIENT, MeshRig
from tests.cluster.rigs.store_rig import command
from tests.cluster.rigs.transports import WAYS, address_of, attached, each_way
from tests.releases import release_tree
from tests.signing import SHOP_ENTRY, signed
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="module")

CHAT = "stores: [{name: chat, kind: log}]"
VALUES = [None, 2.5, "é", b"", b"\x00", {"in": b"\xff", 1: datetime(2030, 1, 1, tzinfo=UTC)}, {"base64": "AA=="}, bytes(1 << 20)]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def node():
    async with Node(extra=CHAT) as started:
        yield started


@pytest_asyncio.fixture(loop_scope="module")
async def store(node):
    async with majula.connect(node.address()) as client:
        yield client.store("chat")


async def append(store, topic, values):
    await store.append_many([majula.NewMessage(topic, value) for value in values], timeout_s=TIMEOUT_S)


async def take(follower, count):
    return [(await follower.receive(timeout_s=TIMEOUT_S)).payload for _ in range(count)]


@asynccontextmanager
async def follow_command(node, *words, stdout=asyncio.subprocess.PIPE):
    arguments = ("-m", "majula.api.cli.start", "store", "follow", *words, "--address", node.address())
    process = await asyncio.create_subprocess_exec(sys.executable, *arguments, stdout=stdout, stderr=asyncio.subprocess.PIPE)
    try:
        yield process
    finally:
        if process.returncode is None:
            process.kill()
        await process.communicate()


@each_way
async def test_new_and_stored_values_come_back_as_they_were_appended(node, way):
    async with attached(node, way, 0) as client:
        store = client.store("chat")
        live = await store.follow(f"{way}.*")
        for value in VALUES:
            await store.append(f"{way}.7", value, headers={"a": "b"})
            await store.append("other", 0)
        late = store.follow(f"{way}.*", last=3)
        assert await take(live, len(VALUES)) == VALUES
        assert await take(late, 3) == VALUES[-3:]
        await live.close()
        await store.append(f"{way}.8", "next")
        assert await take(late, 1) == ["next"]

        newer = await store.history(f"{way}.7", limit=3)
        older = await store.history(f"{way}.7", before=newer.cursor)
        assert [message.payload for message in older + newer] == VALUES
        assert (newer.has_more, older.has_more, older[0].headers) == (True, False, {"a": "b"})


@each_way
async def test_slow_reader_misses_nothing_and_stalls_nobody(node, way, monkeypatch):
    monkeypatch.setattr(feeds, "MAX_BUFFERED", 10)
    async with attached(node, way, 0) as client:
        store = client.store("chat")
        follower = await store.follow(f"slow.{way}")
        for start in range(0, 3_000, 250):
            await append(store, f"slow.{way}", range(start, start + 250))
        assert await take(follower, 3_000) == list(range(3_000))


async def test_the_history_before_a_followers_cursor_has_all_that_came_before(store):
    await append(store, "back.7", range(4))
    for _ in range(9):  # The search for `last` then takes two reads.
        await append(store, "other", range(250))
    follower = await store.follow("back.*", last=2)
    for passed in (2, 3, 4):
        assert [message.payload for message in await store.history("back.*", before=follower.cursor)] == list(range(passed))
        await store.append("back.7", passed + 2)
        assert await take(follower, 1) == [passed]


async def test_synchronous_program_resumes_and_is_told_of_a_purge(node):
    def program():
        with majula.sync.connect(node.address()) as client:
            store = client.store("chat")
            with store.follow("sync") as follower:
                store.append("sync", 1)
                store.append("sync", 2)
                assert follower.receive().payload == 1
            assert next(store.follow("sync", after=follower.cursor)).payload == 2
            assert [message.payload for message in store.history("sync")] == [1, 2]
            client.purge_store("chat")
            store.append("sync", 3)
            resumed = store.follow("sync", after=follower.cursor)
            with pytest.raises(Compacted):
                next(resumed)
            assert next(resumed).payload == 3

    await asyncio.to_thread(program)


async def test_withdrawn_right_ends_only_its_follower():
    def token(rooms):
        return signed(exp=time.time() + 600, scope=["call:@store.chat.follow", f"subscribe:{rooms}"])

    issuer = SHOP_ENTRY | {"scopes": ["call:@store.chat.follow", "subscribe:room.*"]}
    async with (
        Node(entry="auth: token", extra=f"{CHAT}\ntoken_issuers: [{json.dumps(issuer)}]") as node,
        majula.connect(address_of(node, "websocket", 0), token=token("room.*")) as client,
    ):
        with pytest.raises(PermissionDenied, match="subscribe"):
            await client.store("chat").follow("private")
        kept, lost = [await client.store("chat").follow(room) for room in ("room.1", "room.2")]
        await client.ask(RENEW, SessionRenewRequest(token("room.1")))
        with pytest.raises(PermissionDenied):
            await anext(lost)
        await append((await node.connect()).store("chat"), "room.1", [1])
        assert await take(kept, 1) == [1]


async def test_command_names_its_cursor_at_sigterm(node, store):
    await append(store, "term", [1])
    async with follow_command(node, "chat", "term", "--last", "1") as process:
        await process.stdout.readline()
        process.terminate()
        cursor = (await process.stderr.read()).decode().split()[-1]
        assert await process.wait() == -signal.SIGTERM
    await append(store, "term", [2])
    assert await take(store.follow("term", after=cursor), 1) == [2]


async def test_command_tells_of_an_outage_and_names_its_cursor_at_ctrl_c(node):
    client = await node.connect()
    store = await client.create_store("away", kind="log")
    await append(store, "shell", ["é"])
    async with follow_command(node, "away", "shell", "--last", "1", "--json") as process:
        assert json.loads(await process.stdout.readline())["payload"] == "é"
        await command(node, "store", "remove", "away")
        assert b"warning: waiting for the log" in await process.stderr.readline()
        await client.create_store("away", kind="log")
        while (line := await process.stderr.readline()) != b"the log answers again\n":
            assert b"warning: waiting for the log" in line  # with a new reason
        process.send_signal(signal.SIGINT)
        cursor = (await process.stderr.read()).decode().split()[-1]
        await process.wait()
    await append(store, "shell", ["next"])
    cursor = f'\ufeff"{cursor}"\r'  # as from a file
    assert (await command(node, "store", "follow", "away", "shell", "--after", cursor, "--count", 1)).stdout == "2  shell  next\n"
    assert (await command(node, "store", "history", "away", "shell")).output == "1  shell  é\n2  shell  next\n"


async def test_closed_pipe_ends_the_command_quietly(node, store):
    await append(store, "pipe", [1])
    reading, writing = os.pipe()
    os.close(reading)
    async with follow_command(node, "chat", "pipe", "--last", "1", stdout=writing) as process:
        os.close(writing)
        assert (await process.stderr.read(), await process.wait()) == (b"", 0)


@pytest.mark.parametrize("kind", ["gateway", "store"])
async def test_followers_go_on_after_a_kill(node, store, kind):
    clients = [await attached(node, way, 0) for way in WAYS]
    try:
        followers = [await client.store("chat").follow(kind) for client in clients]
        await append(store, kind, [1, 2])
        await node.kill(f"gateway:{node.ports[0]}" if kind == "gateway" else "store:chat")
        await append(store, kind, [3, 4])
        for follower in followers:
            assert await take(follower, 4) == [1, 2, 3, 4]
    finally:
        await asyncio.gather(*(client.close() for client in clients))


async def test_gateway_of_a_release_without_follow_fails_clearly(tmp_path):
    places = {"b": (("env", f"PYTHONPATH={release_tree('0.4.0')}"), "127.0.0.1")}
    async with MeshRig(tmp_path, more={"*": PATIENT, "b": CHAT}, places=places) as mesh:
        for way in WAYS:
            async with attached(mesh.nodes["b"], way, 0) as client:
                for read in (client.store("chat").follow, client.store("chat").history):
                    with pytest.raises(InvalidRequest, match="too old"):
                        await read("room")
