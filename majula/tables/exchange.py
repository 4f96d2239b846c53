"""All tables of one actor: those that it publishes and those that it holds.

An actor declares its tables once. Then it passes in what happens (`role_changed`, `receive`, `refused`, `writable`, `timer`)
and carries out the effects that come back, in order (`carry_out`). After each step it sets its timer to `next_deadline`.

    gateway         publish("subscriptions", to="topic_manager", needs_holder=True);  hold("interest", of="topic_manager")
    topic manager   gather_with_nodes("subscriptions", of="gateway:", into="interest", mesh="interest")
                    which also publishes "node.interest" to the router and holds its "mesh.interest"

A role that ends with a colon stands for all roles with this prefix.

*Recovery.* Some tables are not merged from local parts. The topic manager, for example, orders the retained values itself,
and the gateways hold copies. After a restart it calls `recover`: it asks each gateway for its copy, takes the newest one and
continues from there. The epoch and version of the former publisher tell which copy is the newest. Merging several copies
would bring back removed entries.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from math import inf

from majula import roles
from majula.messages.base import Address, Message, Role
from majula.messages.tables import Acknowledgement, Ask, Delta, Snapshot
from majula.tables.effects import Changed, CompleteVersion, Effect, News, Send
from majula.tables.gathering import GATHER_S, Changes, GatheredTable, Merge, MeshMerge, RemotePart
from majula.tables.holder import TableHolder
from majula.tables.publisher import LIMITS, Limits, TablePublisher

# An actor gets the registry that lists it right after its start. Without it, begin with the roles that are known by then.
BEGIN_S = 1.0

# Actors that ask before the registry has named them, and requests of each: more than a node has of both. The others ask again
# after 0.5 s.
EARLY = 256


COPY = ".copy"
"""Suffix of the name under which a holder returns its copy of a table."""


class _Held:
    """A table that this actor holds."""

    __slots__ = ("copy", "holder", "is_backup", "is_relay", "of", "publisher")

    def __init__(self, table: str, of: Role, *, is_backup: bool, is_relay: bool) -> None:
        self.holder = TableHolder(table, is_relay=is_relay)
        self.is_relay = is_relay
        self.of = of
        self.is_backup = is_backup
        self.publisher: tuple[Role, Address] | None = None
        self.copy: TablePublisher | None = None


class _Recovery:
    """A table of this actor whose copies are being collected from its holders."""

    __slots__ = ("copies", "of", "open_at", "opens_table", "publisher")

    def __init__(self, publisher: TablePublisher, of: Role, *, opens_table: bool) -> None:
        self.opens_table = opens_table
        self.publisher = publisher
        self.of = of
        self.copies: dict[Role, tuple[Address, TableHolder]] = {}
        self.open_at = inf


class TableExchange:
    """The tables of one actor.

    Args:
        role: the actor's role.
        incarnation: which start of the role this is.
        random32: 32 random bits. They tell two starts with the same incarnation apart, which happens when the main process of
            a node restarts.
        now: monotonic seconds.
        limits: the limits of every published table.
    """

    def __init__(self, *, role: Role, incarnation: int, random32: int, now: float, limits: Limits = LIMITS) -> None:
        self.role = role
        self.epoch = (incarnation << 32) | (random32 & 0xFFFFFFFF)
        self._limits = limits
        self._roles: dict[Role, Address] = {}
        self._names: dict[Address, Role] = {}
        self._publishers: dict[str, tuple[TablePublisher, Role]] = {}
        self._held: dict[str, _Held] = {}
        self._gatherings: dict[str, tuple[GatheredTable, Role]] = {}
        self._meshes: dict[str, GatheredTable] = {}
        self._complete: dict[str, CompleteVersion] = {}
        self._recoveries: dict[str, _Recovery] = {}
        self._begin_at = now + BEGIN_S
        self._is_begun = False
        # Requests of actors that the registry has not named yet: each actor gets the registry at a time of its own.
        self._early: dict[Address, dict[str, Ask]] = {}

    # --- declared once, before the first event

    def publish(self, table: str, *, to: Role, needs_holder: bool = False, is_open: bool = True) -> TablePublisher:
        """Publish `table` to all roles that match `to`. `needs_holder`: `confirm` waits for a holder; set it for a local part.
        `is_open` False: send nothing before `open_table`, because the table is not complete yet."""
        publisher = TablePublisher(table, epoch=self.epoch, needs_holder=needs_holder, is_open=is_open, limits=self._limits)
        self._publishers[table] = (publisher, to)
        return publisher

    def hold(self, table: str, *, of: Role, is_backup: bool = False, is_relay: bool = False) -> Mapping[str, bytes]:
        """Hold a copy of the table that `of` publishes.

        Args:
            is_backup: give the copy to the publisher when it recovers the table after a restart.
            is_relay: another table is made from the copy. `take_complete` then returns versions for which `acknowledge` is to
                be called.
        Returns:
            The copy at this moment, empty. `held` returns it later.
        """
        self._held[table] = _Held(table, of, is_backup=is_backup, is_relay=is_relay)
        return self._held[table].holder.entries

    def gather(self, table: str, *, of: Role, into: str, merge: Merge, gather_s: float = GATHER_S) -> TablePublisher:
        """Hold the local parts `table` of all roles that match `of`, and publish what `merge` makes of them to the same roles as
        table `into`."""
        publisher = TablePublisher(into, epoch=self.epoch, is_open=False, limits=self._limits)
        self._publishers[into] = (publisher, of)
        self._gatherings[table] = (GatheredTable(table, publisher=publisher, merge=merge, gather_s=gather_s), of)
        return publisher

    def gather_with_nodes(
        self,
        table: str,
        *,
        of: Role,
        into: str,
        merge: MeshMerge,
        mesh: str,
        to: Role | None = None,
        gather_s: float = GATHER_S,
    ) -> TablePublisher:
        """Gather a table as `gather` does, and share it with other nodes: the local parts also form `node.<mesh>` for the router,
        and its `mesh.<mesh>` is merged into the table `into`. `to`: the roles that get this table; None: those that match
        `of`."""
        publisher = TablePublisher(into, epoch=self.epoch, is_open=False, limits=self._limits)
        # It needs a holder: without the router, nobody can tell what other nodes have acknowledged.
        node = TablePublisher(f"node.{mesh}", epoch=self.epoch, needs_holder=True, is_open=False, limits=self._limits)
        remote = RemotePart(node, table=f"mesh.{mesh}", merge=merge, is_awaited=self.epoch >> 32 > 1)
        self._publishers[into] = (publisher, of if to is None else to)
        self._publishers[node.table] = (node, roles.ROUTER)
        gathering = GatheredTable(table, publisher=publisher, merge=merge, gather_s=gather_s, remote=remote)
        self._gatherings[table] = (gathering, of)
        self._meshes[remote.table] = gathering
        return publisher

    def recover(self, table: str, *, of: Role, opens_table: bool = True) -> TablePublisher:
        """Publish `table` to all roles that match `of`, starting with the newest copy that one of them holds. A `Changed` with
        the name of this table reports the content. From then on the table is open (`is_open`) and may be changed.
        `opens_table` False: the actor adds to the copy first, and then calls `open_table`."""
        publisher = TablePublisher(table, epoch=self.epoch, is_open=False, limits=self._limits)
        self._publishers[table] = (publisher, of)
        self._recoveries[table] = _Recovery(publisher, of, opens_table=opens_table)
        return publisher

    # --- use

    def held(self, table: str) -> Mapping[str, bytes]:
        """The copy of a table as it is now. Call it again each time: a snapshot replaces the mapping."""
        return self._held[table].holder.entries

    def is_current(self, table: str) -> bool:
        """Whether the copy has been complete since the present publisher started. False while the publisher is away; the copy
        stays usable."""
        return self._held[table].holder.is_current

    def take_complete(self) -> list[CompleteVersion]:
        """Copies held as a relay that have become complete since the last call. Call it after each step."""
        found = [*self._complete.values()]
        self._complete = {}
        return found

    def acknowledge(self, complete: CompleteVersion) -> list[Effect]:
        """All holders of what was made from a relayed copy have acknowledged it. No effect if the publisher has restarted
        since."""
        held = self._held[complete.table]
        if held.publisher is None or held.holder.epoch != complete.epoch:
            return []
        return self._to(held.publisher[1], held.holder.set_acknowledged(complete.version))

    def open_table(self, table: str, now: float) -> list[Effect]:
        """A table that was published closed is complete now."""
        return self._publishers[table][0].open(now)

    def flush(self, table: str, now: float) -> list[Effect]:
        """Send the changes of a published table at once."""
        return self._publishers[table][0].flush(now)

    def change_gathered(self, table: str, changes: Changes, now: float) -> list[Effect]:
        """Publish changes that the merge of a gathered table has made by itself."""
        return self._gatherings[table][0].change(changes, now)

    def confirm(self, table: str, token: int, now: float, *, timeout_s: float = 2.0) -> list[Effect]:
        """Send the changes of a published table. `Acknowledged(token)` follows when all its holders have acknowledged them,
        or `Unacknowledged(token)` after `timeout_s` seconds."""
        return self._publishers[table][0].confirm(token, now, timeout_s=timeout_s)

    # --- what happens

    def role_changed(self, role: Role, address: Address | None, incarnation: int, now: float) -> list[Effect]:
        """The registry reports the address of `role`; None: it is away."""
        effects: list[Effect] = []
        old = self._roles.get(role)
        if old == address:
            return effects
        if old is not None:
            del self._roles[role], self._names[old]
            effects += self._gone(role, old, now)
        if address is not None:
            self._roles[role] = address
            self._names[address] = role
            effects += self._here(role, address, now)
            for ask in self._early.pop(address, {}).values():
                effects += self._receive_request(ask, address, now)
            if not self._is_begun:
                # The first registry is complete. Its other roles follow within this step, so begin with the timer, after it.
                self._begin_at = min(self._begin_at, now)
        return effects

    def receive(self, message: Message, sender: Address, now: float) -> list[Effect] | None:
        """Handle a message of `majula.messages.tables`. None: it is not one of them, so the actor has to handle it."""
        match message:
            case Ask() | Acknowledgement():
                return self._receive_request(message, sender, now)
            case Snapshot() | Delta():
                return self._receive_content(message, sender, now)
            case _:
                return None

    def refused(self, effect: Send, now: float) -> None:
        """This effect could not be carried out because the outbox is full."""
        if isinstance(effect.message, Snapshot | Delta):
            publisher = self._publisher(effect.message.table)
            if publisher is not None:
                publisher.refused(effect.to, effect.message, now)

    def writable(self, address: Address, now: float) -> list[Effect]:
        """An outbox that had refused a message takes messages again."""
        effects: list[Effect] = []
        for publisher in self._all_publishers():
            effects += publisher.writable(address, now)
        return effects

    def carry_out(self, effects: Iterable[Effect], send: Callable[[Address, Message], bool], now: float) -> list[News]:
        """Send what is to be sent, with `send` (False: refused). Returns what the actor itself has to handle."""
        news: list[News] = []
        for effect in effects:
            if isinstance(effect, Send):
                if not send(effect.to, effect.message):
                    self.refused(effect, now)
            else:
                news.append(effect)
        return news

    def next_deadline(self) -> float:
        """When to call `timer`; inf: not needed."""
        deadlines = [self._begin_at]
        deadlines += [publisher.next_deadline() for publisher in self._all_publishers()]
        deadlines += [held.holder.next_deadline() for held in self._held.values()]
        deadlines += [gathering.next_deadline() for gathering, _ in self._gatherings.values()]
        for recovery in self._recoveries.values():
            deadlines.append(recovery.open_at)
            deadlines += [holder.next_deadline() for _, holder in recovery.copies.values()]
        return min(deadlines)

    def timer(self, now: float) -> list[Effect]:
        """The deadline has come. Calls that are early or repeated do no harm."""
        effects: list[Effect] = []
        if now >= self._begin_at:
            self._begin_at = inf
            self._is_begun = True
            for gathering, _ in self._gatherings.values():
                effects += gathering.begin(now)
            for recovery in self._recoveries.values():
                recovery.open_at = now + GATHER_S
        for held in self._held.values():
            if held.publisher is not None:
                effects += self._to(held.publisher[1], held.holder.timer(now))
        for gathering, _ in self._gatherings.values():
            effects += gathering.timer(now)
        for table in list(self._recoveries):
            for address, holder in self._recoveries[table].copies.values():
                effects += self._to(address, holder.timer(now))
            effects += self._open_recovered(table, now)
        for publisher in self._all_publishers():
            effects += publisher.timer(now)
        return effects + self._settle(now)

    def statistics(self) -> dict[str, int]:
        """`<table>.entries`, `<table>.version` and so on for each table."""
        found: dict[str, int] = {}
        for table, (publisher, _) in self._publishers.items():
            found |= {f"{table}.{name}": value for name, value in publisher.statistics().items()}
        for table, gathering in self._meshes.items():
            if gathering.remote is not None:
                found[f"{table}.entries"] = len(gathering.remote.mesh.holder.entries)
                found[f"{table}.version"] = gathering.remote.mesh.holder.version
        for table, held in self._held.items():
            found[f"{table}.entries"] = len(held.holder.entries)
            found[f"{table}.version"] = held.holder.version
        return found

    # --- inside

    def _all_publishers(self) -> Iterator[TablePublisher]:
        for publisher, _ in self._publishers.values():
            yield publisher
        for held in self._held.values():
            if held.copy is not None:
                yield held.copy

    def _publisher(self, table: str) -> TablePublisher | None:
        found = self._publishers.get(table)
        if found is not None:
            return found[0]
        held = self._held.get(table.removesuffix(COPY)) if table.endswith(COPY) else None
        return held.copy if held is not None else None

    def _here(self, role: Role, address: Address, now: float) -> list[Effect]:
        effects: list[Effect] = []
        for publisher, to in self._publishers.values():
            if _is(role, to) and role != self.role:
                publisher.expect(address)
        for held in self._held.values():
            if _is(role, held.of):
                held.publisher = (role, address)
                effects += self._to(address, held.holder.publisher_here(now))
        for gathering, of in self._gatherings.values():
            if _is(role, of):
                effects += gathering.owner_here(role, address, now)
            elif role == roles.ROUTER:
                effects += gathering.router_here(address, now)
        for table, recovery in self._recoveries.items():
            if _is(role, recovery.of):
                holder = TableHolder(table + COPY)
                recovery.copies[role] = (address, holder)
                effects += self._to(address, holder.publisher_here(now))
        return effects

    def _gone(self, role: Role, address: Address, now: float) -> list[Effect]:
        effects: list[Effect] = []
        for publisher, _ in self._publishers.values():
            effects += publisher.gone(address, now)
        for held in self._held.values():
            if held.publisher == (role, address):
                held.publisher = None
                held.copy = None
                held.holder.publisher_gone()
        for gathering, of in self._gatherings.values():
            if _is(role, of):
                effects += gathering.owner_gone(role, now)
            elif role == roles.ROUTER:
                effects += gathering.router_gone(now)
        for table in list(self._recoveries):
            self._recoveries[table].copies.pop(role, None)
            effects += self._open_recovered(table, now)
        return effects + self._settle(now)

    def _receive_request(self, message: Ask | Acknowledgement, sender: Address, now: float) -> list[Effect]:
        if sender not in self._names:
            # Not served until the registry has named it: its end would never be reported.
            if isinstance(message, Ask) and (sender in self._early or len(self._early) < EARLY):
                asks = self._early.setdefault(sender, {})
                if len(asks) < EARLY:
                    asks[message.table] = message
            return []
        if message.table.endswith(COPY) and isinstance(message, Ask):
            self._offer_copy(message.table, sender)
        publisher = self._publisher(message.table)
        if publisher is None:
            return []
        return publisher.receive(sender, message, now) + self._settle(now)

    def _offer_copy(self, table: str, sender: Address) -> None:
        held = self._held.get(table.removesuffix(COPY))
        if held is None or not held.is_backup or held.copy is not None or held.publisher is None or held.publisher[1] != sender:
            return
        held.copy = TablePublisher(table, epoch=held.holder.epoch, limits=self._limits)
        held.copy.load(held.holder.entries, version=held.holder.version)

    def _receive_content(self, message: Snapshot | Delta, sender: Address, now: float) -> list[Effect]:
        role = self._names.get(sender)
        if role is None:
            return []
        held = self._held.get(message.table)
        if held is not None:
            return self._receive_held(held, message, now) if held.publisher == (role, sender) else []
        gathered = self._gatherings.get(message.table)
        if gathered is not None:
            return gathered[0].receive(role, message, now)
        mesh = self._meshes.get(message.table)
        if mesh is not None:
            return mesh.receive_mesh(message, now) if role == roles.ROUTER else []
        table = message.table.removesuffix(COPY)
        recovery = self._recoveries.get(table)
        if recovery is not None and role in recovery.copies:
            holder = recovery.copies[role][1]
            if not holder.is_current:  # the limit is for silence: a large copy may take longer on a slow machine
                recovery.open_at = max(recovery.open_at, now + GATHER_S)
            _, answers = holder.receive(message, now)
            return self._to(sender, answers) + self._open_recovered(table, now)
        return []

    def _receive_held(self, held: _Held, message: Snapshot | Delta, now: float) -> list[Effect]:
        assert held.publisher is not None
        role, sender = held.publisher
        table = message.table
        holder = held.holder
        before = holder.epoch, holder.complete_version
        difference, answers = holder.receive(message, now)
        if holder.epoch != before[0]:
            held.copy = None  # the new publisher has recovered the table
        if held.is_relay and holder.complete_version >= 0 and (holder.epoch, holder.complete_version) != before:
            is_urgent = message.is_urgent or (table in self._complete and self._complete[table].is_urgent)
            self._complete[table] = CompleteVersion(table, holder.epoch, holder.complete_version, is_urgent)
        # The change comes first: who gets the acknowledgement relies on it.
        changed = [difference.reported(table, role)] if difference is not None else []
        return [*changed, *self._to(sender, answers)]

    def _open_recovered(self, table: str, now: float) -> list[Effect]:
        """Continue from the newest copy once all copies are here, or when the time for it is over."""
        recovery = self._recoveries[table]
        if recovery.open_at == inf:
            return []
        if now < recovery.open_at and not all(holder.is_current for _, holder in recovery.copies.values()):
            return []
        del self._recoveries[table]
        best: TableHolder | None = None
        owner = ""
        for role, (_, holder) in recovery.copies.items():
            if best is None or (holder.epoch, holder.version) > (best.epoch, best.version):
                best = holder
                owner = role
        entries = dict(best.entries) if best is not None else {}
        for key, value in entries.items():
            recovery.publisher.put(key, value, now)
        changed = Changed(table=table, owner=owner, entries=entries, removed=(), is_snapshot=True)
        if not recovery.opens_table:
            return [changed]
        return [changed, *recovery.publisher.open(now)]

    def _settle(self, now: float) -> list[Effect]:
        effects: list[Effect] = []
        for gathering, _ in self._gatherings.values():
            effects += gathering.settle(now)
        return effects

    @staticmethod
    def _to(address: Address, messages: list[Message]) -> list[Effect]:
        return [Send(to=address, message=message) for message in messages]


def _is(role: Role, wanted: Role) -> bool:
    return role.startswith(wanted) if wanted.endswith(":") else role == wanted
