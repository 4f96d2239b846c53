"""Keeps a call of another node from beginning long after its deadline. Here, "call" includes an ASK that changes something.

A call says how much time it had when it was sent, and may then wait in any queue of a stalled path. So it also has a stamp of its
sender's clock, from which `RemoteClock` tells its age. If that is in doubt, the call waits, and CLOCK asks the sender for the
time. This happens to the first call, to one after a long silence, and to one that looks late.

    the age is known, or becomes so     the call begins, with the time that it has left
    the deadline has provably passed    it is dropped, without an answer: its own gateway has failed it
    CANCEL comes while it waits         it is dropped
    no answer comes soon                it begins in doubt, unless it looks expired: then it goes on waiting
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from math import ceil, inf
from typing import Final

from msgspec import Struct, msgpack
from msgspec.structs import replace

from majula.gateway.chores import Chores
from majula.gateway.mesh.egress import MeshEgress
from majula.gateway.mesh.peers import RemoteGateway
from majula.gateway.mesh.remote_clock import TOLERANCE_S
from majula.wire.calls import HOLD, stream_verb
from majula.wire.deadlines import Clock, read_stamp
from majula.wire.frames import encode_frame
from majula.wire.headers import Call
from majula.wire.mesh import Ask

MAX_WAITING_BYTES: Final = 32 << 20
"""The limit for the waiting calls of all senders. It is twice what a link holds for a stalled neighbour."""
MAX_DOUBT_S: Final = 2.0
"""A call begins in doubt after this time and a round trip at the latest."""
# A call that seems to have no time to spare still waits so long, because the round trip may be overestimated.
_MIN_DOUBT_S: Final = 0.25
# The memory of a waiting call beside its bytes.
_ENTRY_BYTES: Final = 512
# A CLOCK is repeated after this time, because it or its answer may be lost.
_REPEAT_S: Final = 1.0
# Thousands of calls may each begin at their own time. This pause between two searches of a queue leaves time for other work.
_PAUSE_PER_CALL_S: Final = 20e-6

Begin = Callable[[RemoteGateway, Call | Ask, bytes, float], None]
"""Serves a call, given its sender, header and body, and the time. It does not raise."""


class _Arrival(Struct):
    """A call that has not begun."""

    header: Call | Ask
    body: bytes
    stamped_at: float
    arrived_at: float
    begins_at: float = inf
    """When the call begins in doubt. If this is infinite, the call begins only when its age is known."""
    size_bytes: int = 0


class _Queue:
    """The waiting calls of one gateway.

    Attributes:
        calls: the calls in the order of their arrival, by the number that their CANCEL would have.
        ask_at: when to send the next CLOCK.
        due_at: when the timer must look at this queue next.
    """

    def __init__(self) -> None:
        self.calls: OrderedDict[int, _Arrival] = OrderedDict()
        self.ask_at = -inf
        self.due_at = inf


class DeadlineGuard:
    """Decides whether and when the calls of other nodes begin at this gateway.

    Attributes:
        due_at: when `on_timer` must be called next, or `inf` if nothing is due.
    """

    def __init__(self, *, mesh: MeshEgress, chores: Chores, begin: Begin) -> None:
        self.due_at = inf
        self._mesh = mesh
        self._chores = chores
        self._begin = begin
        self._queues: dict[RemoteGateway, _Queue] = {}
        self._waiting_bytes = 0
        self._dropped = 0

    def admit(self, peer: RemoteGateway, header: Call | Ask, body: bytes, now: float) -> None:
        """Begin a call that has arrived, drop it, or let it wait."""
        if isinstance(header, Call):
            stamped_at = read_stamp(header.source_node)
        else:
            stamped_at = read_stamp(header.stamp)

        if stamped_at is None:
            # Reads have no stamp, and versions up to 0.4.0 never send one.
            self._begin(peer, header, body, now)
            return
        if isinstance(header, Call) and stream_verb(header.headers) == HOLD:
            # A stream's `hold` begins nothing, and the provider needs it to close the stream.
            self._begin(peer, header, body, now)
            return

        # The stamp is also a reading of the sender's clock, which may prove the age of the calls that wait.
        peer.clock.observe(stamped_at, now)
        self._release_known(peer, now)

        # Even a call of known age must not overtake those that still wait.
        call = _Arrival(header, body, stamped_at, now)
        if peer.clock.has_waiting_calls or not peer.clock.knows_age(stamped_at, now):
            self._hold(peer, call, now)
        else:
            self._begin_or_drop(peer, call, now)

    def cancel(self, peer: RemoteGateway, number: int) -> None:
        """Drop the call that a CANCEL names, if it waits here."""
        if peer in self._queues and number in self._queues[peer].calls:
            self._take(peer, number)
            self._dropped += 1

    def receive_clock(self, peer: RemoteGateway, header: Clock, now: float) -> None:
        """Answer a CLOCK that asks for the time. If it is an answer itself, release the calls whose age it reveals."""
        if header.answered_ms is None:
            answer = Clock(asked_ms=header.asked_ms, answered_ms=int(now * 1000))
            self._mesh.answer_urgently(peer, encode_frame(answer))
            return

        reading = header.answered_ms / 1000
        asked_at = header.asked_ms / 1000
        must_ask_again = peer.clock.synchronize(reading, asked_at=asked_at, path_rtt_s=self._path_rtt_s(peer), now=now)
        if must_ask_again:
            self._ask(peer, now)
        self._release_known(peer, now)

    def on_timer(self, now: float) -> None:
        """End the waits that are over, and repeat the CLOCK for the calls that go on waiting."""
        if now < self.due_at:
            return
        for peer, queue in list(self._queues.items()):
            if now < queue.due_at:
                continue
            self._release_due(peer, now)
            if not queue.calls:
                del self._queues[peer]
                continue

            first_begins_at = min(call.begins_at for call in queue.calls.values())
            pause_ends_at = now + len(queue.calls) * _PAUSE_PER_CALL_S
            queue.due_at = max(first_begins_at, pause_ends_at)
            self._keep_asking(peer, queue, now)
        self.due_at = min((queue.due_at for queue in self._queues.values()), default=inf)

    def statistics(self) -> dict[str, int]:
        return {"mesh_expired_calls_total": self._dropped, "mesh_held_call_bytes": self._waiting_bytes}

    # --- waiting

    def _hold(self, peer: RemoteGateway, call: _Arrival, now: float) -> None:
        """Queue a call until its age is known, and ask its sender for the time."""
        header = call.header
        if isinstance(header, Call):
            number = header.call
        else:
            number = -header.number  # The CANCEL of an ASK has the negative number.
        queue = self._queues.setdefault(peer, _Queue())
        if number in queue.calls:
            return  # It repeats a write to a Raft group, which must keep its place before later writes.

        call.begins_at = now + self._doubt_timeout_s(peer, call, now)
        call.size_bytes = len(msgpack.encode(header)) + len(call.body) + _ENTRY_BYTES
        queue.calls[number] = call
        self._waiting_bytes += call.size_bytes
        peer.clock.has_waiting_calls = True

        queue.due_at = min(queue.due_at, call.begins_at)
        self._keep_asking(peer, queue, now)
        self.due_at = min(self.due_at, queue.due_at)
        self._chores.are_due = True

        # Beyond the limit, this sender's oldest calls begin in doubt. Dropping them could fail calls that are timely.
        while self._waiting_bytes > MAX_WAITING_BYTES:
            oldest = next(iter(queue.calls))
            self._release(peer, oldest, now)

    def _doubt_timeout_s(self, peer: RemoteGateway, call: _Arrival, now: float) -> float:
        """Return how long a call waits before it begins in doubt, or `inf` if it begins only when its age is known."""
        timeout_s = call.header.timeout_ms / 1000
        rtt_s = peer.clock.round_trip_s(self._path_rtt_s(peer))

        # The call and its result need one round trip. The wait takes up to half of the rest, and leaves half to the provider.
        spare_s = timeout_s - rtt_s
        wait_s = min(spare_s / 2, MAX_DOUBT_S + rtt_s)
        shortest_wait_s = min(timeout_s / 4, _MIN_DOUBT_S)
        wait_s = max(wait_s, shortest_wait_s)

        # A timely call looks late too if its sender has slept. So a call waits for the answer only if it has the time for that.
        would_begin_late = peer.clock.estimated_age_s(call.stamped_at, now + wait_s) > timeout_s + TOLERANCE_S
        has_time_for_answer = spare_s > rtt_s
        if would_begin_late and has_time_for_answer:
            return inf
        return wait_s

    def _path_rtt_s(self, peer: RemoteGateway) -> float:
        """Return the cost of the path in seconds. That is its round trip, plus a second for each metered link."""
        return self._mesh.hops[peer.node].cost / 1000

    def _keep_asking(self, peer: RemoteGateway, queue: _Queue, now: float) -> None:
        """Send a CLOCK if one is due, and let the timer fire for the next one."""
        if now >= queue.ask_at:
            queue.ask_at = now + _REPEAT_S
            self._ask(peer, now)
        queue.due_at = min(queue.due_at, queue.ask_at)

    def _ask(self, peer: RemoteGateway, now: float) -> None:
        # If the time were rounded down, the question could seem older than the answer that has caused it.
        question = Clock(asked_ms=ceil(now * 1000))
        self._mesh.answer_urgently(peer, encode_frame(question))

    # --- the end of a wait

    def _release_known(self, peer: RemoteGateway, now: float) -> None:
        """Release the waiting calls in order, and stop at the first one whose age is not known."""
        if not peer.clock.has_waiting_calls:
            return
        queue = self._queues[peer]
        while queue.calls:
            number, call = next(iter(queue.calls.items()))
            if not peer.clock.knows_age(call.stamped_at, now):
                return
            self._release(peer, number, now)
        del self._queues[peer]

    def _release_due(self, peer: RemoteGateway, now: float) -> None:
        """Drop the calls that have expired or whose gateway has gone, and begin those whose wait is over."""
        # These calls would begin in doubt later. They begin early if a call behind them does, so that the order is kept.
        doubtful: list[int] = []
        for number, call in list(self._queues[peer].calls.items()):
            if not peer.is_open or _left_ms(peer, call, now) <= 0:
                self.cancel(peer, number)
            elif call.begins_at <= now:
                for due in (*doubtful, number):
                    self._release(peer, due, now)
                doubtful.clear()
            elif call.begins_at < inf:  # A call that looks expired must not begin in doubt, so it is overtaken.
                doubtful.append(number)

    def _release(self, peer: RemoteGateway, number: int, now: float) -> None:
        call = self._take(peer, number)
        self._begin_or_drop(peer, call, now)

    def _take(self, peer: RemoteGateway, number: int) -> _Arrival:
        calls = self._queues[peer].calls
        call = calls.pop(number)
        peer.clock.has_waiting_calls = bool(calls)
        self._waiting_bytes -= call.size_bytes
        return call

    def _begin_or_drop(self, peer: RemoteGateway, call: _Arrival, now: float) -> None:
        left_ms = _left_ms(peer, call, now)
        if left_ms > 0:
            self._begin(peer, replace(call.header, timeout_ms=left_ms), call.body, now)
        else:
            self._dropped += 1  # It needs no answer, because its own gateway has failed it.


def _left_ms(peer: RemoteGateway, call: _Arrival, now: float) -> int:
    """Return the time that a call has left at most."""
    waited_s = now - call.arrived_at
    age_s = max(peer.clock.proven_age_s(call.stamped_at, now), waited_s)
    return call.header.timeout_ms - int(age_s * 1000)
