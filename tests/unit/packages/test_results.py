"""The answer of a store's fetch as JSON text."""

import base64
from datetime import UTC, datetime
from functools import reduce

import msgspec
import pytest

from majula.api.packages.results import result_json
from majula.store.operations import FetchAnswer, FetchedMessage
from majula.wire import jsontext
from majula.wire.headers import MSGPACK
from majula.wire.values import to_json_or_base64

FETCH = "@store.jobs.fetch"
pack = msgspec.msgpack.encode


def nested(levels):
    return reduce(lambda inner, _: [inner], range(levels), 1)


def answer_with(payload):
    payloads = [{"payload": {"a": [1, 2.0]}}, {"payload": payload}, {"data": b"\xff"}]
    return pack(FetchAnswer([FetchedMessage(at, 1, f"r{at}", "t", **one) for at, one in enumerate(payloads)], 30.0))


def seen_of(payload):
    """As the strictest reader sees it, within a package."""
    answer = jsontext.decode(b'{"result":%b}' % result_json(FETCH, MSGPACK, answer_with(payload)))["result"]
    before, odd, behind = answer["messages"]
    assert (before["payload"], odd["receipt"], behind["data"], answer["ack_s"]) == ({"a": [1, 2.0]}, "r1", "/w==", 30)
    return odd["payload"]


@pytest.mark.parametrize(
    "payload",
    [
        {True: 1},
        {None: 1},
        [{"a": {(1, 2): 1}}],
        {1: "number", "1": "text"},
        {b"a": "bytes", "YQ==": "text"},
        {"a": msgspec.msgpack.Ext(3, b"x")},
        nested(61),
        nested(400),
    ],
    ids=range(8),
)
def test_payload_without_a_json_form_comes_as_msgpack_beside_its_neighbours(payload):
    assert seen_of(payload) == {"msgpack": base64.b64encode(pack(payload)).decode()}


@pytest.mark.parametrize(
    ("payload", "seen"),
    [
        ({1: 1, 1.5: 2, b"a": 3}, {"1": 1, "1.5": 2, "YQ==": 3}),
        ([b"x", float("nan"), float("inf"), 2**64 - 1], ["eA==", None, None, 2**64 - 1]),
        (datetime(2030, 1, 2, tzinfo=UTC), "2030-01-02T00:00:00Z"),
        (nested(60), nested(60)),
        ({"a": [None, True, 1.0, "ä"]}, {"a": [None, True, 1.0, "ä"]}),
    ],
    ids=range(5),
)
def test_other_payloads_are_translated_as_the_results_of_all_functions(payload, seen):
    assert seen_of(payload) == seen
    assert result_json(FETCH, MSGPACK, answer_with(payload)) == to_json_or_base64(MSGPACK, answer_with(payload))


def test_field_of_a_newer_store_is_passed_on():
    answer = {"messages": [{"sequence": 1, "attempt": 1, "receipt": "r", "topic": "t", "new": 2}], "ack_s": 1.0}
    assert jsontext.decode(result_json(FETCH, MSGPACK, pack(answer))) == answer


@pytest.mark.parametrize("data", [pack(None), pack({"messages": [{"topic": {True: 1}}], "ack_s": 1}), b"\xc1", b""])
def test_result_that_is_no_answer_of_a_store_is_translated_as_a_whole(data):
    assert result_json(FETCH, MSGPACK, data) == to_json_or_base64(MSGPACK, data)
