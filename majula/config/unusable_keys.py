"""What a node does if the file with the key of an issuer, or with the secret of a declared token, cannot be used.

Programs renew such files while nobody watches. So a broken one costs at most its own entry: a running node keeps the former key,
and a node of `majula up` starts with an entry that admits nobody. A change that newly names such a file is still refused.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator

from msgspec.structs import replace

from majula import findings
from majula.config.load import KeyPlace, LoadedConfig
from majula.config.schema.node import NodeConfig
from majula.config.tokens import other_secrets
from majula.errors import ConfigProblem
from majula.findings import Finding


def with_former_keys(wanted: LoadedConfig, former: LoadedConfig) -> LoadedConfig:
    """`wanted` without the refusals about key files that `former` names too. Their entries get the keys that they have there."""
    known: dict[tuple[str, ...], str] = {}
    for place in _places(former.config):
        known[_source(former, place)] = _key(former.config, place)

    config = wanted.config
    refused = set()
    for place, problem in wanted.unusable_keys.items():
        key = known.get(_source(wanted, place))
        if key is None:
            refused.add(problem)
        else:
            config = _with_key(config, place, key)
    excused = set(wanted.unusable_keys.values()) - refused
    refusals = tuple(problem for problem in wanted.located_refusals if problem not in excused)
    return dataclasses.replace(wanted, config=config, located_refusals=refusals)


def without_unusable_keys(loaded: LoadedConfig) -> LoadedConfig:
    """`loaded` without the refusals about key files. Their entries admit nobody."""
    return with_former_keys(loaded, loaded)


def key_warnings(loaded: LoadedConfig) -> tuple[ConfigProblem, ...]:
    """A warning for each entry whose key file cannot be used."""
    return tuple(
        problem._replace(message=f"{_effect(loaded.config, place)}: {problem.message}")
        for place, problem in loaded.unusable_keys.items()
    )


def key_findings(loaded: LoadedConfig, *, is_managed_node: bool) -> Iterator[Finding]:
    """A finding for each entry that has no key, or only its former one."""
    config = loaded.config
    for place in _places(config):
        section, at = place
        has_key = bool(_key(config, place))
        problem = loaded.unusable_keys.get(place)
        if has_key and problem is None:
            continue
        text = _effect(config, place)
        if problem is not None:
            text += f": {problem.message}"
            if not is_managed_node:
                text += "; the next start would fail"
            elif has_key:
                text += "; after the next start it would admit nobody"
        finding = findings.ISSUER_NO_KEY if section == "token_issuers" and not has_key else findings.KEY_UNUSABLE
        yield finding(text, subject=getattr(config, section)[at].name)


def _effect(config: NodeConfig, place: KeyPlace) -> str:
    section, at = place
    has_key = bool(_key(config, place))
    if section == "tokens":
        name = f"the token {config.tokens[at].name}"
        return f"{name} keeps its former secret" if has_key else f"{name} admits nobody"
    name = f"an entry of the token issuer {config.token_issuers[at].name}"
    return f"{name} keeps its former key" if has_key else f"{name} has no usable key, and admits nobody"


def _places(config: NodeConfig) -> Iterator[KeyPlace]:
    yield from (("token_issuers", at) for at in range(len(config.token_issuers)))
    yield from (("tokens", at) for at in range(len(config.tokens)))


def _source(loaded: LoadedConfig, place: KeyPlace) -> tuple[str, ...]:
    """What an entry has in common with the one whose key it may keep. Positions change, and so do scopes."""
    section, at = place
    written = loaded.given[section][at]
    if section == "tokens":
        return section, written["secret"], loaded.config.tokens[at].name
    return section, written["key"], loaded.config.token_issuers[at].algorithm


def _key(config: NodeConfig, place: KeyPlace) -> str:
    section, at = place
    return config.tokens[at].secret if section == "tokens" else config.token_issuers[at].key


def _with_key(config: NodeConfig, place: KeyPlace, key: str) -> NodeConfig:
    """Give an entry its former key, unless that has got another use meanwhile. Only issuers may share one."""
    section, at = place
    if key in {token.secret for token in config.tokens}:
        return config
    if section == "token_issuers":
        issuers = list(config.token_issuers)
        issuers[at] = replace(issuers[at], key=key)
        return replace(config, token_issuers=tuple(issuers))
    if key in other_secrets(config):
        return config
    tokens = list(config.tokens)
    tokens[at] = replace(tokens[at], secret=key)
    return replace(config, tokens=tuple(tokens))
