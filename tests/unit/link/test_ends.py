"""What becomes of the frames in a connection that ends."""

from __future__ import annotations

import pytest

from majula.identity.verdicts import KEY_REMOVED, Rejected
from majula.link.effects import CloseSocket
from majula.messages import link

from .forwarder import PUBLICATION, frame
from .server import Server, told


def test_router_is_told_of_a_further_connection_that_ends_alone() -> None:
    server = Server()
    first, second, _ = (server.accept(connection=number)[0] for number in range(3))
    server.connections.end(second, "reset", "", 0.0)
    server.connections.end(first, "reset", "", 0.0)
    assert told(server.connections.take_effects(), "router") == [link.BulkDown("a", 1), link.Down("a", 1, "reset")]


@pytest.mark.parametrize("is_stalled", [False, True])
def test_removed_peer_gets_nothing_that_waits_in_any_of_its_connections(is_stalled: bool) -> None:
    server = Server()
    for number in range(8):
        connection, _, _ = server.accept(connection=number)
        connection.protocol.send_queue.try_put(frame("b", "a", body=b"secret"), PUBLICATION)
        connection.protocol.heartbeat.is_stalled = is_stalled
    server.connections.end_refused(lambda *_: Rejected(KEY_REMOVED, "removed"), 1.0)
    closes = [effect for effect in server.connections.take_effects() if isinstance(effect, CloseSocket)]
    assert [(close.at_once, close.resets) for close in closes] == [(is_stalled, True)] * 8
    for close in closes:
        assert b"secret" not in b"".join(close.last_frames)
        assert not close.connection.protocol.has_waiting


@pytest.mark.parametrize(("code", "resets"), [("silent", True), ("draining", False)])
def test_kernel_goes_on_sending_only_after_an_orderly_end(code: str, resets: bool) -> None:
    server = Server()
    connection, _, _ = server.accept()
    server.connections.end(connection, code, "", 1.0)
    assert server.connections.take_effects()[0].resets == resets
