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
"""Of the waiting calls of all senders. It is twice what a link holds for a stalled neighbour."""
MAX_DOUBT_S: Final = 2.0
"""A call begins in doubt after this time and a round trip at the latest."""
_MIN_DOUBT_S: Final = 0.25  # for a call that seems to have no time to spare, as the round trip may be overrated
_ENTRY_BYTES: Final = 512  # the memory of a waiting call beside its bytes
_REPEAT_S: Final = 1.0  # A CLOCK or its answer may be lost.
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
    """When it begins in doubt."""
    size_bytes: int = 0


class _Queue:
    """The waiting calls of one gateway, in their order, by the number that their CANCEL would have."""

    def __init__(self) -> None:
        self.calls: OrderedDict[int, _Arrival] = OrderedDict()
        self.ask_at = -inf
        self.due_at = inf


class DeadlineGuard:
    """Decides whether and when the calls of other nodes begin at this gateway."""

    def __init__(self, *, mesh: MeshEgress, chores: Chores, begin: Begin) -> None:
        self.due_at = inf
        """When to call `on_timer`; inf: never."""
        self._mesh = mesh
        self._chores = chores
        self._begin = begin
        self._queues: dict[RemoteGateway, _Queue] = {}
        self._waiting_bytes = 0
        self._dropped = 0

    def admit(self, peer: RemoteGateway, header: Call | Ask, body: bytes, now: float) -> None:
        """Begin a call that has arrived, drop it, or let it wait."""
        stamped_at = read_stamp(header.source_node if isinstance(header, Call) else header.stamp)
        # Reads have no stamp, nor has anything from versions up to 0.4.0.
        # A stream's `hold` begins nothing, and the provider needs it to close the stream.
        if stamped_at is None or (isinstance(header, Call) and stream_verb(header.headers) == HOLD):
            self._begin(peer, header, body, now)
            return
        peer.clock.observe(stamped_at, now)
        self._release_known(peer, now)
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
        """Answer a CLOCK, or decide by its answer."""
        if header.answered_ms is None:
            self._mesh.answer_urgently(peer, encode_frame(Clock(header.asked_ms, int(now * 1000))))
            return
        reading = header.answered_ms / 1000
        if peer.clock.synchronize(reading, asked_at=header.asked_ms / 1000, path_rtt_s=self._path_rtt_s(peer), now=now):
            self._ask(peer, now)
        self._release_known(peer, now)

    def on_timer(self, now: float) -> None:
        """End the waits that are over, and ask again for the others."""
        if now < self.due_at:
            return
        for peer, queue in list(self._queues.items()):
            if now < queue.due_at:
                continue
            self._release_due(peer, now)
            if queue.calls:
                first_at = min(call.begins_at for call in queue.calls.values())
                queue.due_at = max(first_at, now + len(queue.calls) * _PAUSE_PER_CALL_S)
                self._keep_asking(peer, queue, now)
            else:
                del self._queues[peer]
        self.due_at = min((queue.due_at for queue in self._queues.values()), default=inf)

    def statistics(self) -> dict[str, int]:
        return {"mesh_expired_calls_total": self._dropped, "mesh_held_call_bytes": self._waiting_bytes}

    # --- waiting

    def _hold(self, peer: RemoteGateway, call: _Arrival, now: float) -> None:
        header = call.header
        number = header.call if isinstance(header, Call) else -header.number
        queue = self._queues.setdefault(peer, _Queue())
        if number in queue.calls:
            return  # It repeats a write to a Raft group, which must keep its place before later writes.
        call.begins_at = now + self._patience_s(peer, call, now)
        call.size_bytes = len(msgpack.encode(header)) + len(call.body) + _ENTRY_BYTES
        queue.calls[number] = call
        self._waiting_bytes += call.size_bytes
        peer.clock.has_waiting_calls = True

        queue.due_at = min(queue.due_at, call.begins_at)
        self._keep_asking(peer, queue, now)
        self.due_at = min(self.due_at, queue.due_at)
        self._chores.are_due = True
        while self._waiting_bytes > MAX_WAITING_BYTES:
            self._release(peer, next(iter(queue.calls)), now)

    def _patience_s(self, peer: RemoteGateway, call: _Arrival, now: float) -> float:
        """Return how long a call waits before it begins in doubt; inf: it begins only when its age is known."""
        timeout_s = call.header.timeout_ms / 1000
        rtt_s = peer.clock.round_trip_s(self._path_rtt_s(peer))
        spare_s = timeout_s - rtt_s
        patience_s = min(spare_s / 2, MAX_DOUBT_S + rtt_s)
        patience_s = max(patience_s, min(timeout_s / 4, _MIN_DOUBT_S))
        would_begin_late = peer.clock.estimated_age_s(call.stamped_at, now + patience_s) > timeout_s + TOLERANCE_S
        # A timely call looks the same after its sender has slept. It must not fail for want of time for the question.
        if would_begin_late and spare_s > rtt_s:
            return inf
        return patience_s

    def _path_rtt_s(self, peer: RemoteGateway) -> float:
        """Return the cost of the path as a time: its round trip, and a second for each metered link."""
        return self._mesh.hops[peer.node].cost / 1000

    def _keep_asking(self, peer: RemoteGateway, queue: _Queue, now: float) -> None:
        if now >= queue.ask_at:
            queue.ask_at = now + _REPEAT_S
            self._ask(peer, now)
        queue.due_at = min(queue.due_at, queue.ask_at)

    def _ask(self, peer: RemoteGateway, now: float) -> None:
        # Rounded down, the question could seem older than the answer that has caused it.
        self._mesh.answer_urgently(peer, encode_frame(Clock(ceil(now * 1000))))

    # --- the end of a wait

    def _release_known(self, peer: RemoteGateway, now: float) -> None:
        """Release the first calls, as far as their age is known."""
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
        """Drop the expired calls. Begin those whose wait is over, and to keep the order also the doubtful ones before them."""
        doubtful: list[int] = []
        for number, call in list(self._queues[peer].calls.items()):
            if not peer.is_open or _left_ms(peer, call, now) <= 0:
                self.cancel(peer, number)
            elif call.begins_at <= now:
                for due in (*doubtful, number):
                    self._release(peer, due, now)
                doubtful.clear()
            elif call.begins_at < inf:
                doubtful.append(number)

    def _release(self, peer: RemoteGateway, number: int, now: float) -> None:
        self._begin_or_drop(peer, self._take(peer, number), now)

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
            self._dropped += 1


def _left_ms(peer: RemoteGateway, call: _Arrival, now: float) -> int:
    """Return the time that a call has left at most."""
    age_s = max(peer.clock.proven_age_s(call.stamped_at, now), now - call.arrived_at)
    return call.header.timeout_ms - int(age_s * 1000)
