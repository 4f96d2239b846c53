"""Actors that gather a table from its local parts, and the messages between them, which the test can hold back."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from majula.messages.base import Message
from majula.tables.effects import Acknowledged, Changed, Effect, Send, Unacknowledged
from majula.tables.exchange import TableExchange
from majula.tables.gathering import Changes
from majula.tables.publisher import TablePublisher
from tests.clocks import Progress


class Names:
    """Who has a key, as text."""

    def __init__(self) -> None:
        self.owners: dict[str, list[str]] = {}

    def apply(self, owner: str, entries: Mapping[str, bytes], removed: Iterable[str]) -> Changes:
        for key in entries:
            if owner not in self.owners.setdefault(key, []):
                self.owners[key].append(owner)
        return {key: self._value(key) for key in entries} | {key: self._without(key, owner) for key in removed}

    def owner_lost(self, owner: str) -> Changes:
        return {key: self._without(key, owner) for key, owners in self.owners.items() if owner in owners}

    def _without(self, key: str, owner: str) -> bytes | None:
        self.owners[key] = [name for name in self.owners.get(key, []) if name != owner]
        return self._value(key)

    def _value(self, key: str) -> bytes | None:
        return ",".join(sorted(self.owners[key])).encode() or None


class Office:
    """Actors by role, and the post between them: delivered at once, in order, unless it is held."""

    def __init__(self) -> None:
        self.now = 0.0
        self.actors: dict[str, TableExchange] = {}
        self.parts: dict[str, TablePublisher] = {}
        self.kept: TablePublisher
        self.registry: dict[str, str] = {}
        self.post: list[tuple[str, str, Message]] = []
        self.held: set[str] = set()
        self.news: list[tuple[str, Changed | Acknowledged | Unacknowledged]] = []

    def join(self, role: str, incarnation: int = 1) -> TableExchange:
        exchange = TableExchange(role=role, incarnation=incarnation, random32=7, now=self.now)
        if role == "owner":
            exchange.gather("parts", of="gateway:", into="merged", merge=Names())
            self.kept = exchange.recover("kept", of="gateway:")
        else:
            self.parts[role] = exchange.publish("parts", to="owner", needs_holder=True)
            exchange.hold("merged", of="owner")
            exchange.hold("kept", of="owner", is_backup=True)
        self.actors[role] = exchange
        self.registry[role] = f"{role}@{incarnation}"
        return exchange

    def leave(self, role: str) -> None:
        del self.actors[role], self.registry[role]
        for other in self.actors:
            self.run(other, self.actors[other].role_changed(role, None, 1, self.now))

    def introduce(self, *order: str) -> None:
        """Everybody hears of everybody, those named first before the others."""
        for role in (*order, *(role for role in self.actors if role not in order)):
            for other, address in self.registry.items():
                if other != role:
                    self.run(role, self.actors[role].role_changed(other, address, 1, self.now))
            self.run(role, self.actors[role].timer(self.now))
        self.deliver()

    def run(self, role: str, effects: list[Effect] | None) -> None:
        for effect in effects or []:
            if isinstance(effect, Send):
                self.post.append((role, effect.to, effect.message))
            else:
                self.news.append((role, effect))

    def deliver(self) -> None:
        """Everything but the post of those that are held."""
        while ready := [letter for letter in self.post if letter[1].partition("@")[0] not in self.held]:
            letter = ready[0]
            self.post.remove(letter)
            sender, to, message = letter
            role = to.partition("@")[0]
            if self.registry.get(role) == to and sender in self.registry:
                self.run(role, self.actors[role].receive(message, self.registry[sender], self.now))

    def tick(self, seconds: float) -> None:
        """Time passes; timers fire at their deadlines."""
        end = self.now + seconds
        progress = Progress()
        while True:
            progress.check(self.now)
            role, exchange = min(self.actors.items(), key=lambda entry: entry[1].next_deadline())
            if exchange.next_deadline() > end:
                break
            self.now = max(self.now, exchange.next_deadline())
            self.run(role, exchange.timer(self.now))
            self.deliver()
        self.now = end

    def put(self, role: str, key: str) -> None:
        self.parts[role].put(key, b"1", self.now)
        self.run(role, self.actors[role].confirm("parts", 1, self.now))
        self.deliver()

    def merged(self, role: str) -> dict[str, bytes]:
        return dict(self.actors[role].held("merged"))

    def tokens(self) -> list[tuple[str, bool]]:
        return [(role, isinstance(news, Acknowledged)) for role, news in self.news if not isinstance(news, Changed)]
