"""Raw requests: with `?raw=true`, publishing and appending take the whole body as the message.

The sender of a webhook lets its user choose the URL, but not the body. So all parameters are in the path and the query.
"""

from __future__ import annotations

import hashlib
import re
import secrets
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Annotated, Any, NamedTuple

import msgspec
from aiohttp import web

from majula.api.http import messages, stores
from majula.api.http.parameters import Parts, is_json, query_fields, read_body, read_parts, read_unpacked_body
from majula.api.http.responses import add_warning
from majula.api.http.rules import TOKEN
from majula.errors import InvalidRequest, LimitReached, NotFound, Unavailable
from majula.gateway.settings import GatewayLimits
from majula.gateway.transport import GatewayContext
from majula.operations import TopicName
from majula.store.operations import APPEND, ID_BYTES, DelaySeconds, NewMessage, StoreAppendRequest, StoreRequest
from majula.topics.operations import PUBLISH, PublishRequest
from majula.wire import jsontext

MAX_HEADERS = 32
"""How many headers one URL may name."""

_HEADER_NAME = re.compile(r"[a-z0-9!#$%&'+.^_`|~-]+")  # RFC 9110, 5.1, without `*`, which users would take for a wildcard
# Stores and gateways obey the headers `Majula-*`. The others carry credentials, also under the names that proxies give them.
_NEVER_KEPT = re.compile(
    r"majula-.*|(.*-)?(authorization|cookie2?|api-?key|password|secret|(access|api|auth|gitlab|secret|security)-token)"
)


class RawPublishRequest(msgspec.Struct, frozen=True):
    """The parameters of a raw publication.

    topic: The topic, whose levels are separated by dots.
    retain: Keep the message as the topic's last value.
    header: The names of the request headers that the message keeps.
    ack: This has no effect, because every publication by HTTP is answered.
    """

    topic: TopicName
    retain: bool = False
    header: tuple[str, ...] = ()
    ack: bool = False


class RawAppendRequest(StoreRequest, frozen=True):
    """The parameters of a raw append.

    topic: The topic of the message.
    header: The names of the request headers that the message keeps.
    id_header: The name of the request header that has the message's id.
    delay_s: The seconds that must pass before a consumer gets the message.
    """

    topic: str = "webhook"
    header: tuple[str, ...] = ()
    id_header: Annotated[str, msgspec.Meta(max_length=128)] = ""
    delay_s: DelaySeconds = 0.0


async def publish(context: GatewayContext, http: web.Request, request: RawPublishRequest) -> web.StreamResponse:
    """Publish a JSON body as its value, and any other body as bytes."""
    limits = context.settings.limits
    headers = _kept_headers(http, _header_names(request.header))
    body = await read_unpacked_body(http, limits)
    message = _value_or_bytes(body, limits.nesting) if is_json(http) else body
    return await messages.publish(context, http, PublishRequest(request.topic, message, request.retain, headers=headers or None))


async def append(context: GatewayContext, http: web.Request, request: RawAppendRequest) -> web.StreamResponse:
    """Append the exact bytes of the body, and answer when the store has confirmed them."""
    names = _header_names(request.header)
    id_name = ""
    if request.id_header:
        id_name = _header_name(request.id_header)
        names.append(id_name)
    headers = _kept_headers(http, names)
    given_id = headers.get(id_name, "")
    body = await read_body(http, context.settings.limits)
    message = NewMessage(request.topic, data=body, headers=headers or None, id=_message_id(given_id), delay_s=request.delay_s)
    try:
        answer = await stores.append(context, http, StoreAppendRequest([message], name=request.name, node=request.node))
    except (NotFound, LimitReached) as error:
        # The store may be restarting, or full for a while. Senders such as Alertmanager repeat a request only after a 5xx.
        raise Unavailable(error.message, retry_after_s=1.0, cause=error.code) from None
    if id_name and not given_id:  # A refusal would lose the webhook, which is worse than a duplicate.
        add_warning(answer, f"the request has no header {id_name}, so a repetition would be stored again")
    return answer


class RawForm(NamedTuple):
    """The parameters and the handler that an operation has with `raw=true`."""

    request: type[msgspec.Struct]
    handler: Callable[[GatewayContext, web.Request, Any], Awaitable[web.StreamResponse]]


RAW_FORMS: Mapping[str, RawForm] = {
    PUBLISH.name: RawForm(RawPublishRequest, publish),
    APPEND.name: RawForm(RawAppendRequest, append),
}
"""The operations that take a raw body, by name."""


def asks_for_raw(http: web.BaseRequest) -> bool:
    """Whether the query has `raw=true`.

    Raises:
        InvalidRequest: the query is malformed, or `raw` is neither true nor false.
    """
    if not http.rel_url.raw_query_string:
        return False
    try:
        return msgspec.convert(dict(query_fields(http)).get("raw", "false"), bool, strict=False)
    except msgspec.ValidationError:
        raise InvalidRequest("raw must be true or false") from None


def raw_parts(http: web.BaseRequest) -> Parts:
    """The parameters of a raw request."""
    return Parts({}, [(name, text) for name, text in query_fields(http) if name != "raw"])


async def usual_parts(http: web.BaseRequest, limits: GatewayLimits) -> Parts:
    """The parameters of a request that is not raw. Its query may say so. Raises as `read_parts`."""
    parts = await read_parts(http, limits)
    for name, text in query_fields(http):
        if name == "raw":  # In a form, it stays an unknown parameter.
            parts.texts.remove((name, text))
    return parts


def _value_or_bytes(body: bytes, nesting: int) -> Any:
    try:
        return jsontext.decode(body, nesting=nesting)
    except InvalidRequest:
        return body  # The user cannot mend what the sender writes.


def _header_names(texts: Iterable[str]) -> list[str]:
    """The names in the parameters `header`. Each may have several, with commas between them."""
    names = [name for text in texts for name in text.split(",") if name]
    if len(names) > MAX_HEADERS:
        raise InvalidRequest(f"a URL names at most {MAX_HEADERS} headers")
    return [_header_name(name) for name in names]


def _header_name(text: str) -> str:
    """The name in lower case. Raises InvalidRequest if a message must not keep this header."""
    name = text.strip().lower()
    if not _HEADER_NAME.fullmatch(name):
        raise InvalidRequest(f"{text[:64]!r} is not the name of one header, such as X-Request-Id")
    if _NEVER_KEPT.fullmatch(name.replace("_", "-")):
        raise InvalidRequest(f"credentials, cookies and Majula-* headers are never kept; remove {name[:64]} from the URL")
    return name


def _kept_headers(http: web.BaseRequest, names: Iterable[str]) -> dict[str, str]:
    """The request's headers of these names. The lines of a repeated header are joined (RFC 9110, 5.3)."""
    kept = {name: _as_text(", ".join(http.headers.getall(name))) for name in names if name in http.headers}
    # A proxy may copy Authorization. The shape of a signed token is no sign of that, because some signatures have it too.
    credentials = http.headers.get("authorization", "").rpartition(" ")[2]
    for name, value in kept.items():
        if TOKEN.search(value) or credentials in value.split():
            raise InvalidRequest(f"the header {name[:64]} holds a token, and credentials are never kept; remove it from the URL")
    return kept


def _as_text(value: str) -> str:
    """The text of a header's value. If it is not UTF-8, it is read as Latin-1 (RFC 9110, 5.5)."""
    sent = value.encode("utf-8", "surrogateescape")
    try:
        return sent.decode()
    except UnicodeDecodeError:
        return sent.decode("latin-1")


def _message_id(given: str) -> str:
    if not given:
        return secrets.token_hex(12)  # By this id, a worker recognizes a second delivery.
    if len(given.encode()) > ID_BYTES:
        return hashlib.sha256(given.encode()).hexdigest()
    return given
