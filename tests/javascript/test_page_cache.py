"""A site of several pages, in a Chromium whose back/forward cache is in use."""

import pytest
import pytest_asyncio

from tests.javascript.runtimes import Scripts, open_tab, payloads

pytestmark = pytest.mark.asyncio(loop_scope="package")

BURST = 200  # 40 kB: Chromium sends much more only while the page runs
PAGE = """
    const onState = (state) => state.name === "connected" && globalThis.client?.publish(`${name}.back`, page);
    const client = (globalThis.client = await connect(address, { token, clientId: name, timeoutMs: 30_000, onState }));
    const heard = await client.subscribe(`${name}.news`);
    await client.register(name, async () => [page, (await heard.receive()).payload]);
    addEventListener("pagehide", () => {
        for (let number = 0; number < burst; number++) client.publish(`${name}.last`, [page, number, "x".repeat(200)]);
    });
"""


@pytest_asyncio.fixture(loop_scope="package")
async def tab(caching_browser, origin, nodes):
    async with open_tab(caching_browser, origin, f"{nodes.near.url()}/majula/client.js") as opened:
        yield opened


async def test_pages_with_one_client_id_take_turns_and_lose_no_publication(tab, origin, nodes, py, name):
    js = Scripts(tab, address=nodes.near.url(), token=nodes.token, name=name, burst=BURST)
    back, last = await py.subscribe(f"{name}.back"), await py.subscribe(f"{name}.last")

    async def check_change(left, shown):
        assert [one[:2] for one in await payloads(last, BURST)] == [[left, number] for number in range(BURST)]
        await py.publish(f"{name}.news", "news")
        assert await py.call(name) == [shown, "news"]

    await js.run(PAGE, page="first")
    await tab.load(f"{origin}/?second", f"{nodes.near.url()}/majula/client.js")
    await js.run(PAGE, page="second")
    await check_change("first", "second")
    for step, left, shown in (-1, "second", "first"), (1, "first", "second"), (-1, "second", "first"):
        await js.run("setTimeout(() => history.go(step))", step=step)
        assert await payloads(back, 1) == [shown]  # a page that was loaded anew would have no client
        await check_change(left, shown)
    assert await tab.ask(None, {}) == []
