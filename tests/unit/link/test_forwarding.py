"""Where a FORWARD goes, and what is not believed."""

from __future__ import annotations

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from majula.link.forwarding import CACHE_ENTRIES
from majula.routing.forwarding import Hop
from majula.wire.frames import PREFIX_BYTES, FrameReader, encode_frame
from majula.wire.mesh import (
    BULK,
    CONTROL,
    INTERACTIVE,
    SEALED,
    TOPIC,
    Forward,
    ForwardHeader,
    Routing,
    decode_forward_header,
    encode_forward_header,
    forward_frame,
    read_forward,
    role_in_life,
)

from .forwarder import CALL, GATEWAY, PUBLICATION, Node, frame
from .pair import send_queue


def read(found: bytes) -> tuple[Forward, bytes]:
    _, (span,) = FrameReader(limit_bytes=1 << 30).feed(found)
    return read_forward(found, span), found[span[1] : span[2]]


def test_frame_for_one_life_of_a_gateway_reaches_that_gateway_unchanged() -> None:
    node, call = Node("b", "a"), frame("a", "b", flags=CALL, role=role_in_life("gateway:18090", 5))
    node.take("a", call)
    assert node.delivered == {"gateway:18090": [call]}


# --- at the origin


def test_a_frame_of_a_gateway_goes_unchanged_to_the_peer_that_it_is_for() -> None:
    node = Node("a", "b")
    node.take(node.gateway, frame("a", "b"))
    assert node.sent("b") == [frame("a", "b")]


def test_the_next_hop_is_the_tables() -> None:
    node = Node("a", "b", "c")
    node.route("d", "c")
    node.take(node.gateway, frame("a", "d"))
    assert node.sent("c") == [frame("a", "d")]
    assert node.sent("b") == []


def test_a_publication_whose_ways_part_goes_once_over_each_with_those_behind_it() -> None:
    node = Node("a", "b", "c")
    node.route("d", "c")
    node.route("e", "b")
    node.take(node.gateway, frame("a", "b", "c", "d", "e"))
    (to_b,), (to_c,) = node.sent("b"), node.sent("c")
    assert decode_forward_header(read(to_b)[0].rest).destinations == ("b", "e")
    assert decode_forward_header(read(to_c)[0].rest).destinations == ("c", "d")
    assert read(to_b)[1] == read(to_c)[1] == b"body"


def test_a_call_to_a_neighbour_is_not_sealed_and_one_beyond_it_is() -> None:
    node = Node("a", "b")
    node.route("b", "b")
    node.route("c", "b")
    node.take(node.gateway, frame("a", "b", flags=CALL), frame("a", "c", flags=CALL, body=b"secret"))
    near, far = node.sent("b")
    assert near == frame("a", "b", flags=CALL)
    header, body = read(far)
    assert header.flags == CALL | SEALED
    assert b"secret" not in body


@pytest.mark.parametrize(
    "wrong",
    [
        frame("b", "b"),
        frame("a", "b", sender="gateway:other"),
        frame("a", "b", sender="router"),
        frame("b", "a"),
    ],
)
def test_a_gateway_speaks_for_itself_only(wrong: bytes) -> None:
    node = Node("a", "b")
    node.take(node.gateway, wrong)
    assert node.sent("b") == []
    assert node.dropped == {"forged": 1}


def test_a_gateway_seals_nothing_itself() -> None:
    node = Node("a", "b")
    node.take(node.gateway, frame("a", "b", flags=CALL | SEALED))
    assert node.dropped == {"malformed": 1}


def test_where_no_way_leads_a_frame_is_dropped_and_counted() -> None:
    node = Node("a", "b")
    node.take(node.gateway, frame("a", "z"))
    assert node.dropped == {"no_way": 1}


def test_a_node_without_a_sealing_key_gets_nothing_in_the_open() -> None:
    node = Node("a", "b")
    node.forwarder.apply({"c": Hop("b", "link:one", 1.0, 2, b"", b"", 1)}, ())
    node.take(node.gateway, frame("a", "c", flags=CALL))
    assert node.sent("b") == []
    assert node.dropped == {"no_key": 1}


def test_a_node_whose_sealing_key_is_no_point_that_can_be_used_gets_nothing_and_ends_nobody() -> None:
    node = Node("a", "b")
    node.forwarder.apply({"c": Hop("b", "link:one", 1.0, 2, bytes(32), bytes(32), 1)}, ())
    node.take(node.gateway, frame("a", "c", flags=CALL), frame("a", "b", flags=CALL))
    assert len(node.sent("b")) == 1
    assert node.dropped == {"no_key": 1}


# --- on the way


def test_a_transit_node_passes_a_publication_on_with_one_hop_less() -> None:
    node = Node("b", "a", "c")
    node.take("a", frame("a", "c", hops=16))
    assert node.sent("c") == [frame("a", "c", hops=15)]


def test_a_transit_node_delivers_its_own_share_and_passes_the_rest_on() -> None:
    node = Node("b", "a", "c")
    node.take("a", frame("a", "b", "c"))
    assert node.delivered == {GATEWAY: [frame("a", "b", "c")]}
    assert decode_forward_header(read(node.sent("c")[0])[0].rest).destinations == ("c",)


def test_what_is_sealed_passes_unopened() -> None:
    node = Node("b", "a", "c")
    node.take("a", frame("a", "c", flags=CALL | SEALED, body=b"ciphertext"))
    header, body = read(node.sent("c")[0])
    assert (header.flags, header.hops_left, body) == (CALL | SEALED, 15, b"ciphertext")


def test_unicast_in_the_open_is_not_passed_on() -> None:
    node = Node("b", "a", "c")
    node.take("a", frame("a", "c", flags=CALL), frame("x", "c", flags=CALL))
    assert node.sent("c") == []
    assert node.dropped == {"unsealed": 2}


def test_a_frame_without_hops_ends_here() -> None:
    node = Node("b", "a", "c")
    node.take("a", frame("a", "c", hops=0))
    assert node.sent("c") == []
    assert node.dropped == {"hops": 1}


def test_a_frame_with_its_last_hop_used_up_is_delivered() -> None:
    node = Node("b", "a")
    node.take("a", frame("a", "b", hops=0))
    assert node.delivered == {GATEWAY: [frame("a", "b", hops=0)]}


def test_nothing_goes_back_to_whom_it_came_from() -> None:
    node = Node("b", "a", "c")
    node.route("d", "a")
    node.take("a", frame("x", "d"))
    assert node.sent("a") == []
    assert node.dropped == {"no_way": 1}


def test_a_call_waits_on_the_way_for_a_path_that_its_sender_has_found_sooner() -> None:
    node = Node("b", "a", "c")
    node.route("a", "a")
    node.route("d", "a")
    node.take("a", frame("a", "d", flags=INTERACTIVE | SEALED, hops=9))
    assert node.sent("a") == [] and node.dropped == {}
    node.route("d", "c")
    assert node.sent("c") == [frame("a", "d", flags=INTERACTIVE | SEALED, hops=8)]


@pytest.mark.parametrize("flags", [CALL, PUBLICATION])
def test_a_frame_takes_the_former_path_if_its_gateway_does_not_know_the_new_one_yet(flags: int) -> None:
    node = Node("a", "b")
    node.route("c", "b")
    node.route("c", "c", link="link:two")
    node.forwarder.on_second()
    node.take(node.gateway, frame("a", "c", flags=flags))
    (sent,) = node.sent("b")
    assert bool(read(sent)[0].flags & SEALED) == (flags == CALL)
    node.forwarder.on_second()
    node.take(node.gateway, frame("a", "c", flags=flags))
    assert node.sent("b") == []


def test_a_call_takes_the_former_path_if_the_new_one_leads_back_to_its_sender() -> None:
    node = Node("b", "a")
    node.route("c", "c", link="link:two")
    node.route("c", "a")
    node.take("a", frame("a", "c", flags=CALL | SEALED, hops=9))
    assert node.forwarder.to_links == {"link:two": [frame("a", "c", flags=CALL | SEALED, hops=8)]}


def test_a_call_waits_for_a_path_that_its_gateway_has_learned_before_the_link() -> None:
    node = Node("a", "b")
    node.route("c", "c", link="link:two")
    node.take(node.gateway, frame("a", "c", flags=CALL))
    node.route("c", "b")
    (sent,) = node.sent("b")
    assert read(sent)[0].flags & SEALED


def test_a_call_waits_for_a_node_of_whose_return_its_gateway_has_learned_before_the_link() -> None:
    node = Node("a", "b")
    node.take(node.gateway, frame("a", "c", flags=CALL))
    node.route("c", "b")
    (sent,) = node.sent("b")
    assert read(sent)[0].flags & SEALED


def test_a_call_for_which_no_path_comes_is_dropped_and_counted() -> None:
    node = Node("b", "a")
    node.take("a", frame("a", "d", flags=INTERACTIVE | SEALED))
    node.take(node.gateway, frame("b", "d", flags=CALL))
    for _ in range(2):
        node.forwarder.on_second()
    assert node.dropped == {"no_way": 2}


def test_other_paths_that_come_and_go_do_not_keep_a_held_call_beyond_its_time() -> None:
    node = Node("b", "a")
    node.route("a", "a")
    node.take("a", frame("a", "old", flags=INTERACTIVE | SEALED))
    node.take("a", frame("a", "found", flags=INTERACTIVE | SEALED))
    node.forwarder.on_second()
    node.take(node.gateway, frame("b", "young", flags=CALL))
    node.route("found", "found", link="link:two")

    node.forwarder.on_second()
    assert node.dropped == {"no_way": 1}
    node.route("other", "a")
    node.forwarder.on_second()
    assert node.dropped == {"no_way": 2}


def test_what_another_link_has_the_peer_of_is_handed_to_it() -> None:
    node = Node("b", "a")
    node.route("c", "c", link="link:two")
    node.take("a", frame("a", "c", hops=9))
    assert node.forwarder.to_links == {"link:two": [frame("a", "c", hops=8)]}


def test_what_another_link_hands_over_goes_out_here_with_its_hops_as_they_are() -> None:
    node = Node("b", "c")
    node.take(node.other, frame("a", "c", hops=8))
    assert node.sent("c") == [frame("a", "c", hops=8)]


def test_what_another_link_hands_over_is_not_handed_to_a_third() -> None:
    node = Node("b", "a", roles=("link:two", "link:three"))
    node.route("c", "c", link="link:three")
    node.take(node.other, frame("x", "c"))
    assert node.forwarder.to_links == {}
    assert node.dropped == {"no_way": 1}


def test_a_loop_between_the_links_of_a_node_ends_here() -> None:
    node = Node("b", "c")
    node.take(node.other, frame("a", "b"))
    assert node.delivered == {}
    assert node.dropped == {"split": 1}


# --- at the destination


def test_a_frame_without_a_role_goes_to_the_gateway_that_is_the_entry() -> None:
    node = Node("b", "a")
    node.take("a", frame("a", "b"))
    assert list(node.delivered) == [GATEWAY]


def test_a_frame_with_a_role_goes_there() -> None:
    node = Node("b", "a")
    for role, flags in {"gateway:18090": CALL, "router": CONTROL, "tunnel": BULK, "raft_group:orders": CALL}.items():
        node.take("a", frame("a", "b", flags=flags, role=role))
    assert list(node.delivered) == ["gateway:18090", "router", "tunnel", "raft_group:orders"]


@pytest.mark.parametrize("role", ["config", "supervisor:root", "link:one", "telemetry", "gateway"])
def test_no_other_role_is_reached_from_outside(role: str) -> None:
    node = Node("b", "a")
    node.take("a", frame("a", "b", flags=CALL, role=role))
    assert node.delivered == {}
    assert node.dropped == {"no_role": 1}


def test_unicast_in_the_open_counts_from_its_origin_itself_only() -> None:
    node = Node("b", "a")
    node.take("a", frame("a", "b", flags=CALL), frame("x", "b", flags=CALL))
    assert len(node.delivered[GATEWAY]) == 1
    assert node.dropped == {"unsealed": 1}
    assert node.forwarder.suspects == {("a", "unsealed"): 1}


def test_nobody_outside_speaks_for_this_node() -> None:
    node = Node("b", "a", "c")
    node.take("a", frame("b", "b"), frame("b", "c"), frame("b", "c", flags=CALL | SEALED))
    assert node.delivered == {}
    assert node.sent("c") == []
    assert node.dropped == {"forged": 3}
    assert node.forwarder.suspects == {("a", "forged"): 3}


def sealed_call(body: bytes = b"secret", *, sequence: int = 5) -> bytes:
    """What node `a` sends to `c` by way of `b`."""
    origin = Node("a", "b")
    origin.route("c", "b")
    origin.take(origin.gateway, frame("a", "c", flags=CALL, role=GATEWAY, body=body, sequence=sequence))
    return origin.sent("b")[0]


def destination() -> Node:
    node = Node("c", "b")
    node.route("a", "b")
    return node


def test_what_was_sealed_for_this_node_is_opened_and_delivered_as_it_was() -> None:
    node = destination()
    node.take("b", sealed_call())
    assert node.delivered == {GATEWAY: [frame("a", "c", flags=CALL, role=GATEWAY, body=b"secret", sequence=5)]}


@given(st.integers(min_value=0), st.integers(min_value=1, max_value=255))
@example(at=0, change=SEALED | TOPIC)
def test_a_sealed_frame_that_was_changed_on_the_way_is_found_out(at: int, change: int) -> None:
    original = sealed_call()
    changed = bytearray(original)
    # Not the lengths, nor the two bytes that say what it is, nor the hops: these may be changed, the second is no FORWARD then.
    at = PREFIX_BYTES + 3 + at % (len(original) - PREFIX_BYTES - 3)
    changed[at] ^= change
    node = destination()
    node.take("b", bytes(changed))
    for _ in range(2):  # another origin's key is waited for
        node.forwarder.on_second()
    assert node.delivered.get(GATEWAY, []) == []
    assert sum(node.dropped.values()) + len(node.others) == 1


@pytest.mark.parametrize("role", ["tunnel", "raft_group:orders"])
def test_the_flag_of_publications_is_no_way_around_the_seal(role: str) -> None:
    node = destination()
    node.take("b", frame("a", "c", flags=PUBLICATION, role=role))
    assert (node.delivered, node.forwarder.suspects) == ({}, {("b", "malformed"): 1})


def test_a_seal_that_is_broken_names_whose_it_bears() -> None:
    node = destination()
    node.take("b", sealed_call()[:-1] + b"!")
    assert node.dropped == {"broken_seal": 1}
    assert node.forwarder.suspects == {("a", "broken_seal"): 1}


def test_a_seal_of_a_node_whose_key_is_not_known_stays_closed() -> None:
    node = Node("c", "b")
    node.take("b", sealed_call())
    node.forwarder.on_second()
    assert node.dropped == {}
    node.forwarder.on_second()
    assert node.dropped == {"no_key": 1}
    node.route("a", "b")
    assert node.delivered == {}


def test_what_comes_sealed_before_its_origin_is_known_waits_for_the_table() -> None:
    node = Node("c", "b")
    for sequence in (5, 6):
        node.take("b", sealed_call(sequence=sequence))
    node.route("d", "b")
    assert node.delivered == {}
    node.route("a", "b")
    node.route("a", "b", cost=2.0)
    expected = [frame("a", "c", flags=CALL, role=GATEWAY, body=b"secret", sequence=sequence) for sequence in (5, 6)]
    assert node.delivered == {GATEWAY: expected}
    assert node.dropped == {}


def test_sealed_frames_of_unknown_origins_that_wait_are_bounded() -> None:
    node = Node("c", "b")
    call = sealed_call()
    for _ in range(1_100):
        node.take("b", call)
    assert node.dropped == {"no_key": 76}


# --- what it remembers


def test_another_path_counts_from_the_next_frame_on() -> None:
    node = Node("a", "b", "c")
    node.route("d", "b")
    node.take(node.gateway, frame("a", "d"))
    node.route("d", "c")
    node.take(node.gateway, frame("a", "d"))
    assert (len(node.sent("b")), len(node.sent("c"))) == (1, 1)


def test_another_cost_forgets_nothing() -> None:
    node = Node("a", "b")
    node.route("b", "b")
    node.take(node.gateway, frame("a", "b"))
    kept = dict(node.gateway.topic)
    node.route("b", "b", cost=99.0)
    assert node.gateway.topic == kept


def test_a_peer_that_is_gone_gets_nothing_more() -> None:
    node = Node("a", "b")
    node.take(node.gateway, frame("a", "b"))
    node.forwarder.peer_down(node.forwarder.peers["b"])
    node.take(node.gateway, frame("a", "b"))
    assert node.dropped == {"no_way": 1}


def test_headers_that_a_peer_invents_are_not_kept_without_end() -> None:
    node = Node("b", "a")
    for number in range(CACHE_ENTRIES + 10):
        node.take("a", frame(f"x{number}", "b"))
    assert len(node.sources["a"].topic) <= CACHE_ENTRIES


def test_bulk_between_two_nodes_keeps_to_one_of_the_further_connections() -> None:
    node = Node("a", "b")
    peer = node.forwarder.peers["b"]
    peer.bulk = {1: send_queue(), 2: send_queue()}
    for number in range(20):
        node.take(node.gateway, frame("a", "b", flags=BULK, sequence=number))
    assert sorted(queue.waiting_frames for queue in peer.bulk.values()) == [0, 20]
    assert peer.main.waiting_frames == 0


# --- what is no FORWARD


def test_other_frames_are_returned_in_order() -> None:
    node = Node("b", "a")
    other = encode_frame(Routing(), b"x")
    node.take("a", other, frame("a", "b"), other)
    assert node.others == [other, other]


@given(st.binary(max_size=200), st.integers(0, 255), st.integers(0, 255))
def test_no_header_that_a_peer_can_write_raises(rest: bytes, hops: int, flags: int) -> None:
    node = Node("b", "a", "c")
    head = bytes((0x99, 32, hops, flags)) + rest
    node.take("a", (2 + len(head)).to_bytes(4, "little") + len(head).to_bytes(2, "little") + head)


@pytest.mark.parametrize(
    ("sender", "flags", "to", "partners"),
    [
        (GATEWAY, CALL, ("c",), {"c"}),
        (GATEWAY, PUBLICATION, ("c",), {"c"}),
        (GATEWAY, PUBLICATION, ("b", "c"), set()),
        (GATEWAY, CONTROL, ("c",), set()),
        ("router", CALL, ("c",), set()),
    ],
)
def test_only_frames_of_programs_for_one_node_count_as_traffic(
    sender: str, flags: int, to: tuple[str, ...], partners: set[str]
) -> None:
    node = Node("a", "b")
    node.route("c", "b")
    rest = encode_forward_header(ForwardHeader("a", sender, 1, to, ""))
    node.take(node.forwarder.source(sender), forward_frame(flags=flags, sequence=1, rest=rest, body=b"x"))
    assert node.sent("b")
    assert node.forwarder.sent_to == partners


def test_publications_of_a_removed_node_are_dropped_until_a_successor_has_a_path() -> None:
    node = Node("b", "old")
    node.forwarder.set_removed(frozenset(["a"]))
    node.take("old", frame("a", "b"))
    assert (node.delivered, node.dropped) == ({}, {"removed": 1})
    node.route("a", "old")
    node.take("old", frame("a", "b"))
    assert node.delivered == {GATEWAY: [frame("a", "b")]}
