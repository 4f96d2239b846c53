"""Finds the machines on which the majority of a Raft group depends, because its voters reach each other only through them.

A machine is such a *bottleneck* if its loss would leave enough running voters for a majority, but no majority of them connected.
A relayed link is lost with its signaling server. A voter that would fail over to another server counts as linked to that.
A loss that would leave too few voters does not count: then a voter is missing already. Groups of one or two voters promise to
survive no loss, and are not judged.

Each member of this node names its voters by `WatchVoters`, and gets `Bottlenecks` at each change.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Iterable
from functools import cache
from itertools import pairwise
from typing import Final

from majula.messages.base import Role
from majula.messages.routing import Bottlenecks
from majula.routing.dialing import DIAL_FIRST_S, DIAL_THEN_S
from majula.routing.effects import SendToRole
from majula.routing.origins import Origins
from majula.routing.reach import Reach

# A bottleneck counts when links have had their time to come up: the latest dial of `auto_connect`, and a handshake.
LASTING_S: Final = DIAL_THEN_S + DIAL_FIRST_S + 3.0
_MAX_NAMED: Final = 4

Peers = Callable[[str], Collection[str]]
"""Returns the neighbours of a node."""
RelayOf = Callable[[str, str], str]
"""Returns the machine that relays the link between two nodes; empty: the link is direct."""


def splits_majority(machine: str, running: Collection[str], *, majority: int, peers: Peers, relay_of: RelayOf) -> bool:
    """Whether the loss of a machine leaves a majority of voters running, and no majority connected."""
    left = set(running) - {machine}
    if len(left) < majority:
        return False
    while len(left) >= majority:
        connected = _connected_voters(min(left), left, machine, majority=majority, peers=peers, relay_of=relay_of)
        if len(connected) >= majority:
            return False
        left -= connected
    return True


def _connected_voters(start: str, voters: set[str], lost: str, *, majority: int, peers: Peers, relay_of: RelayOf) -> set[str]:
    """The voters that `start` reaches without the lost machine. The search ends when they are a majority."""
    found = {start}
    seen = {start, lost}
    queue = deque([start])
    while queue:
        node = queue.popleft()
        neighbours = peers(node)
        # Voters come first, which spares the search the thousand neighbours of a hub.
        found.update(voter for voter in voters if voter in neighbours and relay_of(node, voter) != lost)
        if len(found) >= majority:
            break
        further = [peer for peer in neighbours if peer not in seen and relay_of(node, peer) != lost]
        seen.update(further)
        queue.extend(further)
    return found


class _Group:
    def __init__(self, voters: tuple[str, ...]) -> None:
        self.voters = voters
        self.since: dict[str, float] = {}
        """The present bottlenecks -> since when."""
        self.told: tuple[str, ...] | None = None


class Majorities:
    """The bottlenecks of the Raft groups that have a member at this node."""

    def __init__(self, node_id: str, origins: Origins, reach: Reach) -> None:
        self._node_id = node_id
        self._origins = origins
        self._reach = reach
        self._groups: dict[Role, _Group] = {}

    def watch(self, role: Role, voters: tuple[str, ...]) -> None:
        """A member has named its voters. New voters get their time to link."""
        self._groups[role] = _Group(voters if len(voters) > 2 else ())

    def forget(self, role: Role) -> None:
        """A role has ended."""
        self._groups.pop(role, None)

    def check(self, now: float) -> list[SendToRole]:
        """Judge the groups. Returns the messages for the members whose bottlenecks have changed."""
        bottlenecks = cache(self._bottlenecks)  # the groups of a node mostly have the same voters
        tells = []
        for role, group in self._groups.items():
            running = tuple(voter for voter in group.voters if self._runs(voter, role))
            group.since = {machine: group.since.get(machine, now) for machine in bottlenecks(running, len(group.voters) // 2 + 1)}
            lasting = tuple(machine for machine, since in group.since.items() if now >= since + LASTING_S)[:_MAX_NAMED]
            if lasting != group.told:
                group.told = lasting
                tells.append(SendToRole(role, Bottlenecks(lasting)))
        return tells

    def _runs(self, voter: str, role: Role) -> bool:
        hop = self._reach.rows.get(voter)
        return voter == self._node_id or (hop is not None and not hop.is_stalled and role in hop.streams)

    def _bottlenecks(self, running: tuple[str, ...], majority: int) -> list[str]:
        standby = self._standby_links(running)

        def peers(node: str) -> Collection[str]:
            edges = self._reach.topology.edges(node)
            return standby[node].union(edges) if node in standby else edges

        return [
            machine
            for machine in sorted(self._on_paths(running))
            if splits_majority(machine, running, majority=majority, peers=peers, relay_of=self._relay_of)
        ]

    def _standby_links(self, voters: Iterable[str]) -> dict[str, set[str]]:
        """The links that these voters would make to running servers, by each of their ends."""
        links: dict[str, set[str]] = {}
        for voter in voters:
            origin = self._origins.get(voter)
            if origin is None or origin.links is None:
                continue
            for server in origin.links.standby:
                if server == self._node_id or (server in self._reach.rows and server not in self._reach.stalled):
                    links.setdefault(voter, set()).add(server)
                    links.setdefault(server, set()).add(voter)
        return links

    def _on_paths(self, voters: Iterable[str]) -> set[str]:
        """The machines that the paths from here to the voters need. Without any other, the voters stay connected."""
        machines: set[str] = set()
        for route in map(self._reach.topology.route, voters):
            machines.update(route[:-1], (self._relay_of(*link) for link in pairwise(route)))
        return machines - {""}

    def _relay_of(self, one: str, other: str) -> str:
        for node, peer in sorted(((one, other), (other, one))):
            origin = self._origins.get(node)
            if origin is None or origin.links is None or peer not in origin.links.relayed:
                continue
            # That a link has become direct is a change of its cost, which may not have crossed a metered link.
            if node == self._node_id or not self._reach.is_behind_meter(node):
                return origin.links.relay
        return ""
