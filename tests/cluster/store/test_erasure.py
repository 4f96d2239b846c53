"""`stores.erase` at real nodes, by clients, the command and HTTP."""

from __future__ import annotations

import asyncio
import json

import pytest
import pytest_asyncio

import majula
from majula import NewMessage
from majula.errors import InvalidRequest, PermissionDenied
from majula.testing import Node
from tests.cluster.rigs.pair import linked
from tests.cluster.rigs.store_rig import command, post, take
from tests.nats_servers import NatsServers
from tests.unit.store.rig import stored_bytes
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    """n1 has the stores, and lets n2 administer them. n2 asks for tokens."""
    stream = {"name": "stream", "kind": "log", "engine": "nats", "replicas": 1, "max_bytes": 1 << 24}
    stores = [{"name": "chat", "kind": "log"}, {"name": "jobs"}, stream]
    # `SlowStore` plays the other store of each pair: `orders`, and `news-dead`.
    stores += [{"name": "orders-dead", "kind": "log"}, {"name": "news", "kind": "log", "attempts": 0}]
    with NatsServers(tmp_path_factory.mktemp("nats"), jetstream=True) as servers:
        own = f"processes: single\nnats: {{servers: {servers.urls}, site: test}}\nstores: {json.dumps(stores)}"
        pair = Node(extra=own), Node(node_id="n2", extra="processes: single", entry="auth: token")
        async with linked(*pair):
            assert (await command(pair[0], "allow", "n2", "admin:stores")).exit_code == 0
            await (await pair[1].connect()).store("chat").forget("nobody", timeout_s=TIMEOUT_S)
            yield pair


@pytest_asyncio.fixture(loop_scope="module")
async def client(nodes):
    async with majula.connect(nodes[0].address()) as connected:
        yield connected
        await connected.purge_store("chat")


class SlowStore:
    """The function `append` of a store, which confirms nothing until `may_confirm` is set."""

    def __init__(self):
        self.messages = []
        self.is_called = asyncio.Event()
        self.may_confirm = asyncio.Event()

    async def append(self, messages):
        self.messages += messages
        self.is_called.set()
        await self.may_confirm.wait()
        return {"sequences": [1] * len(messages)}


async def payloads(log):
    return [message.payload for message in await log.peek()]


async def test_message_is_erased_from_another_node_for_all_readers_and_leaves_the_disk(nodes, client):
    chat = (await nodes[1].connect()).store("chat")
    async with chat.follow("room.7") as live:
        cursors = []
        for text in ("hello", "hunter2", "bye"):
            last = await chat.append("room.7", text)
            cursors.append((await live.receive(timeout_s=TIMEOUT_S)).cursor)
        done = await command(nodes[1], "store", "erase", "chat", last - 1)
        assert (done.exit_code, done.stdout) == (0, "erased 1 message of chat\n")
        assert b"hunter2" not in stored_bytes(nodes[0].data_dir / "stores/chat.sqlite3")
        for start in ({"last": 2}, {"last": 50}):
            async with chat.follow("room.7", **start) as late:
                assert [(await late.receive(timeout_s=TIMEOUT_S)).payload for _ in range(2)] == ["hello", "bye"]
        async with chat.follow("room.7", after=cursors[1]) as resumed:
            assert (await resumed.receive(timeout_s=TIMEOUT_S)).payload == "bye"
    assert [message.payload for message in await chat.history("room.*")] == await payloads(chat) == ["hello", "bye"]
    again = await command(nodes[1], "store", "erase", "chat", last - 1)
    assert again.exit_code != 0 and f"chat has no message {last - 1}" in again.stderr


async def test_command_erases_a_topic_at_once_and_a_pattern_only_with_yes(nodes, client):
    chat = client.store("chat")
    await chat.append_many(NewMessage(topic, topic) for topic in ("room.7", "user.ann.a", "user.ann.b", "user.bob.a"))
    assert (await command(nodes[0], "store", "erase", "chat", "--topic", "room.7")).stdout == "erased 1 message of chat\n"
    words = "store", "erase", "chat", "--topic", "user.ann.>"
    assert "matches 2 of the messages in chat; without a terminal" in (await command(nodes[0], *words)).stderr
    assert "only --yes" in (await command(nodes[0], "store", "erase", "chat", "--topic", "user.*.a")).stderr
    assert (await command(nodes[0], *words, "--yes")).stdout == "erased 2 messages of chat\n"
    assert await payloads(chat) == ["user.bob.a"]


async def test_route_erases_and_refuses_a_request_for_everything(nodes, client):
    await client.store("chat").append_many([NewMessage("a", 1), NewMessage("b", 2)])
    for fields in ({}, {"topic": ""}, {"topic": ">"}):
        assert (await post(nodes[0], "stores/erase", name="chat", **fields))["code"] == "invalid_request"
    assert await post(nodes[1], "stores/erase?node=n1", name="chat", topic="a") == {"messages": 1}
    assert await payloads(client.store("chat")) == [2]


@pytest.mark.parametrize(("name", "reason"), [("jobs", "is a queue"), ("stream", "is on JetStream")])
async def test_queue_and_jetstream_refuse_an_erasure(client, name, reason):
    with pytest.raises(InvalidRequest, match=reason):
        await client.store(name).erase(1)


async def test_erasure_needs_admin_stores_and_heeds_a_denial_of_the_store(nodes, client):
    sequence = await client.store("chat").append("a", "kept")
    owner = await nodes[1].connect()

    async def erase(*scopes):
        async with majula.connect(nodes[1].url(), token=(await owner.create_token(scopes)).secret) as limited:
            return await limited.store("chat").erase(sequence, node="n1")

    for scopes in (["call:*", "observe:*"], ["*:*", "-call:@store.chat.>"]):
        with pytest.raises(PermissionDenied):
            await erase(*scopes)
    assert await payloads(client.store("chat")) == ["kept"]
    assert await erase("admin:stores") == 1


async def test_erasure_of_a_dead_letter_waits_for_a_retry_and_claims_none_that_has_gone_back(client):
    orders = SlowStore()
    await client.register("@store.orders.append", orders.append)
    letters = client.store("orders-dead")
    sequence = await letters.append("t", "hunter2", headers={"Majula-Consumer": "c"})
    retry = asyncio.create_task(client.retry_dead_letters("orders"))
    await orders.is_called.wait()
    erasure = asyncio.create_task(letters.erase(sequence))
    for _ in range(3):  # Each takes a commit, as an erasure does that passes the retry.
        assert await payloads(letters) == ["hunter2"]
    orders.may_confirm.set()
    assert ((await retry).moved, await erasure) == (1, 0)


async def test_message_that_is_erased_while_it_waits_for_its_burial_gets_no_dead_letter(client):
    letters = SlowStore()
    await client.register("@store.news-dead.append", letters.append)
    news = client.store("news")
    sequence = await news.append("t", "hunter2")
    of_first = await take(news, 1, "first")
    of_second = await take(news, 1, "second")
    first = asyncio.create_task(news.settle("first", of_first, "give_up"))
    await letters.is_called.wait()
    # The burials of one message take turns, so this one waits.
    second = asyncio.create_task(news.settle("second", of_second, "give_up"))
    for _ in range(3):  # The verdict is committed meanwhile.
        assert await payloads(news) == ["hunter2"]
    assert await news.erase(sequence) == 1
    letters.may_confirm.set()
    await asyncio.gather(first, second)
    assert [letter["headers"]["Majula-Consumer"] for letter in letters.messages] == ["first"]
