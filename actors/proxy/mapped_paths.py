"""Mapped paths: their changes, their end after a session, and their table for the gateways. Part of the proxy manager."""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections.abc import Awaitable, Callable
from itertools import count

import msgspec

from majula import roles
from majula.actors.proxy.store import EntryStore
from majula.actors.proxy.targets import Targets
from majula.actorsystem.actor import MajulaActor
from majula.auth import grants_of
from majula.auth.withdrawal import Withdrawals
from majula.errors import MajulaError, NotFound
from majula.messages.base import Address, Message, Role
from majula.messages.operations import Caller, SessionRenewed
from majula.operations import Operation
from majula.proxy import operations
from majula.proxy.entries import MAPPINGS, Mapping, checked_mapping, mapping_socket
from majula.proxy.operations import MappedPath
from majula.tables import Changed, Effect, TableExchange

_LEFT_S = 30.0  # for the client of a mapping to come back


class MappedPaths:
    """All mapped paths. Their table uses the actor's timer.

    Args:
        try_target: gets the path, the node and the URL. It raises if the node does not expose that service.
    """

    def __init__(
        self, actor: MajulaActor, store: EntryStore, targets: Targets, try_target: Callable[[str, str, str], Awaitable[str]]
    ) -> None:
        self._actor = actor
        self._store = store
        self._targets = targets
        self._try_target = try_target
        self._tables = TableExchange(
            role=actor.role, incarnation=actor.incarnation, random32=secrets.randbits(32), now=actor.loop.time()
        )
        self._mappings = self._tables.publish(MAPPINGS, to=roles.GATEWAYS)
        self._confirming: dict[int, asyncio.Event] = {}
        self._numbers = count(1)
        self._gateways: set[Role] = set()

    async def add(self, entry: MappedPath, caller: Caller) -> str:
        """Map a checked path, and return the problem of its service. It ends some time after the caller's session, if any."""
        async with self._store.changing:
            problem = await self._try_target(entry.path, entry.to, entry.url)
            mapping = Mapping(entry, caller.gateway if caller.session else "", caller.session, caller.who)
            await self._store.save(self._store.entries.with_mapping(mapping))
            self._audit(caller.who, operations.MAP, entry, by=caller.client_id)
        await self._until_mapped()
        return problem

    async def remove(self, request: MappedPath, caller: Caller) -> None:
        """Unmap a path in any spelling. Raises InvalidRequest and NotFound."""
        name = mapping_socket(checked_mapping(request, self._actor.node_id))
        async with self._store.changing:
            if name not in self._store.entries.mappings:
                raise NotFound(f"{request.path} is not mapped to {request.url} with these arguments")
            await self._store.save(self._store.entries.without(mappings=[name]))
            self._audit(caller.who, operations.UNMAP, request, by=caller.client_id)
        await self._until_mapped()

    async def withdraw(self, withdrawals: Withdrawals) -> None:
        """Unmap the paths of callers that have lost their right."""
        await self._end(lambda mapping: withdrawals.reason(mapping.who, operations.MAP.permissions(mapping.entry)))

    def publish(self) -> None:
        """Send the current paths to the gateways."""
        mappings = self._store.entries.mappings
        rows = {name: msgspec.msgpack.encode((one.entry, self._targets.endpoint(name))) for name, one in mappings.items()}
        self._mappings.apply({name: None for name, _ in self._mappings.items()} | rows, self._actor.loop.time())
        self._carry_out([])

    def session_ended(self, session: str) -> None:
        self._actor.spawn(self._unmap_later(lambda mapping: mapping.session == session), name="proxy.unmap")

    async def session_renewed(self, renewed: SessionRenewed) -> None:
        """The paths of a session belong to its new token, or are unmapped if that does not allow them."""
        async with self._store.changing:
            for mapping in self._store.entries.mappings.values():
                if mapping.session == renewed.session:
                    self._store.entries = self._store.entries.with_mapping(msgspec.structs.replace(mapping, who=renewed.who))
            with contextlib.suppress(MajulaError):  # the next change stores it
                await self._store.save(self._store.entries)
        grants = grants_of(renewed.scopes)

        def reason_of(mapping: Mapping) -> str:
            is_allowed = all(grants.allows(verb, what) for verb, what in operations.MAP.permissions(mapping.entry))
            return "its new token does not allow it" if mapping.session == renewed.session and not is_allowed else ""

        await self._end(reason_of)

    def role_changed(self, role: Role, address: Address | None, incarnation: int) -> None:
        if role in self._gateways:
            self._gateways.remove(role)
            self._gateway_ended(role)
        if role.startswith(roles.GATEWAYS) and address is not None:
            self._gateways.add(role)
        self._carry_out(self._tables.role_changed(role, address, incarnation, self._actor.loop.time()))

    def receive(self, message: Message, sender: Address) -> None:
        self._carry_out(self._tables.receive(message, sender, self._actor.loop.time()) or [])

    def writable(self, target: Address) -> None:
        self._carry_out(self._tables.writable(target, self._actor.loop.time()))

    def on_timer(self, now: float) -> None:
        self._carry_out(self._tables.timer(now))

    def statistics(self) -> dict[str, int | float | str]:
        return {"mapped_paths": len(self._store.entries.mappings), **self._tables.statistics()}

    def _gateway_ended(self, gateway: Role) -> None:
        if ended := [mapping for mapping in self._store.entries.mappings.values() if mapping.gateway == gateway]:
            self._actor.spawn(self._unmap_later(ended.__contains__), name="proxy.unmap")

    async def _unmap_later(self, has_ended: Callable[[Mapping], bool]) -> None:
        await asyncio.sleep(_LEFT_S)
        await self._end(lambda mapping: "its client has left" if has_ended(mapping) else "")

    async def _end(self, reason_of: Callable[[Mapping], str]) -> None:
        """Unmap each path for which there is a reason, also if the disk is full or the tunnel actor is away."""
        async with self._store.changing:
            ended = {name: mapping for name, mapping in self._store.entries.mappings.items() if reason_of(mapping)}
            if not ended:
                return
            self._store.entries = self._store.entries.without(mappings=ended)
            self.publish()
            for mapping in ended.values():
                self._audit("", operations.UNMAP, mapping.entry, reason=reason_of(mapping))
            with contextlib.suppress(MajulaError):  # they have ended all the same
                await self._store.save(self._store.entries)
                await self._until_mapped()

    def _audit(self, who: str, operation: Operation, entry: MappedPath, **detail: str) -> None:
        self._actor.audit(who, operation.name, {"name": entry.path, "node": entry.to, "url": entry.url, **detail})

    async def _until_mapped(self) -> None:
        """Wait until the sockets are open, and the gateways have the table or are late."""
        await self._targets.open()
        number = next(self._numbers)
        confirmed = self._confirming[number] = asyncio.Event()
        self._carry_out(self._tables.confirm(MAPPINGS, number, self._actor.loop.time()))
        await confirmed.wait()

    def _carry_out(self, effects: list[Effect]) -> None:
        for news in self._tables.carry_out(effects, self._actor.send, self._actor.loop.time()):
            if not isinstance(news, Changed):
                self._confirming.pop(news.token).set()
        self._actor.arm(self._tables.next_deadline())
