"""The table of a node's candidates. The key of a row is `GROUP\\nNAME`.

It goes to other nodes as `node.candidates`, and to the gateways as `candidates`. They only keep it for the next start of the
actor. A row does not name its node: that is the one which has signed the announcement.

A node that has had candidates also has the row `CLOCK`. If this row disappears with the others, the node is unreachable, and its
candidates may still work. If it stays, they have left.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import msgspec

from majula.election.operations import Counter, Overtime, State
from majula.operations import ClientName

CANDIDATES: Final = "candidates"

CLOCK: Final = ""
"""Key of the row with the highest counter that the node has used."""

HANDOVER_S: Final = 1.0
"""A node that stops waits so long at most until the others know that its candidates have left."""

# The clock follows other nodes no further ahead of the time, so that none can use up the counter: 3,000 years.
_AHEAD_MS: Final = 10**14


class Row(msgspec.Struct, frozen=True, array_like=True):
    """One candidate."""

    state: State
    place: Counter
    """The candidate's place in line; the lowest is next."""
    counter: Counter
    """The counter of the candidate's fencing token; 0: it is not on duty."""
    overtime_ms: Overtime
    backed_by: ClientName = ""
    gateway: str = ""
    """The gateway of the connection (`client`, `session`) with which the candidate ends; empty: it has none."""
    client: str = ""
    session: str = ""
    who: str = ""
    """The caller that has joined it, as in `Caller`. It ends with the right of this caller."""

    @property
    def overtime_s(self) -> float:
        return self.overtime_ms / 1_000


encode = msgspec.msgpack.Encoder().encode
decode_row = msgspec.msgpack.Decoder(Row).decode
decode_clock = msgspec.msgpack.Decoder(Counter).decode


def full_name(node: str, name: str) -> str:
    """The name of a candidate in the whole mesh. It is unambiguous, as node ids have no slash."""
    return f"{node}/{name}" if name else node


def token_of(counter: int, node: str, name: str) -> str:
    """The fencing token of a duty; empty for the counter 0. The counter has a fixed width, so that tokens sort as texts."""
    return f"{counter:018d}-{full_name(node, name)}" if counter else ""


class LogicalClock:
    """The source of places and counters: a Lamport clock that is at least the time in milliseconds.

    Args:
        wall_clock: seconds since 1970.
        last: the row `CLOCK` from before a restart of the actor; 0: there is none.
    """

    def __init__(self, wall_clock: Callable[[], float], last: int) -> None:
        self._wall_clock = wall_clock
        self._highest = last
        self.has_ticked = last > 0

    def tick(self) -> int:
        """A number above all that this node has seen."""
        self._highest = max(self._highest + 1, int(self._wall_clock() * 1_000))
        self.has_ticked = True
        return self._highest

    @property
    def highest(self) -> int:
        """The highest number so far: the next tick is above it."""
        return self._highest

    def witness(self, number: int) -> bool:
        """Move up to a number of another node. False: it is refused, as it is too far ahead."""
        limit = int(self._wall_clock() * 1_000) + _AHEAD_MS
        # The margin is for honest nodes whose clock was pushed to the limit. Refusing their rows would put two on duty.
        if number > limit + _AHEAD_MS:
            return False
        self._highest = max(self._highest, min(number, limit))
        return True
