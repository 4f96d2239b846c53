"""HTTP responses: values as JSON, and errors. Errors become HTTP here and nowhere else."""

from __future__ import annotations

import math
import secrets
from collections.abc import Mapping
from typing import Any

import msgspec
from aiohttp import web

from majula.errors import InternalError, InvalidRequest, LimitReached, MajulaError, NotNow, Unauthorized
from majula.wire import jsontext

JSON_TYPE = "application/json; charset=utf-8"

_REASONS = {
    200: "OK",
    400: "Bad Request",
    401: "Unauthorized",
    403: "Forbidden",
    404: "Not Found",
    405: "Method Not Allowed",
    408: "Request Timeout",
    409: "Conflict",
    413: "Content Too Large",
    415: "Unsupported Media Type",
    421: "Misdirected Request",
    429: "Too Many Requests",
    499: "Client Closed Request",
    500: "Internal Server Error",
    501: "Not Implemented",
    502: "Bad Gateway",
    503: "Service Unavailable",
    504: "Gateway Timeout",
}

SAFETY_HEADERS: Mapping[str, str] = {
    "Cache-Control": "no-store",
    "X-Content-Type-Options": "nosniff",
    "Content-Security-Policy": "default-src 'none'; frame-ancestors 'none'",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
}
"""The headers that every response has. Responses are data, never web pages."""

_encode = msgspec.json.Encoder().encode
_encode_error = msgspec.json.Encoder(enc_hook=str).encode


def error_body(error: MajulaError) -> bytes:
    """The body of an error response: `{"error": sentence, "code": code, "detail": {...}}`."""
    return _encode_error(error.to_dict())


def error_headers(error: MajulaError) -> dict[str, str]:
    """The headers for an error."""
    if isinstance(error, NotNow) and error.retry_after_s:
        return {"Retry-After": str(max(1, math.ceil(error.retry_after_s)))}
    if isinstance(error, LimitReached):
        after_s = error.detail.get("retry_after_s")
        return {"Retry-After": str(max(1, math.ceil(after_s))) if isinstance(after_s, int | float) else "1"}
    if isinstance(error, Unauthorized):
        return {"WWW-Authenticate": 'Bearer realm="majula"'}  # RFC 9110, 11.6.1
    return {}


def internal_error() -> InternalError:
    """The error for a failure of our own. The log has the details under the same trace id."""
    trace_id = secrets.token_hex(8)
    return InternalError(f"internal error; the node's log has the details under {trace_id}", trace_id=trace_id)


def raw_refusal(error: MajulaError, headers: Mapping[str, str]) -> bytes:
    """The `raw_response` for an error."""
    return raw_response(error.status, {**error_headers(error), **headers}, error_body(error))


def raw_response(status: int, headers: Mapping[str, str], body: bytes) -> bytes:
    """A whole HTTP response that ends the connection, for requests that do not reach the framework.

    Args:
        headers: further ones, which replace those of every response.
    """
    lines = [f"HTTP/1.1 {status} {_REASONS.get(status, 'Error')}"]
    lines += [f"{name}: {value}" for name, value in {"Content-Type": JSON_TYPE, **SAFETY_HEADERS, **headers}.items()]
    lines += [f"Content-Length: {len(body)}", "Connection: close", "", ""]
    return "\r\n".join(lines).encode("latin-1") + body


class JsonAnswer(web.Response):
    """A response of `json_answer`, which has the `SAFETY_HEADERS` already.

    It forgets its body when that is written, as aiohttp keeps the last response of a connection until the next request.
    """

    async def write_eof(self, data: bytes = b"") -> None:
        await super().write_eof(data)
        self.body = None


def json_answer(value: object, status: int = 200, *, location: str = "") -> JsonAnswer:
    """The value as JSON. location: path of the created object."""
    headers = {"Content-Type": JSON_TYPE, **SAFETY_HEADERS}
    if location:
        headers["Location"] = location
    return JsonAnswer(status=status, body=_encode(value), headers=headers)


def add_warning(answer: JsonAnswer, warning: str) -> None:
    """Add a text to the field `warning` of a response whose body is an object."""
    assert isinstance(answer.body, bytes), "it is not written yet"
    fields = msgspec.json.decode(answer.body, type=dict[str, msgspec.Raw])
    if "warning" in fields:
        warning = f"{msgspec.json.decode(fields['warning'])}; {warning}"
    answer.body = _encode(fields | {"warning": warning})


def json_object(value: Any, *, nesting: int) -> bytes:
    """A message of the Go API as a JSON object: the object itself, the object in a text, or `{"message": value}`."""
    if isinstance(value, dict):
        return _encode(value)
    if isinstance(value, str) and value.lstrip()[:1] == "{":
        text = value.strip().encode("utf-8", "surrogatepass")
        try:
            jsontext.decode(text, nesting=nesting)
            return text
        except InvalidRequest:
            pass  # it only begins like an object
    return _encode({"message": value})
