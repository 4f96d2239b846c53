"""The *partners* of this node: the nodes to which it links beforehand, so that no duty depends on the public node.

The election actor publishes the table `candidate_nodes`. Each entry lists nodes that must stay connected, and all of them choose
by the same rule. The rule ignores who is on duty and who leads, so a change of either needs no new link.

*Candidates* stand in two rings, each ordered by a hash of the node ids. A node links to two nodes on either side in the first
ring, and to one on either side in the second. The first ring stays connected after the loss of any three nodes. The second keeps
paths within the hop limit. A node that joins or leaves changes only the links around it. Both ends want each link, so one of them
may be of a version that knows no partners.

*Voters* of the backing Raft group each get links from at most `LINKS_TO_VOTER` candidates. If there are more candidates, they
also form the rings, and reach the voters through each other.

Metered nodes and the public node take no part.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from functools import partial
from hashlib import blake2b
from heapq import nsmallest
from itertools import zip_longest
from typing import Final

import msgspec

CANDIDATE_NODES: Final = "candidate_nodes"

# Half of the default `max_links`, so that a voter still gets links for traffic.
LINKS_TO_VOTER: Final = 8
# The ring and the distance in it, the most important first: `max_links` may cut the list.
_STEPS: Final = (("first", 1), ("first", -1), ("second", 1), ("second", -1), ("first", 2), ("first", -2))


class CandidateNodes(msgspec.Struct, frozen=True, array_like=True):
    """The value of the table: the nodes with candidates in one plain group, or in all groups that one Raft group backs."""

    nodes: tuple[str, ...]
    voters: tuple[str, ...] = ()
    """The other nodes that vote in that Raft group."""


_decode = msgspec.msgpack.Decoder(CandidateNodes).decode


def choose_partners(node_id: str, nodes: Collection[str], voters: Collection[str] = ()) -> list[str]:
    """The partners of one of `nodes`, the most important first."""
    partners = [voter for voter in voters if node_id in nsmallest(LINKS_TO_VOTER, nodes, key=partial(_position, voter))]
    if not voters or len(nodes) > LINKS_TO_VOTER:
        rings = {name: sorted(nodes, key=partial(_position, name)) for name in ("first", "second")}
        partners += [rings[name][(rings[name].index(node_id) + step) % len(nodes)] for name, step in _STEPS]
    return [node for node in dict.fromkeys(partners) if node != node_id]


def _position(order: str, node: str) -> bytes:
    """The place of a node in the order of this name. Nodes of all versions must compute the same."""
    return blake2b(f"{order}\n{node}".encode(), digest_size=8).digest()


class Partners:
    """The partners for all elections of this node. They are chosen anew only after a change, and once for equal entries."""

    def __init__(self, node_id: str) -> None:
        self._node_id = node_id
        self._entries: dict[str, bytes] = {}
        self._excluded: set[str] = set()
        self._by_entry: dict[bytes, list[str]] = {}
        self._all: list[str] | None = []  # None: outdated

    def table_changed(self, entries: Mapping[str, bytes], removed: Iterable[str]) -> None:
        """The table `candidate_nodes` has changed."""
        for key in removed:
            self._entries.pop(key, None)
        self._entries.update(entries)
        self._all = None

    def set_excluded(self, node: str, *, is_excluded: bool) -> None:
        """Record whether another node takes no part."""
        if is_excluded != (node in self._excluded):
            self._excluded ^= {node}
            self._by_entry = {}
            self._all = None

    def first(self, count: int) -> list[str]:
        """The most important partners. Each entry gets its first partner before any gets its second."""
        if self._all is None:
            values = sorted(set(self._entries.values()))
            self._by_entry = {value: self._choose(value) for value in values}
            ranks = zip_longest(*self._by_entry.values())
            self._all = list(dict.fromkeys(node for rank in ranks for node in rank if node is not None))
        return self._all[:count]

    def _choose(self, value: bytes) -> list[str]:
        if value in self._by_entry:
            return self._by_entry[value]
        entry = _decode(value)
        nodes = {self._node_id, *(node for node in entry.nodes if node not in self._excluded)}
        return choose_partners(self._node_id, nodes, [voter for voter in entry.voters if voter not in self._excluded])
