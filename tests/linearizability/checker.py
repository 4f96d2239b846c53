"""Is a history linearizable? Each operation must take effect at one moment between its begin and its end.

The search is that of Wing and Gong ("Testing and Verifying Concurrent Objects", 1993) in the just-in-time form of Lowe ("Testing
for Linearizability", 2017): it walks through the history once and keeps every state that the key may have. An operation is given
its place as late as possible: when it ends, or when another one that ends needs it. Each key is checked alone.

Rules keep the number of states small; none of them loses an order that exists:
- Reads and refused writes change nothing, so they take their place as soon as a state allows it.
- An unknown write is placed only if the next operation sees its value: else it may as well happen later, or never.
- Of two possibilities that differ only in unknown writes, the one that has used fewer of them can do all that the other can.
- Unknown writes of the same value are interchangeable, and so are all whose value nobody names.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable

import msgspec

from tests.linearizability.history import ANY, Any, Operation, Value

MAX_STATES = 200_000
_UNNAMED = "(a value that no operation names)"

_State = tuple[Value, int]
"""Value of the key; which of the open operations have their place already, as bits."""


class Violation(msgspec.Struct, frozen=True):
    """`operation` has no place in any order. possible: values that the key could have before. until: operations up to its end."""

    operation: Operation
    possible: tuple[Value, ...]
    until: tuple[Operation, ...]

    def __str__(self) -> str:
        lately = "\n".join(f"  {operation}" for operation in self.until[-20:])
        return f"no order explains: {self.operation}\npossible before: {self.possible}\nthe last operations:\n{lately}"


class Undecided(Exception):
    """Too many operations on one key overlap."""


def check(history: Iterable[Operation]) -> Violation | None:
    """The first violation, or None if the history is linearizable.

    Raises:
        Undecided: a key has more than `MAX_STATES` states to look at.
    """
    keys: defaultdict[str, list[Operation]] = defaultdict(list)
    for operation in history:
        if operation.kind == "write" or operation.outcome == "done":
            keys[operation.key].append(operation)
    return next((found for operations in keys.values() if (found := _Key(operations).check())), None)


class _Key:
    """The search on one key. Every open operation has a bit of its own; those of ended ones are used again."""

    def __init__(self, operations: list[Operation]) -> None:
        self._operations = sorted(operations, key=lambda operation: operation.began_at)
        self._named = {operation.value for operation in operations if operation.kind == "read"}
        self._named |= {operation.expected for operation in operations if operation.expected is not ANY}
        self._reads: dict[int, Operation] = {}  # and refused writes
        self._writes: dict[int, Operation] = {}
        self._unknown: defaultdict[tuple[Value | Any, Value], int] = defaultdict(int)  # bits of those that are interchangeable
        self._used = 0  # all bits
        self._states: set[_State] = {(None, 0)}

    def check(self) -> Violation | None:
        ends = sorted((operation for operation in self._operations if operation.outcome != "unknown"), key=_ended_at)
        begun = 0
        for ending in ends:
            # Where begin and end fall together, the operations overlap: the clock is too coarse to say more.
            while begun < len(self._operations) and self._operations[begun].began_at <= ending.ended_at:
                self._begin(self._operations[begun])
                begun += 1
            if not (states := self._end(ending)):
                possible = tuple({value for value, _ in self._states})
                return Violation(ending, possible, tuple(self._operations[:begun]))
            self._states = states
        return None

    def _begin(self, operation: Operation) -> None:
        bit = ~self._used & (self._used + 1)  # the lowest one that is free
        self._used |= bit
        if operation.outcome == "unknown":
            value = operation.value if operation.value in self._named else _UNNAMED
            self._unknown[operation.expected, value] |= bit
        elif operation.kind == "read" or operation.outcome == "refused":
            self._reads[bit] = operation
        else:
            self._writes[bit] = operation

    def _end(self, ending: Operation) -> set[_State]:
        """The states after all orders of open operations that `ending` is the last of."""
        known = self._writes if ending.kind == "write" and ending.outcome == "done" else self._reads
        bit = next(bit for bit, operation in known.items() if operation is ending)
        after: set[_State] = set()
        # With whether the last write was an unknown one whose value nothing has seen yet.
        left = [(value, self._place_reads(value, placed), False) for value, placed in self._states]
        looked_at = set(left)
        while left:
            value, placed, is_unseen = left.pop()
            if placed & bit:
                after.add((value, placed & ~bit))
                continue
            for following in self._after_one_write(value, placed, is_unseen):
                if following not in looked_at:
                    looked_at.add(following)
                    left.append(following)
            if len(looked_at) > MAX_STATES:
                raise Undecided(f"too many operations on {ending.key} overlap at {ending.ended_at}")
        del known[bit]
        self._used &= ~bit
        return self._forget_placed(self._fewest_unknown(after))

    def _place_reads(self, value: Value, placed: int) -> int:
        """`placed`, with all open reads and refused writes that fit this value."""
        for bit, operation in self._reads.items():
            if operation.value == value if operation.kind == "read" else operation.expected != value:
                placed |= bit
        return placed

    def _after_one_write(self, value: Value, placed: int, is_unseen: bool) -> Iterable[tuple[Value, int, bool]]:
        """The states after each open write that may come next."""
        for bit, operation in self._writes.items():
            if not placed & bit and (operation.expected == value or (operation.expected is ANY and not is_unseen)):
                yield operation.value, self._place_reads(operation.value, placed | bit), False
        for (expected, written), bits in self._unknown.items():
            free = bits & ~placed
            if free and (expected == value or (expected is ANY and not is_unseen)):
                used = placed | (free & -free)
                now = self._place_reads(written, used)
                yield written, now, now == used

    def _fewest_unknown(self, states: set[_State]) -> set[_State]:
        """Without those that have used more unknown writes than another, for the same result."""
        unknown = 0
        for bits in self._unknown.values():
            unknown |= bits
        used: defaultdict[_State, list[int]] = defaultdict(list)
        for value, placed in sorted(states, key=lambda state: (state[1] & unknown).bit_count()):
            mine = placed & unknown
            fewer = used[value, placed & ~unknown]
            if not any(other & mine == other for other in fewer):
                fewer.append(mine)
        return {(value, placed | mine) for (value, placed), several in used.items() for mine in several}

    def _forget_placed(self, states: set[_State]) -> set[_State]:
        """Free the bits of unknown writes that have their place in every state."""
        everywhere = -1
        for _, placed in states:
            everywhere &= placed
        done = 0
        for kind, bits in list(self._unknown.items()):
            if both := bits & everywhere:
                done |= both
                self._unknown[kind] = bits & ~both
                if bits == both:
                    del self._unknown[kind]
        self._used &= ~done
        return {(value, placed & ~done) for value, placed in states}


def _ended_at(operation: Operation) -> float:
    return operation.ended_at
