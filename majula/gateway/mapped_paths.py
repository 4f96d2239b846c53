"""Mapped paths of the Go API: which service gets a request, and the heads that the service and the client get."""

from __future__ import annotations

import re
from collections.abc import Callable, Container, Iterable, Mapping
from typing import NamedTuple
from urllib.parse import parse_qsl

import msgspec

from majula.errors import InvalidRequest
from majula.proxy.entries import Service, service_of
from majula.proxy.headers import CGI_NAMES
from majula.proxy.operations import MappedPath
from majula.wire.http_head import Head

_ENCODED = re.compile(r"%(?:25)*(2e|2f|3b|5c)", re.IGNORECASE)  # of `./;\`, however often
_SEPARATOR = re.compile(r"[/\\;#]")
# CGI and WSGI read `_` in a name as `-`, and PHP also `.`.
_NOT_FORWARDED = re.compile(
    rb"(?:connection|keep-alive|upgrade|te|http2-settings|proxy(?:-[^:]*)?|forwarded|x[-_.]forwarded[^:]*|x[-_.]real[-_.]ip"
    rb"|%b):" % "|".join(CGI_NAMES).encode(),
    re.IGNORECASE,
)
_STATUS = re.compile(rb"HTTP/1\.[01] ([1-9][0-9]{2})[ \r]")
# The body passes as it is framed. Without these headers, the other side would take it for the next message.
_ESSENTIAL = frozenset({b"host", b"content-length", b"transfer-encoding"})


class MappedTarget(NamedTuple):
    """The target of a mapped path. socket: address of the tunnel actor's socket that leads to the service."""

    entry: MappedPath
    service: Service
    socket: tuple[str, int]


class MappedPaths:
    """The gateway's copy of the table `mappings`.

    Args:
        hold: gets the addresses of all sockets, and keeps other users from them. It returns those for which that has failed.
    """

    def __init__(self, hold: Callable[[Iterable[tuple[str, int]]], Container[tuple[str, int]]] = lambda _: ()) -> None:
        self._hold = hold
        self._targets: dict[str, MappedTarget] = {}
        self._by_segment: dict[str, list[MappedTarget]] = {}  # by the first one, so that requests of the API search nothing

    def apply(self, entries: Mapping[str, bytes], removed: Iterable[str]) -> None:
        """Take a change of the table."""
        for name in removed:
            self._targets.pop(name, None)
        for name, row in entries.items():
            entry, socket = msgspec.msgpack.decode(row, type=tuple[MappedPath, tuple[str, int]])
            self._targets[name] = MappedTarget(entry, service_of(entry.url), socket)
        lost = self._hold(one.socket for one in self._targets.values())
        self._targets = {name: one for name, one in self._targets.items() if one.socket not in lost}
        self._by_segment = {}
        for target in sorted(self._targets.values(), key=lambda one: (-len(one.entry.path), -len(one.entry.args), one.socket)):
            self._by_segment.setdefault(target.entry.path.split("/", 2)[1], []).append(target)

    def find(self, head: Head) -> MappedTarget | None:
        """The longest matching path wins, then the one with the most arguments."""
        if targets := self._by_segment.get(head.path.split("/", 2)[1]):
            path = f"{head.path}/"
            query = set(parse_qsl(head.query, keep_blank_values=True))
            for target in targets:
                if path.startswith(f"{target.entry.path}/") and query.issuperset(target.entry.args.items()):
                    return target
        return None


def may_switch(head: Head) -> bool:
    """Whether the request asks for a WebSocket. By another protocol, such as `h2c`, a client would reach all paths of the
    service; and a service that declines could take a body for a second request."""
    return head.method == "GET" and head.body_bytes == 0 and head.get("upgrade").lower() == "websocket"


def forwarded_head(head: Head, *, address: str, scheme: str) -> bytes:
    """The request's head for the service.

    Raises:
        InvalidRequest: the path has a segment `..`, by which it could leave the mapped one.
    """
    if ".." in _SEPARATOR.split(_ENCODED.sub(lambda found: chr(int(found[1], 16)), head.path)):
        raise InvalidRequest("a mapped path cannot have a segment `..`")
    kept = [line for line in _end_to_end(head.raw) if not _NOT_FORWARDED.match(line)]
    own = [f"X-Forwarded-For: {address}", f"X-Forwarded-Proto: {scheme}", f"X-Forwarded-Host: {head.get('host')}"]
    own += ["Connection: Upgrade", "Upgrade: websocket"] if may_switch(head) else ["Connection: close"]
    return b"\r\n".join([*kept, *(line.encode("latin-1") for line in own), b"\r\n"])


def returned_head(raw: bytes) -> tuple[int, bytes]:
    """The status of a response's head, and that head for the client, which must not use the connection again.

    Raises:
        ValueError: this is not HTTP/1.
    """
    found = _STATUS.match(raw)
    if found is None:
        raise ValueError("no status line")
    status = int(found[1])
    return status, raw if status < 200 else b"\r\n".join([*_end_to_end(raw), b"Connection: close", b"\r\n"])


def _end_to_end(raw: bytes) -> list[bytes]:
    """The lines of a head, without `Connection` and the headers that it names (RFC 9110, 7.6.1)."""
    first, *lines = raw[:-4].split(b"\r\n")
    fields = [line.lower().partition(b":") for line in lines]
    named = {word.strip() for name, _, value in fields if name == b"connection" for word in value.split(b",")}
    dropped = (named | {b"connection", b"keep-alive"}) - _ESSENTIAL
    return [first, *(line for line, (name, _, _) in zip(lines, fields, strict=True) if name not in dropped)]
