"""Verify signed tokens (JWT) by the rules of RFC 8725.

This module loads PyJWT, so only a node that has an issuer imports it. PyJWT checks form, signature and audience. The times are
checked here, by the caller's clock. No header of a token chooses a key, and no error repeats a part of an unverified token.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

import jwt

from majula.auth.book import LEEWAY_S, RANDOM_CHARACTERS, TokenEntry
from majula.auth.grants import Grants
from majula.auth.issuers import Issuer, check_placeholder, for_user, narrowed, parse_issuer_scope
from majula.auth.keys import load_key
from majula.auth.scopes import Scope, likely_slip, parse_scopes
from majula.auth.tokens import Unverified
from majula.errors import InvalidRequest, Unauthorized
from majula.wire.headers import NAME_BYTES
from majula.wire.signed_tokens import SIGNED_CHARACTERS
from majula.wire.users import encode_user

_LATEST_S = 1e18
_OPTIONS: Any = {
    "require": ["iss", "aud", "sub", "exp"],
    **dict.fromkeys(("verify_exp", "verify_nbf", "verify_iat", "verify_sub", "verify_jti"), False),
}


class Verified(NamedTuple):
    """A valid token: the entry that has accepted it, its user and limits, and its permissions."""

    issuer: Issuer
    token: TokenEntry
    grants: Grants


class Verifier:
    """Verifies the tokens of these issuers, whose keys and scopes the configuration has checked."""

    def __init__(self, issuers: Iterable[Issuer]) -> None:
        self._entries = [
            (issuer, load_key(issuer.algorithm, issuer.key), [parse_issuer_scope(scope) for scope in issuer.scopes])
            for issuer in issuers
        ]

    def verify(self, token: str, wall: float) -> Verified:
        """Verify a token at this time of the wall clock. The first entry that accepts its signature and audience decides.

        Raises:
            Unverified: no listed issuer has signed it.
            Unauthorized: an issuer has signed it, but a claim is invalid.
        """
        claimed = _claimed_issuer(token)
        problem: Unauthorized | Unverified | None = None
        for issuer, key, scopes in self._entries:
            if (issuer.issuer or issuer.name) != claimed:
                continue
            try:
                claims = jwt.decode(token, key, [issuer.algorithm], _OPTIONS, audience=issuer.audience)
            except jwt.MissingRequiredClaimError as error:
                problem = _invalid(f"lacks the claim `{error.claim}`")
            except jwt.InvalidAudienceError:
                problem = _invalid(f"is for another audience: `aud` must be {issuer.audience!r}")
            except jwt.PyJWTError:
                problem = problem or Unverified(f"the token is not signed with the key and algorithm of the issuer {issuer.name}")
            else:
                return _accept(issuer, scopes, claims, wall)
        raise problem or self._unknown_issuer(claimed)

    def _unknown_issuer(self, claimed: object) -> Unverified:
        for issuer, _, _ in self._entries:
            if issuer.issuer and isinstance(claimed, str) and claimed.rstrip("/") == issuer.issuer.rstrip("/"):
                return Unverified(f"the claim `iss` of the signed token and `issuer` of {issuer.name} differ by a trailing slash")
        return Unverified("the claim `iss` of the signed token names no entry of token_issuers, by its `issuer` or else its name")


def _claimed_issuer(token: str) -> object:
    if len(token) > SIGNED_CHARACTERS:
        raise Unverified(f"the signed token has more than {SIGNED_CHARACTERS} characters")
    try:
        return jwt.decode(token, options={"verify_signature": False}).get("iss")
    except jwt.PyJWTError, ValueError, RecursionError:
        raise Unverified("the signed token is malformed") from None


def _accept(issuer: Issuer, limit: list[Scope], claims: Mapping[str, object], wall: float) -> Verified:
    expires_at = _expiry(issuer, claims, wall)
    level = _user_level(issuer, claims["sub"])
    scopes = for_user(limit, level)
    if not issuer.issuer:  # the claim `scope` of an identity provider is OAuth's
        scopes = _narrowed_by_claim(scopes, claims, level)
    entry = TokenEntry(
        id=f"user:{issuer.name}.{level}",
        scopes=tuple(map(str, scopes)),
        clients=(f"{issuer.name}.{level}.*",),
        expires_at=expires_at,
        messages_per_s=issuer.messages_per_s,
        bytes_per_s=issuer.bytes_per_s,
    )
    return Verified(issuer, entry, Grants(scopes))


def _narrowed_by_claim(scopes: list[Scope], claims: Mapping[str, object], level: str) -> list[Scope]:
    if "scope" in claims:
        return narrowed(scopes, for_user(_claimed_scopes(claims["scope"]), level))
    if "scopes" in claims:  # to ignore it would give all rights to a user who was meant to have few
        raise _invalid("has a claim `scopes`: name it `scope`")
    return scopes


def _expiry(issuer: Issuer, claims: Mapping[str, object], wall: float) -> float:
    """Check the times of a token, and return its end. The issuer's clock may be a little ahead."""
    expires_at, begins_at, issued_at = (_time(name, claims.get(name, wall)) for name in ("exp", "nbf", "iat"))
    if expires_at <= wall:
        raise _invalid(f"expired {wall - expires_at:.0f} s ago by the node's clock")
    if (early_s := max(begins_at, issued_at) - wall) > LEEWAY_S:
        raise _invalid(f"is not valid yet: `nbf` or `iat` is {early_s:.0f} s ahead of the node's clock")
    lifetime_s = expires_at - min(issued_at, wall)
    max_lifetime_s = issuer.max_lifetime_s
    if lifetime_s > max_lifetime_s + min(LEEWAY_S, max_lifetime_s / 10):
        raise _invalid(f"lasts {lifetime_s:.0f} s, and max_lifetime_s is {max_lifetime_s:.0f}; `exp` counts seconds since 1970")
    return expires_at


def _time(name: str, value: object) -> float:
    if not isinstance(value, int | float) or not abs(value) < _LATEST_S:  # also refuses NaN
        raise _invalid(f"has an invalid `{name}`: it is a number of seconds since 1970")
    return float(value)


def _user_level(issuer: Issuer, user: Any) -> str:
    try:
        level = encode_user(user)
    except InvalidRequest as error:
        raise _invalid(f"has an invalid `sub`: {error.message}") from None
    maximum = NAME_BYTES - len(f"{issuer.name}..") - RANDOM_CHARACTERS
    if len(level) > maximum:
        raise _invalid(f"has a `sub` of {len(level)} characters when encoded, and a client id has room for {maximum}")
    return level


def _claimed_scopes(claim: object) -> tuple[Scope, ...]:
    """The claim `scope` is a text with blanks between the scopes (RFC 8693, 4.2), or a list."""
    texts = claim.split() if isinstance(claim, str) else claim
    if not isinstance(texts, list) or not all(isinstance(text, str) for text in texts):
        raise _invalid("has an invalid `scope`: it is a text or a list of texts")
    try:
        scopes = parse_scopes(tuple(texts))
        for scope in scopes:
            check_placeholder(scope)
            if slip := likely_slip(scope):
                raise InvalidRequest(slip)
    except InvalidRequest as error:
        raise _invalid(f"has an invalid `scope`: {error.message}") from None
    return scopes


def _invalid(problem: str) -> Unauthorized:
    return Unauthorized(f"the signed token {problem}", reason="invalid_claims")
