"""`Client` of the synchronous client."""

# Written by `make docs` from majula/api/sdk/client.py: change that one.

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping, Sequence
from typing import Literal

from majula.api.sdk.renewal import RENEW_S
from majula.api.sdk.state import State, Statistics
from majula.api.sdk.store_operations import CREATE_S, STEP_S, Retried, StoreBackup
from majula.api.sync.file_transfers import FileTransfers
from majula.api.sync.operations import Operations
from majula.api.sync.private_messages import PrivateMessages
from majula.api.sync.proxies import Proxies
from majula.api.sync.raft_group import RaftGroup
from majula.api.sync.rpc import Rpc
from majula.api.sync.store import Store
from majula.api.sync.topics import Topics


class Client(Topics, Rpc, PrivateMessages, Proxies, FileTransfers, Operations):
    """One program's session with a node; made by `majula.sync.connect`.

    It reconnects by itself, and restores subscriptions and functions before it reports `connected`. Any thread may
    use it.
    """

    def raft(self, group: str) -> RaftGroup:
        """Return a handle for the keys and values of a Raft group. `raft_groups` lists the groups.

        Args:
            group: The name of the group, as the configuration of its nodes has it.
        """
        return RaftGroup(self._thread.call(self._async.raft, group), self._thread)

    def store(self, name: str) -> Store:
        """Return a handle for a store of messages at any node of the mesh. `stores` lists those of a node.

        Args:
            name: The name of the store, as the configuration of its node has it.
        """
        return Store(self._thread.call(self._async.store, name), self._thread)

    def create_store(
        self,
        name: str,
        *,
        kind: Literal["queue", "log"] | None = None,
        engine: Literal["sqlite", "nats"] | None = None,
        max_bytes: int | None = None,
        max_age_s: float | None = None,
        ack_s: float | None = None,
        attempts: int | None = None,
        replicas: int | None = None,
        capture: Sequence[str] = (),
        forward: str = "",
        local: bool | None = None,
        schedules: Sequence[Mapping[str, object]] = (),
        update_schedules: bool = False,
        node: str = "",
        timeout_s: float = CREATE_S,
    ) -> Store:
        """Add a store to the configuration of a node, and return it once it answers. It needs the scope `admin:config`.

        If the node has the store already, nothing changes, so every worker may call this at its start. Only `kind` and the
        settings that are given must be equal, except `schedules`. Workers on several machines give the same `node`, unless the
        engine is `nats`. A local store of another node is created too, but this client cannot use it.

        Args:
            name: The name of the store, of 1 to 59 letters, digits, _ and -.
            kind: A `queue`, the default, deletes messages that are done. A `log` keeps them.
            engine: `sqlite`, the default, or `nats` for JetStream.
            max_bytes: Beyond this size, a queue refuses messages, and a log drops its oldest. Default: 1 GiB.
            max_age_s: Messages are deleted at this age. By default, or with 0, age is not limited.
            ack_s: A message is delivered again if its worker is silent for this many seconds. Default: 30.
            attempts: The number of failures that make a message a dead letter, or 0 for no limit. Default: 5.
            replicas: The number of copies in JetStream. Default: 3.
            capture: Topics and patterns whose publications are stored too.
            forward: The store to which the messages move on. It is in the mesh, or in JetStream if the node has the section
                `nats`.
            local: Let only the programs of its node reach it. Then every node may have one of this name. Default: false.
            schedules: The schedules that add jobs at set times. Each has `name`, `cron` and `topic`, and may have `timezone`,
                `payload` and `shared`. If those of an existing store differ, they stay, and the client logs the warning
                `schedules.differ`.
            update_schedules: Add or replace the given schedules by their names instead. The store keeps its other schedules.
                It restarts only if one differs.
            node: The node that offers the store, by default this client's.
            timeout_s: The seconds to wait for each of its steps.
        Raises:
            Conflict: the store exists with another kind or other values of these settings, or at another node.
            InvalidRequest, ConfigError: a setting is invalid, or another node offers `NAME-dead`; nothing was changed.
            NoProvider, Unavailable: the store does not answer in time, as while NATS is away. It stays in the configuration.
        """
        return Store(
            self._thread.wait(
                self._async.create_store(
                    name,
                    kind=kind,
                    engine=engine,
                    max_bytes=max_bytes,
                    max_age_s=max_age_s,
                    ack_s=ack_s,
                    attempts=attempts,
                    replicas=replicas,
                    capture=capture,
                    forward=forward,
                    local=local,
                    schedules=schedules,
                    update_schedules=update_schedules,
                    node=node,
                    timeout_s=timeout_s,
                )
            ),
            self._thread,
        )

    def retry_dead_letters(
        self, name: str, sequences: Iterable[int] | None = None, *, node: str = "", timeout_s: float = STEP_S
    ) -> Retried:
        """Move dead letters back to their store, with the ids of their jobs. If it is interrupted, nothing is lost: repeat it.

        Args:
            name: The name of the store, or of its dead letters.
            sequences: The sequence numbers of the dead letters, by default all that exist now.
            node: The node that offers the store, by default this client's.
            timeout_s: The seconds to wait for each of its requests.
        Returns:
            The number of `moved` letters, the `refused` ones that cannot go back, and the `missing` sequences that no letter has.
        Raises:
            LimitReached: the queue is full. The detail of every error has the three fields, as far as they are known.
            NotFound: the node has no such store, or the store has no dead letters of its own.
        """
        return self._thread.wait(self._async.retry_dead_letters(name, sequences, node=node, timeout_s=timeout_s))

    def backup_store(self, name: str, file: str | os.PathLike[str], *, node: str = "", timeout_s: float = STEP_S) -> StoreBackup:
        """Write a copy of a running store on SQLite to a file of this machine, and verify it. After an error, that file is
        unchanged.

        Args:
            name: The name of the store. Its dead letters are another store.
            file: The path of the copy. Only its owner may read it. One that exists is replaced.
            node: The node that offers the store, by default this client's.
            timeout_s: The seconds to wait for each of its requests.
        Raises:
            InvalidRequest: the file cannot be written or is one of a node, or the store is on JetStream.
            Unavailable: the store is damaged, if the detail has `damage`.
            NotFound: the node has no such store, or this backup has ended, as when another has begun.
        """
        return self._thread.wait(self._async.backup_store(name, file, node=node, timeout_s=timeout_s))

    def renew(self, *, timeout_s: float = RENEW_S) -> None:
        """Fetch a token now, and return when its rights apply, as after the user has joined or left a room.

        The token function is called, or the file read, after this call has begun. Subscriptions, followers and calls that the
        new token forbids end with PermissionDenied; all others go on. Without a connection, it waits for the next one.

        Args:
            timeout_s: The seconds to wait. After that, the new token may still take effect.
        Raises:
            InvalidRequest: the token is neither a function nor a file, or its file holds no token.
            Unavailable: the function has failed. The session keeps its token.
            Unauthorized, PermissionDenied: the gateway refuses the new token, and the session keeps its own. But a client with a
                signed token closes if the function names another user, or raises Unauthorized.
            DeadlineExceeded: no gateway has confirmed the token in time.
            ConnectionLost: the client is closed.
        """
        self._thread.wait(self._async.renew(timeout_s=timeout_s))

    @property
    def state(self) -> State:
        """The last state that was reported to `on_state`, except `slow`."""
        return self._async.state

    @property
    def client_id(self) -> str:
        """The client id. Other clients use it as the receiver of messages, and as `provider` of calls."""
        return self._async.client_id

    @property
    def node_id(self) -> str:
        """The node that this client is attached to."""
        return self._async.node_id

    @property
    def gateway(self) -> str:
        """The name of the gateway that serves this client."""
        return self._async.gateway

    def statistics(self) -> Statistics:
        """Return a snapshot of this client's counters."""
        return self._thread.call(self._async.statistics)
