"""Between the messages of clients and the records of engines. The limits are the same on all engines."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from hashlib import blake2s
from typing import Final

import msgspec

from majula.errors import InvalidRequest, TooLarge
from majula.nats.subjects import check_subject
from majula.store.attempts import is_last_attempt
from majula.store.engine import Delivery, Record
from majula.store.operations import DEAD, ERROR_CHARACTERS, ID_BYTES, FetchedMessage, NewMessage
from majula.wire import jsontext
from majula.wire.headers import JSON, RAW, Encoding
from majula.wire.sizes import STORE_ENVELOPE_BYTES
from majula.wire.values import decode_value, encode_value

_FRAMING_BYTES: Final = 400
"""What the answer of a fetch adds to a record at most: the names of fields, numbers, the receipt and the source."""
_SOURCE_BYTES: Final = 64
"""How much of `_FRAMING_BYTES` is for the id of the source. The rest of a longer one counts as part of the message."""
_NO_SOURCE_BYTES: Final = 2
"""What the empty source of a record takes."""
_DEAD_BYTES: Final = 600
"""What a dead letter adds to its message at most: its id, its headers, and the starts of an error and a label."""
_ERROR_BYTES: Final = 150
"""How much of its error a shortened dead letter keeps."""
_WORKER_BYTES: Final = 32
"""How much of its worker's label a shortened dead letter keeps."""

CONSUMER = "Majula-Consumer"
SEQUENCE = "Majula-Sequence"
ATTEMPTS = "Majula-Attempts"
ID = "Majula-Id"
ERROR = "Majula-Error"
PART = "Majula-Part"
"""The headers of a dead letter."""
WORKER: Final = "Majula-Worker"
"""The header of a dead letter that names the worker of its last attempt, if the store knows it."""
FOR: Final = "Majula-For"
"""The header of a dead letter that has returned to a log: the consumer that is to get it. The others have had it."""
OMITTED: Final = "Majula-Omitted"
"""In a `peek`, the only header of a message that is too large for the answer: the bytes of its data."""

_OF_NODE: Final = "\n"
"""The start of a key that counts for one node only. No id of a node has this character."""

_encode = msgspec.msgpack.Encoder().encode


def record_bytes(store: str, message_bytes: int) -> int:
    """The largest record of a store: it fits the answer of a fetch, also as a dead letter."""
    return message_bytes + STORE_ENVELOPE_BYTES - _FRAMING_BYTES - (0 if store.endswith(DEAD) else _DEAD_BYTES)


def fetch_limits(limit: int, message_bytes: int) -> tuple[int, int]:
    """How many records, and of how many bytes together, fit the answer of a fetch."""
    limit = max(1, min(limit, message_bytes // (2 * _FRAMING_BYTES)))
    return limit, message_bytes - limit * _FRAMING_BYTES


def record_of(message: NewMessage, limit_bytes: int, source_node: str = "") -> Record:
    """The record of an appended message. source_node: where it is proven to come from; what the message says does not count.

    Raises:
        InvalidRequest, TooLarge
    """
    if message.data is not None and message.payload is not None:
        raise InvalidRequest("a message has `payload` or `data`, not both")
    if max(len(message.id.encode()), len(message.repeat_key.encode())) > ID_BYTES:
        raise InvalidRequest(f"an id has at most {ID_BYTES} bytes")
    if message.json_text:
        encoding, data = _encode_json_text(message)
    else:
        encoding, data = encode_value(message.payload if message.data is None else message.data)
    record = Record(check_subject(message.topic), encoding, data, message.headers or None, message.id)
    size = len(_encode(record)) - _NO_SOURCE_BYTES + max(0, len(source_node) - _SOURCE_BYTES)
    if size > limit_bytes:
        raise TooLarge(
            f"the message has {size} bytes with topic, headers and id; a store takes {limit_bytes}", limit_bytes=limit_bytes
        )
    # These do not count: they are not delivered, or are part of `_FRAMING_BYTES`.
    return msgspec.structs.replace(
        record,
        delay_s=message.delay_s or 0,
        repeat_key=_repeat_key(message, source_node),
        source_node=source_node,
        source_stored_at=message.at or 0,
    )


def _encode_json_text(message: NewMessage) -> tuple[Encoding, bytes]:
    if message.data is not None or message.payload is not None:
        raise InvalidRequest("a message with `json_text` has neither `payload` nor `data`")
    text = message.json_text.encode()
    _, packed = encode_value(jsontext.decode(text))
    if len(packed) > _FRAMING_BYTES:
        # Programs get msgpack, which may be longer. Engines count the stored bytes, and must not overfill an answer.
        text = text.ljust(len(packed))
    return JSON, text


def _repeat_key(message: NewMessage, source_node: str) -> str:
    """The key of a forwarded message has its node, so that no other node can make it look like a repetition."""
    key = message.repeat_key or message.id
    if key and (message.at is not None or key.startswith(_OF_NODE)):
        return f"{_OF_NODE}{source_node}{_OF_NODE}{key}"
    return message.repeat_key


def moved(record: Record, headers: dict[str, str] | None, id: str) -> NewMessage:
    """A record for another store, with its source."""
    message = message_of(record.topic, record.encoding, record.data, headers, id)
    return msgspec.structs.replace(message, at=record.source_stored_at or None, source_node=record.source_node)


def message_of(topic: str, encoding: Encoding, data: bytes, headers: dict[str, str] | None, id: str) -> NewMessage:
    """An encoded message, as `append` takes it. Data that is no value stays bytes."""
    if encoding == JSON and (text := _spelled_text(data)):
        return NewMessage(topic, None, None, headers, id, json_text=text)
    return NewMessage(topic, *_payload_and_data(encoding, data), headers, id)


def _spelled_text(data: bytes) -> str:
    """Return JSON whose numbers have a spelling of their own, if `append` would take it. Otherwise the text is empty."""
    try:
        # Most texts have no such number, and need not be decoded twice.
        if not jsontext.has_own_spelling(data):
            return ""
        jsontext.decode(data)
    except InvalidRequest, ValueError:
        return ""
    return data.decode().strip()


def _payload_and_data(encoding: Encoding, data: bytes) -> tuple[object, bytes | None]:
    if encoding == RAW:
        return None, data
    try:
        value = decode_value(encoding, data)
        if encoding == JSON:
            encode_value(value)  # JSON has numbers that msgpack has not
    except InvalidRequest:
        return None, data
    return value, None


def as_seen_by(consumer: str, record: Record) -> Record | None:
    """A record of a log, without `FOR`: a handler may pass its headers on. None: it is for another consumer."""
    if not record.headers or FOR not in record.headers:
        return record
    headers = dict(record.headers)
    if headers.pop(FOR) != consumer:
        return None
    return msgspec.structs.replace(record, headers=headers or None)


def has_id(record: Record, id: str | None) -> bool:
    """Whether a message has this id; None: any. A dead letter also has the id of its job."""
    headers = record.headers or {}
    return id is None or id == record.id or (CONSUMER in headers and id == headers.get(ID, ""))


def fetched(delivery: Delivery, attempts: int = 0, *, json_text: bool = False) -> FetchedMessage:
    """A delivery, as `fetch` returns it. attempts: the store's limit. json_text: that of the request."""
    record = delivery.record
    text = _spelled_text(record.data) if json_text and record.encoding == JSON else ""
    payload, data = (None, None) if text else _payload_and_data(record.encoding, record.data)
    due_at = delivery.stored_at + record.delay_s if record.delay_s and not delivery.attempt else 0.0
    is_last = not delivery.is_excused and is_last_attempt(delivery.failures, attempts)
    failures = attempts - 1 if is_last else delivery.failures  # JetStream may count more
    return FetchedMessage(
        delivery.sequence,
        delivery.attempt,
        delivery.receipt,
        record.topic,
        payload,
        data,
        record.headers,
        record.id,
        delivery.stored_at,
        delivery.is_suspect,
        delivery.retry_at or due_at,
        failures,
        is_last,
        record.source_node,
        record.source_stored_at,
        delivery.state,
        text or msgspec.UNSET,
    )


def answer_of(
    deliveries: Sequence[Delivery], message_bytes: int, attempts: int = 0, *, json_text: bool = False
) -> list[FetchedMessage]:
    """The first deliveries that fit into the answer of a fetch together. Empty: the first one is too large.

    Engines keep to their `limit_bytes`, except with the first message. But JSON of other NATS clients may grow as msgpack.
    """
    messages = [fetched(delivery, attempts, json_text=json_text) for delivery in deliveries]
    has_json = JSON in [delivery.record.encoding for delivery in deliveries]
    unchecked = messages if has_json else messages[:1]
    left_bytes = message_bytes + STORE_ENVELOPE_BYTES - 32
    for count, message in enumerate(unchecked):
        left_bytes -= len(_encode(message))
        if left_bytes < 0:
            return messages[:count]
    return messages


def omitted(delivery: Delivery) -> FetchedMessage:
    """What a `peek` shows of a message that is too large for it."""
    record = delivery.record
    headers = {OMITTED: str(len(record.data))}
    return fetched(msgspec.structs.replace(delivery, record=_without_data(record, headers)))


def as_followed(record: Record, message_bytes: int) -> Record:
    """A record as followers get it. One that was stored under a higher limit, and fits no answer now, is shown as by `peek`."""
    size = len(_encode((record.topic, record.data, record.headers, record.id)))
    if size <= message_bytes + STORE_ENVELOPE_BYTES - _FRAMING_BYTES:
        return record
    return _without_data(record, {OMITTED: str(len(record.data))})


def _without_data(record: Record, headers: dict[str, str]) -> Record:
    encoding, data = encode_value(None)
    return msgspec.structs.replace(record, topic=record.topic[:256], encoding=encoding, data=data, headers=headers, id="")


def dead_letter(consumer: str, delivery: Delivery, *, is_short: bool = False) -> NewMessage:
    """The message that a consumer has given up, for the store of dead letters. is_short: keep only the start of its error."""
    record = delivery.record
    own = {name: value for name, value in (record.headers or {}).items() if name not in (ID, PART, FOR, WORKER)}
    headers = own | _dead_headers(consumer, delivery, is_short=is_short) | ({ID: record.id} if record.id else {})
    return moved(record, headers, _key_of(consumer, delivery))


def dead_parts(consumer: str, delivery: Delivery, part_bytes: int) -> list[NewMessage]:
    """Split a message that the store of dead letters cannot take as it is into pieces of a msgpack map that has all of it."""
    record = delivery.record
    whole = _encode({"topic": record.topic, "id": record.id, "headers": record.headers, "data": record.data})
    headers = _dead_headers(consumer, delivery, is_short=True)
    key = _key_of(consumer, delivery)
    starts = range(0, len(whole), part_bytes)
    places = [f"{number}/{len(starts)}" for number in range(1, len(starts) + 1)]
    part = partial(msgspec.structs.replace, record, topic="part", encoding=RAW)
    return [
        moved(part(data=whole[start : start + part_bytes]), headers | {PART: place}, f"{key}.{place}")
        for start, place in zip(starts, places, strict=True)
    ]


def _dead_headers(consumer: str, delivery: Delivery, *, is_short: bool) -> dict[str, str]:
    error = delivery.cause_of_death[:ERROR_CHARACTERS]
    worker = delivery.last_worker
    if is_short:
        error = _cut(error, _ERROR_BYTES)
        worker = _cut(worker, _WORKER_BYTES)
    headers = {CONSUMER: consumer, SEQUENCE: str(delivery.sequence), ATTEMPTS: str(delivery.attempt), ERROR: error}
    if worker:
        headers[WORKER] = worker
    return headers


def _cut(text: str, size_bytes: int) -> str:
    return text.encode()[:size_bytes].decode(errors="ignore")


def _key_of(consumer: str, delivery: Delivery) -> str:
    """The key by which a store recognises a repeated append of this message.

    After a loss or a restore, another message may have the same sequence. It must not count as a repetition.
    """
    return f"{consumer}.{delivery.sequence}.{blake2s(_encode((delivery.record, delivery.life)), digest_size=8).hexdigest()}"


def revived(letter: Delivery, *, is_log: bool) -> NewMessage:
    """The job of a dead letter, for the store that it came from. is_log: that store is a log.

    Raises:
        InvalidRequest: the letter is only a part.
    """
    record = letter.record
    headers = dict(record.headers or {})
    if PART in headers:
        raise InvalidRequest(f"it is part {headers[PART]:.20} of a message that no store takes as it is")
    consumer = headers.get(CONSUMER)
    id = record.id if consumer is None else headers.get(ID, "")  # without a consumer, a program has appended it itself
    if consumer:
        for name in (CONSUMER, SEQUENCE, ATTEMPTS, ID, ERROR, WORKER):
            headers.pop(name, None)
        if is_log:  # else its other consumers would get the message again
            headers[FOR] = consumer
    return msgspec.structs.replace(moved(record, headers or None, id), repeat_key=_key_of("revived", letter))
