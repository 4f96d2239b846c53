"""The news of a followed log as JSON."""

from __future__ import annotations

import msgspec

from majula.errors import ProtocolError
from majula.messages.base import DECODE_ERRORS
from majula.store.log_pages import FollowedBatch
from majula.wire.headers import MSGPACK, Followed
from majula.wire.values import to_exact_json

_encode = msgspec.json.Encoder().encode
_decode = msgspec.msgpack.Decoder(FollowedBatch).decode


def batch_for_json(body: bytes) -> FollowedBatch:
    """The body of a FOLLOWED frame, with payloads for an encoder of JSON. Raises ProtocolError if it is malformed."""
    try:
        batch = _decode(body)
    except DECODE_ERRORS as error:
        raise ProtocolError(f"the body of a FOLLOWED frame is malformed: {error}") from None
    return msgspec.structs.replace(batch, messages=[entry.for_json() for entry in batch.messages])


def followed_package(header: Followed, body: bytes, *, is_exact: bool) -> bytes:
    """The package for a FOLLOWED frame. is_exact: the client reads MessagePack."""
    args = msgspec.Raw(to_exact_json(MSGPACK, body)) if is_exact else batch_for_json(body)
    return _encode({"method": "FOLLOWED", "name": header.name, "topic": header.topic, "slot": header.slot, "args": args})
