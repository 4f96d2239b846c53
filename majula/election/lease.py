"""Duty as a key of a Raft group, for one candidate: `elect/GROUP`.

The holder writes the key again in each third of the timeout, with the expected revision. Its duty lasts one timeout from when
it *sent* the last write that succeeded. Another candidate takes the key when it has seen the same revision for one timeout,
counted from when it *received* that revision. So two duties never overlap, and no clocks are compared: only their rates must be
about equal. The key also has the timeout as its TTL, so a lock whose holder has died becomes free while no candidate waits.

The key of a holder that has stopped is given to the next candidate, which overwrites it: a hand-over is one write. Without a next
one it is deleted. A candidate that becomes next by the rows does not read first: it writes, and expects no key. If the key is
there, it waits for its changes.

After any failure the key is read again. If it still names this duty, the holder continues. This covers writes whose answer was
lost, and restarts of the actor. If it has this candidate's first write, no duty has come of that, and the key counts as given.
"""

from __future__ import annotations

from math import ceil, inf
from typing import Final

import msgspec

from majula.election.operations import Overtime, duty_key
from majula.errors import Compacted, Conflict, InvalidRequest, NotFound, PermissionDenied
from majula.operations import Operation
from majula.raft import operations as raft

DRIFT: Final = 0.99
"""The share of a timeout on which a holder relies. The rest allows for a clock that is slower than those of other machines."""

REFUSALS: Final = frozenset(error.code for error in (Conflict, InvalidRequest, NotFound, PermissionDenied))
"""The errors after which a request has changed nothing, and repeating it does not help."""

_APART: Final = 0.01  # the share of an interval that lies between two renewals at least
_WATCH_S: Final = 1.0  # a request for changes outlasts a candidate that leaves, so it is kept short

RaftRequest = tuple[Operation, msgspec.Struct]


class _Value(msgspec.Struct, frozen=True):
    """The value of the key."""

    holder: str
    counter: int
    """The counter of the duty's token; 0 in the first write, whose revision it becomes."""
    overtime_ms: Overtime
    place: int = 0
    """The holder's place in line, which tells it from others that have had its name. Older nodes write none."""


class Lease:
    """Takes the key and renews it. One request is under way at most.

    Args:
        holder: the candidate's full name.
        place: the place in the candidate's row.
        counter: the fencing counter of a duty that the candidate had before the actor restarted.
    """

    def __init__(
        self, *, raft_group: str, group: str, holder: str, place: int, overtime_ms: int, counter: int, now: float
    ) -> None:
        self.counter = counter
        """The fencing counter of the candidate's duty; 0: it has none."""
        self.valid_until = -inf
        """Nobody else is on duty before this time."""
        self.is_in_doubt = False
        """The outcome of its last write is not known."""
        self.is_foreign = False
        """The key, as last seen, has a value that no candidate has written."""
        self._raft_group = raft_group
        self._key = duty_key(group)
        self._holder = holder
        self._place = place
        self._overtime_ms = overtime_ms
        self._overtime_s = overtime_ms / 1_000
        self._ends_at = now + self._overtime_s if counter else inf
        self._revision = -1  # of the key, as last seen; 0: there was no key; -1: not seen yet
        self._given = 0  # the revision that a former holder has passed on
        self._seen_until = 0  # the group's revision at the last read
        self._free_at = inf  # if the key still has `_revision` then
        self._is_current = False  # the last request has succeeded
        self._has_ttl = True
        self._is_replaced = False
        self._has_tried = bool(counter)  # to write without reading, since it is next
        self._sent: Operation | None = None
        self._sent_at = self._due = now
        self._is_outdated = bool(counter)  # it is known that the key has to be read

    @property
    def is_writing(self) -> bool:
        """Whether a write is under way, so that the key may name this candidate, at an unknown revision."""
        return self._sent is raft.PUT

    @property
    def _is_given(self) -> bool:
        """Whether the key is still as a former holder has passed it on."""
        return self._given != 0 and self._given == self._revision

    def take_request(self, now: float, *, is_next: bool) -> RaftRequest | None:
        """The request to send now. It replaces one that is still without an answer.

        Args:
            is_next: the rows give this candidate the duty. Others wait for one more timeout: they step in if the next one cannot
                reach the Raft group.
        """
        if now >= self._ends_at:
            self._lose()
        is_next = is_next or self._is_given
        has_tried = self._has_tried
        self._has_tried = is_next
        if is_next and not (has_tried or self.counter or self.is_writing):
            return self._write(0, now)
        write_at = self._write_at(is_next=is_next)
        read_at = self._read_at(is_next=is_next)
        if self._sent is raft.CHANGES:
            self._due = write_at
        elif self._sent is not None:
            self._due = self._sent_at + self._overtime_s
        elif not self._is_current:
            self._due = now if self._is_outdated else read_at
        elif is_next and not self.counter and now < write_at:
            self._sent = raft.CHANGES
            self._sent_at = now
            self._due = write_at
            return raft.CHANGES, raft.ChangesRequest(self._raft_group, self._seen_until, self._key, limit=1, wait_s=_WATCH_S)
        else:
            self._due = write_at if self.counter else min(write_at, read_at)
        if now < self._due:
            return None
        if self._is_current and now >= write_at:
            return self._write(self._revision, now)
        return self.read(now)

    def read(self, now: float) -> RaftRequest:
        """The request for the key. Its answer ends a doubt."""
        self._send(raft.GET, now)
        return raft.GET, raft.GetRequest(self._raft_group, self._key)

    def waits_until(self, *, is_next: bool) -> float:
        """Until when a lease without a duty leaves the key to other candidates; -inf: it has no reason to wait."""
        write_at = self._write_at(is_next=is_next or self._is_given)
        return -inf if write_at == inf or self.is_foreign else write_at

    def next_deadline(self) -> float:
        """When to call `take_request` again, unless something else happens."""
        return min(self._due, self._ends_at)

    def answered(self, answer: bytes | None, now: float, *, code: str = "") -> bool:
        """The answer to the last request; None: it has failed, with this code. Returns whether the Raft group works."""
        sent = self._sent
        self._sent = None
        if code in REFUSALS:
            self.is_in_doubt = False
        if sent is raft.PUT and code == InvalidRequest.code and self._has_ttl:
            self._has_ttl = self._has_tried = False  # a member is of a version without TTLs
            self._is_outdated = True
            return True
        if sent is raft.CHANGES or answer is None:
            self._is_current = False
            self._is_outdated = answer is not None or code in (Conflict.code, Compacted.code)
            return self._is_outdated
        try:
            if sent is raft.PUT:
                self._written(msgspec.msgpack.decode(answer, type=raft.WriteAnswer).revision)
            elif sent is raft.GET:
                self._read(msgspec.msgpack.decode(answer, type=raft.GetAnswer), now)
            else:
                return True
        except msgspec.DecodeError:
            return True  # from another node, and as good as no answer
        self._is_current = True
        self.is_in_doubt = False
        return True

    def give(self, revision: int) -> None:
        """Tell a lease without a duty that the duty which the key has recorded at this revision is over."""
        self._revision = self._given = revision
        self._free_at = -inf
        self._is_current = self._has_tried = True

    def note_replaced(self) -> None:
        """Note that the candidate has a new lease, whose first write looks like this one's. A duty may have come of that write.

        From now on it has only a key that it wrote itself. To pass on a given one after a failed write would replace the new
        lease too, and that one the next, without end.
        """
        self._is_replaced = True
        self._given = 0

    def end(self) -> int:
        """Give up the key, when it is not in doubt. Returns its revision; 0: it was not held, nor given to this candidate."""
        revision = max(self._revision, 0) if self.counter or self._is_given else 0
        self._lose()
        return revision

    def _write(self, expected: int, now: float) -> RaftRequest:
        self._send(raft.PUT, now)
        self.is_in_doubt = True
        value = _Value(self._holder, self.counter, self._overtime_ms, self._place)
        ttl_s = self._overtime_s if self._has_ttl else None
        return raft.PUT, raft.PutRequest(self._raft_group, self._key, value, expected, ttl_s=ttl_s)

    def _send(self, operation: Operation, now: float) -> None:
        self._sent = operation
        self._sent_at = now
        self._due = now + self._overtime_s
        self._is_current = self._is_outdated = False

    def _write_at(self, *, is_next: bool) -> float:
        """When to take the key, or to renew it."""
        if not self.counter:
            return self._free_at + (0 if is_next else self._overtime_s)
        was_renewed = self.valid_until >= self._sent_at + DRIFT * self._overtime_s  # by the last request
        if not was_renewed:
            return self._sent_at
        # At a multiple of the interval, so that leases with the same timeout share a write.
        interval_s = self._overtime_s / 3
        return ceil(self._sent_at / interval_s + _APART) * interval_s

    def _read_at(self, *, is_next: bool) -> float:
        """When to read the key again."""
        if is_next or self.counter:  # after a failure, each pause risks or delays its duty
            return self._sent_at + min(self._overtime_s / 20, 1.0)
        return self._sent_at + self._overtime_s / 3

    def _written(self, revision: int) -> None:
        self.counter = self.counter or revision
        self.is_foreign = False
        self._revision = revision
        self._free_at = self._sent_at + self._overtime_s
        self.valid_until = self._ends_at = self._sent_at + DRIFT * self._overtime_s

    def _read(self, key: raft.GetAnswer, now: float) -> None:
        try:
            value = msgspec.convert(key.value, _Value)
        except msgspec.ValidationError:
            value = _Value("", 0, self._overtime_ms)
        self._seen_until = key.at
        self.is_foreign = bool(key.revision) and not value.holder and not value.counter  # a restore leaves a counter
        if key.revision != self._revision:
            self._revision = key.revision
            self._free_at = now + value.overtime_ms / 1_000 if key.revision else now
        is_own_first_write = (value.holder, value.place, value.counter) == (self._holder, self._place, 0)
        if is_own_first_write and self.is_in_doubt and not self.counter and not self._is_replaced:
            self.give(key.revision)
        counter = value.counter or key.revision  # the first write of a duty cannot know its own revision
        if value.holder != self._holder or counter != self.counter:
            self._lose()

    def _lose(self) -> None:
        if self.counter:
            self._sent = None  # a renewal that succeeds after all must not revive the duty
        self.counter = 0
        self.valid_until = -inf
        self._ends_at = inf
