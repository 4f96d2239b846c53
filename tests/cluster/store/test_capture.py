"""A log that captures has each confirmed publication of its node once, or an event tells of the gap."""

import asyncio
import json
from contextlib import suppress
from itertools import count

import aiohttp
import pytest

import majula
from majula.election.operations import GIVE_UP, ElectionEndRequest
from majula.testing import Node
from tests.cluster.rigs.pair import linked
from tests.nats_servers import NatsServers
from tests.waiting import TIMEOUT_S, until

LOG = {"name": "readings", "kind": "log", "attempts": 0, "capture": ["sensors.>"]}
STREAM = LOG | {"engine": "nats", "replicas": 1, "max_bytes": 1 << 26}


@pytest.fixture
def nats(tmp_path):
    """The line of a configuration for a running server with JetStream."""
    with NatsServers(tmp_path, jetstream=True) as servers:
        yield f"nats: {{servers: {servers.urls}, site: test}}"


class Sensors:
    """Publishers at each gateway, which publish as fast as the node confirms."""

    def __init__(self, node: Node, gateways: int) -> None:
        self.confirmed: set[int] = set()
        self._node = node
        self._gateways = gateways
        self._numbers = count()

    async def __aenter__(self):
        self._tasks = [asyncio.create_task(self._publish_at(gateway)) for gateway in range(self._gateways)]
        return self

    async def __aexit__(self, *_):
        for task in self._tasks:
            task.cancel()
        await asyncio.wait(self._tasks)

    async def publish_more(self) -> None:
        wanted = len(self.confirmed) + 200
        await until(lambda: len(self.confirmed) >= wanted)

    async def _publish_at(self, gateway: int) -> None:
        # A new client comes back at once, where the pause of a reconnection could hide a gap.
        while True:
            with suppress(majula.MajulaError):
                async with majula.connect(self._node.address(gateway), wait=True) as client:
                    while True:
                        await asyncio.gather(*(self._publish(client) for _ in range(8)))

    async def _publish(self, client: majula.Client) -> None:
        number = next(self._numbers)
        await client.publish("sensors.roof", number, ack=True)
        self.confirmed.add(number)


async def restart(node: Node) -> None:
    node.process.terminate()
    assert await node.ended() == 0
    await node.start()
    await node.wait_ready()


async def until_captured(node: Node, pattern: str) -> None:
    client = await node.connect()
    await until(client.topics, lambda answer: pattern in [line.topic for line in answer.topics])


async def end_duty(node: Node) -> None:
    """End the duty of the node's store, which is the only candidate and so is elected again."""
    client = await node.connect()
    await client.ask(GIVE_UP, ElectionEndRequest("@store.readings", node.node_id))


async def stored_numbers(node: Node) -> list[int]:
    """Return the log, up to a last publication at the store's own gateway."""
    client = await node.connect()
    await client.publish("sensors.roof", -1, ack=True)
    numbers: list[int] = []
    async with asyncio.timeout(TIMEOUT_S):
        while -1 not in numbers:
            messages = await client.store("readings").fetch("check", limit=256, wait_s=1)
            numbers += [message.payload for message in messages]
            if messages:
                await client.store("readings").settle("check", messages)
    return numbers


async def check_changes_and_restart(node: Node, changes: list, *, gateways: int) -> None:
    async with Sensors(node, gateways) as sensors:
        owner = await node.connect()
        for change in changes:
            await sensors.publish_more()
            await owner.change_config({"stores": change})
        await sensors.publish_more()
        await restart(node)
        await sensors.publish_more()
    await restart(node)  # so that no publication is still on its way from another gateway
    numbers = await stored_numbers(node)
    assert sorted(sensors.confirmed - set(numbers)) == []
    assert len(numbers) == len(set(numbers))
    assert node.said("store.capture_gap") == []


@pytest.mark.parametrize("layout", ["separate", "compact", "single"])
async def test_log_has_each_confirmed_publication_once_through_changes_and_restarts(layout):
    changes = [
        {"readings": {"max_age_s": "30d"}},
        {"readings": {"capture": ["*.roof", "doors.front"]}},
        [LOG | {"attempts": 3, "capture": ["sensors.*"]}, {"name": "jobs"}],
    ]
    async with Node(gateways=2, extra=f"processes: {layout}\nstores: {json.dumps([LOG])}") as node:
        await check_changes_and_restart(node, changes, gateways=2)
        (line,) = [
            line for line in (await (await node.connect()).topics()).topics if "roof" in line.topic or "sensors" in line.topic
        ]
        assert line.topic == "sensors.*"


async def test_stream_of_a_lone_node_has_each_confirmed_publication_once_through_a_change_and_restarts(nats):
    async with Node(extra=f"processes: compact\n{nats}\nstores: {json.dumps([STREAM])}") as node:
        await check_changes_and_restart(node, [{"readings": {"max_age_s": "30d"}}], gateways=1)


async def test_stream_of_a_lone_node_captures_between_two_duties(nats):
    async with Node(extra=f"processes: compact\n{nats}\nstores: {json.dumps([STREAM])}") as node:
        async with Sensors(node, 1) as sensors:
            await sensors.publish_more()
            await end_duty(node)
            await node.until(lambda: any(line["reason"] == "it has left" for line in node.said("election.lost")))
            await sensors.publish_more()
        assert sorted(sensors.confirmed - set(await stored_numbers(node))) == []


async def test_confirmed_burst_that_exceeds_all_queues_waits_for_the_store():
    async with Node(extra=f"processes: compact\nstores: {json.dumps([LOG])}") as node:
        clients = [await node.connect() for _ in range(4)]
        payload = bytes(50_000)
        await asyncio.gather(*(client.publish("sensors.camera", payload, ack=True) for client in clients for _ in range(200)))

        # Each of these could exceed the window by its one message.
        picture = bytes(600_000)
        clients += [await node.connect() for _ in range(16)]
        async with aiohttp.ClientSession(node.url(), raise_for_status=True) as http:
            posts = [http.post("/majula/v1/topics/sensors.camera/messages?raw=true", data=picture) for _ in range(20)]
            await asyncio.gather(*posts, *(client.publish("sensors.camera", picture, ack=True) for client in clients))
        await restart(node)
        (line,) = (await (await node.connect()).stores()).stores
        assert line.messages == 840


async def test_event_tells_of_the_gap_after_a_kill_of_the_store_a_gateway_or_the_node():
    async with Node(gateways=2, extra=f"stores: {json.dumps([LOG])}") as node:
        for role in ("store:readings", f"gateway:{node.ports[1]}"):
            lines = len(node.events)
            await node.kill(role)
            assert (await node.until_said("store.capture_gap", after=lines))["store"] == "readings"
            await node.wait_ready()
        await node.stop()
        lines = len(node.events)
        await node.start()
        await node.until_said("store.capture_gap", after=lines)


@pytest.mark.parametrize(
    ("store", "change"),
    [(STREAM | {"engine": "sqlite"}, {"engine": "nats"}), (STREAM, {"engine": "sqlite"}), (STREAM, {"capture": ["*.roof"]})],
    ids=["to a stream", "to SQLite", "pattern of a stream"],
)
async def test_event_tells_of_the_gap_at_a_change_that_restarts_the_store(nats, store, change):
    async with Node(extra=f"processes: compact\n{nats}\nstores: {json.dumps([store])}") as node:
        owner = await node.connect()
        await owner.store("readings").peek(timeout_s=TIMEOUT_S)  # The messages of a stream can be counted from now on.
        lines = len(node.events)
        await owner.change_config({"stores": {"readings": change}}, timeout_s=TIMEOUT_S)
        await node.until_said("store.capture_gap", "store:readings", after=lines)
        await until_captured(node, *(store | change)["capture"])
        assert await stored_numbers(node) == [-1]


async def test_event_tells_of_the_gap_when_a_linked_node_with_a_stream_restarts_or_loses_its_duty(nats):
    node = Node(extra=f"processes: compact\n{nats}\nstores: {json.dumps([STREAM])}")
    async with linked(node, Node(node_id="n2", extra="processes: single")):
        lines = len(node.events)
        await restart(node)
        await node.until_said("store.capture_gap", "store:readings", after=lines)

        await until_captured(node, "sensors.>")
        lines = len(node.events)
        await end_duty(node)
        assert "duty" in (await node.until_said("store.capture_gap", "store:readings", after=lines))["reason"]
