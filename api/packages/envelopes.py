"""The fields that each method has at the top level of its package, and decoders that accept no others.

A field of another method is as wrong as a misspelt one: `retained` in a PUBLISH, or `target_node` in a REQUEST, has no effect.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache, reduce
from operator import or_
from typing import Annotated, Any, Literal

import msgspec

from majula.api.packages import election, frp, raft, signaling, transfer
from majula.api.packages.package import ABSENT, IncomingCall, Package, PayloadAliases, check_names, decode_object, is_object
from majula.api.packages.publications import MAX_BATCH, is_batch
from majula.errors import InvalidRequest
from majula.operations import all_operations
from majula.wire import jsontext
from majula.wire.mistakes import fields_of

# Majula for Go has one struct for all packages, so its clients may send each of its fields with each method.
_COMMON = ("id", "topic", "fun", "args", "invokeid", "result")
_ALIASES = PayloadAliases.__struct_fields__

# These change nothing, or only begin and end the session. A newer client may offer options in REGISTER_CLIENT.
_LENIENT = ("REGISTER_CLIENT", "HEARTBEAT", "QUIT", "GET_FROM_GROUP", election.STATUS)

_OPTIONS: dict[str, tuple[str, ...]] = {
    "PUBLISH": ("retain", "ack", "headers", "target_node", *_ALIASES),  # 0.4.0 accepts `target_node` on purpose
    "RPC": ("node", "provider", "timeout_ms", "idempotent", "headers", "target_node", *_ALIASES),
    "RETURN_RESULT": ("ok", "error", *IncomingCall.__struct_fields__),  # a provider may answer with the package of the call
    "SUBSCRIBE": ("pattern", "queue", "retained", "sync", "removals", "held"),
    "UNSUBSCRIBE": ("pattern", "queue"),
    "REGISTER_RPC": ("idempotent", "sync"),
    "SEND": ("headers", "flow", "sequence", "oldest", "ttl_ms", *_ALIASES),
    "BROADCAST": ("headers", *_ALIASES),
    "RECEIPT": ("flow",),
    "REQUEST": ("operation", "node", "timeout_ms"),
    "BATCH": ("packages",),
    **dict.fromkeys(("UNREGISTER_RPC", "CANCEL", "REGISTER_NGINX_FRP_AND_RUN", "UNREGISTER_NGINX_FRP"), ()),
    **dict.fromkeys(("JOIN_ELECTION", "GIVEUP_ELECTION", "LEAVE_ELECTION", signaling.METHOD), ()),
    **dict.fromkeys((*frp.FIELDS, *raft.FUNCTIONS, *raft.LEARNERS, *transfer.DIRECTIONS, *_LENIENT), ()),
}
_FIELDS = {method: tuple(dict.fromkeys((*_COMMON, *options))) for method, options in _OPTIONS.items()}


def _envelope(method: str) -> type[msgspec.Struct]:
    """A struct that reads like a `Package`. It decodes only the fields of this method; the others are constants of its class.

    So the decoder itself finds an unknown field, and a correct package needs no second pass.
    """
    own = _FIELDS[method]
    declared = fields_of(Package)
    fields = [(name, declared[name].type, declared[name].default) for name in own if name in declared]
    fields += [(name, msgspec.Raw, ABSENT) for name in own if name not in declared]
    constants = {name: field.default for name, field in declared.items() if name not in own}
    constants |= {"method": method, "aliased": Package.aliased}
    return msgspec.defstruct(method, fields, namespace=constants, tag_field="method", tag=method, forbid_unknown_fields=True)


_ENVELOPE: Any = reduce(or_, map(_envelope, _FIELDS))


class _Batch(msgspec.Struct, forbid_unknown_fields=True):
    method: Literal["BATCH"]
    packages: Annotated[list[_ENVELOPE], msgspec.Meta(max_length=MAX_BATCH)]


_decode_batch = msgspec.json.Decoder(_Batch).decode
decode_strictly: Callable[[bytes], Package] = msgspec.json.Decoder(_ENVELOPE).decode
"""Like `decode_package`, but an unknown method or field raises msgspec.ValidationError."""


def read_sound_batch(text: bytes, *, nesting: int) -> list[Package]:
    """The packages of a BATCH, read and checked together; empty: the text is something else, or a package may be malformed."""
    try:
        packages = _decode_batch(text).packages if is_batch(text) else []
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return []
    return packages if packages and jsontext.is_strict(text, nesting=nesting) else []


def check_fields(package: Package, text: bytes, *, suggests: bool) -> None:
    """Check the text of a package that `decode_strictly` has not accepted. suggests: as in `check_names`.

    Raises:
        InvalidRequest: the package changes something, and has a field that its method does not have.
    """
    if package.method not in _FIELDS:
        return  # it is refused for its method
    if package.method in _LENIENT or (package.method == "REQUEST" and package.operation in _reading_operations()):
        return
    check_names(decode_object(text), ("method", *_FIELDS[package.method]), place=package.method, suggests=suggests)


def check_misplaced_options(package: Package) -> None:
    """Raise InvalidRequest if an option stands in the `args` of a method that reads none."""
    if not is_object(package.args):
        return
    for name in decode_object(package.args):
        if name in _OPTIONS[package.method]:
            raise InvalidRequest(f"{name!r} of {package.method} belongs beside `topic`, not in `args`")


@cache
def _reading_operations() -> frozenset[str]:
    return frozenset(operation.name for operation in all_operations() if not operation.is_change)
