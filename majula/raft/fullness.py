"""Whether a group is full. The thresholds are those of a queue in `majula.store.health`."""

from __future__ import annotations

from collections.abc import Iterator
from math import inf
from typing import Final

from majula import findings
from majula.findings import Finding
from majula.raft.state import State
from majula.system.terminal import shell_word

_REFUSAL_SHOWN_S: Final = 3.0  # a group at its limit takes and refuses writes in turns
_LASTING_REFUSAL_SHOWN_S: Final = 120.0  # so that a program that tries once a minute counts
_FULL_SHARE: Final = 0.9


class Fullness:
    """Judges a group by one member's state. Refused writes are entries of the log, so every member sees them."""

    def __init__(self) -> None:
        self._refused_at = -inf

    def refused(self, now: float) -> None:
        """Note that the state has refused a write, because the group is at its limit."""
        self._refused_at = now

    def findings(self, state: State, now: float, *, group: str, limit_bytes: int) -> Iterator[Finding]:
        """A problem if the group has just refused a write, or has no room for a key of its usual size. Before that, a warning."""
        free_bytes = limit_bytes - state.size_bytes
        # A write that is larger than all keys together says nothing about the group.
        would_refuse_again = max(free_bytes, 0) < state.refused_bytes <= state.size_bytes
        has_refused = now < self._refused_at + (_LASTING_REFUSAL_SHOWN_S if would_refuse_again else _REFUSAL_SHOWN_S)
        is_nearly_full = state.size_bytes >= _FULL_SHARE * limit_bytes
        advice = (
            f"with {state.size_bytes:,} of {limit_bytes:,} bytes: delete keys, or run "
            f"`majula raft configure {shell_word(group)} --limit-bytes BYTES` at each member"
        )
        if is_nearly_full and free_bytes * len(state) < state.size_bytes:
            yield findings.RAFT_FULL(f"the group {group} is full, {advice}")
        elif has_refused:
            yield findings.RAFT_FULL(f"the group {group} had no room for a write, {advice}")
        elif is_nearly_full:
            yield findings.RAFT_NEARLY_FULL(f"the group {group} is nearly full, {advice}")
