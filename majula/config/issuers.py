"""Check the section `token_issuers`, and derive the issuers of the gateways from it."""

from __future__ import annotations

from collections import Counter

import msgspec

from majula.auth.issuers import Algorithm, Issuer
from majula.auth.scopes import SCOPES_MOST, likely_slip, parse_scope
from majula.auth.tokens import Secret
from majula.config.checks.rules import is_unfilled
from majula.config.decode import Places
from majula.config.document import Problems, quote
from majula.config.plain import HIDDEN
from majula.config.schema.node import NodeConfig

MOST_ISSUERS = 64

MOST_OF_ONE_NAME = 4
"""A false token costs one verification for each entry of the name that it claims."""


def issuers_of(config: NodeConfig) -> tuple[Issuer, ...]:
    """The entries that admit users. Loading leaves the key empty if it cannot be used."""
    return tuple(msgspec.convert(entry, Issuer, from_attributes=True) for entry in config.token_issuers if entry.key)


def check_issuers(config: NodeConfig, places: Places, problems: Problems) -> None:
    """Report too many entries, and too few or too many scopes."""
    names = Counter[str]()
    for at, entry in enumerate(config.token_issuers):
        here = ("token_issuers", at)
        if at == MOST_ISSUERS:
            problems.add(places.mark(*here), f"'token_issuers' has at most {MOST_ISSUERS} entries")
        names[entry.name] += 1
        if names[entry.name] > MOST_OF_ONE_NAME:
            text = f"at most {MOST_OF_ONE_NAME} entries may be named {quote(entry.name)}: remove those with former keys"
            problems.add(places.mark(*here, "name"), text)
        if not 1 <= len(entry.scopes) <= SCOPES_MOST:
            text = f'an issuer has 1 to {SCOPES_MOST} scopes, such as "subscribe:user.{{sub}}.>"'
            problems.add(places.mark(*here, "scopes"), text)


def check_key(algorithm: Algorithm, key: str) -> None:
    """Check an issuer's key. Raises ValueError if it is unfit. The text of the problem never contains the key."""
    from majula.auth.signed import load_key  # noqa: PLC0415 - only a node with an issuer needs PyJWT and cryptography

    if key == HIDDEN:
        raise ValueError(f"{HIDDEN} is how `majula config show` hides a key: write the key itself, or file:PATH")
    load_key(algorithm, key)
    if algorithm != "HS256":
        return
    if "\n" in key or "\r" in key:  # the issuer would likely sign with other bytes
        raise ValueError("a secret for HS256 is one line, without a line break: make one by `openssl rand -hex 32`")
    if key != key.strip():
        raise ValueError("the secret begins or ends with white space, which its issuer may leave out: remove it")
    if is_unfilled(key):
        raise ValueError("the secret is a placeholder that was never filled in: make one by `openssl rand -hex 32`")


def warn_of_issuers(config: NodeConfig, places: Places, warned: Problems) -> None:
    """Add warnings: entries that protect or allow less than they seem to."""
    if not config.token_issuers:
        return
    for gateway in config.majula_servers:
        if gateway.auth == "none":
            warned.add(
                places.mark("token_issuers"),
                f"the gateway on {gateway.bind}:{gateway.port} ignores signed tokens, and each of its clients can take the id"
                " of a user: set auth: token",
            )
    for at, entry in enumerate(config.token_issuers):
        here = ("token_issuers", at)
        if entry.key and Secret(entry.key) == Secret(config.token):
            text = f"the secret of {quote(entry.name)} is the token of the mesh, so that issuer can link as a node: make another"
            warned.add(places.mark(*here, "key"), text)
        for position, scope in enumerate(entry.scopes):
            if slip := likely_slip(parse_scope(scope)):
                warned.add(places.mark(*here, "scopes", position), slip)
