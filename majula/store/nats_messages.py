"""A record as a NATS message. Other NATS clients may publish any bytes, and each such message is a record too."""

from __future__ import annotations

import base64
import re
import string
from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime
from typing import Any, Final
from urllib.parse import quote, unquote

import msgspec

from majula.nats.headers import read_headers
from majula.store.engine import Record
from majula.store.streams import subject_of
from majula.wire.headers import JSON, MSGPACK, NAME_BYTES, RAW, Encoding

_ID: Final = "Nats-Msg-Id"
_OWN_ID: Final = "Majula-Message-Id"
"""The id of a record whose `repeat_key` is in `_ID`."""
_SOURCE_NODE: Final = "Majula-Source-Node"
_SOURCE_STORED_AT: Final = "Majula-Source-Stored-At"
_CONTENT_TYPE: Final = "Content-Type"
_ESCAPED: Final = "Majula-Headers"
"""A JSON map of the headers that NATS would change, refuse or obey."""

_CONTENT_TYPES: Final = {RAW: "application/octet-stream", MSGPACK: "application/msgpack", JSON: "application/json"}
_ENCODINGS: Final = {name: encoding for encoding, name in _CONTENT_TYPES.items()}
_FIELDS: Final = (_ID, _OWN_ID, _CONTENT_TYPE, _SOURCE_NODE, _SOURCE_STORED_AT)
_RESERVED: Final = frozenset(name.lower() for name in (*_FIELDS, _ESCAPED, "status", "description"))
_TIME: Final = re.compile(r"[0-9]{1,10}\.[0-9]{3}")
# Server 2.9 finds its own headers by searching the whole block for their names, so no value may contain this either.
_SERVERS: Final = "Nats-"
_PLAIN_NAME: Final = re.compile(r"[A-Za-z0-9_.-]+")
_PLAIN_VALUE: Final = re.compile(r"[!-~]([ -~]*[!-~])?")
_PLAIN_IN_ID: Final = string.punctuation.replace("%", "")
_FRACTION: Final = re.compile(r"\.(\d+)")


def headers_of(record: Record) -> dict[str, str]:
    """The NATS headers of a record. `record_of` gives back exactly its id and headers."""
    headers = {_CONTENT_TYPE: _CONTENT_TYPES[record.encoding]}
    if record.repeat_key:
        headers[_ID] = _quoted(record.repeat_key)
        headers[_OWN_ID] = _quoted(record.id)
    elif record.id:
        headers[_ID] = _quoted(record.id)
    if record.source_node:
        headers[_SOURCE_NODE] = _quoted(record.source_node)
    if record.source_stored_at:
        headers[_SOURCE_STORED_AT] = f"{record.source_stored_at:.3f}"
    escaped = {}
    for name, value in (record.headers or {}).items():
        if _is_plain(name, value):
            headers[name] = value
        else:
            escaped[name] = value
    if escaped:
        headers[_ESCAPED] = msgspec.json.encode(escaped).decode().replace(_SERVERS, r"\u004eats-")
    return headers


def record_of(store: str, subject: str, headers: Mapping[str, str], data: bytes, mark: int) -> Record:
    """The record in a NATS message, which any NATS client may have published."""
    own = {name: value for name, value in headers.items() if name not in _FIELDS}
    if _ESCAPED in own:
        own.update(_unescaped(own.pop(_ESCAPED)))
    encoding = _encoding_of(headers.get(_CONTENT_TYPE, _CONTENT_TYPES[JSON]), data)
    id = unquote(headers.get(_OWN_ID, headers.get(_ID, "")))
    topic = subject.removeprefix(subject_of(store, ""))
    node = unquote(headers.get(_SOURCE_NODE, ""))[:NAME_BYTES]
    time = _TIME.fullmatch(headers.get(_SOURCE_STORED_AT, ""))
    return Record(topic, encoding, data, own or None, id, mark, source_node=node, source_stored_at=float(time[0]) if time else 0)


def stored_record(store: str, message: Mapping[str, Any]) -> Record:
    """The record in the `message` of an answer to `STREAM.MSG.GET`."""
    headers = read_headers(base64.b64decode(message.get("hdrs") or ""))
    return record_of(store, message["subject"], headers, base64.b64decode(message.get("data") or ""), _mark_of(message["time"]))


def size_of(record: Record) -> int:
    """The bytes of topic, data, headers, id and source in the answer of a fetch."""
    size = len(record.data)
    if record.encoding == JSON:  # as msgpack, `0.5,` has nine bytes
        with suppress(OverflowError, RecursionError):  # it stays bytes
            size = max(size, len(msgspec.msgpack.encode(msgspec.json.decode(record.data))))
    return size + len(msgspec.msgpack.encode((record.topic, record.headers, record.id))) + len(record.source_node.encode())


def _mark_of(timestamp: str) -> int:
    """A timestamp in nanoseconds since 1970, which neither `datetime` nor a float can hold."""
    fraction = _FRACTION.search(timestamp)
    seconds = int(datetime.fromisoformat(_FRACTION.sub("", timestamp)).timestamp())
    return seconds * 10**9 + (int(fraction[1].ljust(9, "0")) if fraction else 0)


def _quoted(id: str) -> str:
    return quote(id, safe=_PLAIN_IN_ID).replace(_SERVERS, "%4Eats-")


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
    """The encoding for a content type. Data that is not what its type says is bytes."""
    encoding = _ENCODINGS.get(content_type.partition(";")[0].strip().lower(), RAW)
    try:
        if encoding == JSON:
            msgspec.json.decode(data)
        elif encoding == MSGPACK:
            msgspec.msgpack.decode(data, type=msgspec.Raw)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return RAW
    return encoding
