"""Permissions: the scope that each frame of a client needs.

A session that may do everything has no `grants` and is not checked. For other sessions the decoded headers are checked. The
common PUBLISH is not decoded; the bytes of its allowed headers are remembered (`Session.allowed`).
"""

from __future__ import annotations

from collections.abc import Iterable

from majula.auth import Grants, denied
from majula.auth.remote_policy import RemotePolicy
from majula.errors import NoProvider, PermissionDenied
from majula.operations import Operation, Resource
from majula.raft.groups import PROVIDER as RAFT
from majula.rpc.services import Service
from majula.store.operations import function_of
from majula.system.terminal import shell_word
from majula.topics.names import SYSTEM_LEVEL, SYSTEM_PREFIX
from majula.wire.headers import Call, Header, Publish, Register, Send, Subscribe
from majula.wire.reserved import STORE_PREFIX, is_reserved, store_of

KEPT_HEADERS = 1_024
"""Allowed PUBLISH headers remembered for one session. Beyond this number the memory starts empty."""

KEPT_HEADER_BYTES = 512


def check_frame(grants: Grants, header: Header, *, is_user: bool = False) -> None:
    """Check the scope of a frame's header. A REQUEST is checked by `check_operation`, when its body is decoded.

    Args:
        is_user: the session has a signed token.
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
            _check_reserved(grants, header.queue)
            if is_user and header.queue:  # else any reader of a topic could take messages away from the service's workers
                grants.require("register", header.queue)
        case Register():
            grants.require("register", header.function)
            _check_reserved(grants, header.function)
        case Send():
            grants.require("send", header.target)


def check_operation(grants: Grants, verb: str, what: str, *, pattern: bool = False) -> None:
    """Check `scope` and `scope_object` of an operation. Raises as `check_frame`."""
    if verb == "subscribe":
        check_subscribe(grants, what, pattern=pattern)
    elif verb:
        grants.require(verb, what, pattern=pattern)
    if verb == "elect":
        _check_reserved(grants, what)


def check_denials(grants: Grants, resources: Iterable[Resource]) -> None:
    """Check that no scope denies these groups and stores. Such a denial also wins over `admin`. Raises as `check_frame`."""
    for kind, name in resources:
        if kind == "store":
            grants.require_store_not_denied(name)
        else:
            grants.require_not_denied(kind, name)


def _check_reserved(grants: Grants, name: str) -> None:
    """Require `admin` for a name of the stores or the bridge.

    With such a name, a client could take their messages, and confirm appends that nobody stores.
    """
    if is_reserved(name):
        grants.require("admin", name)
    if store := store_of(name):
        grants.require_store_not_denied(store)


def is_left_to_role(grants: Grants, operation: Operation) -> bool:
    """Whether the gateway leaves the check of this operation to its actor, which knows the object."""
    return operation.role_checks_scope and grants.allows_some(operation.scope)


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


def check_follow(grants: Grants, store: str, pattern: str) -> None:
    """Check that a client may read these topics of a log. Raises as `check_frame`."""
    follow = function_of(store, "follow")
    fetch = function_of(store, "fetch")
    grants.require("call", follow)
    grants.require_not_denied("call", fetch)
    grants.require_store_not_denied(store)
    if not grants.allows("call", fetch):
        # A scope for a program's own functions, such as `call:*.*.follow`, must not open the logs.
        Grants(scope for scope in grants.scopes if scope.pattern.startswith(STORE_PREFIX)).require("call", follow)
    check_subscribe(grants, pattern, pattern=True)


def denied_to_node(node: str, scope: str) -> PermissionDenied:
    """The error for a client of another node. Its token has this scope, as its own node has checked."""
    text = f"mesh.remote_policy does not allow {scope.removeprefix('-')} to clients of node {node!r}"
    return PermissionDenied(f"{text}: {how_to_allow(node, scope)}", scope=scope, asker=node)


def how_to_allow(node: str, scope: str, *, where: str = "there") -> str:
    """The next step for the operator of this node. scope: as from `Grants.missing`."""
    if scope.startswith("-") and {"*", ">"} & set(scope):  # to lift it would grant much more than was requested
        return f"`majula allow {shell_word(node)}` {where} shows the denial"
    return f"run `majula allow {shell_word(node)} {shell_word(scope.removeprefix('-'))}` {where}"


def refused_offer(policy: RemotePolicy, offer: Service, function: str, *, own_node: str) -> NoProvider:
    """The error for a call whose only provider is at a node that may not offer the function."""
    scope = policy.rights(offer.node).missing_to_provide(offer.function)
    step = how_to_allow(offer.node, scope, where=f"at {own_node}")
    text = f"node {offer.node!r} offers {function!r}, but mesh.remote_policy of node {own_node!r} refuses it: {step}"
    return NoProvider(text, function=function)
