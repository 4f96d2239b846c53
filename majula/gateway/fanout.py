"""Publications for many sessions. Publishing one costs the same for any number of subscribers; they get it in later steps.

A publication is appended to one log for each subject that matches its topic. The logs that fill at the same time are a *round*.
While one round is delivered, session by session over as many turns of the loop as it takes, the next one fills. So a gateway
under load has longer rounds with more messages in each write, which makes a delivery cheaper.

All frames have one sequence, and `Session.cursor` says how far a session has got. Before anything else enters its outbox, and
before its subscriptions change, a session *catches up*. It thus gets the same frames in the same order as if each had been put
into its outbox at once.

If the next round grows long, its publishers are not read until its delivery begins. Other gateways and nodes cannot be slowed.
If they fill the round, the newest publications are dropped and reported by SLOW.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Hashable, Iterable, Iterator
from operator import attrgetter
from typing import TYPE_CHECKING, NamedTuple

from majula.gateway.session import Session
from majula.gateway.settings import GatewayLimits
from majula.system.memory import budget
from majula.topics.interest import Audience, Interests

if TYPE_CHECKING:
    from majula.gateway.egress import Egress

MAX_DIRECT_SESSIONS = 4
"""For so few subscribers it is cheaper to put a publication into their outboxes at once."""

# Publishers wait if the next round has this many bytes. Larger writes would not be cheaper.
_BACKPRESSURE_BYTES = 256 << 10
# They also wait if it would fill this part of a client's queue, so that a client that reads loses nothing.
_QUEUE_PART = 4
# A round is full at this much memory, or at the size of a client's queue if that is more.
_MAX_ROUND_BYTES = budget(32 << 20)
_FRAME_OVERHEAD_BYTES = 512
# An outbox that lacks room for a whole bundle takes its frames one by one, so bundles are short.
_MAX_BUNDLE_FRAMES = 256
# A round remembers the bundles of this many combinations of subjects and cursor.
_MAX_CACHED_BUNDLES = 16
# Frames that sessions may get ahead of their place in the round, in one turn. They take 50 ms at worst.
_MAX_EARLY_FRAMES = 131_072

Audiences = tuple[Audience[Session], ...]


class Delivery(NamedTuple):
    """How a frame is delivered that needs more than a place in the outbox."""

    deliver: Callable[[Session, bytes, float], None]
    """Gives the frame to one session. It also gets the time."""
    is_uniform: bool = False
    """Whether a session needs only the frame itself, if its outbox has room and replays no retained values."""


class SharedFrame(bytes):
    """A frame of which many sessions get the same object."""

    # A round sets these three for its frames.
    sequence: int
    messages: int
    delivery: Delivery | None

    def __init__(self, frame: bytes) -> None:
        self.renderings: dict[Hashable, list[bytes]] = {}
        """What the transports have made of the frame, by encoding."""


_sequence_of = attrgetter("sequence")


class _Bundle:
    """Frames that enter an outbox in one step."""

    __slots__ = ("counts", "frames", "is_plain", "is_uniform", "messages", "size")

    def __init__(self, frames: list[SharedFrame]) -> None:
        self.frames = frames
        self.counts = [frame.messages for frame in frames]
        self.messages = sum(self.counts)
        self.size = sum(map(len, frames))
        deliveries = [frame.delivery for frame in frames if frame.delivery is not None]
        self.is_plain = not deliveries
        self.is_uniform = all(delivery.is_uniform for delivery in deliveries)


class _Round:
    """The logs of the frames that follow the sequence `begin`, up to and including `end`."""

    def __init__(self, begin: int) -> None:
        self.begin = self.end = begin
        self.logs: dict[Audience[Session], list[SharedFrame]] = {}
        self.audiences: set[Audience[Session]] = set()  # the keys of `logs`; sets intersect at the cost of the smaller one
        self.size = 0
        self.messages = 0
        self.pass_ends: list[int] = []
        """A round that would fill a client's queue is delivered in several passes. All but the last end at these frames."""
        self._size_before_pass = 0
        self._messages_before_pass = 0
        self._bundles: dict[tuple[frozenset[Audience[Session]], int, int], list[_Bundle]] = {}

    def append(self, audiences: Audiences, frame: bytes, messages: int, delivery: Delivery | None) -> None:
        self.end += 1
        self.size += len(frame)
        self.messages += messages
        shared = SharedFrame(frame)
        shared.sequence = self.end
        shared.messages = messages
        shared.delivery = delivery
        for audience in audiences:
            log = self.logs.get(audience)
            if log is None:
                log = self.logs[audience] = []
                self.audiences.add(audience)
            log.append(shared)

    def limit_pass(self, size: int, messages: int) -> None:
        """Begin another pass if the last one has reached either amount."""
        if self.size - self._size_before_pass > size or self.messages - self._messages_before_pass > messages:
            self.pass_ends.append(self.end)
            self._size_before_pass = self.size
            self._messages_before_pass = self.messages

    def bundles(self, subscribed: set[Audience[Session]], cursor: int, end: int) -> list[_Bundle]:
        """Return the frames after `cursor` up to `end` for a session in these audiences, each once and in order."""
        if cursor < self.begin:  # noqa: PLR1730 - this runs for each session, and `max` is a call
            cursor = self.begin
        audiences = frozenset(subscribed & self.audiences)
        key = (audiences, cursor, end)
        bundles = self._bundles.get(key)
        if bundles is None:
            frames = self._merge(audiences, cursor, end)
            bundles = [_Bundle(frames[at : at + _MAX_BUNDLE_FRAMES]) for at in range(0, len(frames), _MAX_BUNDLE_FRAMES)]
            if len(self._bundles) >= _MAX_CACHED_BUNDLES:
                self._bundles.clear()
            self._bundles[key] = bundles
        return bundles

    def _merge(self, audiences: frozenset[Audience[Session]], cursor: int, end: int) -> list[SharedFrame]:
        frames: list[SharedFrame] = []
        for audience in audiences:
            log = self.logs[audience]
            frames += log[bisect_right(log, cursor, key=_sequence_of) : bisect_right(log, end, key=_sequence_of)]
        if len(audiences) == 1:
            return frames
        # A frame is in several logs if subscriptions overlap.
        by_sequence = {frame.sequence: frame for frame in frames}
        return [by_sequence[sequence] for sequence in sorted(by_sequence)]


class _Gap:
    """Publications that were lost before they reached the outboxes."""

    def __init__(self) -> None:
        self.messages = 0
        self.size = 0

    def deliver(self, session: Session, frame: bytes, now: float) -> None:
        session.outbox.count_dropped(self.messages, self.size)


class Fanout:
    """The round that is being delivered, and the next one."""

    def __init__(self, egress: Egress, interests: Interests[Session], limits: GatewayLimits) -> None:
        self.is_pending = False
        """Whether a session may have to catch up. The fast paths ask only this."""
        self.published = 0
        """The number of frames that `publish` has ever taken."""
        self._egress = egress
        self._audiences_of = interests.audiences_of
        self._all_subscribers = (interests.all_subscribers,)
        self._limits = limits
        self._current = self._next = _Round(0)  # They are the same while no round is being delivered.
        self._unvisited: Iterator[tuple[Session | None, int]] = iter(())
        self._gaps: dict[Audiences, _Gap] = {}
        self._waiting_publishers: list[Callable[[], None]] = []
        self._early_frames = 0

    # --- publishing

    def publish(self, audiences: Audiences, frame: bytes, messages: int, delivery: Delivery | None = None) -> None:
        """Add a publication to the next round, or count it as dropped if that is full."""
        self.is_pending = True
        self.published += 1
        if self.has_room():
            self._next.limit_pass(self._limits.queue_bytes // _QUEUE_PART, self._limits.queue_messages // _QUEUE_PART)
            self._next.append(audiences, frame, messages, delivery)
        else:
            self._egress.dropped_messages += messages * sum(len(audience.sessions) for audience in audiences)
            self.report_loss(audiences, messages, len(frame))

    def report_loss(self, audiences: Audiences, messages: int, size: int = 0) -> None:
        """Send SLOW to these audiences. While the next round is full, losses add up until it begins."""
        self.is_pending = True
        gap = self._gaps.setdefault(audiences, _Gap())
        gap.messages += messages
        gap.size += size
        if self.has_room():
            self._append_gaps()

    def _append_gaps(self) -> None:
        for audiences, gap in self._gaps.items():
            self._next.append(audiences, b"", 0, Delivery(gap.deliver))
        self._gaps.clear()

    def notify(self, frame: bytes) -> None:
        """Send a control frame to every session that has a subscription."""
        self.is_pending = True
        self._next.append(self._all_subscribers, frame, 0, Delivery(self._deliver_notice, is_uniform=True))

    def _deliver_notice(self, session: Session, frame: bytes, now: float) -> None:
        # Unlike a publication, it may use the reserve of the outbox.
        if not session.outbox.put(frame, now):
            self._egress.overrun.append(session)

    @property
    def last_sequence(self) -> int:
        """The sequence of the newest frame."""
        return self._next.end

    def is_delivered(self, sequence: int) -> bool:
        """Return whether all sessions have got the frames up to this one."""
        return sequence <= self._current.begin

    def has_room(self) -> bool:
        """Return whether the next round takes another publication."""
        filling = self._next
        memory_bytes = filling.size + _FRAME_OVERHEAD_BYTES * (filling.end - filling.begin)
        return memory_bytes < max(_MAX_ROUND_BYTES, self._limits.queue_bytes)

    def is_congested(self) -> bool:
        """Return whether those who add to the next round should wait."""
        if self._next.size > min(_BACKPRESSURE_BYTES, self._limits.queue_bytes // _QUEUE_PART):
            return True
        return not self.has_room() or self._next.messages > self._limits.queue_messages // _QUEUE_PART

    def call_when_relieved(self, resume: Callable[[], None]) -> None:
        """Call `resume` when the congested round has begun. If it has begun already, call it now."""
        if self.is_congested():
            self._waiting_publishers.append(resume)
        else:
            resume()

    # --- catching up

    def catch_up(self, session: Session, now: float) -> None:
        """Put all frames that wait for a session into its outbox."""
        if not self.is_pending:
            return
        frames = self._deliver(self._current, self._current.end, session, now)
        frames += self._deliver(self._next, self._next.end, session, now)
        self._early_frames += frames
        if frames and not session.is_dirty:
            self._egress.mark(session)

    def try_catch_up(self, sessions: Iterable[Session], now: float) -> bool:
        """Let sessions catch up as far as the budget of this turn allows. Return whether all have."""
        for session in sessions:
            if session.cursor == self._next.end:
                continue
            subscribed = self._audiences_of.get(session)
            if not subscribed or (subscribed.isdisjoint(self._current.audiences) and subscribed.isdisjoint(self._next.audiences)):
                continue
            if self._early_frames >= _MAX_EARLY_FRAMES:
                return False
            self.catch_up(session, now)
        return True

    # --- the rounds

    def begin_turn(self) -> list[Callable[[], None]]:
        """Renew the budget, and begin the next round if the last one is over. Return the publishers that may go on."""
        self._early_frames = 0
        if self._current is not self._next:
            return []
        self._append_gaps()
        self._next = _Round(self._current.end)
        self._unvisited = _sessions_of(self._current)
        publishers = self._waiting_publishers
        self._waiting_publishers = []
        return publishers

    def advance(self, now: float) -> Iterator[Session | None]:
        """Deliver the current round, and yield each session to be written. The caller may stop at any yield, also of None."""
        current = self._current
        for session, end in self._unvisited:
            if session is not None and self._deliver(current, end, session, now):
                yield session
            else:
                yield None
        self._current = self._next
        self.is_pending = self._next.end > self._next.begin

    def _deliver(self, source: _Round, end: int, session: Session, now: float) -> int:
        """Put a session's frames of one round, up to `end`, into its outbox, and return their number."""
        cursor = session.cursor
        if cursor >= end:
            return 0
        session.cursor = end
        subscribed = self._audiences_of.get(session)
        if not subscribed:
            return 0
        outbox = session.outbox
        frames = 0
        for bundle in source.bundles(subscribed, cursor, end):
            frames += len(bundle.frames)
            is_uniform = bundle.is_plain or (bundle.is_uniform and not outbox.backlog)
            if is_uniform and outbox.try_put_all(bundle.frames, bundle.counts, bundle.size, bundle.messages, now):
                continue
            if bundle.is_plain and outbox.is_full:
                outbox.count_dropped(bundle.messages, bundle.size)
                self._egress.dropped(session, bundle.messages)
                continue
            for frame in bundle.frames:
                if frame.delivery is None:
                    self._egress.publish(session, frame, frame.messages, now)
                else:
                    frame.delivery.deliver(session, frame, now)
        return frames


def _sessions_of(current: _Round) -> Iterator[tuple[Session | None, int]]:
    """Yield the sessions that lack frames of a round, each with the end of its pass."""
    for end in (*current.pass_ends, current.end):
        for audience in current.logs:
            # The audience changes between turns, so this makes a copy.
            for session in [session for session in audience.sessions if session.cursor < end]:
                yield session, end
            yield None, end  # The caller must be able to stop also if all sessions are skipped.
