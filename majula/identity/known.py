"""The first key that was seen for each node id, for meshes without an authority and without pins.

It stays until an operator says `forget`. Another key for the same id is a conflict: a second node with that id, a node that has
lost its data directory, or a holder of the token that impersonates the node.
"""

from __future__ import annotations

import hmac
from collections.abc import Mapping
from typing import Final

import msgspec

from majula.datadir import FORMAT, decode_stored
from majula.identity.keys import KEY_BYTES, fingerprint, is_node_id
from majula.messages.base import prepare_for_threads

KNOWN: Final = "known"
"""Table for the links, node id -> key."""
KNOWN_ROUTER: Final = "known.router"
"""Table for the router, node id -> key."""

NODES: Final = 10_000
"""Limit of kept ids, because a holder of the token can invent more. Beyond it an id is new each time it connects."""

FORGOTTEN_S: Final = 120.0
"""How long only a link brings a forgotten key back, and no announcement. Routers keep those of a lost node for a minute."""

ALARM_S: Final = 60.0
_ALARMS: Final = 1_024


class IdentityEvent(msgspec.Struct, frozen=True):
    """An event to emit."""

    name: str
    fields: dict[str, str]


class _KnownKey(msgspec.Struct, frozen=True):
    key: str
    seen: float
    address: str = ""


class _KnownFile(msgspec.Struct, frozen=True, omit_defaults=True):
    version: int
    nodes: dict[str, _KnownKey]
    forgotten: dict[str, float] = {}


class KnownKeys:
    """The known keys of one node. After a change by `seen` or `forget` the caller writes `encode` to disk.

    Args:
        node_id: this node's id. It is never kept for another node.
        data: a former result of `encode`; empty: no keys.
        pins: keys from the configuration. They are not stored and cannot be changed here.
    Raises:
        ValueError: `data` is damaged.
    """

    def __init__(self, node_id: str, data: bytes = b"", *, pins: Mapping[str, bytes] | None = None) -> None:
        self._node_id = node_id
        self._pins = dict(pins or {})
        self._kept: dict[str, _KnownKey] = {}
        self._forgotten: dict[bytes, float] = {}
        self._alarms: dict[tuple[str, bytes], float] = {}
        self.conflicts = self.not_kept = 0
        if data:
            found = decode_stored(data, _KnownFile)
            for name, line in found.nodes.items():
                if not is_node_id(name) or len(bytes.fromhex(line.key)) != KEY_BYTES:
                    raise ValueError(f"{name!r} has no key")
            self._kept = found.nodes
            self._forgotten = {bytes.fromhex(key): until for key, until in found.forgotten.items()}

    def forgotten(self) -> dict[bytes, float]:
        """Forgotten key -> until when announcements must not bring it back, seconds since 1970."""
        return dict(self._forgotten)

    def entries(self) -> dict[str, bytes]:
        """The kept and the pinned keys, by node id."""
        return {name: bytes.fromhex(line.key) for name, line in self._kept.items()} | self._pins

    def __len__(self) -> int:
        # A thread calls this while keys are added, so it must not iterate over `_kept`.
        return len(self._kept) + sum(1 for name in self._pins if name not in self._kept)

    def get(self, node_id: str) -> bytes | None:
        """The key of this id; None: it is unknown."""
        pin = self._pins.get(node_id)
        if pin is not None:
            return pin
        line = self._kept.get(node_id)
        return None if line is None else bytes.fromhex(line.key)

    def is_kept(self, node_id: str) -> bool:
        """Whether a key was seen and kept for this id."""
        return node_id in self._kept

    def seen(self, node_id: str, key: bytes, address: str, now_wall_s: float) -> IdentityEvent | None:
        """A node has authenticated with the token and this key. Returns the event to emit; None: nothing has changed."""
        if not is_node_id(node_id) or len(key) != KEY_BYTES or node_id == self._node_id:
            return None
        known = self.get(node_id)
        if known is None:
            if len(self._kept) >= NODES:
                self.not_kept += 1
                return None
            self._kept[node_id] = _KnownKey(key.hex(), now_wall_s, address[:261])
            return IdentityEvent("node.key_seen", {"node": node_id, "address": address, "key": fingerprint(key)})
        if hmac.compare_digest(known, key):
            return None
        self.conflicts += 1
        return self._alarm(node_id, known, key, address, now_wall_s)

    def forget(self, node_id: str, now_wall_s: float) -> IdentityEvent | None:
        """Forget the key of this id. Returns the event to emit; None: no key was kept."""
        line = self._kept.pop(node_id, None)
        if line is None:
            return None
        self._forgotten = {key: until for key, until in self._forgotten.items() if until > now_wall_s}
        self._forgotten[bytes.fromhex(line.key)] = now_wall_s + FORGOTTEN_S
        for which in [which for which in self._alarms if which[0] == node_id]:
            del self._alarms[which]
        return IdentityEvent("node.key_forgotten", {"node": node_id, "key": fingerprint(bytes.fromhex(line.key))})

    def encode(self) -> bytes:
        """The content of the file of known keys."""
        forgotten = {key.hex(): until for key, until in self._forgotten.items()}
        return msgspec.json.format(msgspec.json.encode(_KnownFile(FORMAT, self._kept, forgotten)))

    def statistics(self) -> dict[str, int]:
        return {"known": len(self._kept), "key_conflicts": self.conflicts, "keys_untaken": self.not_kept}

    def _alarm(self, node_id: str, known: bytes, key: bytes, address: str, now_wall_s: float) -> IdentityEvent | None:
        """The conflict as an event, once a minute for each id and key, because a refused node returns every second."""
        which = (node_id, key)
        if abs(now_wall_s - self._alarms.get(which, 0.0)) < ALARM_S:
            return None
        self._alarms.pop(which, None)
        if len(self._alarms) >= _ALARMS:
            del self._alarms[next(iter(self._alarms))]
        self._alarms[which] = now_wall_s
        fields = {"node": node_id, "address": address, "key": fingerprint(key), "known_key": fingerprint(known)}
        return IdentityEvent("node.key_changed", fields)


prepare_for_threads(_KnownFile)
