"""Keeps retained values from the nodes that `mesh.remote_policy` does not let subscribe to them.

Announcements reach every node, so a value that some node may not read is announced sealed. The nodes of one rule are an audience
(`majula.identity.audience`). This module stands between `RetainedOrder` and the tables `node.retained` and `mesh.retained`:

    key              value
    HERE             `_CAN_OPEN`, and the node's public key as soon as it knows another node
    HERE HERE NODE   the key of that node's audience, sealed for it; only from a node that has sealed a value
    TOPIC            the value as it is, or `_SEALED` and a `_Sealed`

A node before 0.3.0 announces an empty HERE, and cannot open anything. So a value that such a node may read is announced as it is,
and this node has a finding. Topics, their times and removals are never secret.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import islice
from typing import TYPE_CHECKING, Final

import msgspec

from majula import findings
from majula.auth.remote_policy import RemotePolicy, RemoteRule
from majula.messages.base import DECODE_ERRORS
from majula.tables.gathering import Changes
from majula.tables.mesh import split_mesh_key
from majula.topics.retained import REMOVAL, place_of
from majula.topics.retained_order import HERE, Unopened

if TYPE_CHECKING:
    from majula.identity.audience import AudienceCipher

_CAN_OPEN: Final = b"\x01"
_SEALED: Final = b"\xc1"  # no MessagePack begins so
_FOR_NODE: Final = HERE + HERE
_SERIES_BYTES: Final = 8
_MAX_NAMED: Final = 8
# Values that are sealed at a time, in 40 ms. When the first other node comes, all are due at once.
_PORTION: Final = 1_000


class _Sealed(msgspec.Struct, frozen=True, array_like=True):
    """A sealed value."""

    sequence: int
    """The sequence number that, with `node`, gives the value's place in the order."""
    node: str
    series: bytes
    keys: dict[int, bytes]
    """The key of the body, for each audience of the series that may read it."""
    body: bytes


class _AudienceKey(msgspec.Struct, frozen=True, array_like=True):
    """The key of one audience."""

    series: bytes
    """Names the keys that a node has drawn for its rules at one time."""
    audience: int
    """The number of the reader's rule."""
    key: bytes


class _Other:
    """What another node announces for this one."""

    __slots__ = ("here", "key", "sealed_key", "values")

    def __init__(self) -> None:
        self.here: bytes | None = None
        self.sealed_key: bytes | None = None
        self.key: _AudienceKey | None = None
        self.values: dict[str, bytes] = {}  # the sealed ones, by key of `mesh.retained`: they may come before their key

    @property
    def public(self) -> bytes:
        return (self.here or b"").removeprefix(_CAN_OPEN)


_encode = msgspec.msgpack.Encoder().encode
_decode_sealed = msgspec.msgpack.Decoder(_Sealed).decode
_decode_key = msgspec.msgpack.Decoder(_AudienceKey).decode


class RetainedReaders:
    """Seals the values of one node, and opens those of the others.

    Args:
        node_id: this node's id. rules: the rules of its `mesh.remote_policy`.
        random_bytes: a cryptographic source of random bytes.
    """

    def __init__(self, node_id: str, rules: Sequence[RemoteRule], random_bytes: Callable[[int], bytes]) -> None:
        self._node_id = node_id
        self._random_bytes = random_bytes
        self._policy = RemotePolicy(rules)
        self._others: dict[str, _Other] = {}
        self._older: dict[int, set[str]] = {}  # reachable nodes that cannot open, by audience
        self._open_for: set[int] = set()  # their audiences, if a value was left open for them
        self._series = b""  # empty: nothing was sealed by these rules yet
        self._keys: dict[int, bytes] = {}
        self._is_here = self._knows_others = self._is_outdated = False
        self._due: Changes = {}
        self._told: Changes = {}
        self._reread: dict[str, bytes | None] = {}

    def set_rules(self, rules: Sequence[RemoteRule]) -> None:
        """The policy has changed. Further values get new keys; announce the present ones again."""
        self._policy = RemotePolicy(rules)
        if self._series:
            self._told |= {_FOR_NODE + node: None for node in self._others}
        self._series = b""
        self._keys = {}
        self._open_for.clear()
        self._older.clear()
        for node, other in self._others.items():
            self._note_version(node, is_older=other.here == b"")

    def announce(self, changes: Changes) -> Changes:
        """Return these changes of `node.retained` as other nodes get them, and all else that is due.

        Call it again while `has_more`.
        """
        self._due |= changes
        announced: Changes = {}
        max_keys = _PORTION if self._policy.limits_reading else None
        for key in list(islice(self._due, max_keys)):
            value = self._due.pop(key)
            if key == HERE:
                self._is_here = True
                self._tell_here()
            elif value is None or key.startswith(REMOVAL):
                announced[key] = value
            else:
                announced[key] = self._seal(key, value)
        told = self._told
        self._told = {}
        return told | announced

    @property
    def has_more(self) -> bool:
        return bool(self._due)

    def read(self, changes: Mapping[str, bytes | None]) -> tuple[dict[str, bytes | Unopened], list[str]]:
        """Convert these changes of `mesh.retained` to entries and removals for `RetainedOrder`."""
        entries: dict[str, bytes | Unopened] = {}
        removed: list[str] = []
        for mesh_key, value in changes.items():
            node, key = split_mesh_key(mesh_key)
            other = self._others.get(node) or self._others.setdefault(node, _Other())
            other.values.pop(mesh_key, None)
            self._reread.pop(mesh_key, None)
            if key == HERE:
                self._here_changed(node, other, value)
            if key.startswith(_FOR_NODE):
                if key == _FOR_NODE + self._node_id:
                    other.sealed_key = value
                    self._open_key(other)
            elif value is None:
                removed.append(mesh_key)
            elif key != HERE and value.startswith(_SEALED):
                other.values[mesh_key] = value
                entries[mesh_key] = self._open(other, value)
            else:
                entries[mesh_key] = value
            if other.here is None and other.sealed_key is None and not other.values:
                del self._others[node]
        return entries, removed

    def take_reread(self) -> dict[str, bytes | None]:
        """Entries of `mesh.retained` to `read` again, because their key has come."""
        found = self._reread
        self._reread = {}
        return found

    def take_outdated(self) -> bool:
        """Whether to announce all values again, because a node that cannot open them has come or gone."""
        is_outdated = self._is_outdated
        self._is_outdated = False
        return is_outdated and self._policy.limits_reading

    def findings(self) -> Iterator[findings.Finding]:
        nodes = sorted(node for audience in self._open_for for node in self._older.get(audience, ()))
        if nodes:
            yield findings.RETAINED_NOT_SEALED(
                "retained values that mesh.remote_policy keeps from some nodes are readable for all, because these nodes may read"
                f" them and are older than 0.3.0: {', '.join(nodes[:_MAX_NAMED])}"
            )

    def statistics(self) -> dict[str, int]:
        return {"retained_sealed": sum(len(other.values) for other in self._others.values())}

    # --- the values of this node

    @cached_property
    def _cipher(self) -> AudienceCipher:
        # A node without others needs no cryptography: 40 ms and 9 MB.
        from majula.identity.audience import AudienceCipher  # noqa: PLC0415 - see above

        return AudienceCipher(self._random_bytes)

    def _tell_here(self) -> None:
        if self._is_here:
            self._told[HERE] = _CAN_OPEN + self._cipher.public if self._knows_others else _CAN_OPEN

    def _seal(self, topic: str, value: bytes) -> bytes:
        if not self._policy.limits_reading:
            return value
        audiences = self._policy.audiences
        readers = [number for number, rights in enumerate(audiences) if rights.grants.allows("subscribe", topic)]
        if len(readers) == len(audiences):
            return value
        if with_older := self._older.keys() & readers:
            self._open_for |= with_older
            return value
        if not self._series:
            self._series = self._random_bytes(_SERIES_BYTES)
            self._keys = {number: self._cipher.new_key() for number in range(len(audiences))}
            for node, other in self._others.items():
                self._tell_key(node, other)
        keys, body = self._cipher.seal_value({number: self._keys[number] for number in readers}, value)
        return _SEALED + _encode(_Sealed(*place_of(value), self._series, keys, body))

    def _tell_key(self, node: str, other: _Other) -> None:
        """A node that may read nothing gets a key too. By it, it knows that the values are not for it."""
        audience = self._audience_of(node)
        key = _AudienceKey(self._series, audience, self._keys[audience])
        self._told[_FOR_NODE + node] = self._cipher.seal_for(other.public, _encode(key))

    def _audience_of(self, node: str) -> int:
        return self._policy.audiences.index(self._policy.rights(node))

    def _here_changed(self, node: str, other: _Other, here: bytes | None) -> None:
        other.here = here
        if not self._knows_others:
            self._knows_others = True
            self._tell_here()
        self._note_version(node, is_older=here == b"")
        if self._series:
            self._tell_key(node, other)
        self._open_key(other)

    def _note_version(self, node: str, *, is_older: bool) -> None:
        audience = self._audience_of(node)
        nodes = self._older.pop(audience, set())
        had_older = bool(nodes)
        if is_older:
            nodes.add(node)
        else:
            nodes.discard(node)
        if nodes:
            self._older[audience] = nodes
        else:
            self._open_for.discard(audience)
        self._is_outdated |= had_older != bool(nodes)

    # --- the values of others

    def _open_key(self, other: _Other) -> None:
        opened = self._cipher.open_from(other.public, other.sealed_key) if other.sealed_key else None
        if opened is None:
            return  # it was sealed before a restart of either side, and the next one is under way
        try:
            key = _decode_key(opened)
        except DECODE_ERRORS:
            return
        if key != other.key:
            other.key = key
            self._reread |= other.values

    def _open(self, other: _Other, value: bytes) -> bytes | Unopened:
        """Decrypt a sealed value. A malformed one gives empty bytes, which `RetainedOrder` counts."""
        try:
            sealed = _decode_sealed(memoryview(value)[len(_SEALED) :])
        except DECODE_ERRORS:
            return b""
        key = other.key
        if key is None or key.series != sealed.series:
            return Unopened(sealed.sequence, sealed.node, is_refused=False)
        if key.audience not in sealed.keys:
            return Unopened(sealed.sequence, sealed.node, is_refused=True)
        return self._cipher.open_value(key.key, sealed.keys[key.audience], sealed.body) or b""
