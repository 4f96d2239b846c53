"""Makes the table `candidate_nodes`, from which the router chooses the links for elections (`majula.routing.partners`).

It has an entry for each plain group in which this node has a candidate, and one for each Raft group that backs candidates of this
node. So a thousand locks make one entry. A node counts when it has had such a candidate for `SETTLED_S` without a gap, so a short
lock changes nothing.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Iterable, Mapping
from math import inf
from typing import Final

import msgspec

from majula.auth.remote_policy import RemotePolicy
from majula.election.rows import Row, encode
from majula.routing.partners import CandidateNodes
from majula.tables.gathering import Changes

# Making a link takes about as long, so it would not serve a shorter candidacy.
SETTLED_S: Final = 3.0

_PLAIN = "plain\n"
_BACKED = "backed\n"

_decode_voters = msgspec.msgpack.Decoder(tuple[str, ...]).decode


class CandidateNodesTable:
    """Follows the rows that the policy admits. After each event, call `take_changes`."""

    def __init__(self, node_id: str, policy: RemotePolicy) -> None:
        self._node_id = node_id
        self._policy = policy
        self._rows: Counter[tuple[str, str]] = Counter()  # by entry and node
        self._arrived: set[tuple[str, str]] = set()
        self._settles_at: OrderedDict[tuple[str, str], float] = OrderedDict()
        self._settled: dict[str, set[str]] = {}
        self._voters: dict[str, tuple[str, ...]] = {}
        self._changed: set[str] = set()
        self._published: set[str] = set()

    def row_changed(self, group: str, node: str, old: Row | None, new: Row | None) -> None:
        """A candidate has joined, changed or left."""
        if new is not None:
            self._add(_key(group, new), node)
        if old is not None:
            self._remove(_key(group, old), node)

    def voters_changed(self, entries: Mapping[str, bytes], removed: Iterable[str]) -> None:
        """The table `voters` of the RPC broker has changed."""
        for group in removed:
            self._voters.pop(group, None)
            self._changed.add(_BACKED + group)
        for group, value in entries.items():
            self._voters[group] = _decode_voters(value)
            self._changed.add(_BACKED + group)

    def set_policy(self, policy: RemotePolicy) -> None:
        self._policy = policy
        self._changed.update(_BACKED + group for group in self._voters)

    def next_deadline(self) -> float:
        return next(iter(self._settles_at.values()), inf)

    def take_changes(self, now: float) -> Changes:
        """The entries that may have changed since the last call."""
        while self._arrived:
            self._settles_at[self._arrived.pop()] = now + SETTLED_S
        while self.next_deadline() <= now:
            (key, node), _ = self._settles_at.popitem(last=False)
            self._settled.setdefault(key, set()).add(node)
            self._changed.add(key)
        changes: Changes = {}
        while self._changed:
            key = self._changed.pop()
            if self._node_id in self._settled.get(key, ()):
                self._published.add(key)
                changes[key] = encode(CandidateNodes(tuple(sorted(self._settled[key])), self._admitted_voters(key)))
            elif key in self._published:
                self._published.remove(key)
                changes[key] = None
        return changes

    def _add(self, key: str, node: str) -> None:
        if (key, node) not in self._rows:
            self._arrived.add((key, node))
        self._rows[key, node] += 1

    def _remove(self, key: str, node: str) -> None:
        self._rows[key, node] -= 1
        if self._rows[key, node]:
            return
        del self._rows[key, node]
        self._arrived.discard((key, node))
        self._settles_at.pop((key, node), None)
        if node in self._settled.get(key, ()):
            self._settled[key].remove(node)
            self._changed.add(key)
            if not self._settled[key]:
                del self._settled[key]

    def _admitted_voters(self, key: str) -> tuple[str, ...]:
        if not key.startswith(_BACKED):
            return ()
        group = key.removeprefix(_BACKED)
        return tuple(node for node in self._voters.get(group, ()) if not self._policy.rights(node).grants.denial("raft", group))


def _key(group: str, row: Row) -> str:
    return _BACKED + row.backed_by if row.backed_by else _PLAIN + group
