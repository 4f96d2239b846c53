"""The certificates of proxies, and which one a host gets."""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import sha256

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from msgspec import Struct


class Certificate(Struct, frozen=True):
    """A certificate whose key fits.

    Args:
        copy: name of its file in nginx's folder. nginx reads only copies, so files that are half renewed harm no reload.
        expires_at: seconds since 1970.
    """

    copy: str
    names: tuple[str, ...]
    expires_at: float


def read_certificate(chain: bytes, key: bytes) -> Certificate:
    """Raises ValueError if the two PEM texts cannot be used."""
    try:
        first = x509.load_pem_x509_certificates(chain)[0]
        names = first.extensions.get_extension_for_class(x509.SubjectAlternativeName).value.get_values_for_type(x509.DNSName)
    except (ValueError, x509.ExtensionNotFound, x509.DuplicateExtension, x509.InvalidVersion):
        raise ValueError("it is no certificate in PEM with subject alternative names") from None
    try:
        is_its_key = load_pem_private_key(key, None, unsafe_skip_rsa_key_validation=True).public_key() == first.public_key()
    except (ValueError, TypeError, UnsupportedAlgorithm):
        raise ValueError("its key is not in PEM, or has a password") from None
    if not is_its_key:
        raise ValueError("the key belongs to another certificate")
    return Certificate(
        f"{sha256(chain).hexdigest()[:16]}.pem", tuple(map(str.lower, names)), first.not_valid_after_utc.timestamp()
    )


def covering(host: str, certificates: Iterable[Certificate]) -> Certificate | None:
    """The one that lasts longest. A wildcard stands for one label (RFC 6125, 6.4.3)."""
    wanted = {host, "*." + host.partition(".")[2]}
    return max((one for one in certificates if not wanted.isdisjoint(one.names)), key=lambda one: one.expires_at, default=None)
