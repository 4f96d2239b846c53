"""A node may not begin to offer a store that another node offers: both would stop.

Only the offers of reachable nodes are known. A store that is created while its node is cut off or stopped gets a finding later.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from majula.auth.remote_policy import RemotePolicy
from majula.config.role_settings import remote_policy
from majula.config.schema.node import NodeConfig
from majula.config.stores import with_dead_letters
from majula.rpc.operations import Service
from majula.store.offers import rivals
from majula.store.operations import DEAD, function_of

FindOffers = Callable[[tuple[str, ...]], Sequence[Service]]
"""Returns what other nodes offer of these functions."""


def refused_stores(active: NodeConfig, wanted: NodeConfig, find: FindOffers) -> Iterator[str]:
    """Why new stores cannot be offered. A conflict that exists already refuses nothing, so that other changes stay possible."""
    present = {store.name: store.engine for store in with_dead_letters(active.stores) if not store.local}
    shared = [store for store in with_dead_letters(wanted.stores) if not store.local]
    # A store on SQLite has all the rivals that it could have on JetStream.
    new = {function_of(one.name, "append"): one for one in shared if present.get(one.name) not in ("sqlite", one.engine)}
    if not new:
        return
    policy = RemotePolicy(remote_policy(wanted))  # a node that may not offer a store cannot keep its name either
    offers = [offer for offer in find(tuple(new)) if not policy.rights(offer.node).missing_to_provide(offer.name)]
    refused: set[str] = set()
    for function, store in new.items():
        nodes = rivals(store, wanted.node_id, [offer for offer in offers if offer.name == function])
        if nodes and store.name.removesuffix(DEAD) not in refused:
            refused.add(store.name)
            yield (
                f"the node {nodes[0]} offers the store {store.name} already, and a second one would stop both: "
                "use that one, choose another name, or make this one local (`--local`, or `local: true`)"
            )
