"""The messages and dead letters of a store in the console."""

from __future__ import annotations

import re
from types import SimpleNamespace

import pytest
import pytest_asyncio

from majula import NewMessage
from majula.testing import Node
from tests.browser.shown import Console
from tests.cluster.rigs.findings_rig import Stage
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="package")

MARKUP = "<img src=x onerror=alert(1)> `quoted`"


@pytest_asyncio.fixture(scope="module", loop_scope="package")
async def node():
    stores = "[{name: mail, attempts: 1}, {name: hooks}, {name: chat, kind: log}]"
    async with Node(entry="auth: token", extra=f"processes: compact\nstores: {stores}") as started:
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
    assert await console.cells("Messages", "worker").first.inner_text() == f"{client.client_id} at {client.node_id}"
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


async def test_jobs_show_their_states_as_they_change_and_one_is_selected_and_deleted(console, node):
    client = await node.connect()
    mail = client.store("mail")
    first, second = await mail.append_many([NewMessage("welcome", 1), NewMessage("welcome", 2)])
    (job,) = await mail.fetch("senders")
    await enter(console, client, "*:*")
    await console.press(console.row("Stores", "mail"), "Messages")
    await console.sees("waiting", console.row("Messages", str(second)))
    await console.sees("running", console.row("Messages", str(first)))
    await mail.settle("senders", [job], "postpone", delay_s=600)
    await console.sees("delayed", console.row("Messages", str(first)))

    await mail.fetch("senders")
    await console.page.get_by_label("Jobs to show").select_option("running")
    await console.row("Messages", str(first)).wait_for(state="detached")
    await console.begin(console.row("Messages", str(second)), "Delete job")
    assert "A worker has it, and goes on." in await console.finish("Delete job", state="Done, but note:")
    await console.row("Messages", str(second)).wait_for(state="detached")
    assert [one.sequence for one in await mail.peek()] == [first]
    await client.purge_store("mail")


async def test_observer_is_told_which_right_is_missing(console, node):
    client = await node.connect()
    await client.store("mail").append("welcome", 1)
    await enter(console, client, "observe:*")
    await console.press(console.row("Stores", "mail"), "Messages")
    await console.sees("You may not read these messages", console.panel("Messages"))
    await console.sees("call:@store.mail.fetch", console.panel("Messages"))
    await console.begin(console.row("Stores", "mail"), "Purge")
    await console.sees("admin:stores", console.dialog)


async def show(console, client, store):
    await enter(console, client, "*:*")
    await console.press(console.row("Stores", store), "Messages")


async def opened(console, sequence):
    """The heading of a message's payload, and its whole text."""
    await console.press(console.row("Messages", str(sequence)), "Open")
    found = await console.dialog.locator("h3 small").inner_text(), await console.dialog.locator(".copy pre").text_content()
    await console.press(console.dialog, "Close")
    await console.dialog.wait_for(state="detached")
    return found


async def test_bytes_that_are_text_are_shown_as_text_and_each_payload_opens_whole(console, node):
    long_text = "line\n" * 100_000 + "end"
    cases = [
        ('{"by": "Jürgen 😀"}'.encode(), '{"by": "Jürgen 😀"}', "22 B of text", '{"by": "Jürgen 😀"}'),
        (b"\xef\xbb\xbfa\tb\r\nc", "a\tb\r\nc", "9 B of text", "a\tb\r\nc"),
        (MARKUP.encode(), MARKUP, "37 B of text", MARKUP),
        (b"", "0 B: ", "0 B of text", ""),
        (b"caf\xe9", "4 B: 63 61 66 e9", "4 B of binary data, in hexadecimal", "63 61 66 e9"),
        (bytes(17), f"17 B: {'00 ' * 16}…", "17 B of binary data, in hexadecimal", f"{'00 ' * 15}00\n00"),
        (long_text.encode(), f"{long_text[:200]} … (500,003 characters)", "488.3 KiB of text", long_text),
        ({"id": 2**63 - 1}, '{"id":9223372036854775807}', "a value", '{\n  "id": 9223372036854775807\n}'),
        (None, "null", "a value", "null"),
    ]
    client = await node.connect()
    sequences = [await client.store("hooks").append("webhook", payload) for payload, *_ in cases]
    await show(console, client, "hooks")
    for sequence, (_, start, *whole) in zip(sequences, cases, strict=True):
        assert await console.row("Messages", str(sequence)).locator(".column-payload").text_content() == start
        assert list(await opened(console, sequence)) == whole
    assert await console.page.locator("img").count() == 0
    await client.purge_store("hooks")


async def test_a_failed_job_and_its_dead_letter_open_with_their_headers_and_the_last_error(console, node):
    client = await node.connect()
    hooks = client.store("hooks")
    headers = {"X-Event": MARKUP, "constructor": "x" * 300}
    sequence = await hooks.append("webhook", b"body", headers=headers)
    await hooks.settle("workers", await hooks.fetch("workers"), "retry")
    await show(console, client, "hooks")
    await console.press(console.row("Messages", str(sequence)), "Open")
    await console.sees("in the log of its worker", console.dialog)
    await hooks.settle("workers", await hooks.fetch("workers", wait_s=60), "give_up", error=ERROR)
    await console.row("Messages", str(sequence)).wait_for(state="detached")
    await console.press(console.dialog, "Close")

    await console.press(console.row("Stores", "hooks-dead"), "Messages")
    await console.press(console.row("Messages", "1"), "Open")
    assert await console.dialog.locator("pre").all_text_contents() == [ERROR, "body"]
    names, values = [await console.dialog.locator(f".headers {part}").all_text_contents() for part in ("dt", "dd")]
    assert dict(zip(names, values, strict=True)) == headers | {"Majula-Sequence": str(sequence)}
    assert "in the log of its worker" not in await console.dialog.inner_text()
    assert await console.page.locator("img").count() == 0


async def pages_of(console, first):
    """The sequences of each page, from the one that begins with `first` to the last."""
    pages = []
    next_page = console.panel("Messages").get_by_role("button", name="Next")
    await console.panel("Messages").locator(f"tbody tr:first-child td:first-child:text-is('{first}')").wait_for()
    while True:
        pages.append([int(text) for text in await console.cells("Messages", "sequence").all_inner_texts()])
        if await next_page.is_disabled():
            return pages
        await next_page.click()
        await console.row("Messages", str(pages[-1][0])).wait_for(state="detached")


async def test_a_log_opens_at_its_newest_message_and_pages_reach_each_older_one_once(console, node):
    client = await node.connect()
    chat = client.store("chat")
    await chat.append_many(NewMessage("room.7", number) for number in range(60))
    for _ in range(3):  # An answer has room for only one of these.
        await chat.append("room.7", "x" * 600_000)
    await show(console, client, "chat")
    await console.row("Messages", "63").wait_for()
    await chat.append("room.7", "new")
    pages = await pages_of(console, 64)
    assert [sequence for page in pages for sequence in page] == list(range(64, 0, -1))
    assert max(map(len, pages)) == 25
    await console.press(console.panel("Messages"), "Previous")
    await console.row("Messages", str(pages[-2][0])).wait_for()
    await console.page.get_by_label("Order").select_option("oldest")
    assert [sequence for page in await pages_of(console, 1) for sequence in page] == list(range(1, 65))
    await client.purge_store("chat")
    await console.page.get_by_label("Order").select_option("newest")
    await console.sees("None.", console.panel("Messages"))


async def test_pages_of_a_log_skip_its_holes(console, node):
    def as_log(answer):
        return {"stores": [store | {"kind": "log"} for store in answer["stores"]]}

    # Done jobs leave holes in a queue, on which a peek works as on a log.
    client = await node.connect()
    hooks = client.store("hooks")
    sequences = await hooks.append_many(NewMessage("job", number) for number in range(200))
    kept = {sequences[at] for at in (3, 4, 70, 120, 122, 130)}
    await hooks.settle("workers", [job for job in await hooks.fetch("workers", limit=200) if job.sequence not in kept], "done")
    await console.alter("stores", as_log)
    await show(console, client, "hooks")
    assert [sequence for page in await pages_of(console, max(kept)) for sequence in page] == sorted(kept, reverse=True)
    await console.page.unroute_all(behavior="ignoreErrors")
    await client.purge_store("hooks")


# --- the console of `a`, and stores at `b`

ERROR = f"ValueError: {MARKUP} {'long ' * 150}at /srv/{'folder' * 20}/tasks.py:12 in resize"
OTHERS = "Stores of other machines"


async def bury(client, store, *payloads):
    await client.store(store).append_many(NewMessage("job", payload) for payload in payloads)
    receipts = [message.receipt for message in await client.store(store).fetch("workers", limit=len(payloads))]
    await client.call(f"@store.{store}.settle", {"consumer": "workers", "receipts": receipts, "how": "give_up", "error": ERROR})


@pytest_asyncio.fixture(scope="module", loop_scope="package")
async def mesh(tmp_path_factory):
    """Both have a local `outbox`. `cache` is local only at `a`."""
    outbox, cache = {"name": "outbox", "local": True}, {"name": "cache"}
    async with Stage(tmp_path_factory.mktemp("mesh")) as stage:
        a, b = await stage.pair({"stores": [outbox, cache | {"local": True}]}, {"stores": [outbox, cache, {"name": "jobs"}]})
        here, there = await a.connect(), await b.connect()
        for store in ("outbox", "cache"):
            await bury(here, store, "of a")
            await bury(there, store, "of b")
        await bury(there, "jobs", 1, 2, 3)
        yield SimpleNamespace(url=a.url(), here=here, there=there)


@pytest_asyncio.fixture(loop_scope="package")
async def near(browser, mesh):
    page = await browser.new_page(viewport={"width": 1180, "height": 760})
    shown = Console(page, mesh.url)
    yield shown
    await page.close()
    for client in (mesh.here, mesh.there):
        await set_policy(client)
    assert [text for text in shown.complaints if not text.startswith("Failed to load resource")] == []


async def set_policy(client, **rule):
    policy = [{"nodes": ["*"], "allow": ["*:*"], **rule}] if rule else None
    await client.change_config({"mesh": {"remote_policy": policy}}, timeout_s=TIMEOUT_S)


async def test_first_view_counts_the_dead_letters_of_another_machine_and_leads_to_them(near, mesh):
    await near.page.goto(near.url)
    await near.sees(re.compile(r"jobs-dead \d dead letter"), near.machine("b"))
    await near.machine("b").get_by_role("link", name="jobs-dead").click()
    await near.press(near.row("Stores", "jobs-dead"), "Messages")
    await near.sees("tasks.py:12 in resize", near.panel("Messages"))


async def test_dead_letters_of_another_machine_show_their_whole_error_and_are_retried_and_purged_with_the_right(near, mesh):
    await near.open("stores")
    await near.press(near.row(OTHERS, "jobs-dead"), "Messages")
    error = near.cells("Messages", "last_error").first
    assert await error.inner_text() == ERROR
    assert await error.evaluate(
        "(cell) => cell.scrollWidth <= cell.clientWidth && cell.getBoundingClientRect().right < innerWidth"
    )
    await near.begin(near.row("Messages", "1"), "Retry")
    await near.finish("Retry", state="majula allow a admin:stores")

    await set_policy(mesh.there, deny=[])
    await near.begin(near.row("Messages", "1"), "Retry")
    assert "Moved back: 1" in await near.finish("Retry")
    await near.row("Messages", "1").wait_for(state="detached")
    assert [one.payload for one in await mesh.there.store("jobs").peek()] == [1]
    await near.begin(near.row(OTHERS, "jobs-dead"), "Purge")
    await near.sees("Preview. Nothing has changed yet.", near.dialog)
    await near.finish("Apply")
    assert not await mesh.there.store("jobs-dead").peek()
    await bury(mesh.there, "jobs", 4)


@pytest.mark.parametrize(
    ("store", "cause"), [("outbox", "This store is local to b"), ("cache", "a has a local store of the same")]
)
async def test_local_store_never_stands_in_for_the_store_of_another_machine(near, mesh, store, cause):
    await set_policy(mesh.there, deny=[])
    await near.open("stores")
    await near.press(near.row("Stores", f"{store}-dead"), "Messages")
    await near.sees("of a", near.panel("Messages"))
    await near.press(near.row(OTHERS, f"{store}-dead"), "Messages")
    await near.sees(cause, near.panel("Messages"))
    assert await near.cells("Messages", "payload").count() == 0
    await near.begin(near.row(OTHERS, f"{store}-dead"), "Retry all")
    assert "Moved back: 1" in await near.finish("Retry all")
    assert [one.payload for one in await mesh.there.store(store).peek()] == ["of b"]
    assert [one.payload for one in await mesh.here.store(f"{store}-dead").peek()] == ["of a"]


async def test_machine_that_hides_its_stores_is_named_with_the_missing_right(near, mesh):
    await set_policy(mesh.there, deny=["observe:stores"])
    await near.open("stores")
    await near.sees(re.compile("The stores of b are not shown: .*observe:stores"), near.panel(OTHERS))


@pytest.mark.parametrize(("side", "scope"), [("there", "call"), ("here", "register")])
async def test_policy_that_keeps_the_messages_of_another_machine_back_is_named(near, mesh, side, scope):
    await set_policy(getattr(mesh, side), deny=[f"{scope}:@store.>"])
    await near.open("stores")
    await near.press(near.row(OTHERS, "jobs-dead"), "Messages")
    await near.sees(f"{scope}:@store.jobs-dead.fetch", near.panel("Messages"))
