"""The guide to JavaScript, from its text: the programs in Node.js, the page in Chromium."""

from __future__ import annotations

import asyncio
import os
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
import pytest_asyncio

from majula.testing import Node, free_ports
from tests.documents.blocks import replaced
from tests.documents.terminal import Terminal
from tests.documents.walking import document, environment_of, put_commands
from tests.javascript.runtimes import PACKAGE, ROOT, node_js
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="package")

LAMP, INSTALL_AND_RUN, PAGE, SERVING, WORKER, RUN_WORKER, FOLLOW = (block.text for block in document("docs/guides/javascript.md"))
INSTALL, _, RUN_LAMP = INSTALL_AND_RUN.partition("$ MAJULA_TOKEN")
RUN_LAMP = f"$ MAJULA_TOKEN{RUN_LAMP}"


@pytest_asyncio.fixture(scope="module", loop_scope="package")
async def guide(tmp_path_factory):
    program = Path(node_js())
    root = tmp_path_factory.mktemp("js")
    folder = root / "program"
    (folder / "site").mkdir(parents=True)
    (root / "majula").symlink_to(ROOT)
    async with Node(root / "n", node_id="node1", entry="auth: token", extra="processes: compact") as node:
        replace = {"18080": str(node.ports[0]), "8000": str(free_ports(1)[0])}
        replace = {f"{before}{old}": f"{before}{new}" for old, new in replace.items() for before in ":. "}
        for name, text in {"lamp.mjs": LAMP, "worker.mjs": WORKER, "site/index.html": PAGE, "package.json": "{}"}.items():
            (folder / name).write_text(replaced(text, replace))
        environment = environment_of(put_commands(root / "bin"), MAJULA_ADDRESS=node.address())
        environment["PATH"] = os.pathsep.join([str(program.parent), environment["PATH"]])
        environment |= {"npm_config_offline": "true", "npm_config_cache": str(root / "cache")}
        found = SimpleNamespace(node=node, folder=folder, replace=replace, environment=environment)
        await play(found, INSTALL)
        yield found


@asynccontextmanager
async def terminal_of(guide):
    terminal = Terminal(guide.folder, guide.environment, guide.replace)
    try:
        yield terminal
    finally:
        await terminal.close()


async def play(guide, text):
    """The last command of the text must end by itself."""
    async with terminal_of(guide) as terminal:
        await terminal.play(f"{text}$ true\n")


async def test_the_program_prints_what_the_guide_shows(guide):
    await play(guide, RUN_LAMP)


async def test_the_readme_of_the_package_runs_at_a_gateway_with_tokens(guide):
    program, commands = (block.text for block in document("api/javascript/README.md"))
    (guide.folder / "dim.mjs").write_text(replaced(program, guide.replace))
    await play(guide, commands)


async def test_the_worker_runs_as_shown_and_finishes_its_job_after_sigterm(guide):
    await play(guide, RUN_WORKER)
    mail = (await guide.node.connect()).store("mail")
    await mail.append("welcome", {"address": "bob"})
    environment = guide.environment | {"MAJULA_TOKEN": (guide.folder / "worker.token").read_text()}
    worker = await asyncio.create_subprocess_exec(
        node_js(), "worker.mjs", cwd=guide.folder, env=environment, stdout=asyncio.subprocess.PIPE
    )
    try:
        async with asyncio.timeout(TIMEOUT_S):
            assert await worker.stdout.readline() == b"sending to bob\n"
            worker.terminate()
            assert (await worker.stdout.read(), await worker.wait()) == (b"sent\n", 0)
    finally:
        if worker.returncode is None:
            worker.kill()
        await worker.wait()
    assert await mail.peek() == []


async def test_the_follower_shows_a_stored_message_and_ends_with_its_signal(guide):
    owner = await guide.node.connect()
    await owner.create_store("chat", kind="log")
    token = await owner.create_token(["call:@store.chat.append", "call:@store.chat.follow", "subscribe:room.7"])
    program = f"""
        import {{ connect }} from "majula";
        const client = await connect("{guide.node.url()}", {{ token: "{token.secret}" }});
        const effect = new AbortController();
        const {{ signal }} = effect;
        const show = (text) => (console.log(text), effect.abort());
        {FOLLOW}
        await client.close();
    """
    (guide.folder / "follow.mjs").write_text(program)
    await play(guide, "$ node follow.mjs\nhello\n")


async def test_a_node_js_without_websocket_is_told_to_pass_in_the_package_ws_and_runs_with_it(guide):
    bare = "node --import 'data:text/javascript,delete globalThis.WebSocket'"
    await play(guide, f"$ {bare} lamp.mjs 2>&1 | grep -c '^InvalidRequest: .*npm install ws'\n1\n")
    (guide.folder / "node_modules/ws").symlink_to(PACKAGE / "node_modules/ws")
    program = f'import WebSocket from "ws";\n{replaced(LAMP, guide.replace)}'.replace("{ token:", "{ WebSocket, token:")
    (guide.folder / "with_ws.mjs").write_text(program)
    await play(guide, RUN_LAMP.replace("node lamp.mjs", f"{bare} with_ws.mjs"))


async def test_the_page_of_another_origin_shows_a_publication(guide, browser):
    page = await browser.new_page()
    page.on("dialog", lambda dialog: dialog.accept((guide.folder / "lamp.token").read_text().strip()))
    try:
        async with terminal_of(guide) as terminal:
            await terminal.play(SERVING)
            await page.goto(replaced("http://127.0.0.1:8000/", guide.replace))
            await page.get_by_text("listening").wait_for()
            await play(guide, """$ majula pub house.door '"open"'\n""")
            await page.get_by_text('house.door "open"').wait_for()
    finally:
        await page.close()
