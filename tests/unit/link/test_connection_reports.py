"""What the router, other roles and operators learn about the connections of a link."""

from __future__ import annotations

import pytest

from majula import roles
from majula.identity.verdicts import DUPLICATE_KEY, KEY_REMOVED
from majula.link.connection import Connection
from majula.link.send_queue import first_line
from majula.messages import link
from majula.wire.frames import encode_frame
from majula.wire.mesh import BULK, INTERACTIVE, TOPIC, Beat, RefusedLink, Returned, Routing, Trace

from .pair import WALL_S, End, Pair, hello, keys
from .server import Server, new_dialer, quieten, told


@pytest.fixture
def server() -> Server:
    return Server()


def measured(server: Server, now: float = 0.0) -> list[link.Measured]:
    server.connections.on_second(now, WALL_S)
    return server.told(link.Measured)


def congest(server: Server, connection: Connection, flags: int = INTERACTIVE | TOPIC, sender: str = "gateway:1") -> None:
    while connection.protocol.send_queue.try_put(bytes(100_000), flags, first_line(sender)):
        pass
    server.connections.update_congestion(connection.peer, 0.0)


def begin_handshake(server: Server, *, is_dialed: bool = False) -> tuple[Connection, End]:
    near = End("b", is_dialer=is_dialed)
    connection = Connection(near.protocol, address="192.0.2.1:5", dialer=new_dialer() if is_dialed else None)
    server.connections.add(connection)
    return connection, near


# --- frames


def test_router_gets_the_frames_of_a_peers_router_with_the_number_of_the_link(server: Server) -> None:
    server.connect()
    further, _ = server.connect(connection=1)
    server.receive(further, encode_frame(Routing(), b"news"))
    assert server.told(link.Received) == [link.Received("a", 1, b"news")]


def test_trace_is_stamped_with_the_wall_clock_in_milliseconds(server: Server) -> None:
    connection, _ = server.connect()
    server.receive(connection, encode_frame(Trace(7, 3, "b", "a", True, ())))
    assert server.forwarder.deliveries == {roles.ROUTER: [encode_frame(Trace(7, 3, "b", "a", True, (("b", 1e3 * WALL_S),)))]}


def test_returned_frame_goes_to_the_forwarder(server: Server) -> None:
    connection, _ = server.connect()
    server.receive(connection, encode_frame(Returned(3, "b"), b"no FORWARD"))
    assert sum(server.forwarder.dropped.values()) == 1


@pytest.mark.parametrize("header", [Routing(), Trace(7, 3, "b", "a", True, ()), Returned(3, "b")])
def test_frames_that_come_with_the_handshake_of_a_refused_connection_are_ignored(server: Server, header) -> None:
    server.connections.is_draining = True
    connection, near = begin_handshake(server)
    far = End("a", is_dialer=True)
    Pair(far, near).turn()
    server.receive(connection, encode_frame(header))
    assert (server.told(link.Received), server.forwarder.deliveries, server.forwarder.dropped) == ([], {}, {})


# --- up and down


@pytest.mark.parametrize(("kind", "way"), [("server", "direct"), ("signaling", "relayed")])
def test_link_through_the_signaling_server_begins_as_relayed(kind: str, way: str) -> None:
    server = Server(type=kind)
    server.connect()
    assert [up.way for up in server.told(link.Up)] == [way]


def test_clock_offset_comes_from_the_hello_until_a_heartbeat_has_measured_it(server: Server) -> None:
    wall_ms = round(1e3 * WALL_S)
    connection, _ = server.connect(clock_ms=wall_ms + 500)
    server.receive(connection, encode_frame(Beat(1, 1, clock_ms=wall_ms + 200)))
    server.connections.report_to_router(WALL_S)
    assert [up.clock_offset_ms for up in server.told(link.Up)] == [500, 200]


def test_identity_is_not_told_of_a_key_that_the_handshake_knew(server: Server) -> None:
    near = End("b", is_dialer=False, known={"a": keys("a").public})
    far = End("a", is_dialer=True)
    connection = Connection(near.protocol, address="192.0.2.1:5")
    server.connections.add(connection)
    Pair(far, near).turn()
    server.connections.handle_events(connection, 0.0, WALL_S)
    server.connections.report_to_identity({})
    assert server.told(link.Seen, roles.IDENTITY) == []


def test_event_of_an_ended_link_has_the_reason_and_the_silence(server: Server) -> None:
    connection, _ = server.connect()
    server.connections.end(connection, "disconnected", "", 0.25)
    fields = {"peer": "a", "channel": "server", "address": "192.0.2.1:5", "reason": "disconnected", "silent_s": 0.25}
    assert server.events("link.down") == [fields]


def test_events_of_a_stall_say_for_how_long_the_peer_was_silent(server: Server) -> None:
    connection, _ = server.connect(now=0.5)
    server.stall(connection)
    assert server.events("link.stalled") == [{"peer": "a", "channel": "server"}]
    server.receive(connection, encode_frame(Beat(1, 1)), 4.0)
    assert server.events("link.resumed") == [{"peer": "a", "channel": "server", "silent_s": 3.5}]


def test_stall_of_a_further_connection_is_not_reported(server: Server) -> None:
    server.connect()
    further, _ = server.connect(connection=1)
    server.stall(further)
    assert server.told(link.Stalled) == []


def test_restarted_router_hears_of_no_stall_on_a_healthy_link(server: Server) -> None:
    server.connect()
    server.connections.report_to_router(WALL_S)
    assert server.told(link.Stalled) == []


@pytest.mark.parametrize("role", roles.WITH_STREAMS)
def test_roles_with_streams_learn_that_a_peer_has_removed_this_node(server: Server, role: str) -> None:
    connection, _ = server.connect()
    server.receive(connection, encode_frame(RefusedLink(KEY_REMOVED)))
    assert server.told(link.Expelled, role) == [link.Expelled("a")]


def test_node_is_not_expelled_by_another_reason_or_by_removing_its_peer(server: Server) -> None:
    draining, _ = server.connect("a")
    server.receive(draining, encode_frame(RefusedLink("draining")))
    removed, _ = server.connect("c")
    server.connections.end(removed, KEY_REMOVED, "", 0.0)
    assert server.told(link.Expelled, roles.TUNNEL) == []


def test_stranger_cannot_expel_this_node(server: Server) -> None:
    connection, near = begin_handshake(server)
    near.take(encode_frame(hello("a")) + encode_frame(RefusedLink(KEY_REMOVED)), 0.0)
    server.connections.handle_events(connection, 0.0, WALL_S)
    assert server.told(link.Expelled, roles.TUNNEL) == []


# --- refusals


@pytest.mark.parametrize(("is_dialed", "reasons"), [(False, []), (True, ["closed"])])
def test_hang_up_in_the_handshake_is_reported_only_if_this_node_has_dialed(server: Server, is_dialed: bool, reasons) -> None:
    connection, _ = begin_handshake(server, is_dialed=is_dialed)
    connection.protocol.socket_closed("reset", 0.0)
    server.connections.handle_events(connection, 0.0, WALL_S)
    assert [fields["reason"] for fields in server.events("link.refused")] == reasons
    assert server.connections.counts["refused"] == 1


def test_each_reason_of_a_dialed_peer_is_reported(server: Server) -> None:
    for code in ("version", "same_id"):
        connection, near = begin_handshake(server, is_dialed=True)
        near.take(encode_frame(RefusedLink(code)), 0.0)
        server.connections.handle_events(connection, 0.0, WALL_S)
    assert [(fields["reason"], fields["by"]) for fields in server.events("link.refused")] == [
        ("version", "peer"),
        ("same_id", "peer"),
    ]


def test_each_own_reason_to_refuse_an_address_is_reported(server: Server) -> None:
    server.connect(connection=1)
    server.connect()
    server.connect(link=b"2" * 16)
    refusals = [(fields["peer"], fields["reason"], fields["by"]) for fields in server.events("link.refused")]
    assert refusals == [("a", "stray", "b"), ("a", "duplicate", "b")]


def test_connection_that_opens_during_a_drain_counts_as_no_refusal(server: Server) -> None:
    server.connections.is_draining = True
    server.connect()
    assert server.connections.counts == {"opened": 0, "refused": 0}


def test_node_that_refuses_a_copy_does_not_take_itself_for_one(server: Server) -> None:
    connection, _ = begin_handshake(server)
    server.connections.end(connection, DUPLICATE_KEY, "", 0.0)
    assert server.told(link.Duplicated) == []


# --- congestion


def test_senders_stop_waiting_for_a_peer_that_is_gone(server: Server) -> None:
    connection, _ = server.connect()
    congest(server, connection)
    server.connections.end(connection, "closed", "", 0.0)
    assert [message.is_congested for message in server.told(link.Congested, roles.GATEWAYS)] == [True, False]


def test_started_role_hears_only_of_its_own_lines(server: Server) -> None:
    connection, _ = server.connect()
    congest(server, connection)
    congest(server, connection, BULK, roles.TUNNEL)
    server.connections.take_effects()
    server.connections.sender_started(roles.TUNNEL)
    assert server.told(link.Congested, roles.TUNNEL) == [link.Congested("a", True, BULK)]


def test_lasting_congestion_is_reported_only_at_its_beginning(server: Server) -> None:
    connection, _ = server.connect()
    congest(server, connection)
    server.connections.take_effects()
    server.connections.update_congestion(connection.peer, 100.0)
    assert server.connections.take_effects() == []


def test_figures_name_the_congested_peer(server: Server) -> None:
    server.connect("a")
    congest(server, server.connect("c")[0])
    assert [figures.is_congested for figures in measured(server)] == [False, True]
    assert server.connections.statistics()["slow_peer_names"] == "c"


# --- measurements


def test_telemetry_gets_the_same_figures_as_the_router(server: Server) -> None:
    server.accept()
    server.connections.on_second(0.0, WALL_S)
    effects = server.connections.take_effects()
    assert told(effects, roles.TELEMETRY) == told(effects, roles.ROUTER) != []


def test_figures_add_up_the_connections_of_one_peer(server: Server) -> None:
    first, _ = server.connect()
    further, _ = server.connect(connection=1)
    server.connect("c")
    first.protocol.send_queue.try_put(bytes(10), INTERACTIVE)
    further.protocol.send_queue.try_put(bytes(20), BULK)
    figures, _ = measured(server)
    assert (figures.queue_bytes, figures.queue_frames) == (30, 2)
    assert figures.received_bytes == first.protocol.received_bytes + further.protocol.received_bytes


@pytest.mark.parametrize(("metered_ms", "times_s"), [(0, (0.33, 1.0)), (50_000, (50.0, 60.0))])
def test_figures_of_a_quiet_link_have_its_long_times_only_if_it_is_metered(server: Server, metered_ms: int, times_s) -> None:
    connection, _ = server.connect()
    quieten(connection, 10.0)
    server.receive(connection, encode_frame(Beat(2, 1, is_idle=True, metered_ms=metered_ms)), 10.0)
    assert [(figures.heartbeat_s, figures.dead_after_s) for figures in measured(server, 10.0)] == [times_s]


def test_loss_of_the_transport_replaces_that_of_the_heartbeats(server: Server) -> None:
    connection, _ = server.connect()
    connection.loss = 0.25
    measured(server)
    connection.loss = 0.5
    assert [(figures.loss, figures.least_loss) for figures in measured(server)] == [(0.5, 0.25)]


def test_link_is_limited_by_loss_for_a_while_if_any_of_its_connections_is(server: Server) -> None:
    server.connect()
    further, _ = server.connect(connection=1)
    further.protocol.report_loss_limit(0.0)
    further.protocol.receiving_limited_until = 30.0
    figures = [measured(server, now)[0] for now in (1.0, 20.0, 40.0)]
    limits = [(second.is_sending_limited, second.is_receiving_limited) for second in figures]
    assert limits == [(True, True), (False, True), (False, False)]


@pytest.mark.parametrize(("rtt_s", "rtt_ms"), [(0.0, 0.5), (0.02, 20.0)])
def test_measured_round_trip_is_never_zero(server: Server, rtt_s: float, rtt_ms: float) -> None:
    connection, _ = server.connect(now=1.0)
    server.receive(connection, encode_frame(Beat(1, 1, echo=1_000_000)), 1.0 + rtt_s)
    assert measured(server)[0].rtt_ms == pytest.approx(rtt_ms)


@pytest.mark.parametrize(("reports_traffic", "reports"), [(True, [link.SentTo(("c",))]), (False, [])])
def test_destinations_of_traffic_are_reported_once_if_the_settings_ask_for_that(reports_traffic: bool, reports) -> None:
    server = Server(reports_traffic=reports_traffic)
    server.forwarder.sent_to.add("c")
    server.connections.on_second(0.0, WALL_S)
    server.connections.on_second(1.0, WALL_S)
    assert server.told(link.SentTo) == reports


def test_suspicious_frames_are_not_reported_again(server: Server) -> None:
    server.forwarder.suspects[("a", "forged")] = 5
    server.connections.on_second(0.0, WALL_S)
    server.connections.on_second(100.0, WALL_S)
    assert server.events("link.frames_refused") == [{"peer": "a", "channel": "server", "reason": "forged", "count": 5}]


def test_statistics_count_peers_connections_and_waiting_frames(server: Server) -> None:
    server.connect("c")
    server.connect("a")
    further, _ = server.connect("a", connection=1)
    further.protocol.send_queue.try_put(bytes(20), BULK)
    server.forwarder.count_drop("full")
    assert server.connections.statistics() == {
        "peers": 2,
        "connections": 3,
        "peer_names": "a c",
        "slow_peer_names": "",
        "forwarded_total": 0,
        "delivered_total": 0,
        "queue_bytes": 20,
        "queue_frames": 1,
        "opened_total": 2,
        "refused_total": 0,
        "dropped_full_total": 1,
    }
