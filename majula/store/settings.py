"""The settings of stores."""

from __future__ import annotations

from typing import Any, Final, Literal

import msgspec

from majula.errors import InvalidRequest
from majula.nats.settings import NatsSettings
from majula.store.operations import Kind

FORWARDER: Final = "forward"
"""The consumer by which a store with `forward` reads itself."""


class Schedule(msgspec.Struct, frozen=True, kw_only=True):
    """An entry of a store's `schedules`."""

    name: str
    cron: str
    timezone: str = "UTC"
    topic: str
    payload: Any = None
    shared: bool | None = None


class StoreSettings(msgspec.Struct, frozen=True, kw_only=True):
    """An entry of `stores` in the configuration, whose reference explains the fields."""

    name: str
    kind: Kind = "queue"
    engine: Literal["sqlite", "nats"] = "sqlite"
    max_bytes: int = 1 << 30
    max_age_s: float = 0.0
    """The age at which a message is deleted; 0: no limit."""
    ack_s: float = 30.0
    attempts: int = 5
    replicas: int = 3
    capture: tuple[str, ...] = ()
    forward: str = ""
    """The name of a store of the mesh, or of a stream if the node has the section `nats`; empty: none."""
    local: bool = False
    schedules: tuple[Schedule, ...] = ()

    def check_delay(self, delay_s: float) -> None:
        """Raise InvalidRequest if the store cannot keep a message back for so long."""
        if self.engine == "nats":
            raise InvalidRequest(
                f"the store {self.name} is on JetStream, which has no delays: append to a queue on SQLite with "
                f"`forward: {self.name}`, which passes a message on when it is due"
            )
        if self.kind == "log":
            raise InvalidRequest(f"the store {self.name} is a log, which keeps its order: only a queue takes a delay")
        if 0 < self.max_age_s <= delay_s:
            raise InvalidRequest(
                f"the store {self.name} deletes a message after {self.max_age_s:g} s (`max_age_s`), "
                f"before a delay of {delay_s:g} s ends"
            )

    def queue_is_full(self) -> str:
        """The sentence about a full queue, for the client whose append is refused, and for the status."""
        return f"the queue {self.name} is full ({self.max_bytes} bytes): consume its messages, or raise `max_bytes`"


class StoreRoleSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of the role `store:NAME`."""

    store: StoreSettings
    data_dir: str
    socket: str
    """The socket at which the role connects to its node."""
    message_bytes: int = 1 << 20
    """The largest message of the gateway with the lowest limit."""
    has_links: bool = False
    """Other nodes may offer the same store."""
    own_stores: tuple[str, ...] = ()
    """Those of the stores to which it appends that it must reach at its own node."""
    nats: NatsSettings | None = None
    """How the role connects to NATS; None: the store needs no connection."""

    def fixed_part(self) -> StoreRoleSettings:
        """Return the settings whose change restarts the role. A store that captures applies the others by itself."""
        store = self.store
        if not store.capture:
            return self
        # In a queue group, old and new patterns that overlap would take turns, so they cannot be subscribed side by side.
        patterns = store.capture if store.engine == "nats" else (">",)
        fixed = StoreSettings(name=store.name, engine=store.engine, capture=patterns)
        return StoreRoleSettings(store=fixed, data_dir=self.data_dir, socket=self.socket)


class CatalogSettings(msgspec.Struct, frozen=True):
    """The settings of the role `stores`: all stores of the node, by name."""

    stores: tuple[StoreSettings, ...]
