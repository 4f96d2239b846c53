"""The records of engines, and the messages that are made of them."""

from contextlib import suppress

import pytest
from msgspec import msgpack
from msgspec.structs import replace

from majula.errors import InvalidRequest, TooLarge
from majula.store import nats_messages
from majula.store.engine import Delivery, Record
from majula.store.operations import NewMessage
from majula.store.receipts import receipt_head, receipt_tail
from majula.store.records import answer_of, dead_letter, dead_parts, record_bytes, record_of, revived
from majula.wire.headers import JSON, RAW


def test_dead_letter_repeats_its_id_only_for_the_same_message():
    """A store that has lost messages uses their sequences again, and `NAME-dead` stores an id once."""
    messages = (NewMessage("t", 1, id="a"), NewMessage("t", 1, id="b"), NewMessage("t", 1), NewMessage("t", 2))
    deliveries = [Delivery(1, 3, "receipt", record_of(message, 1_000)) for message in messages]
    assert len({dead_letter("c", delivery).id for delivery in deliveries}) == 4
    assert dead_letter("c", replace(deliveries[0], attempt=4, receipt="later")).id == dead_letter("c", deliveries[0]).id


def test_revived_job_has_its_id_and_headers_and_is_no_repetition_of_it():
    job = NewMessage("t", {"a": 1}, headers={"h": "v"}, id="order-1")
    letter = dead_letter("c", Delivery(1, 3, "receipt", record_of(job, 1_000), cause_of_death="ValueError"))
    first, second = (revived(Delivery(at, 0, "", record_of(letter, 1_000)), is_log=False) for at in (1, 2))
    assert replace(first, repeat_key="") == job
    assert len({job.id, letter.id, first.repeat_key, second.repeat_key}) == 4
    assert revived(Delivery(1, 0, "", record_of(letter, 1_000)), is_log=True).headers == {"h": "v", "Majula-For": "c"}


def test_parts_of_a_dead_letter_have_all_of_it_and_cannot_go_back():
    parts = dead_parts("c", Delivery(1, 0, "receipt", Record("odd *", RAW, bytes(2_500), {"h": "v"}, "x")), 1_000)
    assert [part.headers["Majula-Part"] for part in parts] == ["1/3", "2/3", "3/3"]
    assert len({part.id for part in parts}) == 3
    whole = msgpack.decode(b"".join(part.data for part in parts))
    assert whole == {"topic": "odd *", "id": "x", "headers": {"h": "v"}, "data": bytes(2_500)}
    with pytest.raises(InvalidRequest, match="part 1/3"):
        revived(Delivery(1, 0, "", record_of(parts[0], 2_000)), is_log=False)


def test_answer_ends_before_json_that_has_grown_beyond_it():
    floats = Delivery(1, 1, "receipt", Record("t", JSON, b"[" + b"0.1," * 1_000 + b"0]"))  # 9,000 bytes as msgpack
    assert [len(answer_of([floats] * 3, size)) for size in (4_500, 16_000, 30_000)] == [0, 2, 3]


@pytest.mark.parametrize("node", ["pi", ""])
def test_source_outlasts_jetstream_and_no_header_of_the_sender_becomes_it(node):
    forged = {"Majula-Source-Node": "other", "Majula-Source-Stored-At": "1.000"}
    record = record_of(NewMessage("t", 1, headers=forged, id="7", at=2.5), 1_000, node)
    found = nats_messages.record_of("s", "store.s.t", nats_messages.headers_of(record), record.data, 0)
    assert (found.source_node, found.source_stored_at, found.headers, found.id) == (node, 2.5, forged, "7")


@pytest.mark.parametrize("node", ["pi", "n" * 64, "n" * 128])
def test_largest_dead_letter_fits_the_answer_of_a_fetch_whatever_the_length_of_its_source(node):
    limit_bytes = record_bytes("jobs-dead", 100_000)
    for size in range(limit_bytes, 0, -1):
        with suppress(TooLarge):
            record = record_of(NewMessage("t", data=bytes(size), at=1.5), limit_bytes, node)
            break
    receipt = receipt_head("f" * 16, "c" * 64) + str(1 << 40) + receipt_tail(1_000, 1 << 31, 1 << 31)
    assert answer_of([Delivery(1 << 40, 1_000, receipt, record, 1.5, failures=999)], 100_000)
