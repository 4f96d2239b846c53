"""Batches that come before the registry names who has sent them."""

from __future__ import annotations

from majula.actorsystem.early import EARLY_BATCHES, EARLY_BYTES, EARLY_S, EarlyBatches


def test_batches_wait_for_the_name_of_their_sender_and_come_in_order() -> None:
    early = EarlyBatches()
    for frames, sender in ((b"1", "a1"), (b"2", "a2"), (b"3", "a1")):
        early.keep(frames, sender, 0.0)
    assert early.take({"a1"}, 0.1) == [(b"1", "a1"), (b"3", "a1")]
    assert early.take({"a1", "a2"}, 0.2) == [(b"2", "a2")]
    assert early.dropped == 0


def test_batch_of_a_sender_that_is_named_too_late_is_dropped_and_counted() -> None:
    early = EarlyBatches()
    early.keep(b"1", "a1", 0.0)
    assert early.take({"a1"}, EARLY_S) == []
    assert early.dropped == 1


def test_oldest_batches_make_room_for_newer_ones() -> None:
    early = EarlyBatches()
    for number in range(EARLY_BATCHES + 2):
        early.keep(b"%d" % number, "a1", 0.0)
    assert early.take({"a1"}, 0.0)[0] == (b"2", "a1")
    early.keep(bytes(EARLY_BYTES), "a1", 0.0)
    early.keep(b"last", "a1", 0.0)
    assert early.take({"a1"}, 0.0) == [(b"last", "a1")]
    assert early.dropped == 3
