"""Publications come late or their loss is told, when the links of a node end and when it restarts."""

import secrets
import time
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from itertools import product

import pytest
import pytest_asyncio

import majula
from majula.gateway.settings import CATCH_UP_S
from majula.identity.files import init_authority
from tests.cluster.rigs.identity_rig import Machines, join, until_reached
from tests.cluster.rigs.mesh_rig import LINE, PATIENT, TRIANGLE, MeshRig
from tests.cluster.rigs.relay import Relay
from tests.releases import release_tree
from tests.waiting import until

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.compact]

AB, AC = ("b", "a"), ("c", "a")
BATCH = 20


class Numbers:
    """A client at each node publishes 0, 1, 2 ..., and receives the numbers of all.

    Attributes:
        received: by sender and receiver.
        told: how many lost messages each client was told of.
    """

    def __init__(self, mesh):
        self._mesh = mesh
        self._topic = secrets.token_hex(4)
        self._stack = AsyncExitStack()
        self.clients = {}
        self.sent = 0
        self.received = {pair: [] for pair in product(mesh.nodes, repeat=2)}
        self.told = dict.fromkeys(mesh.nodes, 0)

    async def __aenter__(self):
        for name, node in self._mesh.nodes.items():
            client = majula.connect(node.address(), on_state=partial(self._count_loss, name))
            self.clients[name] = await self._stack.enter_async_context(client)
            await client.subscribe(self._topic, partial(self._receive, name), sync=True)
        await self.publish()
        await self.until_last_arrived()
        return self

    async def __aexit__(self, *_):
        await self._stack.aclose()

    async def publish(self, count=BATCH):
        for name, client in self.clients.items():
            for number in range(self.sent, self.sent + count):
                await client.publish(self._topic, [name, number])
            await client.flush()
        self.sent += count

    async def until_last_arrived(self):
        await until(lambda: self._lacking(self.sent - 1), lambda pairs: not pairs)

    async def until_complete(self, senders, receivers):
        def incomplete():
            return {pair: self.received[pair] for pair in product(senders, receivers) if len(self.received[pair]) < self.sent}

        await until(incomplete, lambda pairs: not pairs)

    async def until_flowing(self):
        await self.publish_until_heard()
        await self.until_last_arrived()

    async def publish_until_heard(self):
        """Publish until new numbers arrive everywhere. The first ones after an outage may be lost too."""
        first = self.sent

        async def probe():
            await self.publish(1)
            return self._lacking(first)

        await until(probe, lambda pairs: not pairs)

    def lost(self, receiver):
        return sum(self.sent - len(self.received[sender, receiver]) for sender in self.clients)

    def assert_once_and_in_order(self):
        assert self.received == {pair: sorted(set(numbers)) for pair, numbers in self.received.items()}

    def _lacking(self, number):
        return [pair for pair, numbers in self.received.items() if max(numbers, default=-1) < number]

    def _receive(self, receiver, message):
        sender, number = message.payload
        self.received[sender, receiver].append(number)

    def _count_loss(self, receiver, state):
        self.told[receiver] += state.dropped


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def triangle(tmp_path_factory):
    async with MeshRig(tmp_path_factory.mktemp("outages"), TRIANGLE, relays=[AB, AC], more={"*": PATIENT}) as mesh:
        yield mesh


@pytest_asyncio.fixture(loop_scope="module")
async def mesh(triangle):
    for relay in triangle.relays.values():
        relay.flow()
        relay.mend()
    await until(lambda: all(relay.ends for relay in triangle.relays.values()))
    await triangle.until_linked()
    return triangle


@asynccontextmanager
async def cut_off(mesh, relays):
    """Meanwhile these relays of `a` refuse connections, and no route leads to or from it."""
    for relay in relays:
        relay.cut()
        relay.flow()
    await mesh.until_reached("a", lambda routes: not routes)
    for name in "bc":
        await mesh.until_reached(name, lambda routes: "a" not in routes)
    yield
    for relay in relays:
        relay.mend()


async def reset(mesh, relays, numbers):
    """The connections end with publications in them, and the nodes can dial again at once."""
    for relay in relays:
        relay.freeze()
    await numbers.publish()
    for relay in relays:
        assert relay.kill()
        relay.flow()


async def cut(mesh, relays, numbers):
    """The connections end with publications in them, and more follow while there is no route."""
    for relay in relays:
        relay.freeze()
    await numbers.publish()
    async with cut_off(mesh, relays):
        await numbers.publish()


async def subscribed(client, topic, **options):
    """A list that collects the payloads."""
    payloads = []
    await client.subscribe(topic, lambda message: payloads.append(message.payload), sync=True, **options)
    return payloads


@pytest.mark.parametrize("outage", [reset, cut])
@pytest.mark.parametrize("links", [[AB, AC], [AB]], ids=["two links", "one link"])
async def test_node_that_returns_gets_what_it_missed_once_and_in_order(mesh, links, outage):
    if AC not in links:
        mesh.relays[AC].cut()
        await mesh.until_reached("a", lambda routes: routes.get("c") == "b")
        await mesh.until_reached("c", lambda routes: routes.get("a") == "b")
    async with Numbers(mesh) as numbers:
        await outage(mesh, [mesh.relays[link] for link in links], numbers)
        await numbers.until_last_arrived()  # no later publication has to reveal the gap
        await numbers.until_flowing()
    assert numbers.received == {pair: list(range(numbers.sent)) for pair in numbers.received}
    assert numbers.told == {"a": 0, "b": 0, "c": 0}


async def test_queue_group_that_returns_gets_what_it_missed(mesh):
    async with Numbers(mesh) as numbers:
        publisher = numbers.clients["a"]
        shares = [await subscribed(numbers.clients[name], "jobs", queue="workers") for name in "bc"]
        relays = mesh.relays.values()
        for relay in relays:
            relay.freeze()
        await publisher.publish("jobs", 1, ack=True)
        async with cut_off(mesh, relays):
            await publisher.publish("jobs", 2, ack=True)
        await numbers.until_flowing()
    assert sorted(shares[0] + shares[1]) == [1, 2]


async def test_subscribers_are_told_of_the_loss_if_the_publishers_node_keeps_nothing(mesh):
    async with Numbers(mesh) as numbers, AsyncExitStack() as stack:
        await numbers.clients["a"].change_config({"mesh": {"catch_up_s": 0}})
        stack.push_async_callback(numbers.clients["a"].change_config, {"mesh": {"catch_up_s": CATCH_UP_S}})
        await cut(mesh, mesh.relays.values(), numbers)
        await numbers.until_flowing()
        lost = {name: numbers.lost(name) for name in "abc"}
        assert lost["a"] == 0
        assert min(lost["b"], lost["c"]) >= BATCH
        await until(lambda: numbers.told, lambda told: all(told[name] >= lost[name] for name in lost))
    assert numbers.told == lost
    numbers.assert_once_and_in_order()


async def test_nothing_kept_is_sent_to_a_node_that_was_denied_meanwhile(mesh):
    publisher = await mesh.client("a")
    received = await subscribed(await mesh.client("b"), "house.*")
    async with cut_off(mesh, mesh.relays.values()):
        await publisher.publish("house.door", "the door's code", ack=True)
        await publisher.deny("b", ["subscribe:house.door"])
        await publisher.publish("house.garden", "the garden is dry", ack=True)
    assert await until(lambda: received) == ["the garden is dry"]
    sent = b"".join(relay.recorded["back"] for relay in mesh.relays.values())
    assert b"the garden is dry" in sent
    assert b"the door's code" not in sent


@pytest.mark.parametrize("options", [{}, {"queue": "workers"}], ids=["subscriber", "queue group"])
async def test_buffer_of_a_client_reaches_another_node_after_a_restart_of_its_own(mesh, options):
    node = mesh.nodes["a"]
    topic = secrets.token_hex(4)
    states = []
    publisher = await node.connect(on_state=lambda state: states.append(state.name))
    local = await subscribed(publisher, topic)
    remote = await subscribed(await mesh.client("b"), topic, **options)
    async with cut_off(mesh, mesh.relays.values()):  # so the client is back before the links
        node.process.terminate()
        await node.ended()
        await until(lambda: states[-1] != "connected")
        for number in range(BATCH):
            await publisher.publish(topic, number)
        await node.start()
        await until(lambda: len(local) == BATCH)
    await until(lambda: remote)
    await publisher.publish(topic, BATCH)
    await until(lambda: BATCH in remote and BATCH in local)
    assert remote == local == list(range(BATCH + 1))


async def test_nothing_kept_reaches_a_removed_node_through_one_that_has_missed_the_removal(tmp_path):
    machines = Machines(tmp_path)
    async with Relay(machines.ports["vps"]) as relay, machines.stack:
        vps = machines.make("vps", [], mesh={"auth": "authority"})
        machines.ports["vps"] = relay.port
        home = machines.make("home", ["vps"], mesh={"auth": "authority"})
        laptop = machines.make("laptop", ["home"], mesh={"auth": "authority"})
        vps.data_dir.mkdir(mode=0o700)
        init_authority(vps.data_dir, "vps", secrets.token_bytes, time.time())
        await machines.start(vps)
        for node in (home, laptop):
            await join(vps, node)
        await machines.start(home, laptop)
        await until_reached(laptop, "vps", "home")
        await until_reached(vps, "home", "laptop")
        at_home = await subscribed(home.client, "news")
        at_laptop = await subscribed(laptop.client, "news")
        await vps.client.publish("news", "before")
        await until(lambda: at_home and at_laptop)

        relay.cut()
        await until_reached(vps)
        await vps.client.publish("news", "kept", ack=True)
        assert (await vps.client.remove_node("laptop")).unconfirmed == ("home",)
        relay.mend()
        await until(lambda: "kept" in at_home)
        await until_reached(laptop)
    assert at_laptop == ["before"]


@pytest.mark.parametrize("older", ["a", "b"], ids=["at an end", "in transit"])
async def test_each_loss_beside_a_node_of_0_4_0_is_repaired_or_told(tmp_path, older):
    places = {older: (("env", "-C", "/", f"PYTHONPATH={release_tree('0.4.0')}"), "127.0.0.1")}
    async with MeshRig(tmp_path, LINE, relays=[AB], more={"*": PATIENT}, places=places) as mesh, Numbers(mesh) as numbers:
        assert [line.version for line in await numbers.clients[older].nodes() if line.is_self] == ["0.4.0"]
        newer = [name for name in "abc" if name != older]
        for outage in (reset, cut):
            await outage(mesh, mesh.relays.values(), numbers)
            await numbers.until_complete(senders=newer, receivers="abc")

        # Now new publications overtake the missed ones. A gateway of 0.4.0 may stop waiting for those.
        for outage in (reset, cut):
            await outage(mesh, mesh.relays.values(), numbers)
            await numbers.publish_until_heard()
            await numbers.until_complete(senders=newer, receivers=newer)
            await until(
                lambda: {name: numbers.lost(name) - numbers.told[name] for name in "abc"},
                lambda untold: max(untold.values()) <= 0,
            )
    numbers.assert_once_and_in_order()


async def test_member_at_a_node_of_0_4_0_gets_its_share_and_is_told_of_an_outage(tmp_path):
    places = {"b": (("env", "-C", "/", f"PYTHONPATH={release_tree('0.4.0')}"), "127.0.0.1")}
    async with MeshRig(tmp_path, LINE, relays=[AB], more={"*": PATIENT}, places=places) as mesh, Numbers(mesh) as numbers:
        publisher = numbers.clients["a"]
        jobs = await subscribed(numbers.clients["b"], "jobs", queue="workers")
        await publisher.publish("jobs", 1)
        await until(lambda: jobs)
        async with cut_off(mesh, mesh.relays.values()):
            await publisher.publish("jobs", 2, ack=True)
        await until(lambda: numbers.told["b"])
    assert jobs == [1]
