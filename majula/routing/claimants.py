"""Tells a node that has restarted from a second machine with its key.

Both prove the key, and both name a start that this node does not know. Their epochs say nothing: that of a copy, or of a restored
backup, may be higher or lower. Only the machine that has the place can tell them apart, by answering. So the handshake of the
*claimant* waits while the *holder* is probed:

    the holder answers                        the claimant is refused
    it is gone, or its path is stalled        the claimant is admitted
    it is silent for `PROBE_TIMEOUT_S`             the claimant is admitted
    bytes come from it, but no answer         the wait goes on: the answer is queued, or these are the last bytes of a dead node

A link probes a holder that it is connected to (`majula.link.connections`), and the signaling server one that is registered. The
router pings a holder that it reaches in any way, also behind other nodes.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import Final

from msgspec import Struct

from majula.messages import link
from majula.messages.base import Role
from majula.routing.forwarding import Hop
from majula.routing.neighbours import Neighbours

# Longer than a link may be silent by default, and short enough that a restarted node has its place within 2 s.
PROBE_TIMEOUT_S: Final = 1.5
CLAIMS: Final = 1_024
"""Open claims at one router. The handshake of a further one times out, and is repeated."""

_MAX_RTT_S: Final = 4.0  # a handshake has 15 s
_MAX_PATH_S: Final = 0.4
_FORGOTTEN_S: Final = 20.0  # its handshake has timed out before
_LATE_S: Final = 0.25
_PING_S: Final = 0.25  # a ping is lost while the holder's router restarts, or its path changes


class ProbeTimeout:
    """How long a holder may be silent after a probe that was sent `now`."""

    def __init__(self, now: float, *, rtt_s: float, timeout_s: float = PROBE_TIMEOUT_S) -> None:
        self.began_at = now
        self._timeout_s = timeout_s + min(rtt_s, _MAX_RTT_S)
        self._spared_until = -inf

    def deadline(self, heard_at: float) -> float:
        """When to call `is_over`. heard_at: when the holder's last byte came."""
        return max(max(self.began_at, heard_at) + self._timeout_s, self._spared_until)

    def is_over(self, now: float, heard_at: float) -> bool:
        """Whether the holder has lost its place."""
        if now > self.deadline(heard_at) + _LATE_S and self._spared_until == -inf:
            self._spared_until = now + _LATE_S  # this process was held up, and the answer may wait in its socket
        return now >= self.deadline(heard_at)


class Claimant(Struct, frozen=True):
    """A claim, and the link whose handshake waits for the verdict."""

    role: Role
    claim: link.NodeKeyClaim


class _Open(Struct):
    claimant: Claimant
    ping_at: float
    forget_at: float
    timeout: ProbeTimeout | None = None


class Claimants:
    """The open claims at a router, by the numbers of their pings. These are negative, unlike those of `majula ping`.

    Args:
        hop_of: returns how a node is reached; None: it is not.
    """

    def __init__(self, hop_of: Callable[[str], Hop | None], neighbours: Neighbours) -> None:
        self._hop_of = hop_of
        self._neighbours = neighbours
        self._open: dict[int, _Open] = {}
        self._last_number = 0

    def add(self, role: Role, claim: link.NodeKeyClaim, now: float) -> None:
        if len(self._open) < CLAIMS:
            self._last_number -= 1
            self._open[self._last_number] = _Open(Claimant(role, claim), now, now + _FORGOTTEN_S)

    def link_ended(self, role: Role) -> None:
        """The role has ended together with its handshakes."""
        self._open = {number: one for number, one in self._open.items() if one.claimant.role != role}

    def ponged(self, origin: str, boot_epoch: int, number: int) -> Claimant | None:
        """The claimant to refuse because of this answer. It may have answered itself, after another node has admitted it."""
        found = self._open.get(number)
        if found is None or found.claimant.claim.peer != origin or found.claimant.claim.boot_epoch == boot_epoch:
            return None
        return self._open.pop(number).claimant

    def step(self, now: float) -> tuple[list[Claimant], list[tuple[str, int]]]:
        """The claimants to admit, and the pings to send: node and number."""
        admitted = []
        pings = []
        for number, one in list(self._open.items()):
            peer = one.claimant.claim.peer
            hop = self._hop_of(peer)
            if hop is None or hop.is_stalled or hop.boot_epoch == one.claimant.claim.boot_epoch:
                admitted.append(self._open.pop(number).claimant)
                continue
            # The cost of a path is its round trip, or more: relays, weights and losses raise it.
            one.timeout = one.timeout or ProbeTimeout(now, rtt_s=min(hop.cost / 1e3, _MAX_PATH_S))
            if one.timeout.is_over(now, self._heard_at(peer)):
                admitted.append(self._open.pop(number).claimant)
            elif now >= one.forget_at:
                del self._open[number]
            elif now >= one.ping_at:
                one.ping_at = now + _PING_S
                pings.append((peer, number))
        return admitted, pings

    def next_deadline(self) -> float:
        return min((self._deadline(one) for one in self._open.values()), default=inf)

    def _deadline(self, one: _Open) -> float:
        return min(one.ping_at, one.timeout.deadline(self._heard_at(one.claimant.claim.peer)) if one.timeout else inf)

    def _heard_at(self, node: str) -> float:
        used = self._neighbours.get(node)
        return -inf if used is None or used.measured is None else used.measured_at - used.measured.silent_s
