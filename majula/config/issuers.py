"""Check the section `token_issuers`, and derive the issuers of the gateways from it."""

from __future__ import annotations

import re
from collections import Counter
from typing import get_args

import msgspec
from msgspec.structs import replace

from majula.auth.grants import grants_of
from majula.auth.issuers import Algorithm, Issuer
from majula.auth.scopes import MAX_SCOPES, Scope, covers, likely_slip, parse_scope
from majula.auth.tokens import Secret
from majula.config.checks.rules import is_unfilled
from majula.config.decode import Places
from majula.config.document import Problems, quote
from majula.config.plain import HIDDEN
from majula.config.schema.issuers import TokenIssuer
from majula.config.schema.node import NodeConfig
from majula.store.operations import Verb
from majula.wire.reserved import STORE_PREFIX

MAX_ISSUERS = 64

MAX_OF_ONE_NAME = 4
MAX_KEYS = 8
"""A false token costs one verification for each key of each entry of the issuer that it claims."""

_URL = re.compile(r"https?://\S+")


def issuers_of(config: NodeConfig) -> tuple[Issuer, ...]:
    """The entries that admit users, each once for every key. Loading leaves the key empty if it cannot be used."""
    issuers: list[Issuer] = []
    for entry in config.token_issuers:
        if entry.key:
            issuer = msgspec.convert(entry, Issuer, from_attributes=True)
            keys = _signing_keys(entry.algorithm, entry.key)
            issuers += [replace(issuer, key=key) for key in keys[:MAX_KEYS]]
    return tuple(issuers)


def check_issuers(config: NodeConfig, places: Places, problems: Problems) -> None:
    """Report too many entries, an invalid URL, and too few or too many scopes."""
    names = Counter[str]()
    urls = Counter[str]()
    for at, entry in enumerate(config.token_issuers):
        here = ("token_issuers", at)
        if at == MAX_ISSUERS:
            problems.add(places.mark(*here), f"'token_issuers' has at most {MAX_ISSUERS} entries")
        names[entry.name] += 1
        if names[entry.name] > MAX_OF_ONE_NAME:
            text = f"at most {MAX_OF_ONE_NAME} entries may be named {quote(entry.name)}: remove those with former keys"
            problems.add(places.mark(*here, "name"), text)
        urls[entry.issuer] += 1
        if entry.issuer and not _URL.fullmatch(entry.issuer):
            text = f"'issuer' is the URL in the claim `iss`, such as https://login.example.org/, got {quote(entry.issuer)}"
            problems.add(places.mark(*here, "issuer"), text)
        elif entry.issuer and urls[entry.issuer] > MAX_OF_ONE_NAME:
            problems.add(places.mark(*here, "issuer"), f"at most {MAX_OF_ONE_NAME} entries may have this 'issuer'")
        if not 1 <= len(entry.scopes) <= MAX_SCOPES:
            text = f'an issuer has 1 to {MAX_SCOPES} scopes, such as "subscribe:user.{{sub}}.>"'
            problems.add(places.mark(*here, "scopes"), text)


def check_key(algorithm: Algorithm, key: str) -> None:
    """Check an issuer's key. Raises ValueError if it is unfit. The text of the problem never contains the key."""
    if key == HIDDEN:
        raise ValueError(f"{HIDDEN} is how `majula config show` hides a key: write the key itself, or file:PATH")
    _signing_keys(algorithm, key)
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
        if entry.key and (keys := len(_signing_keys(entry.algorithm, entry.key))) > MAX_KEYS:
            text = f"this JWK set has {keys} signing keys, and only the first {MAX_KEYS} count: remove those that are not in use"
            warned.add(places.mark(*here, "key"), text)
        for earlier in config.token_issuers[:at]:
            if clash := _clash(earlier, entry):
                warned.add(places.mark(*here, "name"), clash)
                break
        for position, scope in enumerate(entry.scopes):
            if slip := likely_slip(parse_scope(scope)):
                warned.add(places.mark(*here, "scopes", position), slip)
            if function := _store_function_by_wildcard(parse_scope(scope), entry):
                text = (
                    f"{quote(scope)} lets every user of {quote(entry.name)} use stores, which have the jobs of all users,"
                    f" as by {function}: add the scope '-call:{STORE_PREFIX}>', or name the functions"
                )
                warned.add(places.mark(*here, "scopes", position), text)


def _signing_keys(algorithm: Algorithm, key: str) -> list[str]:
    from majula.auth.keys import signing_keys  # noqa: PLC0415 - only a node with an issuer needs PyJWT and cryptography

    return signing_keys(algorithm, key)


def _clash(earlier: TokenIssuer, entry: TokenIssuer) -> str:
    """Why the users of these two entries are not told apart; empty: they are, or they are meant to be the same."""
    if earlier.name == entry.name and earlier.issuer != entry.issuer:
        return f"two issuers are named {quote(entry.name)}, so each can act as the users of the other: give each its own name"
    if earlier.name != entry.name and entry.issuer and (earlier.issuer, earlier.audience) == (entry.issuer, entry.audience):
        return f"{quote(earlier.name)} has the same issuer and audience, and decides first: give each entry its own audience"
    return ""


def _store_function_by_wildcard(scope: Scope, entry: TokenIssuer) -> str:
    """A function of a store that this scope allows without naming the store, and that no scope denies; empty: there is none.

    The store may be at any node of the mesh, so it does not matter which ones this node has.
    """
    if scope.verb != "call" or scope.denies:
        return ""
    has_name = len(scope.levels) > 1 and scope.levels[1] not in ("*", ">")
    if has_name and scope.pattern.startswith(STORE_PREFIX):
        return ""
    store = scope.levels[1] if has_name else "*"  # as a name, `*` stands for a store that no denial names
    grants = grants_of(entry.scopes)
    for verb in get_args(Verb):
        function = f"{STORE_PREFIX}{store}.{verb}"
        if covers(scope.levels, tuple(function.split(".")), pattern=False) and grants.allows("call", function):
            return function
    return ""
