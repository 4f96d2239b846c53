"""What becomes of a value on its way between JavaScript and Python."""

import math
from datetime import UTC, datetime

import aiohttp
import pytest

from majula.wire.headers import JSON, MSGPACK
from majula.wire.values import Encoded
from tests.javascript.runtimes import everywhere

pytestmark = pytest.mark.asyncio(loop_scope="package")

MIB = 1 << 20
VALUES = {
    "null": None,
    "true": True,
    "-1.5": -1.5,
    "Infinity": math.inf,
    "2 ** 53 - 1": 2**53 - 1,
    "-(2 ** 40)": -(2**40),
    "2n ** 64n - 1n": 2**64 - 1,
    "-(2n ** 63n)": -(2**63),
    "''": "",
    r"'\ufeffgrüß 😀'": "\ufeffgrüß 😀",
    r"'\ufeff' + 'ü'.repeat(70000)": "\ufeff" + "ü" * 70_000,
    "Uint8Array.of(0, 255)": b"\0\xff",
    "new Uint8Array()": b"",
    "({ parts: [Uint8Array.of(9, 1, 2, 9).subarray(1, 3), {}, []] })": {"parts": [b"\1\2", {}, []]},
    "new Date('2031-05-06T07:08:09.123Z')": datetime(2031, 5, 6, 7, 8, 9, 123_000, UTC),
    "new Date('1960-01-01T00:00:00.250Z')": datetime(1960, 1, 1, 0, 0, 0, 250_000, UTC),
    "new Map([[1, 'one'], ['two', 2]])": {1: "one", "two": 2},
    """JSON.parse('{"__proto__": {"admin": true}}')""": {"__proto__": {"admin": True}},
}
"""An expression of JavaScript, and the same value in Python."""

DESCRIBE = """
    const describe = (value) => {
        if (typeof value !== "object" || value === null) return [typeof value, String(value)];
        if (value instanceof Date) return value.toISOString();
        const entries = value instanceof Map ? [...value] : Object.entries(value);
        return [value.constructor.name, "admin" in value, entries.map((entry) => entry.map(describe))];
    };
"""


@everywhere
async def test_values_arrive_in_python_as_their_counterparts(js, py, name):
    heard = await py.subscribe(name)
    await js.connect()
    await js.run(f"for (const value of [{', '.join(VALUES)}]) await client.publish(name, value)")
    for expression, expected in VALUES.items():
        payload = (await heard.receive()).payload
        assert (type(payload), payload) == (type(expected), expected), expression


@everywhere
async def test_values_arrive_in_javascript_as_their_counterparts(js, py, name):
    await js.connect()
    await js.run("keep({ heard: await client.subscribe(name) })")
    for expression, value in VALUES.items():
        await py.publish(name, value)
        found, expected = await js.run(f"{DESCRIBE} return [(await heard.receive()).payload, {expression}].map(describe)")
        assert found == expected, expression


async def test_payloads_of_an_http_publisher_are_decoded(js, nodes, name):
    await js.connect()
    await js.run("keep({ heard: await client.subscribe(name) })")
    async with aiohttp.ClientSession(nodes.near.url(), headers={"Authorization": f"Bearer {nodes.token}"}) as http:
        for message in ({"celsius": 12.5, "room": "Küche"}, {"base64": "AP8="}):
            await http.post(f"/majula/v1/topics/{name}/messages", json={"message": message}, raise_for_status=True)
    script = """
        const [reading, bytes] = (await collect(heard, 2)).map(({ payload }) => payload);
        return [reading, bytes.constructor.name, Array.from(bytes)];
    """
    assert await js.run(script) == [{"celsius": 12.5, "room": "Küche"}, "Uint8Array", [0, 255]]


async def test_bytes_are_copied_when_they_are_published(js, py, name):
    heard = await py.subscribe(name)
    await js.connect()
    await js.run("const bytes = new Uint8Array(100_000); client.publish(name, bytes); bytes.fill(1)")
    assert (await heard.receive()).payload == bytes(100_000)


@everywhere
async def test_a_payload_may_have_all_of_the_limit_and_no_byte_more(js, py, name):
    largest = bytes(range(256)) * (MIB // 256)
    heard = await py.subscribe(f"{name}.out")
    await js.connect()
    await js.run("await client.subscribe(`${name}.in`, ({ payload }) => client.publish(`${name}.out`, payload))")
    error = await js.run("return failure(client.publish(`${name}.out`, new Uint8Array(size)))", size=MIB + 1)
    assert (error["name"], error["detail"]["limit_bytes"]) == ("TooLarge", MIB)
    await py.publish(f"{name}.in", largest)
    assert (await heard.receive()).payload == largest


async def test_messages_that_are_published_together_may_exceed_the_limit_of_one(js, py, name):
    heard = await py.subscribe(name)
    await js.connect()
    await js.run("for (let number = 0; number < 60; number++) client.publish(name, new Uint8Array(30_000).fill(number))")
    assert [(await heard.receive()).payload for _ in range(60)] == [bytes([number]) * 30_000 for number in range(60)]


async def test_a_value_that_cannot_be_sent_is_refused_and_leaves_its_neighbours_whole(js, py, name):
    heard = await py.subscribe(name)
    await js.connect()
    script = """
        const cycle = {};
        cycle.self = cycle;
        client.publish(name, "before");
        const values = [cycle, ["a", () => {}], Symbol(), 2n ** 64n, new Date(NaN)];
        const errors = Promise.all(values.map((value) => failure(client.publish(name, value))));
        client.publish(name, "after");
        return (await errors).map((error) => error.code);
    """
    assert await js.run(script) == ["invalid_request"] * 5
    assert [(await heard.receive()).payload for _ in range(2)] == ["before", "after"]


async def test_a_malformed_payload_harms_neither_the_connection_nor_the_next_message(js, py, name):
    await js.run("""
        const [errors, heard] = [new Mailbox(), new Mailbox()];
        const client = await connect(address, { token, onError: errors.put });
        await client.subscribe(name, ({ payload }) => heard.put(payload));
        keep({ errors, heard });
    """)
    for payload in (Encoded(MSGPACK, b"\x93\x01"), Encoded(JSON, b"{"), "whole"):
        await py.publish(name, payload)
    script = "return [await heard.next(), errors.items.map((error) => error.code)]"
    assert await js.run(script) == ["whole", ["invalid_request"] * 2]
