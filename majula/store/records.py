"""Between the messages of clients and the records of engines. The limits are the same on all engines."""

from __future__ import annotations

from hashlib import blake2s
from typing import Final

import msgspec

from majula.errors import InvalidRequest, TooLarge
from majula.nats.subjects import check_subject
from majula.store.engine import Delivery, Record
from majula.store.operations import DEAD, FetchedMessage, NewMessage
from majula.wire.headers import JSON, RAW, Encoding
from majula.wire.sizes import STORE_ENVELOPE_BYTES
from majula.wire.values import decode_value, encode_value

ID_BYTES: Final = 128

_FRAMING_BYTES: Final = 400
"""What the answer of a fetch adds to a record at most: the names of fields, numbers and the receipt."""
_DEAD_BYTES: Final = 300
"""What a dead letter adds to its message at most: three headers and an id."""

_encode = msgspec.msgpack.Encoder().encode


def record_bytes(store: str, message_bytes: int) -> int:
    """The largest record of a store: it fits the answer of a fetch, also as a dead letter."""
    return message_bytes + STORE_ENVELOPE_BYTES - _FRAMING_BYTES - (0 if store.endswith(DEAD) else _DEAD_BYTES)


def fetch_limits(limit: int, message_bytes: int) -> tuple[int, int]:
    """How many records, and of how many bytes together, fit the answer of a fetch."""
    limit = max(1, min(limit, message_bytes // (2 * _FRAMING_BYTES)))
    return limit, message_bytes - limit * _FRAMING_BYTES


def record_of(message: NewMessage, limit_bytes: int) -> Record:
    """The record of an appended message.

    Raises:
        InvalidRequest, TooLarge
    """
    if message.data is not None and message.payload is not None:
        raise InvalidRequest("a message has `payload` or `data`, not both")
    if len(message.id.encode()) > ID_BYTES:
        raise InvalidRequest(f"an id has at most {ID_BYTES} bytes")
    encoding, data = encode_value(message.payload if message.data is None else message.data)
    record = Record(check_subject(message.topic), encoding, data, message.headers or None, message.id)
    size = len(_encode(record))
    if size > limit_bytes:
        raise TooLarge(
            f"the message has {size} bytes with topic, headers and id; a store takes {limit_bytes}", limit_bytes=limit_bytes
        )
    return record


def message_of(topic: str, encoding: Encoding, data: bytes, headers: dict[str, str] | None, id: str) -> NewMessage:
    """An encoded message, as `append` takes it. Data that is no value stays bytes."""
    if encoding != RAW:
        try:
            value = decode_value(encoding, data)
            if encoding == JSON:
                encode_value(value)  # JSON has numbers that msgpack has not
        except InvalidRequest:
            return NewMessage(topic, None, data, headers, id)
        return NewMessage(topic, value, None, headers, id)
    return NewMessage(topic, None, data, headers, id)


def fetched(delivery: Delivery) -> FetchedMessage:
    """A delivery, as `fetch` returns it."""
    record = delivery.record
    found = message_of(record.topic, record.encoding, record.data, record.headers, record.id)
    return FetchedMessage(
        delivery.sequence, delivery.attempt, delivery.receipt, found.topic, found.payload, found.data, found.headers, found.id
    )


def dead_letter(consumer: str, delivery: Delivery) -> NewMessage:
    """The message that a consumer has given up, for the store of dead letters."""
    record = delivery.record
    headers = {
        **(record.headers or {}),
        "Majula-Consumer": consumer,
        "Majula-Sequence": str(delivery.sequence),
        "Majula-Attempts": str(delivery.attempt - 1),
    }
    # After a loss or a restore, another message may have the same sequence. Its dead letter must not count as a repetition.
    digest = blake2s(_encode(record), digest_size=8).hexdigest()
    return message_of(record.topic, record.encoding, record.data, headers, f"{consumer}.{delivery.sequence}.{digest}")
