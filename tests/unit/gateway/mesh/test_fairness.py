"""Who has much for another node does not keep others waiting."""

from __future__ import annotations

from majula.gateway.mesh.peers import RUN_BYTES
from majula.wire.frames import FrameReader, encode_run
from majula.wire.headers import Call, Send
from majula.wire.mesh import TOPIC, read_forward
from tests.unit.gateway.clients import provider, subscriber
from tests.unit.gateway.mesh_world import LINK, Mesh

BATCH = 1 << 20


def flags(batch: list[bytes]) -> list[int]:
    return [read_forward(frame, FrameReader(limit_bytes=1 << 30).feed(frame)[1][0]).flags & TOPIC for frame in batch]


def test_a_call_does_not_wait_behind_publications() -> None:
    mesh = Mesh(2)
    subscriber(mesh["b"], "t")
    provider(mesh["b"])
    publisher, caller = mesh["a"].client("x"), mesh["a"].client("c")
    mesh.is_blocked = True
    for _ in range(40):
        publisher.publish("t", bytes(100_000))
    caller.send(Call(1, "f"))
    batch = mesh["a"].switches[0].mesh.take_batch(LINK, BATCH, mesh["a"].now)
    assert 0 in flags(batch)
    assert TOPIC in flags(batch)


def test_the_messages_of_one_node_do_not_wait_behind_those_of_another() -> None:
    mesh = Mesh(3)
    for name in "bc":
        mesh[name].client("bob")
    writes = mesh["a"].client("x")
    mesh.is_blocked = True
    for number in range(1, 31):
        writes.send(Send("bob", "b", 1, number, 1, 1_000), encode_run([bytes(RUN_BYTES)]))
    writes.send(Send("bob", "c", 2, 1, 1, 1_000), encode_run([b"x"]))
    mesh["a"].switches[0].mesh.take_batch(LINK, BATCH, mesh["a"].now)
    assert len(mesh["a"].switches[0].mesh.require_ingress("c").outbox) == 0
