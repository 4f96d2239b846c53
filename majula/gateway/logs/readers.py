"""The readers of a log at a gateway, their turns at the store, and the pages from which their frames are made."""

from __future__ import annotations

from collections import OrderedDict
from operator import attrgetter
from typing import Final

import msgspec

from majula.gateway.fanout import SharedFrame
from majula.gateway.session import Session
from majula.store.cursors import as_place
from majula.store.log_pages import FollowedBatch, LogEntry, ScanAnswer
from majula.store.operations import MAX_PAGE_MESSAGES, Scan
from majula.topics.names import has_wildcard, matches
from majula.wire.frames import encode_frame
from majula.wire.headers import Followed, Request

# The frames that a page keeps for further followers. With overlapping patterns, each may be as large as the page.
_MAX_KEPT_FRAMES: Final = 4

_encode = msgspec.msgpack.Encoder().encode


class Reader:
    """One follow, or one request for a history.

    Args:
        header: the header of its frames. Followers with equal headers share them.
        request: the request, until it is answered.
        scan: its next read, unless that goes forward from `cursor`.
    """

    __slots__ = ("cursor", "header", "is_follower", "request", "scan", "session", "wanted")

    def __init__(self, session: Session, header: Followed, request: Request, scan: Scan | None = None) -> None:
        self.session = session
        self.header = header
        self.request: Request | None = request
        self.scan = scan
        self.is_follower = scan is None
        self.cursor = ""
        """The place up to which its outbox has got the messages. It is not updated while the follower is live."""
        self.wanted = 0
        """The messages of `last` that the store has yet to find."""

    def seek(self, wanted: int, before: str = "") -> None:
        """Let the next read search for the place of so many messages earlier."""
        self.wanted = wanted
        self.scan = Scan("seek", self.header.topic if wanted else "", before, min(wanted, MAX_PAGE_MESSAGES))

    def next_scan(self) -> Scan:
        return self.scan or Scan("forward", self.header.topic, self.cursor)

    def has_room(self) -> bool:
        """Whether its outbox takes another page. Like results, pages leave most of it to publications, which cannot wait."""
        outbox = self.session.outbox
        return outbox.bytes <= outbox.result_limit_bytes


class WaitingReads:
    """The readers that wait for the store. Sessions take turns, so that one with many follows delays the others little."""

    def __init__(self) -> None:
        self._by_session: OrderedDict[Session, dict[Reader, Scan]] = OrderedDict()
        self._by_scan: dict[Scan, dict[Reader, None]] = {}

    def __bool__(self) -> bool:
        return bool(self._by_scan)

    def __contains__(self, reader: Reader) -> bool:
        return reader in self._by_session.get(reader.session, ())

    def add(self, reader: Reader) -> None:
        scan = reader.next_scan()
        self._by_session.setdefault(reader.session, {})[reader] = scan
        self._by_scan.setdefault(scan, {})[reader] = None

    def discard(self, reader: Reader) -> None:
        scan = self._by_session.get(reader.session, {}).pop(reader, None)
        if scan is None:
            return
        del self._by_scan[scan][reader]
        if not self._by_scan[scan]:
            del self._by_scan[scan]
        if not self._by_session[reader.session]:
            del self._by_session[reader.session]

    def take(self) -> tuple[Scan, dict[Reader, None]]:
        """The oldest read of the next session, with all readers that need the same."""
        session, scans = next(iter(self._by_session.items()))
        self._by_session.move_to_end(session)
        scan = next(iter(scans.values()))
        readers = dict(self._by_scan[scan])
        for reader in readers:
            self.discard(reader)
        return scan, readers


class Page:
    """An answer of the store. Each reader gets only the messages of its own topics from it."""

    def __init__(self, answer: ScanAnswer, size_bytes: int) -> None:
        self.answer = answer
        self.size_bytes = size_bytes
        self.by_topic: dict[str, list[LogEntry]] = {}
        for entry in answer.messages:
            self.by_topic.setdefault(entry.topic, []).append(entry)
        self._frames: dict[Followed, bytes] = {}

    def messages_of(self, pattern: str) -> list[LogEntry]:
        if not has_wildcard(pattern):
            return self.by_topic.get(pattern, [])
        return self.messages_in([topic for topic in self.by_topic if matches(pattern, topic)])

    def messages_in(self, topics: list[str]) -> list[LogEntry]:
        return sorted((entry for topic in topics for entry in self.by_topic[topic]), key=attrgetter("sequence"))

    def steps_for(self, header: Followed) -> int:
        """The work of `frame_for`, in the steps of a job."""
        if header in self._frames:
            return 0
        return len(self.answer.messages if has_wildcard(header.topic) else self.messages_of(header.topic))

    def frame_for(self, header: Followed) -> bytes:
        frame = self._frames.get(header)
        if frame is None:
            if len(self._frames) >= _MAX_KEPT_FRAMES:
                del self._frames[next(iter(self._frames))]
            batch = FollowedBatch(self.messages_of(header.topic), self.answer.cursor, self.answer.gap)
            frame = self._frames[header] = followed_frame(header, batch)
        return frame


def followed_frame(header: Followed, batch: FollowedBatch) -> bytes:
    """A frame that the transports render once for all sessions that get it."""
    batch = msgspec.structs.replace(batch, cursor=as_place(batch.cursor))
    return SharedFrame(encode_frame(header, _encode(batch)))
