"""Names of a configuration that become names of files: a system may not take them, or take two of them for the same."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from majula.config.decode import Places
from majula.config.document import Problems, quote
from majula.config.schema.node import NodeConfig
from majula.config.stores import store_names
from majula.storage import other_case_of
from majula.system import NAME
from majula.system.files import comparable
from majula.system.folders import name_problem


def check_file_names(config: NodeConfig, places: Places, problems: Problems) -> None:
    """Report names that a system refuses as file names, or takes for the same.

    Needs the defaults filled in. Two groups in one directory are the subject of `rules.check_raft`.
    """
    for place, problem in (*_of_node(config, places), *_of_groups(config, places), *_of_stores(config)):
        problems.add(places.mark(*place), problem)


_Found = Iterator[tuple[tuple[str | int, ...], str]]


def _of_node(config: NodeConfig, places: Places) -> _Found:
    if places.is_given("data_dir") or not config.node_id:
        return
    if name_problem(config.node_id):
        yield ("node_id",), f"{NAME} has no folder named {quote(config.node_id)}: set 'data_dir'"
    elif other := other_case_of(Path(config.data_dir)):
        yield ("node_id",), f"this node would get the keys of node {quote(other)}, as the disk ignores case: set 'data_dir'"


def _of_groups(config: NodeConfig, places: Places) -> _Found:
    for at, group in enumerate(config.raft):
        if not places.is_given("raft", at, "dbpath") and name_problem(group.group):
            yield ("raft", at, "group"), f"{NAME} has no folder named {quote(group.group)}: set 'dbpath'"


def _of_stores(config: NodeConfig) -> _Found:
    names = store_names(config)
    for at, store in enumerate(config.stores):
        if name_problem(f"{store.name}.sqlite3"):
            yield ("stores", at, "name"), f"{NAME} has no file named {quote(store.name)}: rename the store"
        elif other := next((name for name in names if name != store.name and comparable(name) == comparable(store.name)), ""):
            yield ("stores", at, "name"), f"{NAME} ignores case, so this store would share a file with {quote(other)}: rename it"
