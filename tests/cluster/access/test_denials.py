"""Each line of the manual's table of what another node can do, against its scope. `house` states the policy about `sensor`."""

import asyncio
import re
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path

import aiohttp
import pytest

import majula
from majula.auth.operations import REMOTE_SCOPES
from majula.election.operations import JOIN, ElectionJoinRequest
from majula.errors import MajulaError, NoProvider, NoRoute, NotFound, PermissionDenied
from majula.testing import Mesh
from tests.cluster.rigs.findings_rig import TRANSIENT_ERRORS, until_passes
from tests.cluster.rigs.mesh_rig import PATIENT, MeshRig
from tests.waiting import until

GUIDE = Path(__file__).parents[3] / "docs/guides/mesh.md"
ROWS = re.findall(r"^\| (.+) \| `(\w+):.+` \| (refused|admitted) \|$", GUIDE.read_text(), re.MULTILINE)
PROBES = {}
FETCH = {"consumer": "workers", "wait_s": 0}
NAMES = (f"name{number}" for number in count())


def probe(line):
    """A probe tries its line with a new name. It returns a function that tells whether that has had its effect."""
    return lambda function: PROBES.setdefault(line, function)


def succeeds(action, *refusals):
    async def look():
        with suppress(*refusals):
            await action()
            return True
        return False

    return look


def is_filled(found):
    async def look():
        return bool(found)

    return look


async def published(publisher, subscriber, name, **options):
    found = []
    await subscriber.subscribe(name, found.append, sync=True, **options)
    await publisher.publish(name, 1, ack=True)
    return is_filled(found)


async def is_retained(client, topic):
    return any(line.retained_bytes for line in (await client.topics(topic)).topics if line.topic == topic)


@probe("publishes to subscribers here")
async def publishes(mesh, house, sensor, name):
    return await published(sensor, house, name)


@probe("sets or removes retained values here")
async def retains(mesh, house, sensor, name):
    await sensor.publish(name, 1, retain=True, ack=True)
    return lambda: is_retained(house, name)


@probe("subscribes to what is published here")
async def subscribes(mesh, house, sensor, name):
    return await published(house, sensor, name)


@probe("gets it as a member of a queue group")
async def joins_a_queue_group(mesh, house, sensor, name):
    return await published(house, sensor, name, queue="workers")


@probe("reads the retained values of this node")
async def reads_retained(mesh, house, sensor, name):
    await house.publish(name, 1, retain=True, ack=True)
    return lambda: is_retained(sensor, name)


@probe("calls functions here")
async def calls(mesh, house, sensor, name):
    await house.register(name, lambda: 1, sync=True)
    return succeeds(lambda: sensor.call(name), PermissionDenied)


@probe("answers calls from here")
async def provides(mesh, house, sensor, name):
    await sensor.register(name, lambda: 1, sync=True)
    return succeeds(lambda: house.call(name), NoProvider)


@probe("sends private messages to clients here")
async def sends(mesh, house, sensor, name):
    return succeeds(lambda: sensor.send(house.client_id, 1, node="house"), PermissionDenied)


@probe("gets private messages from here under a client id")
async def receives(mesh, house, sensor, name):
    found = []
    (await mesh.client("sensor", client_id=name)).on_message(found.append)

    async def look():
        for node in ("", "sensor"):
            with suppress(MajulaError):
                await house.send(name, 1, node=node, ttl_s=0.3)
        return bool(found)

    return look


@probe("gets broadcasts from here")
async def gets_broadcasts(mesh, house, sensor, name):
    found = []
    sensor.on_message(found.append)
    await house.broadcast(1, wait_s=20)
    with suppress(PermissionDenied):
        await house.broadcast(1, node="sensor", wait_s=20)
    return is_filled(found)


@probe("uses a Raft group here")
async def uses_group(mesh, house, sensor, name):
    return succeeds(lambda: sensor.raft("of-house").put(name, 1), PermissionDenied)


@probe("serves a Raft group to this node")
async def serves_group(mesh, house, sensor, name):
    return succeeds(lambda: house.raft("of-sensor").put(name, 1), NotFound)


@probe("has candidates in elections")
async def stands(mesh, house, sensor, name):
    await sensor.ask(JOIN, ElectionJoinRequest(name, "one", base_overtime_ms=600_000))
    return succeeds(lambda: house.elections(group=name), NotFound)


@probe("uses a store here")
async def uses_store(mesh, house, sensor, name):
    return succeeds(lambda: sensor.call("@store.of-house.fetch", FETCH), PermissionDenied)


@probe("serves a store to this node")
async def serves_store(mesh, house, sensor, name):
    return succeeds(lambda: house.call("@store.of-sensor.fetch", FETCH), NoProvider)


@probe("reads status and lists")
async def observes(mesh, house, sensor, name):
    return succeeds(lambda: sensor.status(node="house"), PermissionDenied)


async def check(mesh, house, sensor, passing):
    """Exactly these lines pass."""
    looks = {line: await tried(mesh, house, sensor, next(NAMES)) for line, tried in PROBES.items()}
    for line in passing:
        await until(looks[line], ignoring=TRANSIENT_ERRORS)
    for client in (house, sensor):  # each is acknowledged by the other node, after all that was announced before
        await client.subscribe(next(NAMES), print, sync=True)
    assert [line for line, look in looks.items() if line not in passing and await look()] == []


def node_with_group_and_store(name):
    return f"raft: [{{group: of-{name}, peers: [{name}]}}]\nstores: [{{name: of-{name}}}]"


async def test_each_line_of_the_manual_holds_against_its_scope(tmp_path):
    assert [line for line, _, _ in ROWS] == [*PROBES]
    more = {"*": f"processes: compact\n{PATIENT}", **{name: node_with_group_and_store(name) for name in ("house", "sensor")}}
    async with MeshRig(tmp_path, [("sensor", "house")], more=more) as mesh:
        house, sensor = await mesh.client("house"), await mesh.client("sensor")
        house.on_message(lambda _: None)
        for client in (house, sensor):
            for name in ("of-house", "of-sensor"):
                await until(succeeds(lambda: client.raft(name).put("ready", 1), MajulaError), ignoring=TRANSIENT_ERRORS)  # noqa: B023
                await until(succeeds(lambda: client.call(f"@store.{name}.fetch", FETCH), NoProvider), ignoring=TRANSIENT_ERRORS)  # noqa: B023
        await check(mesh, house, sensor, PROBES)

        for verb in ("*", *dict.fromkeys(verb for _, verb, _ in ROWS)):
            await house.deny("sensor", [f"{verb}:*"])
            await check(mesh, house, sensor, [line for line, its, _ in ROWS if verb not in ("*", its)])
            await house.deny("sensor", [f"{verb}:*"], remove=True)

        answer = await house.allow("sensor", REMOTE_SCOPES, remove=True)
        assert "`majula deny sensor 'register:*' 'send:*' 'raft:*'`" in answer.warnings[-1]
        await check(mesh, house, sensor, [line for line, _, otherwise in ROWS if otherwise == "admitted"])


async def test_denial_of_a_name_leaves_it_to_other_nodes_and_other_names_to_that_node(tmp_path):
    async with MeshRig(
        tmp_path, [("sensor", "house"), ("friend", "house")], more={"*": f"processes: compact\n{PATIENT}"}
    ) as mesh:
        house, got = await mesh.client("house"), asyncio.Queue()
        for node in ("sensor", "friend"):
            door = await mesh.client(node, client_id="door.front")
            door.on_message(lambda _, node=node: got.put_nowait(node))
            await door.register("door.open", lambda node=node: node, sync=True)
            await door.register(f"{node}.own", lambda node=node: node, sync=True)
        with pytest.raises(NoRoute):  # two nodes have the id
            await house.send("door.front", 1)
        await house.deny("sensor", ["register:door.*", "send:door.*", "subscribe:door.*"])
        await house.publish("door.code", 4711, retain=True, ack=True)

        await house.send("door.front", 1)
        assert await got.get() == "friend"
        assert {await house.call("door.open") for _ in range(20)} == {"friend"}
        assert await house.call("sensor.own") == "sensor"
        with pytest.raises(NoProvider, match="remote_policy of node 'house' refuses"):
            await house.call("door.open", node="sensor")
        friend, sensor = await mesh.client("friend"), await mesh.client("sensor")
        await until(lambda: is_retained(friend, "door.code"), ignoring=TRANSIENT_ERRORS)
        await house.subscribe("barrier", print, sync=True)
        assert not await is_retained(sensor, "door.code")


async def test_denial_at_either_node_keeps_an_administrator_from_a_group_and_a_store():
    async def check_refused(client, *, by):
        with pytest.raises(PermissionDenied, match=f"^{by}.*raft:orders"):
            await client.raft("orders").destroy(node="house")
        with pytest.raises(PermissionDenied, match=f"^{by}.*call:@store.jobs"):
            await client.purge_store("jobs-dead", node="house")

    async with Mesh(["house", "sensor"], extra=f"processes: compact\n{PATIENT}", entry="auth: token") as mesh:
        house, sensor = await mesh.connect("house"), await mesh.connect("sensor")
        await house.change_config({"raft": [{"group": "orders", "peers": ["house"]}], "stores": [{"name": "jobs"}]})
        await house.allow("sensor", ["admin:*"])
        await until_passes(sensor.raft("orders").put, "stock", 7)
        await until_passes(partial(sensor.purge_store, "jobs-dead", node="house"))

        token = await sensor.create_token(["*:*", "-raft:orders", "-call:@store.jobs.>"])
        address = f"127.0.0.1:{mesh.nodes['sensor'].ports[0]}"
        async with majula.connect(f"ws://{address}", token=token.secret) as team:
            await check_refused(team, by="the token denies")
            with pytest.raises(PermissionDenied) as everywhere:
                await team.raft("orders").destroy()
            assert everywhere.value.detail["scope"] == "-raft:orders"
        async with aiohttp.ClientSession(headers={"Authorization": f"Bearer {token.secret}"}) as http:
            answer = await http.delete(f"http://{address}/majula/v1/raft/orders?node=house")
            assert (answer.status, (await answer.json())["detail"]["scope"]) == (403, "-raft:orders")

        await house.deny("sensor", ["raft:orders", "call:@store.jobs.>"])
        await check_refused(sensor, by="mesh.remote_policy")
        assert (await house.raft("orders").get("stock")).value == 7
