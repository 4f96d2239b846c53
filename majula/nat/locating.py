"""Finds peers at their remembered addresses, without the signaling server.

    this node                        the peer
    LOCATE, a nonce           ->
                              <-     LOCATED, that nonce
    HELLO of KCP              ->     and so on, as on any link

These three end with a hash whose key is the peer's public key, as `mac1` of WireGuard does. Whoever has the address now, and does
not know that key, sees 33 bytes without a name, and cannot answer. Nor can he connect: he can repeat a LOCATE, but cannot
make the HELLO that has his cookie. The hash proves no identity, because all members know the key. The link's handshake does that.

*Attempts* follow each other after 1 s, then after twice as long each time, up to two minutes. Between the late ones, a LOCATE
with a low TTL (an *opener*, as in `ways`) keeps this node's NAT open for a peer that starts later. It also finds a peer in the
same network.
"""

from __future__ import annotations

import hmac
from collections.abc import Callable, Mapping
from hashlib import blake2s
from math import inf
from typing import Final, NamedTuple

from majula.nat.netcheck import Endpoint
from majula.nat.remembered import RememberedPeer

LOCATE: Final = 105
LOCATED: Final = 106
OPENER_TTL: Final = 2
FOUND_S: Final = 15.0
"""An answer counts for so long: enough to dial, and for the handshake."""

_NONCE_BYTES: Final = 16
_HASH_BYTES: Final = 16
_FIRST_PAUSE_S = 1.0
_MAX_PAUSE_S = 120.0
_KEEP_OPEN_S: Final = 20.0  # NATs forget a mapping after 30 s and more
# After an attempt. A Linux router that has given this node another port, as the peer's datagram came first, forgets it meanwhile.
_SILENT_S: Final = 33.0


class Request(NamedTuple):
    """A LOCATE to send."""

    target: Endpoint
    datagram: bytes
    is_opener: bool
    """Whether the datagram is sent with `OPENER_TTL`."""


class _Sought:
    def __init__(self, peer: RememberedPeer, nonce: bytes, *, opener_at: float, attempt_at: float) -> None:
        self.peer = peer
        self.nonce = nonce
        self.opener_at = opener_at
        self.attempt_at = attempt_at
        self.pause_s = _FIRST_PAUSE_S
        self.found: Endpoint | None = None
        self.found_until = inf


class Locator:
    """Finds peers at their remembered addresses. After each event, and at `next_deadline`, send what `take_requests` returns.

    Args:
        random_bytes: a cryptographic source, such as `secrets.token_bytes`.
    """

    def __init__(self, random_bytes: Callable[[int], bytes]) -> None:
        self._random_bytes = random_bytes
        self._sought: dict[str, _Sought] = {}

    @property
    def found(self) -> dict[str, Endpoint]:
        """The peers that have answered lately, and where."""
        return {node: sought.found for node, sought in self._sought.items() if sought.found is not None}

    @property
    def silent(self) -> list[str]:
        """The other peers that are sought."""
        return sorted(node for node, sought in self._sought.items() if sought.found is None)

    def seek(self, peers: Mapping[str, RememberedPeer], now: float, *, not_before: float = -inf) -> None:
        """Look for exactly these peers from now on. not_before: until then, new ones get only an opener."""
        self._sought = {node: sought for node, sought in self._sought.items() if node in peers}
        for node, peer in peers.items():
            if node in self._sought:
                self._sought[node].peer = peer
            else:
                nonce = self._random_bytes(_NONCE_BYTES)
                self._sought[node] = _Sought(peer, nonce, opener_at=now, attempt_at=max(now, not_before))

    def hurry(self, node: str, now: float) -> None:
        """Somebody wants a link to this node: begin with the short pauses again."""
        sought = self._sought.get(node)
        if sought is not None and sought.found is None:
            sought.attempt_at = now
            sought.pause_s = _FIRST_PAUSE_S

    def receive(self, datagram: bytes, sender: Endpoint, now: float) -> str:
        """Take a LOCATED. Returns the node that it has found; empty: none."""
        for node, sought in self._sought.items():
            is_answer = datagram[:-_HASH_BYTES] == _unhashed(LOCATED, sought.nonce) and without_hash(datagram, sought.peer.key)
            if is_answer and any(address.endpoint == sender for address in sought.peer.addresses):
                sought.found = sender
                sought.found_until = now + FOUND_S
                sought.nonce = self._random_bytes(_NONCE_BYTES)  # so the fastest address wins, and no answer counts twice
                return node
        return ""

    def take_requests(self, now: float) -> list[Request]:
        requests: list[Request] = []
        for sought in self._sought.values():
            if now >= sought.found_until:
                sought.found = None
                sought.found_until = inf
            if now < min(sought.attempt_at, sought.opener_at):
                continue
            is_opener = now < sought.attempt_at
            sought.opener_at = now + (_KEEP_OPEN_S if is_opener else _SILENT_S)
            if not is_opener:
                # Up to a quarter shorter, or two nodes could spoil each other's attempts forever.
                sought.attempt_at = now + sought.pause_s * (1 - self._random_bytes(1)[0] / 1_024)
                sought.pause_s = min(2 * sought.pause_s, _MAX_PAUSE_S)
            datagram = with_hash(_unhashed(LOCATE, sought.nonce), sought.peer.key)
            requests += [Request(address.endpoint, datagram, is_opener) for address in sought.peer.addresses]
        return requests

    def next_deadline(self) -> float:
        return min((min(one.attempt_at, one.opener_at, one.found_until) for one in self._sought.values()), default=inf)


def answer(request: bytes, own_key: bytes) -> bytes | None:
    """The answer to a LOCATE, as long as it is. None: it is not for the node with this public key."""
    content = without_hash(request, own_key)
    if content is None or len(content) != _NONCE_BYTES + 1 or content[4] != LOCATE:
        return None
    return with_hash(_unhashed(LOCATED, content[:4] + content[5:]), own_key)


def with_hash(datagram: bytes, key: bytes) -> bytes:
    """The datagram, followed by its keyed hash. key: the public key of the node that is looked for, or dialed."""
    return datagram + blake2s(datagram, key=key, digest_size=_HASH_BYTES, person=b"locate 1").digest()


def without_hash(datagram: bytes, key: bytes) -> bytes | None:
    """The reverse of `with_hash`; None: the hash is wrong."""
    content = datagram[:-_HASH_BYTES]
    return content if hmac.compare_digest(datagram, with_hash(content, key)) else None


def _unhashed(command: int, nonce: bytes) -> bytes:
    return nonce[:4] + bytes([command]) + nonce[4:]
