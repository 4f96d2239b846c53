"""Which connections a server channel accepts. It decides before TLS begins, so that a refusal costs next to nothing.

`ip_whitelist` comes first; then `max_connections_per_sec`, a token bucket that holds one second's worth; then the number of
handshakes in progress, per address and in all. A refused address is reported once a minute, with the number of its attempts.

The last quarter of the bucket is reserved for addresses that rarely connect. So an address that connects all the time has the
whole rate while it is alone, and otherwise what the others leave. An IPv6 network of 64 bits counts as one address, because a
single host may choose from all of it (RFC 4291, 2.5.4; RFC 8981).

After a start, all peers return at once. So in the first minute, a connection that proves a node gives its token back.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Sequence
from ipaddress import IPv6Address, ip_address, ip_network
from typing import Final

from majula.rates import Bucket, EventThrottle

STRANGER_BYTES: Final = 65_536
"""All input of a connection before its proof. TLS, an HTTP head, the longest HELLO and the longest PROOF need half of it."""
HALF_OPEN: Final = 256
HALF_OPEN_ADDRESS: Final = 32
"""Handshakes in progress, in all and per address. An honest one takes some 10 ms, a stranger can hold one for 30 s."""
ADDRESSES: Final = 4_096
"""Addresses that are remembered. The least recent one is forgotten first, so never one that floods."""

# How many connections in a row an address may open before it counts as frequent: a link that flaps is dialed again after 0.1, 0.2
# and 0.4 s, and then at most once in 5 s.
_BURST: Final = 4.0
_RARELY_PER_S: Final = 0.2
_RETURNING_S: Final = 60.0


class ConnectionAdmission:
    """Admits connections to one server channel.

    Args:
        per_s: connections per second. networks: addresses and networks that may connect; empty: all.
    """

    def __init__(self, *, per_s: int, networks: Sequence[str], now: float) -> None:
        self._asked_at = self._began_at = now
        self._set_rate(per_s, tokens=per_s)
        self._networks = [ip_network(network, strict=False) for network in networks]
        self._half_open: dict[str, int] = {}
        self._half_open_total = 0
        self._calm_at: OrderedDict[str, float] = OrderedDict()  # when an address will count as one that never connected
        self._throttle = EventThrottle()
        self.refused: dict[str, int] = {}
        """Refused connections by reason."""

    def apply_settings(self, *, per_s: int, networks: Sequence[str]) -> None:
        """Apply new limits."""
        self._set_rate(per_s, tokens=min(self._bucket.tokens(self._asked_at), per_s))
        self._networks = [ip_network(network, strict=False) for network in networks]

    def admit(self, address: str, now: float) -> str:
        """Decide about a connection from this IP address. Empty: admitted, so call `handshake_ended` later; else the reason."""
        self._asked_at = now
        if self._networks and not self._is_listed(address):
            return self._refuse("not_listed")
        network = counted_as(address)
        reserved = max(1.0, self._per_s / 4) if self._is_frequent(network, now) else 0.0
        self._note_attempt(network, now)
        if self._bucket.tokens(now) < 1.0 + reserved:
            return self._refuse("too_often")
        if self._half_open_total >= HALF_OPEN or self._half_open.get(network, 0) >= HALF_OPEN_ADDRESS:
            return self._refuse("too_many")
        self._bucket.take(1, now)
        self._half_open_total += 1
        self._half_open[network] = self._half_open.get(network, 0) + 1
        return ""

    def handshake_ended(self, address: str) -> None:
        """An admitted connection has finished its handshake, successfully or not."""
        network = counted_as(address)
        self._half_open_total -= 1
        left = self._half_open.pop(network, 1) - 1
        if left > 0:
            self._half_open[network] = left

    def proved(self, now: float) -> None:
        """An admitted connection has become the link to a node."""
        if now < self._began_at + _RETURNING_S:
            self._bucket.full_at -= self._bucket.interval_s

    @property
    def addresses(self) -> int:
        """How many addresses are remembered."""
        return len(self._calm_at)

    def refusals_to_report(self, address: str, now: float) -> int:
        """Count a refusal of this address. Returns how many to report now; 0: not yet."""
        return self._throttle.occurred(counted_as(address), now)

    def _set_rate(self, per_s: int, *, tokens: float) -> None:
        burst = max(per_s, 2)  # with one token only, nothing could be reserved for others
        self._per_s = per_s
        self._bucket = Bucket(per_s, burst, full_at=self._asked_at + (burst - tokens) / per_s)

    def _refuse(self, reason: str) -> str:
        self.refused[reason] = self.refused.get(reason, 0) + 1
        return reason

    @property
    def _rarely_s(self) -> float:
        """Seconds between two attempts of an address that connects rarely."""
        return 1.0 / max(_RARELY_PER_S, self._per_s / 10)

    def _is_frequent(self, network: str, now: float) -> bool:
        return self._calm_at.get(network, now) - now > (_BURST - 1.0) * self._rarely_s

    def _note_attempt(self, network: str, now: float) -> None:
        """Count an attempt of this network.

        Refused attempts count too. The debt is bounded: after some seconds of silence an address is treated like any other.
        """
        calm_at = max(self._calm_at.pop(network, now), now) + self._rarely_s
        self._calm_at[network] = min(calm_at, now + 2 * _BURST * self._rarely_s)
        if len(self._calm_at) > ADDRESSES:
            self._calm_at.popitem(last=False)

    def _is_listed(self, address: str) -> bool:
        try:
            found = ip_address(address.partition("%")[0])
        except ValueError:
            return False
        mapped = getattr(found, "ipv4_mapped", None)
        return any((mapped or found) in network for network in self._networks)


def counted_as(address: str) -> str:
    """The address or network under which an address is counted."""
    if ":" not in address:
        return address
    try:
        found = IPv6Address(address.strip("[]"))
    except ValueError:
        return address
    if found.ipv4_mapped is not None:
        return str(found.ipv4_mapped)
    # All link-local addresses share one network.
    return str(found) if found.is_link_local else f"{int(found) >> 64:x}/64"
