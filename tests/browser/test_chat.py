"""`examples/chat` in Chromium. Each of two linked nodes has a web service, and each of two users has a tab at each node."""

import asyncio
import secrets
from contextlib import AsyncExitStack
from itertools import count

import jwt
import pytest
import pytest_asyncio

import majula
from majula.testing import Mesh, free_ports
from tests.browser.chat import add_user, copy_chat, log_in, new_profile, say, until_shown
from tests.cluster.rigs.relay import Relay
from tests.documents.terminal import Terminal
from tests.documents.walking import document, environment_of, put_commands
from tests.waiting import POLL_S, TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="package")

ANN, BOB = "ann@example.org", "bob"
GAP = "Messages may be missing here."
SHORT_LIFETIME_S = 12  # a page must connect within it, also on a loaded machine
WITH_CLIENT = """async (given) => {
    const client = await (await import("/chat.js")).started;
    return %s;
}"""


class Chat:
    """The example's programs. The worker and the log are at the first node."""

    def __init__(self, folder, mesh, ports):
        self.folder = folder
        self.mesh = mesh
        self.nodes = list(mesh.nodes.values())
        self.sites = [f"http://127.0.0.1:{port}" for port in ports]
        self.passwords = {name: add_user(folder, name) for name in (ANN, BOB)}
        self.room = []
        self.direct = {ANN: [], BOB: []}
        self.numbers = count()
        self._ports = ports
        self._commands = put_commands(folder.parent / "bin")
        self._web = []

    def terminal(self, **variables):
        return Terminal(self.folder, environment_of(self._commands, **variables), {})

    async def purge(self, owner):
        await owner.purge_store("chat")
        for lines in (self.room, *self.direct.values()):
            lines.clear()

    async def start_web(self, lifetime_s=3600):
        await self.stop_web()
        self._web = [self.terminal(CHAT_GATEWAY=node.url(), CHAT_TOKEN_LIFETIME_S=str(lifetime_s)) for node in self.nodes]
        start = "$ python -m uvicorn web:app --no-access-log --port {}\n…\n…Uvicorn running…"
        await asyncio.gather(*(web.play(start.format(port)) for web, port in zip(self._web, self._ports, strict=True)))

    async def stop_web(self):
        await asyncio.gather(*(web.close() for web in self._web))


@pytest_asyncio.fixture(scope="module", loop_scope="package")
async def chat(tmp_path_factory):
    root = tmp_path_factory.mktemp("c")
    folder = copy_chat(root)
    for name in ("token.secret", "cookie.secret"):
        (folder / name).touch(mode=0o600)
        (folder / name).write_text(secrets.token_hex(32))
    issuers = document("examples/chat/README.md")[0].text.split('"')[1].replace("$PWD", str(folder))
    extra = f"processes: compact\ntoken_issuers: {issuers}"
    ports = free_ports(2)
    entry = f"auth: token, origins: {[f'http://127.0.0.1:{port}' for port in ports]}"
    async with Mesh(2, folder=root, entry=entry, extra=extra) as mesh, AsyncExitStack() as stack:
        chat = Chat(folder, mesh, ports)
        async with majula.connect(chat.nodes[0].address()) as owner:
            await owner.create_store("chat", kind="log")
        worker = chat.terminal(MAJULA_ADDRESS=chat.nodes[0].address())
        stack.push_async_callback(worker.close)
        stack.push_async_callback(chat.stop_web)
        await worker.play("$ python worker.py\nready")
        await chat.start_web()
        yield chat


@pytest_asyncio.fixture(loop_scope="package")
async def tabs(chat, caching_browser):
    """The tabs by user and number of the node. Each user and each node has one in the room, and one with direct messages."""
    tabs, errors = {}, []
    async with AsyncExitStack() as stack:
        for user, first, second in [(ANN, 0, 1), (BOB, 1, 0)]:
            profile = await stack.enter_async_context(await new_profile(caching_browser))
            profile.on("weberror", lambda error: errors.append(error.error))
            tabs[user, first] = await profile.new_page()
            await log_in(tabs[user, first], chat.sites[first], user, chat.passwords[user])
            await until_ready(tabs[user, first])
            tabs[user, second] = await profile.new_page()
            await tabs[user, second].goto(f"{chat.sites[second]}/direct.html")
            await until_ready(tabs[user, second])
        yield tabs
        assert errors == []


async def until_ready(*tabs):
    for tab in tabs:
        await tab.locator("#send:enabled").wait_for()
        await tab.get_by_text("connected", exact=True).wait_for()


async def with_client(tab, expression, given=None):
    async with asyncio.timeout(TIMEOUT_S):
        return await tab.evaluate(WITH_CLIENT % expression, given)


async def refusal(tab, expression, given=None):
    return await with_client(tab, f"{expression}.then(() => 'allowed', (error) => error.code)", given)


async def expires_in_s(tab):
    return (await with_client(tab, "client.ask('sessions.renew', {})"))["expires_in_s"]


def is_direct(tab):
    return tab.url.endswith("direct.html")


async def converse(chat, tabs):
    """Every tab writes. Then each must show all that its user may read, and nothing else."""
    for (user, _), tab in tabs.items():
        other = BOB if user == ANN else ANN
        for to in ("carol", other) if is_direct(tab) else (None,):
            text = f"<i>message</i> {next(chat.numbers)}"
            await say(tab, text, to)
            if to is None:
                chat.room.append(f"{user}: {text}")
            else:
                for reader in {user, to} & chat.direct.keys():
                    chat.direct[reader].append(f"{user} to {to}: {text}")
            await until_shown(tab, chat.direct[user] if to else chat.room)
    for (user, _), tab in tabs.items():
        await until_shown(tab, chat.direct[user] if is_direct(tab) else chat.room)


async def restart(chat, tabs, number):
    """Kill a node, and start it when its tabs have noticed."""
    node = chat.nodes[number]
    await node.stop()
    for user in (ANN, BOB):
        await tabs[user, number].get_by_text("connected", exact=True).wait_for(state="detached")
    await node.start()
    await node.wait_ready()
    await chat.mesh.wait_linked()


async def until_back(tabs):
    """Wait until each tab reaches the worker, which refuses an empty text."""
    for tab in tabs.values():
        await until_ready(tab)
        async with asyncio.timeout(TIMEOUT_S):
            while await refusal(tab, "client.call('chat.say', { text: '' })") != "invalid_request":
                await asyncio.sleep(POLL_S)


async def try_to_be_the_other(chat, tabs):
    for (user, number), tab in tabs.items():
        other = BOB if user == ANN else ANN
        level = majula.encode_user(other)
        taken_id = await with_client(tabs[other, 1 - number], "client.clientId")
        assert majula.user_of(taken_id, "chat") == other
        token = await (await tab.request.post(f"{chat.sites[number]}/token", params={"user": other})).text()
        given = {"gateway": chat.nodes[number].url(), "token": token}
        forbidden = [
            *(
                f"client.{read}('{topic}')"
                for read in ("subscribe", "store('chat').follow", "store('chat').history")
                for topic in (f"chat.user.{level}", "chat.user.*", "chat.>", "*.*.*", ">", "$SYS.>")
            ),
            *(f"client.publish('{topic}', {{}}, {{ ack: true }})" for topic in ("chat.room", f"chat.user.{level}")),
            *(connecting_as(client_id) for client_id in (taken_id, f"chat.{level}.new", "worker")),
            f"client.send('{taken_id}', 'forged')",
            "client.store('chat').append('chat.room', {})",
            "client.call('@store.chat.fetch', { peek: true })",
            "client.register('chat.say', () => {})",
        ]
        for attempt in forbidden:
            assert await refusal(tab, attempt, given) == "permission_denied", attempt
        assert await refusal(tab, "client.call('chat.say', { text: 'forged', sender: given })", other) == "invalid_request"

        text = f"with forged headers {next(chat.numbers)}"
        await with_client(tab, f"client.call('chat.say', {{ text: '{text}' }}, {{ headers: {{ source: given }} }})", taken_id)
        chat.room.append(f"{user}: {text}")
    await converse(chat, tabs)


def connecting_as(client_id):
    options = f"token: given.token, clientId: '{client_id}'" if client_id else "token: given.token"
    return f"""import(given.gateway + "/majula/client.js")
        .then(({{ connect }}) => connect(given.gateway.replace("http", "ws"), {{ {options} }}))"""


async def test_only_a_login_gives_tokens_and_a_logout_ends_all_tabs(chat, browser):
    site, gateway = chat.sites[0], chat.nodes[0].url()
    async with await new_profile(browser) as profile:

        async def admission(token):
            return await refusal(tab, connecting_as(None), {"gateway": gateway, "token": token})

        tab, second_tab = await profile.new_page(), await profile.new_page()
        for name in (ANN, "nobody"):
            await log_in(tab, site, name, chat.passwords[BOB])
            await tab.get_by_text("The name or the password is wrong.").wait_for()
        assert (await profile.request.post(f"{site}/token")).status == 401

        await log_in(tab, site, ANN, chat.passwords[ANN])
        await until_ready(tab)
        token = await (await profile.request.post(f"{site}/token")).text()
        (cookie,) = await profile.cookies()
        assert cookie["httpOnly"]
        assert await admission(token) == "allowed"
        assert await admission(cookie["value"]) == "unauthorized"
        of_bob = jwt.encode(
            jwt.decode(token, options={"verify_signature": False}) | {"sub": BOB}, jwt.Key.load(secrets.token_hex(32), "HS256")
        )
        assert await admission(f"{of_bob.rpartition('.')[0]}.{token.rpartition('.')[2]}") == "unauthorized"

        await second_tab.goto(f"{site}/direct.html")
        await until_ready(second_tab)
        await tab.click("#logout")
        for page in profile.pages:
            await page.get_by_label("Password").wait_for()
        assert (await profile.request.post(f"{site}/token")).status == 401


async def test_an_open_tab_follows_the_login_of_another_user(chat, browser):
    async with await new_profile(browser) as profile:
        tab, second_tab = await profile.new_page(), await profile.new_page()
        await log_in(tab, chat.sites[0], ANN, chat.passwords[ANN])
        await until_ready(tab)
        await log_in(second_tab, chat.sites[0], BOB, chat.passwords[BOB])
        await tab.locator("#user", has_text=BOB).wait_for()
        assert majula.user_of(await with_client(tab, "client.clientId"), "chat") == BOB


async def test_a_page_scrolls_back_fills_a_hole_and_marks_a_gap(chat, browser):
    lines = [f"bob to dora: {number}" for number in range(123)]
    password = await asyncio.to_thread(add_user, chat.folder, "dora")
    async with (
        Relay(chat.nodes[1].ports[0]) as relay,
        majula.connect(chat.nodes[0].address()) as owner,
        await new_profile(browser) as profile,
    ):

        async def append(*numbers):
            messages = [{"sender": BOB, "to": "dora", "text": str(number)} for number in numbers]
            await owner.store("chat").append_many(majula.NewMessage("chat.user.dora", message) for message in messages)

        await append(*range(120))
        session = {"user": "dora", "gateway": f"http://127.0.0.1:{relay.port}"}
        await profile.route("**/session", lambda route: route.fulfill(json=session))
        tab = await profile.new_page()
        await log_in(tab, chat.sites[1], "dora", password)
        await tab.get_by_role("link", name="Direct messages").click()
        await until_shown(tab, lines[70:120])
        for first in (20, 0):
            await tab.click("#earlier")
            await tab.get_by_text(lines[first], exact=True).wait_for()
            await until_shown(tab, lines[first:120])
        assert await tab.is_hidden("#earlier")

        relay.cut()
        await append(120)
        relay.mend()
        await until_shown(tab, lines[:121])

        # The log loses a message that the page has missed.
        await tab.reload()
        await until_shown(tab, lines[71:121])
        relay.cut()
        await append(121)
        await chat.purge(owner)
        relay.mend()
        await until_shown(tab, [*lines[71:121], GAP])
        await append(122)
        await tab.click("#earlier")
        await tab.locator("#earlier").wait_for(state="hidden")
        await until_shown(tab, [GAP, *lines[71:121], GAP, lines[122]])


async def test_two_users_stay_apart_through_page_changes_restarts_an_outage_and_renewals(chat, tabs):
    await converse(chat, tabs)

    # Each tab goes to the other page, and back. The first page returns from the cache, with its client.
    client_ids = [await with_client(tab, "client.clientId") for tab in tabs.values()]
    for tab in tabs.values():
        async with tab.expect_navigation():
            await tab.click("nav a")
    await until_ready(*tabs.values())
    await converse(chat, tabs)
    for tab in tabs.values():
        await tab.go_back(wait_until="commit")
    await until_back(tabs)
    assert [await with_client(tab, "client.clientId") for tab in tabs.values()] == client_ids
    await try_to_be_the_other(chat, tabs)

    # The worker's node restarts.
    await restart(chat, tabs, 0)
    await until_back(tabs)
    await converse(chat, tabs)

    # The web services are down. The tabs of a restarted node return with the tokens that they have.
    await chat.stop_web()
    await converse(chat, tabs)
    await restart(chat, tabs, 1)
    await until_back(tabs)
    await converse(chat, tabs)

    # Each tab renews a short token twice, on the connection that it has.
    await chat.start_web(SHORT_LIFETIME_S)
    new_sockets = []
    for tab in tabs.values():
        await tab.reload()
        await until_ready(tab)
        tab.on("websocket", lambda socket: new_sockets.append(socket))  # Playwright takes no built-in method
    async with asyncio.TaskGroup() as group:
        renewals = [group.create_task(until_renewed(tab, times=2)) for tab in tabs.values()]
        for _ in range(10):
            if not all(renewal.done() for renewal in renewals):
                await converse(chat, tabs)
    await converse(chat, tabs)
    assert new_sockets == []

    # The tokens expire during an outage, so a restarted node refuses them. All tabs get new ones afterwards.
    await chat.stop_web()
    await until_expiry(tabs, lambda left_s: left_s <= 0)
    logged = len(chat.nodes[1].events)
    await restart(chat, tabs, 1)
    await chat.nodes[1].until_said("auth.failed", after=logged)
    await chat.start_web()
    await until_back(tabs)
    await until_expiry(tabs, lambda left_s: left_s > SHORT_LIFETIME_S)
    await try_to_be_the_other(chat, tabs)

    # A tab whose login has ended does not return with its last token, although that is still valid.
    await tabs[BOB, 1].context.clear_cookies()
    await restart(chat, tabs, 1)
    await tabs[BOB, 1].get_by_label("Password").wait_for()
    await until_ready(tabs[ANN, 1])


async def until_renewed(tab, times):
    """Only a new token lets the remaining life of a session rise."""
    before_s = await expires_in_s(tab)
    async with asyncio.timeout(TIMEOUT_S):
        while times:
            await asyncio.sleep(POLL_S)
            left_s = await expires_in_s(tab)
            if left_s > before_s:
                times -= 1
            before_s = left_s


async def until_expiry(tabs, is_awaited):
    async with asyncio.timeout(TIMEOUT_S):
        for tab in tabs.values():
            while not is_awaited(await expires_in_s(tab)):
                await asyncio.sleep(POLL_S)
