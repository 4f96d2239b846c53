"""Which nodes this node dials beside the peers of its channels, and when.

*Delays.* With `auto_connect` the node dials others over the channel `link:auto`. If two nodes may both dial, the one with
the smaller id does so within 5 seconds, and the other one waits for 20. Each dials at a random moment, so that a new node
is not dialed by all at once. Nodes without an address are dialed over `link:signaling`, ten times sooner, as there may be
no other path to them. For the same reason, a node with addresses in the configuration is dialed within a second.

*Traffic.* With `auto_connect: traffic` the node dials those to which its programs send, until they have sent nothing for ten
minutes. Such a link is a *shortcut* beside a path that works. So while it is relayed, it costs more than any other path.

*Partners.* With `traffic` the node also dials its `partners`, as if programs sent to them all the time. They come before other
traffic: at `max_links`, the shortcut that was idle for longest makes room. A quarter of `max_links` stays for the busiest
traffic, such as that between voters.

*Without the server.* With `all` and `traffic` the node at once dials those that answer at a remembered address, as no other path
may be left. When the server is back, such a link ends like one for traffic.

*Fallback.* A member whose channel does not reach its public node dials that node through the relay. Such a link does not cover
the channel, and gives way to it. The same holds for a further server (`servers`), while the member is registered there.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from math import inf
from typing import TYPE_CHECKING

from majula import roles
from majula.messages import link
from majula.messages.base import Role
from majula.routing.effects import SendToRole
from majula.routing.partners import Partners
from majula.routing.settings import PUBLIC_CHANNEL, AutoConnect

if TYPE_CHECKING:
    from majula.routing.neighbours import Neighbours

Addresses = tuple[str, ...]

BY_SERVER = ("the signaling server",)
"""This stands for the addresses of a node that is dialed through the signaling server."""

# The node with the smaller id dials within the first time, and the other one after the second.
DIAL_FIRST_S = 5.0
DIAL_THEN_S = 20.0
# There may be no other path to a node with addresses in the configuration, or to one without any. So both are dialed sooner.
DIAL_LISTED_S = 1.0
BY_SERVER_SPEEDUP = 10
# The head start of the channel. After a restart of the public node all members dial it at once, and a detour by its relay would
# double its work. So the time grows with the mesh, unless the last link was such a detour.
FALLBACK_S = 1.0
FALLBACK_PER_NODE_S = 0.3
MAX_FALLBACK_S = 15.0
# A shortcut ends when programs have sent nothing to its node for this time.
IDLE_S = 600.0


class AutoDialer:
    """Tells `link:auto` and `link:signaling` to which nodes they must keep a link.

    Events only record what is wanted. `dial` returns the messages that follow from them.

    Args:
        node_id: this node's id.
        neighbours: the connections of this node. The dialer only reads them.
        auto_connect, max_links: which nodes to dial, and how many.
        listed: the nodes that the configuration names, with their addresses.
        draw: returns a random number from 0 to 1.
    """

    def __init__(
        self,
        node_id: str,
        neighbours: Neighbours,
        *,
        auto_connect: AutoConnect,
        max_links: int,
        listed: Mapping[str, Addresses],
        draw: Callable[[], float],
    ) -> None:
        self._node_id = node_id
        self._neighbours = neighbours
        self._draw = draw
        self.configure(auto_connect=auto_connect, max_links=max_links, listed=listed)

        self.at_server: set[str] = set()
        """The nodes that the signaling server lists."""
        self.requested: set[str] = set()
        """The nodes to which an operator has asked for a link."""
        # The nodes that can be reached without the signaling server, while it is away.
        self._located: set[str] = set()
        # When programs have last sent to each node that has a shortcut, or should get one.
        self._sent_at: dict[str, float] = {}
        self._partners: set[str] = set()

        # A wanted node first waits until its time has come. Then it counts as dialed for as long as it is wanted, linked or not.
        self._dial_at: dict[str, float] = {}
        self._dialed: dict[str, Addresses] = {}
        # Why the last attempt to reach each dialed node has failed.
        self._failures: dict[str, str] = {}

    # --- what others see

    @property
    def may_dial(self) -> bool:
        """Whether this node dials others without being asked to."""
        return self._auto_connect != "none" or bool(self._neighbours.servers)

    @property
    def makes_shortcuts(self) -> bool:
        """Whether this node dials those to which its programs send."""
        return self._auto_connect == "traffic"

    def listed_addresses(self, peer: str) -> Addresses:
        """Return the addresses at which the configuration has this node dial a peer."""
        if self._auto_connect == "none":
            return ()
        return self._listed.get(peer, ())

    def missed(self) -> list[str]:
        """Describe the nodes of the configuration that are being dialed. Call it only while this node has no link."""
        texts = []
        for peer in sorted(self._listed.keys() & self._dialed.keys()):
            text = f"{peer} of mesh.peers is not reached"
            reason = self._failures.get(peer)
            if reason:
                text += f" ({reason})"
            texts.append(text)
        return texts

    def next_deadline(self) -> float:
        """Return when `dial` has the next node to dial."""
        return min(self._dial_at.values(), default=inf)

    # --- events

    def configure(self, *, auto_connect: AutoConnect, max_links: int, listed: Mapping[str, Addresses]) -> None:
        """Apply changed settings."""
        self._auto_connect = auto_connect
        self._max_links = max_links
        self._listed = dict(listed)

    def role_changed(self, role: Role) -> None:
        """Note that a link role has started or ended. It has lost what it was told, and its reports are void."""
        self._dialed = {peer: addresses for peer, addresses in self._dialed.items() if _role_for(addresses) != role}
        if role == roles.SIGNALING_LINK:
            self.at_server.clear()
            self._located.clear()

    def linked(self, peer: str) -> None:
        """Note that a node has got a link, so that it no longer waits to be dialed."""
        self._dial_at.pop(peer, None)

    def note_failure(self, channel: link.Channel) -> None:
        """Record the state of `link:auto`. That is the state of one of its nodes, and names the addresses of that node."""
        failures = {}
        for peer, addresses in self._dialed.items():
            if ", ".join(addresses) == channel.address:
                failures[peer] = channel.reason
            else:
                failures[peer] = self._failures.get(peer, "")
        self._failures = failures

    def request(self, peer: str) -> None:
        """Let `dial` dial this node through the signaling server at once, even if the link waits for its next attempt."""
        self.requested.add(peer)
        if self._dialed.get(peer) == BY_SERVER:
            del self._dialed[peer]

    def located(self, nodes: Iterable[str], now: float) -> None:
        """Record which nodes can be reached without the signaling server, which is away."""
        formerly_located = self._located
        self._located = set(nodes)
        for node in formerly_located - self._located:
            # Its link goes on as a shortcut, because the channels may need longer than the server to come back.
            if self._neighbours.get(node) is not None and self._dialed.get(node) == BY_SERVER:
                self._sent_at[node] = now

    def sent_to(self, node: str, now: float, *, its_links: int) -> None:
        """Note that programs have sent to a node, which has `its_links` links."""
        used = self._neighbours.get(node)
        if used is None:
            # A node that has many links, such as the collector of a fleet, gets no more.
            wants_shortcut = its_links <= self._max_links
        else:
            wants_shortcut = used.role == roles.SIGNALING_LINK
        if wants_shortcut:
            self._sent_at[node] = now

    def keep_partners(self, partners: Partners, now: float) -> list[SendToRole]:
        """Renew the wish for links to the partners, and return the messages to send. Call it about once a second."""
        self._partners = set()
        if self.makes_shortcuts and self._neighbours.has_signaling and not self._neighbours.is_metered:
            links_for_traffic = self._max_links // 4
            self._partners = set(partners.first(self._max_links - links_for_traffic))
        for node in self._partners:
            self.sent_to(node, now, its_links=0)  # A duty needs the link, however many the other end has.
        return self.ask_for_direct(sorted(self._partners))

    def ask_for_direct(self, nodes: Iterable[str]) -> list[SendToRole]:
        """Return the message that names the relayed links to these nodes. If it is repeated, they get a port search."""
        relayed = tuple(node for node in nodes if self._neighbours.is_relayed(node))
        if not relayed:
            return []
        return [SendToRole(roles.SIGNALING_LINK, link.SentTo(relayed))]

    # --- when a wanted node is dialed

    def dial(self, known: Mapping[str, Addresses], now: float) -> list[SendToRole]:
        """Return the messages that start and stop dialing.

        Args:
            known: the nodes of the mesh, with the addresses that they announce.
        """
        self._sent_at = {node: sent_at for node, sent_at in self._sent_at.items() if node in known and now - sent_at < IDLE_S}
        unlinked_partners = {node for node in self._partners if node in self._sent_at and self._neighbours.get(node) is None}
        self._make_room(unlinked_partners)
        wanted = self._wanted(known)
        public_nodes = self._neighbours.public_nodes()

        effects = self._stop_unwanted(wanted)
        for peer, addresses in wanted.items():
            if peer in self._dialed:
                if self._dialed[peer] != addresses:
                    effects.append(self._start(peer, addresses))
                continue

            used = self._neighbours.get(peer)
            is_linked = used is not None and not used.is_stalled
            is_exempt_from_limit = peer in self.requested or peer in public_nodes
            if is_linked or not (is_exempt_from_limit or self._has_room_for(peer, unlinked_partners)):
                self._dial_at.pop(peer, None)
                continue

            if peer not in self._dial_at:
                if peer in public_nodes and addresses == BY_SERVER:
                    self._dial_at[peer] = now + self._fallback_delay_s(peer, nodes=len(known))
                else:
                    self._dial_at[peer] = now + self._random_delay_s(peer, addresses)
            if now >= self._dial_at[peer] or peer in self.requested or peer in self._located:
                del self._dial_at[peer]
                effects.append(self._start(peer, addresses))
        return effects

    def _start(self, peer: str, addresses: Addresses) -> SendToRole:
        self._dialed[peer] = addresses
        return SendToRole(_role_for(addresses), link.Dial(peer, addresses))

    def _stop_unwanted(self, wanted: Mapping[str, Addresses]) -> list[SendToRole]:
        """Stop dialing the nodes that are no longer wanted, or that the other role must dial now."""
        self._dial_at = {peer: dial_at for peer, dial_at in self._dial_at.items() if peer in wanted}
        effects = []
        for peer, addresses in list(self._dialed.items()):
            role = _role_for(addresses)
            if peer not in wanted or _role_for(wanted[peer]) != role:
                del self._dialed[peer]
                effects.append(SendToRole(role, link.Undial(peer)))
        return effects

    def _has_room_for(self, peer: str, unlinked_partners: set[str]) -> bool:
        """Whether `max_links` allows a link to this node. Other nodes leave room for the partners that wait to be dialed."""
        taken = len(self._dialed)
        if peer not in self._partners:
            taken += len(unlinked_partners.difference(self._dialed))
        return taken < self._max_links

    def _make_room(self, unlinked_partners: set[str]) -> None:
        """Give up as many shortcuts as keep these partners from being dialed, the one that was idle for longest first."""
        waiting = unlinked_partners.difference(self._dialed)
        excess = len(self._dialed) + len(waiting) - self._max_links
        if not waiting or excess <= 0:
            return
        dialed_for_traffic = self._sent_at.keys() & self._dialed
        # The others would still be wanted without their traffic.
        shortcuts = dialed_for_traffic.difference(self._partners, self._listed, self.requested, self._located)
        idlest_first = sorted(shortcuts, key=lambda peer: (self._sent_at[peer], peer))
        for peer in idlest_first[:excess]:
            del self._sent_at[peer]

    def _random_delay_s(self, peer: str, addresses: Addresses) -> float:
        """Draw how long a node waits before it is dialed."""
        has_listed_addresses = addresses == self._listed.get(peer)
        if has_listed_addresses and not self._neighbours.is_metered:
            delay_s = DIAL_LISTED_S * self._draw()
        else:
            delay_s = DIAL_FIRST_S * self._draw()

        # A listed node gets no head start, because it need not list this one.
        dials_first = self._node_id < peer or peer in self._listed
        if not dials_first:
            delay_s += DIAL_THEN_S
        if addresses == BY_SERVER:
            delay_s /= BY_SERVER_SPEEDUP
        return delay_s

    def _fallback_delay_s(self, server: str, *, nodes: int) -> float:
        """Return the head start of the direct connection to a server, in a mesh of so many nodes."""
        relayed_servers = self._neighbours.met_at_server.keys() & self._neighbours.public_nodes()
        if relayed_servers - {server}:
            return 0.0  # This node has just changed its server, and has no other link.
        if relayed_servers:
            return FALLBACK_S  # The channel has lost the last time too.
        crowd_s = min(FALLBACK_PER_NODE_S * nodes, MAX_FALLBACK_S)
        return max(FALLBACK_S, crowd_s)

    # --- which nodes are wanted

    def _wanted(self, known: Mapping[str, Addresses]) -> dict[str, Addresses]:
        """Return the nodes to which this one wants a link, sorted by id, with the addresses to dial."""
        neighbours = self._neighbours
        wanted = self._wanted_by_settings(known)
        # `ServerLinks` dials the further servers. Here they get only a requested link or a fallback.
        for server in neighbours.further_servers:
            wanted.pop(server, None)
        for peer in self.requested:
            wanted[peer] = BY_SERVER
        for server in neighbours.public_nodes():
            if self._needs_fallback(server):
                wanted[server] = BY_SERVER
        wanted.pop(self._node_id, None)

        can_dial = {
            roles.AUTO_LINK: neighbours.runs(roles.AUTO_LINK),
            roles.SIGNALING_LINK: neighbours.runs(roles.SIGNALING_LINK) and neighbours.has_signaling,
        }
        return {peer: addresses for peer, addresses in sorted(wanted.items()) if can_dial[_role_for(addresses)]}

    def _wanted_by_settings(self, known: Mapping[str, Addresses]) -> dict[str, Addresses]:
        """Return the nodes that `auto_connect` asks for. Addresses of the configuration come before all other ways."""
        if self._auto_connect == "none":
            return {}

        wanted: dict[str, Addresses] = {}
        for peer, configured in self._listed.items():
            addresses = configured or known.get(peer)
            wanted[peer] = addresses or BY_SERVER
        if self._auto_connect == "all":
            wanted |= {peer: addresses for peer, addresses in known.items() if addresses and peer not in wanted}
            wanted |= dict.fromkeys(self.at_server - wanted.keys(), BY_SERVER)
        elif self._auto_connect == "traffic":
            wanted |= dict.fromkeys(self._sent_at.keys() - wanted.keys(), BY_SERVER)

        by_server = self._kept_by_server()
        if self._auto_connect in ("all", "traffic"):
            by_server |= self._located
        for peer in by_server:
            if not self._listed.get(peer):
                wanted[peer] = BY_SERVER
        return wanted

    def _kept_by_server(self) -> set[str]:
        """Return the wanted nodes whose last link came about through the signaling server.

        They are dialed there again, because the addresses that they announce may lie behind their NAT.
        """
        wanted = set(self._listed)
        if self._auto_connect == "all":
            wanted |= self.at_server
            wanted.update(self._neighbours.peers())  # An open link stays when the server has lost its node.
        return wanted.intersection(self._neighbours.met_at_server)

    def _needs_fallback(self, server: str) -> bool:
        """Whether this node wants a link to a public node through the relay."""
        neighbours = self._neighbours
        used = neighbours.get(server)
        if used is not None:
            if neighbours.is_fallback(used):
                return True
            if not used.is_stalled:
                return False

        if not neighbours.is_registered:
            return False
        # A relay leads only to its own node.
        if server in neighbours.further_servers or neighbours.registered_at in neighbours.further_servers:
            return server == neighbours.registered_at

        channel = neighbours.channels.get(roles.LINKS + PUBLIC_CHANNEL)
        if channel is None:
            return False
        is_link_stalled = used is not None
        return is_link_stalled or channel.state != "connected"


def _role_for(addresses: Addresses) -> Role:
    """Return the link role that dials these addresses."""
    return roles.SIGNALING_LINK if addresses == BY_SERVER else roles.AUTO_LINK
