"""What a gateway or the tunnel actor gives up when the memory of the node nears its mark.

    8/10 of the mark    large new bodies are refused; connections that hold memory are ended after a stall of 10 s
    9/10                they are ended after 2 s; large bodies under way are refused
    the mark            they are ended after 1/4 s
    11/10               they are ended after 1/20 s; after a second also those that move, and new clients are refused

The memory is measured, for all processes of the node together. Each role applies these steps to its own connections. So the
roles need not agree on an order: the longest stalled connections of all of them go at an earlier step than the others.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from math import inf
from typing import Final, NamedTuple

from majula.errors import Overloaded
from majula.findings import MEMORY_SHORT, Finding

LARGE_BODY_BYTES: Final = 64 << 10
"""A body of this size or less is never refused for memory."""
HOLDING_BYTES: Final = 32 << 10
"""A connection that holds less is never ended for memory. It would free little more than a new one takes."""

PROVIDER_TIMEOUT_S: Final = 2.0

# Shares of the mark.
WATCHING: Final = 0.5
_RELIEVED = 0.7
SHORT: Final = 0.8
_ENDING = 0.9
_EXHAUSTED = 1.1
_MUCH_IN_SOCKETS = 1 / 8
_SPARED_HOLDINGS = 1 / 16
_SPARED_BODIES = 1 / 64
_STALL_TIMEOUTS_S = ((_EXHAUSTED, 0.05), (1.0, 0.25), (_ENDING, 2.0), (SHORT, 10.0))

# A peak can be over before anybody reads the status. The finding stays this long, which also keeps it from flapping.
_FINDING_S = 10.0
_EXHAUSTED_S = 1.0
_RETRY_AFTER_S = 2.0


class Holding(NamedTuple):
    """What a connection or a session holds at this moment."""

    owner: object
    held_bytes: int
    """The memory that its end would free."""
    unsent_bytes: int
    """The bytes in its write buffer and in the kernel. If they become less, its peer reads."""
    progress: int
    """A number that changes with any other progress of the peer."""
    cut_off: Callable[[Overloaded, float], None]
    """Ends it at this time, and tells the peer the reason where that is possible."""
    stall_timeout_s: float = 0.0
    """It may stall for so long, however short memory is."""


class _Stall(NamedTuple):
    began_at: float
    unsent_bytes: int
    progress: int


class Shedding:
    """The memory of the node as one role sees it, and what that role has shed."""

    def __init__(self) -> None:
        self.mark_bytes = 0
        """The mark of the node. With 0, nothing is shed."""
        self.used_bytes = 0
        """The memory of the node at the last measurement."""
        self.measure: Callable[[float], None] = lambda share: None
        """Renews `used_bytes`. At this share of the mark, it first gives freed memory back. The actor sets it."""
        self.socket_bytes = 0
        """The part of `used_bytes` that is in the kernel's buffers of sockets."""
        self.is_exhausted = False
        """Whether the node is far above its mark although it sheds. That lasts until it is below the mark."""
        self.connections = self.sessions = self.requests = 0
        """What was ended or refused. The owner of a holding counts it, because only that knows what it is."""
        self.body_bytes = 0
        """What has arrived of the large bodies under way. Their readers count it."""
        self._held_bytes = 0
        self._stalls: dict[int, _Stall] = {}  # by the `id` of the owner, so that no entry keeps its memory
        self._shed_at = -inf
        self._used_then_bytes = 0
        self._far_above_at = inf

    @property
    def counts_kernel(self) -> bool:
        """Whether holdings include what the kernel holds for them. That costs a system call for each connection."""
        return self.socket_bytes > self.mark_bytes * _MUCH_IN_SOCKETS

    def is_above(self, share: float) -> bool:
        """Return whether the last measurement has reached this share of the mark."""
        return 0 < self.mark_bytes * share <= self.used_bytes

    def check_body(self, now: float, *, is_new: bool) -> None:
        """Raise Overloaded if the node lacks the memory for a large body, or for the rest of one.

        This measures anew. Hundreds of bodies can be completed in one turn of the loop, and each is then copied several times.
        """
        if not self.mark_bytes:
            return
        if not is_new and self.body_bytes <= self.mark_bytes * _SPARED_BODIES:
            return  # Bodies that came together grow together. Without this, all of them would be refused.
        share = SHORT if is_new else _ENDING
        self.measure(share)
        if self.is_above(share):
            self.requests += 1
            self._note_shedding(now)
            raise _shortage("it takes no large bodies at the moment; try again")

    def shed(self, holdings: Iterable[Holding], now: float) -> int:
        """Note which holdings have stalled, and end as many as the last measurement asks for. Return the bytes they held."""
        ranked = self._rank(holdings, now)
        self._held_bytes = sum(holding.held_bytes for _, holding in ranked)
        chosen = self._choose(ranked)
        for holding in chosen:
            holding.cut_off(_shortage("it has ended this connection, which had stalled"), now)
            self._note_shedding(now)

        # The kernel throttles sockets by itself. To refuse new clients would not free their buffers, which may be those of nginx.
        process_bytes = self.used_bytes - self.socket_bytes
        if 0 < self.mark_bytes * _EXHAUSTED <= process_bytes:
            self._far_above_at = min(self._far_above_at, now)
        else:
            self._far_above_at = inf
        is_still_exhausted = self.is_exhausted and 0 < self.mark_bytes <= process_bytes
        self.is_exhausted = is_still_exhausted or now - self._far_above_at >= _EXHAUSTED_S
        return sum(holding.held_bytes for holding in chosen)

    def _note_shedding(self, now: float) -> None:
        self._shed_at = now
        self._used_then_bytes = self.used_bytes

    def _choose(self, ranked: list[tuple[float, Holding]]) -> list[Holding]:
        """Return the first holdings of the ranking whose end lets the node take large bodies again."""
        stall_timeout_s = next((seconds for share, seconds in _STALL_TIMEOUTS_S if self.is_above(share)), inf)
        if self.is_exhausted and self.is_above(_EXHAUSTED):
            stall_timeout_s = 0.0  # Enough slow peers fill the memory although each of them moves.
        stalled = [holding for stalled_s, holding in ranked if stalled_s >= max(stall_timeout_s, holding.stall_timeout_s)]
        sizes = sorted(holding.held_bytes for holding in stalled)

        # If the stalled ones hold little, the memory is elsewhere. Their end would not cure that, and might hit a healthy one.
        excess_bytes = min(self.used_bytes - self.mark_bytes * _RELIEVED, sum(sizes) - self.mark_bytes * _SPARED_HOLDINGS)
        chosen = []
        for holding in stalled:
            if excess_bytes <= 0:
                break
            # One with less than half the median may have paused for long, but it is not the cause.
            if 2 * holding.held_bytes >= sizes[(len(sizes) - 1) // 2]:
                chosen.append(holding)
                excess_bytes -= holding.held_bytes
        return chosen

    def _rank(self, holdings: Iterable[Holding], now: float) -> list[tuple[float, Holding]]:
        """Return the holdings with the seconds for which each has stalled, the longest first and then the largest."""
        former_stalls = self._stalls
        self._stalls = {}
        stalled = []
        for holding in holdings:
            former = former_stalls.get(id(holding.owner))
            began_at = now
            if former is not None and holding.progress == former.progress and holding.unsent_bytes >= former.unsent_bytes:
                began_at = former.began_at
            self._stalls[id(holding.owner)] = _Stall(began_at, holding.unsent_bytes, holding.progress)
            stalled.append((now - began_at, holding))
        stalled.sort(key=lambda entry: (entry[0], entry[1].held_bytes), reverse=True)
        return stalled

    def findings(self, role: str, now: float) -> Iterator[Finding]:
        """Yield the finding of a role that sheds, or has just done so."""
        if now - self._shed_at < _FINDING_S:
            use = f"the node used {self._used_then_bytes >> 20} MiB, and its mark is {self.mark_bytes >> 20} MiB"
            yield MEMORY_SHORT(f"{role} refuses large bodies or ends stalled connections for lack of memory: {use}")

    def statistics(self) -> dict[str, int]:
        return {
            "node_memory_bytes": self.used_bytes,
            "memory_mark_bytes": self.mark_bytes,
            "held_bytes": self._held_bytes,
            "shed_connections_total": self.connections,
        }


def _shortage(consequence: str) -> Overloaded:
    return Overloaded(f"the node is short of memory: {consequence}", retry_after_s=_RETRY_AFTER_S, reason="memory")
