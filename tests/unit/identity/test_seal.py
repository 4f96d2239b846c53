"""Bodies that only their destination can read."""

from __future__ import annotations

import hashlib
from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from majula.identity.seal import CACHED, OVERHEAD_BYTES, Sealer, SealError

from .people import ANN, BOB, EVE

HEADER = b"\x09\x00\x00\x00\x00\x00\x00\x00\x01rest"


def drawing(seed: str) -> Callable[[int], bytes]:
    return lambda count: hashlib.shake_128(seed.encode()).digest(count)


def sealers() -> tuple[Sealer, Sealer]:
    return Sealer(ANN, drawing("ann")), Sealer(BOB, drawing("bob"))


@given(body=st.binary(max_size=2_000), header=st.binary(max_size=100))
def test_destination_reads_what_was_sealed(body: bytes, header: bytes) -> None:
    ann, bob = sealers()
    assert bob.open(ANN.sealing, header, ann.seal(BOB.sealing, header, body)) == body


def test_sealed_body_is_longer_by_salt_and_tag_and_shows_nothing() -> None:
    sealed = sealers()[0].seal(BOB.sealing, HEADER, b"secret" * 10)
    assert len(sealed) == 60 + OVERHEAD_BYTES and b"secret" not in sealed


@given(at=st.integers(0, 10_000), bit=st.integers(0, 7))
def test_one_changed_bit_breaks_the_seal(at: int, bit: int) -> None:
    ann, bob = sealers()
    sealed = bytearray(ann.seal(BOB.sealing, HEADER, b"pay 10"))
    sealed[at % len(sealed)] ^= 1 << bit
    with pytest.raises(SealError):
        bob.open(ANN.sealing, HEADER, bytes(sealed))


def test_another_header_breaks_the_seal() -> None:
    ann, bob = sealers()
    sealed = ann.seal(BOB.sealing, HEADER, b"pay 10")
    with pytest.raises(SealError):
        bob.open(ANN.sealing, HEADER + b"x", sealed)


def test_another_sender_breaks_the_seal() -> None:
    ann, bob = sealers()
    with pytest.raises(SealError):
        bob.open(EVE.sealing, HEADER, ann.seal(BOB.sealing, HEADER, b"pay 10"))


def test_another_node_cannot_read_it() -> None:
    sealed = sealers()[0].seal(BOB.sealing, HEADER, b"pay 10")
    with pytest.raises(SealError):
        Sealer(EVE, drawing("eve")).open(ANN.sealing, HEADER, sealed)


def test_body_that_is_sent_back_is_not_taken_for_the_others() -> None:
    ann, _ = sealers()
    with pytest.raises(SealError):
        ann.open(BOB.sealing, HEADER, ann.seal(BOB.sealing, HEADER, b"pay 10"))


@given(body=st.binary(max_size=100), key=st.one_of(st.binary(max_size=40), st.just(bytes(32))))
def test_whatever_comes_there_is_one_error(body: bytes, key: bytes) -> None:
    with pytest.raises(SealError):
        sealers()[1].open(key, HEADER, body)


@pytest.mark.parametrize("key", [b"", bytes(32), b"\x01" + bytes(31), bytes(33)])
def test_nothing_is_sealed_for_what_is_no_key(key: bytes) -> None:
    with pytest.raises(SealError):
        sealers()[0].seal(key, HEADER, b"pay 10")


def test_same_body_with_the_same_header_is_never_sealed_alike() -> None:
    ann, _ = sealers()
    assert len({ann.seal(BOB.sealing, HEADER, b"pay 10") for _ in range(1_000)}) == 1_000


def test_two_links_of_one_node_use_different_keys() -> None:
    one, two = Sealer(ANN, drawing("link 1")), Sealer(ANN, drawing("link 2"))
    assert one.seal(BOB.sealing, HEADER, b"pay 10")[16:] != two.seal(BOB.sealing, HEADER, b"pay 10")[16:]


def test_bodies_are_read_in_any_order() -> None:
    ann, bob = sealers()
    sealed = [ann.seal(BOB.sealing, HEADER, bytes([number])) for number in range(5)]
    assert [bob.open(ANN.sealing, HEADER, one)[0] for one in reversed(sealed)] == [4, 3, 2, 1, 0]


def test_streams_that_a_stranger_invents_are_not_kept() -> None:
    ann, bob = sealers()
    bob.open(ANN.sealing, HEADER, ann.seal(BOB.sealing, HEADER, b"pay 10"))
    for number in range(50):
        with pytest.raises(SealError):
            bob.open(ANN.sealing, HEADER, number.to_bytes(16, "big") + bytes(40))
    assert bob.statistics()["opening_keys"] == 1


@pytest.mark.slow
def test_keys_that_are_kept_have_a_bound() -> None:
    ann, _ = sealers()
    for number in range(CACHED + 10):
        ann.seal(hashlib.sha256(number.to_bytes(4, "big")).digest(), HEADER, b"")
    assert ann.statistics()["sealing_keys"] == CACHED
