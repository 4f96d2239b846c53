"""Signs or learns the list of further public nodes, stores it, and tells the roles that use it. Part of the identity actor."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from majula import findings, roles
from majula.actors.identity.probe import NotProven, proven_key, why_closed
from majula.actors.identity.removals import Removals, RowChanges
from majula.actors.io.late_write import LateWrite
from majula.actorsystem.actor import MajulaActor
from majula.config.moving import canonical
from majula.config.values import public_address
from majula.datadir import store_file
from majula.errors import Conflict, InvalidRequest, NotFound
from majula.findings import Finding
from majula.identity.certificate import issuer_node_of
from majula.identity.files import SERVERS
from majula.identity.keys import NodeKeys
from majula.identity.operations import AddServerRequest, RemoveServerRequest, ServerLine, ServersAnswer, only_the_authority
from majula.identity.servers import Server, ServerBook, ServerExchange, need_listed, with_server, without_server
from majula.identity.settings import IdentityRoleSettings
from majula.identity.trust import Trust
from majula.identity.verdicts import KEY_REMOVED
from majula.messages.base import Address, Role
from majula.messages.link import ServersChanged
from majula.routing.forwarding import FORWARDING_LINKS, decode_hop
from majula.signaling.forward_proxy import RefusedPassword
from majula.storage import not_stored, reason_of
from majula.system.terminal import command_line
from majula.tables import TableExchange
from majula.wire.addresses import link_address

_TOLD_ROLES: Final = (roles.ROUTER, roles.PROXY_MANAGER)
# Together they leave some of the 10 s that a gateway waits. The disk writes meanwhile.
_PROBE_S: Final = 5.0
_CONFIRM_S: Final = 4.0
_LISTED: Final = 1_000

_Edit = Callable[[tuple[Server, ...]], tuple[Server, ...]]


class Servers:
    """The list of further servers, at one node.

    Args:
        book: the list as it was read from the disk.
        authority: its keys; None: this node is not the authority.
        removals: they share their table with the list, and take servers off it.
    """

    def __init__(
        self,
        actor: MajulaActor,
        settings: IdentityRoleSettings,
        book: ServerBook,
        *,
        authority: NodeKeys | None,
        trust: Trust,
        removals: Removals,
        tables: TableExchange,
    ) -> None:
        self._actor = actor
        self._settings = settings
        self._book = book
        self._authority = authority
        self._trust = trust
        self._removals = removals
        self._tables = tables
        self._data_dir = Path(settings.data_dir)
        self._issuer = issuer_node_of(trust.certificate) if trust.mode == "authority" else ""
        self._exchange = ServerExchange(
            actor.node_id, book, is_authority=authority is not None, is_public=bool(settings.public_address)
        )
        self._disk = LateWrite(actor, self._store, name="identity.servers")
        self._changing = asyncio.Lock()
        self._has_news = asyncio.Event()
        self._told = self._message()
        removals.listeners.append(self._rows_changed)
        self._step()

    def role_changed(self, role: Role, address: Address | None) -> None:
        if role in _TOLD_ROLES and address is not None:
            self._actor.send(address, self._told)

    def findings(self) -> Iterator[Finding]:
        for node, address in self._further().items():
            if self._actor.node_id in (self._first, node) and self._exchange.is_private(node):
                again = command_line(["majula", "up", "--public", address])
                advice = f"run `majula servers remove {node}` at {self._first}, or `{again}` at {node}"
                yield findings.SERVER_UNREACHABLE(f"{node} is listed as a server, but is not public: {advice}", subject=node)

    def show(self) -> ServersAnswer:
        """The servers, and the nodes that lack the list.

        Raises:
            Conflict: the mesh has no authority.
        """
        if not self._first:
            raise Conflict("only a mesh of `majula up --public` has a list of servers", reason="no_authority")
        lines = [self._line(node, address) for node, address in {self._first: self._first_address(), **self._further()}.items()]
        unconfirmed = self._exchange.unconfirmed({self._actor.node_id, *self._removals.reachable})
        return ServersAnswer(tuple(lines), tuple(unconfirmed[:_LISTED]))

    def _line(self, node: str, address: str) -> ServerLine:
        hop = self._tables.held(FORWARDING_LINKS).get(node)
        is_up = node == self._actor.node_id or (hop is not None and not decode_hop(hop).is_stalled)
        if is_up and node != self._first and self._exchange.is_private(node):
            return ServerLine(node, address, False, "not_public")
        return ServerLine(node, address, node == self._first, "up" if is_up else "away")

    @property
    def _first(self) -> str:
        """The id of the authority's node; empty: the mesh has none, or no list and a certificate that does not name it."""
        return self._actor.node_id if self._authority is not None else self._book.newest.authority or self._issuer

    def _first_address(self) -> str:
        if self._authority is not None:
            return self._settings.public_address
        return urlsplit(self._settings.signaling_url).netloc.rpartition("@")[2]  # other parts may hold a secret

    def _listed(self) -> tuple[Server, ...]:
        return self._book.servers(self._removals.entries)

    def _further(self) -> dict[str, str]:
        return {server.node: server.address for server in self._listed()}

    def _message(self) -> ServersChanged:
        further = self._further()
        return ServersChanged({self._first: self._first_address(), **further} if further else {})

    def _rows_changed(self, changes: RowChanges) -> None:
        self._exchange.receive(changes)
        self._step()

    def _step(self) -> None:
        """Act on the newest list and the removals."""
        if self._book.newest != self._exchange.stored:
            self._disk.begin()
        if (message := self._message()) != self._told:
            self._told = message
            self._actor.event("servers.changed", servers=" ".join(self._further()))
            for role in _TOLD_ROLES:
                self._actor.send_role(role, message)
        self._removals.publish_also("servers", self._exchange.rows())
        self._has_news.set()

    async def _store(self) -> None:
        newest = self._book.newest
        if newest == self._exchange.stored:
            return
        try:
            await asyncio.to_thread(store_file, self._data_dir / SERVERS, self._book.encode())
        except OSError as error:
            raise not_stored(error) from error
        self._exchange.stored = newest
        self._step()

    # --- the authority

    async def add(self, request: AddServerRequest, members: Collection[str] | None) -> ServersAnswer:
        """List a server once it has proven its name at its address.

        Args:
            members: their names; None: some may be unknown, as after a restore.
        Raises:
            NotFound: no member has the name.
            InvalidRequest: the address is malformed. Conflict: this is not the authority, or the server is not there.
            LimitReached: the list is full. DiskFull, Unavailable: the list is not stored here.
        """
        node = request.node_id
        authority = self._need_authority("add", node, request.address)
        if members is not None and node not in members:
            raise NotFound(f"no member has the name {node}: `majula nodes --all` lists them; the name comes before the address")
        try:
            address = canonical(public_address(request.address))
        except ValueError as error:
            raise InvalidRequest(f"address: {error}") from None
        if node == self._first:
            raise Conflict(f"{node} is the authority, and so the first server: `majula up --public` gives it another address")
        try:
            key = await self._probe(node, address)
        except NotProven as error:
            # The address may have a typo, so no advice makes it that of the server.
            advice = f"Give the address that {node} has got by `--public`, and open its port and the next one there"
            raise Conflict(f"{node} does not answer at {address} ({error}). {advice}", reason="unreachable") from None
        if key.hex() in self._removals.entries:
            raise Conflict(f"the machine at {address} was removed from the mesh: only a new key can join", reason=KEY_REMOVED)
        edit = partial(with_server, added=Server(node, key.hex(), address))
        return await self._change(authority, edit, awaited={node})

    async def remove(self, request: RemoveServerRequest) -> ServersAnswer:
        """Take a server off the list.

        Raises:
            NotFound: it is not listed. Conflict: this is not the authority. DiskFull, Unavailable: the list is not stored here.
        """
        node = request.node_id
        authority = self._need_authority("remove", node)
        if node == self._first:
            raise Conflict(f"{node} is the authority, and so stays the first server")
        need_listed(self._listed(), node)
        return await self._change(authority, partial(without_server, node=node), awaited=set())

    def _need_authority(self, *words: str) -> NodeKeys:
        if self._authority is None:
            raise Conflict(only_the_authority(self._first, command_line(["majula", "servers", *words])), reason="not_authority")
        if not self._settings.public_address:
            raise Conflict("this authority is not public: first run `majula up --public HOST` here", reason="not_public")
        return self._authority

    async def _probe(self, node: str, address: str) -> bytes:
        """The key of the node that has this name at this address. Raises NotProven."""
        try:
            async with asyncio.timeout(_PROBE_S):
                key = await proven_key(node, address, self._trust, self._data_dir, RefusedPassword())
                problem = await why_closed(link_address(address))
        except TimeoutError:
            raise NotProven(f"no answer within {_PROBE_S:g} s") from None
        if problem:
            raise NotProven(f"{link_address(address)}: {problem}")
        return key

    async def _change(self, authority: NodeKeys, edit: _Edit, *, awaited: set[str]) -> ServersAnswer:
        """Sign the edited list, and wait for the confirmations of the reachable nodes and the awaited ones."""
        async with self._changing:
            with suppress(TimeoutError):
                async with asyncio.timeout(_CONFIRM_S):
                    # A restored authority may get a newer list meanwhile. Then it edits that one.
                    self._sign(authority, edit)
                    while self._exchange.unconfirmed({*awaited, *self._removals.reachable}):
                        self._has_news.clear()
                        await self._has_news.wait()
                        self._sign(authority, edit)
        if (failure := await self._disk.wait()) is not None:
            problem = f"the members are told, but the list is not on disk here yet: {reason_of(failure)}. The node keeps trying"
            raise type(failure)(problem, **failure.detail)
        return self.show()

    def _sign(self, authority: NodeKeys, edit: _Edit) -> None:
        listed = self._listed()
        edited = tuple(server for server in edit(listed) if server.key not in self._removals.entries)  # removed meanwhile
        if edited != listed:
            self._book.sign(authority, self._actor.node_id, edited)
            self._step()
