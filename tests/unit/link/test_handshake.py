"""Who gets a link, and who does not."""

from __future__ import annotations

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from majula.link.handshake import HANDSHAKE_S
from majula.link.protocol import Opened
from majula.wire.frames import encode_frame, pack_frame
from majula.wire.mesh import Beat, Proof, Ready, RefusedLink, Routing

from .pair import End, Pair, drain, hello, keys, linked, trust


def ends(**fields: object) -> Pair:
    return Pair(End("a", is_dialer=True), End("b", is_dialer=False, **fields))  # type: ignore[arg-type] # fields by name


def test_two_nodes_with_one_token_are_linked() -> None:
    pair = linked()
    assert pair.dialer.protocol.events == [Opened()]
    assert pair.listener.protocol.events == [Opened()]


@given(st.integers(min_value=1, max_value=300))
def test_it_does_not_matter_in_which_pieces_bytes_come(chunk_bytes: int) -> None:
    pair = ends()
    pair.turn(chunk_bytes=chunk_bytes)
    assert pair.dialer.protocol.is_open
    assert pair.listener.protocol.is_open


def test_both_ends_know_the_round_trip_though_a_hello_and_its_proof_come_in_one_piece() -> None:
    pair, now = ends(), 0.0
    for _ in range(3):
        for sender, receiver in ((pair.dialer, pair.listener), (pair.listener, pair.dialer)):
            now += 0.04
            receiver.take(drain(sender), now)
    for end in (pair.dialer, pair.listener):
        assert end.protocol.is_open
        assert end.protocol.handshake.rtt_s == pytest.approx(0.08)


def test_each_side_knows_the_other_by_its_proven_name_and_key() -> None:
    pair = linked()
    for end, other in ((pair.dialer, "b"), (pair.listener, "a")):
        peer = end.protocol.handshake.peer
        assert peer is not None
        assert (peer.node_id, peer.key, peer.sealing_key) == (other, keys(other).public, keys(other).sealing)


@pytest.mark.parametrize("dials", [True, False])
def test_a_node_with_another_token_gets_no_link(dials: bool) -> None:
    other = trust("b", "another token")
    pair = Pair(End("a", is_dialer=dials), End("b", is_dialer=not dials, trusts=other))
    pair.turn()
    assert pair.codes() == ("wrong_token", "wrong_token")
    assert not pair.dialer.protocol.is_open
    assert not pair.listener.protocol.is_open


def test_a_node_that_comes_with_another_key_than_the_first_gets_no_link() -> None:
    pair = ends(known={"a": keys("somebody else").public})
    pair.turn()
    assert pair.codes() == ("other_key", "other_key")


def test_a_node_is_not_linked_to_itself() -> None:
    pair = Pair(End("a", is_dialer=True), End("a", is_dialer=False))
    pair.turn()
    assert pair.codes()[0] == "same_id"
    ended = pair.dialer.protocol.ended
    assert ended is not None
    assert "this node dials itself" in ended.message


def test_two_nodes_with_one_name_are_told_apart_from_one_that_dials_itself() -> None:
    other = msgspec.structs.replace(hello("b"), node_id="a")
    pair = Pair(End("a", is_dialer=True), End("b", is_dialer=False, says=other))
    pair.turn()
    ended = pair.dialer.protocol.ended
    assert ended is not None
    assert ended.code == "same_id"
    assert "give one of the two nodes another node_id" in ended.message


def test_a_channel_that_expects_one_node_does_not_take_another() -> None:
    pair = Pair(End("a", is_dialer=True, peer_id="c"), End("b", is_dialer=False))
    pair.turn()
    assert pair.codes() == ("wrong_peer", "wrong_peer")


def test_a_listener_that_is_not_who_the_dialer_expects_says_so() -> None:
    pair = Pair(End("a", is_dialer=True, says=hello("a", expects="c"), peer_id="c"), End("b", is_dialer=False))
    pair.turn(to_dialer=lambda data: b"")
    assert pair.codes()[1] == "wrong_peer"


def test_a_version_below_the_lowest_is_refused() -> None:
    pair = ends(says=hello("b", version=0))
    pair.turn()
    assert pair.codes()[0] == "version"


def test_of_two_versions_the_lower_is_spoken() -> None:
    pair = linked(says=hello("b", version=9))
    assert pair.dialer.protocol.handshake.version == 1


def test_what_only_one_side_can_is_not_used() -> None:
    pair = linked(says=hello("b", capabilities=("forward.1", "new.1")))
    assert pair.dialer.protocol.handshake.capabilities == ("forward.1",)
    assert pair.listener.protocol.handshake.capabilities == ("forward.1",)


@pytest.mark.parametrize("field", [{"version": 2}, {"capabilities": ()}, {"boot_epoch": 9}, {"advertise": ("evil:1",)}])
def test_a_hello_that_was_changed_on_the_way_breaks_the_proof(field: dict[str, object]) -> None:
    original, changed = encode_frame(hello("a")), encode_frame(hello("a", **field))
    pair = ends()
    pair.turn(to_listener=lambda data: data.replace(original, changed))
    assert pair.codes()[1] == "wrong_token"
    assert not pair.dialer.protocol.is_open


def test_a_proof_that_is_bound_to_another_certificate_is_refused() -> None:
    pair = Pair(
        End("a", is_dialer=True, certificate=b"certificate of somebody in the middle"),
        End("b", is_dialer=False, certificate=b"certificate of b"),
    )
    pair.turn()
    assert "wrong_token" in pair.codes()
    assert not pair.listener.protocol.is_open


def test_a_recording_of_a_handshake_opens_nothing() -> None:
    recorded: list[bytes] = []

    def record(data: bytes) -> bytes:
        recorded.append(data)
        return data

    ends().turn(to_listener=record)
    victim = End("b", is_dialer=False, says=hello("b", nonce=b"another nonce".ljust(32)))
    for data in recorded:
        victim.take(data, 0.0)
    assert not victim.protocol.is_open
    assert victim.protocol.ended is not None


def test_own_frames_that_come_back_open_nothing() -> None:
    end = End("a", is_dialer=True)
    for _ in range(3):
        end.take(b"".join(end.protocol.data_to_send()), 0.0)
    assert end.protocol.ended is not None
    assert end.protocol.ended.code == "same_id"


def test_a_peer_that_says_nothing_is_refused_at_the_deadline() -> None:
    end = End("a", is_dialer=False)
    end.protocol.on_timer(HANDSHAKE_S - 0.001, 0.0)
    assert end.protocol.ended is None
    assert end.protocol.next_deadline() == HANDSHAKE_S
    end.protocol.on_timer(HANDSHAKE_S, 0.0)
    assert end.protocol.ended is not None
    assert end.protocol.ended.code == "timeout"


def test_two_nodes_are_linked_at_a_round_trip_of_three_seconds_although_a_packet_is_lost() -> None:
    pair, now = ends(), 0.0
    for took_s in (1.5, 1.5 + 4.0, 1.5):  # HELLO, PROOF after a retransmission, READY
        now += took_s
        there, back = drain(pair.dialer), drain(pair.listener)
        for end, data in ((pair.listener, there), (pair.dialer, back)):
            end.protocol.on_timer(now, 0.0)
            end.take(data, now)
    assert pair.dialer.protocol.events == pair.listener.protocol.events == [Opened()]


def test_a_peer_that_drips_bytes_is_refused_at_the_deadline_too() -> None:
    end = End("a", is_dialer=False)
    frame = encode_frame(hello("b"))
    for at, byte in enumerate(frame[:40]):
        end.take(bytes((byte,)), at * HANDSHAKE_S / 40)
    end.protocol.on_timer(HANDSHAKE_S, 0.0)
    assert end.protocol.ended is not None


@pytest.mark.parametrize(
    "first",
    [
        encode_frame(Ready()),
        encode_frame(Proof("token", b"")),
        encode_frame(Beat(1, 1)),
        encode_frame(Routing(), b"announcement"),
        pack_frame(b"\x99\x20", b"forward"),
        b"GET / HTTP/1.1\r\n\r\n",
        b"\xff\xff\xff\xff\xff\xff",
        b"\x00\x00\x00\x00\x00\x00",
        pack_frame(b"\xc0", b""),
        pack_frame(b"\xdd\xff\xff\xff\xff", b""),
        pack_frame(b"\x91" * 4_000, b""),
        pack_frame(b"\xc9\xff\xff\xff\xff\x01", b""),
        encode_frame(hello("b", key=b"short")),
        encode_frame(hello("b", node_id="a b")),
        encode_frame(hello("b", node_id="")),
        encode_frame(hello("b", nonce=b"")),
        encode_frame(hello("b", boot_epoch=-1)),
        encode_frame(hello("b", connection=99)),
        encode_frame(hello("b", advertise=("x:1",) * 99)),
        encode_frame(hello("b", advertise=("\x1b[31m:1",))),
    ],
)
def test_whatever_else_comes_first_ends_it_as_a_breach_of_the_protocol(first: bytes) -> None:
    end = End("a", is_dialer=False)
    end.take(first, 0.0)
    assert end.protocol.ended is not None
    assert end.protocol.ended.code == "protocol"
    assert not end.protocol.is_open


def test_a_hello_of_more_than_4_kib_is_refused_by_its_length_alone() -> None:
    end = End("a", is_dialer=False)
    end.take((5_000).to_bytes(4, "little") + (100).to_bytes(2, "little"), 0.0)
    assert end.protocol.ended is not None
    assert end.protocol.ended.code == "protocol"


@given(st.binary(max_size=300))
def test_garbage_after_a_true_hello_does_not_raise(garbage: bytes) -> None:
    end = End("b", is_dialer=False)
    end.take(encode_frame(hello("a")) + garbage, 0.0)
    assert not end.protocol.is_open


def test_who_is_refused_is_told_why_and_the_other_side_says_that_it_was_told() -> None:
    pair = Pair(End("a", is_dialer=True, peer_id="c"), End("b", is_dialer=False))
    pair.turn()
    ended = pair.listener.protocol.ended
    assert ended is not None
    assert ended.by_peer
    assert ended.code == "wrong_peer"


def test_a_code_of_a_stranger_is_cut_to_what_a_log_can_bear() -> None:
    end = End("a", is_dialer=True)
    end.take(encode_frame(RefusedLink("\x1b[31m" + "x" * 1_000, "y" * 1_000)), 0.0)
    ended = end.protocol.ended
    assert ended is not None
    assert len(ended.code) <= 32
    assert ended.code.isalnum()
    assert len(ended.message) <= 200


def test_traffic_that_follows_ready_in_the_same_chunk_is_not_lost() -> None:
    pair = ends()
    pair.listener.take(b"".join(pair.dialer.protocol.data_to_send()), 0.0)  # HELLO
    pair.dialer.take(b"".join(pair.listener.protocol.data_to_send()), 0.0)  # HELLO, PROOF
    proof = b"".join(pair.dialer.protocol.data_to_send())
    pair.listener.take(proof[:-2], 0.0)
    pair.listener.take(proof[-2:] + encode_frame(Routing(), b"early"), 0.0)
    pair.turn()
    assert pair.listener.protocol.is_open
    assert [getattr(events, "body", b"") for events in pair.listener.protocol.events] == [b"", b"early"]
