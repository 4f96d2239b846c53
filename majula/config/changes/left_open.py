"""What another node can still do with the topics or stores whose scope it has just lost, and which denials stop that.

A store checks only the right to call its functions, whatever the topics of its messages. So a denial of `subscribe` or `publish`
does not reach it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from majula.auth.grants import Grants
from majula.auth.scopes import EVERYTHING, Scope, covers
from majula.config.schema.node import NodeConfig
from majula.config.stores import with_dead_letters
from majula.errors import PermissionDenied
from majula.store.functions import Verb, function_of
from majula.store.settings import StoreSettings
from majula.system.terminal import command_line
from majula.topics.names import SYSTEM_LEVEL
from majula.wire.reserved import DEAD_SUFFIX, store_of

# With more stores than these, the command has a wildcard: it must stay readable, and a rule holds at most 128 scopes.
_MAX_NAMED_STORES: Final = 8
# A denial of these functions says nothing about reading. Any other name does: also `follow`, `history` and `peek` are a `fetch`.
_WRITING_VERBS: Final = ("append", "settle", "forget")


def left_open(config: NodeConfig, node: str, rights: Sequence[Grants], lost: Sequence[Scope]) -> Iterator[str]:
    """Yield a warning for each way around the lost scopes.

    Args:
        node: the name or pattern of the nodes that have lost them.
        rights: the new rights of each rule that applies to one of these nodes.
    """

    def is_allowed(verb: str, name: str) -> bool:
        return any(grants.allows(verb, name) for grants in rights)

    def warning(what: str, denials: Sequence[str]) -> str:
        command = command_line(("majula", "deny", node, *denials))
        return f"{node} can still {what}: to stop that, run `{command}` at {config.node_id}"

    stores = with_dead_letters(config.stores)
    offered = [store.name for store in stores if not store.local]
    secret = [store for store in stores if any(_is_about_reading(scope, store.name) for scope in lost)]

    readable = [store.name for store in secret if store.name in offered and is_allowed("call", function_of(store.name, "fetch"))]
    if readable:
        what = f"read the messages of any topic in {_listed(readable)}, as its followers and workers do"
        yield warning(what, _denials("call", readable, "fetch"))

    copyable = [store.name for store in secret if any(_may_copy(grants, store) for grants in rights)]
    if copyable:
        yield warning(f"take a backup of {_listed(copyable)}", ["admin:stores"])

    forwarded_to = {store.forward for store in secret if store.forward} - {store.name for store in stores}
    targets = [name for name in sorted(forwarded_to) if is_allowed("register", function_of(name, "append"))]
    if targets and not config.nats:  # With the section `nats`, the target is in JetStream, and no node offers it.
        what = f"get the messages that this node forwards, if it offers {_listed(targets)}"
        yield warning(what, _denials("register", targets, "append"))

    writable = [name for name in offered if is_allowed("call", function_of(name, "append"))]
    if writable and any(scope.verb in ("publish", EVERYTHING) and not store_of(scope.pattern) for scope in lost):
        yield warning(f"append messages of any topic to {_listed(writable)}", _denials("call", writable, "append"))

    events = [scope.pattern for scope in lost if scope.verb == "subscribe" and scope.levels[:1] == (SYSTEM_LEVEL,)]
    denials = [f"observe:{name}" for name in (*events, "events") if is_allowed("observe", name)]
    if events and denials:
        yield warning("see this node's events, for which only the verb observe counts", denials)


def _is_about_reading(scope: Scope, store: str) -> bool:
    """Whether the operator means this denial to keep messages of this store secret."""
    if not store_of(scope.pattern):
        return scope.verb in ("subscribe", EVERYTHING)
    if scope.verb not in ("call", EVERYTHING) or scope.levels[-1] in _WRITING_VERBS:
        return False
    # Dead letters are copies of the messages of their store.
    return any(covers(scope.levels[1:2], (name,), pattern=False) for name in (store, store.removesuffix(DEAD_SUFFIX)))


def _may_copy(grants: Grants, store: StoreSettings) -> bool:
    try:
        grants.require("admin", "stores")
        grants.require_store_not_denied(store.name)
    except PermissionDenied:
        return False
    return store.engine == "sqlite"  # JetStream has its own backups.


def _denials(verb: str, stores: Sequence[str], function: Verb) -> list[str]:
    if len(stores) > _MAX_NAMED_STORES:
        stores = ["*"]
    return [f"{verb}:{function_of(store, function)}" for store in stores]


def _listed(stores: Sequence[str]) -> str:
    if len(stores) > _MAX_NAMED_STORES:
        return f"{len(stores)} stores"
    noun = "store" if len(stores) == 1 else "stores"
    return f"the {noun} {', '.join(stores)}"
