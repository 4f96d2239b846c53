"""The documentation page in a browser: whole, silent, and of use without a mouse."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import TYPE_CHECKING

import aiohttp
import pytest
import pytest_asyncio

from tests.browser.shown import Shown
from tests.local_gateway import Served, serve_http

if TYPE_CHECKING:
    from playwright.async_api import Browser

pytestmark = pytest.mark.asyncio(loop_scope="package")


@pytest_asyncio.fixture(scope="module", loop_scope="package")
async def served() -> AsyncIterator[Served]:
    async with serve_http() as found:
        yield found


@pytest_asyncio.fixture(loop_scope="package")
async def shown(served: Served, browser: Browser) -> AsyncIterator[Shown]:
    found = Shown(await browser.new_page())
    await found.page.goto(f"{served.url}/majula/docs")
    await found.page.locator("details").first.wait_for(state="attached")
    yield found
    await found.page.close()


async def test_every_operation_is_shown_and_nothing_is_complained_of(served: Served, shown: Shown) -> None:
    async with aiohttp.ClientSession(served.url) as web, web.get("/majula/openapi.json") as response:
        paths = (await response.json())["paths"]
    operations = [one for methods in paths.values() for one in methods.values()]
    assert await shown.page.locator("details").count() == len(operations)
    assert await shown.page.locator("details:visible").count() == len(operations)
    assert await shown.page.inner_text("#state") == f"{len(operations)} operations"
    assert await shown.page.locator("#operations h2").last.text_content() == "Go API"
    assert shown.complaints == []


async def test_nothing_is_asked_of_anybody_else(served: Served, shown: Shown) -> None:
    assert {url.removeprefix(served.url) for url in shown.asked} <= {
        "/majula/docs",
        "/majula/docs/page.css",
        "/majula/docs/page.js",
        "/majula/openapi.json",
        "/favicon.ico",
    }


async def test_words_narrow_the_list(shown: Shown) -> None:
    await shown.page.fill("#search", "tokens post")
    assert await shown.page.locator("details:visible .path").all_inner_texts() == ["/majula/v1/tokens"]


async def test_an_operation_is_opened_by_the_keyboard_and_gives_a_line_to_try(served: Served, shown: Shown) -> None:
    operation = shown.page.locator('details[id="rpc.call"]')
    await operation.locator("summary").focus()
    await shown.page.keyboard.press("Enter")
    line = await operation.locator("pre").inner_text()
    body = '{"function": "add", "provider": "init", "arguments": {"a": 1, "b": 2}}'
    assert line == f"curl -s '{served.url}/majula/v1/calls' --json '{body}'"


async def test_the_page_opens_with_publishing_subscribing_and_calling(shown: Shown) -> None:
    assert await shown.page.locator("h2").first.inner_text() == "Publish, subscribe and call"
    operations = await shown.page.locator("details").evaluate_all("(all) => all.map((one) => one.id)")
    assert operations[:4] == ["topics.publish", "topics.subscribe", "topics.list", "rpc.call"]


@pytest.mark.parametrize(
    ("operation", "field", "kind"),
    [
        ("proxies.set", "targets[].url *", "string (at most 512 characters)"),
        ("proxies.set", "targets[].weight", "integer (1…100, default 1)"),
        ("proxies.list", "proxies[].targets[].state", '"down" | "up"'),
        ("proxies.list", "proxies[].traffic.requests", "map of integer"),
        ("raft.write", "changes[].expected", "integer | null (0…"),
    ],
)
async def test_a_nested_field_is_shown_with_type_and_meaning(shown: Shown, operation: str, field: str, kind: str) -> None:
    row = shown.page.locator(f'details[id="{operation}"] tr', has_text=field).first
    _, _, shown_kind, meaning = await row.locator("td").all_text_contents()
    assert shown_kind.startswith(kind) and meaning


async def test_an_example_that_was_searched_for_leads_to_its_lesson(shown: Shown) -> None:
    await shown.page.fill("#search", "tunnels.add")
    operation = shown.page.locator('details[id="tunnels.add"]')
    await operation.locator("summary").click()
    await operation.get_by_role("link").click()
    assert await shown.page.locator(":target pre", has_text="/tunnels/expose").first.is_visible()


async def test_a_link_to_an_operation_opens_it(served: Served, shown: Shown) -> None:
    await shown.page.goto(f"{served.url}/majula/docs#sessions.open")
    await shown.page.reload()
    await shown.page.locator('details[id="sessions.open"][open]').wait_for()


async def test_a_link_on_another_site_shows_the_page(served: Served, shown: Shown) -> None:
    other = served.url.replace("127.0.0.1", "localhost")  # another site for a browser
    await shown.page.goto(f"{served.url}/majula/health")
    await shown.page.evaluate("(url) => { location.href = url; }", f"{other}/majula/docs")
    await shown.page.locator("details").first.wait_for(state="attached")
    assert shown.page.url == f"{other}/majula/docs"
