"""Two signed users follow their rooms in Chromium. Their pages connect to the node `front`, and the log is at `back`."""

import asyncio
import secrets
import time
from contextlib import AsyncExitStack
from functools import partial

import jwt
import pytest
import pytest_asyncio
from aiohttp import web
from aiohttp.test_utils import TestServer

import majula
from majula.testing import Mesh, free_ports
from tests.browser.chat import new_profile, until_shown
from tests.cluster.rigs.relay import Relay
from tests.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.asyncio(loop_scope="package")

USERS = ("ann", "bob")
SECRET = secrets.token_hex(32)
SCOPES = ["subscribe:room.{sub}", "call:@store.chat.follow"]

# The page keeps its lines and its cursor over a reload, so a repeated message would show. So would a gap.
PAGE = """<!doctype html><ol></ol><script type="module">
    import { connect } from "%(gateway)s/majula/client.js";

    const list = document.querySelector("ol");
    list.innerHTML = sessionStorage.getItem("lines");
    function show(text) {
        list.appendChild(document.createElement("li")).append(text);
        sessionStorage.setItem("lines", list.innerHTML);
    }

    const client = await connect("%(gateway)s", { token: "%(token)s", timeoutMs: Infinity });
    const options = { last: 50, after: sessionStorage.getItem("cursor"), onGap: () => show("gap") };
    window.log = client.store("chat");
    window.follower = await log.follow("room.%(user)s", options);
    for await (const { payload, cursor } of follower) {
        show(payload);
        sessionStorage.setItem("cursor", cursor);
    }
</script>"""


class Rooms:
    """The users' tabs, and the messages that the log has confirmed for each."""

    def __init__(self, mesh, relay, log):
        self.mesh = mesh
        self.relay = relay
        self.log = log
        self.tabs = {}
        self.confirmed = {user: [] for user in USERS}

    async def append(self, when):
        for number in range(10):
            for user in USERS:
                text = f"{number} for {user} {when}"
                await self.log.append(f"room.{user}", text, timeout_s=TIMEOUT_S)
                self.confirmed[user].append(text)

    async def until_outage_is_noticed(self):
        for tab in self.tabs.values():
            await until(partial(tab.evaluate, "follower.problem"))

    async def check(self, when):
        """New messages meet those that the tabs have missed. Each tab must show its own, and be refused all others."""
        await self.append(when)
        for user, other in (USERS, USERS[::-1]):
            tab = self.tabs[user]
            await until_shown(tab, self.confirmed[user])
            history = await tab.evaluate(f"log.history('room.{user}', {{ limit: 1000 }})")
            assert [message["payload"] for message in history["messages"]] == self.confirmed[user]
            for topic in (f"room.{other}", "room.*"):
                for attempt in (f"log.follow('{topic}', {{ after: follower.cursor }})", f"log.history('{topic}')"):
                    assert await tab.evaluate(f"{attempt}.catch((error) => error.code)") == "permission_denied", attempt


@pytest_asyncio.fixture(loop_scope="package")
async def rooms(browser):
    async def page(request):
        user = request.match_info["user"]
        token = jwt.encode(
            {"iss": "chat", "aud": "majula", "sub": user, "exp": int(time.time()) + 3600}, jwt.Key.load(SECRET, "HS256")
        )
        values = {"gateway": f"http://127.0.0.1:{relay.port}", "token": token, "user": user}
        return web.Response(text=PAGE % values, content_type="text/html")

    site = web.Application()
    site.router.add_get("/{user}", page)
    errors = []
    async with AsyncExitStack() as stack:
        server = await stack.enter_async_context(TestServer(site, port=free_ports(1)[0]))
        origin = f"http://127.0.0.1:{server.port}"
        entry = f"auth: token, origins: ['{origin}']"
        extra = f"processes: compact\ntoken_issuers: [{{name: chat, algorithm: HS256, key: '{SECRET}', scopes: {SCOPES}}}]"
        mesh = await stack.enter_async_context(Mesh(["front", "back"], entry=entry, extra=extra))
        relay = await stack.enter_async_context(Relay(mesh.nodes["front"].ports[0]))
        writer = await stack.enter_async_context(majula.connect(mesh.nodes["back"].address()))
        rooms = Rooms(mesh, relay, await writer.create_store("chat", kind="log"))
        await rooms.append("before the first visit")
        for user in USERS:
            profile = await stack.enter_async_context(await new_profile(browser))
            profile.on("weberror", lambda error: errors.append(error.error))
            rooms.tabs[user] = await profile.new_page()
            await rooms.tabs[user].goto(f"{origin}/{user}")
        yield rooms
        assert errors == []


async def test_each_user_sees_the_own_room_once_and_in_order_through_a_cut_a_reload_and_kills(rooms):
    front, back = rooms.mesh.nodes.values()
    await rooms.check("at the start")

    # The cut loses messages that the gateway has sent already.
    rooms.relay.freeze("back")
    await rooms.append("on a dead line")
    rooms.relay.cut()
    await rooms.until_outage_is_noticed()
    await rooms.append("during the cut")
    rooms.relay.flow()
    rooms.relay.mend()
    await rooms.check("after the cut")

    # The frozen line keeps these messages from the old pages.
    rooms.relay.freeze("back")
    await rooms.append("before the reload")
    for tab in rooms.tabs.values():
        await tab.reload(wait_until="commit")
    await rooms.append("during the reload")
    rooms.relay.flow()
    await rooms.check("after the reload")

    await asyncio.gather(rooms.append("while front is killed"), front.stop())
    await rooms.until_outage_is_noticed()
    await rooms.append("while front is down")
    await front.start()
    await rooms.check("after the return of front")

    # The writer repeats its append until the log is back.
    await back.stop()
    async with asyncio.TaskGroup() as group:
        group.create_task(rooms.append("while back is down"))
        await rooms.until_outage_is_noticed()
        await back.start()
    await rooms.check("after the return of back")
