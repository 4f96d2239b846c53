"""The entries of a table, ordered by their last change.

Each change gets the next version and moves its key to the end of the log. A holder at version n therefore lacks exactly the
entries behind n. Each key is there once, with its newest value, however often it has changed. So a slow holder costs one
number, not a queue of deltas.

A removed key stays as a tombstone, so that holders learn of the removal. The newest 4,096 tombstones are kept. A holder behind
the newest tombstone that was dropped (`floor`) needs a snapshot.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import OrderedDict
from collections.abc import Iterator


class ChangeLog:
    """The entries, versions and tombstones of one table.

    Args:
        tombstones: how many removed keys are remembered at most.
    """

    def __init__(self, *, tombstones: int = 4_096) -> None:
        self.version = 0
        self.floor = 0
        self._entries: dict[str, tuple[int, bytes]] = {}
        self._removed: OrderedDict[str, int] = OrderedDict()  # in the order of removal
        self._versions: list[int] = []  # ascending; with `_keys` the order of changes; superseded pairs stay until `_compact`
        self._keys: list[str] = []
        self._tombstones = tombstones
        self._bytes = 0

    def put(self, key: str, value: bytes) -> bool:
        """Set a key. False: it had this value already, so nothing changed."""
        old = self._entries.get(key)
        if old is not None:
            if old[1] == value:
                return False
            self._bytes -= len(old[1])
        else:
            self._removed.pop(key, None)
            self._bytes += len(key)
        self._bytes += len(value)
        self._entries[key] = (self._next(key), value)
        return True

    def remove(self, key: str) -> bool:
        """Remove a key. False: it was not there."""
        old = self._entries.pop(key, None)
        if old is None:
            return False
        self._bytes -= len(key) + len(old[1])
        self._removed[key] = self._next(key)
        while len(self._removed) > self._tombstones:
            _, self.floor = self._removed.popitem(last=False)
        return True

    def skip_to(self, version: int) -> None:
        """Continue from a higher version. A copy of a table with an unknown history does this."""
        if version < self.version:
            raise ValueError(f"version {version} is behind {self.version}")
        self.version = version

    def get(self, key: str) -> bytes | None:
        found = self._entries.get(key)
        return None if found is None else found[1]

    def items(self) -> Iterator[tuple[str, bytes]]:
        for key, (_, value) in self._entries.items():
            yield key, value

    def __len__(self) -> int:
        return len(self._entries)

    @property
    def size_bytes(self) -> int:
        """Characters of all keys and bytes of all values."""
        return self._bytes

    def statistics(self) -> dict[str, int]:
        """Sizes of what is kept; `changes` includes superseded ones."""
        return {"entries": len(self._entries), "tombstones": len(self._removed), "changes": len(self._versions)}

    def after(self, version: int) -> Iterator[tuple[int, str, bytes | None]]:
        """The changes after `version`, oldest first, as (version, key, value). The value None is a removal. Changing the log
        invalidates the iterator."""
        entries = self._entries
        removed = self._removed
        keys = self._keys
        versions = self._versions
        for at in range(bisect_right(versions, version), len(versions)):
            key = keys[at]
            changed = versions[at]
            entry = entries.get(key)
            if entry is not None:
                if entry[0] == changed:
                    yield changed, key, entry[1]
            elif removed.get(key) == changed:
                yield changed, key, None

    def _next(self, key: str) -> int:
        self.version += 1
        self._versions.append(self.version)
        self._keys.append(key)
        if len(self._versions) > 2 * (len(self._entries) + len(self._removed)) + 64:
            self._compact()
        return self.version

    def _compact(self) -> None:
        # The current change is in the lists but not in the dicts yet. It is the last pair and stays.
        live = [(changed, key) for changed, key, _ in self.after(0) if changed != self.version]
        live.append((self._versions[-1], self._keys[-1]))
        self._versions = [changed for changed, _ in live]
        self._keys = [key for _, key in live]
