"""The search for a port between a NAT that changes the port for each destination, and one that keeps it but filters by port.

The second NAT admits only ports to which its node has sent, and nobody knows which port the first one will take. So both guess:

1. The *prober*, whose port is stable, sends to `PROBES` random ports of the peer's host. Its NAT now admits these.
2. The *binder* opens up to `SOCKETS` sockets, and probes the stable port from each. Its NAT gives each another port.

One socket in 50 passes, so all of them miss in one search of 170. The binder keeps the first socket that is answered.

The prober goes first because its NAT is mostly the next router. Its probes can then have a TTL so low that they end just behind
that router: the peer's carrier sees no scan, and a Linux router there does not reserve the ports (see `ways`).

Each datagram takes an entry in the table of a router, and small routers fail at some thousands. Hence the budget and the pauses.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from math import inf
from typing import Final, NamedTuple

from majula.nat.netcheck import Endpoint
from majula.rates import Bucket

PORTS: Final = range(1_024, 65_536)
PROBES: Final = 1_280
SOCKETS: Final = 256

# The TTLs of the prober in successive searches. 64 is for NATs in a row; 3 and 4 are for those against a Linux router.
_TTLS: Final = (2, 64, 2, 3, 4)
# From one beginning to the next. A search sends for 7 s, and Linux keeps its entries for 30 s.
_FIRST_PAUSE_S: Final = 40
_MAX_PAUSE_S: Final = 3_600
# For all peers together, whether the searches succeed or not.
_BURST: Final = 2
_INTERVAL_S: Final = 30.0
_REMEMBERED: Final = 256  # pairs of hosts
# Traffic is steady if there was some in so many different seconds of this period.
_STEADY_SECONDS: Final = 3
_STEADY_PERIOD_S: Final = 30.0


class Plan(NamedTuple):
    """What one end does in a search. target: the public address that the peer has named."""

    own_host: str
    target: Endpoint
    is_prober: bool

    @property
    def hosts(self) -> tuple[str, str]:
        return self.own_host, self.target[0]


class Traffic:
    """When programs have sent to one peer. A single call or message is not worth a search."""

    def __init__(self) -> None:
        self._seconds: deque[int] = deque(maxlen=_STEADY_SECONDS)

    def add(self, now: float) -> None:
        if int(now) not in self._seconds:
            self._seconds.append(int(now))

    def is_steady(self, now: float) -> bool:
        return len(self._seconds) == _STEADY_SECONDS and now - self._seconds[0] <= _STEADY_PERIOD_S


class _History(NamedTuple):
    """The searches between two hosts. failures: in a row. ttl_index: for the next search."""

    began_at: float = -inf
    failures: int = 0
    ttl_index: int = 0

    @property
    def next_at(self) -> float:
        """When the pause ends. A success has one too: if a probe meets its leftovers, a Linux router changes the stable port."""
        pause_s = _FIRST_PAUSE_S << max(0, self.failures - 1)
        return self.began_at + min(pause_s, _MAX_PAUSE_S)


class Pauses:
    """When this node may search. A pause holds for a pair of hosts: a new link does not end it, but a new network does."""

    def __init__(self) -> None:
        self._budget = Bucket(1 / _INTERVAL_S, _BURST)
        self._history: OrderedDict[tuple[str, str], _History] = OrderedDict()

    def allows(self, plan: Plan, now: float) -> bool:
        history = self._history.get(plan.hosts, _History())
        return now >= max(history.next_at, self._budget.ready_at)

    def has_failed(self, plan: Plan) -> bool:
        return self._history.get(plan.hosts, _History()).failures > 0

    def begin(self, plan: Plan, now: float) -> int:
        """Count a search, as failed until `succeeded` is called. Returns the TTL for the prober."""
        self._budget.take(1, now)
        before = self._history.pop(plan.hosts, _History())
        self._history[plan.hosts] = _History(now, before.failures + 1, before.ttl_index + 1)
        if len(self._history) > _REMEMBERED:
            self._history.popitem(last=False)
        return _TTLS[before.ttl_index % len(_TTLS)]

    def succeeded(self, plan: Plan) -> None:
        """The search that has begun last has found a way. The next one takes the same TTL."""
        history = self._history[plan.hosts]
        self._history[plan.hosts] = history._replace(failures=0, ttl_index=history.ttl_index - 1)
