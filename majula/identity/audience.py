"""Encryption of one value for many nodes: each audience has a key, which its nodes get once.

A value is encrypted with a key of its own, and that key with the key of each audience that may read it. So a value has the same
size for one reader as for a thousand. No key is stored: all are drawn anew when the process starts. Nothing here proves who has
written a value; the signature of the announcement that carries it does.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from majula.identity.keys import SEED_BYTES, NodeKeys
from majula.identity.seal import Sealer, SealError

_KEY_BYTES: Final = 32
_NONCE_BYTES: Final = 12
_PURPOSE: Final = b"majula audience 1"


class AudienceCipher:
    """Encrypts and decrypts for audiences, with the keys of one process.

    The methods that open return None for whatever was not made for them.

    Args:
        random_bytes: a cryptographic source, such as `secrets.token_bytes`.
    """

    def __init__(self, random_bytes: Callable[[int], bytes]) -> None:
        keys = NodeKeys(random_bytes(SEED_BYTES))
        self.public = keys.sealing
        """The X25519 key that other nodes need for `seal_for` and `open_from`."""
        self._sealer = Sealer(keys, random_bytes)
        self._random_bytes = random_bytes

    def new_key(self) -> bytes:
        """The key of an audience."""
        return self._random_bytes(_KEY_BYTES)

    def seal_for(self, public: bytes, secret: bytes) -> bytes | None:
        """Encrypt something for one node; None: its key is invalid."""
        try:
            return self._sealer.seal(public, _PURPOSE, secret)
        except SealError:
            return None

    def open_from(self, public: bytes, sealed: bytes) -> bytes | None:
        """Decrypt what one node has sealed for this one."""
        try:
            return self._sealer.open(public, _PURPOSE, sealed)
        except SealError:
            return None

    def seal_value(self, audiences: Mapping[int, bytes], value: bytes) -> tuple[dict[int, bytes], bytes]:
        """Encrypt a value for the audiences with these keys. Returns the value's key for each of them, and the body."""
        own = self.new_key()
        return {number: self._encrypt(key, own) for number, key in audiences.items()}, self._encrypt(own, value)

    def open_value(self, audience_key: bytes, value_key: bytes, body: bytes) -> bytes | None:
        """Decrypt a value that `seal_value` has encrypted."""
        try:
            return _decrypt(_decrypt(audience_key, value_key), body)
        except InvalidTag, ValueError:  # the latter: a key or nonce of a wrong length
            return None

    def _encrypt(self, key: bytes, plain: bytes) -> bytes:
        nonce = self._random_bytes(_NONCE_BYTES)
        return nonce + AESGCM(key).encrypt(nonce, plain, _PURPOSE)


def _decrypt(key: bytes, sealed: bytes) -> bytes:
    return AESGCM(key).decrypt(sealed[:_NONCE_BYTES], sealed[_NONCE_BYTES:], _PURPOSE)
