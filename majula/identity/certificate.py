"""X.509 certificates: the one for TLS, and those of a mesh's authority.

The certificate for TLS is signed by the node's own key and proves nothing: a node authenticates in the handshake inside the
connection, which is bound to this certificate. So it has no dates or names to check, and is always the same for one key.

An authority's certificate for a node contains its public key and names it as `urn:majula:node:ID`. That is deliberately not a
host name, so that no program mistakes it for one.
"""

from __future__ import annotations

import hashlib
from datetime import UTC, datetime, timedelta
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from cryptography.x509.oid import NameOID
from msgspec import Struct

from majula.identity.keys import NodeKeys, fingerprint, is_node_id
from majula.identity.settings import NODE_S
from majula.operations import datetime_at

CERTIFICATE_BYTES: Final = 8_192
"""The longest accepted certificate; ours have some 400 bytes."""
SKEW_S: Final = 300.0
"""By how much two clocks may differ and both count as right."""
AUTHORITY_S: Final = 10 * 365 * 86_400.0

_URN: Final = "urn:majula:node:"
_DER = serialization.Encoding.DER
# RFC 5280, 4.1.2.5: the date of a certificate that never expires.
_FOR_EVER: Final = datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC)


class CertificateError(Exception):
    """A certificate is invalid for its purpose.

    code: `wrong_authority`, `certificate_expired`, `wrong_certificate`, `wrong_clock`. message: the reason in words.
    """

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code
        self.message = message


class NodeCertificate(Struct, frozen=True):
    """The content of a node's certificate. not_before, expires_at: seconds since 1970."""

    node_id: str
    key: bytes
    not_before: float
    expires_at: float


def self_signed(keys: NodeKeys) -> bytes:
    """Make the certificate for TLS, as DER."""
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, f"majula {fingerprint(keys.public)}")])
    serial = int.from_bytes(hashlib.sha256(keys.public).digest()[:16], "big") >> 1
    builder = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(keys.private.public_key())
        .serial_number(serial or 1)
        .not_valid_before(datetime(2000, 1, 1, tzinfo=UTC))
        .not_valid_after(_FOR_EVER)
    )
    return builder.sign(keys.private, None).public_bytes(_DER)


def make_authority(keys: NodeKeys, *, serial: bytes, now_wall_s: float) -> bytes:
    """Make the certificate of a mesh's authority, as DER. serial: 16 random bytes."""
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, f"majula authority {fingerprint(keys.public)}")])
    builder = (
        _dated(serial, now_wall_s, AUTHORITY_S)
        .subject_name(name)
        .issuer_name(name)
        .public_key(keys.private.public_key())
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_usage(is_authority=True), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(keys.private.public_key()), critical=False)
    )
    return builder.sign(keys.private, None).public_bytes(_DER)


def issue(
    authority: bytes,
    keys: NodeKeys,
    *,
    node_id: str,
    key: bytes,
    serial: bytes,
    now_wall_s: float,
    valid_s: float = NODE_S,
    issuer_node: str = "",
) -> bytes:
    """Make a node's certificate, as DER.

    Args:
        authority: the authority's certificate, DER. keys: the authority's.
        key: the node's ed25519 public key.
        serial: 16 random bytes.
        issuer_node: id of the node that is the authority, where the holder renews the certificate.
    Raises:
        ValueError: the node id or the key is invalid.
    """
    if not is_node_id(node_id):
        raise ValueError("a node id is 1 to 128 of A-Z a-z 0-9 . _ -")
    issuer = x509.load_der_x509_certificate(authority)
    builder = (
        _dated(serial, now_wall_s, valid_s)
        .subject_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, f"majula node {fingerprint(key)}")]))
        .issuer_name(issuer.subject)
        .public_key(Ed25519PublicKey.from_public_bytes(key))
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_usage(is_authority=False), critical=True)
        .add_extension(x509.SubjectAlternativeName([x509.UniformResourceIdentifier(_URN + node_id)]), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(keys.private.public_key()), critical=False)
    )
    if issuer_node:
        name = x509.UniformResourceIdentifier(_URN + issuer_node)
        builder = builder.add_extension(x509.IssuerAlternativeName([name]), critical=False)
    return builder.sign(keys.private, None).public_bytes(_DER)


def issuer_node_of(data: bytes) -> str:
    """The id of the node that has issued this node's own certificate; empty: a former version did not name it."""
    try:
        names = _load(data).extensions.get_extension_for_class(x509.IssuerAlternativeName).value
    except x509.ExtensionNotFound:
        return ""
    return names.get_values_for_type(x509.UniformResourceIdentifier)[0].removeprefix(_URN)


def validity(data: bytes) -> tuple[float, float]:
    """Start and end of a trusted certificate, in seconds since 1970."""
    certificate = _load(data)
    return certificate.not_valid_before_utc.timestamp(), certificate.not_valid_after_utc.timestamp()


def read_certificate(data: bytes) -> NodeCertificate:
    """Read a node's certificate without verifying it; `check` does.

    Raises:
        CertificateError: `wrong_certificate`: it cannot be read, or is not one of a node.
    """
    return _certified(_load(data))


def check(data: bytes, authority: bytes, *, node_id: str, key: bytes, now_wall_s: float) -> NodeCertificate:
    """Verify that this certificate has not expired, was issued by this authority, and belongs to this id and key.

    Its start is not checked. The authority dates no certificate ahead, so one from the future shows only that a clock is wrong.

    Args:
        data, authority: DER; `data` may be anything.
    Raises:
        CertificateError: it is not valid for them.
    """
    certificate = _load(data)
    issuer = x509.load_der_x509_certificate(authority)
    if not _is_issued_by(certificate, issuer):
        raise CertificateError("wrong_authority", "the certificate is not one of this mesh's authority")
    found = _certified(certificate)
    if found.node_id != node_id:
        raise CertificateError("wrong_certificate", "the certificate names another node")
    if found.key != key:
        raise CertificateError("wrong_certificate", "the certificate has another key")
    if now_wall_s >= found.expires_at:
        raise CertificateError("certificate_expired", "the certificate has expired: `majula status` on its node says why")
    issued = issuer.not_valid_after_utc.timestamp()
    if now_wall_s >= issued:
        raise CertificateError("certificate_expired", "the authority's own certificate has expired")
    return found


def check_issued(
    data: bytes, authority: bytes, *, node_id: str, key: bytes, now_wall_s: float, may_be_behind: bool = False
) -> None:
    """Verify a certificate that the authority has just issued, as `check` does.

    If its dates do not hold, the code is `wrong_clock`. may_be_behind: it may begin after `now_wall_s`.
    """
    found = read_certificate(data)
    is_behind = now_wall_s < found.not_before - SKEW_S
    if now_wall_s >= found.expires_at or (is_behind and not may_be_behind):
        here, there = (f"{datetime_at(at):%Y-%m-%d %H:%M} UTC" for at in (now_wall_s, found.not_before))
        raise CertificateError("wrong_clock", f"this machine's clock says {here}, the authority's {there}: set the wrong one")
    check(data, authority, node_id=node_id, key=key, now_wall_s=now_wall_s)


def is_authority(data: bytes) -> bool:
    """Whether this is the certificate of an authority, signed by itself."""
    try:
        certificate = _load(data)
        constraints = certificate.extensions.get_extension_for_class(x509.BasicConstraints).value
        key = _key(certificate)
    except Exception:  # as in `_certified`
        return False
    return constraints.ca and isinstance(key, Ed25519PublicKey) and _is_issued_by(certificate, certificate)


def key_of(data: bytes) -> bytes:
    """The ed25519 public key in a certificate.

    Raises:
        CertificateError: it cannot be read, or has a key of another kind.
    """
    key = _key(_load(data))
    if not isinstance(key, Ed25519PublicKey):
        raise CertificateError("wrong_certificate", "the key of the certificate is not one of ed25519")
    return _raw(key)


def to_pem(der: bytes) -> bytes:
    """The certificate as PEM, for files."""
    return x509.load_der_x509_certificate(der).public_bytes(serialization.Encoding.PEM)


def from_pem(text: bytes) -> bytes:
    """The certificate from a PEM file, as DER.

    Raises:
        CertificateError: it cannot be read.
    """
    try:
        return x509.load_pem_x509_certificate(text).public_bytes(_DER)
    except ValueError as error:
        raise CertificateError("wrong_certificate", f"the certificate cannot be read: {error}") from None


def _load(data: bytes) -> x509.Certificate:
    if len(data) > CERTIFICATE_BYTES:
        raise CertificateError("wrong_certificate", "the certificate is too long")
    try:
        return x509.load_der_x509_certificate(data)
    except Exception as error:  # as in `_certified`
        raise CertificateError("wrong_certificate", "the certificate cannot be read") from error


def _is_issued_by(certificate: x509.Certificate, issuer: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(issuer)
    except Exception:  # as in `_certified`; a wrong signature is one of them
        return False
    # A signature has no unused bits. The library accepts some, and one certificate would have more than one encoding.
    return certificate.public_bytes(_DER).endswith(b"\0" + certificate.signature)


def _certified(certificate: x509.Certificate) -> NodeCertificate:
    try:
        extensions = certificate.extensions
        is_issuer = extensions.get_extension_for_class(x509.BasicConstraints).value.ca
        names = extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        found = names.get_values_for_type(x509.UniformResourceIdentifier)
        begins = certificate.not_valid_before_utc.timestamp()
        ends = certificate.not_valid_after_utc.timestamp()
    except Exception as error:
        # The library raises a different class for each defect (version, name, algorithm, impossible date), without a common base
        # class. Strangers send certificates, and all defects mean the same here.
        raise CertificateError("wrong_certificate", "the certificate names no node") from error
    if is_issuer:
        raise CertificateError("wrong_certificate", "the certificate is an authority's, not a node's")
    key = _key(certificate)
    if len(found) != 1 or not found[0].startswith(_URN) or not isinstance(key, Ed25519PublicKey):
        raise CertificateError("wrong_certificate", "the certificate names no node")
    return NodeCertificate(found[0].removeprefix(_URN), _raw(key), begins, ends)


def _key(certificate: x509.Certificate) -> object:
    try:
        return certificate.public_key()
    except Exception as error:  # as in `_certified`
        raise CertificateError("wrong_certificate", "the key of the certificate cannot be read") from error


def _raw(key: Ed25519PublicKey) -> bytes:
    return key.public_bytes(serialization.Encoding.Raw, serialization.PublicFormat.Raw)


def _dated(serial: bytes, now_wall_s: float, valid_s: float) -> x509.CertificateBuilder:
    # RFC 5280, 4.1.2.2: a positive number of 20 bytes at most.
    begins = datetime_at(int(now_wall_s))
    return (
        x509.CertificateBuilder()
        .serial_number((int.from_bytes(serial[:16], "big") >> 1) or 1)
        .not_valid_before(begins)
        .not_valid_after(begins + timedelta(seconds=int(valid_s)))
    )


def _usage(*, is_authority: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not is_authority,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=is_authority,
        crl_sign=is_authority,
        encipher_only=False,
        decipher_only=False,
    )
