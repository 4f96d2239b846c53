"""Which of two connections to one node stays, and what its dialer and its heartbeats learn."""

from __future__ import annotations

from math import inf

import pytest

from majula.identity.verdicts import KEY_REMOVED, Rejected
from majula.link.connection import Connection
from majula.link.dialing import SPARE
from majula.link.effects import Write
from majula.link.heartbeat import REST_S, STALL_S
from majula.messages import link
from majula.routing.forwarding import Hop
from majula.wire.frames import encode_frame
from majula.wire.mesh import BULK, RefusedLink

from .pair import WALL_S, End, Pair, hello, keys
from .server import Server, end_code, hung, new_dialer, quieten

OTHER_LINK = b"2" * 16


@pytest.fixture
def server() -> Server:
    return Server()


def reach(server: Server, *, boot_epoch: int, key_of: str = "a") -> None:
    """Put `a` into the forwarding table, behind another node."""
    server.forwarder.hops["a"] = Hop("c", "link:other", 1.0, 2, keys(key_of).public, b"", boot_epoch)


# --- both ends dial


@pytest.mark.parametrize(
    ("peer", "is_first_dialed", "is_second_dialed", "codes"),
    [
        ("a", True, False, ["duplicate", ""]),
        ("a", False, True, ["", "duplicate"]),
        ("c", True, False, ["", "duplicate"]),
        ("c", False, True, ["duplicate", ""]),
        ("c", False, False, ["duplicate", ""]),
    ],
)
def test_through_the_signaling_server_the_dial_of_the_smaller_id_wins_or_else_the_newer(
    peer: str, is_first_dialed: bool, is_second_dialed: bool, codes: list[str]
) -> None:
    server = Server(type="signaling")
    first, _ = server.connect(peer, dialer=new_dialer() if is_first_dialed else None)
    second, _ = server.connect(peer, dialer=new_dialer() if is_second_dialed else None, link=OTHER_LINK)
    assert [end_code(first), end_code(second)] == codes


def test_further_connection_through_the_signaling_server_replaces_nothing() -> None:
    server = Server(type="signaling")
    first, _ = server.connect()
    further, _ = server.connect(connection=1)
    assert [end_code(first), end_code(further)] == ["", ""]


@pytest.mark.parametrize("kind", ["server", "signaling"])
def test_of_two_starts_whose_handshakes_overlap_the_first_stays(kind: str) -> None:
    server = Server(type=kind)
    near = End("b", is_dialer=False)
    far = End("a", is_dialer=True, says=hello("a", boot_epoch=2))
    second = Connection(near.protocol, address="192.0.2.2:5")
    server.connections.add(second)
    Pair(far, near).turn()
    first, _ = server.connect()
    server.connections.handle_events(second, 0.0, WALL_S)
    assert [end_code(first), end_code(second)] == ["", "duplicate"]


def test_refused_duplicate_wakes_the_quiet_connection(server: Server) -> None:
    first, _ = server.connect()
    quieten(first, 10.0)
    server.connect(link=OTHER_LINK, now=10.0)
    assert not first.protocol.heartbeat.is_quiet


def test_redial_of_an_older_node_replaces_its_connection_without_a_probe(server: Server) -> None:
    first, _ = server.connect(capabilities=("forward.1",))
    second, _ = server.connect(capabilities=("forward.1",), link=b"l" * 8 + b"2" * 8)
    assert (end_code(first), server.connections.open) == ("duplicate", {2: second})


def test_own_redial_replaces_the_connection_without_a_probe(server: Server) -> None:
    first, _ = server.connect(dialer=new_dialer())
    second, _ = server.connect(dialer=new_dialer())
    assert (end_code(first), server.connections.open) == ("duplicate", {2: second})


# --- held handshakes


def test_probe_of_the_holder_is_written_at_once(server: Server) -> None:
    holder, _ = server.connect()
    server.connections.take_effects()
    server.connect(boot_epoch=2)
    assert server.connections.take_effects() == [Write(holder)]


def test_admitted_claimant_is_written_at_once(server: Server) -> None:
    reach(server, boot_epoch=2)
    claimant, _ = server.connect()
    (claim,) = server.told(link.NodeKeyClaim)
    server.connections.verdict(link.Verdict(claim.number, False), 0.0, WALL_S)
    assert Write(claimant) in server.connections.take_effects()


def test_socket_of_a_refused_claimant_is_closed_at_once(server: Server) -> None:
    reach(server, boot_epoch=2)
    claimant, _ = server.connect()
    (claim,) = server.told(link.NodeKeyClaim)
    server.connections.verdict(link.Verdict(claim.number, True), 0.0, WALL_S)
    assert hung(server.connections.take_effects()) == [claimant]


def test_each_claim_has_a_number_of_its_own(server: Server) -> None:
    reach(server, boot_epoch=3)
    server.connect(boot_epoch=1)
    server.connect(boot_epoch=2)
    assert server.told(link.NodeKeyClaim) == [link.NodeKeyClaim(1, "a", 1), link.NodeKeyClaim(2, "a", 2)]


def test_earliest_claim_sets_the_deadline(server: Server) -> None:
    for name, now in (("a", 0.0), ("c", 1.0)):
        server.connect(name, now=now)
        server.connect(name, boot_epoch=2, now=now)
    assert server.connections.claims_deadline() == pytest.approx(1.5)


def test_claim_ends_with_its_connection(server: Server) -> None:
    server.connect()
    claimant, _ = server.connect(boot_epoch=2)
    server.connections.end(claimant, "closed", "", 0.0)
    assert server.connections.claims_deadline() == inf


def test_restarted_router_is_not_asked_about_a_holder_that_only_this_link_knows(server: Server) -> None:
    server.connect()
    server.connect(boot_epoch=2)
    server.connections.report_to_router(WALL_S)
    assert server.told(link.NodeKeyClaim) == []


@pytest.mark.parametrize(("boot_epoch", "key_of"), [(1, "a"), (2, "predecessor")])
def test_node_is_not_held_if_the_mesh_reaches_the_same_start_or_another_key(server: Server, boot_epoch: int, key_of: str) -> None:
    reach(server, boot_epoch=boot_epoch, key_of=key_of)
    connection, _ = server.connect()
    assert server.connections.open == {1: connection}


def test_start_that_is_connected_is_not_held_while_the_table_names_the_former_one(server: Server) -> None:
    server.connect(boot_epoch=2)
    reach(server, boot_epoch=1)
    second, _ = server.connect(boot_epoch=2, link=OTHER_LINK)
    assert end_code(second) == "duplicate"


def test_router_is_asked_too_if_this_link_has_the_holder(server: Server) -> None:
    server.connect()
    reach(server, boot_epoch=1)
    server.connect(boot_epoch=2)
    assert server.told(link.NodeKeyClaim) == [link.NodeKeyClaim(1, "a", 2)]


def test_further_connection_is_never_held(server: Server) -> None:
    reach(server, boot_epoch=2)
    further, _ = server.connect(connection=1)
    assert end_code(further) == "stray"


# --- dialers and spares


@pytest.mark.parametrize(("kind", "slots"), [("client", [SPARE]), ("signaling", [])])
def test_stall_makes_the_dialer_try_a_spare_except_through_the_signaling_server(kind: str, slots: list[int]) -> None:
    server = Server(type=kind)
    dialer = new_dialer()
    connection, _ = server.connect(dialer=dialer)
    server.stall(connection)
    assert dialer.due(3.0) == slots


def test_spare_from_another_local_address_stays_a_spare_if_the_first_connection_has_recovered(server: Server) -> None:
    dialer = new_dialer()
    first, _ = server.connect(dialer=dialer)
    assert server.connections.slot_of_spare(dialer, "10.0.0.2", 0.0) == SPARE
    assert end_code(first) == ""


def test_spare_whose_first_connection_has_ended_is_the_only_redial(server: Server) -> None:
    other, _ = server.connect("c", dialer=new_dialer())
    dialer = new_dialer()
    dialer.failed(0, "silent", "", 0.0)
    assert server.connections.slot_of_spare(dialer, "10.0.0.1", 0.0) == 0
    assert (dialer.due(60.0), end_code(other)) == ([], "")


def test_admitted_spare_is_the_first_connection_of_its_dialer(server: Server) -> None:
    dialer = new_dialer()
    server.connect(dialer=dialer)
    server.connect(dialer=dialer, slot=SPARE)
    assert (dialer.state(), dialer.due(60.0)) == ("connected", [])


def test_spare_prolongs_the_stall_of_each_connection_of_its_link_and_of_no_other(server: Server) -> None:
    connections = [server.connect()[0], server.connect(connection=1)[0], server.connect("c")[0]]
    for connection in connections:
        server.stall(connection)
    spare, _ = server.connect(now=STALL_S)
    assert end_code(spare) == "still_open"
    for connection in connections:
        server.connections.on_timer(connection, STALL_S + 5, WALL_S)
    assert [end_code(connection) for connection in connections] == ["", "", "silent"]


def test_dialer_counts_an_end_as_a_refusal_unless_this_side_has_ended_an_open_connection(server: Server) -> None:
    dialers = [new_dialer(), new_dialer(), new_dialer()]
    ended_here, _ = server.connect("a", dialer=dialers[0])
    server.connections.end(ended_here, "silent", "no answer", 0.0)
    ended_there, _ = server.connect("c", dialer=dialers[1])
    server.receive(ended_there, encode_frame(RefusedLink("draining")))
    server.connect("d", dialer=dialers[2], key=b"short")
    assert [dialer.state() for dialer in dialers] == ["waiting", "refused", "refused"]
    assert dialers[0].reason == "silent: no answer"


# --- requests of other actors


def test_connection_is_found_only_by_its_own_peer_and_number(server: Server) -> None:
    connection, _ = server.connect()
    assert [server.connections.find(*name) for name in (("a", 1), ("c", 1), ("a", 2))] == [connection, None, None]


def test_requests_about_an_ended_connection_are_ignored(server: Server) -> None:
    server.connections.check(link.Check("a", 1), 0.0)
    server.connections.rest(link.Rest("a", 1, True), 0.0)
    assert server.connections.take_effects() == []


def test_check_that_is_not_urgent_wakes_a_connection_and_leaves_the_peer_its_whole_time(server: Server) -> None:
    connection, _ = server.connect()
    quieten(connection, 10.0)
    server.connections.check(link.Check("a", 1), 11.0)
    assert connection.protocol.heartbeat.overdue_s(11.5) == pytest.approx(0.5)


def test_router_lets_a_connection_rest(server: Server) -> None:
    connection, _ = server.connect()
    server.connections.rest(link.Rest("a", 1, True), 0.0)
    assert connection.protocol.heartbeat.beat(0.0, 0).rest_ms == 1e3 * REST_S


def test_traffic_on_a_further_connection_wakes_the_first(server: Server) -> None:
    first, _ = server.connect()
    further, _ = server.connect(connection=1)
    quieten(first, 10.0)
    further.protocol.heartbeat.beat(10.0, 0)
    further.protocol.send_queue.try_put(b"frame", BULK)
    assert server.connections.before_write(further, 10.0)
    assert not first.protocol.heartbeat.is_quiet


def test_further_connection_forwards_as_the_same_source_as_the_first(server: Server) -> None:
    first, _ = server.connect()
    further, _ = server.connect(connection=1)
    assert further.source is first.source is not None


def test_ended_connection_forwards_nothing_more(server: Server) -> None:
    connection, _ = server.connect()
    server.connections.end(connection, "closed", "", 0.0)
    assert (connection.peer, connection.source, server.forwarder.peers) == (None, None, {})


def test_removal_ends_only_the_connections_of_the_proven_peer(server: Server) -> None:
    removed, _ = server.connect("a")
    trusted, _ = server.connect("c")
    near = End("b", is_dialer=False)
    unproven = Connection(near.protocol, address="192.0.2.2:5")
    server.connections.add(unproven)
    near.take(encode_frame(hello("a")), 0.0)
    server.connections.end_refused(lambda node_id, key: Rejected(KEY_REMOVED, "") if node_id == "a" else None, 0.0)
    assert [end_code(connection) for connection in (removed, trusted, unproven)] == [KEY_REMOVED, "", ""]
    assert (trusted.is_proven, unproven.is_proven) == (True, False)
