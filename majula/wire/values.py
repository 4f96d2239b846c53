"""Payloads of applications, as bytes and an `encoding`.

Bytes are sent as they are (RAW), everything else as msgpack. JSON comes from transports for JSON, and stays text. For a client
that uses JSON only, `to_json` turns any payload into JSON text; raw bytes become `{"base64": "..."}`. `models` and `arrays`
have the forms of Pydantic's and numpy's values.
"""

from __future__ import annotations

import binascii
import re
from itertools import product
from typing import Any

import msgspec
from pybase64 import b64decode, b64encode

from majula.errors import InvalidRequest
from majula.wire import jsontext
from majula.wire.headers import JSON, MSGPACK, RAW, Encoding, Fault
from majula.wire.models import encodable, plain

_encode_msgpack = msgspec.msgpack.Encoder(enc_hook=plain).encode
_decode_msgpack = msgspec.msgpack.Decoder().decode
_encode_json = msgspec.json.Encoder().encode
_decode_json = msgspec.json.Decoder().decode
_skip_json = msgspec.json.Decoder(msgspec.Raw).decode

REFUSAL_DATA_BYTES = 65_536
"""Limit for the data of a refusal. Errors take paths that are meant for small frames."""


class Encoded(msgspec.Struct, frozen=True, gc=False):
    """A payload that is encoded already, for programs that pass payloads on. As a whole payload, it is sent unchanged."""

    encoding: Encoding
    data: bytes


def encode_value(value: object) -> tuple[Encoding, bytes]:
    """The encoding and bytes of a value.

    Raises:
        InvalidRequest: msgpack cannot encode the value.
    """
    if isinstance(value, bytes):
        return RAW, value
    if type(value) is Encoded:
        return value.encoding, value.data
    if isinstance(value, bytearray | memoryview):
        return RAW, bytes(value)
    try:
        return MSGPACK, _encode_msgpack(encodable(value))
    except (TypeError, OverflowError, ValueError, RecursionError, BufferError) as error:
        raise InvalidRequest(f"this value cannot be sent: {error}") from None


def decode_value(encoding: Encoding, data: bytes | memoryview) -> Any:
    """The value of a payload; RAW: its bytes.

    Raises:
        InvalidRequest: the payload does not have this encoding.
    """
    if encoding == RAW:
        return bytes(data)
    try:
        return _decode_msgpack(data) if encoding == MSGPACK else _decode_json(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise InvalidRequest(f"the payload is malformed: {error}") from None


def _check_json(data: bytes) -> None:
    """Check that this is one JSON text, without numbers or nesting that some readers refuse.

    The payload becomes part of a package. Invalid JSON with a comma and a quotation mark in the right place could forge another
    package, such as the answer to a call. A number of 5,000 digits, or a thousand brackets, would make the whole text unreadable
    for some clients.
    """
    try:
        _skip_json(data)  # checks everything except UTF-8
        if not data.isascii():
            data.decode()
        if jsontext.is_suspect(data):
            jsontext.check(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise InvalidRequest(f"the payload is not JSON: {error}") from None


def to_json(encoding: Encoding, data: bytes) -> msgspec.Raw:
    """The payload as JSON text, for peers that speak JSON only.

    Raises:
        InvalidRequest: the payload does not have this encoding.
    """
    if encoding == JSON:
        if data:
            _check_json(data)
        return msgspec.Raw(data)
    if encoding == RAW:
        return msgspec.Raw(b'{"base64":"%b"}' % b64encode(data))
    try:
        return msgspec.Raw(_encode_json(decode_value(encoding, data)))
    except (TypeError, ValueError, RecursionError) as error:
        raise InvalidRequest(f"the payload has no JSON form: {error}") from None


def to_json_or_base64(encoding: Encoding, data: bytes) -> bytes:
    """The payload as JSON text. If it has no JSON form, its bytes in base64, so that nothing is lost or refused late."""
    try:
        return bytes(to_json(encoding, data))
    except InvalidRequest:
        return bytes(to_json(RAW, data))


def refusal_json(fault: Fault, encoding: Encoding, body: bytes) -> bytes:
    """The data that a provider has attached to `invalid_request`, as JSON text. It is the body of the RESULT.

    Empty: there is none, or it is too large or malformed. The caller gets the code and the message in any case.
    """
    if fault.code != InvalidRequest.code or not 0 < len(body) <= REFUSAL_DATA_BYTES:
        return b""
    try:
        return bytes(to_json(encoding, body))
    except InvalidRequest:
        return b""


def refusal_detail(fault: Fault, encoding: Encoding, body: bytes) -> dict[str, object]:
    """The data of a refusal, as a part of the error's detail."""
    try:
        return {"data": _decode_json(text)} if (text := refusal_json(fault, encoding, body)) else {}
    except msgspec.DecodeError:
        return {}


BASE64 = b'{"base64":"'
WRAPPED_MSGPACK = b'{"msgpack":"'
"""The beginnings of the two wrappings, as Majula spells them. Other writers of JSON add white space and escapes."""

_WRAPPED: dict[str, Encoding] = {"base64": RAW, "msgpack": MSGPACK}

# Two filters spare other payloads a second decoding: the first four bytes that a wrapping can have, then its key.
_SPACED_STARTS = map(bytes, product(b" \t\r\n{", b" \t\r\n{", b' \t\r\n{"', b' \t\r\n{"bm\\'))
_WRAPPING_STARTS = frozenset([b'{"ba', b'{"ms', b'{"b\\', b'{"m\\', b'{"\\u', *_SPACED_STARTS])
_match_wrapping_key = re.compile(rb'\s*+\{\s*+"(?:base64"|msgpack"|\w{0,6}+\\u00)').match

_LARGE_BYTES = 65_536
"""The payload size from which `avoid_base64` applies."""


_PAYLOAD_NESTING = jsontext.NESTING - 4  # a package, its result, the list of messages and the message are around it


def to_inner_json(encoding: Encoding, data: bytes) -> bytes:
    """A payload as JSON text that every reader accepts within a list of messages.

    Raises:
        InvalidRequest: it has no JSON form, two keys of a map would be the same text, or it is nested too deeply.
    """
    text = bytes(to_json(encoding, data))
    jsontext.check(text, nesting=_PAYLOAD_NESTING)
    return text


def to_json_or_msgpack(data: bytes) -> bytes:
    """A msgpack value as `to_inner_json` gives it, or else as `{"msgpack": "<base64>"}`."""
    try:
        return to_inner_json(MSGPACK, data)
    except InvalidRequest:
        return to_exact_json(MSGPACK, data)


def to_exact_json(encoding: Encoding, data: bytes, *, avoid_base64: bool = False) -> bytes:
    """The payload as JSON text, from which `from_exact_json` makes the same value.

    JSON changes nested bytes, NaN, times, and keys that are no text. So msgpack becomes `{"msgpack": "<base64>"}`, which is also
    faster than a translation, and keeps the size that a gateway compares with its limit.

    avoid_base64: use JSON where it carries the same value, for an older gateway whose requests have no room for base64.
    """
    if encoding == MSGPACK and (len(data) < _LARGE_BYTES or not avoid_base64):
        return b'{"msgpack":"%b"}' % b64encode(data)
    try:
        if encoding != MSGPACK:
            text = bytes(to_json(encoding, data))
            if not looks_like_msgpack(text):
                return text
            data = _encode_msgpack(_decode_json(text))  # a value of the application that only looks similar
        else:
            value = _decode_msgpack(data)
            text = _encode_json(value)
            _check_json(text)
            if _decode_json(text) == value and not text.startswith((WRAPPED_MSGPACK, BASE64)):
                return text
    except InvalidRequest, msgspec.DecodeError, UnicodeDecodeError, TypeError, ValueError, RecursionError:
        if encoding != MSGPACK:
            return bytes(to_json(RAW, data))
    return b'{"msgpack":"%b"}' % b64encode(data)


def from_exact_json(text: bytes) -> tuple[Encoding, bytes]:
    """Encoding and bytes of a payload that came as the text of `to_exact_json`, in any spelling, or as other JSON."""
    if text[:4] not in _WRAPPING_STARTS:
        return JSON, text
    if text.endswith(b'"}'):
        try:
            if text.startswith(WRAPPED_MSGPACK):
                return MSGPACK, b64decode(text[len(WRAPPED_MSGPACK) : -2], validate=True)
            if text.startswith(BASE64):
                return RAW, b64decode(text[len(BASE64) : -2], validate=True)
        except binascii.Error:
            pass  # it has escapes, or only looks similar
    return _decode_wrapping(text) if _match_wrapping_key(text) else (JSON, text)


def _decode_wrapping(text: bytes) -> tuple[Encoding, bytes]:
    try:
        ((key, value),) = _decode_json(text).items()
        return _WRAPPED[key], b64decode(value, validate=True)
    except msgspec.DecodeError, KeyError, TypeError, ValueError, RecursionError:
        return JSON, text  # a value of the application that only looks similar


def looks_like_msgpack(text: bytes) -> bool:
    """Whether a reader of `to_exact_json` could take this JSON value of an application for wrapped msgpack."""
    if text[:4] not in _WRAPPING_STARTS or text.startswith(BASE64):
        return False
    return text.startswith(WRAPPED_MSGPACK) or from_exact_json(text)[0] == MSGPACK


def unwrap_bytes(encoding: Encoding, data: bytes) -> tuple[Encoding, bytes]:
    """A received payload. JSON carries bytes as `{"base64": "..."}`, in any spelling; these become bytes again."""
    if encoding == JSON and data[:4] in _WRAPPING_STARTS and _match_wrapping_key(data):
        inner_encoding, inner = from_exact_json(data)
        if inner_encoding == RAW:
            return RAW, inner
    return encoding, data
