"""Permissions: the scope that each frame of a client needs, and the rights of the clients of other nodes.

A session that may do everything has no `grants` and is not checked. For other sessions the decoded headers are checked. The
common PUBLISH is not decoded; the bytes of its allowed headers are remembered (`Session.allowed`).

`mesh.remote_policy` of this node decides what the clients of other nodes may do here, whatever the policy of their own node
allows. If a node may do everything of a kind, its messages are not checked for it.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from majula.auth import Grants, denied, grants_of
from majula.gateway.settings import RemoteRule
from majula.raft.groups import PROVIDER as RAFT
from majula.topics.names import SYSTEM_LEVEL, SYSTEM_PREFIX
from majula.wire.headers import Call, Header, Publish, Register, Send, Subscribe

KEPT_HEADERS = 1_024
"""Allowed PUBLISH headers remembered for one session. Beyond this number the memory starts empty."""

KEPT_HEADER_BYTES = 512


def check_frame(grants: Grants, header: Header) -> None:
    """Check the scope of a frame's header. A REQUEST is checked by `check_operation`, when its body is decoded.

    Raises:
        PermissionDenied: `scope` names the missing scope.
    """
    match header:
        case Publish():
            grants.require("publish", header.topic)
        case Call(provider=provider) if provider != RAFT:  # whose functions need the scope of the group
            grants.require("call", header.function)
        case Subscribe():
            check_subscribe(grants, header.topic, pattern=header.pattern)
        case Register():
            grants.require("register", header.function)
        case Send():
            grants.require("send", header.target)


def check_operation(grants: Grants, verb: str, what: str, *, pattern: bool = False) -> None:
    """Check `scope` and `scope_object` of an operation. Raises as `check_frame`."""
    if verb == "subscribe":
        check_subscribe(grants, what, pattern=pattern)
    elif verb:
        grants.require(verb, what, pattern=pattern)


def check_subscribe(grants: Grants, topic: str, *, pattern: bool) -> None:
    """Check a subscription. Events of the node (`$SYS.`) need `observe:events`, or `observe` with the topic.

    Raises as `check_frame`.
    """
    scope = grants.missing("subscribe", topic, pattern=pattern)
    if not scope:
        return
    if topic == SYSTEM_LEVEL or topic.startswith(SYSTEM_PREFIX):
        if scope.startswith("-") or not grants.allows("observe", "events"):
            raise denied(scope if scope.startswith("-") else "observe:events")
        return
    raise denied(scope)


DEFAULT = (RemoteRule(("*",), ("publish:*", "subscribe:*", "call:*", "register:*", "send:*", "observe:*", "raft:*", "elect:*")),)
"""The rules of a node without `mesh.remote_policy`: everything but `admin`, `tunnel`, `proxy` and `file`. Clients of a group's
members need no rule for this group, see `GroupRequests.ask`."""

# Nodes whose rights are cached. Beyond this number the cache starts empty.
_NODES = 10_000


class Rights:
    """The rights of the clients of one node.

    Attributes:
        grants: all rights.
        publish, call, send, subscribe: the grants to check for this kind of frame; None: everything is allowed.
    """

    __slots__ = ("call", "grants", "publish", "send", "subscribe")

    def __init__(self, grants: Grants) -> None:
        self.grants = grants
        self.publish = None if grants.allows("publish", "") else grants
        self.call = None if grants.allows("call", "") else grants
        self.send = None if grants.allows("send", "") else grants
        self.subscribe = None if grants.allows("subscribe", "") and grants.allows("observe", "") else grants


class RemotePolicy:
    """The rules of `mesh.remote_policy`.

    Args:
        rules: the first one with a matching pattern applies to a node. Without rules: `DEFAULT`.
    """

    def __init__(self, rules: Sequence[RemoteRule] = ()) -> None:
        self._rules = [
            (_pattern(rule.nodes), Rights(grants_of((*rule.allow, *(f"-{scope.removeprefix('-')}" for scope in rule.deny)))))
            for rule in rules or DEFAULT
        ]
        self._nothing = Rights(grants_of(()))
        self._found: dict[str, Rights] = {}

    def rights(self, node: str) -> Rights:
        """The rights of the clients of this node."""
        found = self._found.get(node)
        if found is None:
            if len(self._found) >= _NODES:
                self._found.clear()
            found = next((rights for matches, rights in self._rules if matches.fullmatch(node)), self._nothing)
            self._found[node] = found
        return found


def _pattern(nodes: Sequence[str]) -> re.Pattern[str]:
    return re.compile("|".join(".*".join(map(re.escape, node.split("*"))) for node in nodes) or r"(?!)", re.DOTALL)
