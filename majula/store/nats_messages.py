"""A record as a NATS message, and what a node knows of the messages that it has pulled."""

from __future__ import annotations

import re
import string
from collections.abc import Iterable, Mapping
from typing import Final
from urllib.parse import quote, unquote

import msgspec

from majula.store.engine import Record
from majula.store.operations import MOST_MESSAGES, MOST_UNSETTLED
from majula.store.streams import subject_of
from majula.wire.headers import JSON, MSGPACK, RAW, Encoding

_ID: Final = "Nats-Msg-Id"
_CONTENT_TYPE: Final = "Content-Type"
_ESCAPED: Final = "Majula-Headers"
"""A JSON map of the headers that NATS would change, refuse or obey."""

_CONTENT_TYPES: Final = {RAW: "application/octet-stream", MSGPACK: "application/msgpack", JSON: "application/json"}
_ENCODINGS: Final = {name: encoding for encoding, name in _CONTENT_TYPES.items()}
_RESERVED: Final = frozenset({_CONTENT_TYPE.lower(), _ESCAPED.lower(), "status", "description"})
# Server 2.9 finds its own headers by searching the whole block for their names, so no value may contain this either.
_SERVERS: Final = "Nats-"
_PLAIN_NAME: Final = re.compile(r"[A-Za-z0-9_.-]+")
_PLAIN_VALUE: Final = re.compile(r"[!-~]([ -~]*[!-~])?")
_PLAIN_IN_ID: Final = string.punctuation.replace("%", "")


class LargeMessages:
    """The sizes of the large messages that consumers have fetched at this node and not finished.

    If a message that is due again exceeds the bytes left in a pull, server 2.9.10 skips it until `ack_s` has passed, and repeats
    a finished one. So a pull asks for no more messages than would fit if each were the largest of these.
    """

    def __init__(self) -> None:
        self._sizes: dict[str, dict[int, int]] = {}

    def batch(self, consumer: str, limit: int, limit_bytes: int) -> int:
        """How many messages the next pull may ask for."""
        largest = max(self._sizes.get(consumer, {}).values(), default=1)
        return max(min(limit, limit_bytes // largest), 1)

    def note(self, consumer: str, sequence: int, size: int, limit_bytes: int) -> None:
        """A message was fetched."""
        if size * MOST_MESSAGES > limit_bytes:
            sizes = self._sizes.setdefault(consumer, {})
            sizes[sequence] = size
            if len(sizes) > MOST_UNSETTLED:  # some were finished at other nodes
                del sizes[next(iter(sizes))]

    def finish(self, consumer: str, sequences: Iterable[int]) -> None:
        """These messages are done."""
        if sizes := self._sizes.get(consumer):
            for sequence in sequences:
                sizes.pop(sequence, None)

    def clear(self, consumer: str) -> None:
        """The consumer has no unsettled message."""
        self._sizes.pop(consumer, None)


def headers_of(record: Record) -> dict[str, str]:
    """The NATS headers of a record. `record_of` gives back exactly its id and headers."""
    headers = {_CONTENT_TYPE: _CONTENT_TYPES[record.encoding]}
    if record.id:
        headers[_ID] = quote(record.id, safe=_PLAIN_IN_ID).replace(_SERVERS, "%4Eats-")
    escaped = {}
    for name, value in (record.headers or {}).items():
        if _is_plain(name, value):
            headers[name] = value
        else:
            escaped[name] = value
    if escaped:
        headers[_ESCAPED] = msgspec.json.encode(escaped).decode().replace(_SERVERS, r"\u004eats-")
    return headers


def record_of(store: str, subject: str, headers: Mapping[str, str], data: bytes) -> Record:
    """The record in a NATS message, which any NATS client may have published."""
    own = {name: value for name, value in headers.items() if name not in (_ID, _CONTENT_TYPE)}
    if _ESCAPED in own:
        own.update(_unescaped(own.pop(_ESCAPED)))
    encoding = _encoding_of(headers.get(_CONTENT_TYPE, _CONTENT_TYPES[JSON]), data)
    return Record(subject.removeprefix(subject_of(store, "")), encoding, data, own or None, unquote(headers.get(_ID, "")))


def _is_plain(name: str, value: str) -> bool:
    if name.lower() in _RESERVED or _SERVERS in name or _SERVERS in value:
        return False
    return bool(_PLAIN_NAME.fullmatch(name) and _PLAIN_VALUE.fullmatch(value))


def _unescaped(text: str) -> dict[str, str]:
    try:
        return msgspec.json.decode(text, type=dict[str, str])
    except msgspec.DecodeError:
        return {_ESCAPED: text}


def _encoding_of(content_type: str, data: bytes) -> Encoding:
    """Data that is not what its type says is bytes."""
    encoding = _ENCODINGS.get(content_type.partition(";")[0].strip().lower(), RAW)
    try:
        if encoding == JSON:
            msgspec.json.decode(data)
        elif encoding == MSGPACK:
            msgspec.msgpack.decode(data, type=msgspec.Raw)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return RAW
    return encoding
