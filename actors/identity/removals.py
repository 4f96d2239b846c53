"""Stores the list of removed keys, has it enforced, and exchanges it with other nodes. Part of the identity actor.

A removal is enforced and passed on at once, also if the disk fails. It is confirmed only when it is stored.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path

from msgspec import msgpack
from msgspec.structs import replace

from majula import roles
from majula.actors.identity.trust import TrustSender
from majula.actors.io.late_write import LateWrite
from majula.actors.io.node_requests import NodeRequests
from majula.actorsystem.actor import MajulaActor
from majula.datadir import store_file
from majula.errors import Conflict, MajulaError
from majula.identity.files import REMOVED
from majula.identity.keys import fingerprint
from majula.identity.operations import RemoveNodeAnswer
from majula.identity.removals import Removal, RemovalExchange, RemovalList
from majula.messages.auth import Unstored
from majula.raft import operations as raft
from majula.routing.forwarding import FORWARDING_LINKS, decode_hop
from majula.storage import not_stored, reason_of
from majula.tables import Changed, TableExchange
from majula.tables.mesh import split_mesh_key

_OWN = "node.removals"
_OTHERS = "mesh.removals"

_CONFIRM_S = 5.0  # half of the time that a gateway waits for an answer
_GROUPS_S = 2.0
_RETRY_S = 2.0
_HANDED_OVER = 1_000  # a successor gets older ones from other nodes

RowChanges = Sequence[tuple[str, str, bytes | None]]
"""Changed rows of other nodes: node, row, and its value or None."""


class Removals:
    """The removals of one node.

    Args:
        stored: the list as it was read from the disk.
        on_list: gets the entries now, and after each change.
        on_published: called when a table has changes to send.
    """

    def __init__(
        self,
        actor: MajulaActor,
        stored: RemovalList,
        *,
        data_dir: Path,
        tables: TableExchange,
        trust_sender: TrustSender,
        on_list: Callable[[Mapping[str, Removal]], None],
        on_published: Callable[[], None],
    ) -> None:
        self._actor = actor
        self._list = stored
        self._path = data_dir / REMOVED
        self._trust_sender = trust_sender
        self._on_list = on_list
        self._on_published = on_published
        self._exchange = RemovalExchange(actor.node_id, stored)
        self._table = tables.publish(_OWN, to=roles.ROUTER)
        tables.hold(_OTHERS, of=roles.ROUTER)
        tables.hold(FORWARDING_LINKS, of=roles.ROUTER)
        self.reachable: dict[str, bytes] = {}
        """The key of each reachable node."""
        self.problem = ""
        """Why the list is not on disk."""
        self.listeners: list[Callable[[RowChanges], None]] = []
        """They are called when removals, reachable nodes or rows have changed, and also get the rows that are no removals."""
        self._more_rows: dict[str, dict[str, bytes]] = {}
        self._count = len(stored.entries)
        self._names = stored.names()
        self._on_disk = stored.encode()
        self._stored_count = self._count
        self._disk = LateWrite(actor, self._store, name="identity.removals")
        self._is_unconfirmed = asyncio.Event()
        self._has_news = asyncio.Event()
        self._enforce()
        actor.spawn(self._keep_confirming(), name="identity.removals")

    @property
    def entries(self) -> Mapping[str, Removal]:
        """The removals by key, in hexadecimal."""
        return self._list.entries

    def add(self, removals: Iterable[Removal]) -> None:
        """Take what this node has signed as the authority, or what the former actor could not store."""
        for removal in removals:
            self._list.add(removal)
        self._step()

    def publish_also(self, part: str, rows: dict[str, bytes]) -> None:
        """Set the rows that another part of this actor has in the table."""
        if rows != self._more_rows.get(part):
            self._more_rows[part] = rows
            self._publish()

    def table_changed(self, change: Changed) -> None:
        if change.table == _OTHERS:
            rows = {**dict.fromkeys(change.removed), **change.entries}
            changes = [(*split_mesh_key(key), value) for key, value in rows.items()]
            self._exchange.receive(changes)
            self._step(changes)
        elif change.table == FORWARDING_LINKS:
            keys = {node: decode_hop(value).key for node, value in change.entries.items()}
            if not change.removed and keys.items() <= self.reachable.items():
                return  # only costs or loads have changed
            self.reachable |= keys
            for node in change.removed:
                self.reachable.pop(node, None)
            self._step()

    async def _store(self) -> None:
        """Write the list if it has changed. Raises DiskFull or Unavailable."""
        content = self._list.encode()
        count = len(self._list.entries)
        if content == self._on_disk:
            return
        try:
            await asyncio.to_thread(store_file, self._path, content)
        except OSError as error:
            raise not_stored(error) from error
        self._on_disk = content
        self._stored_count = count
        self._hand_over_unstored()

    def _hand_over_unstored(self) -> None:
        """Give the supervisor the removals that are not on disk. A restart of this actor must not undo a removal."""
        unstored = list(islice(self._list.entries.values(), self._stored_count, None))[-_HANDED_OVER:]
        self._actor.send(self._actor.parent, Unstored(msgpack.encode(unstored) if unstored else b""))

    async def follow(self, signed: RemoveNodeAnswer, requests: NodeRequests) -> RemoveNodeAnswer:
        """Wait some seconds for the reachable nodes, and say how far a removal has come.

        Raises:
            Conflict: a reachable node is too old to enforce it. DiskFull, Unavailable: it is not stored here.
        """
        if (failure := await self._disk.wait()) is not None:
            raise type(failure)(
                f"{signed.node_id} is removed, but that is not on disk here yet: {reason_of(failure)}. Until the node has stored"
                " it, do not restart it; then the same command shows which nodes have confirmed",
                **failure.detail,
            )
        with suppress(TimeoutError):
            async with asyncio.timeout(_CONFIRM_S):
                while self._awaited():
                    self._has_news.clear()
                    await self._has_news.wait()
        confirmed = self._exchange.confirmed()
        awaited = self._awaited()
        too_old = sorted(self._exchange.without_list(awaited - {self._actor.node_id}))
        answer = replace(
            signed,
            confirmed=tuple(sorted(confirmed)),
            unconfirmed=tuple(sorted(awaited.union(signed.unconfirmed) - confirmed)),
            raft_groups=await _voting_in(signed.node_id, requests),
        )
        if too_old:
            problem = (
                f"{answer.node_id} is removed, but can still reach nodes that are too old to enforce it: {', '.join(too_old)}."
                " Upgrade Majula there; if one is up to date, see `majula status` there"
            )
            raise Conflict("; ".join([problem, *answer.report()]), reason="too_old", nodes=" ".join(too_old))
        return answer

    def _awaited(self) -> set[str]:
        others = {node for node, key in self.reachable.items() if key.hex() not in self._list.entries}
        return (others | {self._actor.node_id}) - self._exchange.confirmed()

    def _step(self, changes: RowChanges = ()) -> None:
        self._list.note_successors(self.reachable)
        added = list(islice(self._list.entries.values(), self._count, None))
        for removal in added:
            self._actor.event("node.removed", node=removal.node, key=fingerprint(bytes.fromhex(removal.key)))
        if added:
            self._hand_over_unstored()
        if added or self._list.names() != self._names:
            self._enforce()
        self._publish()
        for listener in self.listeners:
            listener(changes)

    def _enforce(self) -> None:
        self._count = len(self._list.entries)
        self._names = self._list.names()
        self._on_list(self._list.entries)
        self._trust_sender.set_removed(self._list.keys(), self._names)
        self._is_unconfirmed.set()

    def _publish(self) -> None:
        rows = self._exchange.rows()
        for more_rows in self._more_rows.values():
            rows |= more_rows
        held = dict(self._table.items())
        changes = {row: rows.get(row) for row in held | rows if rows.get(row) != held.get(row)}
        self._table.apply(changes, self._actor.loop.time())
        self._on_published()
        self._has_news.set()

    async def _keep_confirming(self) -> None:
        while True:
            self._publish()
            await self._is_unconfirmed.wait()
            self._is_unconfirmed.clear()
            digest = self._list.digest()
            if (error := await self._disk.wait()) is not None:
                problem = f"a restart would lose the removal of a node: {reason_of(error)}"
                if problem != self.problem:
                    self._actor.event("node.removals_not_kept", reason=error.message)
                self.problem = problem
                self._is_unconfirmed.set()
                await asyncio.sleep(_RETRY_S)
                continue
            self.problem = ""
            try:
                async with asyncio.timeout(_RETRY_S):
                    await self._trust_sender.is_applied.wait()
            except TimeoutError:
                self._is_unconfirmed.set()  # a role that hangs must not keep later removals from the disk
            else:
                self._exchange.enforced = digest


async def _voting_in(node: str, requests: NodeRequests) -> tuple[str, ...] | None:
    """The Raft groups in which a node votes; None: no gateway tells them."""
    try:
        listed: raft.GroupsAnswer = await asyncio.wait_for(requests.ask("", raft.LIST, raft.GroupsRequest()), _GROUPS_S)
    except MajulaError, TimeoutError:
        return None
    return tuple(line.group for line in listed.groups if node in line.members)
