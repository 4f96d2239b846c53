"""An issuer of signed tokens, and the scopes that it gives to a user."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from math import inf
from typing import Literal

from msgspec import Struct
from msgspec.structs import replace

from majula.auth.scopes import EVERYTHING, Scope, includes, intersection, parse_scope
from majula.errors import InvalidRequest

Algorithm = Literal["HS256", "RS256", "ES256", "EdDSA"]

USER_VERBS = ("publish", "subscribe", "call", "register", "send")
"""The verbs of an issuer's scopes. The others observe or change a node, or start things that a revocation must end."""

SUB = "{sub}"
"""The level of a pattern that stands for the user."""


class Issuer(Struct, frozen=True, kw_only=True):
    """One entry of `token_issuers` with one of its keys. So a session outlasts a change of the other keys of a JWK set.

    key: the secret itself, or the public key in PEM.
    issuer: the URL of an identity provider; empty: the tokens are made for Majula, and name the entry.
    connections, messages_per_s, bytes_per_s: limits of each user at one gateway; a rate of 0 is unlimited.
    pending_calls: the limit of each session.
    """

    name: str
    algorithm: Algorithm
    key: str
    scopes: tuple[str, ...]
    issuer: str = ""
    audience: str = "majula"
    max_lifetime_s: float = 86_400.0
    connections: int = 32
    pending_calls: int = 256
    messages_per_s: float = 0.0
    bytes_per_s: float = 0.0

    def __repr__(self) -> str:
        """Describe the issuer without the key, because a traceback or a log may show this text."""
        return f"Issuer(name={self.name!r}, algorithm={self.algorithm!r})"

    @property
    def criteria(self) -> tuple[str, ...]:
        """What a token must match. Entries with equal criteria accept the same tokens."""
        return self.issuer or self.name, self.algorithm, self.key, self.audience

    def includes(self, other: Issuer) -> bool:
        """Whether this entry accepts every token of the other one, and gives it no fewer rights and no lower limits."""
        if self.name != other.name or self.criteria != other.criteria:
            return False
        return (
            includes(self.scopes, other.scopes)
            and self.max_lifetime_s >= other.max_lifetime_s
            and self.connections >= other.connections
            and self.pending_calls >= other.pending_calls
            and (self.messages_per_s or inf) >= (other.messages_per_s or inf)
            and (self.bytes_per_s or inf) >= (other.bytes_per_s or inf)
        )


def deciding(issuers: Iterable[Issuer]) -> list[Issuer]:
    """The entries that give rights: of those that accept the same tokens, only the first."""
    first: dict[tuple[str, ...], Issuer] = {}
    for issuer in issuers:
        first.setdefault(issuer.criteria, issuer)
    return list(first.values())


def parse_issuer_scope(text: str) -> Scope:
    """Parse a scope of an issuer. Raises InvalidRequest as `parse_scope`, for another verb, and for a misplaced `{sub}`."""
    scope = parse_scope(text)
    if scope.verb not in USER_VERBS:
        raise InvalidRequest(f"scope {text!r}: the verbs of signed tokens are {', '.join(USER_VERBS)}")
    check_placeholder(scope)
    return scope


def check_placeholder(scope: Scope) -> None:
    """Check a scope's placeholders.

    Raises InvalidRequest unless each brace belongs to a `{sub}` that is a whole level, and not the first.
    """
    if scope.levels[:1] == (SUB,):  # else a user named `orders` would own the topics of another program
        raise InvalidRequest(
            f"scope {str(scope)!r}: {SUB} cannot be the first level; put a fixed one before it, as in user.{SUB}"
        )
    if any(level != SUB and ("{" in level or "}" in level) for level in scope.levels):
        raise InvalidRequest(f"scope {str(scope)!r}: the only placeholder is {SUB}, and it is a whole level, as in user.{SUB}.>")


def for_user(scopes: Iterable[Scope], level: str) -> list[Scope]:
    """The scopes with the encoded user in place of `{sub}`."""
    return [replace(scope, pattern=scope.pattern.replace(SUB, level)) if SUB in scope.pattern else scope for scope in scopes]


def narrowed(limit: Sequence[Scope], claimed: Sequence[Scope]) -> list[Scope]:
    """Scopes that allow only what both lists allow, with the denials of both."""
    found = [scope for scope in (*limit, *claimed) if scope.denies]
    for allowed in limit:
        for wanted in claimed:
            if allowed.denies or wanted.denies or wanted.verb not in (allowed.verb, EVERYTHING):
                continue
            if pattern := intersection(allowed, wanted):
                found.append(Scope(allowed.verb, pattern))
    return list(dict.fromkeys(found))
