"""Private messages between a script and Python. `api/javascript/test` loses single frames."""

from __future__ import annotations

import asyncio

import aiohttp
import pytest

import majula
from tests.cluster.rigs.relay import Relay
from tests.javascript.runtimes import everywhere

pytestmark = pytest.mark.asyncio(loop_scope="package")


async def first(client, count):
    messages = client.messages()
    return [await anext(messages) for _ in range(count)]


@everywhere
async def test_messages_pass_both_ways_between_nodes_with_their_senders(js, far):
    script = await js.connect()
    sent = "return client.send(to, { raw: Uint8Array.of(1) }, { headers: { k: 'v' } })"
    assert await js.run(sent, to=far.client_id) == "delivered"
    (got,) = await first(far, 1)
    assert (got.payload, got.headers, got.source, got.source_node) == ({"raw": b"\x01"}, {"k": "v"}, script, "near")

    assert await far.send(script, "hello", headers={"a": "b"}) == "delivered"
    (heard,) = await js.run("return collect(client.messages(), 1)")
    assert heard.pop("messageId").endswith("-1")
    assert heard == {"source": far.client_id, "sourceNode": "far", "payload": "hello", "headers": {"a": "b"}}


async def test_small_and_large_messages_keep_their_order_beyond_the_window(js, far):
    sizes = [900_000 if number % 250 == 0 else number % 50 for number in range(1_500)]
    script = await js.connect()
    reading = asyncio.create_task(first(far, len(sizes)))
    await js.run("await Promise.all(sizes.map((size) => client.send(to, new Uint8Array(size))))", sizes=sizes, to=far.client_id)
    assert [len(message.payload) for message in await reading] == sizes

    await js.run("const lengths = []; client.onMessage(({ payload }) => lengths.push(payload.length)); keep({ lengths })")
    await asyncio.gather(*(far.send(script, bytes(size)) for size in sizes))
    assert await js.run("return lengths") == sizes


async def test_messages_whose_receipts_were_lost_with_the_connection_come_once(js, py, nodes):
    async with Relay(nodes.near.ports[0]) as relay:
        script = await js.connect(f"ws://127.0.0.1:{relay.port}")
        await js.run("const box = new Mailbox(); client.onMessage(({ payload }) => box.put(payload)); keep({ box })")

        relay.freeze("there")
        sending = [py.send_nowait(script, number) for number in range(3)]
        assert await js.run("return box.take(3)") == [0, 1, 2]
        relay.kill()
        relay.flow()
        assert await asyncio.gather(*sending, py.send(script, 3)) == ["delivered"] * 4
        assert await js.run("return box.items") == [0, 1, 2, 3]

        relay.freeze("back")
        await js.run("keep({ sending: Promise.all([0, 1, 2].map((number) => client.send(to, number))) })", to=py.client_id)
        assert [message.payload for message in await first(py, 3)] == [0, 1, 2]
        relay.kill()
        relay.flow()
        assert await js.run("return [...await sending, await client.send(to, 3)]", to=py.client_id) == ["delivered"] * 4
        assert (await first(py, 1))[0].payload == 3
        await js.run("await client.close()")


async def test_a_message_waits_for_a_receiver_that_comes_late(js, nodes, name):
    await js.connect()
    await js.run("keep({ sending: client.send(name, 'early') }); await client.flush()")
    async with majula.connect(nodes.near.address(), client_id=name) as late:
        assert await js.run("return sending") == "delivered"
        assert (await first(late, 1))[0].payload == "early"


async def test_a_message_that_cannot_be_delivered_fails_with_the_code_that_python_gets(js, py, name):
    token = await py.create_token(["publish:a"])
    script = """
        const [free, bound] = await Promise.all([connect(address, { token }), connect(address, { token: narrow })]);
        const sendings = [
            free.send(name, 1, { ttlMs: 1000 }),
            free.send(name, 1, { ttlMs: 1000, node: "nowhere" }),
            free.send(to, new Uint8Array(2 << 20)),
            bound.send(to, 1),
        ];
        const failures = await Promise.all(sendings.map(failure));
        const open = failure(free.send(name, 1));
        await free.close();
        return [...failures, await open].map(({ code }) => code);
    """
    codes = await js.run(script, narrow=token.secret, to=py.client_id)
    assert codes == ["no_route", "no_such_node", "too_large", "permission_denied", "connection_lost"]


async def test_a_message_by_plain_http_is_acknowledged_to_its_gateway(js, nodes):
    script = await js.connect()
    url = f"{nodes.near.url()}/majula/v1/messages"
    async with aiohttp.ClientSession(headers={"Authorization": f"Bearer {nodes.token}"}) as http:
        answer = await (await http.post(url, json={"client": script, "message": {"on": True}})).json()
    assert answer.get("state") == "delivered", answer
    assert await js.run("return (await client.messages().next()).value.payload") == {"on": True}


async def test_drain_waits_for_receipts_and_ends_the_loop_over_messages(js, far):
    await js.connect()
    script = """
        const loop = collect(client.messages());
        const sending = client.send(to, "last");
        await client.drain();
        return [await sending, await loop];
    """
    assert await js.run(script, to=far.client_id) == ["delivered", []]
