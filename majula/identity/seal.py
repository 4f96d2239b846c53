"""End-to-end encryption of message bodies between two nodes: X25519, HKDF, AES-256-GCM.

    sealed = salt (16 bytes) | ciphertext and tag          salt = stream (10 random bytes) | number (48 bits)

Each sealer draws a random *stream* when it starts; every link of a node has its own sealer. The key is derived from the shared
secret, the stream and both public keys, sender first. The nonce is the number, a counter. So no pair of key and nonce is used
twice: not by two links of a node, not after a restart, not by two senders with equal sequences, and not in the two directions.

The caller decides what is authenticated beside the body: the part of the header that does not change on the path.

There is no forward secrecy: nodes use their long-lived keys, so a stolen key also opens recorded bodies. Between neighbours TLS,
which has forward secrecy, protects them in addition.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from majula.identity.keys import KEY_BYTES, NodeKeys, derive

SALT_BYTES: Final = 16
TAG_BYTES: Final = 16
OVERHEAD_BYTES: Final = SALT_BYTES + TAG_BYTES
"""How much longer a sealed body is."""

CACHED: Final = 4_096
"""Cached shared secrets, and cached keys of streams. Deriving one takes 50 us."""

_STREAM_BYTES: Final = 10
_NUMBER_BYTES: Final = 6
_NUMBERS: Final = 1 << 8 * _NUMBER_BYTES
_PURPOSE: Final = b"majula seal 1"
# The nonce's first bytes. AES-GCM takes 1.5 us for 128 B and 9 us for 64 KiB where the processor has AES; ChaCha20-Poly1305 2.9
# and 24 us.
_ZEROS: Final = bytes(12 - _NUMBER_BYTES)


class SealError(Exception):
    """The key is invalid, or the body was not sealed by that node for this one with that header. It says no more, on purpose."""


class Sealer:
    """Seals bodies for other nodes and opens theirs.

    Args:
        keys: this node's keys.
        random_bytes: a cryptographic source, such as `secrets.token_bytes`.
    """

    def __init__(self, keys: NodeKeys, random_bytes: Callable[[int], bytes]) -> None:
        self._keys = keys
        self._random_bytes = random_bytes
        self._number = 0
        self._stream = random_bytes(_STREAM_BYTES)
        self._shared: OrderedDict[bytes, bytes] = OrderedDict()
        self._sealing: OrderedDict[bytes, AESGCM] = OrderedDict()
        self._opening: OrderedDict[bytes, AESGCM] = OrderedDict()

    def seal(self, key: bytes, aad: bytes, body: bytes) -> bytes:
        """Encrypt a body for the node with this X25519 key.

        Raises:
            SealError: the key is invalid.
        """
        cipher = self._sealing.get(key)
        if cipher is None:
            secret = derive(self._secret(key), _PURPOSE + self._keys.sealing + key, salt=self._stream)
            cipher = self._sealing[key] = AESGCM(secret)
            _shorten(self._sealing)
        number = self._number.to_bytes(_NUMBER_BYTES, "big")
        sealed = b"".join((self._stream, number, cipher.encrypt(_ZEROS + number, body, aad)))
        self._number += 1
        if self._number == _NUMBERS:
            self._stream = self._random_bytes(_STREAM_BYTES)
            self._number = 0
            self._sealing.clear()
        return sealed

    def open(self, key: bytes, aad: bytes, body: bytes, *, is_own: bool = False) -> bytes:
        """Decrypt a body from the node with this X25519 key; is_own: a body from this node for that one.

        Raises:
            SealError: that node has not sealed exactly this.
        """
        if len(body) < OVERHEAD_BYTES or len(key) != KEY_BYTES:
            raise SealError
        name = key + body[:_STREAM_BYTES] if not is_own else self._keys.sealing + key + body[:_STREAM_BYTES]
        kept = self._opening.get(name)
        cipher = kept
        if cipher is None:
            parties = self._keys.sealing + key if is_own else key + self._keys.sealing
            secret = derive(self._secret(key), _PURPOSE + parties, salt=body[:_STREAM_BYTES])
            cipher = AESGCM(secret)
        try:
            opened = cipher.decrypt(_ZEROS + body[_STREAM_BYTES:SALT_BYTES], body[SALT_BYTES:], aad)
        except InvalidTag:
            raise SealError from None
        if kept is None:
            # Cached only after it has opened a body: streams that a stranger invents must not displace those in use.
            self._opening[name] = cipher
            _shorten(self._opening)
        return opened

    def statistics(self) -> dict[str, int]:
        return {"sealed": self._number, "sealing_keys": len(self._sealing), "opening_keys": len(self._opening)}

    def _secret(self, key: bytes) -> bytes:
        shared = self._shared.get(key)
        if shared is None:
            try:
                shared = self._keys.sealing_private.exchange(X25519PublicKey.from_public_bytes(key))
            except ValueError:  # not 32 bytes, or a point of small order
                raise SealError from None
            self._shared[key] = shared
            _shorten(self._shared)
        return shared


def _shorten(cache: OrderedDict[bytes, bytes] | OrderedDict[bytes, AESGCM]) -> None:
    if len(cache) > CACHED:
        cache.popitem(last=False)
