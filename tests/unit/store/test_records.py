"""The records of engines, and the messages that are made of them."""

from contextlib import suppress

import pytest
from msgspec import msgpack
from msgspec.structs import replace

from majula.errors import InvalidRequest, TooLarge
from majula.store import nats_messages
from majula.store.engine import Delivery, Record
from majula.store.operations import ID_BYTES, NewMessage
from majula.store.receipts import receipt_head, receipt_tail
from majula.store.records import (
    FOR,
    OMITTED,
    answer_of,
    as_followed,
    as_seen_by,
    dead_letter,
    dead_parts,
    fetch_limits,
    fetched,
    message_of,
    moved,
    omitted,
    record_bytes,
    record_of,
    revived,
)
from majula.wire.headers import JSON, MSGPACK, RAW
from majula.wire.sizes import STORE_ENVELOPE_BYTES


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


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"payload": 1, "data": b"1"}, "not both"),
        ({"id": "é" * (ID_BYTES // 2 + 1)}, "an id has at most"),
        ({"repeat_key": "k" * (ID_BYTES + 1)}, "an id has at most"),
    ],
)
def test_invalid_message_is_refused(fields, reason):
    with pytest.raises(InvalidRequest, match=reason):
        record_of(NewMessage("t", **fields), 1_000)


def test_record_has_the_fields_of_its_message_and_stores_empty_ones_in_the_shortest_form():
    message = NewMessage("t", data=b"1", headers={"h": "v"}, id="7", delay_s=1.5, repeat_key="key")
    assert record_of(message, 1_000, "pi") == Record("t", RAW, b"1", {"h": "v"}, "7", 0, 1.5, "key", "pi")
    bare = NewMessage("t", data=b"1", headers={})
    assert msgpack.encode(record_of(bare, 1_000)) == msgpack.encode(Record("t", RAW, b"1"))


def largest_data_bytes(limit_bytes, source_node):
    for size in range(limit_bytes, 0, -1):
        with suppress(TooLarge):
            return len(record_of(NewMessage("t", data=bytes(size)), limit_bytes, source_node).data)
    return 0


def test_only_the_end_of_a_long_source_counts_against_the_size_of_a_message():
    largest = largest_data_bytes(200, "")
    assert [largest - largest_data_bytes(200, "n" * length) for length in (1, 64, 100)] == [0, 0, 36]


@pytest.mark.parametrize(
    ("fields", "is_for_one_node"),
    [
        ({"id": "7", "at": 1.0}, True),
        ({"repeat_key": "7", "at": 1.0}, True),
        ({"id": "\npi\n7"}, True),
        ({"repeat_key": "\npi\n7"}, True),
        ({"id": "7"}, False),
        ({"repeat_key": "7"}, False),
        ({"at": 1.0}, False),
    ],
)
def test_no_node_can_make_a_forwarded_message_of_another_look_like_a_repetition(fields, is_for_one_node):
    own, other = (record_of(NewMessage("t", **fields), 1_000, node).repeat_key for node in ("pi", "other"))
    assert (own != other) == is_for_one_node


@pytest.mark.parametrize(
    ("encoding", "data", "payload", "as_bytes"),
    [
        (MSGPACK, b"\x91\x01", [1], False),
        (JSON, b"[1]", [1], False),
        (RAW, b"1", None, True),
        (JSON, b"[", None, True),
        (JSON, b"1" * 25, None, True),
    ],
    ids=["msgpack", "JSON", "bytes", "malformed", "too large for msgpack"],
)
def test_data_that_is_no_value_stays_bytes(encoding, data, payload, as_bytes):
    assert message_of("t", encoding, data, None, "") == NewMessage("t", payload, data if as_bytes else None)


@pytest.mark.parametrize(("stored_at", "at"), [(2.5, 2.5), (0, None)])
def test_moved_record_keeps_its_source_and_counts_as_forwarded_only_if_it_was(stored_at, at):
    message = moved(Record("t", RAW, b"1", source_node="pi", source_stored_at=stored_at), None, "")
    assert (message.source_node, message.at) == ("pi", at)


@pytest.mark.parametrize(
    ("stored", "seen"),
    [(None, None), ({"h": "v"}, {"h": "v"}), ({FOR: "c"}, None), ({FOR: "c", "h": "v"}, {"h": "v"})],
)
def test_consumer_of_a_log_does_not_see_the_header_that_addresses_it(stored, seen):
    assert as_seen_by("c", Record("t", RAW, b"1", stored)) == Record("t", RAW, b"1", seen)


def test_consumer_of_a_log_does_not_get_the_revived_message_of_another():
    assert as_seen_by("c", Record("t", RAW, b"1", {FOR: "other"})) is None


@pytest.mark.parametrize(
    ("attempt", "delay_s", "retry_at", "due_at"), [(0, 60, 0, 160), (0, 60, 500, 500), (0, 0, 0, 0), (1, 60, 0, 0)]
)
def test_only_a_peek_shows_when_a_retry_or_else_a_delay_is_due(attempt, delay_s, retry_at, due_at):
    delivery = Delivery(1, attempt, "", Record("t", RAW, b"1", delay_s=delay_s), stored_at=100, retry_at=retry_at)
    assert fetched(delivery).due_at == due_at


@pytest.mark.parametrize(
    ("failures", "limit", "shown", "is_last"), [(1, 3, 1, False), (2, 3, 2, True), (9, 3, 2, True), (9, 0, 9, False)]
)
def test_worker_is_told_of_the_last_attempt_and_of_no_more_failures_than_the_limit_allows(failures, limit, shown, is_last):
    message = fetched(Delivery(1, 10, "", Record("t", RAW, b"1"), failures=failures), limit)
    assert (message.failures, message.is_last_attempt) == (shown, is_last)


@pytest.mark.parametrize(
    ("limit", "message_bytes", "expected"), [(5, 10_000, (5, 8_000)), (256, 8_000, (10, 4_000)), (5, 500, (1, 100))]
)
def test_fetch_leaves_at_least_half_of_its_answer_to_the_records_but_takes_one_in_any_case(limit, message_bytes, expected):
    assert fetch_limits(limit, message_bytes) == expected


def test_store_takes_a_payload_of_the_full_message_size_and_its_dead_letters_take_more():
    assert 10_000 < record_bytes("jobs", 10_000) < record_bytes("jobs-dead", 10_000)


def test_first_message_of_an_answer_may_use_the_envelope_but_not_exceed_it():
    def answered(size):
        return len(answer_of([Delivery(1, 1, "", Record("t", RAW, bytes(size)))], 10_000))

    assert (answered(10_000), answered(10_000 + STORE_ENVELOPE_BYTES)) == (1, 0)


def test_message_that_fits_no_answer_is_shown_with_its_size_in_place_of_its_content():
    record = Record("t", RAW, bytes(10_000), {"h": "v"}, "7")
    message = omitted(Delivery(1, 0, "", record))
    assert (message.payload, message.data, message.headers, message.id) == (None, None, {OMITTED: "10000"}, "")
    assert (as_followed(record, 10_000), as_followed(record, 5_000).headers) == (record, {OMITTED: "10000"})


def test_dead_letter_has_the_headers_of_its_job_without_those_that_would_mislead_its_revival():
    forged = {"h": "v", "Majula-Id": "forged", "Majula-Part": "1/2", "Majula-Worker": "forged", FOR: "other"}
    letter = dead_letter("c", Delivery(4, 3, "", Record("t", RAW, b"1", forged), cause_of_death="broken"))
    assert letter.headers == {
        "h": "v",
        "Majula-Consumer": "c",
        "Majula-Sequence": "4",
        "Majula-Attempts": "3",
        "Majula-Error": "broken",
    }


@pytest.mark.parametrize(("is_short", "characters"), [(False, 1_000), (True, 75)])
def test_dead_letter_keeps_the_start_of_a_long_error(is_short, characters):
    delivery = Delivery(1, 1, "", Record("t", RAW, b"1"), cause_of_death="é" * 2_000)
    assert dead_letter("c", delivery, is_short=is_short).headers["Majula-Error"] == "é" * characters


@pytest.mark.parametrize(("is_short", "characters"), [(False, 60), (True, 16)])
def test_dead_letter_names_its_last_worker(is_short, characters):
    delivery = Delivery(1, 1, "", Record("t", RAW, b"1"), last_worker="é" * 60)
    assert dead_letter("c", delivery, is_short=is_short).headers["Majula-Worker"] == "é" * characters


def test_revived_job_without_headers_has_none():
    letter = dead_letter("c", Delivery(1, 1, "", Record("t", RAW, b"1"), last_worker="ann at home"))
    assert revived(Delivery(1, 0, "", record_of(letter, 1_000)), is_log=False).headers is None


@pytest.mark.parametrize("headers", [None, {"Majula-Error": "its own"}])
def test_message_that_a_program_has_appended_to_the_dead_letters_is_revived_as_it_is(headers):
    message = revived(Delivery(1, 0, "", Record("t", RAW, b"1", headers, "7")), is_log=True)
    assert (message.headers, message.id) == (headers, "7")


def test_json_text_keeps_its_spelling_in_every_copy_and_is_a_value_for_programs():
    record = record_of(NewMessage("t", json_text='{"price": 21.50}'), 1_000)
    letter = record_of(dead_letter("c", Delivery(1, 1, "", record)), 1_000)
    again = record_of(revived(Delivery(1, 1, "", letter), is_log=False), 1_000)
    captured = record_of(message_of("t", JSON, b'{"price": 21.50}', None, ""), 1_000)
    for copy in (record, letter, again, captured):
        (for_shell,) = answer_of([Delivery(1, 1, "", copy)], 1_000, json_text=True)
        (for_program,) = answer_of([Delivery(1, 1, "", copy)], 1_000)
        assert (for_shell.json_text, for_shell.payload) == ('{"price": 21.50}', None)
        assert for_program.payload == {"price": 21.5}
        assert "json_text" not in msgpack.decode(msgpack.encode(for_program))


def test_record_of_json_text_is_as_large_as_what_programs_get():
    text = "[" + "1.50," * 1_000 + "0]"
    message = fetched(Delivery(1, 1, "", record := record_of(NewMessage("t", json_text=text), 10_000)))
    assert len(record.data) == len(msgpack.encode(message.payload)) > len(text)
    assert moved(record, None, "").json_text == text


@pytest.mark.parametrize("fields", [{"json_text": "1.50,"}, {"json_text": "1", "payload": 1}, {"json_text": "1", "data": b"1"}])
def test_json_text_must_be_json_and_the_only_content(fields):
    with pytest.raises(InvalidRequest):
        record_of(NewMessage("t", **fields), 1_000)


def test_text_that_is_cut_off_within_a_string_is_captured_as_bytes():
    """A search that began anew at each of its quotes would take an hour."""
    data = b'{"price": 1.50, "text": "' + b'\\"' * 400_000
    assert message_of("t", JSON, data, None, "").data == data
