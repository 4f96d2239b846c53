"""Who is told that events of a node were lost."""

import pytest

from majula.auth.remote_policy import RemoteRule
from majula.gateway.event_gaps import MAX_COUNT
from majula.wire.frames import encode_frame
from majula.wire.headers import Slow
from tests.unit.gateway.clients import subscriber
from tests.unit.gateway.mesh_world import Mesh

TOPIC = "$SYS.client.disconnected"


def announce(mesh: Mesh, count: int = 7) -> None:
    mesh["a"].switches[0].event_gaps.announce(TOPIC, count, mesh["a"].now)
    mesh.settle()


@pytest.mark.parametrize("node", ["a", "b"])
@pytest.mark.parametrize("gateway", [1, 2])
@pytest.mark.parametrize("queue", ["", "workers"])
def test_only_subscribers_of_the_topic_are_told(node: str, gateway: int, queue: str) -> None:
    mesh = Mesh(2, 2)
    worker = subscriber(mesh[node], "$SYS.client.>", pattern=True, gateway=gateway, queue=queue)
    bystanders = [subscriber(mesh[node], pattern, pattern=True, gateway=gateway) for pattern in (">", "$SYS.node.*")]
    announce(mesh)
    assert worker.frames() == [(Slow(7), b"")]
    assert [bystander.frames() for bystander in bystanders] == [[], []]


@pytest.mark.parametrize("rule", [RemoteRule(("a",), ("*:*",), ("publish:*",)), RemoteRule(("b",), ())])
def test_policy_that_stops_the_events_also_stops_the_notice(rule: RemoteRule) -> None:
    mesh = Mesh(2, policy=(rule, RemoteRule(("*",), ("*:*",))))
    worker = subscriber(mesh["b"], TOPIC)
    announce(mesh)
    assert worker.frames() == []


@pytest.mark.parametrize(("claimed", "told"), [(-5, 1), (2**62, MAX_COUNT)])
def test_count_of_another_node_is_brought_into_range(claimed: int, told: int) -> None:
    mesh = Mesh(2)
    worker = subscriber(mesh["b"], TOPIC)
    announce(mesh, claimed)
    assert worker.headers() == [Slow(told)]


@pytest.mark.parametrize("body", [b"prices", b"\xff", b"$SYS." + b"x" * 300], ids=["other", "malformed", "long"])
def test_notice_with_an_invalid_topic_is_counted(body: bytes) -> None:
    mesh = Mesh(2)
    switch = mesh["a"].switches[0]
    (peer,) = switch.peers.values()
    switch.egress.answer(peer, encode_frame(Slow(1), body), mesh["a"].now)
    mesh.settle()
    assert mesh["b"].switches[0].statistics()["mesh_wrong_total"] == 1
