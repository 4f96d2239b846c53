"""A change of a store's `engine` hides no message silently. One node and one NATS server; each test has stores of its own."""

import asyncio

import pytest
import pytest_asyncio

from majula import NewMessage
from majula.errors import ConfigError
from majula.testing import Node
from tests.cluster.rigs.findings_rig import until_passes
from tests.nats_servers import NatsServers
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="module")

BOTH_WAYS = pytest.mark.parametrize(("old", "new"), [("sqlite", "nats"), ("nats", "sqlite")])


class Owner:
    """Runs a node with one configured store at a time."""

    def __init__(self, node, client, server):
        self.node, self.client, self.server = node, client, server

    async def configure(self, name, engine, **more):
        store = {"name": name, "engine": engine, "replicas": 1, "max_bytes": "1 MiB", "attempts": 0} | more
        await self.client.change_config({"stores": [store]}, timeout_s=TIMEOUT_S)
        return self.client.store(name)

    async def fill(self, name, engine, **more):
        store = await self.configure(name, engine, **more)
        await store.append_many([NewMessage("job", number) for number in range(3)], timeout_s=TIMEOUT_S)
        return store

    async def remove(self):
        await self.client.change_config({"stores": None}, timeout_s=TIMEOUT_S)

    async def hidden(self):
        lines = (await self.client.stores(timeout_s=TIMEOUT_S)).stores
        return " ".join(one.text for line in lines for one in line.findings if one.code == "messages_hidden")

    async def until_hidden(self, words):
        async def is_told():
            assert words in await self.hidden()

        await until_passes(is_told)


async def take(store, consumer, count, how="done"):
    while count:
        messages = await store.fetch(consumer, limit=count, wait_s=1, timeout_s=TIMEOUT_S)
        await store.settle(consumer, messages, how)
        count -= len(messages)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def owner(tmp_path_factory):
    with NatsServers(tmp_path_factory.mktemp("nats"), jetstream=True) as servers:
        async with Node(extra=f"processes: compact\nnats: {{servers: {list(servers.urls)}, site: a}}") as node:
            yield Owner(node, await node.connect(), servers[0])


@BOTH_WAYS
async def test_change_is_refused_until_the_queue_and_its_dead_letters_are_empty(owner, old, new):
    name = f"jobs-{old}"
    jobs = await owner.fill(name, old, attempts=1)
    with pytest.raises(ConfigError, match=f"3 messages wait in it: consume them.*`majula store purge {name}`"):
        await owner.configure(name, new, attempts=1)
    await take(jobs, "workers", 2)
    await take(jobs, "workers", 1, "retry")

    async def only_the_dead_letter_refuses():
        await jobs.fetch("workers")
        with pytest.raises(ConfigError, match=f"^the store {name}-dead cannot change [^\n]* 1 message waits[^\n]*$"):
            await owner.configure(name, new, attempts=1)

    await until_passes(only_the_dead_letter_refuses)
    await take(owner.client.store(f"{name}-dead"), "operator", 1)
    await until_passes(lambda: owner.configure(name, new, attempts=1))  # a stream deletes a moment after the acknowledgement
    await jobs.append("job", 4, timeout_s=TIMEOUT_S)
    assert await owner.hidden() == ""


@BOTH_WAYS
async def test_log_changes_when_it_has_consumers_and_all_have_finished(owner, old, new):
    name = f"log-{old}"
    log = await owner.fill(name, old, kind="log")
    for waiting, reads in (("3 messages wait", {"fast": 3, "slow": 1}), ("2 messages wait", {"slow": 2})):
        with pytest.raises(ConfigError, match=waiting):
            await owner.configure(name, new, kind="log")
        for consumer, count in reads.items():
            await take(log, consumer, count)
    await owner.configure(name, new, kind="log")
    await log.append("job", 4, timeout_s=TIMEOUT_S)
    assert await owner.hidden() == ""


@BOTH_WAYS
async def test_store_that_is_added_again_names_the_hidden_messages_and_the_way_back(owner, old, new):
    name = f"again-{old}"
    log = await owner.fill(name, old, kind="log")
    await owner.remove()
    await owner.configure(name, new)
    await owner.until_hidden("3 waiting messages")
    assert f"set `engine: {old}` again" in await owner.hidden()
    await until_passes(lambda: owner.configure(name, old, kind="log"))
    await take(log, "reader", 3)
    assert await owner.hidden() == ""


async def test_edited_file_is_refused_by_a_running_node_and_reported_by_one_that_starts(owner):
    await owner.fill("edited", "sqlite")
    file = owner.node.config
    file.write_text(file.read_text().replace("sqlite", "nats"))
    with pytest.raises(ConfigError, match="3 messages wait"):
        await owner.client.reload_config()
    await owner.node.stop()
    lines = len(owner.node.events)
    await owner.node.start()
    await owner.node.until_said("node.ready", after=lines)
    await owner.until_hidden("3 waiting messages")
    assert "edited.sqlite3" in (await owner.client.accept_store_loss("edited")).loss
    assert await owner.hidden() == ""


async def test_engine_that_has_never_worked_is_no_obstacle(owner):
    await owner.configure("mistake", "nats", replicas=3)
    await (await owner.configure("mistake", "sqlite")).append("job", 1)
    assert await owner.hidden() == ""


async def test_owner_gets_away_from_servers_that_are_gone(owner):
    await owner.fill("gone", "nats")
    owner.server.kill()
    try:
        with pytest.raises(ConfigError, match=r"cannot be counted.*remove the store in one change"):
            await owner.configure("gone", "sqlite")
        await owner.remove()
        await owner.fill("gone", "sqlite")
        await owner.until_hidden("may have left messages in the stream gone")
        await owner.client.accept_store_loss("gone")
        await owner.fill("gone", "sqlite", ack_s="1d")  # restarts the store
        assert await owner.hidden() == ""
    finally:
        await asyncio.to_thread(owner.server.start)
