"""Stores at a hub and behind its leaf node, whose link passes a relay."""

from __future__ import annotations

import asyncio
import contextlib
import re
import time

import pytest

from majula.actors.store.jetstream import JetStreamEngine
from majula.actors.store.jetstream_api import NoResponders, StreamApi
from majula.errors import Unavailable
from majula.store import streams
from majula.store.settings import StoreSettings
from tests.actors.jetstream_rig import Outbox, connection_to, fetch, fetch_all, record
from tests.cluster.rigs.relay import Relay
from tests.named import REPOSITORY
from tests.nats_servers import NatsServers
from tests.waiting import TIMEOUT_S, until

STORE = StoreSettings(name="NAME", replicas=1, max_bytes=1 << 20, ack_s=600)


class Sides:
    """hub, leaf: the servers. at_hub, at_leaf: connections without a domain. link: the relay."""

    def __init__(self, folder, stack):
        self._folder, self._stack = folder, stack
        self._engines = 0

    async def start(self, hub_domain="hub", leaf_domain="leaf", *, is_linked=True, leaf_users=()):
        stack = self._stack
        self.hub = stack.enter_context(NatsServers(self._folder / "hub", jetstream=True, domain=hub_domain, is_hub=True))
        self.link = await stack.enter_async_context(Relay(self.hub[0].leaf_port))
        self.link.freeze()
        leaf = NatsServers(self._folder / "leaf", jetstream=True, domain=leaf_domain, hub_port=self.link.port, users=leaf_users)
        self.leaf = stack.enter_context(leaf)
        self.at_hub = await self.connect(self.hub)
        if not leaf_users:
            self.at_leaf = await self.connect(self.leaf)
        if is_linked:
            self.link.flow()
            await until(lambda: self.leaf[0].monitor("/leafz")["leafnodes"])

    async def connect(self, servers, **settings):
        return await self._stack.enter_async_context(connection_to(servers, **settings))

    async def engine(self, connection):
        self._engines += 1
        engine = JetStreamEngine(STORE, connection, self._folder / f"known{self._engines}")
        self._stack.push_async_callback(engine.close)
        await until(lambda: "not open yet" not in engine.problem)
        return engine

    def streams_at_leaf(self):
        return self.leaf[0].monitor("/jsz")["streams"]


def _links(servers):
    return servers[0].monitor("/leafz?subs=1")["leafs"] or []


def _is_heard(servers):
    """Whether these servers know that the other side has a stream on the store's subjects."""
    return any("store.NAME.>" in link.get("subscriptions_list", ()) for link in _links(servers))


@pytest.fixture
async def sides(tmp_path):
    async with contextlib.AsyncExitStack() as stack:
        yield Sides(tmp_path, stack)


async def messages_in(connection):
    return (await StreamApi(connection, "NAME").ask("STREAM.INFO"))["state"]["messages"]


async def test_site_with_the_domain_and_the_permissions_of_the_guide_shares_the_queue_of_the_hub(sides, tmp_path):
    table = (REPOSITORY / "docs/guides/jetstream.md").read_text().partition("| subjects | for |")[2].partition("\n\n")[0]
    subjects = [subject.replace("$JS.API", "$JS.hub.API") for subject in re.findall(r"`(\S*NAME\S*)`", table)]
    user = {"user": "site", "password": "secret"}
    await sides.start(leaf_users=[{**user, "permissions": {"publish": subjects, "subscribe": ["_INBOX.test.>"]}}])
    connection = await sides.connect(sides.leaf, domain="hub", **user)
    site = await sides.engine(connection)
    await until(lambda: not site.problem)
    hub = await sides.engine(sides.at_hub)
    assert (await hub.append([record(b"hub")]), await site.append([record(b"site")])) == ([1], [2])
    async with Outbox(tmp_path / "outbox", "NAME", connection) as outbox:
        await outbox.engine.append([record(b"forwarded")])
        outbox.start()
        await outbox.drained()
    fetched = await fetch_all(site, 3)
    await site.settle("c", [one.receipt for one in fetched], "done", 0)
    assert [one.record.data for one in fetched] == [b"hub", b"site", b"forwarded"]
    assert [line.backlog for line in (await hub.contents()).consumers] == [0]
    assert (site.problem, hub.problem, sides.streams_at_leaf()) == ("", "", 0)
    assert "Violation" not in sides.leaf[0].log


@pytest.mark.parametrize("domains", [("hub", "leaf"), ("same", "same"), ("", "")], ids=["different", "same", "none"])
async def test_site_without_the_domain_creates_no_second_stream_and_its_probes_store_nothing(sides, domains):
    await sides.start(*domains)
    hub = await sides.engine(sides.at_hub)
    await until(lambda: _is_heard(sides.leaf))
    site = await sides.engine(sides.at_leaf)
    with pytest.raises(Unavailable, match=r"exists beyond a leaf node.*`nats\.domain`"):
        await site.append([record()])
    assert "`nats.domain`" in site.problem
    assert (sides.streams_at_leaf(), hub.problem, await hub.append([record()])) == (0, "", [1])


async def test_hub_creates_no_second_stream_either_also_after_the_link_has_gone_down(sides):
    await sides.start()
    await sides.engine(sides.at_leaf)
    await until(lambda: _is_heard(sides.hub))
    hub = await sides.engine(sides.at_hub)
    sides.leaf.kill()
    await until(lambda: not _links(sides.hub))
    asked = sides.hub[0].monitor("/jsz")["api"]["total"]
    await until(lambda: sides.hub[0].monitor("/jsz")["api"]["total"] > asked + 1)
    assert "exists beyond a leaf node" in hub.problem
    assert sides.hub[0].monitor("/jsz")["streams"] == 0


async def test_site_with_the_domain_waits_for_the_link_and_trusts_no_stream_of_the_leaf(sides):
    await sides.start(is_linked=False)
    connection = await sides.connect(sides.leaf, domain="hub")
    site = await sides.engine(connection)
    assert "the link of a leaf node is down" in site.problem
    assert sides.streams_at_leaf() == 0
    with pytest.raises(NoResponders):
        await StreamApi(connection, "NAME").append([record()])
    await StreamApi(sides.at_leaf, "NAME").ask("STREAM.CREATE", request=streams.stream_config(STORE))
    with pytest.raises(Unavailable, match=r"outside the `nats\.domain` hub"):
        await StreamApi(connection, "NAME").append([record()])


async def test_streams_that_were_made_while_the_link_was_down_are_named_and_acknowledge_nothing(sides, monkeypatch):
    await sides.start(is_linked=False)
    hub, site = await sides.engine(sides.at_hub), await sides.engine(sides.at_leaf)
    moved_s = 0.0
    quiet = StreamApi(sides.at_leaf, "NAME", lambda: time.monotonic() + moved_s)  # nothing but its own requests tells it
    for engine in (hub, site):
        await engine.append([record(), record()])
        first, second = await fetch_all(engine, 2)
    await quiet.acknowledge([first.receipt], b"+WPI")
    sides.link.flow()
    await until(lambda: _is_heard(sides.leaf))
    await until(lambda: all(re.search("a second stream.*`nats.domain`", engine.problem) for engine in (hub, site)))
    moved_s = 60.0
    monkeypatch.setattr("majula.actors.store.stream_probe._MAX_HOLD_S", 1.5)  # for a loaded machine
    for request in (
        quiet.acknowledge([first.receipt], b"+ACK"),
        site.settle("c", [second.receipt], "done", 0),
        site.append([record()]),
        fetch(hub),
    ):
        with pytest.raises(Unavailable, match="a second stream"):
            await request
    assert (await messages_in(sides.at_hub), await messages_in(sides.at_leaf)) == (2, 2)


async def test_forward_that_has_seen_two_streams_keeps_its_messages_also_when_the_link_is_down(sides, tmp_path, monkeypatch):
    monkeypatch.setattr("majula.actors.store.stream_probe._MAX_HOLD_S", 1.5)  # for a loaded machine
    monkeypatch.setattr("majula.actors.store.stream_probe._TWIN_SHOWN_S", 0.0)  # as if the other had fallen silent
    await sides.start()
    for connection in (sides.at_hub, sides.at_leaf):
        await StreamApi(connection, "NAME").ask("STREAM.CREATE", request=streams.stream_config(STORE))
    await until(lambda: _is_heard(sides.leaf))
    async with Outbox(tmp_path / "outbox", "NAME", sides.at_leaf) as outbox:
        await outbox.engine.append([record()])
        outbox.start()
        await until(lambda: "a second stream" in outbox.forwarder.problem)
        assert ((await outbox.engine.contents()).messages, await messages_in(sides.at_leaf)) == (1, 0)


async def test_twin_is_forgotten_when_it_has_been_deleted(sides):
    await sides.start()
    for connection in (sides.at_hub, sides.at_leaf):
        await StreamApi(connection, "NAME").ask("STREAM.CREATE", request=streams.stream_config(STORE))
    await until(lambda: _is_heard(sides.hub))
    moved_s = 0.0
    api = StreamApi(sides.at_hub, "NAME", lambda: time.monotonic() + moved_s)
    async with asyncio.timeout(TIMEOUT_S):
        while not api.probe.twin:
            await api.listeners()
    with pytest.raises(Unavailable, match="a second stream"):
        await api.append([record()])
    await StreamApi(sides.at_leaf, "NAME").ask("STREAM.DELETE")
    await until(lambda: not _is_heard(sides.hub))
    await api.listeners()  # the twin's last answers come before this one
    moved_s = 5.0
    assert await api.append([record()]) == [1]
