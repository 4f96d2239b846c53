"""The key of a duty that is over: it goes to the next candidate, or is deleted.

    a write is under way    wait for its answer
    the lease is in doubt   read the key
    it is held, or given    pass it to the next candidate; delete it if there is none, or that one cannot take it

While the Raft group is silent, reads and deletes are repeated. A key that is not freed expires, so a release may be dropped.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from math import inf
from typing import Final

from msgspec import Struct

from majula.election.candidates import Candidate
from majula.election.effects import Ask, Effect, Wake
from majula.election.lease import REFUSALS, Lease
from majula.election.operations import MAX_GROUPS, PASS, Line, PassRequest, duty_key
from majula.errors import NotFound
from majula.operations import Operation
from majula.raft import operations as raft

_MAX_RELEASES: Final = 4 * MAX_GROUPS
_AGAIN_S: Final = 0.25
_MAX_TRIES: Final = 200


class _Release(Struct):
    """The key of one candidate, until it is passed on or deleted."""

    candidate: Candidate
    lease: Lease
    revision: int = 0
    """The revision of the key; 0 while the lease is in doubt."""
    is_deleting: bool = False
    tries: int = 0

    @property
    def name(self) -> tuple[str, str]:
        """The group and the name of the candidate."""
        return self.candidate.group.name, self.candidate.name


class Releases:
    """The keys that one node has to free. A `Wake` of the candidate ends each release.

    Args:
        numbers: yields the number of each `Ask`.
        emit: takes an effect.
        announce: gives the other nodes the news of this candidate. They need them unless the key is passed on directly.
        line_after: who waits for the key of this candidate.
        take_over: gives a key to a candidate of this node. Raises NotFound.
    """

    def __init__(
        self,
        node_id: str,
        *,
        numbers: Iterator[int],
        emit: Callable[[Effect], None],
        announce: Callable[[Candidate], None],
        line_after: Callable[[Candidate], Line],
        take_over: Callable[[PassRequest], None],
    ) -> None:
        self._node_id = node_id
        self._numbers = numbers
        self._emit = emit
        self._announce = announce
        self._line_after = line_after
        self._take_over = take_over
        self._asked: dict[int, _Release] = {}  # by the number of their `Ask`
        self._under_way: Counter[tuple[str, str]] = Counter()  # how many of them each name has
        self._postponed: deque[tuple[float, _Release]] = deque(maxlen=_MAX_RELEASES)  # with the time of their next try

    def begin(self, candidate: Candidate, lease: Lease) -> None:
        """Free the key of a lease on which its candidate relies no more."""
        release = _Release(candidate, lease)
        if lease.is_writing:
            self._keep(candidate.awaited, release)
        elif lease.is_in_doubt:
            self._announce(release.candidate)
            self._try_again(release, candidate.heard_at)
        else:
            self._pass_on(release)

    def answered(self, number: int, answer: bytes | None, code: str, now: float) -> None:
        """The answer to an `Ask`; None: it has failed, with this code. A number that no release awaits is ignored."""
        if number not in self._asked:
            return
        release = self._take(number)
        if not release.revision:
            release.lease.answered(answer, now, code=code)
            if release.lease.is_in_doubt:
                self._postpone(release, now)
            else:
                self._pass_on(release)
        elif answer is None and not release.is_deleting:  # that candidate cannot take it, or its node is of an older version
            self._delete(release)
        elif answer is None and code not in REFUSALS:
            self._postpone(release, now)
        else:
            self._finish(release)

    def awaited(self) -> list[int]:
        """The numbers of the requests under way."""
        return list(self._asked)

    def is_under_way(self, group: str, name: str) -> bool:
        """Whether a request for the key of this candidate awaits its answer."""
        return (group, name) in self._under_way

    def next_deadline(self) -> float:
        """When to call `on_timer`; inf: not needed."""
        return self._postponed[0][0] if self._postponed else inf

    def on_timer(self, now: float) -> None:
        while self._postponed and self._postponed[0][0] <= now:
            _, release = self._postponed.popleft()
            self._try_again(release, now)

    def _postpone(self, release: _Release, now: float) -> None:
        """The Raft group has not answered. When it is back, the key may still name the candidate."""
        self._announce(release.candidate)
        self._finish(release)
        release.tries += 1
        if release.tries < _MAX_TRIES:
            self._postponed.append((now + _AGAIN_S, release))

    def _try_again(self, release: _Release, now: float) -> None:
        if release.is_deleting:
            self._delete(release)
        else:
            self._ask(release, *release.lease.read(now))

    def _pass_on(self, release: _Release) -> None:
        candidate = release.candidate
        release.revision = release.lease.end()
        if not release.revision:  # the key is not this candidate's
            self._announce(release.candidate)
            self._finish(release)
            return
        line = self._line_after(candidate)
        request = PassRequest(candidate.group.name, candidate.row.backed_by, release.revision, line)
        next_node = min(line.firsts, key=lambda node: (line.firsts[node], node), default="")
        if next_node == self._node_id:
            with suppress(NotFound):  # it pauses, or is stalled
                self._take_over(request)
                self._finish(release)
                return
        elif next_node:
            self._ask(release, PASS, request, next_node)
            return
        self._delete(release)

    def _delete(self, release: _Release) -> None:
        """Delete the key. The rows decide who tries next."""
        self._announce(release.candidate)
        release.is_deleting = True
        key = duty_key(release.candidate.group.name)
        self._ask(release, raft.DELETE, raft.DeleteRequest(release.candidate.row.backed_by, key, release.revision))

    def _ask(self, release: _Release, operation: Operation, request: Struct, node: str = "") -> None:
        number = next(self._numbers)
        self._keep(number, release)
        self._emit(Ask(number, operation, request, node))

    def _keep(self, number: int, release: _Release) -> None:
        self._asked[number] = release
        self._under_way[release.name] += 1
        if len(self._asked) > _MAX_RELEASES:
            oldest = next(iter(self._asked))
            self._finish(self._take(oldest))

    def _take(self, number: int) -> _Release:
        release = self._asked.pop(number)
        self._under_way[release.name] -= 1
        if not self._under_way[release.name]:
            del self._under_way[release.name]
        return release

    def _finish(self, release: _Release) -> None:
        self._emit(Wake(*release.name))
