"""The links to the further public nodes of a mesh, and the warning that one of its servers is away.

*Dialing.* A node keeps a link to each further server, by `link:auto`. Ordinary routing then carries its traffic past a lost
server. A metered node dials them only while it misses the first one. Of two servers, the later one dials. The earlier one does
so only when that has not come, as after its own restore at a new address.

*Rest.* While both ends of such a link also have one to the first server, it is a spare, and *rests*: its heartbeats are seldom,
and routine announcements take the way by the first server. The link still has its usual cost, and traffic wakes it. The servers
watch each other at the usual pace, and a loss that one announces makes the members check their links.
"""

from __future__ import annotations

from collections.abc import Iterator
from math import inf
from typing import Final

from majula import findings, roles
from majula.findings import Finding
from majula.messages import link
from majula.messages.base import Role
from majula.routing.effects import SendToRole
from majula.routing.flooding import Flooding
from majula.routing.neighbours import Connection, Neighbours
from majula.routing.origins import Origins
from majula.routing.reach import Reach
from majula.wire.addresses import link_address

AWAY_S: Final = 5.0
"""A server that restarts is back sooner. After this time the status warns, and a metered node dials the further servers."""
RETURNED_S: Final = 10.0
"""A metered node hangs up when its link to the first server is so old. The paths have taken that by then."""
SEARCH_S: Final = 30.0
"""A metered node that has reached no server dials the further ones for so long. Then only its signaling client looks for them."""
HEAD_START_S: Final = 3.0
"""A server waits so long for a later one to dial. Two connections at once would end in a loss of the link."""


class ServerLinks:
    """What this node does about the servers that its authority lists."""

    def __init__(self, node_id: str, neighbours: Neighbours, origins: Origins, reach: Reach, flooding: Flooding) -> None:
        self._node_id = node_id
        self._neighbours = neighbours
        self._origins = origins
        self._reach = reach
        self._flooding = flooding
        self._servers: dict[str, str] = {}
        self._first = ""
        self._away_since: dict[str, float] = {}
        self._unlinked_since: dict[str, float] = {}
        self._dialed: dict[str, tuple[str, ...]] = {}
        self._told_signaling = link.ServersReached({}, ())
        self._resting: set[Connection] = set()

    def try_change(self, servers: dict[str, str]) -> bool:
        """Use this list, which is that of `link.ServersChanged`. False: it is the same as before."""
        if servers == self._servers:
            return False
        self._servers = servers
        self._first = next(iter(servers), "")
        self._neighbours.servers = tuple(server for server in servers if server != self._node_id)
        self._neighbours.further_servers = frozenset(self._neighbours.servers) - {self._first}
        return True

    def role_changed(self, role: Role) -> None:
        """A link's role has started or ended, and so has lost what it was told."""
        if role == roles.AUTO_LINK:
            self._dialed = {}
        elif role == roles.SIGNALING_LINK:
            self._told_signaling = link.ServersReached({}, ())

    def step(self, now: float) -> list[SendToRole]:
        """Follow the changes of links and paths. Call it after each, and about once a second. Returns the messages to send."""
        away = [server for server in self._servers if not self._is_reached(server)]
        self._away_since = {server: self._away_since.get(server, now) for server in away}
        unlinked = [server for server in self._servers if not self._is_linked(server)]
        self._unlinked_since = {server: self._unlinked_since.get(server, now) for server in unlinked}
        return [*self._dial(now), *self._tell_signaling(), *self._rest()]

    def findings(self, now: float) -> Iterator[Finding]:
        present = [server for server in self._servers if server not in self._away_since]
        if not present:
            return  # this node may be the one that is cut off, and its channels say why
        for server, since in self._away_since.items():
            if now >= since + AWAY_S and server in self._servers:
                yield findings.SERVER_AWAY(self._describe_absence(server, present), subject=server)

    def _describe_absence(self, server: str, present: list[str]) -> str:
        address = self._servers[server]
        absence = f"the server {server} ({address}) is away" if address else f"the server {server} is away"
        if not self._reach.answering():
            return (
                f"{absence}, or this server is cut off: it reaches no other node. See `majula links`, and `majula status` there"
            )
        absence += f", and the mesh goes on by {' and '.join(present)}"
        if server == self._first:
            return f"{absence}. Joins, removals and renewals wait: start {server}, or `majula restore` its backup elsewhere"
        return f"{absence}: start {server}, or run `majula servers remove {server}` at {self._first}"

    def _is_reached(self, server: str) -> bool:
        return server == self._node_id or (server in self._reach.rows and server not in self._reach.stalled)

    def _is_linked(self, peer: str) -> bool:
        used = self._neighbours.get(peer)
        return used is not None and not used.is_stalled

    # --- dialing

    def _dial(self, now: float) -> list[SendToRole]:
        wanted = self._wanted(now) if self._neighbours.runs(roles.AUTO_LINK) else {}
        messages: list[link.Undial | link.Dial] = [link.Undial(server) for server in self._dialed if server not in wanted]
        for server, addresses in wanted.items():
            if self._dialed.get(server) != addresses:
                messages.append(link.Dial(server, addresses, is_server=True))
        self._dialed = wanted
        return [SendToRole(roles.AUTO_LINK, message) for message in messages]

    def _wanted(self, now: float) -> dict[str, tuple[str, ...]]:
        wanted = {}
        for server in sorted(self._neighbours.further_servers):
            configured = self._neighbours.dialer.listed_addresses(server)
            if configured or self._is_needed(server, now):
                wanted[server] = tuple(dict.fromkeys((*configured, link_address(self._servers[server]))))
        return wanted

    def _is_needed(self, server: str, now: float) -> bool:
        order = list(self._servers)
        if self._node_id in order[: order.index(server)]:
            used = self._neighbours.get(server)
            has_dialed = used is not None and used.role == roles.AUTO_LINK
            return has_dialed or now >= self._unlinked_since.get(server, inf) + HEAD_START_S
        return not self._neighbours.is_metered or self._is_worth_paying(server, now)

    def _is_worth_paying(self, server: str, now: float) -> bool:
        """Whether a metered node wants the link to this further server."""
        first = self._neighbours.get(self._first)
        if first is not None and not first.is_stalled:
            is_open = server in self._dialed or self._neighbours.get(server) is not None  # a former router may have dialed it
            return is_open and now < first.since + RETURNED_S
        missed_s = now - self._unlinked_since[self._first]
        if missed_s < AWAY_S:
            return server in self._dialed
        return missed_s < AWAY_S + SEARCH_S or self._neighbours.is_registered or self._neighbours.get(server) is not None

    def _tell_signaling(self) -> list[SendToRole]:
        reached = tuple(server for server in self._servers if server not in self._away_since)
        message = link.ServersReached(self._servers, reached)
        if message == self._told_signaling or not self._neighbours.has_signaling:
            return []
        self._told_signaling = message
        return [SendToRole(roles.SIGNALING_LINK, message)]

    # --- rest

    def _rest(self) -> list[SendToRole]:
        spares = {peer: used for peer in self._spare_peers() if (used := self._neighbours.get(peer)) is not None}
        self._flooding.spare_peers = spares.keys()
        # A NAT forgets a mapping of UDP sooner than such a link beats.
        resting = {used for used in spares.values() if used.up.protocol == "tcp"}
        changed = sorted(resting ^ self._resting, key=lambda at: at.number)
        self._resting = resting
        return [SendToRole(at.role, link.Rest(at.up.peer, at.up.connection, at in resting)) for at in changed]

    def _spare_peers(self) -> Iterator[str]:
        """The neighbours whose link is a spare. Both ends come to the same result."""
        if not self._is_linked(self._first):
            return
        is_further_server = self._node_id in self._servers
        for peer in self._neighbours.peers() if is_further_server else self._neighbours.further_servers:
            origin = self._origins.get(peer)
            if origin is not None and origin.links is not None and self._first in origin.links.adjacencies:
                yield peer
