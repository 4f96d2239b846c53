"""When a REQUEST carries the timeout of its client."""

from contextlib import suppress

import pytest

from majula.config.operations import RELOAD, ReloadRequest
from majula.errors import ProtocolError
from majula.flow.operations import SEND, SendRequest
from majula.wire.frames import encode_request
from majula.wire.headers import Request

CASES = {
    "change elsewhere": (lambda client: client.ask(RELOAD, ReloadRequest(), node="b", timeout_s=5), 5),
    "change here": (lambda client: client.ask(RELOAD, ReloadRequest(), timeout_s=5), 0),
    "almost the default": (lambda client: client.ask(RELOAD, ReloadRequest(), node="b", timeout_s=9.99), 0),
    "longer wait": (lambda client: client.ask(SEND, SendRequest("c", wait_s=30), node="b"), 10),
    "invalid wait": (lambda client: client.ask(SEND, SendRequest("c", wait_s="long"), node="b"), 0),
    "read elsewhere": (lambda client: client.services(node="b", timeout_s=5), 0),
    "write": (lambda client: client.raft("g").put("k", 1, timeout_s=5), 5),
}


@pytest.mark.parametrize(("send", "carried_s"), CASES.values(), ids=CASES)
async def test_only_a_change_that_may_travel_carries_a_shorter_timeout(gateway, clients, send, carried_s):
    with suppress(ProtocolError):  # The fake gateway has one answer for all operations.
        await send(await clients.connect())
    (request,) = gateway.of(Request)
    assert round(request.timeout_ms / 1000) == carried_s


def test_frame_without_a_timeout_has_the_bytes_of_0_4_0():
    assert encode_request(Request(6, "rpc.services")).hex() == "140000001200950b06ac7270632e736572766963657301a0"
