"""Bursts of calls and streams of one tab at a whole node with the default bound, from the clients of the last release."""

import asyncio
import os
import sys
import time

import pytest
import pytest_asyncio

import majula
from majula.api.sdk import streams
from majula.errors import LimitReached
from majula.testing import Node
from majula.wire.calls import STREAM
from tests.javascript.runtimes import node_js
from tests.releases import release_tree
from tests.signing import SECRET, signed
from tests.waiting import TIMEOUT_S

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.compact]

BOUND = 256
RELEASE = "0.3.0-2"
# In both programs, the publication follows all the calls that the client sends at once.
PYTHON = """
import asyncio, os, sys, majula
assert majula.__file__.startswith(os.environ["PYTHONPATH"])
async def main():
    async with majula.connect(sys.argv[1], token=os.environ["TOKEN"]) as tab:
        calls = asyncio.gather(*(tab.call("cart.price", timeout_s=60) for _ in range(1000)))
        await asyncio.sleep(0)
        await tab.publish("sent", 1)
        print(sum(await calls))
asyncio.run(main())
"""
JAVASCRIPT = """
import { connect } from "./api/javascript/src/index.js";
const tab = await connect(process.argv[1], { token: process.env.TOKEN });
const calls = Array.from({ length: 1000 }, () => tab.call("cart.price", {}, { timeoutMs: 60000 }));
await tab.publish("sent", 1);
console.log(String((await Promise.all(calls)).reduce((sum, price) => sum + price)));
await tab.close();
"""


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def node():
    issuers = f"token_issuers: [{{name: shop, algorithm: HS256, key: '{SECRET}', scopes: ['call:cart.*', 'publish:sent']}}]"
    async with Node(entry="auth: token", extra=issuers) as node:
        yield node


@pytest.fixture(autouse=True)
def provider_keeps_unheld_streams(monkeypatch):
    monkeypatch.setattr(streams, "HOLD_S", 3_600)


@pytest.mark.parametrize(("language", "scheme"), [("python", "ws"), ("python", "http"), ("javascript", "ws")])
async def test_burst_of_a_released_client_succeeds_within_the_bound(node, language, scheme):
    begun, is_full, may_answer = [], asyncio.Event(), asyncio.Event()

    async def price():
        begun.append(1)
        if len(begun) == BOUND:
            is_full.set()
        await may_answer.wait()
        return 1

    tree = release_tree(RELEASE)
    command = [sys.executable, "-c", PYTHON] if language == "python" else [node_js(), "--input-type=module", "-e", JAVASCRIPT]
    variables = os.environ | {"PYTHONPATH": str(tree), "TOKEN": signed(exp=time.time() + 600)}
    async with majula.connect(node.address()) as worker, asyncio.timeout(TIMEOUT_S):
        await worker.register("cart.price", price, sync=True)
        sent = await worker.subscribe("sent", sync=True)
        address = node.url().replace("http", scheme)
        tab = await asyncio.create_subprocess_exec(*command, address, cwd=tree, env=variables, stdout=asyncio.subprocess.PIPE)
        try:
            await sent.receive()
            await is_full.wait()
            await worker.call("time", provider="init")  # meanwhile any further handlers begin
            at_once = len(begun)
            may_answer.set()
            output, _ = await tab.communicate()
        finally:
            if tab.returncode is None:
                tab.kill()
                await tab.wait()
    assert (at_once, output) == (BOUND, b"1000\n")


@pytest.mark.parametrize("scheme", ["ws", "http"])
async def test_tab_that_opens_too_many_streams_can_make_the_call_that_they_wait_for(node, scheme):
    paid, items = asyncio.Event(), asyncio.Queue()

    async def watch():
        yield "open"
        await paid.wait()
        yield "paid"

    async def read():
        try:
            async for item in tab.stream("cart.watch"):
                items.put_nowait(item)
        except LimitReached:
            items.put_nowait("refused")

    async with (
        majula.connect(node.address()) as worker,
        majula.connect(node.url().replace("http", scheme), token=signed(exp=time.time() + 600)) as tab,
        asyncio.timeout(TIMEOUT_S),
    ):
        await worker.register("cart.watch", watch)
        await worker.register("cart.pay", paid.set, sync=True)
        readers = asyncio.gather(*(read() for _ in range(600)))
        opened = [await items.get() for _ in range(600)].count("open")
        await tab.call("cart.pay")
        await readers
    assert opened == 127
    assert [items.get_nowait() for _ in range(opened)] == ["paid"] * opened


@pytest.mark.parametrize("scheme", ["ws", "http"])
async def test_stream_is_held_and_closed_while_calls_fill_the_bound(node, scheme):
    is_closed, may_answer = asyncio.Event(), asyncio.Event()

    async def watch():
        try:
            yield "open"
            await asyncio.Future()
        finally:
            is_closed.set()

    async with (
        majula.connect(node.address()) as worker,
        majula.connect(node.url().replace("http", scheme), token=signed(exp=time.time() + 600)) as tab,
        asyncio.timeout(TIMEOUT_S),
    ):
        await worker.register("cart.watch", watch)
        await worker.register("cart.wait", may_answer.wait, sync=True)
        stream = tab.stream("cart.watch")
        first = asyncio.ensure_future(anext(stream))
        burst = asyncio.gather(*(tab.call("cart.wait", timeout_s=600) for _ in range(2 * BOUND)))
        assert await first == "open"
        await stream.aclose()
        await is_closed.wait()
        may_answer.set()
        assert all(await burst)


async def test_stream_of_a_tab_that_leaves_before_its_hold_is_closed(node):
    is_closed = asyncio.Event()

    async def watch():
        try:
            yield "open"
            await asyncio.Future()
        finally:
            is_closed.set()

    async with majula.connect(node.address()) as worker, asyncio.timeout(TIMEOUT_S):
        await worker.register("cart.watch", watch, sync=True)
        async with majula.connect(node.url().replace("http", "ws"), token=signed(exp=time.time() + 600)) as tab:
            assert (await tab.call("cart.watch", headers={STREAM: "open first"}))["more"]
        await is_closed.wait()
