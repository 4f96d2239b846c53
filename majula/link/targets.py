"""Which peers a link dials: a client channel its one peer, the channel `auto` those that the router names. And what the router is
told about the state of each.

A peer is *covered* while another link of this node is connected to it; then it is not dialed. A client channel without a
configured name goes by the node that answered last.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from random import Random

from majula.link.dialing import Dialer
from majula.link.handshake import DIALER_BYTES
from majula.messages import link


class Target:
    """A peer to dial. addresses: tried in order. expects: the node that must answer; empty: any."""

    __slots__ = ("addresses", "dialer", "expects", "found", "link", "reported")

    def __init__(self, dialer: Dialer, addresses: tuple[str, ...], expects: str) -> None:
        self.dialer = dialer
        self.addresses = addresses
        self.expects = expects
        self.found = expects
        """The node that answered last."""
        self.link = b""
        """Id of the newest link, which begins with its first connection."""
        self.reported: tuple[str, str] | None = None
        """The state and reason that the router was told last."""


class Targets:
    """The peers that one link dials.

    Args:
        channel: its name.
        connections: how many to keep open to each peer.
        random: draws the jitter of the pauses between attempts.
        stale_s, is_metered: see `Dialer`.
    """

    def __init__(self, channel: str, *, connections: int, random: Random, stale_s: float = 0.0, is_metered: bool = False) -> None:
        self._stale_s = stale_s
        self._is_metered = is_metered
        self._channel = channel
        self._connections = connections
        self._random = random
        self._targets: dict[str, Target] = {}
        self._covered: set[str] = set()

    # --- which

    def dial(self, peer: str, addresses: tuple[str, ...]) -> None:
        """Dial this peer, or use other addresses for it."""
        known = self._targets.get(peer)
        dialer = (
            known.dialer
            if known is not None
            else Dialer(connections=self._connections, random=self._random, stale_s=self._stale_s, is_metered=self._is_metered)
        )
        target = self._targets[peer] = Target(dialer, addresses, peer)
        if known is not None:
            target.link = known.link
        dialer.cover(peer in self._covered)
        dialer.hurry()

    def hurry(self, peers: Collection[str] | None = None) -> None:
        """Dial these peers now, if they are waited for; None: all."""
        for peer, target in self._targets.items():
            if peers is None or peer in peers:
                target.dialer.hurry()

    def woke(self) -> None:
        """The machine has slept: dial now, and with short pauses."""
        for target in self._targets.values():
            target.dialer.woke()

    def undial(self, peer: str) -> Dialer | None:
        """Stop dialing this peer. Returns its dialer, whose connections the caller ends; None: it was not dialed."""
        target = self._targets.pop(peer, None)
        if target is None:
            return None
        target.dialer.stop()
        return target.dialer

    def resize(self, connections: int) -> None:
        """Keep another number of connections to each peer."""
        self._connections = connections
        for target in self._targets.values():
            target.dialer.resize(connections)

    def stop(self) -> None:
        """Make no further attempts."""
        for target in self._targets.values():
            target.dialer.stop()

    # --- what the router says, and the connections

    def cover(self, peer: str, is_covered: bool) -> None:
        """Another link of this node is connected to the peer, or no longer is."""
        (self._covered.add if is_covered else self._covered.discard)(peer)
        for target in self._targets.values():
            target.dialer.cover(target.found in self._covered)

    def router_restarted(self, now: float) -> None:
        """Report everything to the new router, which will say anew which peers are covered."""
        self._covered.clear()
        for target in self._targets.values():
            target.reported = None
            target.dialer.router_restarted(now)

    def link_of(self, dialer: Dialer | None, slot: int, new: bytes) -> bytes:
        """Id of the link to which a connection belongs. new: random bytes, for a connection that begins a link."""
        target = self._of(dialer)
        if target is None:
            return new
        if slot == 0:
            target.link = (target.link or new)[:DIALER_BYTES] + new[DIALER_BYTES:]
        return target.link

    def ended(self, dialer: Dialer | None, peer: str) -> None:
        """A connection to this node has ended. The node may be covered by another link."""
        target = self._of(dialer)
        if target is not None:
            target.found = peer
            target.dialer.cover(peer in self._covered)

    # --- when

    def due(self, now: float) -> list[tuple[Target, int]]:
        """The targets to dial now, each with the slot of the connection."""
        return [(target, slot) for target in self._targets.values() for slot in target.dialer.due(now)]

    def next_deadline(self) -> float:
        return min((target.dialer.next_deadline() for target in self._targets.values()), default=float("inf"))

    def changed(self, now: float) -> Iterator[tuple[Target, link.Channel]]:
        """The states that the router does not know yet. Once it was told, set `reported`."""
        for target in self._targets.values():
            dialer = target.dialer
            # The time until the next attempt changes all the time and is no reason to report; it counts from the report on.
            if (dialer.state(), dialer.reason) != target.reported:
                addresses = ", ".join(target.addresses)
                yield target, link.Channel(self._channel, dialer.state(), addresses, dialer.reason, dialer.next_try_s(now))

    # --- inside

    def _of(self, dialer: Dialer | None) -> Target | None:
        return next((target for target in self._targets.values() if target.dialer is dialer), None)
