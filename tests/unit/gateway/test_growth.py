"""A gateway keeps nothing of channels that have gone."""

from __future__ import annotations

from tests.sizes import sizes_of

from .clients import subscriber
from .mesh_world import LINK, Mesh


def test_channels_that_go_while_publications_wait_for_them_leave_no_queues() -> None:
    mesh = Mesh(2)
    reads, writes = subscriber(mesh["b"], "t"), mesh["a"].client("x")
    for number in range(20):
        mesh.connect("a", "b", link=f"link:passing{number}")
        writes.publish("t", b"waits")
    mesh.connect("a", "b", link=LINK)
    writes.publish("t", b"last")
    assert reads.messages() == [b"waits"] * 20 + [b"last"]
    (switch,) = mesh["a"].switches
    assert not switch.mesh.has_pending_frames()
    assert sizes_of(switch)["peers.LinkQueues.by_role"] == 1
