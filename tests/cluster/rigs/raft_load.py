"""Clients that read and write the same few keys of a Raft group, the history of what they were told, and their watches."""

from __future__ import annotations

import asyncio
import secrets
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from random import Random
from types import TracebackType
from typing import Self

import majula
from majula.api.sdk.raft_group import RaftGroup
from majula.errors import Conflict, DeadlineExceeded, MajulaError, Unavailable
from majula.raft.operations import ChangeLine
from tests.cluster.rigs.mesh_rig import MeshRig
from tests.linearizability.checker import check
from tests.linearizability.history import ANY, History, Operation, Value
from tests.waiting import TIMEOUT_S

GROUP = "orders"
CLEAR = {"connection_lost", "deadline_exceeded", "unavailable"}
"""What a client may be told while members fail: its node is gone, its time is over, or the group has no leader."""
_KEYS = 3
# Clients then turn to other keys. Writes without an answer stay possible for ever, which makes long histories of one key costly.
_OPERATIONS_OF_KEYS = 400
_TIMEOUT_S = 4.0
_PACE_S = 0.002  # between two operations of a client, so that the machine is left to others
_PAUSE_S = 0.05  # after an error, so that a group without a majority does not fill the history


class RaftLoad:
    """Load on a group within the block: one client for each of `names`. At its end all clients read all keys once more, and the
    history is checked.

    Attributes:
        history: all operations.
        errors: how often a client was told each code.
    """

    def __init__(self, mesh: MeshRig, names: Sequence[str], *, seed: int = 0) -> None:
        self._mesh, self._names, self._random = mesh, names, Random(seed)
        self._prefix = secrets.token_hex(4)  # keys that do not exist yet
        self.history = History()
        self.errors: Counter[str] = Counter()
        self._written: list[ChangeLine] = []
        self._watched: dict[asyncio.Task[None], list[ChangeLine]] = {}
        self._is_over = False
        self._news = asyncio.Event()

    async def __aenter__(self) -> Self:
        self._clients = [asyncio.create_task(self._run(name)) for name in self._names]
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self._is_over = True
        await asyncio.gather(*self._clients)
        if error is None:
            async with asyncio.timeout(TIMEOUT_S):
                await asyncio.gather(*map(self._read_all, self._names))
            outcomes = Counter(f"{operation.kind} {operation.outcome}" for operation in self.history)
            print(f"{len(self.history)} operations: {dict(outcomes)}; errors: {dict(self.errors)}")
            violation = check(self.history)
            assert violation is None, violation
            assert set(self.errors) <= CLEAR, self.errors

    async def goes_on(self, writes: int = 20) -> None:
        """Wait for so many more writes that begin after this call."""
        begin = len(self.history)

        def done() -> int:
            return sum(operation.kind == "write" and operation.outcome == "done" for operation in self.history[begin:])

        async with asyncio.timeout(TIMEOUT_S):
            while done() < writes:
                self._news.clear()
                await self._news.wait()

    # --- watches

    @asynccontextmanager
    async def watched(self) -> AsyncIterator[None]:
        """Within the block, one watch at each node follows the keys. Each must get every acknowledged write, once and in order.
        The nodes must keep their addresses."""
        await self.goes_on(1)
        after = self._written[-1].revision
        async with AsyncExitStack() as clients:
            try:
                for name in self._names:
                    client = await clients.enter_async_context(majula.connect(self._mesh.nodes[name].address()))
                    changes: list[ChangeLine] = []
                    self._watched[asyncio.create_task(self._watch(client.raft(GROUP), after, changes))] = changes
                yield
                end = await self.watches_catch_up()
            finally:
                for task in self._watched:
                    task.cancel()
                await asyncio.gather(*self._watched, return_exceptions=True)
        first, *others = ([change for change in changes if change.revision <= end] for changes in self._watched.values())
        revisions = [change.revision for change in first]
        assert revisions == sorted(set(revisions))
        assert {change for change in self._written if after < change.revision <= end} - set(first) == set()
        assert all(changes == first for changes in others)  # also in the writes that got no answer

    async def watches_catch_up(self) -> int:
        """Wait until all watches have the last acknowledged write. Returns its revision."""
        last = max(change.revision for change in self._written)
        async with asyncio.timeout(TIMEOUT_S):
            for task, changes in self._watched.items():
                while not changes or changes[-1].revision < last:
                    assert not task.done(), task.exception()
                    self._news.clear()
                    await self._news.wait()
        return last

    async def _watch(self, group: RaftGroup, after: int, changes: list[ChangeLine]) -> None:
        async for change in group.watch(self._prefix, after=after):
            changes.append(change)
            self._news.set()

    # --- one client

    async def _run(self, name: str) -> None:
        """Each error is followed by another connection: the node may have another address now."""
        while not self._is_over:
            try:
                async with majula.connect(self._mesh.nodes[name].address(), wait=False) as client:
                    group = client.raft(GROUP)
                    while not self._is_over:
                        await self._operate(group)
                        await asyncio.sleep(_PACE_S)
            except MajulaError as error:
                self.errors[error.code] += 1
                await asyncio.sleep(_PAUSE_S)

    async def _operate(self, group: RaftGroup) -> None:
        key = f"{self._prefix}.{len(self.history) // _OPERATIONS_OF_KEYS}.{self._random.randrange(_KEYS)}"
        match self._random.randrange(5):
            case 0 | 1:
                await self._read(group, key)
            case 2:
                await self._write(group, key, str(len(self.history)))
            case 3:
                await self._write(group, key, None)
            case _:  # compare-and-set
                value, revision = await self._read(group, key)
                await self._write(group, key, str(len(self.history)), value, revision)

    async def _read(self, group: RaftGroup, key: str) -> tuple[Value, int]:
        with self.history.record(Operation(kind="read", key=key)) as operation:
            answer = await group.get(key, timeout_s=_TIMEOUT_S)
            operation.value, operation.outcome = answer.value, "done"
        return answer.value, answer.revision

    async def _write(
        self, group: RaftGroup, key: str, value: Value, expected: Value | None = None, revision: int | None = None
    ) -> None:
        condition = ANY if revision is None else expected
        with self.history.record(Operation(kind="write", key=key, value=value, expected=condition)) as operation:
            try:
                if value is None:
                    written = await group.delete(key, expected=revision, timeout_s=_TIMEOUT_S)
                else:
                    written = await group.put(key, value, expected=revision, timeout_s=_TIMEOUT_S)
                operation.outcome = "done"
                self._written.append(ChangeLine(key, value, written.revision, deleted=value is None))
            except Conflict:
                operation.outcome = "refused"
        self._news.set()

    async def _read_all(self, name: str) -> None:
        """What was acknowledged must still be there."""
        async with majula.connect(self._mesh.nodes[name].address()) as client:
            unread = sorted({operation.key for operation in self.history})
            while unread:
                with suppress(DeadlineExceeded, Unavailable):  # until a node that was harmed is linked again
                    await self._read(client.raft(GROUP), unread[-1])
                    unread.pop()
