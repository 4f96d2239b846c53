"""Which peers a link dials: a client channel its one peer, the channel `auto` those that the router names. And what the router is
told about the state of each.

A peer is *covered* while another link of this node is connected to it; then it is not dialed. A client channel without a
configured name goes by the node that answered last.

If the name of a client channel lists replicas (`majula.link.replicas`), each of their addresses becomes a target. DNS ends no
connection: a target that is no longer wanted is dropped when it would be dialed again.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from random import Random
from typing import Final

from majula.link.dialing import Dialer, DialState
from majula.link.handshake import DIALER_BYTES
from majula.messages import link
from majula.wire.addresses import join_address

MAX_KEPT: Final = 32
"""Connections to replicas that are no longer wanted. Beyond it the oldest are ended."""

_WORST_FIRST: Final[tuple[DialState, ...]] = ("refused", "waiting", "dialing", "connected", "covered")


class Target:
    """A peer to dial. addresses: tried in order. expects: the node that must answer; empty: any."""

    __slots__ = ("addresses", "dialer", "expects", "found", "ip", "is_wanted", "link", "reported")

    def __init__(self, dialer: Dialer, addresses: tuple[str, ...], expects: str) -> None:
        self.dialer = dialer
        self.addresses = addresses
        self.expects = expects
        self.found = expects
        """The node that answered last."""
        self.ip = ""
        """The address of a replica; of any other target, where it has proved itself last."""
        self.is_wanted = True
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
        self._covered: dict[str, str] = {}  # `link.Covered.host` by peer
        self._name: Target | None = None  # the replicas' shared name, reported as one channel; None without replicas
        self._is_stopped = False

    # --- which

    def dial(self, peer: str, addresses: tuple[str, ...], *, is_eager: bool = False) -> None:
        """Dial this peer, or use other addresses for it. is_eager: see `Dialer`."""
        known = self._targets.get(peer)
        dialer = known.dialer if known is not None else self._new_dialer(is_eager=is_eager)
        target = self._targets[peer] = Target(dialer, addresses, peer)
        if known is not None:
            target.link = known.link
        dialer.cover(peer in self._covered)
        dialer.hurry()

    def dial_replicas(self, ips: Collection[str], port: int) -> list[str]:
        """Dial these addresses in place of the channel's name. Returns the targets that the caller must `undial`."""
        if self._is_stopped:
            return []
        if self._name is None:
            named = self._targets[""]
            self._name = Target(named.dialer, named.addresses, "")
            if named.dialer.state() == "connected":  # it goes on as the target of its address
                named.addresses = (join_address(named.ip, port),)
                self._targets[named.ip] = self._targets.pop("")
        for ip in ips:
            if ip not in self._targets:
                target = self._targets[ip] = Target(self._new_dialer(is_eager=True), (join_address(ip, port),), "")
                target.ip = ip
        for key, target in list(self._targets.items()):
            target.is_wanted = key in ips
            if not target.is_wanted and target.dialer.state() not in ("connected", "dialing"):
                del self._targets[key]
        self._update_covers()
        return [key for key, target in self._targets.items() if not target.is_wanted][:-MAX_KEPT]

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
        self._is_stopped = True
        for target in self._targets.values():
            target.dialer.stop()

    # --- what the router says, and the connections

    def cover(self, peer: str, is_covered: bool, host: str = "") -> None:
        """Another link of this node is connected to the peer, or no longer is. host: as in `link.Covered`."""
        if is_covered:
            self._covered[peer] = host
        else:
            self._covered.pop(peer, None)
        self._update_covers()

    def router_restarted(self, now: float) -> None:
        """Report everything to the new router, which will say anew which peers are covered."""
        self._covered.clear()
        if self._name is not None:
            self._name.reported = None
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

    def proved(self, dialer: Dialer | None, peer: str, ip: str) -> None:
        """A node has proved itself at this address."""
        target = self._of(dialer)
        if target is not None:
            target.found = peer
            target.ip = ip

    def ended(self, dialer: Dialer | None, peer: str) -> None:
        """A connection to this node has ended. The node may be covered by another link."""
        target = self._of(dialer)
        if target is not None:
            target.found = peer
            self._update_covers()

    # --- when

    def due(self, now: float) -> list[tuple[Target, int]]:
        """The targets to dial now, each with the slot of the connection."""
        due = []
        for key, target in list(self._targets.items()):
            for slot in target.dialer.due(now):
                if slot == 0 and self._name is not None:
                    target.found = ""  # another replica may have the address by now
                if slot == 0 and not target.is_wanted:
                    del self._targets[key]
                else:
                    due.append((target, slot))
        return due

    def next_deadline(self) -> float:
        return min((target.dialer.next_deadline() for target in self._targets.values()), default=float("inf"))

    def changed(self, now: float) -> Iterator[tuple[Target, link.Channel]]:
        """The states that the router does not know yet. Once it was told, set `reported`."""
        if self._name is not None:
            channel = self._state_of_replicas(self._name.addresses[0], now)
            if (channel.state, channel.reason) != self._name.reported:
                yield self._name, channel
            return
        for target in self._targets.values():
            dialer = target.dialer
            # The time until the next attempt changes all the time and is no reason to report; it counts from the report on.
            if (dialer.state(), dialer.reason) != target.reported:
                addresses = ", ".join(target.addresses)
                channel = link.Channel(
                    self._channel,
                    dialer.state(),
                    addresses,
                    dialer.reason,
                    dialer.next_try_s(now),
                    reason_code=dialer.reason_code,
                )
                yield target, channel

    # --- inside

    def _new_dialer(self, *, is_eager: bool) -> Dialer:
        return Dialer(
            connections=self._connections,
            random=self._random,
            stale_s=self._stale_s,
            is_metered=self._is_metered,
            is_eager=is_eager,
        )

    def _update_covers(self) -> None:
        for target in self._targets.values():
            target.dialer.cover(target.found in self._covered or (self._name is not None and self._is_linked(target)))

    def _is_linked(self, replica: Target) -> bool:
        """Whether it has dialed this node, or is connected at another one of its addresses."""
        others = (other for other in self._targets.values() if other is not replica and other.dialer.state() == "connected")
        has_dialed = bool(replica.ip) and replica.ip in self._covered.values()
        return has_dialed or any(other.found == replica.found for other in others)

    def _state_of_replicas(self, name: str, now: float) -> link.Channel:
        """The state of the replica that is worst off. Without any, no attempt is planned, so the router misses no link."""
        wanted = [target for target in self._targets.values() if target.is_wanted]
        if not wanted:
            return link.Channel(self._channel, "waiting", name, "the name has no address but that of this node", is_alone=True)
        worst = min(wanted, key=lambda target: _WORST_FIRST.index(target.dialer.state()))
        dialer = worst.dialer
        reason = f"{worst.ip}: {dialer.reason}" if dialer.reason else ""
        return link.Channel(self._channel, dialer.state(), name, reason, dialer.next_try_s(now))

    def _of(self, dialer: Dialer | None) -> Target | None:
        return next((target for target in self._targets.values() if target.dialer is dialer), None)
