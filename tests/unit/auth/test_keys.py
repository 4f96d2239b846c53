"""The forms in which the key of an issuer is accepted, and the reasons for refusing others."""

import base64
import json
from datetime import UTC, datetime

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat
from jwt.algorithms import ECAlgorithm, OKPAlgorithm

from majula.auth.keys import signing_keys

PRIVATE = ed25519.Ed25519PrivateKey.from_private_bytes(bytes(range(32)))
PUBLIC = PRIVATE.public_key()
PEM = PUBLIC.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
PRIVATE_PEM = PRIVATE.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
JWK = OKPAlgorithm.to_jwk(PUBLIC, as_dict=True)
OTHER_JWK = OKPAlgorithm.to_jwk(ed25519.Ed25519PrivateKey.from_private_bytes(bytes(32)).public_key(), as_dict=True)
P256_JWK = ECAlgorithm.to_jwk(ec.derive_private_key(2**200, ec.SECP256R1()).public_key(), as_dict=True)


def certificate(encoding):
    name = x509.Name.from_rfc4514_string("CN=shop")
    day = datetime(2024, 1, 1, tzinfo=UTC)
    return x509.CertificateBuilder(name, name, PUBLIC, 1, day, day).sign(PRIVATE, None).public_bytes(encoding)


def key_set(*members):
    return json.dumps({"keys": members})


PUBLISHED = {
    "PEM": PEM,
    "PEM without its lines": "".join(PEM.splitlines()[1:-1]),
    "certificate": certificate(Encoding.PEM).decode(),
    "certificate without the lines of PEM": base64.b64encode(certificate(Encoding.DER)).decode(),
    "JWK": json.dumps(JWK),
    "JWK set": key_set(JWK),
    "JWK set with the key twice": key_set(JWK | {"use": "sig", "alg": "EdDSA", "key_ops": ["verify"]}, JWK),
}


@pytest.mark.parametrize("form", PUBLISHED)
def test_each_published_form_gives_the_public_key_and_is_refused_as_a_secret(form):
    assert signing_keys("EdDSA", PUBLISHED[form]) == [PEM]
    with pytest.raises(ValueError, match="takes a shared secret"):
        signing_keys("HS256", PUBLISHED[form])


@pytest.mark.parametrize("secret", ["s" * 32, '{"random": "0123456789abcdef0123"}', 'it has "kty" 0123456789abcdef0123'])
def test_secret_is_taken_as_it_is_even_if_it_resembles_a_jwk(secret):
    assert signing_keys("HS256", secret) == [secret]


@pytest.mark.parametrize(
    "member",
    [
        OTHER_JWK | {"use": "enc"},
        OTHER_JWK | {"alg": "ECDH-ES"},
        OTHER_JWK | {"key_ops": ["encrypt"]},
        OTHER_JWK | {"key_ops": "verify"},
        OTHER_JWK | {"x": "AA"},
        P256_JWK,
    ],
)
def test_member_of_a_set_that_has_another_purpose_or_is_malformed_verifies_nothing(member):
    assert len(signing_keys("EdDSA", key_set(OTHER_JWK, JWK))) == 2
    assert signing_keys("EdDSA", key_set(member, JWK)) == [PEM]


UNFIT = {
    "URL": ("HS256", "https://login.example/.well-known/jwks.json", "fetches no keys"),
    "short secret": ("HS256", "s" * 31, "at least 32 bytes"),
    "cut JWK set as a secret": ("HS256", key_set(JWK)[:-2], "takes a shared secret"),
    "private key as a secret": ("HS256", PRIVATE_PEM, "takes a shared secret"),
    "SSH key as a secret": (
        "HS256",
        PUBLIC.public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode(),
        "takes a shared secret",
    ),
    "private key": ("EdDSA", PRIVATE_PEM, "this is a private key"),
    "error page": ("EdDSA", "\n<html>Not Found</html>", "this is HTML"),
    "text": ("EdDSA", "no key", "takes a public key in PEM"),
    "not RSA": ("RS256", PEM, "takes an RSA key"),
    "not P-256": ("ES256", PEM, "takes a key on the curve P-256"),
    "other JSON": ("EdDSA", '{"issuer": "shop"}', "not a JWK set"),
    "private member": ("EdDSA", key_set(OTHER_JWK, JWK | {"d": "AA"}), "has a private key"),
    "set for another algorithm": ("EdDSA", key_set(P256_JWK), "set algorithm: ES256"),
    "empty set": ("EdDSA", key_set(), "no signing key for EdDSA, which takes"),
}


@pytest.mark.parametrize("case", UNFIT)
def test_unfit_key_is_refused_with_its_cause(case):
    algorithm, text, cause = UNFIT[case]
    with pytest.raises(ValueError, match=cause):
        signing_keys(algorithm, text)
