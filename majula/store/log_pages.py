"""The messages of a log as its followers get them, in the answers of scans and histories, and in FOLLOWED frames."""

from __future__ import annotations

from typing import Annotated, Any

import msgspec

from majula.errors import InvalidRequest
from majula.store import cursors
from majula.wire.headers import RAW, Encoding
from majula.wire.values import to_inner_json


class LogEntry(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """A message of a log, as its followers get it.

    topic, headers, id: the values that were appended. sequence: its number in the log. cursor: its place, for `after` and
    `before`. stored_at: seconds since 1970. payload: its value, unless it has `data`. data: its bytes; base64 in JSON. An answer
    in MessagePack has every payload here. encoding: what `data` is: 0 plain bytes, 1 MessagePack, 2 JSON.
    """

    topic: str
    sequence: int
    cursor: str
    stored_at: float
    payload: Any = None
    data: bytes | None = None
    encoding: Encoding = RAW
    headers: dict[str, str] | None = None
    id: str = ""

    def for_json(self) -> LogEntry:
        """A copy with its value in `payload`, for an encoder of JSON. Bytes stay in `data`, as do values without a JSON form."""
        if self.data is None or self.encoding == RAW:
            return self
        try:
            text = to_inner_json(self.encoding, self.data)
        except InvalidRequest:
            return self
        return msgspec.structs.replace(self, payload=msgspec.Raw(text), data=None, encoding=RAW)


class ScanAnswer(msgspec.Struct, frozen=True, omit_defaults=True):
    """One page of a log.

    messages: the oldest first. cursor: where the next scan begins. has_more: a bound has ended the page. gap: messages
    may be missing at the cursor of the request. first: the oldest sequence of the log. count: the messages that `seek` has found.
    start: after `seek`, the cursor before the oldest of them, or else the end of the log.
    """

    messages: list[LogEntry]
    cursor: Annotated[str, msgspec.Meta(pattern=cursors.PATTERN)]
    has_more: bool
    gap: bool
    first: int
    count: int = 0
    start: Annotated[str, msgspec.Meta(pattern=cursors.PATTERN)] = ""


class HistoryAnswer(msgspec.Struct, frozen=True):
    """Earlier messages of a topic.

    messages: the oldest first. They may be fewer than `limit`, or none, although there are more. cursor: `before` of the next
    request. has_more: the log may have earlier ones. gap: the log no longer has the place of `before`, or has been
    replaced, so messages may be missing.
    """

    messages: list[LogEntry]
    cursor: str
    has_more: bool
    gap: bool


class FollowError(msgspec.Struct, frozen=True):
    """Why a follow has ended. code, message, detail: as in any error."""

    code: str
    message: str
    detail: dict[str, Any] = {}


class FollowedBatch(msgspec.Struct, frozen=True, omit_defaults=True):
    """The body of a FOLLOWED frame.

    messages: the next ones, perhaps none. cursor: where to go on after them; empty: it has not changed. gap: messages may be
    missing before these. problem: why the gateway cannot read the log now; it keeps trying, and a batch without a problem
    follows. error: the follow has ended.
    """

    messages: list[LogEntry]
    cursor: str = ""
    gap: bool = False
    problem: str = ""
    error: FollowError | None = None
