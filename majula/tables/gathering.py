"""Merges the local parts of all gateways into one table, and passes acknowledgements back.

*Start.* A control actor starts without any state. It holds the local part of each gateway (an *owner*) and publishes the
merged table once it has heard all running owners. Until then the gateways use their copies of the last table. An owner that
does not answer is held up or hung. If its supervisor ends it, it no longer counts. `GATHER_S` is longer than that takes, so it is
only reached if supervision itself fails, and then a table without the silent owner is better than none.

*End of an owner.* Its entries are removed at once. Its clients have lost their connections, so nothing that it published
still holds, and calls or queue-group messages would go nowhere. Its next start publishes new entries.

*Acknowledgements.* Version v of a local part is contained in version w of the merged table. Once all holders of the merged
table have acknowledged w, the owner is told that v is acknowledged. The pairs (v, w) are kept for each owner.

*Other nodes.* The merged local parts also form the table `node.X`. The router carries it to the other nodes, and brings what
they have as the table `mesh.X`, the *remote part*. The remote part is merged like one more local part, with three
differences:

- If the router stops, its entries stay. They remain in use, like any table whose publisher is away.
- A local part is acknowledged when all gateways here have acknowledged the merged table, and the router has acknowledged
  `node.X`. The router does so once every node that it can reach has acknowledged.
- If somebody waits for an acknowledgement, `node.X` gets a new version even without changes. The router's last
  acknowledgement does not cover nodes that have joined since.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Mapping
from math import inf
from typing import Protocol

from majula.hangs import MAX_EXCUSED_S
from majula.messages.base import Address, Message, Role
from majula.messages.tables import Delta, Snapshot
from majula.tables.effects import Effect, Send
from majula.tables.holder import TableHolder
from majula.tables.publisher import TablePublisher

GATHER_S = 5.0 + MAX_EXCUSED_S
# Pairs of one owner that wait. One more replaces the last, which is then acknowledged with the newer version.
RELAYED = 1_024

Changes = dict[str, bytes | None]
"""Keys of the merged table with their new values; None: removed. Keys whose value has not changed may be among them."""


class Merge(Protocol):
    """Merges local parts into one table. Pure; the result does not depend on the order of the owners."""

    def apply(self, owner: Role, entries: Mapping[str, bytes], removed: Iterable[str]) -> Changes:
        """Entries of the owner's local part have changed, others were removed."""

    def owner_lost(self, owner: Role) -> Changes:
        """The owner is gone, and with it all entries of its local part."""


class MeshMerge(Merge, Protocol):
    """Merges local parts and the remote part into a table for the gateways here, and the local parts alone into one for other
    nodes."""

    def for_mesh(self, key: str) -> bytes | None:
        """The value of a key in `node.X`, made from the local parts; None: no local part has it. Called for every key of the
        `Changes` that `apply` and `owner_lost` return."""

    def apply_mesh(self, entries: Mapping[str, bytes], removed: Iterable[str]) -> Changes:
        """Entries of `mesh.X` have changed (keys as in `mesh.mesh_key`), others were removed. Other nodes may send anything, so
        check them."""


class OwnedValues[V](dict[str, dict[str, V]]):
    """Key -> owner -> value: the local parts of all owners, as a `Merge` keeps them. The newest value of a key comes last."""

    def put(self, key: str, owner: str, value: V) -> None:
        owners = self.setdefault(key, {})
        owners.pop(owner, None)
        owners[owner] = value

    def drop(self, key: str, owner: str) -> bool:
        """Remove an owner's value. False: there was none."""
        owners = self.get(key)
        if owners is None or owner not in owners:
            return False
        del owners[owner]
        if not owners:
            del self[key]
        return True

    def drop_owner(self, owner: str) -> list[str]:
        """Remove all values of an owner. Returns their keys."""
        return [key for key in [key for key, owners in self.items() if owner in owners] if self.drop(key, owner)]


class RemotePart:
    """Connects a gathered table with those of other nodes, through the router.

    Args:
        publisher: publishes `node.X`; closed until all owners were heard.
        table: `mesh.X`.
        merge: the same as that of the gathered table.
        is_awaited: wait for `mesh.X` before the merged table opens. Not after the first start of the publisher: then nobody
            holds an earlier table from which entries could vanish, and a router that has just started may have nothing to
            send for long.
    """

    __slots__ = ("epoch", "is_awaited", "merge", "mesh", "publisher", "table")

    def __init__(self, publisher: TablePublisher, *, table: str, merge: MeshMerge, is_awaited: bool) -> None:
        self.publisher = publisher
        self.table = table
        self.merge = merge
        self.is_awaited = is_awaited
        self.mesh = _Owner(table, None)
        self.epoch = 0  # of the router that sent the copy


class _Owner:
    """The owner of one local part.

    `relayed`: versions that belong together: of its local part, of the merged table, and of `node.X`.
    """

    __slots__ = ("address", "complete_version", "holder", "relayed")

    def __init__(self, table: str, address: Address | None) -> None:
        self.address = address
        self.holder = TableHolder(table, is_relay=True)
        self.complete_version = -1
        self.relayed: deque[tuple[int, int, int]] = deque()


class GatheredTable:
    """The local parts `table` of all owners, merged into the table of `publisher`.

    Args:
        table: name of the local parts.
        publisher: publishes the merged table; closed until all owners were heard.
        merge: makes the merged table.
        gather_s: seconds after `begin` at which the table opens without the owners that are still silent.
        remote: connects it with other nodes.
    """

    def __init__(
        self, table: str, *, publisher: TablePublisher, merge: Merge, gather_s: float = GATHER_S, remote: RemotePart | None = None
    ) -> None:
        self.table = table
        self.publisher = publisher
        self._merge = merge
        self._gather_s = gather_s
        self.remote = remote
        self._owners: dict[Role, _Owner] = {}
        self._is_begun = False
        self._open_at = inf

    def begin(self, now: float) -> list[Effect]:
        """All running owners are known now. Open the table once each of them was heard."""
        if not self._is_begun:
            self._is_begun = True
            self._open_at = now + self._gather_s
        return self._settle(now)

    def owner_here(self, owner: Role, address: Address, now: float) -> list[Effect]:
        entry = self._owners[owner] = _Owner(self.table, address)
        return self._to(entry, entry.holder.publisher_here(now))

    def owner_gone(self, owner: Role, now: float) -> list[Effect]:
        if self._owners.pop(owner, None) is None:
            return []
        self._publish(self._merge.owner_lost(owner), now, of_node=True)
        return self._settle(now)

    def router_here(self, address: Address, now: float) -> list[Effect]:
        """The router runs at `address`. Ask it for `mesh.X`."""
        if self.remote is None:
            return []
        mesh = self.remote.mesh
        mesh.address = address
        return self._to(mesh, mesh.holder.publisher_here(now))

    def router_gone(self, now: float) -> list[Effect]:
        """The router is away. The remote part stays until the next router replaces it."""
        if self.remote is None:
            return []
        mesh = self.remote.mesh
        mesh.address = None
        mesh.holder.publisher_gone()
        mesh.relayed.clear()
        return self._settle(now)

    def receive_mesh(self, message: Snapshot | Delta, now: float) -> list[Effect]:
        """A message about `mesh.X` from the present router."""
        remote = self.remote
        assert remote is not None
        difference, answers = remote.mesh.holder.receive(message, now)
        effects = self._to(remote.mesh, answers)
        if remote.epoch != remote.mesh.holder.epoch:  # another start of the router wants its own versions acknowledged
            remote.epoch = remote.mesh.holder.epoch
            remote.mesh.complete_version = -1
            remote.mesh.relayed.clear()
        if difference is not None:
            self._publish(remote.merge.apply_mesh(difference.entries, difference.removed), now, of_node=False)
        self._relay(remote.mesh, -1)
        if message.is_urgent:
            effects += self.publisher.expedite(now)
        return effects + self._settle(now)

    def receive(self, owner: Role, message: Snapshot | Delta, now: float) -> list[Effect]:
        """A message about an owner's local part."""
        entry = self._owners.get(owner)
        if entry is None:
            return []
        difference, answers = entry.holder.receive(message, now)
        effects = self._to(entry, answers)
        if difference is not None:
            self._publish(self._merge.apply(owner, difference.entries, difference.removed), now, of_node=True)
            effects.append(difference.reported(self.table, owner))
        node = self.remote.publisher if self.remote is not None else None
        if node is not None and message.is_urgent and entry.holder.complete_version != entry.complete_version:
            node.advance()
        self._relay(entry, node.version if node is not None else -1)
        if message.is_urgent:
            effects += self.publisher.expedite(now)
            if node is not None:
                effects += node.expedite(now)
        return effects + self._settle(now)

    def change(self, changes: Changes, now: float) -> list[Effect]:
        """The merge has changed entries of this node for another reason than an owner's message. They are sent at once."""
        self._publish(changes, now, of_node=True)
        effects = self.publisher.flush(now)
        if self.remote is not None:
            effects += self.remote.publisher.flush(now)
        return effects

    def settle(self, now: float) -> list[Effect]:
        """A holder of a published table has acknowledged something, or is gone."""
        return self._settle(now)

    def next_deadline(self) -> float:
        asks = min((entry.holder.next_deadline() for entry in self._all()), default=inf)
        return min(asks, self._open_at)

    def timer(self, now: float) -> list[Effect]:
        effects: list[Effect] = []
        for entry in self._all():
            effects += self._to(entry, entry.holder.timer(now))
        return effects + self._settle(now)

    # --- inside

    def _is_heard(self) -> bool:
        """The copies of all running owners are complete."""
        remote = self.remote
        # A router that is down is awaited too. A table without the other nodes would cut them off although their links work.
        if remote is not None and remote.is_awaited and not remote.mesh.holder.is_current:
            return False
        return all(entry.holder.is_current for entry in self._owners.values())

    def _all(self) -> list[_Owner]:
        return [*self._owners.values(), self.remote.mesh] if self.remote is not None else [*self._owners.values()]

    @staticmethod
    def _to(entry: _Owner, messages: list[Message]) -> list[Effect]:
        return [Send(to=entry.address, message=message) for message in messages] if entry.address is not None else []

    def _publish(self, changes: Changes, now: float, *, of_node: bool) -> None:
        self.publisher.apply(changes, now)
        if of_node and self.remote is not None:
            remote = self.remote
            remote.publisher.apply({key: remote.merge.for_mesh(key) for key in changes}, now)

    def _relay(self, entry: _Owner, node_version: int) -> None:
        """What has arrived from this owner is contained in the present versions of the published tables."""
        if entry.holder.complete_version == entry.complete_version:
            return
        entry.complete_version = entry.holder.complete_version
        if len(entry.relayed) >= RELAYED:
            entry.relayed.pop()
        entry.relayed.append((entry.complete_version, self.publisher.version, node_version))

    def _settle(self, now: float) -> list[Effect]:
        effects: list[Effect] = []
        if self._is_begun and not self.publisher.is_open and (now >= self._open_at or self._is_heard()):
            self._open_at = inf
            effects += self.publisher.open(now)
            if self.remote is not None:
                effects += self.remote.publisher.open(now)
        entries = self._all()
        if not any(entry.relayed for entry in entries):
            return effects
        level = self.publisher.acknowledged_version()
        node_level = self.remote.publisher.acknowledged_version() if self.remote is not None else -1
        for entry in entries:
            version = -1
            while entry.relayed and entry.relayed[0][1] <= level and entry.relayed[0][2] <= node_level:
                version = entry.relayed.popleft()[0]
            if version >= 0:
                effects += self._to(entry, entry.holder.set_acknowledged(version))
        return effects
