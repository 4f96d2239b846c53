"""How many connections a gateway holds, and who still gets in when it is full.

All listeners of a gateway share `limits.connections`. Beyond it, a new connection is a *spare* one: it may stay just long enough
to say what it wants (`majula.api.acceptor`). A client of the node's own user then gets a place in a *reserve*. Each kind
has its own reserve, so that the owner's programs cannot lock out the owner's commands.

Spare connections and reserves need descriptors. So if the system allows too few, the gateway is full below its limit.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence, Sized
from math import inf
from typing import Final, Literal

from majula.errors import Overloaded
from majula.findings import GATEWAY_FULL, Finding
from majula.gateway.settings import GatewaySettings
from majula.telemetry.operations import COMMAND_AGENT

ListenerKind = Literal["http", "native", "local"]

Reserve = Literal["program", "command", "role", "metrics"]
"""Why a client may pass the limit. The first three are on the local socket; `metrics` is one request on a spare connection."""

ROLE_AGENT: Final = "majula-role"
"""The agent with which a role connects to its own node."""

MAX_SPARES: Final[dict[ListenerKind, int]] = {"http": 512, "native": 64, "local": 64}
MAX_RESERVED: Final = 64
"""The size of the reserve for programs, and of that for commands."""
MAX_RESERVED_ROLES: Final = 256
"""Each store and the NATS bridge is one client."""

MAX_DESCRIPTORS: Final = 1 << 20
"""The limit of descriptors that a node asks for. It covers the highest `limits.connections`."""

MORE_DESCRIPTORS: Final = "raise the hard limit (`ulimit -Hn`, or `LimitNOFILE` of the service) and restart the node"

# What a process needs besides clients: connections to other actors, listening sockets, files, the event loop.
_OWN_DESCRIPTORS = 512
# What each gateway needs beyond its limit. The few roles count as the process's own.
_EXTRA_DESCRIPTORS = sum(MAX_SPARES.values()) + 2 * MAX_RESERVED
_MIN_PLACES = 4

# Clients of a full gateway come and go. The finding stays this long after a refusal, so that it does not flap.
_FINDING_S = 5.0


def needed_descriptors(limits: Sequence[int]) -> int:
    """Return how many descriptors are enough for a process whose gateways have these limits."""
    return _OWN_DESCRIPTORS + sum(limits) + len(limits) * _EXTRA_DESCRIPTORS


def possible_connections(limit: int, *, others: Sequence[int], descriptors: int) -> int:
    """Return the limit that is in force with so many descriptors. others: the limits of the process's other gateways."""
    own = min(_OWN_DESCRIPTORS, descriptors // 4)
    for_clients = descriptors - own - _extra_descriptors(descriptors, gateways=1 + len(others))
    share = for_clients * limit // (limit + sum(others))
    return max(1, min(limit, share))


def _extra_descriptors(descriptors: int, *, gateways: int) -> int:
    return min(gateways * _EXTRA_DESCRIPTORS, descriptors // 8)


def local_reserve(agent: str) -> Reserve:
    """Return the reserve for a client of the node's own user. The agent needs no proof, because that user may do everything."""
    if agent.startswith(COMMAND_AGENT):
        return "command"
    if agent == ROLE_AGENT:
        return "role"
    return "program"


def full_error() -> Overloaded:
    """Return the error for a connection that gets no place."""
    return Overloaded("this gateway accepts no more connections", retry_after_s=1.0, limit="connections")


class Capacity:
    """The places for the connections of one gateway.

    Args:
        sessions: the gateway's open sessions. They can reach the limit first, because an HTTP session needs no connection.
    """

    def __init__(self, settings: GatewaySettings, sessions: Sized) -> None:
        self._sessions = sessions
        self._connections: set[Hashable] = set()
        # Those of the connections that were admitted beyond the limit.
        self._reserved: dict[Reserve, set[Hashable]] = {}
        self._exhausted_at = -inf
        self.apply_settings(settings, descriptors=MAX_DESCRIPTORS)

    def apply_settings(self, settings: GatewaySettings, *, descriptors: int) -> None:
        """Apply the limit, as far as the descriptors of the process allow. Open connections stay."""
        others = settings.other_connections
        gateways = 1 + len(others)
        self._descriptors = descriptors
        self._configured = settings.limits.connections
        self._limit = possible_connections(self._configured, others=others, descriptors=descriptors)
        self._scale = _extra_descriptors(descriptors, gateways=gateways) / (gateways * _EXTRA_DESCRIPTORS)
        self._refused_at = -inf

    @property
    def connections(self) -> int:
        """The connections that have a place."""
        return len(self._connections)

    def max_spares(self, kind: ListenerKind) -> int:
        """Return how many spare connections a listener may hold."""
        return self._scaled(MAX_SPARES[kind])

    def _scaled(self, places: int) -> int:
        return max(_MIN_PLACES, int(places * self._scale))

    def take(self, connection: Hashable, now: float, reserve: Reserve | None = None) -> bool:
        """Give the connection a place within the limit, or else in this reserve. Returns whether there was one."""
        count = len(self._connections)
        if count <= self._limit:
            self._reserved.clear()  # the limit now covers their connections
        if count >= self._limit:
            self._refused_at = now
            if reserve is None:
                return False
            # A reserve is counted by itself, so that it is free also when the limit was lowered far below `count`.
            reserved = self._reserved.setdefault(reserve, set())
            size = MAX_RESERVED_ROLES if reserve == "role" else self._scaled(MAX_RESERVED)
            if len(reserved) >= size:
                return False
            reserved.add(connection)
        self._connections.add(connection)
        return True

    def release(self, connection: Hashable) -> None:
        """Free the place of a connection, if it has one."""
        self._connections.discard(connection)
        for reserved in self._reserved.values():
            reserved.discard(connection)

    def descriptors_exhausted(self, now: float) -> None:
        """Note that a listener has found no free descriptor. Tunnels or mapped paths may have taken them."""
        self._exhausted_at = now

    def findings(self, role: str, now: float) -> Iterator[Finding]:
        """Yield the finding of a full gateway, with its cause."""
        is_at_limit = len(self._connections) >= self._limit or now - self._refused_at < _FINDING_S
        if now - self._exhausted_at < _FINDING_S:
            cause = f"its process has no file descriptor left; {MORE_DESCRIPTORS}"
        elif is_at_limit and self._limit < self._configured:
            cause = f"{self._descriptors} file descriptors allow only {self._limit} connections; {MORE_DESCRIPTORS}"
        elif is_at_limit or len(self._sessions) >= self._configured:
            cause = f"it has reached limits.connections ({self._configured})"
        else:
            return
        yield GATEWAY_FULL(f"{role} refuses new clients: {cause}")
