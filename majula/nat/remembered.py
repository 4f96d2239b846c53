"""The addresses at which peers have answered on a direct way. A node tries them while its signaling server is away.

Only an address that has answered a probe is kept, so a peer cannot make this node send to an address of its choice for weeks.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Annotated, Final

from msgspec import Meta, Struct

from majula.nat.netcheck import Endpoint
from majula.nat.ways import usable

PEERS: Final = 64
ADDRESSES: Final = 4
"""The most addresses remembered for one peer: a laptop moves between a few networks."""
KEPT_S: Final = 30 * 86_400.0
_RENEWED_S: Final = 86_400.0  # the time of an address in use is this exact, to spare flash memory


class UsedAddress(Struct, frozen=True):
    """An address at which a peer was reached."""

    host: str
    port: int
    used_wall_s: float
    """When a direct way last led there, seconds since 1970."""

    @property
    def endpoint(self) -> Endpoint:
        return self.host, self.port


class RememberedPeer(Struct, frozen=True):
    """What a node keeps of a peer to which it had a direct way."""

    key: Annotated[bytes, Meta(min_length=32, max_length=32)]
    """The peer's ed25519 public key."""
    addresses: Annotated[tuple[UsedAddress, ...], Meta(min_length=1)]
    """The one that was used last comes first."""


Remembered = dict[str, RememberedPeer]
"""The remembered peers by node id. The peer that was noted last comes last."""


def with_ways(peers: Remembered, ways: Mapping[str, tuple[bytes, Endpoint]], now_wall_s: float) -> Remembered:
    """Add the direct ways that are in use now. ways: node id -> its key and address."""
    peers = dict(peers)
    for node, (key, endpoint) in ways.items():
        known = peers.get(node)
        former = known.addresses if known is not None and known.key == key else ()
        if former and former[0].endpoint == endpoint and abs(now_wall_s - former[0].used_wall_s) < _RENEWED_S:
            continue
        if known is None and len(peers) >= PEERS:
            oldest = next((other for other in peers if other not in ways), None)
            if oldest is None:
                continue  # peers in use do not displace each other, or the file would change all the time
            del peers[oldest]
        others = [address for address in former if address.endpoint != endpoint]
        peers.pop(node, None)
        peers[node] = RememberedPeer(key, (UsedAddress(*endpoint, now_wall_s), *others)[:ADDRESSES])
    return peers


def still_valid(
    peers: Remembered, now_wall_s: float, *, is_refused: Callable[[str, bytes], object], allows_loopback: bool
) -> Remembered:
    """The peers without refused nodes, old addresses, and what a file has beyond the bounds.

    An address from the future stays: a machine without a battery starts in the past, and may find no time server either.
    """
    valid: Remembered = {}
    for node, peer in list(peers.items())[-PEERS:]:
        recent = [one for one in peer.addresses[:ADDRESSES] if now_wall_s - one.used_wall_s < KEPT_S]
        addresses = tuple(one for one in recent if usable(one.endpoint, allows_loopback=allows_loopback) == one.endpoint)
        if addresses and not is_refused(node, peer.key):
            valid[node] = RememberedPeer(peer.key, addresses)
    return valid
