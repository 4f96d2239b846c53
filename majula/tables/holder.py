"""One copy of a table.

The holder asks the publisher for the table when the publisher appears, and again after a gap. While the publisher is away, the
copy stays as it is and remains in use. The parts of a snapshot are collected and replace the copy all at once; the reported
change is the difference to the old copy.
"""

from __future__ import annotations

from collections.abc import Mapping
from math import inf

from majula.messages.base import Message, Role
from majula.messages.tables import Acknowledgement, Ask, Delta, Snapshot
from majula.tables.effects import Changed

# An answer takes well under a millisecond. Without one, the holder asks again after 0.5 s, then after twice the time and so on,
# so that holders which all lost their publisher do not overload the next one.
ASK_S = 0.5
MAX_ASK_S = 8.0


class Difference:
    """What a message changed: `entries` that are new or have another value, and `removed` keys."""

    __slots__ = ("entries", "is_snapshot", "removed")

    def __init__(self, entries: dict[str, bytes], removed: list[str], *, is_snapshot: bool) -> None:
        self.entries = entries
        self.removed = removed
        self.is_snapshot = is_snapshot

    def reported(self, table: str, owner: Role) -> Changed:
        """This difference as the `Changed` effect for the actor."""
        return Changed(table=table, owner=owner, entries=self.entries, removed=tuple(self.removed), is_snapshot=self.is_snapshot)


class TableHolder:
    """A copy of one publisher's table. The methods return messages for the publisher.

    Args:
        table: its name.
        is_relay: another table is made from this copy, so a version is acknowledged only when `set_acknowledged` says so.
    """

    def __init__(self, table: str, *, is_relay: bool = False) -> None:
        self.table = table
        self.epoch = 0
        self.version = 0
        self.complete_version = -1
        """The newest version at which this copy was equal to the publisher's table; -1: not yet in this epoch."""
        self._is_relay = is_relay
        self._acknowledged = -1
        self._entries: dict[str, bytes] = {}
        self._is_present = False
        self._is_current = False
        self._staged: dict[str, bytes] | None = None
        self._staged_epoch = self._staged_version = self._staged_began = 0
        self._ask_at = inf
        self._ask_s = ASK_S

    @property
    def entries(self) -> Mapping[str, bytes]:
        return self._entries

    @property
    def is_current(self) -> bool:
        """The copy has been complete at least once since the present publisher started."""
        return self._is_current

    def publisher_here(self, now: float) -> list[Message]:
        """A publisher has appeared, for the first time or after `publisher_gone`."""
        self._is_present = True
        self._is_current = False
        self._ask_s = ASK_S
        return self._ask(now)

    def publisher_gone(self) -> None:
        """The publisher is gone. The copy stays."""
        self._is_present = self._is_current = False
        self._staged = None
        self._ask_at = inf

    def receive(self, message: Snapshot | Delta, now: float) -> tuple[Difference | None, list[Message]]:
        """Apply a message of the present publisher. Returns what it changed, and the answers."""
        if isinstance(message, Snapshot):
            return self._snapshot(message, now)
        return self._delta(message, now)

    def set_acknowledged(self, version: int) -> list[Message]:
        """Record, at a relay, that all holders of what was made from this copy at `version` have acknowledged it."""
        if version <= self._acknowledged:
            return []
        self._acknowledged = version
        return [self._confirmed()] if self._is_present else []

    def next_deadline(self) -> float:
        return self._ask_at

    def timer(self, now: float) -> list[Message]:
        return self._ask(now) if now >= self._ask_at else []

    # --- inside

    def _ask(self, now: float) -> list[Message]:
        self._staged = None
        self._ask_at = now + self._ask_s
        self._ask_s = min(2 * self._ask_s, MAX_ASK_S)
        return [Ask(self.table, self.epoch, self.version)]

    def _gap(self, now: float) -> tuple[None, list[Message]]:
        """Something is missing. All messages after a lost one show the same gap, so one request is enough."""
        return None, self._ask(now) if self._ask_at == inf or self._staged is not None else []

    def _snapshot(self, message: Snapshot, now: float) -> tuple[Difference | None, list[Message]]:
        if message.base == 0:
            self._staged = {}
            self._staged_epoch = message.epoch
            self._staged_version = 0
            self._staged_began = message.began
        staged = self._staged
        is_other = message.epoch != self._staged_epoch or message.began != self._staged_began
        if staged is None or is_other or message.base > self._staged_version:
            return self._gap(now)
        if message.version < self._staged_version:
            return None, [self._received()]
        staged.update(message.entries)
        for key in message.removed:
            staged.pop(key, None)
        self._staged_version = message.version
        if not message.is_last:
            self._ask_at = now + self._ask_s  # the next part is due
            return None, [self._received()]
        self._staged = None
        if message.epoch == self.epoch and message.version < self.version:
            return None, [self._confirmed()]  # a late answer to an earlier request
        if message.epoch != self.epoch:
            self.complete_version = self._acknowledged = -1
        old = self._entries
        self._entries = staged
        self.epoch = message.epoch
        changed = {key: value for key, value in staged.items() if old.get(key) != value}
        removed = [key for key in old if key not in staged]
        return Difference(changed, removed, is_snapshot=True), self._applied(message)

    def _delta(self, message: Delta, now: float) -> tuple[Difference | None, list[Message]]:
        # In epoch 0 the copy never had a publisher; `complete_version` tells it from a table that was received.
        if message.epoch != self.epoch or self.complete_version < 0 or message.base > self.version:
            return self._gap(now)
        if message.version < self.version:
            return None, [self._confirmed()]
        if self._staged is not None:
            self._staged = None
        changed = {key: value for key, value in message.entries.items() if self._entries.get(key) != value}
        removed = [key for key in message.removed if key in self._entries]
        self._entries.update(changed)
        for key in removed:
            del self._entries[key]
        answer = self._applied(message)
        return (Difference(changed, removed, is_snapshot=False) if changed or removed else None), answer

    def _applied(self, message: Snapshot | Delta) -> list[Message]:
        self.version = message.version
        self._ask_at = inf
        self._ask_s = ASK_S
        if message.is_last:
            self._is_current = True
            self.complete_version = message.version
            if not self._is_relay:
                self._acknowledged = message.version
        return [self._confirmed()]

    def _received(self) -> Acknowledgement:
        acknowledged = self._acknowledged if self._staged_epoch == self.epoch else -1
        return Acknowledgement(self.table, self._staged_epoch, self._staged_version, acknowledged)

    def _confirmed(self) -> Acknowledgement:
        return Acknowledgement(self.table, self.epoch, self.version, self._acknowledged)
