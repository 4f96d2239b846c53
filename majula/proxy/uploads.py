"""The large buffers of uploads by HTTP/2, and how many of them visitors may hold.

By HTTP/2, a visitor sends one buffer and then waits for nginx. So an upload moves one buffer in a round trip.

nginx has one size of buffer for each location, and no variable tells whether a GET by HTTP/2 has a body. So each location gets
a twin with nginx's own small buffer. Only a counted upload stays in the first. All other requests go on to the twin, and so do
uploads beyond the limits: they are slower, but none is refused.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from majula.proxy.directives import Directive, block, line
from majula.proxy.settings import ProxySettings

_VISITORS: Final = 8
"""So many addresses can hold all their buffers at once. A limit for each address alone would bound no visitor with IPv6."""
_HIGHEST_LIMIT: Final = 65_535  # of `limit_conn`
_TO_TWIN: Final = 429
"""The status that sends a request to the twin. No visitor sees it, and the same status from a service passes as it is."""


def upload_variables() -> Iterator[Directive]:
    """The directives for the block `http`."""
    uploads = [
        line("~^h2:[^:]+:[0-9]{6}", 1),  # from 100,000 bytes; the small buffer costs a shorter body at most one round trip
        line("~^h2:(POST|PUT|PATCH):$", 1),  # of unknown length, as git sends them
    ]
    yield block("map", "$http2:$request_method:$content_length", "$is_upload", of=uploads)
    yield line("limit_conn_zone", "$binary_remote_addr", "zone=visitor_uploads:1m")
    yield line("limit_conn_zone", "all", "zone=all_uploads:1m")
    yield line("limit_conn_status", _TO_TWIN)


def with_upload_buffers(directives: Iterable[Directive], settings: ProxySettings) -> Iterator[Directive]:
    """The locations of a server with HTTPS, with large buffers and twins. Other directives stay as they are."""
    for number, directive in enumerate(directives):
        inside = directive.get("block", ())
        # Not `grpc_pass`: idle streams would hold the buffers of their address for hours.
        if any(rule["directive"] == "proxy_pass" for rule in inside):
            twin = f"@small_buffer_{number}"
            yield block("location", *directive["args"], of=[*_large_buffer(twin, settings), *inside])
            yield block("location", twin, of=inside)
        else:
            yield directive


def _large_buffer(twin: str, settings: ProxySettings) -> Iterator[Directive]:
    yield line("error_page", _TO_TWIN, "=", twin)  # a named location keeps the method, the raw path and the unread body
    yield block("if", "$is_upload", "!=", 1, of=[line("return", _TO_TWIN)])
    yield line("limit_conn", "visitor_uploads", settings.visitor_uploads)
    yield line("limit_conn", "all_uploads", min(_VISITORS * settings.visitor_uploads, _HIGHEST_LIMIT))
    yield line("client_body_buffer_size", settings.upload_buffer_bytes)
