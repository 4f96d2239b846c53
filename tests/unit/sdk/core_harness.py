"""A `SessionCore` for which the test plays the program, the gateway and the clock."""

from __future__ import annotations

from math import inf
from random import Random
from typing import Any

from majula.api.sdk.events import AddDesired, Announce, Effect, Event, Lost, Opened, Received, Send, Settle, Start, TimerFired
from majula.api.sdk.session_core import SessionCore
from majula.api.sdk.trust import Secret
from majula.wire.headers import Ack, Header, Register, Subscribe, Welcome

WELCOME = Welcome(1, "n1", "c1", "s3cret", "gateway:1", {})


class Harness:
    """A core with its clock; keeps everything it said."""

    def __init__(self, *, client_id: str = "", token: Secret | None = None, **options) -> None:
        self.now = 100.0
        self.said: list[Effect] = []
        self.core = SessionCore(client_id=client_id, token=token or Secret(""), agent="test", random=Random(1), **options)

    def tell(self, event: Event) -> list[Effect]:
        effects = self.core.handle(event, self.now)
        self.said += effects
        return effects

    def hear(self, header: Header, body: bytes = b"") -> list[Effect]:
        self.core.heard(self.now)
        return self.tell(Received(header, body))

    def fire(self) -> list[Effect]:
        """Jump to the deadline and fire; the deadline must then have moved."""
        at = self.core.next_deadline()
        assert at < inf
        self.now = max(self.now, at)
        effects = self.tell(TimerFired())
        assert self.core.next_deadline() > at
        return effects

    def open(self) -> Harness:
        """As far as greeting goes; subscriptions still have to be acknowledged."""
        self.tell(Start())
        self.tell(Opened())
        self.hear(WELCOME)
        return self

    def reopen(self) -> list[Effect]:
        """Lose the connection and greet on the next one. Returns the effects of its WELCOME."""
        self.tell(Lost("gone"))
        self.fire()
        self.tell(Opened())
        return self.hear(WELCOME)

    def acknowledge_all(self, effects: list[Effect]) -> list[Effect]:
        found: list[Effect] = []
        for header in sent(effects):
            if isinstance(header, Subscribe | Register):
                found += self.hear(Ack(header.request, "gateway"))
        return found


def of[E](kind: type[E], effects: list[Effect]) -> list[E]:
    return [effect for effect in effects if isinstance(effect, kind)]


def sent(effects: list[Effect]) -> list[Header]:
    return [effect.header for effect in of(Send, effects)]


def names(effects: list[Effect]) -> list[str]:
    return [effect.state.name for effect in of(Announce, effects)]


def subscribe(topic: str = "t", ticket: Any = "w", *, deadline: float = inf, again: bool = False, **more: Any) -> AddDesired:
    return AddDesired(Subscribe(0, topic, **more), ticket, deadline, again)


def outcomes(effects: list[Effect]) -> dict[Any, type | None]:
    """Return the type of the error of each settled ticket, or None where it has succeeded."""
    return {settle.ticket: settle.error and type(settle.error) for settle in of(Settle, effects)}
