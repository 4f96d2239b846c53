"""A spare connection beats once in 30 s while it is quiet, and is as quick as any other under traffic."""

import pytest

from majula.link.handshake import CAPABILITIES, REST
from majula.link.heartbeat import REST_S
from majula.messages import link
from majula.wire.mesh import RestingBeat

from .server import Server, Wire


def resting(*sides, **options):
    wire = Wire(**options)
    wire.run(12.0)
    for side in sides:
        wire.ends[side].protocol.heartbeat.rest(wire.now, is_on=True)
    wire.run(6.0)
    return wire


@pytest.mark.parametrize(("sides", "packets"), [((), 48), ((0,), 28), ((1,), 28), ((0, 1), 8)])
def test_each_side_rests_by_itself(sides, packets):
    wire = resting(*sides)
    assert wire.packets_in(4 * REST_S) == pytest.approx(packets, abs=2)
    assert wire.states() == ("", "")


@pytest.mark.parametrize(("peer", "rests"), [("a", True), ("former", False)])
def test_router_lets_only_the_connection_of_the_named_peer_rest(peer, rests):
    server = Server()
    connection, _, _ = server.accept("a")
    heartbeat = connection.protocol.heartbeat
    heartbeat.may_rest = True
    server.connections.rest(link.Rest(peer, 1, is_on=True), 0.0)
    assert isinstance(heartbeat.beat(1.0, 0), RestingBeat) == rests


def test_peer_without_the_capability_gets_the_usual_beats():
    wire = resting(1, capabilities=tuple(one for one in CAPABILITIES if one != REST))
    assert wire.packets_in(4 * REST_S) == pytest.approx(48, abs=2)


def test_cut_is_noticed_when_a_beat_is_missed():
    wire = resting(0, 1)
    wire.cut = {0, 1}
    wire.run(20.0)
    assert wire.states() == ("", "")
    wire.run(12.0)
    assert wire.states() == ("stalled", "stalled")


@pytest.mark.parametrize("size", [0, 5_000])
def test_traffic_reveals_a_cut_within_a_second(size):
    wire = resting(0, 1)
    wire.cut = {0, 1}
    wire.send(0, body=bytes(size))
    wire.run(1.2)
    assert wire.states() == ("stalled", "")


def test_end_of_the_rest_reaches_the_peer_at_once():
    wire = resting(0, 1)
    wire.ends[0].protocol.heartbeat.rest(wire.now, is_on=False)
    wire.run(0.1)
    wire.cut = {0, 1}
    wire.run(7.0)
    assert wire.states() == ("", "stalled")


def test_connection_rests_again_after_traffic():
    wire = resting(0, 1)
    wire.send(0, body=bytes(5_000))
    wire.run(10.0)
    assert wire.packets_in(4 * REST_S) == 8
    assert wire.states() == ("", "")
