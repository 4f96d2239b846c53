"""The server's list of nodes, and its relay."""

import pytest

from majula.errors import Conflict, LimitReached, ProtocolError
from majula.identity.settings import IdentitySettings
from majula.signaling.protocol import Lookup, Nodes, Packets, Report, Sighting, Welcome, decode, encode
from majula.signaling.registry import Registration, Registry
from majula.signaling.settings import SignalingSettings


def server(**settings):
    identity = IdentitySettings(node_id="s", data_dir="")
    return Registry(SignalingSettings(identity=identity, http_port=1, udp_port=2, **settings), b"secret")


class Node(Registration):
    def __init__(self, registry, name, key=b"key", issued_at=0.0):
        super().__init__(name, key, "192.0.2.1:9", self._take, 0.0, issued_at=issued_at)
        self.registry, self.got, self.is_full = registry, [], False
        self.replaced = registry.register(self)

    def _take(self, data):
        if not self.is_full:
            self.got.append(decode(data))
        return not self.is_full

    def says(self, message, now=0.0):
        return self.registry.receive(self, encode(message), now)


@pytest.fixture
def registry():
    return server()


def test_a51_packets_arrive_under_the_proven_name_of_their_sender(registry):
    a, b = Node(registry, "a"), Node(registry, "b")
    a.says(Packets("b", [b"12", b"3"]))
    assert (b.got, a.relayed_bytes) == ([Packets("a", [b"12", b"3"])], 3)


@pytest.mark.parametrize("receiver", ["ghost", "192.0.2.1:9"])
def test_a51_packets_to_an_unknown_node_or_an_address_are_answered_once_and_counted(registry, receiver):
    a = Node(registry, "a")
    for _ in range(3):
        a.says(Packets(receiver, [b"x"]))
    assert (a.got, registry.counts["no_receiver_total"]) == ([Nodes((receiver,), False)], 3)


@pytest.mark.parametrize(
    "data", [b"", b"\xc1", encode(Welcome(1, 1)), encode(Nodes(("b",), True)), encode(Packets("a", [bytes(4097)]))], ids=range(5)
)
def test_malformed_and_oversized_messages_and_those_of_a_server_are_refused(registry, data):
    with pytest.raises(ProtocolError):
        registry.receive(Node(registry, "a"), data, 0.0)


def test_end_of_a_replaced_connection_leaves_its_node_online(registry):
    first, second = Node(registry, "a"), Node(registry, "a")
    assert second.replaced is first and not registry.disconnected(first, 1.0)
    assert registry.online == {"a": second}


def test_a49_id_belongs_to_its_key_until_the_node_is_forgotten(registry):
    registry.disconnected(Node(registry, "a"), 10.0)
    registry.forget_offline(609.0)
    with pytest.raises(Conflict):
        Node(registry, "a", b"other")
    registry.forget_offline(610.0)
    assert Node(registry, "a", b"other") is registry.online["a"]


def test_later_certificate_takes_the_id_at_once_and_keeps_it(registry):
    former = Node(registry, "a", issued_at=1.0)
    assert Node(registry, "a", b"other", issued_at=2.0).replaced is former
    with pytest.raises(Conflict):
        Node(registry, "a", issued_at=1.0)


def test_full_queue_drops_and_counts_for_that_receiver_only(registry):
    a, b, c = (Node(registry, name) for name in "abc")
    b.is_full = True
    for name in "bc":
        a.says(Packets(name, [b"x"]))
    assert (len(c.got), registry.counts["dropped_total"], registry.counts["relayed_bytes_total"]) == (1, 1, 1)


def test_sender_is_slowed_to_its_rate(registry):
    a, b, now = Node(registry, "a"), Node(registry, "b"), 0.0
    for _ in range(1_000):
        now += a.says(Packets("b", [bytes(4_000)]), now)
    assert now == pytest.approx(2.0, rel=0.05)
    assert b.says(Packets("a", [bytes(4_000)]), now) == 0.0


def test_node_hears_only_of_the_nodes_that_it_has_missed(registry):
    a = Node(registry, "a")
    a.says(Lookup("b"))
    for name in "bc":
        Node(registry, name)
    registry.announce()
    assert a.got == [Nodes(("b",), False), Nodes(("b",), True)]


def test_list_of_all_nodes_is_repeated_if_it_was_dropped_and_changes_follow(registry):
    a, b = Node(registry, "a"), Node(registry, "b")
    a.says(Report(wants_all=True))
    for is_full in (True, False):
        a.is_full = is_full
        registry.announce()
    registry.disconnected(b, 1.0)
    registry.announce()
    assert a.got == [Nodes(("a", "b"), True), Nodes(("b",), False)]


def test_a53_registrations_and_lookups_leave_bounded_state():
    registry = server(max_nodes=3)
    a = Node(registry, "a")
    for number in range(2_000):
        registry.disconnected(Node(registry, f"n{number}"), 0.0)
        a.says(Lookup(f"n{number}"))
    assert (len(registry.offline), len(a.awaited)) == (2, 256)
    for name in "bc":
        Node(registry, name)
    with pytest.raises(LimitReached, match="max_nodes"):
        Node(registry, "d")


def test_a53_attempts_are_limited_by_address_and_ipv6_network():
    registry = server(attempts_per_minute=60)
    assert sum(registry.may_attempt(f"2001:db8::{number:x}", 0.0) for number in range(1_000)) == 60
    assert registry.may_attempt("192.0.2.1", 0.0)
    assert sum(registry.may_attempt("2001:db8::1", 5.0) for _ in range(10)) == 5


def test_only_nodes_that_return_to_their_channel_reach_the_public_node_by_its_relay(registry):
    new, old, got = Node(registry, "new"), Node(registry, "old"), []
    new.may_reach_own = True
    new.says(Lookup("vps"))
    registry.register_own(Registration("vps", b"own", "", lambda data: not got.append(decode(data)), 0.0))
    for node in (new, old):
        node.says(Packets("vps", [b"x"]))
    assert got == [Packets("new", [b"x"])] and "vps" not in registry.online
    assert (new.got, old.got) == ([Nodes(("vps",), False), Nodes(("vps",), True)], [Nodes(("vps",), False)])


@pytest.mark.parametrize(
    ("asked", "now", "is_confirmed"),
    [
        (Sighting("b", b"key", "203.0.113.7"), 0, True),
        (Sighting("b", b"key", "203.0.113.7"), 3_600, True),
        (Sighting("b", b"key", "203.0.113.7"), 7_200, False),
        (Sighting("b", b"key", "203.0.113.8", is_confirmed=True), 0, False),
        (Sighting("b", b"another key", "203.0.113.7"), 0, False),
        (Sighting("a", b"key", "203.0.113.7"), 0, False),
        (Sighting("ghost", b"key", "203.0.113.7"), 0, False),
    ],
)
def test_server_confirms_only_the_host_at_which_a_node_has_lately_received_its_stamp(registry, asked, now, is_confirmed):
    a, b = Node(registry, "a"), Node(registry, "b")
    b.says(Report(public="203.0.113.8:1", stamp=registry.stamp("203.0.113.7", 0)))
    a.says(asked, now)
    assert a.got == [Sighting(asked.node, asked.key, asked.host, is_confirmed)]
