"""The key of an issuer, in the forms in which it is published: a secret, a public key, a certificate, or a JWK set (RFC 7517).

This module loads PyJWT, so only a node that has an issuer imports it. No error contains a part of a key.
"""

from __future__ import annotations

import base64
from typing import Any, TypeGuard

import jwt
import msgspec
from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_der_public_key, load_pem_public_key

from majula.auth.issuers import Algorithm

_SECRET_BYTES = 32  # RFC 7518, 3.2: as long as the hash
_RSA_BITS = range(2_048, 8_192 + 1)  # RFC 7518, 3.3. With a longer key, each false token would cost milliseconds
_KEY_KINDS: dict[Algorithm, str] = {
    "RS256": "an RSA key of 2,048 to 8,192 bits",
    "ES256": "a key on the curve P-256",
    "EdDSA": "an Ed25519 or Ed448 key",
}
_NOT_A_SECRET = "HS256 takes a shared secret, and this is a key of a pair, or a JWK set: name its algorithm"  # noqa: S105 - a message

PublicKey = rsa.RSAPublicKey | ec.EllipticCurvePublicKey | ed25519.Ed25519PublicKey | ed448.Ed448PublicKey


def signing_keys(algorithm: Algorithm, text: str) -> list[str]:
    """The different keys that an entry's `key` has for its algorithm: the secret, or public keys in PEM.

    Raises ValueError with the text of the problem.
    """
    if text.startswith(("https://", "http://")):
        raise ValueError("the node fetches no keys: save what this URL returns in a file, and write file:PATH")
    if algorithm == "HS256":
        load_key(algorithm, text)
        return [text]
    keys = _keys_of_set(algorithm, text) if _is_json(text) else [_public_key(algorithm, text)]
    return list(dict.fromkeys(key.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode() for key in keys))


def load_key(algorithm: Algorithm, text: str) -> jwt.Key:
    """One of `signing_keys`, as PyJWT takes it. Raises ValueError with the text of the problem."""
    if algorithm == "HS256":
        return _secret(text)
    return jwt.Key.load(_public_key(algorithm, text), algorithm)


def _secret(text: str) -> jwt.Key:
    """Everybody knows a published key, so none of its forms may become a secret."""
    data = text.encode("utf-8", "surrogateescape")
    if len(data) < _SECRET_BYTES:
        raise ValueError(f"a secret for HS256 has at least {_SECRET_BYTES} bytes: make one by `openssl rand -hex 32`")
    if (_is_json(text) and '"kty"' in text) or _parse_public_key(data) is not None:
        raise ValueError(_NOT_A_SECRET)
    try:
        return jwt.Key.load(data, "HS256")
    except jwt.InvalidKeyError:
        raise ValueError(_NOT_A_SECRET) from None


def _public_key(algorithm: Algorithm, text: str) -> PublicKey:
    if "PRIVATE KEY" in text:
        raise ValueError(
            "this is a private key, which only the issuer needs: `openssl pkey -in FILE -pubout` prints the public one"
        )
    if text.lstrip().startswith("<"):
        raise ValueError("this is HTML or XML, perhaps an error page: save the issuer's public key, a certificate, or a JWK set")
    key = _parse_public_key(text.encode("utf-8", "surrogateescape"))
    if key is None:
        raise ValueError(
            f"{algorithm} takes a public key in PEM (-----BEGIN PUBLIC KEY-----), a certificate, or a JWK set;"
            " a certificate is PEM too, and PEM has real line breaks"
        )
    if not _fits(key, algorithm):
        raise ValueError(f"{algorithm} takes {_KEY_KINDS[algorithm]}, and this is another one")
    return key


def _parse_public_key(data: bytes) -> object:
    """A public key, or that of the first certificate; None: it is neither. Keycloak shows both without the lines of PEM."""
    try:
        if b"PUBLIC KEY-----" in data:
            return load_pem_public_key(data)
        if b"CERTIFICATE-----" in data:
            return x509.load_pem_x509_certificate(data).public_key()
        der = base64.b64decode(data)
        try:
            return load_der_public_key(der)
        except ValueError:
            return x509.load_der_x509_certificate(der).public_key()
    except ValueError, UnsupportedAlgorithm, x509.InvalidVersion:
        return None


def _fits(key: object, algorithm: Algorithm) -> TypeGuard[PublicKey]:
    if algorithm == "RS256":
        return isinstance(key, rsa.RSAPublicKey) and key.key_size in _RSA_BITS
    if algorithm == "ES256":
        return isinstance(key, ec.EllipticCurvePublicKey) and isinstance(key.curve, ec.SECP256R1)
    return isinstance(key, ed25519.Ed25519PublicKey | ed448.Ed448PublicKey)


def _is_json(text: str) -> bool:
    return text.lstrip().startswith(("{", "["))


def _keys_of_set(algorithm: Algorithm, text: str) -> list[PublicKey]:
    members = _members(text)
    if any("d" in member for member in members):
        raise ValueError("this JWK set has a private key, which only the issuer needs: save the set that it publishes")
    keys = [key for member in members if (key := _signing_key(algorithm, member)) is not None]
    if keys:
        return keys
    for other in _KEY_KINDS:
        if any(_signing_key(other, member) is not None for member in members):
            raise ValueError(f"this JWK set has no signing key for {algorithm}, but one for {other}: set algorithm: {other}")
    raise ValueError(f"this JWK set has no signing key for {algorithm}, which takes {_KEY_KINDS[algorithm]}")


def _members(text: str) -> list[dict[str, Any]]:
    """The JWKs of a set. A single JWK is a set of one."""
    try:
        document = msgspec.json.decode(text, type=dict[str, Any])
        return [document] if "kty" in document else msgspec.convert(document.get("keys"), list[dict[str, Any]])
    except msgspec.DecodeError, UnicodeError, RecursionError:
        raise ValueError('this is not a JWK set, {"keys": [...]}: save what the issuer\'s `jwks_uri` returns') from None


def _signing_key(algorithm: Algorithm, member: dict[str, Any]) -> PublicKey | None:
    """None: the member has another purpose, or is malformed. A reader ignores such members (RFC 7517, 5)."""
    if member.get("use", "sig") != "sig" or member.get("alg", algorithm) != algorithm:
        return None
    operations = member.get("key_ops", ["verify"])
    if not isinstance(operations, list) or "verify" not in operations:
        return None
    try:
        key = jwt.get_algorithm_by_name(algorithm).from_jwk(member)
    except jwt.PyJWTError, ValueError, TypeError, UnsupportedAlgorithm:
        return None
    return key if _fits(key, algorithm) else None
