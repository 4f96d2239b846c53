"""Signed tokens and renewals at a node whose clock jumps, or whose config actor is late."""

import json
import time

import pytest

import majula
from majula.gateway.operations import RENEW, SessionRenewRequest
from majula.testing import Node
from tests.cluster.rigs.transports import register_by_token
from tests.signing import SHOP_ENTRY, signed
from tests.waiting import TIMEOUT_S
from tests.wall_clock import Clock, library


@pytest.mark.skipif(not library(), reason="needs libfaketime")
async def test_gateway_ends_the_session_of_an_expired_signed_token(tmp_path):
    clock = Clock(tmp_path / "clock")
    async with Node(
        entry="auth: token", extra=f"token_issuers: [{json.dumps(SHOP_ENTRY)}]", environment=clock.environment
    ) as node:
        socket, _ = await register_by_token(node.ports[0], signed(exp=time.time() + 600))
        clock.set(700)
        assert await socket.close_code() == 4401
        socket.close()


async def test_session_that_ends_during_its_renewal_leaves_its_id_free():
    async with Node(entry="auth: token") as node:
        owner = await node.connect()
        old = await owner.create_token(["call:*"])
        once, later = [await owner.create_token(["call:*"], single_use=True) for _ in range(2)]
        socket, _ = await register_by_token(node.ports[0], old.secret, client_id="phone")
        await node.pause("config")
        socket.send_json({"method": "REQUEST", "operation": "sessions.renew", "args": {"token": once.secret}, "id": 2})
        socket.send_json({"method": "REQUEST", "operation": "sessions.renew", "args": {}, "id": 3})
        await socket.receive_json()
        socket.send_json({"method": "QUIT"})
        await socket.close_code()
        socket.close()
        await node.resume("config")
        async with majula.connect(node.url(), token=old.secret, timeout_s=TIMEOUT_S) as other:
            await other.ask(RENEW, SessionRenewRequest(later.secret))  # the config actor answers in order
        await node.connect(client_id="phone")
