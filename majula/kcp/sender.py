"""The sending half of a conversation: it cuts bytes into segments, paces them, and repeats those that are lost.

A segment is lost if one that was sent after it is acknowledged, and its own acknowledgement is overdue (RFC 8985). If nothing is
acknowledged at all, the oldest segment is repeated as a probe; the answer then shows what else is missing.
"""

from __future__ import annotations

from collections import OrderedDict
from heapq import heappop, heappush
from math import ceil, exp, inf
from typing import Final

from msgspec import Struct

from majula.kcp.rate import SCHEDULING_S, Rate
from majula.kcp.segments import BODY_BYTES, DATAGRAM_BYTES, FIRST_WINDOW, HEADER, MASK, WINDOW, distance

_HEADER_BYTES: Final = HEADER.size
_BURST_BYTES: Final = 4 * DATAGRAM_BYTES
_TICK_S: Final = 0.001  # of timers
# Probes follow each other at least so often, unless the round trip is longer: a link is avoided after a second of silence.
_PROBE_S: Final = 0.25
# Beyond the shortest round trip. A queue or a stall lengthens the smoothed one, and must not delay the probes after it.
_MAX_PROBE_S: Final = 1.0
# With so little under way, a repetition is sent twice. That costs little, and a second loss would cost another round trip.
_THIN_BYTES: Final = 16 * DATAGRAM_BYTES
_LOSS_MEMORY_S: Final = 10.0


class _Burst(Struct, gc=False):
    """What was known when some segments were sent. The delivery rate follows from it when one of them is acknowledged."""

    sent_at: float
    stamp: int
    delivered: int
    delivered_at: float
    delivered_sent_at: float
    was_idle: bool


class Segment(Struct, gc=False):
    """A segment without acknowledgement.

    first, burst: the bursts of its first and its last transmission. order: the position of its last transmission among all.
    """

    number: int
    body: bytes
    first: _Burst
    burst: _Burst
    order: int
    repeats: int = 0


def stamp_of(now: float) -> int:
    """The time stamp of segments that are sent now."""
    return int(now * 1_000) & MASK


class Sender:
    """The sending direction of a conversation.

    For each datagram, call `acknowledge` and `acknowledge_before`. `take` draws the conclusions.
    """

    def __init__(self, first: int, now: float) -> None:
        self.rate = Rate()
        self.repeated = 0
        """Segments that were sent again."""
        self._unsent = bytearray()
        # Segments from `_oldest` to before `_next` are in flight, lost or acknowledged. The peer's window ends before `_limit`.
        self._oldest = self._next = first
        self._limit = first + FIRST_WINDOW
        self._flight: OrderedDict[int, Segment] = OrderedDict()  # by `order`
        self._lost: dict[int, Segment] = {}
        self._lost_numbers: list[int] = []  # a heap; it may still have segments that were acknowledged since
        self._flight_bytes = self._order = 0
        # Pacing. `rates.Bucket` has a fixed rate; here rate and burst change with every acknowledgement.
        self._credit_bytes: float = _BURST_BYTES
        self._credit_at = now
        # Delivery rate: BBR's `delivered`, `delivered_time`, `first_sent_time` and `app_limited`.
        self._delivered = 0
        self._delivered_at = now
        self._delivered_sent_at = now
        self._idle_until = 1
        # Acknowledged since the last `take`: anything; the newest transmission; an original that was repeated needlessly.
        self._has_progress = False
        self._newest: _Burst | None = None
        self._late: _Burst | None = None
        # Loss detection: RACK's `segment`, `rtt` and `reo_wnd`.
        self._newest_order = 0
        self._newest_rtt_s = 0.0
        self._reordering_s = _TICK_S
        self._probes = 0
        self._probe_at = inf
        self._ask_window_at = inf
        self._recent_sent = self._recent_lost = 0.0

    def write(self, data: bytes) -> None:
        self._unsent += data

    @property
    def unsent_bytes(self) -> int:
        return len(self._unsent)

    @property
    def window_left_bytes(self) -> int:
        return int(self.rate.window_bytes) - self._flight_bytes

    @property
    def is_done(self) -> bool:
        """Whether everything is acknowledged."""
        return not (self._unsent or self._flight or self._lost)

    @property
    def loss(self) -> float:
        """The share of segments that were lost in about the last ten seconds."""
        return min(1.0, self._recent_lost / max(self._recent_sent, 32.0))

    def acknowledge(self, wire_number: int, stamp: int) -> bool:
        """One segment has arrived. stamp: tells which of its transmissions. False: it was never sent."""
        ahead = distance(wire_number, self._oldest)
        if not 0 <= ahead < self._next - self._oldest:
            return -WINDOW <= ahead < 0
        segment = self._remove(self._oldest + ahead)
        if segment is None:
            return True
        if not segment.repeats or stamp == segment.burst.stamp:
            self._recent_lost += segment.repeats
            self._note(segment)
        elif stamp == segment.first.stamp:
            self._late = segment.first
        return True

    def acknowledge_before(self, wire_number: int, window: int) -> bool:
        """All segments before this one have arrived, and the peer takes `window` more. False: they were never sent."""
        ahead = distance(wire_number, self._oldest)
        if not 0 <= ahead <= self._next - self._oldest:
            return -WINDOW <= ahead < 0
        newest = None
        for number in range(self._oldest, self._oldest + ahead):
            segment = self._remove(number)
            if segment is not None and not segment.repeats:
                newest = segment
        if newest is not None:
            self._note(newest)
        self._oldest += ahead
        self._limit = self._oldest + min(window, WINDOW)
        return True

    def take(self, now: float) -> list[Segment]:
        """The segments to send now."""
        self._measure(now)
        self._pass_time(now)
        while now >= self._lost_at():
            self._lose_oldest()
        if not self._flight:
            self._delivered_at = self._delivered_sent_at = now
            self._probe_at = inf
        room = min(self._credit_bytes, self.rate.window_bytes - self._flight_bytes)
        if now >= self._probe_at:
            self._lose_oldest()
            self._probes = self._probes + 1
            self._probe_at = inf
            room = max(room, 1)
        found = self._fill(room, now) if room > 0 and (self._lost or self._unsent) else []
        if self._flight and self._probe_at == inf:
            self._probe_at = now + self._probe_timeout_s()
        return found

    def take_window_probe(self, now: float) -> bool:
        """Whether to ask for the peer's window now: it is closed, and no acknowledgement will come that could open it."""
        is_blocked = bool(self._unsent) and not self._flight and self._next >= self._limit
        is_due = is_blocked and now >= self._ask_window_at
        if not is_blocked:
            self._ask_window_at = inf
        elif is_due or self._ask_window_at == inf:
            self._ask_window_at = now + _PROBE_S
        return is_due

    def path_changed(self, *, has_failed: bool) -> None:
        """Datagrams take another path, so the model begins anew. has_failed: what is in flight on the former one is lost."""
        self.rate = Rate()
        self._probes = 0
        while has_failed and self._flight:
            self._lose_oldest()

    def probe_now(self) -> None:
        """Let the next `take` repeat the oldest segment in flight."""
        self._probe_at = -inf

    def note_idle(self) -> None:
        """The writer has nothing more. If the path has room, what is delivered next says nothing against its rate."""
        if not self._unsent and not self._lost and self._flight_bytes < self.rate.window_bytes:
            self._idle_until = self._delivered + self._flight_bytes + 1

    def next_deadline(self) -> float:
        """When to call `take`; inf: not before something is written or acknowledged."""
        deadline = min(self._probe_at, self._ask_window_at, self._lost_at())
        if (self._lost or (self._unsent and self._next < self._limit)) and self._flight_bytes < self.rate.window_bytes:
            deadline = min(deadline, self._credit_at + max(_TICK_S, (1 - self._credit_bytes) / self.rate.pace))
        return deadline

    def _pass_time(self, now: float) -> None:
        """Credit grows; the memory of loss and reordering fades."""
        rate = self.rate
        elapsed_s = now - self._credit_at
        self._credit_bytes = min(self._credit_bytes + rate.pace * elapsed_s, max(_BURST_BYTES, rate.burst_bytes))
        self._credit_at = now
        fading = exp(-elapsed_s / _LOSS_MEMORY_S)
        self._recent_sent *= fading
        self._recent_lost *= fading
        self._reordering_s = max(_TICK_S, self._reordering_s * fading)

    def _probe_timeout_s(self) -> float:
        first_s = self.rate.rtt.smoothed_s + max(4 * self.rate.rtt.variation_s, SCHEDULING_S)  # RFC 6298, 2.3
        max_probe_s = max(_PROBE_S, 4 * self.rate.rtt.smoothed_s, first_s)
        return min(first_s * 1.5 ** min(self._probes, 16), max_probe_s, self.rate.shortest_s + _MAX_PROBE_S)

    def _fill(self, room: float, now: float) -> list[Segment]:
        """Put segments in flight, the lost ones first. The last one may exceed `room`."""
        is_idle = self._delivered < self._idle_until
        burst = _Burst(now, stamp_of(now), self._delivered, self._delivered_at, self._delivered_sent_at, is_idle)
        copies = 2 if is_idle and self._flight_bytes + len(self._unsent) + len(self._lost) * BODY_BYTES < _THIN_BYTES else 1
        found: list[Segment] = []
        flight = self._flight
        order = self._order
        size = 0
        while self._lost_numbers and size < room:
            number = heappop(self._lost_numbers)  # the lowest, because the receiver delivers nothing behind it
            segment = self._lost.pop(number, None)
            if segment is None:
                continue
            order += 1
            segment.burst = burst
            segment.order = order
            segment.repeats += 1
            flight[number] = segment
            size += len(segment.body) + _HEADER_BYTES
            found += [segment] * copies
            self.repeated += 1
        count = min(self._limit - self._next, ceil((room - size) / DATAGRAM_BYTES))
        if count > 0:
            data = bytes(self._unsent[: count * BODY_BYTES])
            del self._unsent[: len(data)]
            starts = range(0, len(data), BODY_BYTES)
            for number, start in enumerate(starts, self._next):
                order += 1
                segment = flight[number] = Segment(number, data[start : start + BODY_BYTES], burst, burst, order)
                found.append(segment)
            self._next += len(starts)
            size += len(data) + len(starts) * _HEADER_BYTES
        self._recent_sent += order - self._order
        self._order = order
        self._flight_bytes += size
        self._credit_bytes -= size
        return found

    def _remove(self, number: int) -> Segment | None:
        segment = self._flight.pop(number, None)
        if segment is not None:
            self._flight_bytes -= len(segment.body) + _HEADER_BYTES
        elif (segment := self._lost.pop(number, None)) is None:
            return None
        self._delivered += len(segment.body) + _HEADER_BYTES
        self._has_progress = True
        return segment

    def _note(self, segment: Segment) -> None:
        if segment.order > self._newest_order:
            self._newest = segment.burst
            self._newest_order = segment.order

    def _measure(self, now: float) -> None:
        """Tell the model what was acknowledged."""
        if not self._has_progress:
            return
        burst = self._newest
        late = self._late
        silence_s = now - self._delivered_at
        self._has_progress = False
        self._newest = None
        self._late = None
        self._probes = 0
        self._probe_at = inf
        self._delivered_at = now
        if late is not None:
            # Without this sample, a round trip that has outgrown the probe timeout would never be measured.
            self.rate.round_trip(now - late.sent_at, silence_s, now)
            self._reordering_s = min(2 * self._reordering_s, self.rate.rtt.smoothed_s)
        if burst is None:
            return
        self._newest_rtt_s = now - burst.sent_at
        self._delivered_sent_at = burst.sent_at
        self.rate.round_trip(self._newest_rtt_s, silence_s, now)
        # Acknowledgements may come in a heap. Nothing is delivered faster than it was sent.
        seconds = max(now - burst.delivered_at, burst.sent_at - burst.delivered_sent_at)
        self.rate.delivered(
            before=burst.delivered,
            total=self._delivered,
            seconds=seconds,
            was_idle=burst.was_idle,
            flight_bytes=self._flight_bytes,
            loss=self.loss,
            now=now,
        )

    def _lost_at(self) -> float:
        """When the oldest segment in flight counts as lost."""
        oldest = next(iter(self._flight.values()), None)
        if oldest is None or oldest.order > self._newest_order:
            return inf
        return oldest.burst.sent_at + self._newest_rtt_s + self._reordering_s

    def _lose_oldest(self) -> None:
        number, segment = self._flight.popitem(last=False)
        self._lost[number] = segment
        heappush(self._lost_numbers, number)
        self._flight_bytes -= len(segment.body) + _HEADER_BYTES
