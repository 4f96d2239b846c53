"""How far the log of one member has come, as its leader knows it."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping

from majula.raft.member import Member
from majula.raft.messages import AppendAnswer

# Entries on their way to one member: enough for 400 Mbit/s at 80 ms.
FLIGHT_BYTES = 4 << 20


class Progress:
    """What the leader knows of one member.

    id: the id of its file; 0: not known yet.
    match: it has all entries up to this one on disk.
    next: the first entry to be sent.
    round: the last round of heartbeats that it has answered.
    version, sync_ms, is_stalled: the values in its last answer.
    is_probing: where its log fits is not known, so one message is sent at a time. Else they are sent without waiting.
    """

    def __init__(self, next: int, now: float) -> None:
        self.id = 0
        self.version = 0
        self.sync_ms = 0
        self.is_stalled = False
        self.match = 0
        self.next = next
        self.round = 0
        self.round_in_time = 0
        """The last round that it has answered before reads were answered."""
        self.heard_at = now
        self.is_away = False
        """Whether the path to the member was lost since `heard_at`."""
        self.ahead_since: float | None = None
        """Since when this learner answers with a later term."""
        self.is_probing = True
        self.is_waiting = False
        """An answer is awaited before more entries are sent."""
        self.must_send = True
        """A heartbeat is due."""
        self.commit_sent = 0
        self._probed = 0
        self._flight: deque[tuple[int, int]] = deque()
        self._flight_bytes = 0

    @property
    def has_room(self) -> bool:
        """Whether more entries may be sent."""
        return not self.is_waiting and self._flight_bytes < FLIGHT_BYTES

    def sent(self, last: int, size_bytes: int) -> None:
        """Entries up to `last` are on their way."""
        if self.is_probing:
            self.is_waiting = True
            self._probed = last
            return
        self.next = last + 1
        self._flight.append((last, size_bytes))
        self._flight_bytes += size_bytes

    def probe(self, next: int) -> None:
        """Find out again where its log fits."""
        self.next = next
        self.is_probing = True
        self.is_waiting = False
        self._probed = 0
        self._flight.clear()
        self._flight_bytes = 0

    def answered(self, message: AppendAnswer, last_index: int, now: float) -> None:
        """Take in the member's answer. last_index: the end of the leader's log."""
        self.heard_at = now
        self.is_away = False
        self.version = message.version
        self.sync_ms = message.sync_ms
        self.is_stalled = message.is_stalled
        if message.member != self.id:
            # Another file: what the old one had does not count.
            self.id = message.member
            self.match = 0
            self.round = 0
        self.round = max(self.round, message.round)
        if message.rejected is not None:
            is_current = message.rejected == self.next - 1 or (not self.is_probing and message.rejected > self.match)
            if is_current:
                if message.rejected <= self.match:
                    self.match = 0  # Its disk has lost acknowledged entries, or this answer is late. Too low a match is safe.
                self.probe(max(self.match, min(message.last, message.rejected - 1)) + 1)
            return
        if self.is_probing:
            self.is_probing = self.is_waiting = False
            self.next = max(self.next, self._probed + 1)
        if self.match < message.match <= last_index:
            self.match = message.match
            self.next = max(self.next, self.match + 1)
            flight = self._flight
            while flight and flight[0][0] <= self.match:
                self._flight_bytes -= flight.popleft()[1]


def reached(member: Member, members: Mapping[str, Progress], value: Callable[[Progress], float], own: float) -> float:
    """What a majority has reached; -1: too few members count.

    Args:
        member: the leader. own: its value.
    """
    counted = member.roster.counted
    values = [value(progress) for node, progress in members.items() if counted.get(node) == progress.id]
    if counted.get(member.me) == member.id:
        values.append(own)
    if len(values) < member.quorum:
        return -1
    values.sort(reverse=True)
    return values[member.quorum - 1]
