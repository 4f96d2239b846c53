"""The contents of one JSON package, and the texts of packages that a gateway writes. `packages` translates them to frames."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

import msgspec

from majula.errors import Draining, InvalidRequest, MajulaError, NoProvider, Overloaded, RemoteError, TooLarge
from majula.wire import headers, jsontext
from majula.wire.calls import BUSY
from majula.wire.headers import NOT_BEGUN, Fault
from majula.wire.mistakes import unknown_names

_MAX_ID_BYTES = 256
_REFUSALS = frozenset({InvalidRequest.code, TooLarge.code})
_REFUSALS_BEFORE_BEGINNING = frozenset({Overloaded.code, Draining.code, NoProvider.code})
_SPACES = frozenset({b" ", b"\t", b"\r", b"\n"})
ABSENT = msgspec.Raw(b"")
"""A missing field; compare by identity."""
DEFAULT_TIMEOUT_MS = 10_000
"""The timeout of a call that names none."""
DEFAULT_TTL_MS = 60_000
"""The lifetime of a private message that names none."""


class PayloadAliases(msgspec.Struct, kw_only=True):
    """The names that people guess for a payload. If they were ignored, an empty message would be delivered and confirmed."""

    msg: msgspec.Raw = ABSENT
    message: msgspec.Raw = ABSENT
    payload: msgspec.Raw = ABSENT
    data: msgspec.Raw = ABSENT
    text: msgspec.Raw = ABSENT
    content: msgspec.Raw = ABSENT

    def aliased(self) -> bytes:
        """The JSON text of the payload under one of these names; empty: there is none."""
        return bytes(self.content or self.msg or self.message or self.payload or self.data or self.text)


class Package(PayloadAliases):
    """One received package. `args`, `result`, `id` and `error` stay JSON text. `envelopes` lists the fields of each method."""

    method: str
    topic: str = ""
    fun: str = ""
    args: msgspec.Raw = ABSENT
    invokeid: int | None = None
    result: msgspec.Raw = ABSENT
    id: msgspec.Raw = ABSENT
    queue: str = ""
    pattern: bool = False
    retained: bool = False
    sync: bool = False
    removals: bool = False
    held: list[str] | None = None
    retain: bool = False
    ack: bool = False
    headers: dict[str, str] | None = None
    timeout_ms: int = DEFAULT_TIMEOUT_MS
    idempotent: bool = False
    provider: str = ""
    node: str = ""
    ok: bool = True
    error: msgspec.Raw = ABSENT
    packages: list[msgspec.Raw] | None = None
    operation: str = ""
    flow: int = 0
    sequence: int = 0
    oldest: int = 1
    ttl_ms: int = DEFAULT_TTL_MS
    target_node: Any = None
    """As at `/majula/rpc`, for a call that names its node in no other way. Only text counts."""


class IncomingCall(msgspec.Struct, tag_field="method", tag="RPC_CALL_FROM_REMOTE", omit_defaults=True, gc=False):
    """A call to a provider."""

    fun: str
    invokeid: int
    headers: dict[str, str] | None = None
    source: str | None = None
    source_node: str | None = None
    timeout_ms: int | None = None
    node: str = ""
    args: msgspec.Raw = ABSENT


class Bare(msgspec.Struct):
    """The fields that are read if others have wrong types."""

    method: str = ""
    id: msgspec.Raw = ABSENT


class Registration(msgspec.Struct, forbid_unknown_fields=True):
    """The `args` of REGISTER_RPC."""

    parameters: list[headers.Parameter] | None = None
    results: list[headers.Parameter] | None = None
    note: str = ""


class Failure(msgspec.Struct):
    """The `error` of a RETURN_RESULT with `ok: false`."""

    code: str = "remote_error"
    message: str = ""
    type: str | None = None
    retry_after_s: Any = 0.0
    data: msgspec.Raw = ABSENT

    def fault(self) -> Fault:
        """The fault for the caller. Any code but that of a refusal may be the failure of the provider's own call."""
        is_refusal = self.code in _REFUSALS or (self.type in (NOT_BEGUN, BUSY) and self.code in _REFUSALS_BEFORE_BEGINNING)
        if not is_refusal:
            return Fault(RemoteError.code, self.message or "the handler failed", "Exception" if self.type is None else self.type)
        is_time = type(self.retry_after_s) in (int, float) and 0 <= self.retry_after_s < 1 << 32
        return Fault(self.code, self.message, self.type or "", float(self.retry_after_s) if is_time else 0.0).cut()


class Naming(msgspec.Struct):
    """The `args` of REGISTER_CLIENT. batch: whether the client wants to get BATCH; None: it does not say."""

    client_id: str = ""
    secret: str = ""
    flows: bool = False
    msgpack: bool = False
    hold: bool = False
    batch: bool | None = None


_encode = msgspec.json.Encoder().encode
decode_package = msgspec.json.Decoder(Package).decode
_decode_bare = msgspec.json.Decoder(Bare).decode
decode_object = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
decode_text = msgspec.json.Decoder(str).decode
REGISTRATION = msgspec.json.Decoder(Registration)
decode_failure = msgspec.json.Decoder(Failure).decode
decode_named = msgspec.json.Decoder(Naming).decode


def check_names(given: Collection[str], known: Collection[str], *, place: str, suggests: bool = True) -> None:
    """Raise InvalidRequest for the first given field that is unknown. suggests: also name the known one that it resembles."""
    unknown = next((name for name in given if name not in known), None)
    if unknown is not None:
        (shown,) = unknown_names([unknown], known if suggests else ())
        raise InvalidRequest(f"{place} has no field {shown}; its fields are: {', '.join(known)}")


def check_args(package: Package, known: Collection[str]) -> None:
    """Raise InvalidRequest if the `args` of a package of the Go API have an unknown field."""
    given = decode_object(bytes(package.args) or b"{}")
    given.pop("invokeid", None)  # Clients of Majula for Go may put it among the args.
    check_names(given, known, place="args")


def decode_args[Args: msgspec.Struct](package: Package, decoder: msgspec.json.Decoder[Args]) -> Args:
    """The `args` of a package, as a struct that forbids unknown fields.

    Raises:
        InvalidRequest: a field is unknown.
        msgspec.DecodeError: a field is missing or has a wrong type.
    """
    text = bytes(package.args) or b"{}"
    try:
        return decoder.decode(text)
    except msgspec.ValidationError:
        check_names(decode_object(text), decoder.type.__struct_fields__, place=f"args of {package.method}")
        raise


def error_package(error: MajulaError, *, method: str = "", id: bytes = b"") -> bytes:
    """The ERROR package for an error; `id` is JSON text."""
    fields: dict[str, Any] = {"method": "ERROR"}
    if id:
        fields["id"] = msgspec.Raw(id)
    if method:
        fields["refused"] = method[:128]
    return _encode(fields | error.to_dict())


def is_object(text: bytes | msgspec.Raw) -> bool:
    """Whether a JSON text is an object, by its first character."""
    raw = bytes(text)
    return raw[:1] == b"{" or (raw[:1] in _SPACES and raw.lstrip(b" \t\r\n")[:1] == b"{")


def client_named(text: bytes) -> tuple[str, str, bool] | None:
    """(client_id, secret, whether the client runs flows) of a REGISTER_CLIENT package, or of a BATCH that begins with one. It
    names a session whose path has no client id."""
    try:
        package = decode_package(text)
        if package.method == "BATCH" and package.packages:
            package = decode_package(package.packages[0])
        if package.method != "REGISTER_CLIENT":
            return None
        named = decode_named(bytes(package.args) or b"{}")
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return None
    return named.client_id, named.secret, named.flows


def is_from_python_client(registration: Package) -> bool:
    """Whether a REGISTER_CLIENT has the form of the Python client's. Up to 0.4.0, that client reads BATCH without asking for it.

    `flows` or `msgpack` alone prove nothing, because the documents offer them to every client.
    """
    names = list(decode_object(bytes(registration.args) or b"{}"))
    return bytes(registration.id) == b'"hello"' and names[:3] == ["client_id", "secret", "flows"]


def check_id(id: bytes) -> None:
    """An `id` as JSON text.

    Raises:
        InvalidRequest: neither a number nor a short text.
    """
    if len(id) > _MAX_ID_BYTES or id[:1] in b"[{":
        raise InvalidRequest(f"id is a number or a text of at most {_MAX_ID_BYTES} bytes")


def returned_id(id: bytes) -> bytes:
    """The `id` of a package that was refused before it was checked; empty: it is invalid."""
    try:
        check_id(id)
        jsontext.check(id)
    except InvalidRequest:
        return b""
    return id


def failure_fields(fault: Fault, data: bytes) -> dict[str, Any]:
    """The `error` of RPC_RESULT and RETURN_RESULT. data: the data of a refusal, as JSON text; empty: none."""
    fields: dict[str, Any] = {"code": fault.code, "type": fault.type, "message": fault.message}
    if fault.retry_after_s:
        fields["retry_after_s"] = fault.retry_after_s
    if data:
        fields["data"] = msgspec.Raw(data)
    return fields


def result_package(function: str, invokeid: int | None, fault: Fault | None, result: bytes) -> bytes:
    """An RPC_RESULT package. After a failed call `result.error` has the reason too, as programs of the Go API read it there.

    Args:
        result: JSON text of the result, or of the data of a refusal.
    """
    start = b'{"method":"RPC_RESULT","fun":' + _encode(function)
    if invokeid is not None:
        start += b',"invokeid":%d' % invokeid
    if fault is None:
        return start + (b',"ok":true}' if result in (b"", b"null") else b',"result":%b,"ok":true}' % result)
    error = failure_fields(fault, result)
    return start + b',"result":%b,"ok":false,"error":%b}' % (_encode({"error": fault.message or fault.code}), _encode(error))


def unreadable(text: bytes, error: Exception) -> bytes:
    """ERROR for a malformed package, with its method and id if they could be read."""
    invalid = error if isinstance(error, InvalidRequest) else InvalidRequest(f"this package is malformed: {error}")
    known = read_bare(text)
    return error_package(invalid, method=known.method, id=returned_id(bytes(known.id)))


def read_bare(text: bytes) -> Bare:
    """The method and id of a malformed package; empty if they cannot be read."""
    try:
        return _decode_bare(text)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return Bare()


def slow_package(header: headers.Slow) -> bytes:
    """The package SLOW. It has each flag only if that is set."""
    fields = {"method": "SLOW", "dropped_messages": header.dropped_messages, "dropped_bytes": header.dropped_bytes}
    if header.between_nodes:
        fields["between_nodes"] = True
    if header.count_unknown:
        fields["count_unknown"] = True
    return msgspec.json.encode(fields)
