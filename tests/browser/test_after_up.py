"""Pages at a node like that of `majula up`: it asks for tokens, and has neither channels nor a bridge."""

from __future__ import annotations

import asyncio

import pytest
import pytest_asyncio
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from majula.errors import NotFound
from majula.identity.operations import IDENTITY
from majula.testing import Node
from tests.browser.shown import Console
from tests.documents.blocks import replaced
from tests.documents.walking import document, environment_of, put_commands, section, walk
from tests.waiting import POLL_S, TIMEOUT_S

pytestmark = [pytest.mark.compact, pytest.mark.asyncio(loop_scope="package")]

GUIDE = "docs/guides/http.md"
CHARTED = """async (series) => {
    const { historyOf } = await import('/majula/console/charts.js');
    return series.some((name) => historyOf('', name).points.some((point) => point.total > 0));
}"""


@pytest_asyncio.fixture(scope="module", loop_scope="package")
async def node():
    async with Node(entry="auth: token") as started:
        yield started


@pytest_asyncio.fixture(loop_scope="package")
async def page(browser):
    async with await browser.new_page() as opened:
        opened.set_default_timeout(TIMEOUT_S * 1000)
        yield opened


async def test_no_view_of_the_console_is_charted_as_an_error_but_a_refusal_of_a_program_is(node, page):
    async def until_charted(series, action):
        async with asyncio.timeout(TIMEOUT_S):
            while not await page.evaluate(CHARTED, [series]):
                await action()
                await asyncio.sleep(POLL_S)

    async def be_refused():
        with pytest.raises(NotFound):
            await client.ask(IDENTITY, IDENTITY.request())

    client = await node.connect()
    console = Console(page, node.url())
    await page.goto(console.url)
    await console.sign_in((await client.create_token(["*:*"])).secret)
    await console.open("machines")
    console.complaints.clear()  # of the request that has led to the question for a token
    for view in await page.locator("nav a").all_inner_texts():
        await console.open(view.lower())
    await until_charted("published", lambda: client.publish("after.all.views", 1))
    assert not await page.evaluate(CHARTED, ["failed", "refused", "dropped"])
    assert console.complaints == []
    await until_charted("refused", be_refused)


async def test_page_of_the_guide_to_http_reads_an_event_stream_with_a_token(node, page, tmp_path):
    async def serve_page(_):
        return web.Response(text=replaced(html.text, ports), content_type="text/html")

    create_token = document(GUIDE)[0]
    html, allow_origin = section(GUIDE, "Use the API from a web page (CORS)")
    async with RawTestServer(serve_page) as site:
        ports = {"18080": str(node.ports[0]), ":8000": f":{site.port}"}
        environment = environment_of(put_commands(tmp_path / "bin"), MAJULA_ADDRESS=node.address())
        await walk([create_token, allow_origin], tmp_path, environment, ports)
        page.on("dialog", lambda dialog: dialog.accept((tmp_path / "http.token").read_text()))
        await page.goto(str(site.make_url("/")))
        await page.get_by_text("listening").wait_for()
        client = await node.connect()
        await client.publish("cellar.temperature", {"celsius": 12.5})
        await page.get_by_text('cellar.temperature {"celsius":12.5}').wait_for()
