"""What a node knows of the time if its own clock is behind, as on a device without a battery.

A member's certificate must be renewed in time by the clock of the authority. Handshakes and heartbeats carry the sender's clock,
so a member follows that of the authority from there by its monotonic clock. Until it knows that clock, it goes by the latest one
among its peers. A wrong peer thus causes one renewal at most, because the new certificate tells the authority's time.

The clocks of others decide only when to renew and what the status says. They decide about no proof.
"""

from __future__ import annotations

from collections.abc import Container
from math import inf
from typing import Final, NamedTuple

from majula.identity.certificate import SKEW_S
from majula.operations import rfc3339

EARLIEST_S: Final = 1_735_689_600.0
"""The beginning of 2025, before Majula existed. A clock that says less was never set."""
REPEATED_S: Final = 3_600.0
"""The authority answers a repeated renewal with the same dates for so long."""
LISTEN_S: Final = 60.0
"""How long a node waits for the clock of a peer after its start, and how long it counts that of a peer that has no link."""
_PEERS: Final = 4_096


class _Heard(NamedTuple):
    lead_s: float  # the peer's wall clock less our monotonic one
    at: float


class PeerClocks:
    """The clocks of the certified peers of one node. In all methods `now` is monotonic, and `wall_s` is this node's clock.

    Args:
        authority: the id of the authority; empty: a certificate of a former version does not name it.
        is_authority: this node is the authority, which goes by its own clock.
    """

    def __init__(self, authority: str, *, is_authority: bool, now: float) -> None:
        self._authority = authority
        self._is_authority = is_authority
        self._began_at = now
        self._authority_lead_s = -inf
        self._peers: dict[str, _Heard] = {}  # the oldest first

    def heard(self, node_id: str, lead_s: float, now: float) -> None:
        """A peer has told its clock. lead_s: that clock less the monotonic one."""
        self._peers.pop(node_id, None)
        self._peers[node_id] = _Heard(lead_s, now)
        if len(self._peers) > _PEERS:
            del self._peers[next(iter(self._peers))]
        if node_id == self._authority:
            self._authority_lead_s = lead_s

    def renewed(self, authority: str, issued_at: float, now: float) -> None:
        """The authority has just answered with a certificate that begins at this time."""
        self._authority = authority
        if not issued_at <= now + self._authority_lead_s <= issued_at + REPEATED_S + SKEW_S:
            self._authority_lead_s = issued_at - now

    def time(self, now: float, wall_s: float) -> float:
        """The later of this node's clock and the authority's."""
        return max(wall_s, now + self._authority_lead_s)

    def renewal_time(self, issued_at: float, reachable: Container[str], now: float, wall_s: float) -> float:
        """The time by which to judge whether a certificate that begins at `issued_at` is due.

        A certificate is also due if it begins after that time. Then the authority's clock was ahead, or only a renewal can tell.
        """
        if now + self._authority_lead_s >= EARLIEST_S:
            return self.time(now, wall_s)
        latest_s = max([wall_s, *self._present(reachable, now).values()])
        has_listened = now >= self._began_at + LISTEN_S
        if self._is_authority:
            # If the clock is behind, a new certificate may be expired for all others. So no member must contradict it.
            was_ahead = has_listened and wall_s >= EARLIEST_S and latest_s < issued_at - SKEW_S
            return wall_s if was_ahead else max(wall_s, issued_at)
        may_ask = has_listened and self._authority_lead_s == -inf
        return latest_s if may_ask else max(latest_s, issued_at)

    def warning(self, issued_at: float, reachable: Container[str], now: float, wall_s: float) -> str:
        """A sentence for the status if this node's clock may be wrong; empty: nothing says so."""
        clocks = self._present(reachable, now)
        if wall_s < EARLIEST_S:
            harm = ", so the authority admits and renews nobody" if self._is_authority else ""
            return f"this machine's clock is not set: it says {rfc3339(wall_s)[:10]}{harm}"
        if self._authority in clocks:
            peer = self._authority
            name = f"the authority {self._authority}"
        else:
            peer = name = max(clocks, key=clocks.__getitem__, default="")
        behind_s = clocks.get(peer, wall_s) - wall_s
        if behind_s > SKEW_S:
            return f"this machine's clock is {_span(behind_s)} behind that of {name}"
        if peer and peer == self._authority:
            is_behind = behind_s < -SKEW_S and peer in reachable
            return f"the clock of {name} is {_span(-behind_s)} behind this machine's" if is_behind else ""
        if wall_s < issued_at - SKEW_S:
            return f"this machine's clock is behind {rfc3339(issued_at)}, when the authority issued its certificate"
        return ""

    def _present(self, reachable: Container[str], now: float) -> dict[str, float]:
        return {node: now + one.lead_s for node, one in self._peers.items() if node in reachable or now < one.at + LISTEN_S}


def _span(seconds: float) -> str:
    """A rough duration, so that the text of a finding does not change each second."""
    unit_s, name = (60, "minutes") if seconds < 7_200 else (3_600, "hours") if seconds < 129_600 else (86_400, "days")
    return f"{seconds / unit_s:,.0f} {name}"
