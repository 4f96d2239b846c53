"""The parameters of a request, from its path, query and body.

`read_parameters` returns them as the Go API takes them: JSON body, then query, then form, and the later one wins. `typed_request`
builds the declared request of an operation below `/majula/v1`. There JSON values must have the right types. Text (path, query,
form) is read as the type of its field, and a list is a name that comes several times. An unknown name is refused: ignoring a
misspelt `dryrun` would carry out what was only to be tried.
"""

from __future__ import annotations

import asyncio
import re
import types
import zlib
from contextlib import suppress
from functools import cache
from typing import Annotated, Any, Union, get_args, get_origin
from urllib.parse import parse_qsl, unquote

import msgspec
from aiohttp import hdrs, web
from aiohttp.multipart import BodyPartReader
from msgspec import inspect

from majula.errors import InvalidRequest, TooLarge, UnsupportedMedia
from majula.gateway.settings import GatewayLimits
from majula.operations import PATTERN, Operation
from majula.proxy import operations as proxy
from majula.shedding import LARGE_BODY_BYTES, Shedding
from majula.wire import jsontext, mistakes
from majula.wire.headers import check_name
from majula.wire.sizes import package_limit

_MAX_FIELDS = 1000
_FORM = "application/x-www-form-urlencoded"
_MULTIPART = "multipart/form-data"
# Programs that make forms encode these characters.
_JSON_START = re.compile(rb"\s*[{\[]")
_WINDOW_BITS = {"gzip": 31, "deflate": 15}  # zlib.decompressobj: 31 expects the gzip frame, 15 the zlib one (RFC 9110, 8.4.1)
# These routes take results and verdicts. They end work that the node holds, so a lack of memory does not stop them.
_FINISHING_PATHS = ("/{session}/packages", "/settle")

SHEDDING: web.AppKey[Shedding] = web.AppKey("shedding", Shedding)
"""Decides whether the node has the memory for a large body."""


class Parts(msgspec.Struct, frozen=True):
    """The parameters of a request. values: from the JSON body. texts: from the query, then the form; names may repeat."""

    values: dict[str, Any]
    texts: list[tuple[str, str]]

    def has(self, name: str) -> bool:
        """Whether a parameter has this name."""
        return name in self.values or name in dict(self.texts)


async def read_parameters(request: web.BaseRequest, limits: GatewayLimits) -> dict[str, Any]:
    """All parameters of a request.

    Raises:
        InvalidRequest, TooLarge, UnsupportedMedia: as `read_parts`.
    """
    parts = await read_parts(request, limits)
    return parts.values | dict(parts.texts)


GIVEN: web.RequestKey[Parts] = web.RequestKey("given", Parts)
"""The parameters that a request has itself, and not by default."""


async def read_parts(request: web.BaseRequest, limits: GatewayLimits) -> Parts:
    """The parameters of a request by their origin.

    Raises:
        InvalidRequest, TooLarge: the body is malformed, or too large after decompression.
        UnsupportedMedia: the body is neither JSON nor a form.
        Overloaded: the body is large, and the node is short of memory.
    """
    found: dict[str, Any] = {}
    form: list[tuple[str, str]] = []
    if request.body_exists:
        kind = _media_type(request)
        if kind == _MULTIPART:
            form = await _multipart(request, limits)
        else:
            body = await read_unpacked_body(request, limits)
            if body:
                if kind == _FORM:
                    if _JSON_START.match(body):
                        raise UnsupportedMedia(
                            "this body is JSON, but its Content-Type says that it is a form; send Content-Type: application/json"
                            " (with curl: --json instead of -d)"
                        )
                    form = form_fields(body)
                elif not kind or _is_json_type(kind):
                    found = _object(body, limits)
                else:
                    raise UnsupportedMedia(f"{kind[:64]} is not served here; send application/json or a form")
    return Parts(found, query_fields(request) + form)


def query_fields(request: web.BaseRequest) -> list[tuple[str, str]]:
    """The names and texts in the query. Raises InvalidRequest if it is malformed."""
    return form_fields(request.rel_url.raw_query_string.encode("ascii"))


def without_node(parts: Parts) -> tuple[str, Parts]:
    """Separate the parameter `node` (empty: this one) from the others.

    Raises:
        InvalidRequest: the node's name is invalid.
    """
    named = [text for name, text in parts.texts if name == "node"]
    node = named[-1] if named else parts.values.get("node", "")
    if not isinstance(node, str):
        raise InvalidRequest("the parameter node is text")
    values = {name: value for name, value in parts.values.items() if name != "node"}
    return check_name(node, what="node", may_be_empty=True), Parts(values, [one for one in parts.texts if one[0] != "node"])


def as_text(parameters: dict[str, Any], name: str) -> str:
    """A required text parameter.

    Raises:
        InvalidRequest: it is missing or has another type.
    """
    value = parameters.get(name)
    if value is None:
        raise InvalidRequest(f"the parameter {name} is missing")
    if isinstance(value, bool | int | float):
        if not -(1 << 63) <= value < 1 << 64:
            raise InvalidRequest(f"the parameter {name} is text; this number is too large for a name")
        value = str(value)
    if not isinstance(value, str):
        raise InvalidRequest(f"the parameter {name} is text")
    return value


def _media_type(request: web.BaseRequest) -> str:
    """The Content-Type without parameters; empty: the header is missing. A malformed one is plain text (RFC 2045, 5.2)."""
    given = request.headers.get(hdrs.CONTENT_TYPE, "")
    kind = given.partition(";")[0].strip().lower()
    return kind if not given or kind.count("/") == 1 else "text/plain"


def is_json(request: web.BaseRequest) -> bool:
    """Whether the Content-Type says that the body is JSON."""
    return _is_json_type(_media_type(request))


def _is_json_type(kind: str) -> bool:
    return kind == "application/json" or kind.endswith("+json")


async def read_unpacked_body(request: web.BaseRequest, limits: GatewayLimits) -> bytes:
    """The body without its Content-Encoding. Raises as `read_parts`."""
    sent = await read_body(request, limits)
    body = _unpacked(sent, request.headers.get(hdrs.CONTENT_ENCODING, ""), limits)
    if len(body) > LARGE_BODY_BYTES >= len(sent):
        with _BodySize(request, limits) as size:
            size.add(len(body))
    return body


async def read_body(request: web.BaseRequest, limits: GatewayLimits) -> bytes:
    """The body as it was sent. Raises TooLarge and Overloaded."""
    content = request.content
    body = bytearray()
    with _BodySize(request, limits) as size:
        while True:
            piece = await content.readany()
            size.add(len(piece))
            body += piece
            if content.at_eof():
                return bytes(body)


class _BodySize:
    """Checks a body while it arrives, against its limit and against the memory of the node."""

    __slots__ = ("_bytes", "_limits", "_request", "_shedding")

    def __init__(self, request: web.BaseRequest, limits: GatewayLimits) -> None:
        self._request = request
        self._limits = limits
        self._bytes = 0
        self._shedding: Shedding | None = None  # set once the body counts there

    def __enter__(self) -> _BodySize:
        return self

    def __exit__(self, *_: object) -> None:
        if self._shedding is not None:
            self._shedding.body_bytes -= self._bytes

    def add(self, piece_bytes: int) -> None:
        """Count a piece, or raise TooLarge or Overloaded."""
        if self._bytes + piece_bytes > body_limit(self._limits):
            raise _too_large(self._limits)
        self._bytes += piece_bytes
        if self._shedding is not None:
            self._shedding.body_bytes += piece_bytes
            self._shedding.check_body(asyncio.get_running_loop().time(), is_new=False)
        elif self._bytes > LARGE_BODY_BYTES:
            self._admit()

    def _admit(self) -> None:
        request = self._request
        assert isinstance(request, web.Request), "an application makes no other requests"
        resource = request.match_info.route.resource
        if resource is not None and resource.canonical.endswith(_FINISHING_PATHS):
            return
        self._shedding = request.app[SHEDDING]
        self._shedding.body_bytes += self._bytes
        self._shedding.check_body(asyncio.get_running_loop().time(), is_new=True)


def body_limit(limits: GatewayLimits) -> int:
    """The largest body: one message in base64, and its other parameters."""
    return package_limit(limits.message_bytes)


def _too_large(limits: GatewayLimits) -> TooLarge:
    limit = body_limit(limits)
    return TooLarge(f"a body is at most {limit} bytes, and a message {limits.message_bytes}", limit_bytes=limit)


def _unpacked(body: bytes, encoding: str, limits: GatewayLimits) -> bytes:
    encoding = encoding.lower()
    if encoding in {"", "identity"}:
        return body
    if encoding not in _WINDOW_BITS:
        raise UnsupportedMedia("Content-Encoding is gzip, deflate or absent")
    unpacker = zlib.decompressobj(_WINDOW_BITS[encoding])
    try:
        # Stop one byte after the limit, so that a decompression bomb is never unpacked.
        unpacked = unpacker.decompress(body, body_limit(limits) + 1)
    except zlib.error:
        raise InvalidRequest(f"the body is not {encoding}") from None
    if len(unpacked) > body_limit(limits):
        raise _too_large(limits)
    if not unpacker.eof or unpacker.unused_data:
        raise InvalidRequest(f"the body is not one whole {encoding} stream")
    return unpacked


def _object(body: bytes, limits: GatewayLimits) -> dict[str, Any]:
    value = jsontext.decode(body, nesting=limits.nesting)
    if not isinstance(value, dict):
        raise InvalidRequest("the JSON body is an object whose keys are the parameters")
    return value


def form_fields(text: bytes) -> list[tuple[str, str]]:
    """The names and texts of a form or a query. Raises InvalidRequest if it is malformed."""
    if not text:
        return []
    try:
        return parse_qsl(text.decode(), keep_blank_values=True, max_num_fields=_MAX_FIELDS, errors="strict")
    except (ValueError, UnicodeDecodeError) as error:
        raise InvalidRequest(f"the parameters cannot be read: {error}") from None


async def _multipart(request: web.BaseRequest, limits: GatewayLimits) -> list[tuple[str, str]]:
    fields: list[tuple[str, str]] = []
    try:
        reader = await request.multipart()
        with _BodySize(request, limits) as size:
            async for part in reader:
                if not isinstance(part, BodyPartReader) or part.name is None or len(fields) >= _MAX_FIELDS:
                    raise InvalidRequest("this form has parts that are no fields")
                value = bytearray()
                while chunk := await part.read_chunk():
                    size.add(len(chunk))
                    value += chunk
                fields.append((part.name, value.decode()))
    except asyncio.CancelledError:
        raise
    except (ValueError, UnicodeDecodeError, AssertionError) as error:  # what aiohttp raises for malformed parts
        raise InvalidRequest(f"this form cannot be read: {error}") from None
    return fields


def path_texts(request: web.BaseRequest) -> dict[str, str]:
    """The values of the names in a path.

    Raises:
        InvalidRequest: the path is not UTF-8.
    """
    try:
        unquote(request.rel_url.raw_path, errors="strict")
    except UnicodeDecodeError:
        raise InvalidRequest("the path is not UTF-8") from None
    return dict(request.match_info)  # type: ignore[attr-defined] # a routed request has it, the base class's stub does not


def typed_request(operation: Operation, parts: Parts, path: dict[str, str], *, nesting: int) -> Any:
    """The typed request of an operation.

    Raises:
        InvalidRequest: a name is unknown, a value is missing or of the wrong type.
    """
    fields = _field_types(operation.request)
    texts: dict[str, list[str]] = {}
    for name, text in parts.texts:
        texts.setdefault(name, []).append(text)
    for name, text in path.items():
        texts[name] = [text]
    values = dict(parts.values)
    for name, found in texts.items():
        values[name] = _read(name, fields[name], found, nesting) if name in fields else found
    if values.keys() <= fields.keys():
        # The usual request fits as it is, and is spared the search for whole numbers.
        with suppress(msgspec.ValidationError):
            return msgspec.convert(values, operation.request)
    values = _with_whole_numbers(values, _type_info(operation.request))
    try:
        return mistakes.convert(values, operation.request, forbid_unknown=True)
    except msgspec.ValidationError as error:
        raise InvalidRequest(f"{operation.name}: {_in_words(str(error))}") from None


def _with_whole_numbers(value: Any, wanted: inspect.Type) -> Any:
    """Return the value with 7 for each 7.0 that stands where a whole number is wanted. JSON has only one type of number."""
    match wanted, value:
        case inspect.IntType(), float() if value.is_integer():
            return int(value)
        case inspect.Metadata(type=inner), _:
            return _with_whole_numbers(value, inner)
        case inspect.UnionType(types=members), _:
            for member in members:
                value = _with_whole_numbers(value, member)
        # The caller chooses the length of a list, so the work needs a bound.
        case inspect.VarTupleType(item_type=inner, max_length=limit), list() if len(value) <= (limit or _MAX_FIELDS):
            return [_with_whole_numbers(item, inner) for item in value]
        case inspect.StructType(fields=fields), dict():
            given = {field.encode_name: field.type for field in fields if field.encode_name in value}
            return value | {name: _with_whole_numbers(value[name], inner) for name, inner in given.items()}
    return value


@cache
def _type_info(request: type[msgspec.Struct]) -> inspect.Type:
    return inspect.type_info(request)


def _in_words(text: str) -> str:
    """The text with words instead of the regular expressions that msgspec quotes."""
    return re.sub(r"matching regex '(.*?)'", lambda found: _pattern_in_words(found[1]), text)


def _pattern_in_words(pattern: str) -> str:
    """These expressions describe names, or patterns of topics."""
    if proxy.NAME in pattern:
        return proxy.NAME_IN_WORDS
    if pattern.startswith("^[A-Za-z0-9_-]{1,64}"):
        return "of 1 to 64 letters A to Z, digits, _ and -"
    if pattern.startswith("^[A-Za-z0-9._-]"):
        return "of the letters A to Z, digits and ._-"
    return "whose `*` and last `>` are whole levels" if PATTERN in pattern.replace("\\\\", "\\") else "without control characters"


class _FieldType(msgspec.Struct, frozen=True):
    """The annotation of a field, and its `_kinds`."""

    wanted: Any
    kinds: frozenset[type]


@cache
def _field_types(request: type[msgspec.Struct]) -> dict[str, _FieldType]:
    return {field.encode_name: _FieldType(field.type, _kinds(field.type)) for field in msgspec.structs.fields(request)}


def _read(name: str, field: _FieldType, texts: list[str], nesting: int) -> Any:
    """Convert text to the type of its field. A wrong list is left to the check of the whole request."""
    wanted = field.wanted
    kinds = field.kinds
    if tuple in kinds or list in kinds:
        try:
            return msgspec.to_builtins(msgspec.convert(texts, wanted, strict=False))
        except msgspec.ValidationError:
            return texts
    text = texts[-1]
    if not kinds or str in kinds:
        return text
    if dict in kinds:
        try:
            return jsontext.decode(text.encode("utf-8", "surrogatepass"), nesting=nesting)
        except InvalidRequest as error:
            raise InvalidRequest(f"{name} must be a JSON object: {error.message}") from None
    try:
        return msgspec.to_builtins(msgspec.convert(text, wanted, strict=False))
    except msgspec.ValidationError as error:
        raise InvalidRequest(f"{name} must be true or false" if bool in kinds else f"{name}: {error}") from None


def _kinds(wanted: Any) -> frozenset[type]:
    """The types that a value may have; empty: any."""
    origin = get_origin(wanted)
    if origin is Annotated:
        return _kinds(get_args(wanted)[0])
    if origin in {Union, types.UnionType}:
        return frozenset().union(*(_kinds(one) for one in get_args(wanted)))
    if wanted is Any:
        return frozenset()
    if origin is None and isinstance(wanted, type):
        return frozenset({dict if issubclass(wanted, msgspec.Struct) else wanted})
    return frozenset({origin}) if isinstance(origin, type) else frozenset({str})  # a Literal is text
