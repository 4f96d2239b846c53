"""The keys that the mesh's authority has removed, and how nodes pass them on.

The authority signs each removal by itself, and a node's list is the union of all that it has seen. So a list never shrinks, no
clock or order matters, and a restored authority gets its entries back from any member.

Removals travel in the replicated table `removals`, which nodes of former versions pass on unread. The rows of a node:

    listed        digest of its list
    enforced      digest of the list that is on its disk and applied by all its roles: its confirmation
    KEY (hex)     a removal that it offers

One offer of a removal serves the whole mesh. A node begins to offer it if a list differs from its own and nobody else offers
it. It stops if a node with a lower id offers it too. `majula.identity.addresses` and `majula.identity.servers` have further rows
in the table.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Mapping
from typing import Annotated, Final

import msgspec

from majula.datadir import FORMAT, decode_stored
from majula.identity.keys import NodeKeys, verify
from majula.identity.operations import Hex32, NodeId
from majula.messages.base import DECODE_ERRORS, prepare_for_threads
from majula.operations import END

LISTED: Final = "listed"
ENFORCED: Final = "enforced"

REMOVALS: Final = 50_000
"""The authority signs no more: every node keeps them all."""


class Removal(msgspec.Struct, frozen=True):
    """The authority's statement that a key is removed."""

    key: Hex32
    """The public key of the removed node."""
    node: NodeId
    """The id of the removed node."""
    at: int
    """When the node was removed, in seconds since 1970."""
    signature: Annotated[str, msgspec.Meta(pattern=rf"^[0-9a-f]{{128}}{END}")]
    """The authority's signature, in hexadecimal."""


class _RemovalsFile(msgspec.Struct, frozen=True):
    version: int
    authority: Hex32
    removals: tuple[Removal, ...]
    replaced: tuple[Hex32, ...] = ()


def sign_removal(authority: NodeKeys, key: str, node: str, now_wall_s: float) -> Removal:
    """The removal of a key, which is given as hex."""
    at = int(now_wall_s)
    return Removal(key, node, at, authority.sign(_signed(key, node, at)).hex())


def _signed(key: str, node: str, at: int) -> bytes:
    return f"majula removal 1\0{key} {node} {at}".encode()


class RemovalList:
    """The list of one node. entries: the removals by key, in hexadecimal.

    Args:
        authority: the public key of this node's authority.
        data: a former result of `encode`. That of another authority is ignored: the node has changed its mesh.
    Raises:
        ValueError: `data` is damaged.
    """

    def __init__(self, authority: bytes, data: bytes | None = None) -> None:
        self._authority = authority
        self.entries: dict[str, Removal] = {}
        self._replaced: set[str] = set()  # keys whose id belongs to another machine by now
        stored = None if data is None else decode_stored(data, _RemovalsFile)
        if stored is not None and stored.authority == authority.hex():
            self.entries = {removal.key: removal for removal in stored.removals}
            self._replaced = set(stored.replaced)

    def add(self, removal: Removal) -> bool:
        """Keep a removal. False: the authority has not signed it."""
        if self.entries.get(removal.key) == removal:
            return True
        if not verify(self._authority, _signed(removal.key, removal.node, removal.at), bytes.fromhex(removal.signature)):
            return False
        self.entries.setdefault(removal.key, removal)
        return True

    def note_successors(self, reachable: Mapping[str, bytes]) -> None:
        """Release the ids that other machines have taken. reachable: node id -> key."""
        for removal in self.entries.values():
            key = reachable.get(removal.node)
            if key is not None and key.hex() not in self.entries:
                self._replaced.add(removal.key)

    def keys(self) -> frozenset[bytes]:
        return frozenset(map(bytes.fromhex, self.entries))

    def names(self) -> frozenset[str]:
        """The ids that still stand for removed machines."""
        return frozenset(removal.node for removal in self.entries.values() if removal.key not in self._replaced)

    def digest(self) -> bytes:
        """A hash that is equal for lists with the same keys."""
        return hashlib.sha256("".join(sorted(self.entries)).encode()).digest()

    def encode(self) -> bytes:
        """The content of the list's file."""
        content = _RemovalsFile(FORMAT, self._authority.hex(), tuple(self.entries.values()), tuple(sorted(self._replaced)))
        return msgspec.json.format(msgspec.json.encode(content))


class RemovalExchange:
    """The rows of the reachable nodes, and those that follow for this node. What others offer is added to `own`."""

    def __init__(self, node_id: str, own: RemovalList) -> None:
        self._node_id = node_id
        self._own = own
        self.enforced = b""
        """The digest that this node confirms."""
        self._digests: dict[str, dict[str, bytes]] = {LISTED: {}, ENFORCED: {}}  # row -> node -> digest
        self._offered_by: dict[str, set[str]] = {}  # key -> other nodes
        self._offered: set[str] = set()

    def receive(self, changes: Iterable[tuple[str, str, bytes | None]]) -> None:
        """Rows of other nodes have changed: node, row, and its value or None."""
        forgers: set[str] = set()  # a wrong signature is cheap to make and costly to check
        for node, row, value in changes:
            if row in self._digests:
                self._digests[row].pop(node, None)
                if value is not None:
                    self._digests[row][node] = value
                continue
            self._offered_by.get(row, set()).discard(node)
            removal = None if value is None or node in forgers else _decode(value)
            if removal is None or removal.key != row:
                continue
            if self._own.add(removal):
                self._offered_by.setdefault(row, set()).add(node)
            else:
                forgers.add(node)

    def rows(self) -> dict[str, bytes]:
        """Decide what to offer, and return all rows of this node."""
        digest = self._own.digest()
        is_needed = any(other != digest for other in self._digests[LISTED].values())
        for key in self._own.entries:
            others = self._offered_by.get(key)
            if is_needed and not others:
                self._offered.add(key)
            elif others and min(others) < self._node_id:
                self._offered.discard(key)
        offers = {key: msgspec.msgpack.encode(self._own.entries[key]) for key in self._offered}
        return offers | {LISTED: digest, ENFORCED: self.enforced}

    def confirmed(self) -> set[str]:
        """The reachable nodes that enforce this node's list, itself included."""
        digest = self._own.digest()
        return {node for node, its in (self._digests[ENFORCED] | {self._node_id: self.enforced}).items() if its == digest}

    def without_list(self, reachable: Collection[str]) -> set[str]:
        """The reachable nodes that keep no list at all, as former versions."""
        return set(reachable) - self._digests[LISTED].keys()


def _decode(value: bytes) -> Removal | None:
    try:
        return msgspec.msgpack.decode(value, type=Removal)
    except DECODE_ERRORS:
        return None


prepare_for_threads(_RemovalsFile)
