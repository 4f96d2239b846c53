"""The keys of a schema, and when a change of each takes effect, as `meta(applies=)` declares it.

The active configuration, the answer to a change and the lists in the manual all come from here.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cache
from typing import Any, NamedTuple

from msgspec import inspect

from majula.config.values import Applies


class Key(NamedTuple):
    """One key of a schema. name: its name in the file. field: its name in the struct. section: the struct of its mapping, or of
    the entries of its list."""

    name: str
    field: str
    applies: Applies
    section: type | None


@cache
def keys_of(section: type, inherited: Applies) -> tuple[Key, ...]:
    """The keys of one struct. inherited: when a change of the key above them applies."""
    struct = inspect.type_info(section)
    assert isinstance(struct, inspect.StructType)
    found = []
    for field in struct.fields:
        kind, extra, _ = unwrapped(field.type)
        inner = next((one.cls for one in structs_in(kind)), None)
        found.append(Key(field.encode_name, field.name, extra.get("applies") or inherited, inner))
    return tuple(found)


def all_keys(section: type, above: str = "", inherited: Applies = "restart") -> Iterator[tuple[str, Applies]]:
    """Every key of a schema by its path without positions, such as `majula_servers.limits.connections`."""
    for key in keys_of(section, inherited):
        yield above + key.name, key.applies
        if key.section is not None:
            yield from all_keys(key.section, f"{above}{key.name}.", key.applies)


def without_positions(path: str) -> str:
    """The path without list positions: `channels.weight` for `channels[2].weight`."""
    return re.sub(r"\[[0-9]+\]", "", path)


def unwrapped(kind: inspect.Type) -> tuple[inspect.Type, dict[str, Any], str]:
    """The bare type of a field, the `extra` of its metadata, and its description."""
    if not isinstance(kind, inspect.Metadata):
        return kind, {}, ""
    return kind.type, kind.extra or {}, (kind.extra_json_schema or {}).get("description", "")


def structs_in(kind: inspect.Type) -> list[inspect.StructType]:
    """The structs that a value of this type, or an entry of it, may be."""
    if isinstance(kind, inspect.StructType):
        return [kind]
    if isinstance(kind, inspect.VarTupleType):
        return structs_in(unwrapped(kind.item_type)[0])
    return [found for member in kind.types for found in structs_in(member)] if isinstance(kind, inspect.UnionType) else []
