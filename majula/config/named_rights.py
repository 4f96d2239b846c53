"""What a configuration gives to nodes by their names, so that a machine which chooses its name does not choose its rights.

An invite lets a machine choose among the names of a pattern; without a name, that is `*`. It gives what all those names have.
A name with more than that is reserved.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Any, Final

import msgspec

from majula.auth.remote_policy import RemotePolicy, RemoteRule, Rights
from majula.auth.scopes import EVERYTHING, VERBS, Scope, covers, overlaps
from majula.identity.decisions import NamedRight

_WITHOUT_ALLOW: Final = ("register", "send", "raft", "admin")
"""Verbs of which a node can have a part without an entry in `allow`. Only a denial takes that away."""


def reserving_right(rights: Iterable[NamedRight], node_id: str, choice: str) -> NamedRight | None:
    """The first right that this id has, and that other names of the pattern `choice` lack."""
    for right in rights:
        # Letter case does not tell machines apart for people, nor for ssh.
        has_it = fnmatchcase(node_id, right.names) or node_id.lower() == right.names.lower()
        if has_it and not fnmatchcase(choice, right.names):
            return right
    return None


def configured_rights(document: Mapping[str, Any], node_id: str, choice: str) -> Iterator[NamedRight]:
    """The entries of a configuration that name nodes, for `reserving_right`.

    document: the result of `config.show`, with defaults.
    """
    rules = msgspec.convert(document["mesh"]["remote_policy"], tuple[RemoteRule, ...])
    yield from _policy_rights(rules, node_id, choice)
    for place, entries in (("tunnel.expose", document["tunnel"]["expose"]), ("files", document["files"])):
        for entry in entries:
            if not any(fnmatchcase(choice, names) for names in entry["nodes"]):
                yield from (NamedRight(names, place) for names in entry["nodes"])
    for rule in document["tunnel"]["rules"]:
        yield NamedRight(rule["node"], "a tunnel")
        yield NamedRight(rule["at"], "a tunnel")
    for group in document["raft"]:
        yield from (NamedRight(peer, "a Raft group") for peer in group["peers"])
    for channel in document["channels"]:
        yield NamedRight(channel["peer_id"], "a channel")
    for peer in document["mesh"]["peers"]:
        yield NamedRight(peer["id"], "mesh.peers")
    yield NamedRight(document["signaling_server"]["peer_id"], "signaling_server")


def _policy_rights(rules: Sequence[RemoteRule], node_id: str, choice: str) -> Iterator[NamedRight]:
    """A rule that only restricts is no right. Nor is one that an earlier rule hides."""
    policy = RemotePolicy(rules)
    usual = policy.rights(choice)  # of the first rule that matches the whole pattern
    patterns = [names for rule in rules for names in rule.nodes]
    spellings = [names for names in patterns if names.lower() == node_id.lower()]
    for name in (node_id, *spellings):
        if _has_more(policy.rights(name), usual):
            yield NamedRight(next((names for names in patterns if fnmatchcase(name, names)), name), "mesh.remote_policy")


def _has_more(own: Rights, usual: Rights) -> bool:
    """Whether `own` allows something that `usual` does not, or lacks a denial that would matter."""
    if own.is_shut_out:
        return False
    if usual.is_shut_out:
        return True
    allowed = _scopes(own, denies=False)
    denied = _scopes(own, denies=True)
    usually_allowed = _scopes(usual, denies=False)
    if any(not _is_covered(scope, [*usually_allowed, *denied]) for scope in allowed):
        return True
    lifted = [scope for scope in _scopes(usual, denies=True) if not _is_covered(scope, denied)]
    return any(scope.verb in _WITHOUT_ALLOW or _is_touched(scope, allowed) for scope in lifted)


def _scopes(rights: Rights, *, denies: bool) -> list[Scope]:
    """The allowed or the denied scopes, each with a single verb."""
    found = []
    for scope in rights.grants.scopes:
        if scope.denies == denies:
            verbs = VERBS if scope.verb == EVERYTHING else (scope.verb,)
            found += [Scope(verb, scope.pattern) for verb in verbs]
    return found


def _is_covered(scope: Scope, others: Iterable[Scope]) -> bool:
    return any(other.verb == scope.verb and covers(other.levels, scope.levels, pattern=True) for other in others)


def _is_touched(scope: Scope, others: Iterable[Scope]) -> bool:
    return any(other.verb == scope.verb and overlaps(other.levels, scope.levels, pattern=True) for other in others)
