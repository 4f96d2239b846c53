"""`majula console`, and the page that its address opens."""

from __future__ import annotations

import asyncio
import json
import os
import sys
from pathlib import Path
from urllib.parse import unquote, urlsplit

import pytest
import pytest_asyncio

from majula.testing import Node
from tests.browser.shown import Shown
from tests.waiting import TIMEOUT_S

pytestmark = [pytest.mark.compact, pytest.mark.asyncio(loop_scope="package")]

# The default of 20 s is for people; a busy machine may take longer.
COMMAND = "from majula.api.cli import console, start; console.BROWSER_S = 60; start.main()"


@pytest_asyncio.fixture(scope="module", loop_scope="package")
async def node():
    async with Node(entry="auth: token") as started:
        yield started


@pytest_asyncio.fixture(loop_scope="package")
async def tab(browser):
    page = await browser.new_page()
    page.set_default_timeout(TIMEOUT_S * 1000)
    yield Shown(page)
    await page.close()


async def start_console(node, *options, **variables):
    environment = {name: value for name, value in os.environ.items() if name not in ("BROWSER", "DISPLAY", "WAYLAND_DISPLAY")}
    return await asyncio.create_subprocess_exec(
        *(sys.executable, "-c", COMMAND, "console", "--address", node.address(), *options),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        env=environment | variables,
    )


async def is_signed_in(page):
    """Waits for the console, or for its question."""
    await page.locator("nav, #token").first.wait_for()
    return await page.get_by_role("button", name="Sign out").count() == 1


async def test_browser_is_signed_in_by_a_private_file_and_the_address_works_only_once(node, tab, browser, tmp_path):
    command = await start_console(node, BROWSER="echo %s", HOME=str(tmp_path))
    try:
        async with asyncio.timeout(TIMEOUT_S):
            url, argument = [(await command.stdout.readline()).decode().strip() for _ in range(2)]
        file = Path(unquote(urlsplit(argument).path))
        assert "mjl_" in url and "mjl_" not in argument
        assert (file.parent, file.stat().st_mode & 0o777) == (tmp_path, 0o600)
        await tab.page.goto(argument, wait_until="commit")
        await tab.page.wait_for_url(f"{node.url()}/majula/console")
        assert await is_signed_in(tab.page)
    except BaseException:
        command.kill()
        raise
    finally:
        _, said = await command.communicate()
    assert (command.returncode, b"no browser" in said, list(tmp_path.iterdir())) == (0, False, [])

    secret = url.rpartition("=")[2]
    assert await tab.page.evaluate("sessionStorage.getItem('majula.token')") != secret
    assert secret not in json.dumps([node.events, node.errors, [asked.partition("#")[0] for asked in tab.asked]])
    tokens = (await (await node.connect()).tokens()).tokens[-2:]
    assert [(token.state, bool(token.expires)) for token in tokens] == [("used", True), ("active", True)]

    second = await browser.new_page()
    try:
        await second.goto(url)
        await second.get_by_text("was used already").wait_for(timeout=TIMEOUT_S * 1000)
        assert not await is_signed_in(second) and "mjl_" not in second.url
    finally:
        await second.close()


async def test_browser_at_the_root_is_led_to_the_console_where_an_address_can_be_pasted(node, tab):
    await tab.page.goto(node.url())
    assert not await is_signed_in(tab.page)
    assert tab.page.url == f"{node.url()}/majula/console"
    assert not any(asked.endswith("/majula/client.js") for asked in tab.asked)

    command = await start_console(node)
    url, said = (text.decode() for text in await command.communicate())
    assert command.returncode == 0 and f"ssh -N -L 28080:127.0.0.1:{node.ports[0]} " in said and "mjl_" not in said
    await tab.page.evaluate("(url) => location.assign(url)", url.strip())
    await tab.page.get_by_role("button", name="Sign out").wait_for()
    assert "mjl_" not in tab.page.url and any(asked.endswith("/majula/client.js") for asked in tab.asked)

    await tab.page.get_by_role("button", name="Sign out").click()
    await tab.page.locator("#token").wait_for()
    assert (await (await node.connect()).tokens()).tokens[-1].state == "revoked"


async def test_page_names_the_cause_if_only_its_websocket_does_not_reach_the_gateway(node, tab):
    await tab.page.add_init_script(
        "WebSocket = class extends WebSocket { constructor(url, names) { super(url.replace('/majula/', '/'), names) } }"
    )
    once = await (await node.connect()).create_token(["*:*"], single_use=True)
    await tab.page.goto(f"{node.url()}/majula/console#sign-in={once.secret}")
    await tab.page.get_by_text("opened no WebSocket; a proxy before it must pass WebSockets").wait_for()
    assert not await is_signed_in(tab.page) and "no connection within" not in await tab.page.inner_text("body")
