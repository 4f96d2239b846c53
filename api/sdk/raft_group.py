"""`RaftGroup`: the keys and values of one Raft group."""

from __future__ import annotations

import asyncio
import logging
import secrets
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from random import Random
from typing import overload

import msgspec

from majula.api.sdk.election import Duty, Fence
from majula.api.sdk.payloads import PayloadType
from majula.api.sdk.raft_destroy import Destruction, GroupDestruction
from majula.api.sdk.raft_members import CHANGE_S, MemberChange, Membership
from majula.api.sdk.requests import ASK_S, Ask
from majula.api.sdk.retries import Retry
from majula.election.operations import OVERTIME_MS, duty_key, lock_group
from majula.errors import Compacted, ConnectionLost, InvalidRequest, MajulaError, NotFound, NotNow, from_code
from majula.raft import operations as raft
from majula.raft.operations import Change, ChangeLine, GetAnswer, KeyLine, ScanAnswer, StatusAnswer, WriteAnswer
from majula.wire.headers import check_name
from majula.wire.outcomes import NOT_APPLIED, with_outcome

_log = logging.getLogger("majula.sdk")

_LOCK_LOST = "lock.lost group=%s key=%s reason=%s; another program may hold the lock while this block runs"

# How long one request waits for changes: at first, and at most. The time doubles while none come. A request that is lost
# unnoticed delays the watch by its wait, and each answer moves the watch on to the group's present revision.
_FIRST_WAIT_S = 1.0
_MAX_WAIT_S = 10.0
_AWAY_S = 0.5
"""The pause of a watch whose group is away."""
_RETRY = Retry(attempts=1 << 30)


class TypedAnswer[T](GetAnswer, frozen=True):
    """For type checkers: the answer of `get` with a `type`."""

    value: T | None


class TypedKey[T](KeyLine, frozen=True):
    """For type checkers: a line of `scan` with a `type`."""

    value: T


class TypedChange[T](ChangeLine, frozen=True):
    """For type checkers: a line of `watch` with a `type`."""

    value: T | None


class RaftGroup:
    """Keys and values on which several nodes agree. It is made by `client.raft`.

    A value is anything that JSON can express, bytes, a model or an array. Writes are repeated while the connection to the node is
    away, until their timeout, and carried out once. The error of a write has `outcome` in its detail: `not_applied` or
    `unknown`.
    """

    def __init__(self, name: str, ask: Ask, election: Callable[..., AbstractAsyncContextManager[Duty]] | None = None) -> None:
        self._election = election
        self._name = check_name(name, what="group")
        self._ask = ask
        self._writer = secrets.token_hex(8)
        self._writes = 0
        self._random = Random()  # noqa: S311 - spreads repeated requests, no secret

    @property
    def name(self) -> str:
        """The name of the group."""
        return self._name

    @overload
    async def get[T](self, key: str, *, local: bool = False, type: type[T], timeout_s: float = ASK_S) -> TypedAnswer[T]: ...

    @overload
    async def get(self, key: str, *, local: bool = False, type: object = None, timeout_s: float = ASK_S) -> GetAnswer: ...

    async def get(self, key: str, *, local: bool = False, type: object = None, timeout_s: float = ASK_S) -> GetAnswer:
        """Get a value.

        Args:
            key: The key, of 1 to 1,024 bytes of UTF-8.
            local: Answer from the nearest member, which may be behind. It is faster, and works without a majority.
            type: Convert the value to this type. By default, nothing is converted.
            timeout_s: The seconds to wait for the answer.
        Returns:
            The `value`, and the `revision` of the write that set it. The revision is 0 if the key does not exist.
        Raises:
            NotFound: there is no such group.
            Unavailable: the group has no leader.
            InvalidRequest: the value does not fit `type`.
        """
        wanted = None if type is None else PayloadType(type)
        found: GetAnswer = await self._ask(raft.GET, raft.GetRequest(self._name, key, local), timeout_s=timeout_s)
        return _typed(found, key, wanted) if found.revision else found

    async def put(
        self,
        key: str,
        value: object,
        *,
        expected: int | None = None,
        ttl_s: float | None = None,
        duty: Fence | None = None,
        timeout_s: float = ASK_S,
    ) -> WriteAnswer:
        """Set a value. It is stored when this returns, and survives the loss of any minority of the group's nodes.

        Args:
            key: The key, of 1 to 1,024 bytes of UTF-8.
            value: Anything that JSON can express, bytes, a model or an array.
            expected: Write only if the key has this revision. With 0, write only if the key does not exist.
            ttl_s: Delete the key this many seconds after this write or its last `renew`, 0.1 at least. By default, it never
                expires.
            duty: Write only if no other duty has followed this one. The duty is a `lock`, or an election that this group backs.
            timeout_s: The seconds to wait for the answer.
        Raises:
            Conflict: the key has another revision than `expected`; `revision` in the detail is the present one.
            LimitReached: the group is full.
            NotFound, Unavailable: see `get`.
            DeadlineExceeded: no answer came in time; whether the value was written is unknown.
        """
        if ttl_s is not None or duty is not None:
            return await self._write([Change(key, value, expected=expected, ttl_s=ttl_s)], duty, timeout_s)
        request = raft.PutRequest(self._name, key, value, expected, self._new_id())
        written: WriteAnswer = await self._ask(raft.PUT, request, timeout_s=timeout_s)
        return written

    async def renew(self, key: str, *, expected: int | None = None, timeout_s: float = ASK_S) -> WriteAnswer:
        """Let the TTL of a key begin again. Its value and revision stay, and watches see nothing.

        Args:
            key: A key that was written with `ttl_s`.
            expected: The revision of that write, so as not to renew the key of another program.
            timeout_s: The seconds to wait for the answer.
        Raises:
            Conflict: the key has expired, has no TTL, or has another revision than `expected`.
            NotFound, Unavailable, DeadlineExceeded: see `put`.
        """
        return await self._write([Change(key, expected=expected, renew=True)], None, timeout_s)

    async def delete(
        self, key: str, *, expected: int | None = None, duty: Fence | None = None, timeout_s: float = ASK_S
    ) -> WriteAnswer:
        """Delete a key. It does not have to exist, unless `expected` says so.

        Args:
            key: The key, of 1 to 1,024 bytes of UTF-8.
            expected: Delete only if the key has this revision.
            duty: Delete only if no other duty has followed this one, as in `put`.
            timeout_s: The seconds to wait for the answer.
        Raises:
            Conflict, NotFound, Unavailable, DeadlineExceeded: see `put`.
        """
        if duty is not None:
            return await self._write([Change(key, delete=True, expected=expected)], duty, timeout_s)
        request = raft.DeleteRequest(self._name, key, expected, self._new_id())
        written: WriteAnswer = await self._ask(raft.DELETE, request, timeout_s=timeout_s)
        return written

    async def delete_prefix(
        self, prefix: str, *, expected: Mapping[str, int] | None = None, duty: Fence | None = None, timeout_s: float = ASK_S
    ) -> WriteAnswer:
        """Delete all keys that begin with a prefix. More than 5,000 keys, 256 KiB of keys or 32 MiB take several writes.

        Args:
            prefix: The prefix, of 1 to 1,024 bytes of UTF-8.
            expected: The revisions that any keys must have at each of these writes.
            duty: Delete only if no other duty has followed this one, as in `put`.
            timeout_s: The seconds to wait for each write.
        Returns:
            The `revision` of the last write, and how many keys were `deleted` in all.
        Raises:
            Conflict, NotFound, Unavailable, DeadlineExceeded: see `put`, of the write that failed. `deleted` in the detail counts
                the keys of the writes before it.
        """
        changes = [Change(key, expected=revision, check=True) for key, revision in (expected or {}).items()]
        changes.append(Change(prefix, delete=True, prefix=True))
        deleted = 0
        while True:
            try:
                written = await self._write(changes, duty, timeout_s)
            except MajulaError as error:
                if not deleted:
                    raise
                text = f"{deleted} keys of {prefix!r} were deleted, then the next write failed: {error.message}"
                raise from_code(error.code, text, error.detail | {"deleted": deleted}) from error
            deleted += written.deleted or 0
            if not written.more:
                return msgspec.structs.replace(written, deleted=deleted)

    async def write(
        self,
        put: Mapping[str, object] | None = None,
        *,
        delete: Iterable[str] = (),
        expected: Mapping[str, int] | None = None,
        ttl_s: float | None = None,
        duty: Fence | None = None,
        timeout_s: float = ASK_S,
    ) -> WriteAnswer:
        """Set and delete several keys together, or none of them.

        Args:
            put: Keys with their new values.
            delete: Keys to delete.
            expected: The revisions that these or any other keys must have. With 0, a key must not exist.
            ttl_s: The TTL of each key that is set, as in `put`.
            duty: Write only if no other duty has followed this one, as in `put`.
            timeout_s: The seconds to wait for the answer.
        Raises:
            Conflict: a key has another revision than expected, and nothing was changed; `key` and `revision` in the detail tell.
            InvalidRequest: a key is both set and deleted.
            LimitReached, NotFound, Unavailable, DeadlineExceeded: see `put`.
        """
        put = put or {}
        expected = expected or {}
        deleted = (delete,) if isinstance(delete, str) else tuple(delete)
        if twice := put.keys() & set(deleted):
            raise with_outcome(InvalidRequest(f"{min(twice)!r} is both set and deleted"), NOT_APPLIED)
        changes = [Change(key, value, expected=expected.get(key), ttl_s=ttl_s) for key, value in put.items()]
        changes += [Change(key, delete=True, expected=expected.get(key)) for key in deleted]
        changes += [Change(key, expected=expected[key], check=True) for key in sorted(expected.keys() - {*put, *deleted})]
        return await self._write(changes, duty, timeout_s)

    def lock(
        self, name: str, *, base_overtime_ms: int = OVERTIME_MS, wait_s: float | None = None
    ) -> AbstractAsyncContextManager[Duty]:
        """Wait for a lock, and hold it until the end of the block or of the connection. It is not reentrant.

        The lock is the duty of the election group `GROUP.lock.NAME`, backed by this group. The block is not interrupted when it
        is lost, and only the log has an error: ask `is_valid`, give the lock to writes as `duty`, and its fencing `token` to
        other resources.

        Args:
            name: The name of the lock.
            base_overtime_ms: The silence after which a holder loses the lock. It must be the same for all programs that want the
                lock.
            wait_s: The maximum number of seconds to wait. With 0 it only tries, and with None it waits forever.
        Raises:
            DeadlineExceeded: another program holds the lock after `wait_s`; `holder` in the detail names it.
            Unavailable: after `wait_s`, the group cannot tell, as it has no majority.
            Conflict: the others have another `base_overtime_ms`.
            NotFound: there is no such group.
            PermissionDenied: the token lacks the scope `elect:GROUP.lock.NAME` or `raft:GROUP`.
        """
        return self._locked(check_name(name, what="lock"), base_overtime_ms, wait_s)

    @overload
    def scan[T](
        self, prefix: str = "", *, local: bool = False, type: type[T], timeout_s: float = ASK_S
    ) -> AsyncIterator[TypedKey[T]]: ...

    @overload
    def scan(
        self, prefix: str = "", *, local: bool = False, type: object = None, timeout_s: float = ASK_S
    ) -> AsyncIterator[KeyLine]: ...

    async def scan(
        self, prefix: str = "", *, local: bool = False, type: object = None, timeout_s: float = ASK_S
    ) -> AsyncIterator[KeyLine]:
        """Iterate over keys with their values and revisions, in the order of the keys: `async for line in group.scan("a/")`.

        All keys are of one revision, whatever is written meanwhile.

        Args:
            prefix: Include only keys that begin with this prefix.
            local, type: Read from the nearest member, and convert the values, as in `get`.
            timeout_s: The seconds to wait for each 1,000 keys.
        Raises:
            Compacted: that revision is not kept any more, after a pause of a minute or a change of the leader. Begin again.
            NotFound, Unavailable, InvalidRequest: see `get`.
        """
        wanted = None if type is None else PayloadType(type)
        async for page in self._pages(prefix, local=local, is_one_revision=True, timeout_s=timeout_s):
            for line in page.keys:
                yield _typed(line, line.key, wanted)

    @overload
    def watch[T](
        self, prefix: str = "", *, present: bool = True, after: int | None = None, type: type[T]
    ) -> AsyncIterator[TypedChange[T]]: ...

    @overload
    def watch(
        self, prefix: str = "", *, present: bool = True, after: int | None = None, type: object = None
    ) -> AsyncIterator[ChangeLine]: ...

    async def watch(
        self, prefix: str = "", *, present: bool = True, after: int | None = None, type: object = None
    ) -> AsyncIterator[ChangeLine]:
        """Iterate over the present values, then over all changes as they happen. It outlives elections and lost connections.

        Of a key that changes often, some values may be left out after a long interruption, but never the last one.
        Once the group has answered, the watch waits for it whenever it is away.

        Args:
            prefix: Include only keys that begin with this prefix.
            present: Begin with the present values. With False, begin with the next change.
            after: Begin with the first change after this revision, in place of the present values, and leave none out.
            type: Convert the values to this type, as in `get`. The value of a deleted key is None.
        Raises:
            Compacted: with `after`, keys with the prefix may have had changes that are not kept any more, or the group was
                founded anew.
            NotFound: there is no such group when the watch begins.
            ConnectionLost: the client was closed, or has no connection when the watch begins.
            InvalidRequest: a value does not fit `type`; `revision` in the detail is the one of its write.
        """
        wanted = None if type is None else PayloadType(type)
        known: dict[str, int] = {}
        at = after
        origin = ""
        has_begun = False
        attempt = 0
        wait_s = _FIRST_WAIT_S
        while True:
            try:
                if at is None:
                    is_first = not has_begun and not present
                    changes, known, at, origin = await self._compare(prefix, known, origin, is_first=is_first)
                else:
                    request = raft.ChangesRequest(self._name, at, prefix, wait_s=wait_s if has_begun else 0.0, origin=origin)
                    found: raft.ChangesAnswer = await self._ask(raft.CHANGES, request, timeout_s=wait_s + ASK_S)
                    changes = list(found.changes)
                    at = found.at
                    origin = origin or found.origin
            except Compacted:
                if after is not None:
                    raise
                at = None
                continue
            except (NotNow, NotFound, ConnectionLost) as error:
                is_closed = isinstance(error, ConnectionLost) and "cause" in error.detail  # else the client still reconnects
                if is_closed or not (has_begun or isinstance(error, NotNow)):
                    raise
                attempt += 1
                await asyncio.sleep(_RETRY.pause_s(min(attempt, 32), error, self._random) or _AWAY_S)
                continue
            has_begun = True
            attempt = 0
            wait_s = _FIRST_WAIT_S if changes else min(2 * wait_s, _MAX_WAIT_S)
            for change in changes:
                if after is not None or _note(change, known):
                    yield change if change.deleted else _typed(change, change.key, wanted)

    async def status(self, *, node: str = "", timeout_s: float = ASK_S) -> StatusAnswer:
        """The state of the group.

        Args:
            node: The member that answers. By default, the one at the client's node, or else the leader.
            timeout_s: The seconds to wait for the answer.
        Raises:
            NotFound: there is no such group, or the node has no member of it.
        """
        found: StatusAnswer = await self._ask(raft.STATUS, raft.StatusRequest(self._name), node=node, timeout_s=timeout_s)
        return found

    async def create(self, nodes: Iterable[str], *, timeout_s: float = CHANGE_S) -> Membership:
        """Found the group: write it into the file of each node, and wait until all of them vote. It can be repeated.

        Args:
            nodes: Its members.
            timeout_s: The seconds to wait for the leader.
        Raises:
            Conflict: the group exists with other members, or a node has files of a former one: see `destroy`.
            NoSuchNode: a node cannot be reached; no file was changed.
            PermissionDenied: some nodes do not grant `admin:raft`; run `command` of the detail at these `nodes`.
        """
        return await MemberChange(self._name, self._ask, timeout_s).create([nodes] if isinstance(nodes, str) else list(nodes))

    async def add_member(self, node: str, *, timeout_s: float = CHANGE_S) -> Membership:
        """Give a node a copy, let it vote, and update the files of all members. It can be repeated.

        Args:
            node: The new member, or a member whose machine was set up anew.
            timeout_s: The seconds to wait until it has caught up.
        Returns:
            The `leader` and the `members`. `pending` lists each `node` whose file is out of date, with the `command` to run
            there.
        Raises:
            Conflict: no living majority would be left, or a node is of an older version.
            PermissionDenied: see `create`.
            Unavailable: the group has no leader, or the node has not caught up in time. It stays a learner.
        """
        return await MemberChange(self._name, self._ask, timeout_s).add(node)

    async def remove_member(self, node: str, *, timeout_s: float = CHANGE_S) -> Membership:
        """Remove a member, and update the files as `add_member` does. Its copy stays on disk. It can be repeated.

        Args:
            node: The member. It may lead, or be dead.
            timeout_s: The seconds to wait for the group.
        Raises:
            Conflict, Unavailable: see `add_member`.
            NotFound: the node is neither a member nor in the mesh.
        """
        return await MemberChange(self._name, self._ask, timeout_s).remove(node)

    async def lead(self, node: str, *, timeout_s: float = ASK_S) -> Membership:
        """Let a member lead, until the next election.

        Args:
            node: The new leader.
            timeout_s: The seconds to wait until it leads.
        Raises:
            Conflict: the node does not vote, or cannot be reached.
            Unavailable: it has not taken over in time.
        """
        return await MemberChange(self._name, self._ask, timeout_s).lead(node)

    async def confirm(self, *, node: str = "", timeout_s: float = ASK_S) -> Membership:
        """Let a group of `majula restore` serve without waiting for the nodes that may have a successor. If one appears later,
        the group stops.

        Args:
            node: The restored machine. By default, the client's node.
            timeout_s: The seconds to wait until it serves.
        Raises:
            Conflict: another group of this name is in sight, or this one is not of `majula restore`.
        """
        return await MemberChange(self._name, self._ask, timeout_s).confirm(node)

    async def join(self, *, dbpath: str = "", node: str = "", timeout_s: float = ASK_S) -> Membership:
        """Make a node a learner of the group, and wait until it has its copy. It does not vote. Its file is changed, too.
        If the group still waits for some of its founders, it returns at once, without a `leader`.

        Args:
            dbpath: The directory of the copy, below the `data_dir` of the node. By default, `raft/` followed by the name of the
                group.
            node: The new learner. By default, the client's node.
            timeout_s: The seconds to wait for the copy.
        Raises:
            NotFound: there is no such group.
            Conflict: the node votes in the group, or its member cannot work.
            Unavailable: it has no copy yet. It stays a learner.
        """
        request = raft.JoinRequest(self._name, dbpath)
        await MemberChange(self._name, self._ask, timeout_s).join(request, node, timeout_s=timeout_s)
        return await MemberChange(self._name, self._ask, timeout_s).joined(node)

    async def leave(self, *, node: str = "", timeout_s: float = ASK_S) -> Membership:
        """Remove a node as a learner of the group. Its copy stays on disk.

        Args:
            node: The learner. By default, the client's node.
            timeout_s: The seconds to wait for the answer.
        Raises:
            NotFound: the node is not a learner of the group.
            Conflict: the node votes in the group.
        """
        await self._ask(raft.LEAVE, raft.LeaveRequest(self._name), node=node, timeout_s=timeout_s)
        return await MemberChange(self._name, self._ask, timeout_s).left(node)

    async def destroy(self, *, node: str = "", dry_run: bool = False, timeout_s: float = CHANGE_S) -> Destruction:
        """Take the group down at all nodes, also without a majority: delete its entries, and put its files aside.
        It can be repeated.

        Args:
            node: Take it down only at this node.
            dry_run: Only find out what each node has.
            timeout_s: The seconds to wait for the nodes.
        Returns:
            A report. `nodes` says what each `node` had, with the folders `aside`. `pending` lists the nodes that could not be
            asked.
        Raises:
            NotFound: no node has or had such a group.
            Conflict: a member is of an older version; nothing was changed.
            PermissionDenied, Unavailable: some members refuse or are away; run each of `commands` in the detail at its node.
        """
        return await GroupDestruction(self._name, self._ask, timeout_s).destroy(node, is_dry=dry_run)

    @asynccontextmanager
    async def _locked(self, name: str, base_overtime_ms: int, wait_s: float | None) -> AsyncIterator[Duty]:
        if self._election is None:
            raise InvalidRequest("a lock needs a group that `client.raft` has made")
        candidate = secrets.token_hex(8)  # tasks of one client exclude each other too
        group = lock_group(self._name, name)
        async with self._election(
            group, candidate=candidate, base_overtime_ms=base_overtime_ms, backed_by=self._name, wait_s=wait_s
        ) as duty:
            duty._on_loss = partial(_log.error, _LOCK_LOST, self._name, name)
            yield duty

    async def _write(self, changes: list[Change], duty: Fence | None, timeout_s: float) -> WriteAnswer:
        if duty is not None:
            changes = [Change(duty_key(duty.group), check=True, token=duty.token), *changes]
        request = raft.WriteRequest(self._name, tuple(changes), self._new_id())
        written: WriteAnswer = await self._ask(raft.WRITE, request, timeout_s=timeout_s)
        return written

    def _new_id(self) -> str:
        self._writes += 1
        return f"{self._writer}-{self._writes}"

    async def _pages(self, prefix: str, *, local: bool, is_one_revision: bool, timeout_s: float) -> AsyncIterator[ScanAnswer]:
        at = 0
        after = ""
        while True:
            request = raft.ScanRequest(self._name, prefix, after, local=local, at=at)
            page: ScanAnswer = await self._ask(raft.SCAN, request, timeout_s=timeout_s)
            if at and page.at != at:
                raise Compacted(f"a member of an older version cannot go on with revision {at}: update it, or scan again")
            if is_one_revision:
                at = page.at
            yield page
            if not page.more:
                return
            after = page.keys[-1].key

    async def _compare(
        self, prefix: str, known: dict[str, int], known_origin: str, *, is_first: bool
    ) -> tuple[list[ChangeLine], dict[str, int], int, str]:
        """The changes since the revisions `known`, the revisions of the keys, the revision to continue after, and its origin."""
        at = -1
        origin = ""
        lines: dict[str, KeyLine] = {}
        async for page in self._pages(prefix, local=False, is_one_revision=False, timeout_s=ASK_S):
            if at < 0:  # later changes may have missed the first page
                at = page.at
                origin = page.origin
            lines |= {line.key: line for line in page.keys}
        if is_first:
            return [], {key: line.revision for key, line in lines.items()}, at, origin
        if known_origin and origin != known_origin:
            known = dict.fromkeys(known, 0)  # a group that was founded anew gives the same revisions to other values
        changes = [ChangeLine(key, None, at, deleted=True) for key in known if key not in lines]
        # A group that was restored from a backup may have older values again.
        known |= {key: 0 for key, line in lines.items() if line.revision < known.get(key, 0)}
        changes += [ChangeLine(line.key, line.value, line.revision) for line in lines.values()]
        return changes, known, at, origin


def _typed[Line: (GetAnswer, KeyLine, ChangeLine)](line: Line, key: str, wanted: PayloadType | None) -> Line:
    if wanted is None:
        return line
    try:
        return msgspec.structs.replace(line, value=wanted.convert(line.value))
    except InvalidRequest as error:
        raise InvalidRequest(f"key {key!r}: {error}", key=key, revision=line.revision, **error.detail) from None


def _note(change: ChangeLine, known: dict[str, int]) -> bool:
    """Enter a change in the revisions of the keys that a watch has shown. Returns whether it is news."""
    if change.deleted:
        return known.pop(change.key, None) is not None
    if change.revision <= known.get(change.key, 0):
        return False
    known[change.key] = change.revision
    return True
