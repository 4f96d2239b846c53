"""The settings of stores."""

from __future__ import annotations

from typing import Final, Literal

import msgspec

from majula.nats.settings import NatsSettings
from majula.store.operations import Kind

FORWARDER: Final = "forward"
"""The consumer by which a store with `forward` reads itself."""


class StoreSettings(msgspec.Struct, frozen=True, kw_only=True):
    """An entry of `stores` in the configuration, whose reference explains the fields.

    Args:
        max_age_s: 0: no limit.
        forward: the name of a stream of JetStream; empty: none.
    """

    name: str
    kind: Kind = "queue"
    engine: Literal["sqlite", "nats"] = "sqlite"
    max_bytes: int = 1 << 30
    max_age_s: float = 0.0
    ack_s: float = 30.0
    attempts: int = 5
    replicas: int = 3
    capture: tuple[str, ...] = ()
    forward: str = ""

    def queue_is_full(self) -> str:
        """For the client whose append is refused, and for the status."""
        return f"the queue {self.name} is full ({self.max_bytes} bytes): consume its messages, or raise `max_bytes`"


class StoreRoleSettings(msgspec.Struct, frozen=True, kw_only=True):
    """Of the role `store:NAME`.

    Args:
        socket: at which it connects to its node.
        message_bytes: of the gateway with the lowest limit.
        has_links: other nodes may offer the same store.
        nats: None: the store needs no connection.
    """

    store: StoreSettings
    data_dir: str
    socket: str
    message_bytes: int = 1 << 20
    has_links: bool = False
    nats: NatsSettings | None = None


class CatalogSettings(msgspec.Struct, frozen=True):
    """Of the role `stores`: all stores of the node, by name."""

    stores: tuple[StoreSettings, ...]
