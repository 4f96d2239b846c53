"""The keys of a node: ed25519 for signatures, X25519 for bodies that are sealed for it. Both are derived from one seed."""

from __future__ import annotations

import hashlib
import re
from typing import Final, NoReturn

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

SEED_BYTES: Final = 32
KEY_BYTES: Final = 32
SIGNATURE_BYTES: Final = 64

_RAW = serialization.Encoding.Raw
_RAW_PUBLIC = serialization.PublicFormat.Raw
_NODE_ID = re.compile(r"[A-Za-z0-9._-]{1,128}")


class NodeKeys:
    """The keys of one node. They are never printed or pickled.

    public, sealing: the two public keys, 32 bytes each.
    """

    __slots__ = ("_seed", "_sign", "public", "sealing", "sealing_private")

    def __init__(self, seed: bytes) -> None:
        self._seed = seed
        self._sign = Ed25519PrivateKey.from_private_bytes(seed)
        self.public = self._sign.public_key().public_bytes(_RAW, _RAW_PUBLIC)
        # The file holds one seed. The derivation separates its two uses, so that neither key reveals anything about the other.
        self.sealing_private = X25519PrivateKey.from_private_bytes(derive(seed, b"majula sealing key 1"))
        self.sealing = self.sealing_private.public_key().public_bytes(_RAW, _RAW_PUBLIC)

    @classmethod
    def from_bytes(cls, seed: bytes) -> NodeKeys:
        """The keys of 32 random bytes.

        Raises:
            ValueError: not 32 bytes.
        """
        if len(seed) != SEED_BYTES:
            raise ValueError(f"keys are made of {SEED_BYTES} random bytes, not {len(seed)}")
        return cls(seed)

    @classmethod
    def from_pem(cls, text: bytes) -> NodeKeys:
        """The keys from a file that `to_pem` has made.

        Raises:
            ValueError: it is not an ed25519 private key.
        """
        try:
            key = serialization.load_pem_private_key(text, password=None)
        except TypeError as error:  # it is encrypted
            raise ValueError(str(error)) from None
        if not isinstance(key, Ed25519PrivateKey):
            raise ValueError("the key is not one of ed25519")
        return cls(key.private_bytes(_RAW, serialization.PrivateFormat.Raw, serialization.NoEncryption()))

    def to_pem(self) -> bytes:
        """The ed25519 key as PKCS 8: what `openssl pkey` reads and what TLS takes."""
        return self._sign.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )

    @property
    def private(self) -> Ed25519PrivateKey:
        """The private key, for certificates."""
        return self._sign

    def sign(self, data: bytes) -> bytes:
        """Sign `data`. It must begin with a label of its purpose, so that the signature is worthless for any other."""
        return self._sign.sign(data)

    def __repr__(self) -> str:
        return f"NodeKeys({fingerprint(self.public)})"

    def __reduce__(self) -> NoReturn:
        raise TypeError("keys are not pickled")


def verify(key: bytes, data: bytes, signature: bytes) -> bool:
    """Whether the ed25519 key has signed exactly this. Never raises, whatever the bytes are."""
    try:
        Ed25519PublicKey.from_public_bytes(key).verify(signature, data)
    except InvalidSignature, ValueError:
        return False
    return True


def derive(secret: bytes, purpose: bytes, *, salt: bytes = b"") -> bytes:
    """Derive 32 bytes by HKDF-SHA256 (RFC 5869). Different purposes give independent keys."""
    return HKDF(algorithm=hashes.SHA256(), length=32, salt=salt, info=purpose).derive(secret)


def fingerprint(key: bytes) -> str:
    """The fingerprint that people compare: 32 hexadecimal digits of the key's SHA-256, in groups of four."""
    digits = hashlib.sha256(key).hexdigest()[:32]
    return ":".join(digits[at : at + 4] for at in range(0, 32, 4))


def is_node_id(text: str) -> bool:
    """Whether the text is a valid node id: 1-128 of A-Za-z0-9._-"""
    return _NODE_ID.fullmatch(text) is not None
