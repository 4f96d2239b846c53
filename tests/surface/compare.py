"""What of an earlier surface is missing or incompatible in a later one. Additions are fine."""

from __future__ import annotations

import re
from collections.abc import Iterator

from tests.surface.dump import Field, Item, Surface

NEW_DEFAULTS = (
    "tunnel.window_bytes had the default 1048576, has 16777216",
    'mesh.links_in had the default "process", has "tunnel"',
    "channels[].kcp.inactive_seconds had the default 10.0, has 0.0",
    "channels[].tcp.inactive_seconds had the default 10.0, has 0.0",
    "mesh.dead_after_s had the default 1.0, has 0.0",
    "tunnel.no_path_s had the default 30.0, has 900.0",
)
"""Defaults that were changed on purpose. The changelog names each; a user's own value means the same."""

REFUSED_UNKNOWN = re.compile(
    r"HTTP: POST /majula/(connect_to_node|frp|upload|download|raft/(put|delete)|elect/(join|giveup|leave)"
    r"|(join|leave)_raft_learner(_with_fast_sync)?)(/\{\w*\})?: application/[\w-]+: \{\} is missing"
)
"""The changing paths of the Go API refuse unknown parameters on purpose. Up to 0.4.0 they took and dropped them."""


def compare(earlier: Surface, now: Surface) -> Iterator[str]:
    """One line for each thing that a program, a person or a file of the earlier side would stumble over."""
    for kind, items in earlier.items():
        for name, before in items.items():
            after = now.get(kind, {}).get(name)
            if after is None:
                yield f"{kind}: {name} is missing"
            else:
                lines = (f"{kind}: {name}: {change}" for change in changes(before, after) if change not in NEW_DEFAULTS)
                yield from (line for line in lines if not REFUSED_UNKNOWN.fullmatch(line))


def changes(before: Item, after: Item) -> Iterator[str]:
    """What is incompatible in one item."""
    if before.says != after.says:
        yield f"was {before.says or 'plain'!r}, is {after.says or 'plain'!r}"
    for name, field in before.fields.items():
        if name in after.fields:
            yield from (f"{name} {change}" for change in field_changes(field, after.fields[name]))
        else:
            yield f"{name} is missing"
    for name, field in after.fields.items():
        parent = name.rpartition(".")[0]  # who does not give a new record need not give its fields
        if field.is_required and name not in before.fields and (not parent or parent in before.fields):
            yield f"{name} is new and required"


def field_changes(before: Field, after: Field) -> Iterator[str]:
    """What is incompatible in one field."""
    if is_wider(before.types, after.types) if before.is_answer else is_narrower(before.types, after.types):
        yield f"was {' or '.join(sorted(before.types))}, is {' or '.join(sorted(after.types))}"
    if before.default != after.default and not before.is_required:
        yield f"had the default {before.default or 'none'}, has {after.default or 'none'}"
    if after.is_required and not before.is_required:
        yield "has become required"
    if before.position not in (-1, after.position):
        yield "can only be given by name now" if after.position == -1 else f"was number {before.position}, is {after.position}"


def is_narrower(before: frozenset[str], after: frozenset[str]) -> bool:
    """Whether a value that could be given is refused now."""
    choices, left = (frozenset(one for one in types if one.startswith("=")) for types in (before, after))
    is_chosen = bool(left) and (not choices or not choices <= left)
    return "any" not in after and (is_chosen or not before - choices <= after)


def is_wider(before: frozenset[str], after: frozenset[str]) -> bool:
    """Whether a type may come that did not; one value more of a choice is an addition."""
    return not before <= {"any", "null"} and any(not one.startswith("=") for one in after - before)
