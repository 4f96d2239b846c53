"""The messages and dead letters of a store in the console."""

from __future__ import annotations

import pytest
import pytest_asyncio

from majula import NewMessage
from majula.testing import Node
from tests.browser.shown import Console

pytestmark = pytest.mark.asyncio(loop_scope="package")

MARKUP = "<img src=x onerror=alert(1)> `quoted`"


@pytest_asyncio.fixture(scope="module", loop_scope="package")
async def node():
    async with Node(entry="auth: token", extra="processes: compact\nstores: [{name: mail, attempts: 1}]") as started:
        yield started


@pytest_asyncio.fixture(loop_scope="package")
async def console(browser, node):
    page = await browser.new_page(viewport={"width": 1180, "height": 760})
    shown = Console(page, node.url())
    yield shown
    await page.close()
    assert [text for text in shown.complaints if not text.startswith("Failed to load resource")] == []


async def enter(console, client, *scopes):
    await console.page.goto(f"{console.url}#stores")
    await console.sign_in((await client.create_token(scopes)).secret)
    await console.row("Stores", "mail").wait_for()


async def test_dead_letters_are_shown_as_text_and_retried_and_a_store_is_purged_after_a_preview(console, node):
    client = await node.connect()
    mail = client.store("mail")
    await mail.append_many(NewMessage("welcome", {True: 1} if at == 1 else MARKUP, id=f"job-{at}") for at in range(27))
    receipts = [message.receipt for message in await mail.fetch("senders", limit=27)]
    await client.call("@store.mail.settle", {"consumer": "senders", "receipts": receipts, "how": "retry", "error": MARKUP})
    await enter(console, client, "*:*")
    await console.press(console.row("Stores", "mail-dead"), "Messages")
    await console.row("Messages", "25").wait_for()
    for column in ("last_error", "payload"):
        assert await console.cells("Messages", column).first.inner_text() == MARKUP
    assert (await console.cells("Messages", "stored").first.inner_text()).startswith("20")
    await console.press(console.panel("Messages"), "Next")
    letter = await console.row("Messages", "27").locator(".column-id").inner_text()

    await console.begin(console.row("Messages", "27"), "Retry")
    assert "Moved back: 1" in await console.finish("Retry")
    await console.row("Messages", "27").wait_for(state="detached")
    assert [one.id for one in await mail.peek()] == [letter]
    await console.begin(console.row("Stores", "mail-dead"), "Retry all")
    assert "Moved back: 26" in await console.finish("Retry all")

    await console.begin(console.row("Stores", "mail"), "Purge")
    await console.sees("27", console.dialog)
    assert await mail.peek()
    await console.finish("Apply")
    assert not await mail.peek()


async def test_observer_is_told_which_right_is_missing(console, node):
    client = await node.connect()
    await client.store("mail").append("welcome", 1)
    await enter(console, client, "observe:*")
    await console.press(console.row("Stores", "mail"), "Messages")
    await console.sees("You may not read these messages", console.panel("Messages"))
    await console.sees("call:@store.mail.fetch", console.panel("Messages"))
    await console.begin(console.row("Stores", "mail"), "Purge")
    await console.sees("admin:stores", console.dialog)
