"""Signed tokens and renewals at a whole node: what the router, the config actor and the gateway's timers add."""

import asyncio
import time

import aiohttp
import msgspec
import pytest
import pytest_asyncio

import majula
from majula.errors import Unauthorized
from majula.gateway.operations import RENEW, SessionRenewRequest
from majula.testing import Node
from tests.local_gateway import RawWebSocket
from tests.patience import PATIENCE_S, POLL_S
from tests.signing import SHOP, signed

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.compact]

ENTRY = {"name": "shop", "algorithm": "HS256", "key": SHOP.key, "scopes": SHOP.scopes}


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def node():
    async with Node(gateways=2, entry="auth: token", extra=f"token_issuers: [{msgspec.json.encode(ENTRY).decode()}]") as node:
        await (await node.connect()).register("cart.who", lambda: majula.current_call().source, sync=True)
        yield node


async def register(port, token, **args):
    socket = await RawWebSocket.open(port, protocols=f"majula.v1.json, majula.bearer.{token}")
    socket.send_json({"method": "REGISTER_CLIENT", "args": args, "id": 1})
    return socket, await socket.receive_json()


async def test_plain_request_acts_under_an_id_of_its_token_and_under_no_other(node):
    stored = await (await node.connect()).create_token(["call:cart.*"], clients=["ann.*"])
    for token, prefix in ((stored.secret, "ann."), (signed("a@b.c", exp=time.time() + 600), "shop.a_40b_2Ec.")):
        async with aiohttp.ClientSession(node.url(), headers={"Authorization": f"Bearer {token}"}) as http:
            called = await http.post("/majula/v1/calls", json={"function": "cart.who"})
            assert (await called.json())["result"].startswith(prefix)
            opened = await http.post("/majula/v1/sessions", json={})
            assert (await opened.json())["client"].startswith(prefix)
            assert (await http.post("/majula/v1/sessions", json={"client": "shop.bob.1"})).status == 403


@pytest.mark.parametrize("entries", [[], [ENTRY | {"scopes": ["call:cart.*"]}]])
async def test_removed_or_narrowed_entry_ends_its_sessions_at_every_gateway(node, entries):
    owner = await node.connect()
    sockets = [(await register(port, signed(exp=time.time() + 600)))[0] for port in node.ports]
    await owner.change_config({"token_issuers": entries})
    await owner.change_config({"token_issuers": [ENTRY]})
    for socket in sockets:
        assert await socket.close_code() == 4401
        socket.close()


async def test_renewal_spends_a_single_use_token(node):
    owner = await node.connect()
    first, once = await owner.create_token(["call:*"]), await owner.create_token(["call:*"], single_use=True)
    async with majula.connect(node.url(), token=first.secret) as one, majula.connect(node.url(1), token=first.secret) as other:
        await one.ask(RENEW, SessionRenewRequest(once.secret))
        with pytest.raises(Unauthorized):
            await other.ask(RENEW, SessionRenewRequest(once.secret))


async def test_renewed_session_is_listed_and_taken_over_with_its_new_token(node):
    owner = await node.connect()
    old, new = [await owner.create_token(["call:*"]) for _ in range(2)]
    socket, welcome = await register(node.ports[0], old.secret, client_id="phone")
    socket.send_json({"method": "REQUEST", "operation": "sessions.renew", "args": {"token": new.secret}, "id": 2})
    assert (await socket.receive_json())["method"] == "REPLY"
    async with asyncio.timeout(PATIENCE_S):
        while [line.token for line in (await owner.clients("phone")).clients] != [new.token.id]:
            await asyncio.sleep(POLL_S)
    again, _ = await register(node.ports[0], new.secret, client_id="phone", secret=welcome["result"]["secret"])
    assert await socket.close_code() == 4409  # not for a ping that it has left unanswered
    socket.close()
    again.close()
