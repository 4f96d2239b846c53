"""Nothing confirmed is lost, and no two duties overlap.

A restore may lose what was confirmed after its backup and before itself, of the restored feature alone.
"""

from __future__ import annotations

from collections import defaultdict
from itertools import pairwise

from tests.netns.long_run.records import Broken, Confirmed, Duty, Found

FEATURES = ("raft", "store", "delayed", "files", "messages")


class Ledger:
    """confirmed: by feature, each item with its position."""

    def __init__(self) -> None:
        self.confirmed: defaultdict[str, dict[str, float]] = defaultdict(dict)
        self.duties: list[Duty] = []
        self._found: defaultdict[str, set[str]] = defaultdict(set)
        self._rolled_back: defaultdict[str, list[tuple[float, float]]] = defaultdict(list)
        self._broken: list[str] = []

    def add(self, record: Confirmed | Found | Duty | Broken) -> None:
        match record:
            case Confirmed():
                self.confirmed[record.feature][record.item] = record.position
            case Found():
                self._found[record.feature].add(record.item)
            case Duty():
                self.duties.append(record)
            case Broken():
                self._broken.append(record.what)

    def restored(self, feature: str, backup: float, restore: float) -> None:
        """Items between these two positions may be gone."""
        self._rolled_back[feature].append((backup, restore))

    def missing(self, feature: str) -> list[str]:
        return [item for item in self.confirmed[feature] if item not in self._found[feature]]

    def lost(self, feature: str) -> list[str]:
        """The missing items that no restore explains."""
        positions, spans = self.confirmed[feature], self._rolled_back[feature]
        return [item for item in self.missing(feature) if not any(first < positions[item] < last for first, last in spans)]

    def violations(self) -> list[str]:
        losses = {feature: self.lost(feature) for feature in FEATURES}
        found = self._broken + [f"{name}: {len(lost)} confirmed are lost: {lost[:5]}" for name, lost in losses.items() if lost]
        held = sorted((duty for duty in self.duties if duty.began_at < duty.ended_at), key=lambda duty: duty.token)
        return found + [f"election: {old} is not before {new}" for old, new in pairwise(held) if old.ended_at >= new.began_at]
