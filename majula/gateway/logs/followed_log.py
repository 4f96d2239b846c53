"""One log that clients of this gateway read.

The *tail* is one waiting read of all new messages. Each of its pages goes round the followers of its topics before the next one
is requested. So pages grow with the load, and what the gateway cannot deliver yet stays in the store.

A reader is in one of these states:

    live      its cursor is that of the tail
    waiting   for its turn at the store; readers that need the same page share it
    reading   a read of its topic is under way, up to the place of the tail
    parked    it is ahead of the tail, or the tail has not begun; until the tail's next page
    blocked   its outbox has no room

The tail moves during a read. So its last pages are kept, and lead a follower from the end of its read to the present. Cursors are
only compared for equality; the store alone decides whether one has a gap.

All work is done by jobs, one after the other and over as many turns of the loop as they take. Between the steps of a job,
readers may end, but none changes its state.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from majula.errors import InvalidRequest, MajulaError, PermissionDenied
from majula.gateway.chores import Job
from majula.gateway.logs.readers import Page, Reader, WaitingReads, followed_frame
from majula.gateway.logs.store_calls import StoreCalls
from majula.gateway.session import Session
from majula.store.cursors import as_place, read_cursor
from majula.store.log_pages import FollowedBatch, HistoryAnswer, ScanAnswer
from majula.store.operations import FollowAnswer, Scan
from majula.topics.matcher import Matcher
from majula.wire.headers import JSON, Followed

if TYPE_CHECKING:
    from majula.gateway.logs.follows import Follows
    from majula.gateway.switch import Switch

MAX_READS: Final = 8
"""Reads under way beside the tail."""
PROGRESS_S: Final = 5.0
"""How often the followers of quiet topics get the new cursor."""
RETRY_S: Final = 0.5

_WAIT_S: Final = 20.0
# Sessions with blocked readers are looked at after this pause, which grows with their number.
_UNBLOCK_S: Final = 0.05
_UNBLOCK_EACH_S: Final = 0.000_1
# Progress that cannot wait for `PROGRESS_S` pauses so long, and so long for each reader. It then takes about 2 % of a core.
_URGENT_PROGRESS_S: Final = 0.1
_PROGRESS_EACH_S: Final = 0.001
# The kept pages of the tail. The last two are kept whatever their size.
_MAX_RECENT_PAGES: Final = 64
_MAX_RECENT_BYTES: Final = 2 << 20
# What a reader counts in a job. A turn then fills as many outboxes as it can write.
_READER_STEPS: Final = 4

_Readers = dict[Reader, None]


class _Feed:
    """The live followers that get the same frames."""

    __slots__ = ("cursor", "followers", "header")

    def __init__(self, header: Followed, cursor: str) -> None:
        self.header = header
        self.cursor = cursor  # the last one that all of them were sent
        self.followers: _Readers = {}


class FollowedLog:
    """The readers of one log. `work` is to be run as a job after each change; `follows` has the time."""

    def __init__(self, name: str, switch: Switch, follows: Follows) -> None:
        self.name = name
        self.problem = ""
        """Why the last read has failed; empty: it has not."""
        self.readers: _Readers = {}
        self._switch = switch
        self._follows = follows
        self._send = switch.egress.answer
        self._jobs: deque[Job] = deque()
        self._calls: StoreCalls | None = None
        self._followers = 0

        self._feeds: dict[Followed, _Feed] = {}
        self._matcher: Matcher[_Feed] = Matcher()
        self._waiting = WaitingReads()
        self._reading: list[_Readers] = []
        self._parked: _Readers = {}
        self._blocked: dict[Session, _Readers] = {}
        self._is_unblocking = False
        self._resuming: set[Session] = set()
        """Sessions in which a blocked reader has its turn. Its page may fill the outbox again, so the others stay blocked."""

        self._cursor = ""  # of the tail
        self._is_tail_open = False
        self._recent: dict[str, Page] = {}  # by the cursor before each
        self._erasures = 0  # the newest `ScanAnswer.erasures`

        self._retry_at = self._unblock_at = self._progress_at = inf
        self._progress_sent_at = -inf
        self._progress_sequence = 0

    def add(self, reader: Reader) -> None:
        """Add a reader. It begins at the store, because the kept pages may have messages that were purged or erased since."""
        self.readers[reader] = None
        if reader.is_follower:
            self._followers += 1
        self._enqueue(reader)

    def remove(self, reader: Reader) -> None:
        del self.readers[reader]
        if reader.is_follower:
            self._followers -= 1
        self._parked.pop(reader, None)
        self._leave_blocked(reader)
        self._leave_feed(reader)
        self._waiting.discard(reader)
        self._resuming.discard(reader.session)

    def work(self) -> Job:
        """Run the jobs that wait, and keep the store busy. Without readers, cancel the reads."""
        while self.readers:
            self._ask_store()
            if not self._jobs:
                return
            yield from self._jobs.popleft()
        self._cancel_reads()

    def next_deadline(self) -> float:
        return min(self._retry_at, self._unblock_at, self._progress_at)

    def on_timer(self, now: float) -> None:
        if now >= self._retry_at:
            self._retry_at = inf
        if now >= self._unblock_at:
            self._unblock_at = inf
            self._is_unblocking = True
            self._jobs.append(self._unblock())
        if now >= self._progress_at:
            self._progress_at = inf
            self._jobs.append(self._send_progress())

    # --- reads

    def _enqueue(self, reader: Reader) -> None:
        if reader.scan is None and not self._cursor:
            self._parked[reader] = None
        else:
            self._waiting.add(reader)

    def _ask_store(self) -> None:
        if self._retry_at < inf:
            return
        now = self._follows.now
        if self._calls is None:
            self._calls = StoreCalls(self._switch, self.name, lambda error: self._queue(self._fail(error)), now)
        # During an outage, the tail alone finds out whether the store is back.
        if not self._is_tail_open and (self._followers or self.problem):
            self._is_tail_open = True
            tail = Scan("forward", "", self._cursor) if self._cursor else Scan("seek", limit=0)
            move = partial(self._move_tail, self._erasures)
            self._calls.scan(tail, partial(self._on_page, move), now, wait_s=0.0 if self.problem else _WAIT_S)
        elif not self._is_tail_open:  # The next follower must not make it read all that is appended until then.
            self._cursor = ""
            self._recent.clear()
        while self._waiting and len(self._reading) < MAX_READS and not self.problem:
            scan, readers = self._waiting.take()
            self._reading.append(readers)
            if scan.how == "forward":
                scan = replace(scan, until=read_cursor(self._cursor).sequence)
            self._calls.scan(scan, partial(self._on_page, partial(self._serve, readers, self._cursor)), now)

    def _on_page(self, take: Callable[[Page], Job], answer: ScanAnswer, size_bytes: int) -> None:
        self._queue(take(Page(answer, size_bytes)))

    def _queue(self, job: Job) -> None:
        self._jobs.append(job)
        self._follows.wake(self)

    def _cancel_reads(self) -> None:
        if self._calls is not None:
            self._calls.close(self._follows.now)
        self._calls = None
        self._is_tail_open = False

    def _each(self, readers: Iterable[Reader]) -> Iterable[Reader]:
        """Those of the readers that have not ended when their turn comes."""
        return filter(self.readers.__contains__, list(readers))

    # --- new messages

    def _move_tail(self, known_erasures: int, page: Page) -> Job:
        """Hand out the tail's page. known_erasures: `_erasures` when it was requested."""
        answer = page.answer
        self._is_tail_open = False
        is_overtaken = self._erasures > max(known_erasures, answer.erasures)
        if is_overtaken:  # A follower may have begun after an erasure, and this page is from before it. It is read again.
            return
        self._note_erasures(answer.erasures)
        before = self._cursor
        self._cursor = answer.start or answer.cursor
        if self.problem:
            yield from self._report("")
        if before and before != self._cursor and not answer.gap:
            self._keep(before, page)
        else:  # The log is idle, or the kept pages do not lead to its new place.
            self._recent.clear()
        topics: dict[_Feed, list[str]] = {feed: [] for feed in self._feeds.values()} if answer.gap else {}
        for topic in page.by_topic:
            matching = self._matcher.match(topic)
            for feed in matching:
                topics.setdefault(feed, []).append(topic)
            yield 1 + len(matching) // 4
        for feed, its_topics in topics.items():
            yield from self._deliver(FollowedBatch(page.messages_in(its_topics), self._cursor, answer.gap), feed, before)
        if before != self._cursor:
            self._plan_progress(answer.first)
        for reader in self._each(self._parked):
            del self._parked[reader]
            yield _READER_STEPS + self._advance(reader)

    def _note_erasures(self, erasures: int) -> None:
        if erasures != self._erasures:
            self._erasures = erasures
            self._recent.clear()

    def _keep(self, before: str, page: Page) -> None:
        recent = self._recent
        recent[before] = page
        size_bytes = sum(kept.size_bytes for kept in recent.values())
        while len(recent) > _MAX_RECENT_PAGES or (size_bytes > _MAX_RECENT_BYTES and len(recent) > 2):
            size_bytes -= recent.pop(next(iter(recent))).size_bytes

    def _deliver(self, batch: FollowedBatch, feed: _Feed, before: str) -> Job:
        yield len(batch.messages)
        frame = b""
        feed.cursor = self._cursor
        for follower in self._each(feed.followers):
            if follower.has_room():
                frame = frame or followed_frame(feed.header, batch)
                self._send(follower.session, frame, self._follows.now)
            else:
                self._leave_feed(follower)
                follower.cursor = before
                self._block(follower)
            yield _READER_STEPS

    def _plan_progress(self, first: int) -> None:
        """Have the cursor sent to the followers of quiet topics, sooner if theirs is in the older half of the log."""
        pause_s = PROGRESS_S
        if 2 * self._progress_sequence < first + read_cursor(self._cursor).sequence:
            pause_s = min(pause_s, _URGENT_PROGRESS_S + len(self.readers) * _PROGRESS_EACH_S)
        self._progress_at = min(self._progress_at, max(self._follows.now, self._progress_sent_at + pause_s))

    def _send_progress(self) -> Job:
        if self.problem or not self._feeds:  # A batch without the problem would say that the store is back.
            return
        self._progress_sent_at = self._follows.now
        self._progress_sequence = read_cursor(self._cursor).sequence
        for feed in [feed for feed in self._feeds.values() if feed.cursor != self._cursor]:
            feed.cursor = self._cursor
            frame = followed_frame(feed.header, FollowedBatch([], self._cursor))
            for follower in self._each(feed.followers):
                if follower.has_room():
                    self._send(follower.session, frame, self._follows.now)
                else:
                    feed.cursor = ""
                    self._progress_at = min(self._progress_at, self._follows.now + PROGRESS_S)
                yield _READER_STEPS

    # --- catching up

    def _serve(self, readers: _Readers, tail_cursor: str, page: Page) -> Job:
        """Hand a page to the readers that have asked for it. tail_cursor: the place of the tail when they did."""
        self._reading.remove(readers)
        self._note_erasures(max(page.answer.erasures, self._erasures))  # Only the tail lowers it, as after a restore.
        for reader in self._each(readers):
            self._resuming.discard(reader.session)
            steps = _READER_STEPS + page.steps_for(reader.header)
            if not reader.has_room():
                self._block(reader)
            elif not reader.is_follower:
                self._answer_history(reader, page)
            elif reader.scan is not None:
                self._note_found(reader, page.answer)
                steps += self._advance(reader)
            else:
                self._follows.answer(reader, FollowAnswer(as_place(reader.cursor)))
                self._send_page(reader, page)
                is_ahead = not page.answer.has_more and reader.cursor != tail_cursor
                if is_ahead and tail_cursor == self._cursor:
                    self._parked[reader] = None
                else:
                    steps += self._advance(reader)
            yield steps
            yield from self._resume(reader.session)

    def _answer_history(self, reader: Reader, page: Page) -> None:
        assert reader.request is not None
        messages = page.messages_of(reader.header.topic)
        if reader.request.encoding == JSON:
            messages = [entry.for_json() for entry in messages]
        self._follows.answer(reader, HistoryAnswer(messages, page.answer.cursor, page.answer.has_more, page.answer.gap))
        self._follows.remove(reader)

    def _note_found(self, follower: Reader, answer: ScanAnswer) -> None:
        """Take a step of the search for `last`. It ends before the oldest message found, so that retention causes no gap."""
        if answer.count or not follower.cursor:
            follower.cursor = answer.start
        if answer.has_more and answer.count < follower.wanted:
            follower.seek(follower.wanted - answer.count, answer.cursor)
            self._follows.answer(follower, FollowAnswer(""))
            return
        follower.scan = None
        if follower.request is None:
            self._send(follower.session, followed_frame(follower.header, FollowedBatch([], follower.cursor)), self._follows.now)
        self._follows.answer(follower, FollowAnswer(as_place(follower.cursor)))

    def _send_page(self, follower: Reader, page: Page) -> None:
        cursor = page.answer.cursor
        if follower.cursor not in (cursor, as_place(cursor)):
            self._send(follower.session, page.frame_for(follower.header), self._follows.now)
        follower.cursor = cursor

    def _advance(self, reader: Reader) -> int:
        """Send the kept pages after a reader's cursor, and put it into its next state. Returns the steps that this took."""
        steps = 0
        needs_store = reader.request is not None or reader.scan is not None or bool(self.problem)
        while not needs_store and reader.has_room() and (page := self._recent.get(reader.cursor)):
            steps += _READER_STEPS + page.steps_for(reader.header)
            self._send_page(reader, page)
        if not needs_store and reader.cursor == self._cursor:
            self._join_feed(reader)
        elif reader.has_room():
            self._enqueue(reader)
        else:
            self._block(reader)
        return steps

    def _block(self, reader: Reader) -> None:
        self._blocked.setdefault(reader.session, {})[reader] = None
        if self._unblock_at == inf and not self._is_unblocking:
            self._unblock_at = self._follows.now + _UNBLOCK_S

    def _leave_blocked(self, reader: Reader) -> None:
        blocked = self._blocked.get(reader.session, {})
        blocked.pop(reader, None)
        if not blocked:
            self._blocked.pop(reader.session, None)

    def _unblock(self) -> Job:
        """The next pause begins when this job ends. Else such jobs would pile up before the pages of the tail."""
        for session in list(self._blocked):
            yield from self._resume(session)
            yield 1
        self._is_unblocking = False
        if self._blocked:
            self._unblock_at = self._follows.now + _UNBLOCK_S + len(self._blocked) * _UNBLOCK_EACH_S

    def _resume(self, session: Session) -> Job:
        """Advance the blocked readers of a session while it has room, until one of them needs the store."""
        for reader in self._each(self._blocked.get(session, ())):
            if session in self._resuming or not reader.has_room():
                return
            self._leave_blocked(reader)
            steps = _READER_STEPS + self._advance(reader)
            if reader in self._waiting:
                self._resuming.add(session)
            yield steps

    def _join_feed(self, follower: Reader) -> None:
        header = follower.header
        if header not in self._feeds:
            self._feeds[header] = _Feed(header, self._cursor)
            self._matcher.add(header.topic, True, self._feeds[header])
        self._feeds[header].followers[follower] = None

    def _leave_feed(self, reader: Reader) -> None:
        feed = self._feeds.get(reader.header)
        if feed is None:
            return
        feed.followers.pop(reader, None)
        if not feed.followers:
            del self._feeds[feed.header]
            self._matcher.remove(feed.header.topic, True, feed)

    # --- outages

    def _fail(self, error: MajulaError) -> Job:
        """A read has failed. Open requests get the error; followers wait for the store, unless a repetition cannot help."""
        self._cancel_reads()
        self._retry_at = self._follows.now + RETRY_S
        for readers in self._reading:
            for reader in self._each(readers):
                self._enqueue(reader)
        self._reading.clear()
        is_final = isinstance(error, InvalidRequest | PermissionDenied)
        for reader in self._each(reader for reader in self.readers if is_final or reader.request is not None):
            self._follows.refuse(reader, error)
            yield _READER_STEPS
        if error.message != self.problem:
            yield from self._report(error.message)

    def _report(self, problem: str) -> Job:
        """Tell the followers that the store is away, or back."""
        self.problem = problem
        batch = FollowedBatch([], problem=problem)
        for reader in self._each(self.readers):
            if reader.request is None:
                self._send(reader.session, followed_frame(reader.header, batch), self._follows.now)
            yield _READER_STEPS
        if not problem:
            self._progress_at = self._follows.now
