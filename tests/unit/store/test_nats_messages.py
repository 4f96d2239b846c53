"""A record as a NATS message, and the record in any message that another client has published."""

from __future__ import annotations

from base64 import b64encode

import pytest
from msgspec import msgpack

from majula.store.engine import Record
from majula.store.nats_messages import headers_of, record_of, size_of, stored_record
from majula.wire.headers import JSON, MSGPACK, RAW

BYTES = {"Content-Type": "application/octet-stream"}


def read(headers, data=b"1"):
    return record_of("jobs", "store.jobs.a.b", headers, data, 0)


@pytest.mark.parametrize(
    ("fields", "headers"),
    [
        ({}, {}),
        ({"id": "order:7"}, {"Nats-Msg-Id": "order:7"}),
        ({"id": "50% Nats-"}, {"Nats-Msg-Id": "50%25%20%4Eats-"}),
        ({"id": "7", "repeat_key": "key"}, {"Nats-Msg-Id": "key", "Majula-Message-Id": "7"}),
        ({"repeat_key": "key"}, {"Nats-Msg-Id": "key", "Majula-Message-Id": ""}),
        ({"source_node": "pi", "source_stored_at": 2.5}, {"Majula-Source-Node": "pi", "Majula-Source-Stored-At": "2.500"}),
        ({"headers": {"Trace-Id": "a b"}}, {"Trace-Id": "a b"}),
    ],
)
def test_fields_of_a_record_are_headers_and_come_back_without_the_repeat_key(fields, headers):
    assert headers_of(Record("a.b", RAW, b"1", **fields)) == BYTES | headers
    assert read(BYTES | headers) == Record("a.b", RAW, b"1", **fields | {"repeat_key": ""})


@pytest.mark.parametrize(
    "header",
    [
        {"status": "503"},
        {"content-type": "text/plain"},
        {"Majula-Headers": "{}"},
        {"Nats-Rollup": "all"},
        {"note": "see Nats-Rollup"},
        {"two words": "x"},
        {"note": "two\r\nlines"},
        {"note": " padded"},
        {"note": ""},
    ],
)
def test_header_that_nats_would_change_or_obey_is_escaped_and_comes_back(header):
    own = header | {"plain": "x"}
    sent = headers_of(Record("a.b", RAW, b"1", own))
    assert sent.keys() == {"Content-Type", "Majula-Headers", "plain"}
    assert "Nats-" not in sent["Majula-Headers"]
    assert read(sent).headers == own


@pytest.mark.parametrize("text", ["{", '{"a": 1}'])
def test_malformed_escaped_headers_stay_as_they_are(text):
    assert read({"Majula-Headers": text}).headers == {"Majula-Headers": text}


@pytest.mark.parametrize(
    ("content_type", "data", "encoding"),
    [
        (None, b'{"a": 1}', JSON),
        (None, b"text", RAW),
        ("Application/JSON; charset=utf-8", b"1", JSON),
        ("application/json", b'"\xff"', RAW),
        ("application/msgpack", b"\x91\x01", MSGPACK),
        ("application/msgpack", b"\x92\x01", RAW),
        ("text/plain", b"1", RAW),
    ],
)
def test_data_has_the_encoding_of_its_content_type_only_if_it_is_valid(content_type, data, encoding):
    headers = {"Content-Type": content_type} if content_type else {}
    assert read(headers, data).encoding == encoding


@pytest.mark.parametrize("text", ["nan", "-1.000", "99999999999.000"])
def test_invalid_source_time_is_ignored(text):
    assert read({"Majula-Source-Stored-At": text}).source_stored_at == 0


@pytest.mark.parametrize(("fraction", "nanoseconds"), [("", 0), (".5", 500_000_000), (".123456789", 123_456_789)])
def test_stored_message_has_the_exact_time_as_its_mark(fraction, nanoseconds):
    message = {
        "subject": "store.jobs.a.b",
        "hdrs": b64encode(b"NATS/1.0\r\nNats-Msg-Id: 7\r\n\r\n").decode(),
        "data": b64encode(b"[1]").decode(),
        "time": f"2001-09-09T01:46:40{fraction}Z",
    }
    assert stored_record("jobs", message) == Record("a.b", JSON, b"[1]", None, "7", mark=10**18 + nanoseconds)


def test_stored_message_may_have_neither_headers_nor_data():
    assert stored_record("jobs", {"subject": "store.jobs.a", "time": "1970-01-01T00:00:00Z"}) == Record("a", RAW, b"")


@pytest.mark.parametrize(
    ("encoding", "data", "data_bytes"),
    [(RAW, b"[0.5]", 5), (JSON, b"[0.5]", 10), (JSON, b"[1,    2]", 9), (JSON, b"1" * 25, 25)],
)
def test_size_has_all_fields_and_counts_json_as_the_larger_of_its_two_forms(encoding, data, data_bytes):
    record = Record("topic", encoding, data, {"h": "v"}, "id", source_node="pi")
    assert size_of(record) == data_bytes + len(msgpack.encode(("topic", {"h": "v"}, "id"))) + len("pi")
