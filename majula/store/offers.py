"""Whether several nodes may offer one store."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from majula.rpc.operations import Service
from majula.store.settings import StoreSettings
from majula.wire.reserved import LOCAL_NOTE, is_local

_SHARED: Final = "nats"
_SEPARATOR: Final = " in "


class _Note(NamedTuple):
    kind: str
    engine: str


def note_of(store: StoreSettings) -> str:
    """The note of a store's functions. `KIND in ENGINE` is a wire format: nodes of every release read both fields from it."""
    return _SEPARATOR.join((store.kind, store.engine)) + (LOCAL_NOTE if store.local else "")


def _fields(offer: Service) -> _Note:
    kind, _, engine = offer.note.partition(_SEPARATOR)
    return _Note(kind, engine)


def is_log(offer: Service) -> bool:
    """Whether a function of a store is that of a log."""
    return _fields(offer).kind == "log"


def rivals(store: StoreSettings, node: str, offers: Iterable[Service]) -> list[str]:
    """The other nodes whose offers of one of the store's functions exclude that of this node."""
    if store.local:
        return []
    others = [offer for offer in offers if offer.node != node and not is_local(offer.name, offer.note)]
    return sorted({offer.node for offer in others if not store.engine == _fields(offer).engine == _SHARED})


def conflict(store: StoreSettings, node: str, offers: Iterable[Service]) -> str:
    """Why this node must not serve the store; empty: it may. With two files, callers would reach either by chance.

    Args:
        offers: of one of the store's functions, in the whole mesh.
    """
    others = rivals(store, node, offers)
    if not others:
        return ""
    nodes = " and ".join(sorted({node, *others[:4]}))
    steps = "remove it from all but one, make it `local` there, or give all `engine: nats`"
    return f"the nodes {nodes} offer the store {store.name}: {steps}"
