"""Signed tokens and renewals at a whole node: what the router, the config actor and the gateway's timers add."""

import asyncio
import time

import aiohttp
import msgspec
import pytest
import pytest_asyncio

import majula
from majula.election import operations as election
from majula.errors import Conflict, Unauthorized
from majula.gateway.operations import RENEW, SessionRenewRequest
from majula.testing import Node
from tests.cluster.rigs.transports import register_by_token
from tests.signing import SHOP_ENTRY, signed
from tests.waiting import POLL_S, TIMEOUT_S

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.compact]


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def node():
    async with Node(
        gateways=2, entry="auth: token", extra=f"token_issuers: [{msgspec.json.encode(SHOP_ENTRY).decode()}]"
    ) as node:
        await (await node.connect()).register("cart.who", lambda: majula.current_call().source, sync=True)
        yield node


async def until_router_knows_renewal(node, client_id, former_token):
    """The second gateway learns it from the router, and then refuses the id as a label of the former token."""
    headers = {"Authorization": f"Bearer {former_token}"}
    async with asyncio.timeout(TIMEOUT_S), aiohttp.ClientSession(node.url(1), headers=headers) as http:
        while (await http.get(f"/majula/pub/{client_id}?topic=a&msg=1")).status != 409:
            await asyncio.sleep(POLL_S)


async def test_plain_request_acts_under_an_id_of_its_token_and_under_no_other(node):
    stored = await (await node.connect()).create_token(["call:cart.*"], clients=["ann.*"])
    for token, prefix in ((stored.secret, "ann."), (signed("a@b.c", exp=time.time() + 600), "shop.a_40b_2Ec.")):
        async with aiohttp.ClientSession(node.url(), headers={"Authorization": f"Bearer {token}"}) as http:
            called = await http.post("/majula/v1/calls", json={"function": "cart.who"})
            assert (await called.json())["result"].startswith(prefix)
            opened = await http.post("/majula/v1/sessions", json={})
            assert (await opened.json())["client"].startswith(prefix)
            assert (await http.post("/majula/v1/sessions", json={"client": "shop.bob.1"})).status == 403


@pytest.mark.parametrize("entries", [[], [SHOP_ENTRY | {"scopes": ["call:cart.*"]}]])
async def test_removed_or_narrowed_entry_ends_its_sessions_at_every_gateway(node, entries):
    owner = await node.connect()
    sockets = [(await register_by_token(port, signed(exp=time.time() + 600)))[0] for port in node.ports]
    await owner.change_config({"token_issuers": entries})
    await owner.change_config({"token_issuers": [SHOP_ENTRY]})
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
    old, new = [await owner.create_token(["publish:*"]) for _ in range(2)]
    socket, welcome = await register_by_token(node.ports[0], old.secret, client_id="phone")
    socket.send_json({"method": "REQUEST", "operation": "sessions.renew", "args": {"token": new.secret}, "id": 2})
    assert (await socket.receive_json())["method"] == "REPLY"
    async with asyncio.timeout(TIMEOUT_S):
        while [line.token for line in (await owner.clients("phone")).clients] != [new.token.id]:
            await asyncio.sleep(POLL_S)
    await until_router_knows_renewal(node, "phone", old.secret)
    again, _ = await register_by_token(node.ports[0], new.secret, client_id="phone", secret=welcome["result"]["secret"])
    assert await socket.close_code() == 4409  # not for a ping that it has left unanswered
    socket.close()
    again.close()


async def test_session_that_renews_to_a_token_for_exactly_its_id_keeps_it_against_another_such_token(node):
    owner = await node.connect()
    old, new, rival = [await owner.create_token(["publish:*"], clients=[pattern]) for pattern in ("*", "till", "till")]
    async with majula.connect(node.url(), token=old.secret, client_id="till", timeout_s=TIMEOUT_S) as till:
        await till.ask(RENEW, SessionRenewRequest(new.secret))
        await until_router_knows_renewal(node, "till", old.secret)
        with pytest.raises(Conflict):
            await majula.connect(node.url(), token=rival.secret, timeout_s=TIMEOUT_S)


@pytest.mark.parametrize(("client_id", "source"), [("free", "free"), ("worker", "http"), ("init", "http")])
async def test_plain_request_without_a_label_never_acts_as_another_client_or_the_node(node, client_id, source):
    async with majula.connect(node.address(), client_id="worker", timeout_s=TIMEOUT_S) as worker:
        token = await worker.create_token(["call:cart.*"], clients=[client_id])
        async with aiohttp.ClientSession(node.url(), headers={"Authorization": f"Bearer {token.secret}"}) as http:
            called = await http.post("/majula/v1/calls", json={"function": "cart.who"})
            assert (await called.json())["result"].partition("-")[0] == source


async def test_renewal_to_a_signed_token_with_very_many_scopes_removes_a_candidate(node):
    owner = await node.connect()
    stored = await owner.create_token(["*:*"])
    wide = signed(exp=time.time() + 600, scope=[f"*:*.r{number}" for number in range(100)])
    async with majula.connect(node.url(), token=stored.secret, client_id="shop.ann.1", timeout_s=TIMEOUT_S) as client:
        await client.ask(election.JOIN, election.ElectionJoinRequest("night", candidate="c", base_overtime_ms=600_000))
        await client.ask(RENEW, SessionRenewRequest(wide))
        assert (await owner.ask(election.LIST, election.ElectionsRequest())).candidates == ()
