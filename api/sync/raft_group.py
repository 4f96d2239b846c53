"""`RaftGroup` of the synchronous client."""

# Written by `make docs` from majula/api/sdk/raft_group.py: change that one.

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import AbstractContextManager
from typing import overload

from majula.api.sdk import raft_group as asynchronous
from majula.api.sdk.election import Fence
from majula.api.sdk.raft_destroy import Destruction
from majula.api.sdk.raft_group import TypedAnswer, TypedChange, TypedKey
from majula.api.sdk.raft_members import CHANGE_S, Membership
from majula.api.sdk.requests import ASK_S
from majula.api.sync.election import Duty, on_duty
from majula.api.sync.iterators import Watch
from majula.api.sync.session import Wrapper
from majula.election.operations import OVERTIME_MS
from majula.raft.operations import ChangeLine, GetAnswer, KeyLine, StatusAnswer, WriteAnswer


class RaftGroup(Wrapper[asynchronous.RaftGroup]):
    """Keys and values on which several nodes agree. It is made by `client.raft`.

    A value is anything that JSON can express, bytes, a model or an array. Writes are repeated while the connection to the node is
    away, until their timeout, and carried out once. The error of a write has `outcome` in its detail: `not_applied` or
    `unknown`.
    """

    @property
    def name(self) -> str:
        """The name of the group."""
        return self._async.name

    @overload
    def get[T](self, key: str, *, local: bool = False, type: type[T], timeout_s: float = ASK_S) -> TypedAnswer[T]: ...

    @overload
    def get(self, key: str, *, local: bool = False, type: object = None, timeout_s: float = ASK_S) -> GetAnswer: ...

    def get(self, key: str, *, local: bool = False, type: object = None, timeout_s: float = ASK_S) -> GetAnswer:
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
        return self._thread.wait(self._async.get(key, local=local, type=type, timeout_s=timeout_s))

    def put(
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
        return self._thread.wait(self._async.put(key, value, expected=expected, ttl_s=ttl_s, duty=duty, timeout_s=timeout_s))

    def renew(self, key: str, *, expected: int | None = None, timeout_s: float = ASK_S) -> WriteAnswer:
        """Let the TTL of a key begin again. Its value and revision stay, and watches see nothing.

        Args:
            key: A key that was written with `ttl_s`.
            expected: The revision of that write, so as not to renew the key of another program.
            timeout_s: The seconds to wait for the answer.
        Raises:
            Conflict: the key has expired, has no TTL, or has another revision than `expected`.
            NotFound, Unavailable, DeadlineExceeded: see `put`.
        """
        return self._thread.wait(self._async.renew(key, expected=expected, timeout_s=timeout_s))

    def delete(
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
        return self._thread.wait(self._async.delete(key, expected=expected, duty=duty, timeout_s=timeout_s))

    def delete_prefix(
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
        return self._thread.wait(self._async.delete_prefix(prefix, expected=expected, duty=duty, timeout_s=timeout_s))

    def write(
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
        return self._thread.wait(
            self._async.write(put, delete=delete, expected=expected, ttl_s=ttl_s, duty=duty, timeout_s=timeout_s)
        )

    def lock(
        self, name: str, *, base_overtime_ms: int = OVERTIME_MS, wait_s: float | None = None
    ) -> AbstractContextManager[Duty]:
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
        return on_duty(self._async.lock(name, base_overtime_ms=base_overtime_ms, wait_s=wait_s), self._thread)

    @overload
    def scan[T](
        self, prefix: str = "", *, local: bool = False, type: type[T], timeout_s: float = ASK_S
    ) -> Iterator[TypedKey[T]]: ...

    @overload
    def scan(
        self, prefix: str = "", *, local: bool = False, type: object = None, timeout_s: float = ASK_S
    ) -> Iterator[KeyLine]: ...

    def scan(self, prefix: str = "", *, local: bool = False, type: object = None, timeout_s: float = ASK_S) -> Iterator[KeyLine]:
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
        return self._iterated(self._async.scan(prefix, local=local, type=type, timeout_s=timeout_s))

    @overload
    def watch[T](
        self, prefix: str = "", *, present: bool = True, after: int | None = None, type: type[T]
    ) -> Watch[TypedChange[T]]: ...

    @overload
    def watch(
        self, prefix: str = "", *, present: bool = True, after: int | None = None, type: object = None
    ) -> Watch[ChangeLine]: ...

    def watch(
        self, prefix: str = "", *, present: bool = True, after: int | None = None, type: object = None
    ) -> Watch[ChangeLine]:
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
        return Watch(self._async.watch(prefix, present=present, after=after, type=type), self._thread)

    def status(self, *, node: str = "", timeout_s: float = ASK_S) -> StatusAnswer:
        """The state of the group.

        Args:
            node: The member that answers. By default, the one at the client's node, or else the leader.
            timeout_s: The seconds to wait for the answer.
        Raises:
            NotFound: there is no such group, or the node has no member of it.
        """
        return self._thread.wait(self._async.status(node=node, timeout_s=timeout_s))

    def create(self, nodes: Iterable[str], *, timeout_s: float = CHANGE_S) -> Membership:
        """Found the group: write it into the file of each node, and wait until all of them vote. It can be repeated.

        Args:
            nodes: Its members.
            timeout_s: The seconds to wait for the leader.
        Raises:
            Conflict: the group exists with other members, or a node has files of a former one: see `destroy`.
            NoSuchNode: a node cannot be reached; no file was changed.
            PermissionDenied: some nodes do not grant `admin:raft`; run `command` of the detail at these `nodes`.
        """
        return self._thread.wait(self._async.create(nodes, timeout_s=timeout_s))

    def add_member(self, node: str, *, timeout_s: float = CHANGE_S) -> Membership:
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
        return self._thread.wait(self._async.add_member(node, timeout_s=timeout_s))

    def remove_member(self, node: str, *, timeout_s: float = CHANGE_S) -> Membership:
        """Remove a member, and update the files as `add_member` does. Its copy stays on disk. It can be repeated.

        Args:
            node: The member. It may lead, or be dead.
            timeout_s: The seconds to wait for the group.
        Raises:
            Conflict, Unavailable: see `add_member`.
            NotFound: the node is neither a member nor in the mesh.
        """
        return self._thread.wait(self._async.remove_member(node, timeout_s=timeout_s))

    def lead(self, node: str, *, timeout_s: float = ASK_S) -> Membership:
        """Let a member lead, until the next election.

        Args:
            node: The new leader.
            timeout_s: The seconds to wait until it leads.
        Raises:
            Conflict: the node does not vote, or cannot be reached.
            Unavailable: it has not taken over in time.
        """
        return self._thread.wait(self._async.lead(node, timeout_s=timeout_s))

    def confirm(self, *, node: str = "", timeout_s: float = ASK_S) -> Membership:
        """Let a group of `majula restore` serve without waiting for the nodes that may have a successor. If one appears later,
        the group stops.

        Args:
            node: The restored machine. By default, the client's node.
            timeout_s: The seconds to wait until it serves.
        Raises:
            Conflict: another group of this name is in sight, or this one is not of `majula restore`.
        """
        return self._thread.wait(self._async.confirm(node=node, timeout_s=timeout_s))

    def join(self, *, dbpath: str = "", node: str = "", timeout_s: float = ASK_S) -> Membership:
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
        return self._thread.wait(self._async.join(dbpath=dbpath, node=node, timeout_s=timeout_s))

    def leave(self, *, node: str = "", timeout_s: float = ASK_S) -> Membership:
        """Remove a node as a learner of the group. Its copy stays on disk.

        Args:
            node: The learner. By default, the client's node.
            timeout_s: The seconds to wait for the answer.
        Raises:
            NotFound: the node is not a learner of the group.
            Conflict: the node votes in the group.
        """
        return self._thread.wait(self._async.leave(node=node, timeout_s=timeout_s))

    def destroy(self, *, node: str = "", dry_run: bool = False, timeout_s: float = CHANGE_S) -> Destruction:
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
        return self._thread.wait(self._async.destroy(node=node, dry_run=dry_run, timeout_s=timeout_s))
