"""Check the section `tokens`, and derive the declared tokens from it."""

from __future__ import annotations

import re

from majula.auth.declared import Declared
from majula.auth.scopes import MAX_SCOPES, likely_slip, parse_scope
from majula.auth.tokens import digest_of, is_token
from majula.config.checks.rules import token_weakness
from majula.config.decode import Places
from majula.config.document import Problems, quote
from majula.config.schema.node import NodeConfig

MAX_TOKENS = 256
"""The config actor checks the file of each secret once a second."""

_SECRET = re.compile(r"[A-Za-z0-9+/=_-]{22,512}")  # without dots, which mark a signed token
_MAKE_ONE = "make one by `openssl rand -hex 32`"


def declared_of(config: NodeConfig) -> tuple[Declared, ...]:
    """The entries that admit clients. Loading leaves the secret empty if it cannot be used."""
    return tuple(Declared(entry.name, digest_of(entry.secret), entry.scopes) for entry in config.tokens if entry.secret)


def check_tokens(config: NodeConfig, places: Places, problems: Problems) -> None:
    """Report too many entries, duplicate names, and too few or too many scopes."""
    names: dict[str, int] = {}
    for at, entry in enumerate(config.tokens):
        here = ("tokens", at)
        if at == MAX_TOKENS:
            problems.add(places.mark(*here), f"'tokens' has at most {MAX_TOKENS} entries")
        if names.setdefault(entry.name, at) != at:
            problems.add(places.mark(*here, "name"), f"tokens[{names[entry.name]}] is named {quote(entry.name)} too")
        if not 1 <= len(entry.scopes) <= MAX_SCOPES:
            problems.add(places.mark(*here, "scopes"), f'a token has 1 to {MAX_SCOPES} scopes, such as "publish:sensors.>"')


def other_secrets(config: NodeConfig) -> dict[str, str]:
    """The secrets that no client may get, each with its name for messages."""
    found = {entry.key: f"the key of the issuer {quote(entry.name)}" for entry in config.token_issuers}
    if config.nats is not None:
        found[config.nats.password.strip()] = "nats.password"
    return found | {config.token.strip(): "the token of the mesh"}


def check_secret(secret: str, taken: dict[str, str]) -> None:
    """Raise ValueError if a secret is unfit. taken: the secrets that are in use, as `other_secrets` has them."""
    if weakness := token_weakness(secret):
        raise ValueError(f"{weakness}: {_MAKE_ONE}")
    if not _SECRET.fullmatch(secret):
        raise ValueError(f"a secret is one line of 22 to 512 characters of A-Z a-z 0-9 + / = _ -: {_MAKE_ONE}")
    if is_token(secret):  # it would outlast the removal of the entry, or undo its own revocation
        raise ValueError(f"this is a token of `majula token create`, and an entry needs its own secret: {_MAKE_ONE}")
    if secret in taken:
        raise ValueError(f"this is also {taken[secret]}, and each needs its own: {_MAKE_ONE}")


def warn_of_tokens(config: NodeConfig, places: Places, warned: Problems) -> None:
    """Add warnings: entries that protect or allow less than they seem to."""
    if config.tokens and all(gateway.auth == "none" for gateway in config.majula_servers):
        warned.add(places.mark("tokens"), "no gateway asks for these tokens: set auth: token")
    for at, entry in enumerate(config.tokens):
        for position, scope in enumerate(entry.scopes):
            if slip := likely_slip(parse_scope(scope)):
                warned.add(places.mark("tokens", at, "scopes", position), slip)
