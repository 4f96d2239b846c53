"""Which handshakes are held, and what they wait for. `majula.routing.claimants` explains the rule.

The link probes the holder by a heartbeat if it has a connection to it, and asks the router if the mesh reaches it. Both run at
once. An answer to either refuses the claimant; it is admitted when both have found the holder gone.
"""

from __future__ import annotations

from math import inf
from typing import Final

from majula.link.connection import Connection
from majula.link.handshake import PROBE
from majula.link.protocol import LinkProtocol
from majula.link.resolution import is_same_dialer
from majula.messages import link
from majula.routing.claimants import PROBE_TIMEOUT_S, ProbeTimeout
from majula.routing.forwarding import Hop

REDIAL_TIMEOUT_S: Final = 0.3
"""A redial with the epoch of the holder is nearly always the holder itself, which has roamed and waits for its link."""


def may_be_other_machine(claimant: Connection, existing: Connection) -> bool:
    """Whether a proven connection has the key of an open one, and may nevertheless lead to another machine."""
    hello = claimant.peer_hello()
    peer = existing.peer
    # `resolve` decides about a successor with another key, and about further connections.
    if peer is None or peer.key != hello.key or hello.connection > 0:
        return False
    if peer.boot_epoch != hello.boot_epoch:
        return True
    # The snapshot of a running machine has its epoch and its dialer, so it looks like a redial. But a dialer has one first
    # connection at a time, so only after a true redial does the existing connection leave a probe unanswered.
    is_redial = not claimant.is_dialed and is_same_dialer(hello.link, peer.link)
    return is_redial and PROBE in existing.protocol.handshake.capabilities


def is_other_start_in_mesh(claimant: Connection, hop: Hop | None, existing: Connection | None) -> bool:
    """Whether the mesh reaches another start of the claimant's node, with the same key.

    Args:
        hop: the node's row in the forwarding table, if it has one.
        existing: the first connection of this link to the node, if it has one.
    """
    hello = claimant.peer_hello()
    if hop is None or hello.connection != 0:
        return False
    # The table lags behind a start that was admitted just now.
    if existing is not None and existing.peer is not None and existing.peer.boot_epoch == hello.boot_epoch:
        return False
    return hop.key == hello.key and hop.boot_epoch != hello.boot_epoch


class Holder:
    """The open connection whose place is claimed. Creating it probes the peer. host: the peer's host; empty: not known."""

    def __init__(self, protocol: LinkProtocol, host: str, now: float, *, is_redial: bool) -> None:
        self.protocol = protocol
        self.host = host
        heartbeat = protocol.heartbeat
        heartbeat.probe(now)
        timeout_s = REDIAL_TIMEOUT_S if is_redial else PROBE_TIMEOUT_S
        if PROBE not in protocol.handshake.capabilities:
            timeout_s = max(timeout_s, 1.5 * heartbeat.agreed[0])
        measured = heartbeat.statistics()
        self._timeout = ProbeTimeout(now, rtt_s=(measured.rtt_ms + 4 * measured.variation_ms) / 1e3, timeout_s=timeout_s)

    @property
    def has_answered(self) -> bool:
        return self.protocol.ended is None and self.protocol.heartbeat.has_answered(self._timeout.began_at)

    @property
    def _is_silent(self) -> bool:
        return self.protocol.ended is not None or self.protocol.heartbeat.is_stalled

    def is_gone(self, now: float) -> bool:
        return self._is_silent or self._timeout.is_over(now, self.protocol.heartbeat.statistics().heard_at)

    def next_deadline(self) -> float:
        if self._is_silent:
            return self._timeout.began_at
        return self._timeout.deadline(self.protocol.heartbeat.statistics().heard_at)


class PendingKeyClaim:
    """The claim of one held connection. message: the claim as the router gets it. holder: the connection whose place is claimed;
    None: this link has no connection to it.

    Attributes:
        kept: the host of a holder that has answered, as far as it is known; None: none has answered.
    """

    def __init__(self, message: link.NodeKeyClaim, holder: Holder | None, *, awaits_router: bool) -> None:
        self.message = message
        self.holder = holder
        self.awaits_router = awaits_router
        self.kept: str | None = None
        self._awaited = holder

    def receive(self, verdict: link.Verdict) -> None:
        """Take a verdict of the router, for whichever claim."""
        if verdict.number == self.message.number:
            self.awaits_router = False
            if verdict.is_refused:
                self.kept = verdict.kept

    def is_settled(self, now: float) -> bool:
        """Whether the claimant can be refused now, or admitted if `kept` is None."""
        if self.holder is not None and self.holder.has_answered:
            self.kept = self.holder.host
        elif self._awaited is not None and self._awaited.is_gone(now):
            self._awaited = None
        return self.kept is not None or (self._awaited is None and not self.awaits_router)

    def next_deadline(self) -> float:
        return inf if self._awaited is None else self._awaited.next_deadline()
