"""A peer of the actor under test: its tables are real, what it says and hears is the test's. `probe_rig` speaks with it."""

from __future__ import annotations

import secrets
from typing import ClassVar

from thespian.actors import ActorAddress

from majula.actorsystem.actor import MajulaActor, NoConfig
from majula.messages.base import Address, Message, Role, decode, encode
from majula.tables import Acknowledged, Changed, Effect, TableExchange

TOLD_BYTES = 100_000
EARLY = 10_000


class Listen(Message, frozen=True, array_like=True, tag="tests.probe.Listen"):
    """Report everything to the sender from now on, beginning with what has come so far and what is held."""


class Put(Message, frozen=True, array_like=True, tag="tests.probe.Put"):
    """Change a table that the probe publishes: `value` None removes the key. `token` over 0: and have it confirmed."""

    table: str
    key: str
    value: bytes | None
    token: int = 0


class Pass(Message, frozen=True, array_like=True, tag="tests.probe.Pass"):
    """Send this encoded message there."""

    target: Address
    message: bytes


class Heard(Message, frozen=True, array_like=True, tag="tests.probe.Heard"):
    """A message that is not of tables has come."""

    by: Role
    message: bytes


class Holds(Message, frozen=True, array_like=True, tag="tests.probe.Holds"):
    """A copy has changed, or its publisher has brought it level: what it is now."""

    by: Role
    table: str
    entries: dict[str, bytes]
    is_current: bool


class Show(Message, frozen=True, array_like=True, tag="tests.probe.Show"):
    """Answer with what is held of this table now."""

    table: str


class Confirmation(Message, frozen=True, array_like=True, tag="tests.probe.Confirmation"):
    """The end of a token."""

    by: Role
    token: int
    is_in_force: bool


class Probe(MajulaActor):
    """See the messages.

    published: tables that it publishes -> to which roles. tables: those that it holds -> their publishers. copies: likewise, for
    tables that their publisher recovers from it after a restart.
    """

    published: ClassVar[dict[str, Role]] = {}
    tables: ClassVar[dict[str, Role]] = {}
    copies: ClassVar[dict[str, Role]] = {}

    async def on_start(self, config: NoConfig) -> None:
        self._reports_to: Address | None = None
        self._early: list[Message] = []
        self._tables = TableExchange(
            role=self.role, incarnation=self.incarnation, random32=secrets.randbits(32), now=self.loop.time()
        )
        self._published = {table: self._tables.publish(table, to=to, needs_holder=True) for table, to in self.published.items()}
        for table, of in self.tables.items():
            self._tables.hold(table, of=of)
        for table, of in self.copies.items():
            self._tables.hold(table, of=of, is_backup=True)
        self._current: dict[str, bool] = {}

    def on_role(self, role: Role, address: Address | None, incarnation: int) -> None:
        self._step(self._tables.role_changed(role, address, incarnation, self.loop.time()))

    def receiveMessage(self, message: Message, sender: ActorAddress) -> None:
        now = self.loop.time()
        effects = self._tables.receive(message, sender.actorAddressString, now)
        if effects is not None:
            self._step(effects)
            return
        match message:
            case Listen():
                self._reports_to = sender.actorAddressString
                early, self._early = self._early, []
                for report in early:
                    self.send(sender, report)
                for table in (*self.tables, *self.copies):
                    self._tell(table)
            case Put(table=table, key=key, value=value, token=token):
                if value is None:
                    self._published[table].remove(key, now)
                else:
                    self._published[table].put(key, value, now)
                self._step(self._tables.confirm(table, token, now, timeout_s=8.0) if token else [])
            case Pass(target=target, message=inner):
                self.send(target, decode(inner))
            case Show(table=table):
                self.send(sender, self._holds(table))
            case _:
                self._report(Heard(self.role, encode(message)))

    def on_writable(self, target: Address) -> None:
        self._step(self._tables.writable(target, self.loop.time()))

    def on_timer(self, now: float) -> None:
        self._step(self._tables.timer(now))

    def _step(self, effects: list[Effect]) -> None:
        for news in self._tables.carry_out(effects, self.send, self.loop.time()):
            if isinstance(news, Changed):
                self._tell(news.table)
            else:
                self._report(Confirmation(self.role, news.token, isinstance(news, Acknowledged)))
        for table in (*self.tables, *self.copies):
            if self._tables.is_current(table) != self._current.get(table, False):
                self._current[table] = self._tables.is_current(table)
                self._tell(table)
        self.arm(self._tables.next_deadline())

    def _report(self, message: Message) -> None:
        if self._reports_to is not None:
            self.send(self._reports_to, message)
        elif len(self._early) < EARLY:
            self._early.append(message)

    def _tell(self, table: str) -> None:
        if self._reports_to is not None:  # who listens later hears what is held then
            self._report(self._holds(table))

    def _holds(self, table: str) -> Holds:
        # Large values are told by their keys alone: otherwise 64 MiB would travel with every change.
        entries = {key: value if len(value) < TOLD_BYTES else b"" for key, value in self._tables.held(table).items()}
        return Holds(self.role, table, entries, self._tables.is_current(table))
