"""Which signed tokens are accepted, and what they may do."""

import hmac
from functools import cache
from itertools import product

import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from hypothesis import given
from hypothesis import strategies as st
from jwt.utils import base64url_encode
from msgspec.structs import replace

from majula.auth import Grants, without_tokens
from majula.auth.issuers import narrowed
from majula.auth.keys import load_key
from majula.auth.scopes import Scope
from majula.auth.signed import Verifier
from majula.auth.tokens import Unverified
from majula.errors import Unauthorized
from tests.signing import SHOP, WALL, signed
from tests.unit.auth.unverified_tokens import UNVERIFIED

MAKERS = {
    "RS256": lambda: rsa.generate_private_key(65_537, 2_048),
    "ES256": lambda: ec.generate_private_key(ec.SECP256R1()),
    "EdDSA": ed25519.Ed25519PrivateKey.generate,
}


def pem(private):
    return private.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()


@cache
def pair(algorithm):
    private = MAKERS[algorithm]()
    return private, replace(SHOP, algorithm=algorithm, key=pem(private))


def verify(token, *issuers):
    return Verifier(issuers or [SHOP]).verify(token, WALL)


@pytest.mark.parametrize("algorithm", MAKERS)
def test_public_key_verifies_its_own_algorithm_and_is_no_shared_secret(algorithm):
    private, issuer = pair(algorithm)
    assert verify(signed(key=private, algorithm=algorithm), issuer).token.id == "user:shop.ann"
    content = signed().rpartition(".")[0]
    forged = base64url_encode(hmac.digest(issuer.key.encode(), content.encode(), "sha256")).decode()
    with pytest.raises(Unverified):
        verify(f"{content}.{forged}", issuer)


def test_weak_key_or_one_of_another_algorithm_is_refused():
    for algorithm, key in (
        ("HS256", "x" * 31),
        ("HS256", pair("ES256")[1].key),
        ("RS256", pem(rsa.generate_private_key(65_537, 1_024))),
        ("ES256", pem(ec.generate_private_key(ec.SECP384R1()))),
        ("EdDSA", pair("ES256")[1].key),
    ):
        with pytest.raises(ValueError, match=algorithm):
            load_key(algorithm, key)


@pytest.mark.parametrize("case", UNVERIFIED)
def test_token_that_no_issuer_has_signed_is_refused(case):
    with pytest.raises(Unverified):
        verify(UNVERIFIED[case])


@pytest.mark.parametrize(
    ("claims", "cause"),
    [
        ({"exp": WALL - 1}, "expired 1 s ago"),
        ({"exp": None}, "lacks the claim `exp`"),
        ({"aud": None}, "lacks the claim `aud`"),
        ({"sub": None}, "lacks the claim `sub`"),
        ({"aud": "billing"}, "another audience"),
        ({"exp": WALL * 1_000}, "max_lifetime_s"),
        ({"exp": WALL + 86_461}, "max_lifetime_s"),
        ({"iat": WALL - 86_400}, "max_lifetime_s"),
        ({"nbf": WALL + 61}, "not valid yet"),
        ({"exp": float("nan")}, "invalid `exp`"),
        ({"exp": 10**400}, "invalid `exp`"),
        ({"exp": "tomorrow"}, "invalid `exp`"),
        ({"sub": 7}, "write a number as text"),
        ({"sub": ""}, "invalid `sub`"),
        ({"sub": "\ud800"}, "invalid `sub`"),
        ({"sub": "a" * 111}, "room for 110"),
        ({"scope": {"a": 1}}, "invalid `scope`"),
        ({"scope": {"call:cart.a": 1}}, "a text or a list of texts"),
        ({"scope": ["call:cart.a", 7]}, "a text or a list of texts"),
        ({"scope": "call:cart.a, call:cart.b"}, "write each scope by itself"),
        ({"scopes": ["call:cart.a"]}, "name it `scope`"),
        ({"scope": "openid"}, "invalid `scope`"),
        ({"scope": "call:cart.x{sub}"}, "invalid `scope`"),
    ],
)
def test_invalid_claim_is_refused_with_its_cause(claims, cause):
    with pytest.raises(Unauthorized, match=cause):
        verify(signed(**claims))


def test_clock_of_the_issuer_may_be_ahead_and_a_token_may_have_several_audiences():
    ahead = WALL + 30
    assert verify(signed(iat=ahead, nbf=ahead, exp=ahead + 86_400, aud=["billing", "majula"])).token.expires_at == ahead + 86_400


def test_two_entries_of_one_name_accept_both_keys_and_another_issuer_lends_none():
    newer, blog = replace(SHOP, key="n" * 32), replace(SHOP, name="blog", key="b" * 32)
    assert [verify(signed(key=one.key), SHOP, newer, blog).issuer for one in (SHOP, newer)] == [SHOP, newer]
    with pytest.raises(Unverified):
        verify(signed(key=blog.key), SHOP, newer, blog)


@pytest.mark.parametrize("user", ["*", ">", "bob.x", "{sub}", "Bob", "bob "])
def test_no_name_gives_the_topics_or_client_ids_of_another_user(user):
    _, token, grants = verify(signed(user))
    assert not grants.allows("subscribe", "user.bob.x.y")
    assert not token.admits("shop.bob.x") and not token.admits("shop.bob.x.y")


@pytest.mark.parametrize("form", [list, " ".join])
def test_claim_narrows_the_entry_and_the_denials_of_both_stay(form):
    issuer = replace(SHOP, scopes=(*SHOP.scopes, "-call:cart.purge"))
    grants = verify(signed(scope=form(["call:*", "-call:cart.pay", "admin:*", "subscribe:*.{sub}.mail"])), issuer).grants
    assert set(map(str, grants.scopes)) == {"call:cart.*", "-call:cart.pay", "-call:cart.purge", "subscribe:user.ann.mail"}
    assert verify(signed(scope=form([]))).grants.scopes == ()


LEVELS = st.lists(st.sampled_from(["a", "b", "*", "$SYS"]), max_size=2)
PATTERNS = st.builds(lambda levels, last: ".".join([*levels, last]), LEVELS, st.sampled_from("ab*>"))
SCOPES = st.lists(st.builds(Scope, st.just("call"), PATTERNS, st.sampled_from([False, False, True])), max_size=3)
NAMES = [".".join(levels) for length in range(1, 5) for levels in product(["a", "b", "$SYS"], repeat=length)]


@pytest.mark.slow
@given(SCOPES, SCOPES)
def test_narrowed_scopes_allow_exactly_what_both_allow(limit, claimed):
    def allowed(scopes):
        grants = Grants(scopes)
        return {name for name in NAMES if grants.allows("call", name)}

    assert allowed(narrowed(limit, claimed)) == allowed(limit) & allowed(claimed)


def test_signed_token_is_removed_from_a_text():
    assert without_tokens(f"offered majula.bearer.{signed()}, once") == "offered majula.bearer.eyJ***, once"


PROVIDER = replace(SHOP, issuer="https://login.example/")


def test_entry_of_an_identity_provider_accepts_its_url_and_not_its_name():
    assert verify(signed(iss=PROVIDER.issuer), PROVIDER).token.id == "user:shop.ann"
    with pytest.raises(Unverified, match="names no entry"):
        verify(signed(iss="shop"), PROVIDER)


@pytest.mark.parametrize(
    ("claimed", "cause"),
    [
        ("https://login.example", "differ by a trailing slash"),
        ("https://other.example/", "names no entry"),
        ("/", "names no entry"),
        (None, "names no entry"),
    ],
)
def test_unknown_issuer_is_refused_with_a_hint_if_only_a_slash_differs(claimed, cause):
    with pytest.raises(Unverified, match=cause):
        verify(signed(iss=claimed), SHOP, PROVIDER)


def test_refusal_names_the_key_only_if_no_entry_has_verified_the_signature():
    newer = replace(SHOP, key="n" * 32)
    with pytest.raises(Unverified, match="not signed with the key and algorithm of the issuer shop"):
        verify(signed(key="x" * 32), SHOP, newer)
    for issuers in ((SHOP, newer), (newer, SHOP)):
        with pytest.raises(Unauthorized, match="another audience"):
            verify(signed(aud="billing"), *issuers)
