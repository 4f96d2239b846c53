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

    topic, headers, id: The value that was appended.
    sequence: The number of the message in the log.
    cursor: The place of the message, for `after` and `before`.
    stored_at: The time at which it was stored, in seconds since 1970.
    payload: The value of the message, unless it has `data`.
    data: The bytes of the message. In JSON they are base64. An answer in MessagePack has every payload here.
    encoding: The encoding of `data`. It is 0 for plain bytes, 1 for MessagePack, and 2 for JSON.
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
    erasures: a number that rises when messages are erased.
    """

    messages: list[LogEntry]
    cursor: Annotated[str, msgspec.Meta(pattern=cursors.PATTERN)]
    has_more: bool
    gap: bool
    first: int
    count: int = 0
    start: Annotated[str, msgspec.Meta(pattern=cursors.PATTERN)] = ""
    erasures: int = 0


class HistoryAnswer(msgspec.Struct, frozen=True):
    """Earlier messages of a topic.

    messages: The messages, the oldest first. The list may be shorter than `limit`, or empty, although the log has more.
    cursor: The value for `before` in the next request.
    has_more: Whether the log may have earlier messages.
    gap: Whether messages may be missing, because the log no longer has the place of `before`, or has been replaced.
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
