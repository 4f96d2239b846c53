"""Answers of a group in the forms of JSON clients and of the Go API, and requests for members of version 1."""

import json

import pytest
from msgspec.msgpack import decode, encode

from majula.errors import InvalidRequest
from majula.raft import operations as raft
from majula.raft.values import answer_to_json, check_page, put_as_write, result_of

BYTES = {"base64": "/w=="}


@pytest.mark.parametrize(("value", "shown"), [(b"\xff", BYTES), ({"a": [1, None]}, {"a": [1, None]}), (None, None)])
def test_each_value_of_an_answer_becomes_json(value, shown):
    got = json.loads(answer_to_json(encode(raft.GetAnswer(value, 1, 1))))
    scanned = json.loads(answer_to_json(encode(raft.ScanAnswer((raft.KeyLine("k", value, 1),), False, 1))))
    changed = json.loads(answer_to_json(encode(raft.ChangesAnswer((raft.ChangeLine("k", value, 1),), 1))))
    assert got["value"] == scanned["keys"][0]["value"] == changed["changes"][0]["value"] == shown


def test_answer_without_values_stays_as_it_is():
    assert json.loads(answer_to_json(encode({"keys": 3, "leader": "a"}))) == {"keys": 3, "leader": "a"}


@pytest.mark.parametrize(
    ("operation", "answer", "result"),
    [
        (raft.GET, raft.GetAnswer(None, 4, 9), {"success": True, "value": None}),
        (raft.GET, raft.GetAnswer(None, 0, 9), {"success": False, "value": None, "error": "key not found"}),
        (raft.PUT, raft.WriteAnswer(4, "2/3"), {"success": True, "message": "revision 4, on the disks of 2/3 members"}),
    ],
)
def test_functions_of_the_go_api_tell_success_from_a_missing_key(operation, answer, result):
    assert decode(result_of(operation.name, encode(answer))) == result


def test_put_becomes_a_write_with_all_its_fields():
    write = put_as_write(encode(raft.PutRequest("g", "k", 1, expected=3, id="x", ttl_s=5.0)))
    assert decode(write, type=raft.WriteRequest) == raft.WriteRequest("g", (raft.Change("k", 1, expected=3, ttl_s=5.0),), "x")
    with pytest.raises(InvalidRequest, match=r"raft\.put: "):
        put_as_write(encode({"group": "g"}))


@pytest.mark.parametrize("at", [0, 5], ids=["first page", "later page"])
def test_gateway_accepts_a_page_of_the_requested_revision(at):
    check_page(encode(raft.ScanRequest("g", at=at)), encode(raft.ScanAnswer((), False, 5)))
