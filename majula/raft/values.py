"""Answers of groups, as clients that use JSON and programs of the Go API get them; and requests to members of version 1."""

from __future__ import annotations

from typing import Any

import msgspec

from majula.errors import Compacted, InvalidRequest
from majula.messages.base import DECODE_ERRORS
from majula.raft.operations import GET, Change, GetAnswer, PutRequest, WriteAnswer, WriteRequest
from majula.wire.headers import MSGPACK, RAW
from majula.wire.values import decode_value, to_json, to_json_or_base64

_encode_json = msgspec.json.Encoder().encode
_encode = msgspec.msgpack.Encoder().encode


def answer_to_json(answer: bytes) -> bytes:
    """The answer of an operation as JSON. Bytes become `{"base64": "..."}`, as in messages."""
    found = decode_value(MSGPACK, answer)
    for lines in ([found], found.get("keys"), found.get("changes")):
        # In the answer of `raft.status`, `keys` is a number.
        if not isinstance(lines, list):
            continue
        for line in lines:
            if "value" in line:
                line["value"] = _to_json(line["value"])
    return _encode_json(found)


def result_of(operation: str, answer: bytes) -> bytes:
    """The answer as the result of the function `put`, `get` or `delete`. Both are msgpack."""
    if operation == GET.name:
        got = msgspec.msgpack.decode(answer, type=GetAnswer)
        if not got.revision:
            return _encode({"success": False, "value": None, "error": "key not found"})
        return _encode({"success": True, "value": got.value})
    written = msgspec.msgpack.decode(answer, type=WriteAnswer)
    return _encode({"success": True, "message": f"revision {written.revision}, on the disks of {written.durable} members"})


def put_as_write(parameters: bytes) -> bytes:
    """The parameters of `raft.put` as those of `raft.write`. A leader of version 1 ignores a TTL there, and refuses it here.

    Raises:
        InvalidRequest: they are malformed.
    """
    try:
        put = msgspec.msgpack.decode(parameters, type=PutRequest, strict=False)
    except DECODE_ERRORS as error:
        raise InvalidRequest(f"raft.put: {error}") from None
    return _encode(WriteRequest(put.group, (Change(put.key, put.value, expected=put.expected, ttl_s=put.ttl_s),), put.id))


class _Page(msgspec.Struct):
    at: int = 0


def check_page(parameters: bytes, answer: bytes) -> None:
    """Raise Compacted if a page of a scan is not of the requested revision. A member of version 1 ignores `at`."""
    wanted = msgspec.msgpack.decode(parameters, type=_Page, strict=False).at
    if wanted and wanted != msgspec.msgpack.decode(answer, type=_Page).at:
        raise Compacted(f"a member of an older version cannot go on with revision {wanted}: update it, or begin the scan again")


def _to_json(value: Any) -> msgspec.Raw:
    return to_json(RAW, value) if isinstance(value, bytes) else msgspec.Raw(to_json_or_base64(MSGPACK, _encode(value)))
