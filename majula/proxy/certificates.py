"""The certificates of proxies, and which one a host gets."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from hashlib import sha256
from ipaddress import ip_address
from typing import Final, Literal

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_der_private_key,
    load_pem_private_key,
)
from msgspec import Struct

from majula.wire.saved_text import decode_saved

_WARNING_S: Final = 14 * 86_400.0
_OBTAINED: Final = re.compile(rb"Obtained: ([0-9]{1,12})\s")
_PEM_BODY: Final = re.compile(rb"(-----BEGIN [A-Z0-9 ]+-----)([A-Za-z0-9+/=\s]+)(?=-----END )")


class Certificate(Struct, frozen=True):
    """A certificate whose key fits."""

    copy: str
    """Name of its file in nginx's folder. nginx reads only copies, so files that are half renewed harm no reload."""
    names: tuple[str, ...]
    """Host names and IP addresses."""
    expires_at: float
    """When the certificate expires, in seconds since 1970."""
    begins_at: float = 0.0
    """When the certificate becomes valid, in seconds since 1970."""
    is_current: bool = True
    """Whether the certificate was valid when its files were last read."""
    is_renewed_in_place: bool = False
    """Its successor has the same key and replaces its copy, so nginx needs no reload. A reload closes idle connections, and a
    request that is just being sent on one is lost."""
    obtained_at: float = 0.0
    """When the node got it from its authority; 0: unknown."""

    @property
    def life_s(self) -> float:
        """The certificate's lifetime.

        Authorities backdate the beginning, some by more than a short certificate lasts; that does not count.
        """
        return self.expires_at - max(self.begins_at, self.obtained_at)

    def state(self, now: float) -> Literal["valid", "expiring", "expired"]:
        """The state at `now`: `expiring` in the last 14 days, or in the last sixth of a lifetime below 12 weeks."""
        if now > self.expires_at:
            return "expired"
        return "expiring" if self.expires_at - now < min(_WARNING_S, self.life_s / 6) else "valid"


def with_obtained_at(pem: bytes, now: float) -> bytes:
    """Add a first line from which `read_certificate` takes `obtained_at`. Other readers of PEM skip it (RFC 7468, 2)."""
    return b"Obtained: %d\n%b" % (now, pem)


def read_certificate(chain: bytes, key: bytes, is_renewed_in_place: bool = False) -> tuple[Certificate, bytes]:
    """The certificate, and the content of its copy: the chain from the host's certificate upwards, then the key.

    Raises:
        ValueError: the two files cannot be used.
    """
    certificates = read_chain(chain)
    private = _read_key(key)
    try:
        own = next((candidate for candidate in certificates if candidate.public_key() == private.public_key()), None)
        if own is None:
            raise ValueError("the key belongs to another certificate")
        alternatives = own.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        raise ValueError("it has no subject alternative names, and browsers ignore the common name: issue it anew") from None
    except (x509.DuplicateExtension, x509.UnsupportedGeneralNameType, UnsupportedAlgorithm) as error:
        raise ValueError(f"it is malformed: {error}") from None
    names = (*alternatives.get_values_for_type(x509.DNSName), *alternatives.get_values_for_type(x509.IPAddress))
    content = b"".join(link.public_bytes(Encoding.PEM) for link in _upwards(own, certificates))
    public_key = own.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    obtained = _OBTAINED.match(chain)
    digest = sha256(public_key if is_renewed_in_place else content).hexdigest()
    certificate = Certificate(
        f"{digest[:16]}.pem",
        tuple(str(name).lower() for name in names),
        own.not_valid_after_utc.timestamp(),
        own.not_valid_before_utc.timestamp(),
        is_renewed_in_place=is_renewed_in_place,
        obtained_at=float(obtained[1]) if obtained else 0.0,
    )
    return certificate, content + private.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def read_chain(data: bytes) -> list[x509.Certificate]:
    """The certificates of a file in PEM, or the one of a file in DER. Raises ValueError."""
    text = as_ascii(data)
    try:
        return x509.load_pem_x509_certificates(text) if b"-----BEGIN" in text else [x509.load_der_x509_certificate(data)]
    except ValueError, x509.InvalidVersion:
        if b"-----BEGIN CERTIFICATE-----" in text:
            raise ValueError("a certificate in it is damaged or incomplete") from None
        raise ValueError("it is no certificate in PEM or DER") from None


def covering(host: str, certificates: Iterable[Certificate]) -> Certificate | None:
    """The best certificate for a host: a current one first, then the exact name, then the one that lasts longest.

    A wildcard stands for one label (RFC 6125, 6.4.3).
    """
    wanted = {host} if is_address(host) else {host, "*." + host.partition(".")[2]}
    fitting = (one for one in certificates if not wanted.isdisjoint(one.names))
    return max(fitting, key=lambda one: (one.is_current, host in one.names, one.expires_at), default=None)


def without_name(hosts: Iterable[str], certificates: Collection[Certificate]) -> Certificate | None:
    """The certificate for visitors of an IP address. They name no host in the handshake (RFC 6066, 3), so a node has only one."""
    return next(filter(None, (covering(host, certificates) for host in sorted(hosts) if is_address(host))), None)


def is_address(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def _read_key(data: bytes) -> PrivateKeyTypes:
    text = as_ascii(data)
    load, given = (load_pem_private_key, text) if b"-----BEGIN" in text else (load_der_private_key, data)
    try:
        return load(given, None, unsafe_skip_rsa_key_validation=True)
    except TypeError:
        raise ValueError("its key has a password: store it without one (`openssl pkey`)") from None
    except ValueError, UnsupportedAlgorithm:
        raise ValueError("its key file holds no private key in PEM or DER") from None


def as_ascii(data: bytes) -> bytes:
    """PEM as OpenSSL reads it.

    Editors and shells of Windows write byte order marks and UTF-16; joined files have marks in their middle. Pasted text has
    other line ends, indents or empty lines.
    """
    text = decode_saved(data, "ignore").encode("ascii", errors="ignore")
    return _PEM_BODY.sub(lambda found: b"\n".join([found[1], *found[2].split(), b""]), text)


def _upwards(own: x509.Certificate, certificates: list[x509.Certificate]) -> list[x509.Certificate]:
    """The chain from `own` upwards: each certificate is followed by its issuer (RFC 5246, 7.4.2); the others come last."""
    chain = [own]
    rest = [one for one in dict.fromkeys(certificates) if one != own]
    while issuer := next((one for one in rest if one.subject == chain[-1].issuer), None):
        chain.append(issuer)
        rest.remove(issuer)
    return chain + rest
