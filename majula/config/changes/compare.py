"""Compare two configurations key by key, and decide which changes a running node can apply."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from copy import deepcopy
from operator import attrgetter
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from majula.config.channels import entry_channel_name
from majula.config.plain import with_defaults, without_secrets
from majula.config.schema.keys import keys_of
from majula.config.schema.node import NodeConfig, RaftGroup
from majula.config.schema.signaling_server import SignalingServerConfig, as_written, node_of
from majula.config.values import Applies
from majula.operations import ConfigItem

NAMED_BY = {
    "majula_servers": "port",
    "channels": "name",
    "peers": "id",
    "rules": "name",
    "raft": "group",
    "stores": "name",
    "schedules": "name",
    "tokens": "name",
}
"""Lists whose entries have a name: such an entry stays the same at another position. Entries of other lists go by position."""

Place = tuple[Any, ...]


class Difference(Struct, frozen=True):
    """One key with another value. old, new: None if there is none. Secrets are hidden.

    path: the key as people read it, `majula_servers[0].limits.connections`. place: the path with the entry's name for its
    position.
    """

    path: str
    place: Place
    old: Any
    new: Any


def values_of(config: NodeConfig) -> dict[str, Any]:
    """The plain values of a configuration with all defaults, under the keys of its file."""
    return with_defaults(as_written(config))


def differences(old: dict[str, Any], new: dict[str, Any]) -> tuple[Difference, ...]:
    """The differences in the order of `new`; removed keys come last in their mapping."""
    return tuple(_walk("", (), "", old, new))


def with_changes(document: dict[str, Any], items: Sequence[ConfigItem]) -> dict[str, Any]:
    """The document after the changes that an answer lists. They do not tell of a new order of named entries.

    No name in their paths may have a dot, as that of a role in `log.levels` can.
    """
    changed = deepcopy(document)
    # The path of a removed entry has its old position, all other paths have new ones.
    removals = [item for item in items if item.path.endswith("]") and item.new is None]
    for item in (*reversed(removals), *(item for item in items if item not in removals)):
        *way, last = (name or int(position) for name, position in re.findall(r"([^.\[\]]+)|\[([0-9]+)\]", item.path))
        parent: Any = changed
        for step in way:
            parent = parent[step]
        if isinstance(last, str):
            parent[last] = item.new
        elif item.new is None:
            del parent[last]
        else:
            parent.insert(last, item.new)
    return changed


def active_config(running: NodeConfig, newest: NodeConfig) -> NodeConfig:
    """The active configuration of a node that has `running` and gets `newest`. Keys that need a restart keep their values."""
    found: NodeConfig | SignalingServerConfig = _merged(as_written(running), as_written(newest), "", "restart")
    if isinstance(found, SignalingServerConfig):
        return replace(node_of(found), majula_servers=running.majula_servers)
    return replace(found, raft=tuple(_group(group, running.data_dir, newest.data_dir) for group in found.raft))


def _merged(old: Any, new: Any, key: str, applies: Applies) -> Any:
    """The active value of a key."""
    if old == new:
        return old
    if isinstance(old, Struct) and isinstance(new, Struct):
        values = {
            inner.field: _merged(getattr(old, inner.field), getattr(new, inner.field), inner.name, inner.applies)
            for inner in keys_of(type(old), applies)
        }
        return replace(old, **values)
    if applies != "restart":
        return new
    if key in NAMED_BY:  # the entries stay, but keys within them may change
        name_of = attrgetter(NAMED_BY[key])
        entries = {name_of(entry): entry for entry in new}
        return tuple(_merged(entry, entries.get(name_of(entry), entry), "", applies) for entry in old)
    return old


def _group(group: RaftGroup, data_dir: str, next_data_dir: str) -> RaftGroup:
    """The default of `dbpath` follows the `data_dir` in use: else a new `data_dir` would restart the group without its data."""
    if group.dbpath == group.default_dbpath(next_data_dir):
        return replace(group, dbpath=group.default_dbpath(data_dir))
    return group


def needs_restart(difference: Difference, waiting: tuple[Difference, ...]) -> bool:
    """Whether the difference needs a restart. waiting: `differences(active_config, newest)`."""
    place = difference.place
    return any(place[: len(other.place)] == other.place or other.place[: len(place)] == place for other in waiting)


def _walk(path: str, place: Place, key: str, old: Any, new: Any) -> list[Difference]:
    if old == new:
        return []
    is_payload = key == "payload"  # the value of an application, whose keys mean nothing here
    if not is_payload and isinstance(old, dict) and isinstance(new, dict):
        found = []
        for name in [*new, *(name for name in old if name not in new)]:
            found += _walk(f"{path}.{name}" if path else name, (*place, name), name, old.get(name), new.get(name))
        return found
    if not is_payload and isinstance(old, list) and isinstance(new, list) and _is_of_entries(old) and _is_of_entries(new):
        before = _named(key, old)
        after = _named(key, new)
        found = []
        for name, (at, entry) in after.items():
            found += _walk(f"{path}[{at}]", (*place, name), key, before[name][1] if name in before else None, entry)
        for name, (at, entry) in before.items():
            if name not in after:
                found += _walk(f"{path}[{at}]", (*place, name), key, entry, None)
        return found
    return [Difference(path, place, without_secrets(old, place), without_secrets(new, place))]


def _is_of_entries(values: list[Any]) -> bool:
    return all(isinstance(value, dict) for value in values)


def _named(key: str, entries: list[dict[str, Any]]) -> dict[Any, tuple[int, dict[str, Any]]]:
    named_by = NAMED_BY.get(key)
    return {(at if named_by is None else entry_name(key, entry, at)): (at, entry) for at, entry in enumerate(entries)}


def entry_name(key: str, entry: Mapping[str, Any], at: int) -> Any:
    """The name of an entry in the list `key`, one of `NAMED_BY`. Without a name: its position."""
    return entry_channel_name(entry) if key == "channels" else entry.get(NAMED_BY[key], at)
