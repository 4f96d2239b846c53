"""Entries for identity providers: from the node's file and the saved keys to the sessions of a gateway."""

import json
from datetime import UTC, datetime
from functools import cache

import jwt
import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from majula.auth.signed import Verifier
from majula.auth.tokens import Unverified
from majula.config.issuers import issuers_of
from majula.errors import Unauthorized
from tests.signing import SECRET, WALL, signed
from tests.unit.gateway.shop import Shop

URL = "https://login.example.org/"
ENTRY = {"name": "shop", "issuer": URL, "algorithm": "ES256", "key": "file:keys", "scopes": ["call:cart.*"]}
USER = "123e4567-e89b-12d3-a456-426614174000"


@cache
def private(number, algorithm):
    if algorithm == "RS256":
        return rsa.generate_private_key(65_537, 2_048)
    return ec.generate_private_key(ec.SECP256R1()) if algorithm == "ES256" else ed25519.Ed25519PrivateKey.generate()


def jwk(number=0, algorithm="ES256", **fields):
    member = jwt.get_algorithm_by_name(algorithm).to_jwk(private(number, algorithm).public_key(), as_dict=True)
    member.pop("key_ops", None)
    return member | fields


def key_set(*members):
    return json.dumps({"keys": members})


def certificate(number=0):
    """One that has long expired."""
    key, name, day = private(number, "ES256"), x509.Name.from_rfc4514_string("CN=shop"), datetime(2001, 1, 1, tzinfo=UTC)
    return (
        x509.CertificateBuilder(name, name, key.public_key(), 1, day, day).sign(key, SHA256()).public_bytes(Encoding.PEM).decode()
    )


def bare(pem):
    return "".join(pem.splitlines()[1:-1])


def token(number=0, algorithm="ES256", **claims):
    return signed(key=private(number, algorithm), algorithm=algorithm, headers={"kid": "k"}, **{"iss": URL} | claims)


def node_file(files, keys, *changes, encoding="utf-8"):
    """Save the keys, and return a file with an entry for each change."""
    files.secret("keys", "").write_bytes(keys.encode(encoding))
    entries = [ENTRY | change for change in changes or [{}]]
    return f"node_id: n1\nmajula_servers: [{{port: 18080, auth: token}}]\ntoken_issuers: {json.dumps(entries)}\n"


def issuers(files, keys, *changes, **options):
    return issuers_of(files.load(node_file(files, keys, *changes, **options)).config)


FORMS = {
    "certificate": certificate(),
    "chain": certificate() + certificate(1),
    "bare certificate": bare(certificate()),
    "bare key": bare(private(0, "ES256").public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()),
    "set": key_set(jwk()),
    "single JWK": json.dumps(jwk(), indent=2),
}


@pytest.mark.parametrize(
    ("algorithm", "fields", "audience", "claims"),
    [
        pytest.param(
            "RS256",
            {"use": "sig", "x5c": ["MIIC"]},
            "majula",
            {"aud": ["majula", "account"], "scope": "openid email profile", "typ": "Bearer"},
            id="Keycloak",
        ),
        pytest.param(
            "RS256",
            {"use": "sig", "x5t": "x"},
            "urn:shop",
            {"aud": ["urn:shop", f"{URL}userinfo"], "sub": "auth0|6553da", "scope": "openid read:orders", "exp": WALL + 86_400},
            id="Auth0",
        ),
        pytest.param("ES256", {"key_ops": ["verify"], "ext": True}, "authenticated", {"aud": "authenticated"}, id="Supabase"),
        pytest.param("EdDSA", {}, "majula", {"scope": "*:* -call:cart.add"}, id="scopes like ours"),
        pytest.param("EdDSA", {}, "majula", {"scopes": ["read"]}, id="claim scopes"),
    ],
)
def test_token_of_a_provider_has_the_scopes_of_its_entry(files, algorithm, fields, audience, claims):
    keys = key_set(jwk(1), jwk(0, algorithm, alg=algorithm, kid="k", **fields))
    verifier = Verifier(issuers(files, keys, {"algorithm": algorithm, "audience": audience}))
    accepted = verifier.verify(token(0, algorithm, **{"sub": USER, "iat": WALL} | claims), WALL).token
    assert accepted.scopes == ("call:cart.*",) and accepted.id.startswith("user:shop.")


def test_provider_may_sign_with_a_secret(files):
    verifier = Verifier(issuers(files, SECRET, {"algorithm": "HS256"}))
    assert verifier.verify(signed(iss=URL, scope="openid"), WALL).token.id == "user:shop.ann"


@pytest.mark.parametrize(
    ("claims", "error", "cause"),
    [
        ({"aud": "account"}, Unauthorized, "another audience"),
        ({"aud": None}, Unauthorized, "lacks the claim `aud`"),
        ({"iss": "shop"}, Unverified, "names no entry"),
        ({"iss": f"{URL}other"}, Unverified, "names no entry"),
        ({"iss": URL.rstrip("/")}, Unverified, "trailing slash"),
    ],
)
def test_issuer_and_audience_are_checked(files, claims, error, cause):
    verifier = Verifier(issuers(files, key_set(jwk(1), jwk(0), jwk(2))))
    with pytest.raises(error, match=cause):
        verifier.verify(token(**claims), WALL)


@pytest.mark.parametrize("form", FORMS)
def test_each_form_gives_the_same_one_key_however_it_is_saved(files, form):
    (expected,) = issuers(files, "", {"key": FORMS[form]})
    assert Verifier([expected]).verify(token(), WALL).token.id == "user:shop.ann"
    for encoding in ("utf-8", "utf-8-sig", "utf-16"):
        assert issuers(files, f"{FORMS[form]}\n".replace("\n", "\r\n"), encoding=encoding) == (expected,)


@pytest.mark.parametrize("form", FORMS)
def test_published_key_never_becomes_a_secret(files, form):
    (refusal,) = files.refusals(node_file(files, FORMS[form], {"algorithm": "HS256"}))
    assert "name its algorithm" in refusal


@pytest.mark.parametrize(
    "fields",
    [{"use": "enc"}, {"alg": "ECDH-ES"}, {"key_ops": ["deriveKey"]}, {"key_ops": 1}, {"kty": "oct"}, {"x": 1}, {"y": "AA"}],
    ids=str,
)
def test_member_that_is_no_signing_key_of_the_algorithm_does_not_count(files, fields):
    others = [jwk(number, **fields) for number in range(1, 10)]
    (issuer,) = issuers(files, key_set(*others, jwk()))
    assert (issuer,) == issuers(files, certificate())


def test_first_eight_keys_count_and_a_ninth_gets_a_warning(files):
    eight, nine = (key_set(*map(jwk, range(count))) for count in (8, 9))
    assert len(issuers(files, nine)) == 8 and issuers(files, nine) == issuers(files, eight)
    assert not files.warnings(node_file(files, eight))
    assert "only the first 8 count" in str(files.warnings(node_file(files, nine)))


UNFIT = {
    "has a private key": key_set(jwk(), jwk(1, d="c4n4ry")),
    "set algorithm: EdDSA": key_set(jwk(0, "EdDSA")),
    "no signing key": key_set(),
    "jwks_uri": '{"issuer": "c4n4ry"}',
    "not a JWK set": '{"keys": ["c4n4ry',
    "a certificate, or a JWK set": "<html>c4n4ry",
    "fetches no keys": f"{URL}c4n4ry",
}


@pytest.mark.parametrize("cause", UNFIT)
def test_unfit_file_is_refused_without_being_shown(files, cause):
    (refusal,) = files.refusals(node_file(files, UNFIT[cause]))
    assert cause in refusal and "c4n4ry" not in refusal


def test_new_set_ends_only_the_sessions_of_the_keys_that_it_lacks(files):
    shop = Shop()
    shop.list(*issuers(files, key_set(jwk(0), jwk(1))))
    tabs = [shop.tab(token(number), f"shop.ann.{number}") for number in (0, 1)]
    shop.list(*issuers(files, key_set(jwk(2), jwk(1, kid="renamed"))))
    tabs.append(shop.tab(token(2), "shop.ann.2"))
    assert [tab.session.is_open for tab in tabs] == [False, True, True]


@pytest.mark.parametrize("changes", [[{"issuer": f"{URL}other"}], [{"name": "blog"}, {}]])
def test_session_ends_when_its_entry_no_longer_decides_on_its_token(files, changes):
    shop = Shop()
    shop.list(*issuers(files, certificate()))
    tab = shop.tab(token())
    shop.list(*issuers(files, certificate(), *changes))
    assert not tab.session.is_open


@pytest.mark.parametrize(
    ("changes", "words"), [([{"issuer": "shop"}], "is the URL"), ([{"name": name} for name in "abcde"], "at most 4 entries")]
)
def test_issuer_is_a_url_of_few_entries(files, changes, words):
    (problem,) = files.problems(node_file(files, certificate(), *changes))
    assert words in problem


@pytest.mark.parametrize(("second", "words"), [({"issuer": f"{URL}other"}, "own name"), ({"name": "blog"}, "own audience")])
def test_entries_that_mix_their_users_get_a_warning(files, second, words):
    (warning,) = files.warnings(node_file(files, certificate(), {}, second))
    assert words in warning


@pytest.mark.parametrize(
    "scopes",
    [
        "call:*",
        "call:>",
        "call:*.>",
        "call:*.*.*",
        "call:*.*.fetch",
        "call:*.mails.settle",
        "call:*.{sub}.>",
        "call:@store.>",
        "call:@store.*.append",
        "call:* -call:@store.*",
        "call:* -call:@store.mails.>",
        "call:* -call:@store.*.fetch",
        "call:* -publish:@store.>",
    ],
)
def test_wildcard_that_reaches_stores_gets_a_warning(files, scopes):
    (warning,) = files.warnings(node_file(files, certificate(), {"scopes": scopes.split()}))
    assert scopes.split()[0] in warning and "-call:@store.>" in warning


@pytest.mark.parametrize(
    "scopes",
    [
        "call:cart.>",
        "call:*.*",
        "call:*.*.list",
        "subscribe:* register:*",
        "call:@store.mails.append",
        "call:@store.mails.*",
        "call:* -call:@store.>",
        "call:> -call:@store.*.*",
        "call:* -call:*.*.>",
        "call:*.*.fetch -call:@store.*.fetch",
    ],
)
def test_scopes_that_reach_no_store_or_name_it_get_no_warning(files, scopes):
    assert not files.warnings(node_file(files, certificate(), {"scopes": scopes.split()}))
