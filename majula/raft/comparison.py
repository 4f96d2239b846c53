"""Members compare the hashes of their states, so that one with other keys or values does not serve them.

Each voter tells the others two of its hashes now and then: the present one, which others have too while the group is quiet, and
that of the last checkpoint, which they remember while it is busy.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

CHECKPOINT: Final = 1_024
"""Revisions that are a multiple of this are checkpoints."""

INTERVAL_S: Final = 3.0
_CHECKPOINTS_KEPT: Final = 64

Hash = tuple[int, int]
"""A revision, and the hash of the state at it."""


class Comparison:
    """What one member knows of the hashes of the others."""

    def __init__(self) -> None:
        self._checkpoints: dict[int, int] = {}
        self._differences: dict[str, int] = {}
        """How many comparisons in a row have differed, by node."""

    def checkpoint(self, revision: int, hash: int) -> None:
        """The state has reached a checkpoint."""
        self._checkpoints[revision] = hash
        if len(self._checkpoints) > _CHECKPOINTS_KEPT:
            del self._checkpoints[next(iter(self._checkpoints))]

    def to_tell(self, present: Hash) -> tuple[Hash, ...]:
        """The hashes for the others, the newest first."""
        return (present, *list(self._checkpoints.items())[-1:])

    def compare(self, node: str, told: tuple[Hash, ...], present: Hash) -> None:
        """A voter has told its hashes. Without a common revision the last result stays."""
        own = self._checkpoints | dict([present])
        for revision, hash in told:
            if revision in own:
                self._differences[node] = 0 if own[revision] == hash else self._differences.get(node, 0) + 1
                return

    def differing(self, voters: Collection[str]) -> list[str]:
        """The voters whose state is another than this one."""
        return sorted(node for node in voters if self._differences.get(node))

    def is_outvoted(self, me: str, leader: str, voters: Collection[str], *, was_outvoted: bool = False) -> bool:
        """Whether this member's state is the wrong one. A majority decides; without one, the leader; else it stays as it was."""
        differing = self.differing(voters)
        equal = sum(1 for node in voters if node == me or self._differences.get(node) == 0)
        # The leader may be the wrong one. Between two of its hashes, each other voter has told its own.
        leader_insists = leader in differing and self._differences[leader] > 1
        is_suspect = leader_insists or (was_outvoted and self._differences.get(leader) != 0)
        return 2 * len(differing) > len(voters) or (is_suspect and 2 * equal <= len(voters))
