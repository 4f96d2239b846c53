"""The state of a group in the plainest way: what the answers of its members are compared with."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable
from typing import NamedTuple

from majula.raft.commands import Expire, Put, PutLeased, Renew, decode_command
from majula.raft.messages import Entry
from majula.raft.state import APPLIED, CONFLICT, NO_LEASE, Outcome


class Lease(NamedTuple):
    """index, began_at: the entry of the put or the last renewal, and when it was committed."""

    ttl_s: float
    index: int
    began_at: float


class Model:
    """Every version of every key, and the outcome of every write."""

    def __init__(self, fail: Callable[[str], None]) -> None:
        self._fail = fail
        self.leases: dict[str, Lease] = {}
        self.expired = 0
        self.outcomes: dict[bytes, Outcome] = {}
        self._versions: dict[str, list[tuple[int, bytes | None]]] = {}

    def apply(self, entry: Entry, now: float) -> None:
        command = decode_command(entry.data)
        if command.id in self.outcomes:
            return
        for change in command.changes:
            present, _ = self.get(change.key, entry.index)
            if change.expected not in (None, present):
                self.outcomes[command.id] = Outcome(entry.index, CONFLICT, change.key, present)
                return
            lease = self.leases.get(change.key)
            is_renewed = isinstance(change, Expire) and lease is not None and lease.index != change.renewed
            if is_renewed or (isinstance(change, Renew | Expire) and lease is None):
                self.outcomes[command.id] = Outcome(entry.index, NO_LEASE, change.key, present)
                return
        for change in command.changes:
            lease = self.leases.pop(change.key, None)
            if isinstance(change, Renew):
                self.leases[change.key] = Lease(lease.ttl_s, entry.index, now)
                continue
            if isinstance(change, PutLeased):
                self.leases[change.key] = Lease(change.ttl_ms / 1_000, entry.index, now)
            elif isinstance(change, Expire):
                self.expired += 1
                if now < lease.began_at + lease.ttl_s:
                    self._fail(f"the key {change.key} expires after {now - lease.began_at:.3f} of its {lease.ttl_s} s")
            self._versions.setdefault(change.key, []).append((entry.index, change.value if isinstance(change, Put) else None))
        self.outcomes[command.id] = Outcome(entry.index, APPLIED)

    def get(self, key: str, index: int) -> tuple[int, bytes]:
        """The revision and the value of a key after the entry with this index; 0: there is no such key."""
        versions = self._versions.get(key, [])
        at = bisect_right(versions, index, key=lambda version: version[0])
        revision, value = versions[at - 1] if at else (0, None)
        return (0, b"") if value is None else (revision, value)

    def changes(self, prefix: str, after: int, until: int) -> list[tuple[int, str, bytes | None]]:
        """Revision, key and value of the changes between two entries, in order. The value of a delete is None."""
        found = []
        for key, versions in self._versions.items():
            if key.startswith(prefix):
                first = bisect_right(versions, after, key=lambda version: version[0])
                found += [(revision, key, value) for revision, value in versions[first:] if revision <= until]
        return sorted(found)

    def __len__(self) -> int:
        return sum(versions[-1][1] is not None for versions in self._versions.values())
