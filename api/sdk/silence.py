"""When a client leaves a silent gateway. Pure.

A *silence* begins when a request has expired, and ends with the next byte of the gateway. Until then the client repeats a round:
it pings, waits, and probes all gateways that its addresses lead to (`failover`). Their answers decide:

    none        The client stays, because it has nowhere to go.
    `active`    It stays. Its gateway is alive, and the ping waits behind a rate limit, backpressure or a slow line.
    `idle`      Its gateway is alive, but the connection carries nothing. It leaves when TCP has had its time to recover.
    `absent`    Only other gateways answer, so it leaves.

`api/javascript/src/failover.js` follows the same rules.
"""

from __future__ import annotations

from math import inf
from random import Random

from majula.api.sdk.events import Effect, ProbeGateways, Send
from majula.wire.headers import Ping
from majula.wire.probes import SessionStatus

LONG_POLL_S = 3.0
"""While a watch or a standby waits at the node, so much time without a byte counts as an expired request. Their own requests
expire only after 11 to 40 s."""

PONG_S = 1.0
"""The least time for the answer to a ping. Up to half is added at random, so that a gateway's clients do not probe together."""

FIRST_PAUSE_S = 0.5
MAX_PAUSE_S = 8.0
"""The pause between two rounds doubles up to this, because the gateway may be silent for being busy."""


class Silence:
    """One silence of a gateway.

    Args:
        heard_at: when its last byte came.
        random: the source for the jitter.
    """

    def __init__(self, *, heard_at: float, random: Random, now: float) -> None:
        self.due_at = now
        """When `advance` is due; infinity: probes are under way."""
        self._heard_at = heard_at
        self._random = random
        self._has_pinged = False
        self._pause_s = FIRST_PAUSE_S
        self._recovered_at = inf  # by then a connection that is intact has carried bytes again

    @property
    def is_probing(self) -> bool:
        return self.due_at == inf

    def advance(self, now: float) -> Effect:
        """Return the next step of the round."""
        if self._has_pinged:
            self.due_at = inf
            return ProbeGateways()
        self._has_pinged = True
        self.due_at = now + PONG_S * self._random.uniform(1.0, 1.5)
        return Send(Ping(0))

    def end_round(self, status: SessionStatus | None, now: float) -> bool:
        """Take the result of the probes. Returns whether the client leaves."""
        if status in ("idle", "active") and self._recovered_at == inf:
            # After an outage a new connection works at once. TCP doubles its pauses, so the old one may need as long again.
            self._recovered_at = now + (now - self._heard_at)
        self._has_pinged = False
        self.due_at = now + self._pause_s * self._random.uniform(0.5, 1.0)
        self._pause_s = min(2 * self._pause_s, MAX_PAUSE_S)
        if status is None or status == "active":
            return False
        # Behind a load balancer, an earlier round may have reached the client's gateway although this one has not.
        is_gateway_alive = self._recovered_at < inf
        return not is_gateway_alive or now >= self._recovered_at
