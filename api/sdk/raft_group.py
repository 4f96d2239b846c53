"""`RaftGroup`: the keys and values of one Raft group."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncIterator, Iterable, Mapping
from random import Random
from typing import Any, Protocol

import msgspec

from majula.api.sdk.calls import Retry
from majula.api.sdk.requests import ASK_S
from majula.errors import Compacted, InvalidRequest, NotNow
from majula.operations import Operation
from majula.raft import operations as raft
from majula.raft.operations import Change, ChangeLine, GetAnswer, KeyLine, ScanAnswer, StatusAnswer, WriteAnswer

_WATCH_S = 30.0
"""How long one request waits for changes."""
_RETRY = Retry(attempts=1 << 30)


class Ask(Protocol):
    """`Client.ask`, but it repeats the request when the connection is back."""

    async def __call__(self, operation: Operation, request: msgspec.Struct, *, node: str = "", timeout_s: float) -> Any: ...


class RaftGroup:
    """Keys and values on which several nodes agree; made by `client.raft`.

    A value is anything that JSON can express, or bytes. Writes are repeated while the connection to the node is away, until their
    timeout, and carried out once.
    """

    def __init__(self, name: str, ask: Ask) -> None:
        self._name = name
        self._ask = ask
        self._writer = secrets.token_hex(8)
        self._writes = 0
        self._random = Random()  # noqa: S311 - spreads repeated requests, no secret

    @property
    def name(self) -> str:
        """Name of the group."""
        return self._name

    async def get(self, key: str, *, local: bool = False, timeout_s: float = ASK_S) -> GetAnswer:
        """Get a value.

        Args:
            key: 1 to 1,024 bytes of UTF-8.
            local: answer from the nearest member, which may be behind. It is faster, and works without a majority.
            timeout_s: seconds to wait for the answer.
        Returns:
            `value`, and the `revision` of the write that set it; 0: there is no such key.
        Raises:
            NotFound: there is no such group.
            Unavailable: the group has no leader.
        """
        found: GetAnswer = await self._ask(raft.GET, raft.GetRequest(self._name, key, local), timeout_s=timeout_s)
        return found

    async def put(self, key: str, value: object, *, expected: int | None = None, timeout_s: float = ASK_S) -> WriteAnswer:
        """Set a value. It is stored when this returns, and survives the loss of any minority of the group's nodes.

        Args:
            key: 1 to 1,024 bytes of UTF-8.
            value: anything that JSON can express, or bytes.
            expected: write only if the key has this revision; 0: only if it does not exist.
            timeout_s: seconds to wait for the answer.
        Raises:
            Conflict: the key has another revision than `expected`; `revision` in the detail is the present one.
            LimitReached: the group is full.
            NotFound, Unavailable: as `get`.
            DeadlineExceeded: no answer in time; whether the value was written is unknown.
        """
        request = raft.PutRequest(self._name, key, value, expected, self._new_id())
        written: WriteAnswer = await self._ask(raft.PUT, request, timeout_s=timeout_s)
        return written

    async def delete(self, key: str, *, expected: int | None = None, timeout_s: float = ASK_S) -> WriteAnswer:
        """Delete a key. It does not have to exist, unless `expected` says so.

        Args:
            key: 1 to 1,024 bytes of UTF-8.
            expected: delete only if the key has this revision.
            timeout_s: seconds to wait for the answer.
        Raises:
            Conflict, NotFound, Unavailable, DeadlineExceeded: as `put`.
        """
        request = raft.DeleteRequest(self._name, key, expected, self._new_id())
        written: WriteAnswer = await self._ask(raft.DELETE, request, timeout_s=timeout_s)
        return written

    async def write(
        self,
        put: Mapping[str, object] | None = None,
        *,
        delete: Iterable[str] = (),
        expected: Mapping[str, int] | None = None,
        timeout_s: float = ASK_S,
    ) -> WriteAnswer:
        """Set and delete several keys together, or none of them.

        Args:
            put: keys with their new values.
            delete: keys to delete.
            expected: revisions that some of these keys must have; 0: the key must not exist.
            timeout_s: seconds to wait for the answer.
        Raises:
            Conflict: a key has another revision than expected, and nothing was changed; `key` and `revision` in the detail tell.
            InvalidRequest: a key is both set and deleted, or `expected` names another key.
            LimitReached, NotFound, Unavailable, DeadlineExceeded: as `put`.
        """
        put, expected = put or {}, expected or {}
        deleted = (delete,) if isinstance(delete, str) else tuple(delete)
        if twice := put.keys() & set(deleted):
            raise InvalidRequest(f"{min(twice)!r} is both set and deleted")
        if others := expected.keys() - put.keys() - set(deleted):
            raise InvalidRequest(f"`expected` names {min(others)!r}, which is neither set nor deleted")
        changes = [Change(key, value, expected=expected.get(key)) for key, value in put.items()]
        changes += [Change(key, delete=True, expected=expected.get(key)) for key in deleted]
        request = raft.WriteRequest(self._name, tuple(changes), self._new_id())
        written: WriteAnswer = await self._ask(raft.WRITE, request, timeout_s=timeout_s)
        return written

    async def scan(self, prefix: str = "", *, local: bool = False, timeout_s: float = ASK_S) -> AsyncIterator[KeyLine]:
        """Iterate over keys with their values and revisions, in the order of the keys: `async for line in group.scan("a/")`.

        Args:
            prefix: only keys that begin with it.
            local: as in `get`.
            timeout_s: seconds to wait for each 1,000 keys.
        Raises:
            NotFound, Unavailable: as `get`.
        """
        async for page in self._pages(prefix, local=local, timeout_s=timeout_s):
            for line in page.keys:
                yield line

    async def watch(self, prefix: str = "", *, present: bool = True) -> AsyncIterator[ChangeLine]:
        """Iterate over the present values, then over all changes as they happen. It outlives elections and lost connections.

        Of a key that changes often, some values may be left out after a long interruption, but never the last one.

        Args:
            prefix: only keys that begin with it.
            present: False: begin with the next change.
        Raises:
            NotFound: there is no such group.
            ConnectionLost: the client was closed.
        """
        known: dict[str, int] | None = None
        after = attempt = 0
        while True:
            try:
                if known is None or after < 0:
                    changes, known, after = await self._compare(prefix, known or {}, is_first=known is None and not present)
                else:
                    request = raft.ChangesRequest(self._name, after, prefix, wait_s=_WATCH_S)
                    found: raft.ChangesAnswer = await self._ask(raft.CHANGES, request, timeout_s=_WATCH_S + ASK_S)
                    changes, after = list(found.changes), found.at
                attempt = 0
            except Compacted:
                after = -1
                continue
            except NotNow as error:
                attempt += 1
                await asyncio.sleep(_RETRY.pause_s(min(attempt, 32), error, self._random) or _RETRY.limit_s)
                continue
            for change in changes:
                if change.deleted and known.pop(change.key, None) is not None:
                    yield change
                elif not change.deleted and change.revision > known.get(change.key, 0):
                    known[change.key] = change.revision
                    yield change

    async def status(self, *, node: str = "", timeout_s: float = ASK_S) -> StatusAnswer:
        """The state of the group.

        Args:
            node: the member that answers; empty: the one of the client's node, else the leader.
            timeout_s: seconds to wait for the answer.
        Raises:
            NotFound: there is no such group, or the node has no member of it.
        """
        found: StatusAnswer = await self._ask(raft.STATUS, raft.StatusRequest(self._name), node=node, timeout_s=timeout_s)
        return found

    async def join(self, *, dbpath: str = "", node: str = "", timeout_s: float = ASK_S) -> None:
        """Make a node a learner of the group: it gets a copy, but does not vote. Its file is changed, too.

        Args:
            dbpath: directory of the copy, below the `data_dir` of the node; empty: `raft/` and the name of the group.
            node: the new learner; empty: the client's node.
            timeout_s: seconds to wait for the answer.
        Raises:
            NotFound: there is no such group.
            Conflict: the node votes in the group.
        """
        await self._ask(raft.JOIN, raft.JoinRequest(self._name, dbpath), node=node, timeout_s=timeout_s)

    async def leave(self, *, node: str = "", timeout_s: float = ASK_S) -> None:
        """Remove a node as a learner of the group. Its copy stays on disk.

        Args:
            node: the learner; empty: the client's node.
            timeout_s: seconds to wait for the answer.
        Raises:
            NotFound: the node is no learner of the group.
            Conflict: the node votes in the group.
        """
        await self._ask(raft.LEAVE, raft.LeaveRequest(self._name), node=node, timeout_s=timeout_s)

    def _new_id(self) -> str:
        self._writes += 1
        return f"{self._writer}-{self._writes}"

    async def _pages(self, prefix: str, *, local: bool, timeout_s: float) -> AsyncIterator[ScanAnswer]:
        after = ""
        while True:
            request = raft.ScanRequest(self._name, prefix, after, local=local)
            page: ScanAnswer = await self._ask(raft.SCAN, request, timeout_s=timeout_s)
            yield page
            if not page.more:
                return
            after = page.keys[-1].key

    async def _compare(
        self, prefix: str, known: dict[str, int], *, is_first: bool
    ) -> tuple[list[ChangeLine], dict[str, int], int]:
        """What has changed since the keys had the revisions `known`; these; the revision after which to continue."""
        at = -1
        lines: dict[str, KeyLine] = {}
        async for page in self._pages(prefix, local=False, timeout_s=ASK_S):
            at = page.at if at < 0 else at  # later changes may have missed the first page
            lines |= {line.key: line for line in page.keys}
        if is_first:
            return [], {key: line.revision for key, line in lines.items()}, at
        changes = [ChangeLine(key, None, at, deleted=True) for key in known if key not in lines]
        # A group that was restored from a backup may have older values again.
        known |= {key: 0 for key, line in lines.items() if line.revision < known.get(key, 0)}
        changes += [ChangeLine(line.key, line.value, line.revision) for line in lines.values()]
        return changes, known, at
