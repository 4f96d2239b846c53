"""Tells the identity actor the clocks of certified peers (`majula.identity.clocks`). Part of a link actor."""

from __future__ import annotations

from math import inf
from typing import Final

from majula import roles
from majula.actorsystem.actor import MajulaActor
from majula.messages.link import ClockHeard
from majula.system import clock

_STEP_S: Final = 30.0  # far below the difference that is tolerated, and above the delay of most heartbeats
_PEERS: Final = 4_096


class ClockReports:
    """Reports the clock of each handshake, and that of a heartbeat if the peer's clock was set since."""

    def __init__(self, actor: MajulaActor) -> None:
        self._actor = actor
        self._leads_s: dict[str, float] = {}  # the longest unchanged first

    def proven(self, node_id: str, clock_ms: int) -> None:
        """A peer has proven its certificate, and with it the clock in its HELLO."""
        if clock_ms:  # the signaling server of a former version tells none
            self._report(node_id, clock_ms / 1e3 - clock.now())

    def beat(self, node_id: str, clock_ms: int) -> None:
        """A heartbeat has come. A peer without a certificate is ignored."""
        if node_id in self._leads_s:
            lead_s = clock_ms / 1e3 - clock.now()
            if abs(lead_s - self._leads_s[node_id]) > _STEP_S:
                self._report(node_id, lead_s)

    def identity_started(self) -> None:
        """Report the next heartbeat of each peer."""
        self._leads_s = dict.fromkeys(self._leads_s, inf)

    def _report(self, node_id: str, lead_s: float) -> None:
        self._leads_s.pop(node_id, None)
        self._leads_s[node_id] = lead_s
        if len(self._leads_s) > _PEERS:
            del self._leads_s[next(iter(self._leads_s))]
        self._actor.send_role(roles.IDENTITY, ClockHeard(node_id, lead_s))
