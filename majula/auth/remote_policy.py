"""The rights of the clients of other nodes.

`mesh.remote_policy` of this node decides what the clients of other nodes may do here, whatever the policy of their own node
allows. If a node may do everything of a kind, its messages are not checked for it.

What another node offers needs no allowance, but a denial stops it: `register` its functions, `send` its client ids, `raft` its
groups. docs/guides/mesh.md has the table.

Shared folders and exposed ports have their own lists of nodes. The policy overrides those only if it denies a node everything.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import lru_cache

import msgspec

from majula.auth.grants import Grants, grants_of
from majula.auth.operations import REMOTE_SCOPES
from majula.auth.scopes import EVERYTHING, VERBS
from majula.wire.reserved import is_reserved


class RemoteRule(msgspec.Struct, frozen=True):
    """Rights of the clients of other nodes."""

    nodes: tuple[str, ...]
    """Patterns of node ids, `*` stands for any text."""
    allow: tuple[str, ...] = ()
    """The allowed scopes, written as those of tokens."""
    deny: tuple[str, ...] = ()
    """The denied scopes. They win over `allow`."""


DEFAULT = (RemoteRule(("*",), REMOTE_SCOPES),)
"""The rules of a node without `mesh.remote_policy`: everything but `admin`, `tunnel`, `proxy`, `serve` and `file`. Clients
of a group's members need no rule for this group, see `IncomingGroupRequests.ask`."""


# Nodes whose rights are cached. Beyond this number the cache starts empty.
_NODES = 10_000


class Rights:
    """The rights of the clients of one node."""

    __slots__ = ("call", "grants", "is_shut_out", "publish", "send", "subscribe")

    def __init__(self, grants: Grants) -> None:
        self.grants = grants
        """All rights."""
        self.publish = None if grants.allows("publish", "") else grants
        """The grants to check for a published message; None: everything is allowed."""
        self.call = None if grants.allows("call", "") else grants
        """The grants to check for a call; None: everything is allowed."""
        self.send = None if grants.allows("send", "") else grants
        """The grants to check for a private message; None: everything is allowed."""
        self.subscribe = None if grants.allows("subscribe", "") and grants.allows("observe", "") else grants
        """The grants to check for a subscription; None: everything is allowed."""
        denied = {scope.verb for scope in grants.scopes if scope.denies and scope.pattern in (EVERYTHING, ">")}
        self.is_shut_out = EVERYTHING in denied or denied.issuperset(set(VERBS) - {"serve"})  # `proxy` denies that too
        """Whether everything is denied, as by `*:*`."""

    def missing_to_provide(self, name: str) -> str:
        """The scope that keeps the node from providing this function; empty: none."""
        return self.missing_for_reserved(name) or self.grants.denial("register", name)

    def missing_for_reserved(self, name: str) -> str:
        """The scope that keeps the node from a function or group of the stores or the bridge; empty: none, or another name."""
        return self.grants.missing("register", name) if is_reserved(name) else ""


class RemotePolicy:
    """The rules of `mesh.remote_policy`.

    Args:
        rules: the first one with a matching pattern applies to a node. Without rules: `DEFAULT`.
    """

    def __init__(self, rules: Sequence[RemoteRule] = ()) -> None:
        rules = rules or DEFAULT
        self._rules = [(_pattern(rule.nodes), _rights_of(rule)) for rule in rules]
        self._nothing = Rights(grants_of(()))
        self._found: dict[str, Rights] = {}
        self.audiences: list[Rights] = []
        """All that `rights` can return."""
        for rule, (_, rights) in zip(rules, self._rules, strict=True):
            self.audiences.append(rights)
            if "*" in rule.nodes:  # no node gets past this rule
                break
        else:
            self.audiences.append(self._nothing)
        self.limits_reading = not all(rights.grants.allows("subscribe", "") for rights in self.audiences)
        """Whether some node may not subscribe to every topic."""

    def rights(self, node: str) -> Rights:
        """The rights of the clients of this node."""
        found = self._found.get(node)
        if found is None:
            if len(self._found) >= _NODES:
                self._found.clear()
            found = next((rights for matches, rights in self._rules if matches.fullmatch(node)), self._nothing)
            self._found[node] = found
        return found


@lru_cache(maxsize=1_024)
def is_shut_out(rules: tuple[RemoteRule, ...], node: str) -> bool:
    """Whether the rules keep another node from all shared folders and exposed ports."""
    return RemotePolicy(rules).rights(node).is_shut_out


def _rights_of(rule: RemoteRule) -> Rights:
    denials = [f"-{scope.removeprefix('-')}" for scope in rule.deny]
    return Rights(grants_of((*rule.allow, *denials)))


def _pattern(nodes: Sequence[str]) -> re.Pattern[str]:
    return re.compile("|".join(".*".join(map(re.escape, node.split("*"))) for node in nodes) or r"(?!)", re.DOTALL)
