"""Which connections of a link count, and who is told of them."""

from __future__ import annotations

from random import Random

import pytest

from majula import roles
from majula.link.connection import Connection
from majula.link.dialing import Dialer
from majula.link.effects import CloseSocket, Effect
from majula.messages import link
from majula.messages.link import Seen
from majula.routing.effects import ReportEvent
from majula.routing.forwarding import Hop
from majula.wire.frames import encode_frame
from majula.wire.mesh import INTERACTIVE, TOPIC, Beat, RefusedLink
from tests.unit.identity.people import DAY_S

from .pair import WALL_S, End, Pair, hello, keys
from .server import Server, hung, told


def happened(effects: list[Effect]) -> list[str]:
    return [effect.name for effect in effects if isinstance(effect, ReportEvent)]


@pytest.fixture
def server() -> Server:
    return Server()


def test_a_peer_that_opens_is_told_to_the_router_and_its_new_key_to_identity(server: Server) -> None:
    _, _, effects = server.accept()
    (up,) = told(effects, roles.ROUTER)
    assert isinstance(up, link.Up)
    assert (up.peer, up.connection, up.is_dialed, up.key) == ("a", 1, False, keys("a").public)
    assert told(effects, roles.IDENTITY) == [Seen("a", keys("a").public, "192.0.2.1:5")]
    assert happened(effects) == ["link.up"]


def test_who_is_refused_is_told_to_the_operator_and_not_to_the_router(server: Server) -> None:
    connection, _, effects = server.accept(token="another")
    assert told(effects, roles.ROUTER) == []
    assert happened(effects) == ["link.refused"]
    assert hung(effects) == [connection]


def test_a_stranger_that_refuses_with_another_word_each_time_is_told_once(server: Server) -> None:
    for number in range(20):
        listener = End("b", is_dialer=False)
        server.admission.admit("192.0.2.1", 0.0)
        connection = Connection(listener.protocol, address=f"192.0.2.1:{number}")
        server.connections.add(connection)
        listener.take(encode_frame(RefusedLink(f"word{number}")), 0.0)
        server.connections.handle_events(connection, 0.0, WALL_S)
    assert happened(server.connections.take_effects()) == ["link.refused"]


@pytest.mark.slow
def test_the_door_hears_of_the_end_of_each_handshake(server: Server) -> None:
    for number in range(300):  # more than may be under way
        server.accept(token="another", now=float(number))
        server.accept(f"n{number}", now=float(number))
    assert server.admission.refused == {}


def test_a_second_connection_of_a_peer_that_lives_is_refused(server: Server) -> None:
    first, _, _ = server.accept()
    second, _, effects = server.accept(link=b"2" * 16)
    assert hung(effects) == [second]
    assert told(effects, roles.ROUTER) == []
    assert server.connections.open == {1: first}
    assert second.protocol.ended is not None
    assert second.protocol.ended.code == "duplicate"


def test_a_second_connection_takes_the_place_of_one_that_is_silent(server: Server) -> None:
    first, _, _ = server.accept()
    second, _, effects = server.accept(now=0.9, link=b"2" * 16)
    assert hung(effects) == [first]
    down, up = told(effects, roles.ROUTER)
    assert isinstance(down, link.Down)
    assert isinstance(up, link.Up)
    assert (down.connection, down.reason, up.connection) == (1, "duplicate", 2)
    assert server.connections.open == {2: second}


def test_a_peer_that_beats_seldom_keeps_its_connection_between_two_beats(server: Server) -> None:
    first, _, _ = server.accept()
    first.protocol.heartbeat.receive(Beat(1, 1, interval_ms=1_000), 0.0, 0)
    second, _, effects = server.accept(now=0.9, link=b"2" * 16)
    assert hung(effects) == [second]


def test_a_peer_has_one_further_connection_of_each_number(server: Server) -> None:
    server.accept()
    former, _, _ = server.accept(connection=1)
    for _ in range(20):
        newest, _, effects = server.accept(connection=1)
        assert hung(effects) == [former]
        former = newest
    assert len(server.connections.all) == 2
    assert list(server.forwarder.peers["a"].bulk.values()) == [newest.protocol.send_queue]


def test_a_further_connection_carries_bulk_and_is_not_told(server: Server) -> None:
    server.accept()
    further, _, effects = server.accept(connection=1)
    assert effects == []
    assert list(server.forwarder.peers["a"].bulk.values()) == [further.protocol.send_queue]


def test_the_side_that_dials_has_its_further_connections_too(server: Server) -> None:
    dialer, found = Dialer(connections=2, random=Random(1)), []
    for slot in (0, 1):
        near = End("b", is_dialer=True, says=hello("b", connection=slot, link=b"1" * 16))
        connection = Connection(near.protocol, address="192.0.2.1:5", dialer=dialer, slot=slot)
        server.connections.add(connection)
        # Who listens says HELLO before it has heard which connection this is.
        Pair(near, End("a", is_dialer=False, says=hello("a", link=bytes([slot]) * 16))).turn()
        server.connections.handle_events(connection, 0.0, WALL_S)
        found.append(connection)
    assert list(server.forwarder.peers["a"].bulk.values()) == [found[1].protocol.send_queue]


def test_further_connections_end_with_the_first(server: Server) -> None:
    first, _, _ = server.accept()
    further, _, _ = server.accept(connection=1)
    first.protocol.socket_closed("reset", 1.0)
    server.connections.handle_events(first, 1.0, WALL_S)
    effects = server.connections.take_effects()
    assert hung(effects) == [first, further]
    assert [type(message) for message in told(effects, roles.ROUTER)] == [link.Down]
    assert server.connections.all == set()


def test_the_end_of_a_further_connection_leaves_the_link_as_it_is(server: Server) -> None:
    server.accept()
    further, _, _ = server.accept(connection=1)
    further.protocol.socket_closed("reset", 1.0)
    server.connections.handle_events(further, 1.0, WALL_S)
    assert told(server.connections.take_effects(), roles.ROUTER) == [link.BulkDown("a", 1)]
    assert server.forwarder.peers["a"].bulk == {}


def test_a_further_connection_without_a_first_is_refused(server: Server) -> None:
    stray, _, effects = server.accept(connection=1)
    assert hung(effects) == [stray]
    assert stray.protocol.ended is not None
    assert stray.protocol.ended.code == "stray"


def test_a_peer_whose_key_was_not_the_first_is_cut_off(server: Server) -> None:
    connection, _, _ = server.accept()
    server.connections.apply_known_keys({"a": keys("a").public}, 1.0)
    assert server.connections.take_effects() == []
    server.connections.apply_known_keys({"a": keys("somebody else").public}, 1.0)
    assert hung(server.connections.take_effects()) == [connection]


def test_identity_that_starts_again_hears_of_the_keys_that_it_does_not_know(server: Server) -> None:
    server.accept("a")
    server.accept("c")
    server.connections.report_to_identity({"a": keys("a").public})
    (seen,) = told(server.connections.take_effects(), roles.IDENTITY)
    assert isinstance(seen, Seen)
    assert seen.node_id == "c"


@pytest.mark.parametrize("received", range(4))
def test_a_stranger_that_hangs_up_at_any_stage_leaves_nothing_behind(server: Server, received: int) -> None:
    dialer, listener = End("a", is_dialer=True), End("b", is_dialer=False)
    server.admission.admit("192.0.2.1", 0.0)
    connection = Connection(listener.protocol, address="192.0.2.1:5")
    server.connections.add(connection)
    for _ in range(received):
        listener.take(b"".join(dialer.protocol.data_to_send()), 0.0)
        dialer.take(b"".join(listener.protocol.data_to_send()), 0.0)
        server.connections.handle_events(connection, 0.0, WALL_S)
    listener.protocol.socket_closed("reset", 0.0)
    server.connections.handle_events(connection, 0.0, WALL_S)
    assert server.connections.all == set()
    assert server.forwarder.peers == {}
    assert [effect.connection for effect in server.connections.take_effects() if isinstance(effect, CloseSocket)] == [connection]
    assert server.admission.admit("192.0.2.1", 0.0) == ""


def test_congestion_is_told_to_the_senders_of_the_line_at_each_change_and_once_to_the_operator(server: Server) -> None:
    connection, _, _ = server.accept()
    peer = connection.peer
    assert peer is not None
    for _ in range(3):
        while connection.protocol.send_queue.try_put(b"x" * 10_000, INTERACTIVE | TOPIC):
            pass
        server.connections.update_congestion(peer, 1.0)
        connection.protocol.send_queue.take()
        while connection.protocol.send_queue.take():
            pass
        server.connections.update_congestion(peer, 1.0)
    effects = server.connections.take_effects()
    assert told(effects, roles.GATEWAYS) == [link.Congested("a", True, TOPIC), link.Congested("a", False, TOPIC)] * 3
    assert told(effects, roles.TUNNEL) == []
    assert happened(effects) == ["link.congested"]


def test_a_gateway_that_appears_hears_who_is_congested(server: Server) -> None:
    connection, _, _ = server.accept()
    assert connection.peer is not None
    while connection.protocol.send_queue.try_put(b"x" * 10_000, INTERACTIVE | TOPIC):
        pass
    server.connections.update_congestion(connection.peer, 1.0)
    server.connections.take_effects()
    server.connections.sender_started("gateway:2")
    assert told(server.connections.take_effects(), "gateway:2") == [link.Congested("a", True, TOPIC)]


def test_each_second_has_figures_of_each_peer(server: Server) -> None:
    server.accept("a")
    server.accept("c")
    server.connections.on_second(1.0, WALL_S)
    figures = told(server.connections.take_effects(), roles.ROUTER)
    assert [message.peer for message in figures if isinstance(message, link.Measured)] == ["a", "c"]


def test_first_figures_have_the_round_trip_of_the_handshake(server: Server) -> None:
    connection, _, _ = server.accept()
    connection.protocol.handshake.rtt_s = 0.08
    server.connections.on_second(0.1, WALL_S)
    (figures,) = told(server.connections.take_effects(), roles.ROUTER)
    assert isinstance(figures, link.Measured)
    assert figures.rtt_ms == pytest.approx(80.0)


def test_frames_that_no_honest_node_sends_are_told_once_a_minute(server: Server) -> None:
    names: list[str] = []
    for second in range(70):
        server.forwarder.suspects[("a", "forged")] = 5
        server.connections.on_second(float(second), WALL_S)
        names += happened(server.connections.take_effects())
    assert names == ["link.frames_refused"] * 2


def test_a_node_that_stops_tells_everybody_and_takes_nobody_new(server: Server) -> None:
    first, end, _ = server.accept()
    server.connections.end_all("draining", "b stops", 1.0)
    (hang,) = [effect for effect in server.connections.take_effects() if isinstance(effect, CloseSocket)]
    assert hang.connection is first
    end.take(b"".join(hang.last_frames), 1.0)
    assert end.protocol.ended is not None
    assert end.protocol.ended.code == "draining"
    late, _, effects = server.accept("c")
    assert hung(effects) == [late]


@pytest.mark.parametrize(("renewed_key", "days"), [("a", 2), ("another", 1)])
def test_link_ends_ten_minutes_after_the_last_certificate_of_its_key(server: Server, renewed_key: str, days: int) -> None:
    connection, _, _ = server.accept(has_authority=True)
    server.forwarder.hops["a"] = Hop("a", "link:server", 1.0, 1, keys(renewed_key).public, b"", 1, expires_at=WALL_S + 2 * DAY_S)
    server.connections.on_second(0.0, WALL_S + days * DAY_S + 599)
    assert hung(server.connections.take_effects()) == []
    server.connections.on_second(0.0, WALL_S + days * DAY_S + 601)
    assert hung(server.connections.take_effects()) == [connection]


def test_open_link_expires_by_the_time_that_the_trust_names(server: Server) -> None:
    connection, _, _ = server.accept(has_authority=True)
    server.connections.expiry_time = lambda node_id, wall_s: WALL_S + 2 * DAY_S
    server.connections.on_second(0.0, 30.0)
    assert hung(server.connections.take_effects()) == [connection]


@pytest.mark.parametrize(("peers", "late_s", "silence_s"), [(11, 0.1, 10.0), (11, 0.01, 1.0), (10, 5.0, 1.0)])
def test_hub_that_lags_asks_for_a_longer_timeout_for_a_minute(peers: int, late_s: float, silence_s: float) -> None:
    server = Server()
    heartbeats = [server.accept(f"d{number}")[0].protocol.heartbeat for number in range(peers)]
    for now, late, wanted_s in ((1.0, late_s, silence_s), (60.0, 0.0, silence_s), (61.0, 0.0, 1.0)):
        server.connections.note_lag(late, now)
        assert {heartbeat.agreed[1] for heartbeat in heartbeats} == {wanted_s} == {server.connections.silence_s}


@pytest.mark.parametrize(("now", "refusal"), [(59.0, ""), (60.0, "too_often")])
def test_nodes_that_return_after_a_start_do_not_use_up_the_rate(now: float, refusal: str) -> None:
    server = Server()
    server.admission.apply_settings(per_s=5, networks=())
    for number in range(10):
        server.accept(f"d{number}", now=now)
    assert server.admission.admit("192.0.2.1", now) == refusal
