"""A chat in Chromium. Its page, its clients and its webhooks all come by HTTPS through the node's own proxy."""

import asyncio
import secrets
import shutil
import signal
import ssl
import time
from contextlib import AsyncExitStack
from functools import partial

import aiohttp
import jwt
import pytest
import trustme
from aiohttp import web

from majula.testing import Node, free_ports
from tests.browser.chat import until_shown
from tests.cluster.rigs.proxy_rig import Service, run_at
from tests.waiting import TIMEOUT_S, until

pytestmark = [
    pytest.mark.compact,
    pytest.mark.asyncio(loop_scope="package"),
    pytest.mark.skipif(not shutil.which("nginx"), reason="needs nginx"),
]

HOST = "chat.localhost"
SECRET = secrets.token_hex(32)
FOLLOW = "call:@store.chat.follow"

PAGE = """<!doctype html><ol></ol><script type="module">
    import { connect } from "/majula/client.js";

    const token = async () => (await fetch("/token")).text();
    window.client = await connect(location.origin, { token, timeoutMs: Infinity });
    window.show = async (room) => {
        window.follower = await client.store("chat").follow(room, { last: 50, onGap: () => { throw new Error("gap"); } });
        read(follower);
    };
    async function read(follower) {
        for await (const { payload } of follower) {
            const text = payload instanceof Uint8Array ? new TextDecoder().decode(payload) : payload;
            document.querySelector("ol").appendChild(document.createElement("li")).append(text);
        }
    }
    await show("room.1");
</script>"""

FORGED = """async () => {
    const headers = { "X-Forwarded-For": "127.0.0.9", "X-Real-IP": "127.0.0.9" };
    headers.Authorization = `Bearer ${await (await fetch("/token")).text()}`;
    const answer = await fetch("/majula/v1/stores/chat/history?topic=room.1", { headers });
    return [answer.status, await answer.text()];
}"""


def web_service(rooms, request):
    if request.path != "/token":
        return web.Response(text=PAGE, content_type="text/html")
    scope = [FOLLOW, *(f"subscribe:{room}" for room in rooms)]
    claims = {"iss": "chat", "aud": "majula", "sub": "ann", "exp": int(time.time()) + 600, "scope": scope}
    return web.Response(text=jwt.encode(claims, jwt.Key.load(SECRET, "HS256")))


async def test_user_follows_joins_and_resumes_and_a_webhook_takes_the_same_way(browser, tmp_path):
    (port,) = free_ports(1)
    authority = trustme.CA()
    authority.issue_cert(HOST).private_key_and_cert_chain_pem.write_to_path(tmp_path / "site.pem")
    trust = ssl.create_default_context()
    authority.configure_trust(trust)
    files = {"cert_file": f"{tmp_path}/site.pem", "key_file": f"{tmp_path}/site.pem"}
    issuer = {"name": "chat", "algorithm": "HS256", "key": SECRET, "scopes": ["subscribe:room.*", FOLLOW]}
    extra = f"proxy: {{https: '127.0.0.1:{port}', certificates: [{files}]}}\ntoken_issuers: [{issuer}]"
    rooms = ["room.1"]
    errors = []

    async with AsyncExitStack() as stack:
        node = await stack.enter_async_context(Node(entry="auth: token", extra=extra))
        service = await stack.enter_async_context(Service(respond=partial(web_service, rooms)))
        for name, path, target in (("page", "/", service.port), ("api", "/majula", node.ports[0])):
            await run_at(node, f"expose {target} --to n1")
            await run_at(node, f"proxies set {name} --host {HOST} --path {path} --to http://127.0.0.1:{target}")
        owner = await node.connect()
        log = await owner.create_store("chat", kind="log")
        sender = await owner.create_token(["call:@store.chat.append"])
        await log.append("room.2", "in the second room")
        await log.append("room.1", "in the first room")

        async def send_webhook(text):
            url = f"https://127.0.0.1:{port}/majula/v1/stores/chat/append?raw=true&topic=room.2"
            headers = {"Host": HOST, "Authorization": aiohttp.encode_basic_auth("hook", sender.secret)}
            async with aiohttp.ClientSession(headers=headers, raise_for_status=True) as http:
                await http.post(url, data=text, ssl=trust, server_hostname=HOST)

        profile = await stack.enter_async_context(await browser.new_context(ignore_https_errors=True))
        profile.set_default_timeout(TIMEOUT_S * 1000)
        profile.on("weberror", lambda error: errors.append(error.error))
        tab = await profile.new_page()
        await tab.goto(f"https://{HOST}:{port}/")
        lines = ["in the first room"]
        await until_shown(tab, lines)

        assert await tab.evaluate("show('room.2').catch((error) => error.code)") == "permission_denied"
        rooms.append("room.2")
        await tab.evaluate("client.renew().then(() => show('room.2'))")
        await send_webhook("by a webhook")
        lines += ["in the second room", "by a webhook"]
        await until_shown(tab, lines)

        node.process.send_signal(signal.SIGTERM)
        assert await node.ended() == 0
        await until(partial(tab.evaluate, "follower.problem"))
        await node.start()
        await asyncio.gather(node.wait_ready(), log.append("room.2", "after the restart", timeout_s=TIMEOUT_S))
        await until_shown(tab, [*lines, "after the restart"])

        assert (await tab.evaluate(FORGED))[0] == 200
        await run_at(node, f"config apply --set majula_servers.{node.ports[0]}.ip_allow='[127.0.0.9]'")
        status, text = await tab.evaluate(FORGED)
        assert status == 403 and "does not have the address 127.0.0.1" in text
    assert errors == []
