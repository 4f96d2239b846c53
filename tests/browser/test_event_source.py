"""Chromium's own EventSource at a gateway that turns its resumption away."""

import pytest

import majula
from tests.local_gateway import serve_http
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="package")

LISTEN = """() => {
    window.heard = [];
    window.source = new EventSource("/majula/v1/topics/news/messages");
    for (const name of ["open", "problem", "message"]) source.addEventListener(name, () => heard.push(name));
}"""


async def test_subscription_comes_again_after_an_overload(browser):
    async def has_heard(name):
        return name in await page.evaluate("heard")

    async with serve_http() as served, await browser.new_page() as page:
        switch = served.gateway.switch
        await page.goto(f"{served.url}/majula/console")
        await page.evaluate(LISTEN)
        await until(lambda: has_heard("open"))

        switch.load.measured(lag_s=0.0, memory_bytes=1 << 50)
        for connection in list(served.transport.connections):
            connection.abort()
        await until(lambda: has_heard("problem"))

        switch.load.measured(lag_s=0.0, memory_bytes=0)
        async with majula.connect(f"ws://127.0.0.1:{served.port}") as publisher:

            async def arrives():
                await publisher.publish("news", 1, ack=True)
                return await has_heard("message")

            await until(arrives)
