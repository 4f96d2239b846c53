"""A strict reader for HTTP/1.1 requests: it finds where each one begins and ends.

Web frameworks accept much that is invalid: two lengths, a length beside chunks, bare line feeds, folded headers, chunk
extensions. If a proxy reads these differently, the rest of one request becomes the beginning of another (request smuggling). So
this reader stands before the framework, forwards only what RFC 9112 defines without doubt, and refuses everything else by 400. It
also knows whether a header or a body is incomplete, which deadlines need and frameworks do not tell.
"""

from __future__ import annotations

import re
from collections.abc import Callable

import msgspec

from majula.errors import InvalidRequest, MajulaError, TooLarge

_TOKEN = re.compile(rb"[!#$%&'*+\-.^_`|~0-9A-Za-z]{1,128}")
_TARGET = re.compile(rb"/[\x21-\x7e\x80-\xff]*")  # origin-form only, as a gateway is not a proxy
_BEYOND_ASCII = re.compile(rb"[\x80-\xff]")
_VALUE = re.compile(rb"[\t\x20-\x7e\x80-\xff]*")
_LENGTH = re.compile(rb"[0-9]{1,15}")
_CHUNK = re.compile(rb"[0-9A-Fa-f]{1,8}")
_ONCE = frozenset(
    {"host", "content-length", "transfer-encoding", "content-type", "authorization", "origin", "content-encoding", "upgrade"}
)
"""Headers that must not be repeated, as programs differ in which one they read."""
_MAX_HEADERS = 100
_TARGET_BYTES = 8_192
_BEGINNING_BYTES = 1_024  # enough for the longest topic in a path, percent-encoded, and some parameters

SERVICE_HEAD_BYTES = 65_536
"""A head of this size passes to a service behind the node, and back. Logins with large cookies need tens of kilobytes."""


class Head(msgspec.Struct, frozen=True):
    """The head of a request.

    path: the path, still percent-encoded. query: the query without the question mark.
    body_bytes: the announced length; None: chunks.
    raw: all bytes of the head with the empty line; its target is percent-encoded, however it came.
    """

    method: str
    path: str
    query: str
    minor: int
    headers: tuple[tuple[str, str], ...]
    body_bytes: int | None
    raw: bytes

    def get(self, name: str) -> str:
        """The first value of a header (name in lower case); empty: it is absent."""
        for key, value in self.headers:
            if key == name:
                return value
        return ""

    def words(self, name: str) -> list[str]:
        """The comma-separated parts of all headers of that name."""
        return [part.strip() for key, value in self.headers if key == name for part in value.split(",") if part.strip()]


def parse_head(raw: bytes, is_unlimited: Callable[[Head], bool] = lambda head: False) -> Head:
    """Parse the head in `raw`, which ends with its empty line. is_unlimited: the same as in `RequestReader`.

    Raises:
        InvalidRequest: it violates RFC 9112, or programs could read it differently.
    """
    lines = raw[:-4].split(b"\r\n")
    parts = lines[0].split(b" ")
    if len(parts) != 3 or parts[2] not in {b"HTTP/1.1", b"HTTP/1.0"} or not _TOKEN.fullmatch(parts[0]):
        raise InvalidRequest("this is not an HTTP/1.1 request line")
    if not _TARGET.fullmatch(parts[1]):
        raise InvalidRequest("the request's target is not a path")
    if len(parts[1]) > _TARGET_BYTES and not is_unlimited(_begun(raw)):
        raise InvalidRequest(f"the request's target is at most {_TARGET_BYTES} bytes")
    if len(lines) - 1 > _MAX_HEADERS and not is_unlimited(_begun(raw)):
        raise InvalidRequest(f"a request has at most {_MAX_HEADERS} headers")
    headers: list[tuple[str, str]] = []
    seen: set[str] = set()
    for line in lines[1:]:
        name_bytes, colon, value_bytes = line.partition(b":")
        if not colon or not _TOKEN.fullmatch(name_bytes) or not _VALUE.fullmatch(value_bytes):
            raise InvalidRequest("a header line is malformed")  # a folded line begins with a space, which no name contains
        name = name_bytes.decode("ascii").lower()
        if name in seen and name in _ONCE:
            raise InvalidRequest(f"the header {name} is repeated")
        seen.add(name)
        headers.append((name, value_bytes.strip(b" \t").decode("latin-1")))
    if not parts[1].isascii():  # curl and others send the UTF-8 of an address as it was typed
        encoded = _BEYOND_ASCII.sub(lambda found: b"%%%02X" % ord(found[0]), parts[1])
        raw = raw.replace(parts[1], encoded, 1)
        parts[1] = encoded
    target = parts[1].decode("ascii")
    path, _, query = target.partition("?")
    head = Head(parts[0].decode("ascii"), path, query, int(parts[2][-1:]), tuple(headers), 0, raw)
    if head.minor == 1 and "host" not in seen:  # HTTP/1.0, which health checks still use, has no Host (RFC 9112, 3.2)
        raise InvalidRequest("the header Host is missing")
    return msgspec.structs.replace(head, body_bytes=_body(head, seen))


def _begun(raw: bytes) -> Head:
    """Only the path and the query of a head, unchecked, as far as they have come."""
    target = raw.partition(b"\r")[0].partition(b" /")[2].partition(b" ")[0]
    path, _, query = target.decode(errors="replace").partition("?")
    return Head("", f"/{path}", query, 1, (), 0, b"")


def _body(head: Head, seen: set[str]) -> int | None:
    if "transfer-encoding" in seen:
        if "content-length" in seen or head.minor == 0 or head.get("transfer-encoding").lower() != "chunked":
            raise InvalidRequest("the length of this body is ambiguous")
        return None
    if "content-length" not in seen:
        return 0
    text = head.get("content-length").encode("latin-1")
    if not _LENGTH.fullmatch(text):
        raise InvalidRequest("Content-Length is not a number")
    return int(text)


def _head_too_large(limit_bytes: int) -> TooLarge:
    return TooLarge(f"a head is at most {limit_bytes} bytes", limit_bytes=limit_bytes)


Piece = Head | bytes | MajulaError
"""The head of a request, checked bytes of its body, or the error after which the connection is closed."""


class RequestReader:
    """Splits the bytes of one connection into requests.

    Args:
        header_bytes: the largest head.
        body_bytes: the largest body, as sent.
        is_unlimited: whether a request is for a service behind the node, by its path and query. Its body has no limit, and its
            head only that of its size, at least `SERVICE_HEAD_BYTES`.
    """

    def __init__(self, *, header_bytes: int, body_bytes: int, is_unlimited: Callable[[Head], bool] = lambda head: False) -> None:
        self.origin = ""  # of the last request, also of a refused one; empty: it had none
        self._beginning = b""  # of the last request
        self._header_bytes = header_bytes
        self._head_limit = header_bytes  # of the head under way
        self._body_bytes = body_bytes
        self._is_unlimited = is_unlimited
        self._has_limit = True  # the body under way
        self._held = b""
        # Start of the unread bytes in `_held`. Removing each piece from it would take seconds for 256 KiB of small chunks.
        self._at = 0
        self._seen = 0  # searched bytes of an incomplete head
        self._read = self._read_head
        self._left = 0  # remaining bytes of the body or chunk
        self._total = 0  # size of all chunks so far
        self._failed = False

    @property
    def owes_head(self) -> bool:
        """Whether a head is incomplete."""
        return self._read == self._read_head and self._has_more

    @property
    def owes_body(self) -> bool:
        """Whether a body is incomplete."""
        return self._read != self._read_head

    @property
    def _has_more(self) -> bool:
        return self._at < len(self._held)

    def last_target(self) -> Head:
        """The path and the start of the query of the last request, unchecked. A refused request has them too."""
        return _begun(self._beginning)

    def take_rest(self) -> bytes:
        """The bytes after the last head. The connection is no longer HTTP."""
        rest = self._held[self._at :]
        self._held = b""
        self._at = 0
        return rest

    def feed(self, data: bytes) -> None:
        """Take bytes of the socket. Then call `next` until it returns None."""
        self._held = self._held[self._at :] + data if self._has_more else data
        self._at = 0

    def next(self) -> Piece | None:
        """The next piece. After an error always None."""
        if self._failed or (not self._has_more and self._read == self._read_head):
            return None
        try:
            return self._read()
        except MajulaError as error:
            self._failed = True
            self._held = b""
            self._at = 0
            return error

    def _read_head(self) -> Piece | None:
        # Only new bytes are searched. Otherwise a head of 32 KiB that comes a byte at a time would take seconds.
        held = self._held
        at = self._at
        seen = self._at + self._seen
        self._beginning = held[at : at + _BEGINNING_BYTES]
        until = at + self._head_limit
        end = held.find(b"\r\n\r\n", max(at, seen - 3), until)
        # A line feed or carriage return alone ends a line for some programs only. A carriage return at the end of the bytes is
        # checked again with the next byte.
        if not self._seen:
            start = at
        elif held[seen - 1 : seen] == b"\r":
            start = seen - 1
        else:
            start = seen
        looked_at = held[start:end] if end >= 0 else held[start:until].removesuffix(b"\r")
        bare = looked_at.replace(b"\r\n", b"")
        if b"\n" in bare or b"\r" in bare or b"\0" in bare:
            raise InvalidRequest("a line of the head does not end in CR LF")
        if end < 0:
            self._seen = min(len(held), until) - at
            if self._seen < self._head_limit:
                return None
            if self._head_limit >= SERVICE_HEAD_BYTES or not self._is_unlimited(_begun(held[at:until])):
                raise _head_too_large(self._head_limit)
            self._head_limit = SERVICE_HEAD_BYTES
            return self._read_head()
        self._seen = 0
        self._head_limit = self._header_bytes
        self._at = end + 4
        self.origin = ""
        head = parse_head(held[at : end + 4], self._is_unlimited)
        if end + 4 - at > self._header_bytes and not self._is_unlimited(head):  # its beginning has misled
            raise _head_too_large(self._header_bytes)
        self.origin = head.get("origin")
        self._has_limit = head.body_bytes == 0 or not self._is_unlimited(head)
        self._check_body(head.body_bytes or 0)
        if head.body_bytes is None:
            self._total = 0
            self._read = self._read_chunk_head
        elif head.body_bytes:
            self._left = head.body_bytes
            self._read = self._read_body
        return head

    def _check_body(self, size: int) -> None:
        if size > self._body_bytes and self._has_limit:
            raise TooLarge(f"a body is at most {self._body_bytes} bytes", limit_bytes=self._body_bytes)

    def _cut(self) -> bytes:
        cut = self._held[self._at : self._at + self._left]
        self._at += len(cut)
        self._left -= len(cut)
        return cut

    def _read_body(self) -> Piece | None:
        if not self._has_more:
            return None
        cut = self._cut()
        if not self._left:
            self._read = self._read_head
        return cut

    def _read_chunk_head(self) -> Piece | None:
        held = self._held
        at = self._at
        end = held.find(b"\r\n", at, at + 10)
        if end < 0:
            if len(held) - at >= 10 or b"\n" in held[at:]:
                raise InvalidRequest("the size of a chunk is malformed")
            return None
        if not _CHUNK.fullmatch(held, at, end):  # extensions are refused too, as programs read them differently
            raise InvalidRequest("the size of a chunk is malformed")
        size = int(held[at:end], 16)
        self._total += size
        self._check_body(self._total)
        self._at = end + 2
        self._left = size + 2 if size else 2
        self._read = self._read_chunk if size else self._read_last
        return held[at : end + 2]

    def _read_chunk(self) -> Piece | None:
        if not self._has_more:
            return None
        if self._left > 2:
            self._left -= 2
            cut = self._cut()
            self._left += 2
            return cut
        return self._read_line_end(self._read_chunk_head)

    def _read_last(self) -> Piece | None:
        return self._read_line_end(self._read_head)  # trailers are refused

    def _read_line_end(self, then: object) -> Piece | None:
        end = self._held[self._at : self._at + 2]
        if not b"\r\n".startswith(end):
            raise InvalidRequest("a chunk is longer than its size")
        if len(end) < 2:
            return None
        self._at += 2
        self._left = 0
        self._read = then  # type: ignore[assignment] # one of the reading methods of this class
        return b"\r\n"
