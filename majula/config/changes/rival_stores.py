"""A node may not begin to offer a store that another node offers: both would stop.

An offer comes too late to keep out a node that makes the same change at the same moment. So each node also announces *claims*: to
the stores of its configuration, and to those that a change under way wants. Before it writes anything, such a change

1. waits while another node wants one of its stores, and is refused if that node gets it;
2. claims its stores, and waits until every reachable node has acknowledged the claims;
3. looks again. Of two nodes, the one that looks later must see the claim of the other.

If both see each other, the node with the higher id withdraws and returns to step 1. The other waits for that, because it cannot
tell whether it was seen. This is Burns's and Lamport's mutual exclusion with one bit.

Only reachable nodes count, so a claim ends with its node. A store that is created while its node is cut off or stopped gets a
finding later.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Literal

from majula.auth.remote_policy import RemotePolicy
from majula.config.channels import has_links
from majula.config.role_settings import remote_policy
from majula.config.schema.node import NodeConfig
from majula.config.stores import with_dead_letters
from majula.errors import Conflict, Unavailable
from majula.messages.config import StoreClaim
from majula.rpc.operations import Service
from majula.store.offers import note_of, rivals
from majula.store.operations import DEAD, function_of
from majula.store.settings import StoreSettings

FindOffers = Callable[[tuple[str, ...]], Sequence[Service]]
"""Returns what other nodes offer of these functions."""

Step = Literal["claim", "withdraw", "wait", "proceed"]
"""What a change does next: announce its claims, take them back, wait until those of others change, or write its revision."""


def refused_stores(active: NodeConfig, wanted: NodeConfig, find: FindOffers) -> Iterator[str]:
    """Why new stores cannot be offered. A conflict that exists already refuses nothing, so that other changes stay possible."""
    new = _new_stores(active, wanted)
    if not new:
        return
    refused: set[str] = set()
    for name, node in _rivals_of(new, wanted, find(tuple(new))):
        if not refused & {name, name.removesuffix(DEAD)}:
            refused.add(name)
            yield _taken(name, node)


def configured_claims(config: NodeConfig) -> tuple[StoreClaim, ...]:
    """The claims to the stores of a configuration. They hold also while a store starts or restarts."""
    return tuple(
        StoreClaim(function, config.node_id, note_of(store), "configured") for function, store in _shared(config).items()
    )


class StoreContest:
    """The way of one change to the names of its new stores. A dry run only looks whether a name is taken."""

    def __init__(self, active: NodeConfig, wanted: NodeConfig, *, is_dry: bool) -> None:
        self._wanted = wanted
        self._is_dry = is_dry
        self._new = _new_stores(active, wanted) if has_links(active) else {}
        self.functions = tuple(self._new)
        """The functions by which the new stores are known; empty: there is nothing to decide."""
        self.needs_acknowledgement = any(store.engine == "sqlite" for store in self._new.values())
        """False for stores on JetStream, so that replicas which share one wait for nobody."""
        self.claims: tuple[StoreClaim, ...] = ()
        """What this node is to announce for the change now."""
        self._undecided: list[tuple[str, str]] = []

    def next_step(self, others: Sequence[StoreClaim]) -> Step:
        """Decide by the claims of other nodes, as they are after the last step.

        Raises:
            Conflict: another node has one of the stores.
        """
        if taken := self._rivals(claim for claim in others if claim.state != "wanted"):
            name, node = taken[0]
            raise Conflict(_taken(name, node), store=name, node=node)
        if self._is_dry:
            return "proceed"

        self._undecided = self._rivals(claim for claim in others if claim.state == "wanted")
        own_node = self._wanted.node_id
        if self.claims and any(node < own_node for _, node in self._undecided):
            self.claims = ()
            return "withdraw"
        if self._undecided:
            return "wait"
        if self.claims:
            return "proceed"
        self.claims = tuple(StoreClaim(function, own_node, note_of(store), "wanted") for function, store in self._new.items())
        return "claim"

    def give_up(self) -> None:
        """End the contest, because its time is over. Without a known rival the change goes on.

        Raises:
            Unavailable: another node still wants one of the stores, and may have written its revision.
        """
        if self._undecided:
            name, node = self._undecided[0]
            raise Unavailable(
                f"the node {node} is creating the store {name} too, and has not finished: nothing was changed, so try again",
                retry_after_s=1.0,
                store=name,
                node=node,
            )

    def _rivals(self, claims: Iterable[StoreClaim]) -> list[tuple[str, str]]:
        return list(_rivals_of(self._new, self._wanted, map(as_offer, claims)))


ClaimStores = Callable[[StoreContest], None]
"""Carries out a contest, and raises its errors."""


def as_offer(claim: StoreClaim) -> Service:
    """The offer that a claim stands for."""
    return Service(claim.function, "", claim.node, claim.note)


def _shared(config: NodeConfig) -> dict[str, StoreSettings]:
    """The stores that other nodes see, by the function that stands for each."""
    return {function_of(store.name, "append"): store for store in with_dead_letters(config.stores) if not store.local}


def _new_stores(active: NodeConfig, wanted: NodeConfig) -> dict[str, StoreSettings]:
    present = {function: store.engine for function, store in _shared(active).items()}
    # A store on SQLite has all the rivals that it could have on JetStream.
    return {
        function: store for function, store in _shared(wanted).items() if present.get(function) not in ("sqlite", store.engine)
    }


def _rivals_of(new: Mapping[str, StoreSettings], config: NodeConfig, offers: Iterable[Service]) -> Iterator[tuple[str, str]]:
    """The names of new stores, each with a node whose offer excludes it."""
    policy = RemotePolicy(remote_policy(config))  # a node that may not offer a store cannot keep its name either
    admitted = [offer for offer in offers if not policy.rights(offer.node).missing_to_provide(offer.name)]
    for function, store in new.items():
        for node in rivals(store, config.node_id, [offer for offer in admitted if offer.name == function]):
            yield store.name, node


def _taken(name: str, node: str) -> str:
    return (
        f"the node {node} offers the store {name} already, and a second one would stop both: "
        "use that one, choose another name, or make this one local (`--local`, or `local: true`)"
    )
