"""Raw requests: with `?raw=true`, publishing and appending take the whole body as the message.

The sender of a webhook lets its user choose the URL, but not the body. So all parameters are in the path and the query. What
follows `query=true` there is the sender's.
"""

from __future__ import annotations

import hashlib
import re
import secrets
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Annotated, Any, NamedTuple
from urllib.parse import parse_qsl, unquote, unquote_plus

import msgspec
from aiohttp import web

from majula.api.http import messages, stores
from majula.api.http.parameters import Parts, form_fields, is_json, query_fields, read_body, read_parts, read_unpacked_body
from majula.api.http.responses import add_warning
from majula.api.http.rules import TOKEN, asks_for_raw, split_query
from majula.errors import InvalidRequest, LimitReached, MajulaError, NotFound, Unavailable
from majula.gateway.refused_webhooks import Refusal
from majula.gateway.settings import GatewayLimits
from majula.gateway.transport import GatewayContext
from majula.operations import TopicName
from majula.store.operations import APPEND, ID_BYTES, DelaySeconds, NewMessage, StoreAppendRequest, StoreRequest
from majula.topics.operations import PUBLISH, PublishRequest
from majula.wire import jsontext, mistakes
from majula.wire.headers import QUERY_HEADER
from majula.wire.http_head import Head
from majula.wire.reserved import STORE_PREFIX
from majula.wire.signed_tokens import SIGNED_SHAPE

MAX_HEADERS = 32
"""How many headers one URL may name."""

_HEADER_NAME = re.compile(r"[a-z0-9!#$%&'+.^_`|~-]+")  # RFC 9110, 5.1, without `*`, which users would take for a wildcard
# Stores and gateways obey the headers `Majula-*`. The others carry credentials, also under the names that proxies give them.
_NEVER_KEPT = re.compile(
    r"majula-.*|(.*-)?(authorization|cookie2?|api-?key|password|secret|(access|api|auth|gitlab|secret|security)-token)"
)
# The same for the name of a parameter, without its punctuation: senders write `api_key`, `apiKey` and `user[password]`.
_CREDENTIAL_PARAMETER = re.compile(
    r"token|pwd|.*(authorization|cookie2?|passw(or)?d|secret|(access|api|private|secret)key"
    r"|(access|api|auth|bearer|gitlab|private|refresh|secret|security|session|verify)token)"
)
# Some servers also split a query at `;`, and some senders append `?a=b` to any URL.
_PARAMETER = re.compile(r"(?:^|[?;])([^=?;]*)=([^?;]*)")
# Errors quote what they refuse.
_QUOTED = re.compile(r"""(?<!\w)(['"])(.*?)\1(?!\w)""")
# Parameters with a wrong separator become a part of the path, or of the value before them.
_MISPLACED_PARAMETERS = re.compile(r"(?<=\S)[?&;][^\s?&;=]*=\S*")

_QUERY_ADVICE = "if the sender adds to the URL, end the URL with &query=true"


class RawPublishRequest(msgspec.Struct, frozen=True):
    """The parameters of a raw publication.

    topic: The topic, whose levels are separated by dots.
    retain: Keep the message as the topic's last value.
    header: The names of the request headers that the message keeps.
    ack: This has no effect, because every publication by HTTP is answered.
    query: All that follows `query=true` is the sender's. The message keeps it, without credentials, in its header `Majula-Query`.
    """

    topic: TopicName
    retain: bool = False
    header: tuple[str, ...] = ()
    ack: bool = False
    query: bool = False


class RawAppendRequest(StoreRequest, frozen=True):
    """The parameters of a raw append.

    topic: The topic of the message.
    header: The names of the request headers that the message keeps.
    id_header: The name of the request header that has the message's id.
    delay_s: The seconds that must pass before a consumer gets the message.
    query: All that follows `query=true` is the sender's. The message keeps it, without credentials, in its header `Majula-Query`.
    """

    topic: str = "webhook"
    header: tuple[str, ...] = ()
    id_header: Annotated[str, msgspec.Meta(max_length=128)] = ""
    delay_s: DelaySeconds = 0.0
    query: bool = False


async def publish(context: GatewayContext, http: web.Request, request: RawPublishRequest) -> web.StreamResponse:
    """Publish a JSON body as its value, and any other body as bytes."""
    limits = context.settings.limits
    headers = _kept_headers(http, _header_names(request.header))
    if request.query:
        headers[QUERY_HEADER] = _kept_query(http)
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
    if request.query:
        headers[QUERY_HEADER] = _kept_query(http)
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


def raw_parts(http: web.BaseRequest, request: type[msgspec.Struct]) -> Parts:
    """The parameters of a request that `asks_for_raw`, without those of its sender.

    Raises:
        InvalidRequest: they are malformed, `raw` is not true, or `request` lacks one of them.
    """
    ours, _ = split_query(http.rel_url.raw_query_string)
    try:
        fields = form_fields(ours.encode("ascii"))
    except InvalidRequest as error:
        raise InvalidRequest(f"{error.message}; {_QUERY_ADVICE}") from None
    given = dict(fields)
    if given.pop("raw").lower() not in ("true", "1"):
        raise InvalidRequest(f"raw must be true or false; {_QUERY_ADVICE}")
    if unknown := mistakes.unknown_names(given, request.__struct_fields__):
        known = mistakes.describe_fields(request)
        raise InvalidRequest(f"there is no parameter {', '.join(unknown)}; {_QUERY_ADVICE}; the parameters are: {known}")
    return Parts({}, [(name, text) for name, text in fields if name != "raw"])


async def usual_parts(http: web.BaseRequest, limits: GatewayLimits) -> Parts:
    """The parameters of a request that is not raw. Its query may say so. Raises as `read_parts`."""
    parts = await read_parts(http, limits)
    for name, text in query_fields(http):
        if name == "raw":  # In a form, it stays an unknown parameter.
            parts.texts.remove((name, text))
    return parts


def is_webhook(path: str, query: str) -> bool:
    """Whether a request is meant as a raw one, even if its method or the rest of its path is wrong."""
    return path.startswith("/majula/v1/") and asks_for_raw(query)


def note_early_refusal(context: GatewayContext, error: MajulaError, address: str, head: Head) -> None:
    """Tell the operator of a request that its connection has refused, if that is a webhook."""
    if is_webhook(head.path, head.query):
        note_refusal(context, error, address=address, path=head.path, query=head.query)


def note_refusal(context: GatewayContext, error: MajulaError, *, address: str, path: str, query: str) -> None:
    """Tell the operator of a refused webhook. Of its query, the event has at most the names of parameters."""
    names = set()
    if _QUOTED.search(error.message):  # The refusal of a stranger quotes nothing, and must stay cheap.
        # A text without a value may itself be a secret, and base64 ends in `=`.
        names = {name for name, value in parse_qsl(query) if value.strip("=")}

    def hide(quoted: re.Match[str]) -> str:
        is_name = quoted[2] in names or quoted[2].startswith(STORE_PREFIX)
        return quoted[0] if is_name else "'...'"

    reason = _QUOTED.sub(hide, error.message)
    code = str(error.detail.get("cause", error.code))
    refusal = Refusal(address, _without_secrets(path), code, _without_secrets(reason))
    context.switch.refused_webhooks.note(refusal, context.loop.time())


def _without_secrets(text: str) -> str:
    text = unquote(text)
    for secret in (TOKEN, SIGNED_SHAPE, _MISPLACED_PARAMETERS):
        text = secret.sub("...", text)
    return text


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
    credentials = _credentials_of(http)
    for name, value in kept.items():
        if TOKEN.search(value) or credentials in value.split():
            raise InvalidRequest(f"the header {name[:64]} holds a token, and credentials are never kept; remove it from the URL")
    return kept


def _kept_query(http: web.BaseRequest) -> str:
    """What follows `query=true`, without credentials. The rest keeps its spelling, because a signature may cover the URL."""
    _, query = split_query(http.raw_path.partition("?")[2])  # `rel_url` would end it at a `#`.
    credentials = _credentials_of(http)
    return "&".join(field for field in query.split("&") if not _is_credential(field, credentials))


def _is_credential(field: str, credentials: str) -> bool:
    """Whether a field of a query has the name of a credential, or repeats those of the request."""
    for name, value in _PARAMETER.findall(field):
        letters = "".join(filter(str.isalnum, unquote(name).lower()))
        if _CREDENTIAL_PARAMETER.fullmatch(letters) or credentials in unquote_plus(value).split():
            return True
    return False


def _credentials_of(http: web.BaseRequest) -> str:
    """The header Authorization without its scheme."""
    return http.headers.get("authorization", "").rpartition(" ")[2]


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
