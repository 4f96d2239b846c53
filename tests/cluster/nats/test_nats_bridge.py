"""Two sites and plain clients on real NATS servers with TLS, users and MQTT."""

from __future__ import annotations

import asyncio
import json
import re
import signal
import ssl
import sys
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from types import SimpleNamespace

import nats
import pytest
import pytest_asyncio

import majula
from majula import errors
from majula.testing import Mesh, Node
from majula.testing.processes import free_ports, send
from tests.cluster.rigs.nats_rig import on_duty, section, take, until_bridge
from tests.nats_servers import NatsServers
from tests.waiting import POLL_S

pytestmark = pytest.mark.asyncio(loop_scope="module")

MAX_PAYLOAD = 100_000
DEVICE = """
import sys
from paho.mqtt import client as mqtt
device = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, "meter", protocol=mqtt.MQTTv311)
device.username_pw_set("plain", "secret")
device.on_connect = lambda *_: device.subscribe("both/meter/set")
device.on_subscribe = lambda *_: device.publish("both/meter/power", '{"watts": 7}')
device.on_message = lambda _, __, message: (print(message.payload.decode()), device.disconnect())
device.connect("127.0.0.1", int(sys.argv[1]))
device.loop_forever()
"""


@asynccontextmanager
async def together(*contexts):
    async with AsyncExitStack() as stack:
        async with asyncio.TaskGroup() as starting:
            for context in contexts:
                starting.create_task(stack.enter_async_context(context))
        yield contexts


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def world(tmp_path_factory):
    folder = tmp_path_factory.mktemp("n")
    users = [{"user": name, "password": "secret"} for name in ("a", "b", "plain", "deaf", "mute")]
    users[3]["permissions"], users[4]["permissions"] = ({verb: {"deny": ["both.>"]}} for verb in ("subscribe", "publish"))
    users[0]["permissions"] = {"publish": {"deny": ["forbidden.>"]}}
    with NatsServers(folder, users=users, tls=True, mqtt=True, more={"max_payload": MAX_PAYLOAD}) as servers:
        shared = {"password": "env:NATS_SECRET", "ca_file": str(servers.ca_file), "functions": [">"]}
        nodes = [
            Node(
                node_id=site,
                extra=f"processes: {processes}\n" + section(servers.urls, site, user=site, **shared),
                environment={"NATS_SECRET": "secret"},
            )
            for site, processes in (("a", "separate"), ("b", "compact"))
        ]
        async with together(*nodes):
            a, b = [await node.connect() for node in nodes]
            await on_duty(a), await on_duty(b)
            trust = ssl.create_default_context(cafile=servers.ca_file)
            async with await nats.connect(servers.urls, user="plain", password="secret", tls=trust) as plain:
                yield SimpleNamespace(a=a, b=b, nodes=nodes, plain=plain, servers=servers)


async def flush(plain):
    await plain.flush()
    await plain.flush()  # the first PING overtakes the buffer


async def test_topics_cross_once_in_order_with_their_values_and_headers(world):
    here, there = await world.a.subscribe("both.values"), await world.b.subscribe("both.values")
    values = [{"n": 1}, b"7", b"", "text", {"raw": b"\xff"}, {1: 2}, None, *range(500)]
    for value in values:
        await world.a.publish("both.values", value, headers={"trace": "é"})
    crossed = [await take(there) for _ in values]
    assert [message.payload for message in crossed] == values
    assert crossed[0].headers == {"trace": "é", "Majula-Site": "a", "Majula-Imported": "both.values"}
    await world.b.publish("both.values", "end")  # an echo of the others would come before it
    assert [(await take(here)).payload for _ in range(len(values) + 1)] == [*values, "end"]


async def test_message_that_passes_on_the_headers_of_an_import_is_exported(world):
    answers = await world.a.subscribe("both.answer")
    await world.b.subscribe("both.question", lambda one: world.b.publish_nowait("both.answer", 42, headers=one.headers))
    await world.a.publish("both.question")
    assert (await take(answers)).payload == 42


async def test_calls_cross_with_headers_deadline_and_errors(world):
    def door(number: int):
        call = majula.current_call()
        return [1 // number, call.headers["trace"], 10 < call.remaining_s <= 50]

    await world.b.register("door.open", door)
    for caller in (world.a, world.b):
        assert await caller.call("@nats.call.b.door.open", 1, headers={"trace": "t"}, timeout_s=50) == [1, "t", True]
    with pytest.raises(errors.RemoteError) as raised:
        await world.a.call("@nats.call.b.door.open", 0)
    assert raised.value.type == "ZeroDivisionError"
    for subject in ("call.b.missing", "call.nowhere.door.open", "call.b.@nats.call.b.door.open", "call.b.@store.jobs.fetch"):
        with pytest.raises(errors.NoProvider):
            await world.a.call(f"@nats.{subject}", 1)


async def test_plain_clients_publish_subscribe_call_and_answer(world):
    async def answer(request):
        await request.respond(b"no JSON")  # with the headers of the request

    await world.plain.subscribe("plain.service", cb=answer)
    outside, inside = await world.plain.subscribe("both.out"), await world.a.subscribe("both.in")
    await world.b.register("hello", lambda: "world")
    await flush(world.plain)
    assert await world.a.call("@nats.plain.service", {"n": 1}) == b"no JSON"
    assert (await world.plain.request("call.b.hello", b"", timeout=30)).data == b'"world"'
    failed = await world.plain.request("call.b.missing", b"", timeout=30)
    assert failed.headers["Majula-Error"] == json.loads(failed.data)["code"] == "no_provider"
    await world.a.publish("both.out", {"n": 1})
    assert (await outside.next_msg(30)).data == b'{"n":1}'
    for data in (b'{"n": 1}', b"\xff"):
        await world.plain.publish("both.in", data)
    assert [(await take(inside)).payload for _ in range(2)] == [{"n": 1}, b"\xff"]


async def test_late_message_is_dropped_and_its_gap_reported(world):
    inside = await world.a.subscribe("both.late")
    for number in (1, 4, 2, 5):
        await world.plain.publish("both.late", b"%d" % number, headers={"Majula-Seq": f"x.{number}"})
    assert [(await take(inside)).payload for _ in range(3)] == [1, 4, 5]
    assert (await world.a.nats()).lost["gap"] == 2
    await world.nodes[0].until(lambda: any(event["reason"] == "gap" for event in world.nodes[0].said("nats.lost")))


async def test_bad_input_is_refused_and_the_connection_stays(world):
    there = await world.b.subscribe("both.bad.>")
    before, lines = (await world.a.nats()).refused, {node: len(node.events) for node in world.nodes}
    await world.a.publish("both.bad.large", bytes(MAX_PAYLOAD))  # too large by its headers alone
    for topic in ("both.bad.with blank", "both.bad..empty", "both.bad.a*"):
        await world.a.publish(topic)
    await world.a.publish("both.bad.header", headers={"a": "1\r\nb: 2"})
    await world.a.publish("both.bad.not")
    assert (await take(there)).topic == "both.bad.not"
    refused = (await world.a.nats()).refused
    assert [refused[code] - before.get(code, 0) for code in ("too_large", "invalid_request")] == [1, 4]

    await world.b.register("large", lambda: bytes(MAX_PAYLOAD))
    for function, arguments, error in (
        ("@nats.call.b.large", bytes(MAX_PAYLOAD), errors.TooLarge),
        ("@nats.call.b.large", None, errors.TooLarge),
        ("@nats", None, errors.InvalidRequest),
        ("@nats.a b", None, errors.InvalidRequest),
        ("@nats.$JS.API.INFO", None, errors.PermissionDenied),
        ("@nats.store.jobs.x", None, errors.PermissionDenied),
        ("@nats.forbidden.Door", None, errors.PermissionDenied),
    ):
        with pytest.raises(error):
            await world.a.call(function, arguments, timeout_s=30)

    # nats-py cannot write a subject or header that is not UTF-8, but other clients can.
    await world.plain._send_command(b"PUB both.bad.\xff 0\r\n\r\nHPUB both.bad.h 18 18\r\nNATS/1.0\r\na: \xff\r\n\r\n\r\n")
    await world.plain.publish("both.bad.long" + "g" * 300)
    await world.plain.publish("both.bad.json", b"{", headers={"content-type": "Application/JSON; charset=utf-8"})
    await world.plain.publish("both.bad.headers", headers={"a": "b" * 90_000})
    await world.plain.publish("both.bad.not")
    assert [(await take(there)).topic for _ in range(2)] == ["both.bad.h", "both.bad.not"]
    assert [node.said("nats.disconnected", after=lines[node]) + node.said("child.died") for node in world.nodes] == [[], []]


async def test_mqtt_device_reaches_a_site_and_gets_its_command(world):
    readings = await world.a.subscribe("both.meter.power")
    port = str(world.servers[0].mqtt_port)
    device = await asyncio.create_subprocess_exec(sys.executable, "-c", DEVICE, port, stdout=asyncio.subprocess.PIPE)
    try:
        assert (await take(readings)).payload == {"watts": 7}
        await world.a.publish("both.meter.set", {"on": True})
        assert await asyncio.wait_for(device.stdout.readline(), 30) == b'{"on":true}\n'
    finally:
        with suppress(ProcessLookupError):
            device.kill()
        await device.wait()


async def test_killed_bridge_is_replaced(world):
    await world.nodes[0].kill("nats")
    await on_duty(world.a)
    there = await world.b.subscribe("both.again")
    await world.a.publish("both.again", 1)
    assert (await take(there)).payload == 1


async def test_without_servers_calls_fail_at_once_and_topics_wait_within_their_bound(world):
    started, ran = asyncio.Event(), []

    async def hang():
        started.set()
        await asyncio.Future()

    await world.b.register("hang", hang)
    await world.b.register("late", ran.append)
    open_call = world.a.start_call("@nats.call.b.hang", timeout_s=600)
    await started.wait()
    await world.plain.close()
    world.servers[0].kill()
    with pytest.raises(errors.ProviderLost):
        await open_call
    with pytest.raises(errors.Unavailable, match="NATS"):
        await world.a.call("@nats.call.b.late", 1)
    for _ in range(50):
        await world.a.publish("both.waits", bytes(50_000))
    shown = await until_bridge(world.a, lambda shown: shown.lost.get("buffer") == 9)
    assert "NATS" in shown.problem
    await asyncio.to_thread(world.servers[0].start)
    await until_bridge(world.a, lambda now: now.exported == shown.exported + 41 and not now.problem)
    await on_duty(world.b)
    await world.a.call("@nats.call.b.late", 2)
    assert ran == [2]


@pytest.mark.parametrize(("user", "problem"), [("deaf", "subscription of both.>"), ("mute", "publish of both.said")])
async def test_import_or_export_that_the_server_forbids_is_a_problem(world, user, problem):
    node = world.nodes[1]
    node.config.write_text(re.sub(r'"user": "\w+"', f'"user": "{user}"', node.config.read_text()))
    await world.b.reload_config()
    await on_duty(world.b)
    await world.b.publish("both.said")
    await until_bridge(world.b, lambda shown: problem in shown.problem)
    await node.until(lambda: any(problem in event["reason"] for event in node.said("nats.refused")))


async def test_bridge_is_removed_and_added_by_the_file_and_names_wrong_credentials(world):
    node = world.nodes[1]
    text = node.config.read_text()

    async def use(changed):
        node.config.write_text(changed)
        await world.b.reload_config()

    await use(text.partition("nats: ")[0])
    with pytest.raises(errors.NotFound):
        await world.b.nats()
    await use(text.replace("env:NATS_SECRET", "wrong-password"))
    await until_bridge(world.b, lambda shown: "refuses the credentials" in shown.problem)
    with pytest.raises(errors.Unavailable, match="refuses the credentials"):
        await world.b.call("@nats.call.a.anything")
    async with asyncio.timeout(30):
        while "refuses the credentials" not in json.dumps(await node.status()):
            await asyncio.sleep(0.05)
    assert "wrong-password" not in json.dumps(node.events) + str(await world.b.config())


async def test_node_that_stops_answers_the_calls_of_nats_first(world):
    started, node = asyncio.Event(), world.nodes[0]

    async def slow():
        started.set()
        await node.until_said("node.draining")
        return "done"

    await world.a.register("slow", slow)
    trust = ssl.create_default_context(cafile=world.servers.ca_file)
    async with await nats.connect(world.servers.urls, user="plain", password="secret", tls=trust) as plain:
        request = asyncio.create_task(plain.request("call.a.slow", b"", timeout=30))
        await started.wait()
        node.process.terminate()
        assert (await request).data == b'"done"'
    assert await node.ended() == 0


@pytest.mark.long
async def test_topics_flow_again_in_order_after_each_fault(tmp_path):
    with NatsServers(tmp_path, 3) as servers:
        async with together(Mesh(2, extra=section(servers.urls, "a")), Node(extra=section(servers.urls, "b"))) as (mesh, far):
            clients = {name: await mesh.connect(name) for name in mesh.nodes}
            b = await far.connect()
            await on_duty(b)
            arrived = await b.subscribe("both.n")
            seen, sent = [], 0

            async def publish():
                nonlocal sent
                while True:
                    sent += 1
                    await clients["n1"].publish("both.n", sent)
                    await asyncio.sleep(0.005)

            async def flows():
                wanted = sent + 20
                while not seen or seen[-1] < wanted:
                    seen.append((await take(arrived)).payload)

            async def holder():
                while True:
                    for name, client in clients.items():
                        with suppress(errors.MajulaError):
                            if (shown := await client.nats()).on_duty:
                                return mesh.nodes[name], next(one for one in servers if one.url == shown.server)
                    await asyncio.sleep(POLL_S)

            publishing = asyncio.create_task(publish())
            await flows()
            _, server = await holder()
            server.freeze()
            await flows()
            server.thaw()
            await flows()
            _, server = await holder()
            server.kill()
            await flows()
            for number in (signal.SIGKILL, signal.SIGSTOP):
                node, _ = await holder()
                send(await node.pid("nats"), number)
                await flows()
            publishing.cancel()
            assert seen == sorted(set(seen))


@pytest.mark.long
async def test_bridge_without_a_server_leaves_the_duty_to_one_that_has_one(tmp_path):
    with NatsServers(tmp_path) as servers:
        async with Mesh(2) as mesh:
            for name, urls in (("n1", [f"nats://127.0.0.1:{free_ports(1)[0]}"]), ("n2", servers.urls)):
                node = mesh.nodes[name]
                node.config.write_text(node.config.read_text() + section(urls, "a"))
                client = await node.connect()
                await client.reload_config()
                await node.until(lambda node=node: bool(node.said("election.won") or node.said("nats.connected")))
            await on_duty(client)
