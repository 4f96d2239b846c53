"""A store may change its `engine` only while no message waits in it: the new engine would not see that message."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from majula.config.schema.node import NodeConfig
from majula.config.stores import with_dead_letters
from majula.messages.config import WaitingCounted
from majula.store.operations import DEAD
from majula.store.settings import StoreSettings

Count = Callable[[Sequence[str]], Sequence[WaitingCounted]]
"""Asks the running stores with these names, and returns their answers in the same order."""


def refused_engines(active: NodeConfig, wanted: NodeConfig, count: Count) -> Iterator[str]:
    """Why stores must keep their engines.

    A store may always be removed and added again. That is the way out if its engine is gone for good.
    """
    engines = {store.name: store.engine for store in with_dead_letters(wanted.stores)}
    changed = [store for store in with_dead_letters(active.stores) if engines.get(store.name, store.engine) != store.engine]
    if not changed:
        return
    for store, counted in zip(changed, count([store.name for store in changed]), strict=True):
        refusal = f"the store {store.name} cannot change to `engine: {engines[store.name]}`"
        if counted.problem:
            yield (
                f"{refusal}, as its messages cannot be counted ({counted.problem}): remove that cause and repeat the change."
                " To leave them behind, remove the store in one change and add it in the next"
            )
        elif counted.messages:
            waiting = "1 message waits" if counted.messages == 1 else f"{counted.messages:,} messages wait"
            yield f"{refusal} while {waiting} in it: {_ways(store)}, then repeat the change"


def _ways(store: StoreSettings) -> str:
    purge = f"delete them by `majula store purge {store.name}`"
    if store.engine == "sqlite" and not store.name.endswith(DEAD):
        return f"consume them, pass them on by `forward`, or {purge}"
    return f"consume them, or {purge}"
