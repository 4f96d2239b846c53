"""Follows the bytes between a proxy and a service, to tell whether a request is running. It changes and refuses nothing.

Between two requests, a connection of the proxy can continue on another connection to the service. An error here could turn the
rest of a body into a request, so a doubt about a request makes the connection `OPAQUE` for good. The framing is RFC 9112, 6.3.

The phase is rarely asked for, so a plain GET and its short response are read only then. The proxy sends no request before the
last response is complete, so both are dropped unread when the next request comes.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from enum import Enum, auto
from typing import Final

from majula.wire.http_head import SERVICE_HEAD_BYTES

_HEAD_BYTES: Final = 5 * SERVICE_HEAD_BYTES  # nginx has four buffers for a head, and adds headers
_UNREAD_BYTES: Final = 8_192
_CHUNKED: Final = -1
_UNTIL_CLOSED: Final = 1 << 62

# These match a head in lower case.
_REQUEST: Final = re.compile(rb"([a-z_-]+) [^\r\n]+ http/1\.[01]\r\n")
_STATUS: Final = re.compile(rb"http/1\.[01] ([0-9]{3})")
_FRAMING: Final = re.compile(rb"\n(content-length|transfer-encoding):([^\r\n]*)")
_NOT_PLAIN: Final = re.compile(rb"\n(?:\r|\n|content-length:|transfer-encoding:|connection: close)")
_EVENT_STREAM: Final = re.compile(rb"\ncontent-type:[ \t]*text/event-stream")
_CHUNK: Final = re.compile(rb"([0-9A-Fa-f]{1,15})[ \t;\r\n]")

# nginx takes a bare LF for the end of a line (RFC 9112, 2.2), and both must find the same ends.
_HEAD_END: Final = re.compile(rb"\n\r?\n")
_LINE_END: Final = re.compile(rb"\n")
_EMPTY_LINES: Final = (b"\r\n", b"\n")


class Phase(Enum):
    """What a connection carries now."""

    IDLE = auto()
    """Each request and each response is complete."""
    RUNNING = auto()
    ENDLESS = auto()
    """A WebSocket, or the event stream of a GET. It does not end by itself, and its client expects to reconnect."""
    OPAQUE = auto()
    """TLS, HTTP/2, or malformed HTTP/1."""


class HttpProgress:
    """One connection."""

    __slots__ = (
        "_has_switched",
        "_is_answered",
        "_is_last",
        "_method",
        "_phase",
        "_requests",
        "_responses",
        "_unread_get",
        "_unread_response",
    )

    def __init__(self) -> None:
        self._phase = Phase.IDLE
        self._requests = _Messages()
        self._responses = _Messages()
        self._method = b""
        self._is_answered = True
        self._is_last = self._has_switched = False
        self._unread_get = self._unread_response = b""

    @property
    def phase(self) -> Phase:
        self._catch_up()
        return self._phase

    def sent(self, data: bytes) -> None:
        """Follow bytes that the proxy has sent."""
        if (self._unread_response or self.phase is Phase.IDLE) and _is_plain_get(data):
            self._unread_get = data
            self._unread_response = b""
        else:
            self._catch_up()
            self._read_sent(data)

    def received(self, data: bytes | memoryview) -> None:
        """Follow bytes that the service has sent."""
        if self._unread_get and len(self._unread_response) + len(data) <= _UNREAD_BYTES:
            self._unread_response += data
            if self._unread_response.startswith(b"HTTP/1.1 200 "):  # another status may switch the protocol
                return
            data = b""
        self._catch_up()
        if data:
            self._read_received(data)

    def _catch_up(self) -> None:
        if self._unread_get:
            self._read_sent(self._unread_get)
            if self._unread_response:
                self._read_received(self._unread_response)
            self._unread_get = self._unread_response = b""

    def _read_sent(self, data: bytes) -> None:
        if self._phase is Phase.IDLE:
            self._phase = Phase.RUNNING if data[:1].isalpha() else Phase.OPAQUE
        if self._phase is not Phase.OPAQUE and not self._has_switched:
            self._follow(self._requests, data, self._request_body)

    def _read_received(self, data: bytes | memoryview) -> None:
        if self._phase is Phase.IDLE:
            self._phase = Phase.OPAQUE
        elif self._phase is not Phase.OPAQUE:
            self._follow(self._responses, data, self._response_body)

    def _follow(self, messages: _Messages, data: bytes | memoryview, body_of: Callable[[bytes], int]) -> None:
        try:
            messages.skip(data, body_of)
        except ValueError:
            self._phase = Phase.OPAQUE
            return
        if self._is_answered and self._responses.is_complete() and self._requests.is_complete():
            self._phase = Phase.IDLE

    def _request_body(self, head: bytes) -> int:
        found = _REQUEST.match(head)
        if found is None or not self._is_answered:
            raise ValueError("not the next request of HTTP/1")
        self._method = found[1]
        self._is_answered = False
        self._is_last = b"\nconnection: close\r" in head
        return _announced_body(head, default=0)

    def _response_body(self, head: bytes) -> int:
        found = _STATUS.match(head)
        if found is None or self._is_answered:
            raise ValueError("not the response to a request")
        status = found[1]
        if status < b"200" and status != b"101":
            return 0
        self._is_answered = True
        self._has_switched = status == b"101"
        if self._has_switched or (self._method == b"get" and _EVENT_STREAM.search(head)):
            self._phase = Phase.ENDLESS
        if self._has_switched or self._is_last:
            return _UNTIL_CLOSED
        if self._method == b"head" or status in (b"204", b"304"):
            return 0
        return _announced_body(head, default=_UNTIL_CLOSED)


def _is_plain_get(data: bytes) -> bool:
    """Whether these bytes are exactly one short GET without a body, after which the connection stays open."""
    if not data.startswith(b"GET ") or len(data) > _UNREAD_BYTES or not data.endswith(b"\r\n\r\n"):
        return False
    return _NOT_PLAIN.search(data.lower(), 0, len(data) - 2) is None


def _announced_body(head: bytes, *, default: int) -> int:
    """The length of the body, or `_CHUNKED`. Raises ValueError."""
    found = _FRAMING.findall(head)
    if not found:
        return default
    name, value = found[0]
    if len(found) == 1 and name == b"content-length" and value.strip().isdigit():
        return int(value)
    if len(found) == 1 and name == b"transfer-encoding" and value.strip() == b"chunked":
        return _CHUNKED
    raise ValueError("the length of the body is ambiguous")


class _Messages:
    """Finds the ends of the messages in one direction."""

    __slots__ = ("_held", "_is_after_chunk", "_is_in_chunks", "_is_in_trailers", "_left_bytes")

    def __init__(self) -> None:
        self._held = b""  # an incomplete head or line
        self._left_bytes = 0  # of the body or chunk
        self._is_in_chunks = self._is_in_trailers = self._is_after_chunk = False

    def is_complete(self) -> bool:
        return not (self._left_bytes or self._is_in_chunks or self._held)

    def skip(self, data: bytes | memoryview, body_of: Callable[[bytes], int]) -> None:
        """Pass over the next bytes.

        body_of: gets each head in lower case, and returns the length of its body. Raises ValueError.
        """
        if len(data) <= self._left_bytes:
            self._left_bytes -= len(data)
            return
        searched = len(self._held) - 3
        data = self._held + data
        at = self._left_bytes
        while at < len(data):
            mark = _LINE_END if self._is_in_chunks else _HEAD_END
            found = mark.search(data, max(at, searched))
            if found is None:
                break
            end = found.end()
            size = self._after_line(data[at:end]) if self._is_in_chunks else body_of(data[at:end].lower())
            if size == _CHUNKED:
                self._is_in_chunks = True
                size = 0
            at = end + size
        self._held = data[at:]
        self._left_bytes = max(0, at - len(data))
        if len(self._held) > _HEAD_BYTES:
            raise ValueError("the head is too long")

    def _after_line(self, line: bytes) -> int:
        """How many bytes of a chunked body follow this line before the next one."""
        if self._is_in_trailers:
            self._is_in_chunks = self._is_in_trailers = line not in _EMPTY_LINES
            return 0
        if self._is_after_chunk:
            if line not in _EMPTY_LINES:
                raise ValueError("a chunk is longer than its size")
            self._is_after_chunk = False
            return 0
        found = _CHUNK.match(line)
        if found is None:
            raise ValueError("the size of a chunk is malformed")
        size = int(found[1], 16)
        self._is_in_trailers = not size
        self._is_after_chunk = size > 0
        return size
