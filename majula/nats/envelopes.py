"""Payloads, headers, deadlines and errors in the form that NATS carries, which programs without Majula can read and write."""

from __future__ import annotations

import re
from collections.abc import Mapping
from math import ceil
from typing import Final

import msgspec

from majula.errors import BY_CODE, InvalidRequest, MajulaError, NoProvider, NotNow, RemoteError, TooLarge, from_code
from majula.wire.headers import JSON, MSGPACK, RAW, Encoding, Fault
from majula.wire.values import BASE64, Encoded, decode_value, to_json, unwrap_bytes

CONTENT_TYPE: Final = "Content-Type"
SITE: Final = "Majula-Site"
SEQUENCE: Final = "Majula-Seq"
IMPORTED: Final = "Majula-Imported"
TIMEOUT: Final = "Majula-Timeout-Ms"
ERROR: Final = "Majula-Error"

DEFAULT_TIMEOUT_S: Final = 10.0
_MAX_TIMEOUT_MS = 3_600_000
_HEADER_BYTES = 65_000  # the header of a frame has 65,535, also for the topic and the queue group that a gateway adds

_OWN = {name.lower(): name for name in (CONTENT_TYPE, SITE, SEQUENCE, IMPORTED, TIMEOUT, ERROR)}
_USUAL = frozenset(_OWN.values())
_TYPES: Mapping[Encoding, str] = {RAW: "application/octet-stream", MSGPACK: "application/msgpack", JSON: "application/json"}
_ENCODINGS: Mapping[str, Encoding] = {name: encoding for encoding, name in _TYPES.items()} | {"application/x-msgpack": MSGPACK}
_TOKEN = re.compile(r"[!#$%&'*+\-.^_`|~0-9A-Za-z]+")  # RFC 9110, 5.6.2
_NULL = Encoded(JSON, b"null")

_encode_json = msgspec.json.Encoder().encode
_encode_msgpack = msgspec.msgpack.Encoder().encode


class _Failure(msgspec.Struct, omit_defaults=True):
    """The payload of a reply with `Majula-Error`."""

    code: str = ""
    message: str = ""
    type: str = ""
    retry_after_s: float = 0.0
    data: object = None


def pack(encoding: Encoding, data: bytes, headers: Mapping[str, str] | None) -> tuple[bytes, dict[str, str]]:
    """Payload and headers for NATS. Headers of the bridge that a program has passed on are left out.

    Raises:
        InvalidRequest: NATS cannot carry a header.
    """
    if encoding == JSON:
        encoding, data = unwrap_bytes(encoding, data)
    elif encoding == MSGPACK and (text := _same_as_json(data)):
        encoding = JSON
        data = text
    packed = {CONTENT_TYPE: _TYPES[encoding]}
    if not headers:
        return data, packed
    for name, value in headers.items():
        if not _TOKEN.fullmatch(name) or "\r" in value or "\n" in value:
            raise InvalidRequest(f"NATS cannot carry the header {name[:64]!r}: it needs a name as in HTTP, and no line break")
        own = _OWN.get(name.lower())
        if own is None or (own == CONTENT_TYPE and encoding == RAW and _encoding_of(value) is None):
            packed[own or name] = value
    return data, packed


def _same_as_json(data: bytes) -> bytes:
    """Convert msgpack to JSON; empty: that would not give the same value back."""
    try:
        value = decode_value(MSGPACK, data)
        text = _encode_json(value)
        to_json(JSON, text)
        return text if decode_value(JSON, text) == value and not text.startswith(BASE64) else b""
    except InvalidRequest, TypeError, ValueError, RecursionError:
        return b""


def spelled(headers: Mapping[str, str] | None) -> dict[str, str]:
    """A copy of received headers, in which those of the bridge have their usual case."""
    if not headers or _USUAL.issuperset(headers):
        return dict(headers or ())
    return {_OWN.get(name.lower(), name): value for name, value in headers.items()}


def mark_imported(topic: str, headers: dict[str, str]) -> None:
    """Complete the headers of a message for the mesh.

    Raises:
        TooLarge: a gateway might refuse them, which its publisher would not learn.
    """
    headers[IMPORTED] = topic
    if (size := len(_encode_msgpack(headers))) > _HEADER_BYTES:
        raise TooLarge(f"the headers have {size} bytes, and the mesh carries {_HEADER_BYTES}", limit_bytes=_HEADER_BYTES)


def unpack(data: bytes, headers: dict[str, str]) -> Encoded:
    """A received payload. Its `Content-Type` is removed from the `spelled` headers, unless it tells more than the encoding.

    Raises:
        InvalidRequest: it is declared as JSON, and is none.
    """
    declared = headers.get(CONTENT_TYPE)
    encoding = JSON if declared is None else _encoding_of(declared)
    if encoding is None:
        return Encoded(RAW, data)
    headers.pop(CONTENT_TYPE, None)
    if encoding != JSON:
        return Encoded(encoding, data)
    if not data:
        return Encoded(RAW, data) if declared is None else _NULL
    try:
        to_json(JSON, data)
    except InvalidRequest:
        if declared is None:
            return Encoded(RAW, data)
        raise
    return Encoded(JSON, data)


def _encoding_of(content_type: str) -> Encoding | None:
    found = _ENCODINGS.get(content_type)
    return _ENCODINGS.get(content_type.partition(";")[0].strip().lower()) if found is None else found


def timeout_header(remaining_s: float) -> str:
    """The value of `Majula-Timeout-Ms`."""
    return str(ceil(remaining_s * 1e3))


def unpack_request(data: bytes, headers: dict[str, str]) -> tuple[Encoded, float]:
    """Arguments and timeout of a request; an empty one has no arguments. What they came from is removed from `headers`.

    Raises:
        InvalidRequest: `unpack` refuses the payload, or the timeout is invalid.
    """
    given = headers.pop(TIMEOUT, None)
    if given is not None and not (given.isascii() and given.isdecimal() and len(given) < 20 and int(given)):
        raise InvalidRequest(f"{TIMEOUT} is a whole number of milliseconds above 0, not {given[:32]!r}")
    timeout_s = DEFAULT_TIMEOUT_S if given is None else min(int(given), _MAX_TIMEOUT_MS) / 1e3
    return (unpack(data, headers) if data or CONTENT_TYPE in headers else _NULL), timeout_s


def pack_error(error: MajulaError) -> tuple[bytes, dict[str, str]]:
    """Payload and headers of the reply to a call that has failed."""
    kind = error.type if isinstance(error, RemoteError) else ""
    fault = Fault(error.code, error.message, kind, error.retry_after_s if isinstance(error, NotNow) else 0.0).cut()
    failure = _Failure(fault.code, fault.message, fault.type, fault.retry_after_s, error.detail.get("data"))
    return _encode_json(failure), {CONTENT_TYPE: _TYPES[JSON], ERROR: error.code}


def unpack_reply(subject: str, data: bytes, headers: dict[str, str]) -> Encoded:
    """The result in the reply to a request to `subject`.

    Raises:
        MajulaError: the error that the reply carries.
    """
    if TIMEOUT in headers:  # `respond` of nats-py returns the headers of the request
        headers.pop(CONTENT_TYPE, None)
    elif not data and headers.get("Status") == "503":
        raise NoProvider(f"nobody in NATS serves {subject}")
    if ERROR in headers:
        raise _error_of(headers[ERROR], data)
    if "Nats-Service-Error" in headers:  # of NATS' own framework for services
        raise RemoteError(headers["Nats-Service-Error"], type=headers.get("Nats-Service-Error-Code", "Exception"))
    try:
        return unpack(data, headers)
    except InvalidRequest as error:
        raise RemoteError(f"the reply of {subject} is invalid: {error.message}", type="ValidationError") from None


def _error_of(code: str, data: bytes) -> MajulaError:
    try:
        failure = msgspec.json.decode(data, type=_Failure)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        failure = _Failure(message=data[:1_000].decode(errors="replace"))
    if code == RemoteError.code:
        return RemoteError(failure.message, type=failure.type or "Exception")
    if code == InvalidRequest.code and failure.data is not None:
        return InvalidRequest(failure.message, data=failure.data)
    if code not in BY_CODE:
        return RemoteError(failure.message, type=code)
    return from_code(code, failure.message, {"retry_after_s": failure.retry_after_s} if failure.retry_after_s else {})
