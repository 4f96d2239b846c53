"""`connect`, where a program begins, and the `Client` that it returns.

`Client` inherits topics, calls, private messages, proxies, file transfers and the node's operations from its bases, and the
connection from their common base `Session`. This module adds the orderly shutdown, and the entry points to tunnels, elections,
Raft groups and stores. `make docs` generates the synchronous client and the reference from the public methods and their
docstrings.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import AsyncIterator, Generator, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from functools import cached_property, partial
from types import TracebackType
from typing import Any, Literal
from weakref import WeakValueDictionary

from msgspec.structs import replace

from majula.api.sdk import signals, store_operations
from majula.api.sdk.address import resolve_addresses
from majula.api.sdk.callbacks import callback_task, is_async, wait_for_tasks
from majula.api.sdk.calls import check_timeout
from majula.api.sdk.consumer import note_exit
from majula.api.sdk.election import JOINS_AT_ONCE, Candidate, Duty, SharedHeartbeat
from majula.api.sdk.event_loop import run  # noqa: F401  # Programs may import it from this module.
from majula.api.sdk.file_transfers import FileTransfers
from majula.api.sdk.middleware import Middleware
from majula.api.sdk.operations import Operations
from majula.api.sdk.outbox import BUFFER_BYTES
from majula.api.sdk.payloads import Codec
from majula.api.sdk.private_messages import PrivateMessages
from majula.api.sdk.proxies import Proxies
from majula.api.sdk.raft_group import RaftGroup
from majula.api.sdk.renewal import RENEW_S, Renewal
from majula.api.sdk.rpc import Rpc
from majula.api.sdk.session_core import Phase
from majula.api.sdk.state import State, StateCallback, Statistics, noted_on
from majula.api.sdk.store import Store
from majula.api.sdk.store_operations import CREATE_S, STEP_S, Retried, StoreBackup
from majula.api.sdk.subscription import DRAIN_S, Subscription
from majula.api.sdk.tokens import ChangingToken, TokenCallback, token_source
from majula.api.sdk.topics import Topics
from majula.api.sdk.transport import CONNECT_S
from majula.api.sdk.trust import Trust, check_plaintext
from majula.api.sdk.tunnels import LEASE_S, TunnelLeases
from majula.election.operations import OVERTIME_MS, ElectionJoinRequest
from majula.errors import Cancelled, ConnectionLost, DeadlineExceeded, InvalidRequest, MajulaError, from_code
from majula.tunnel.operations import TunnelOpenRequest
from majula.wire.headers import Welcome, check_name

_log = logging.getLogger("majula.sdk")


class Client(Topics, Rpc, PrivateMessages, Proxies, FileTransfers, Operations):
    """One program's session with a node; made by `majula.connect`.

    It reconnects by itself, and restores subscriptions and functions before it reports `connected`. Every method may be
    cancelled. Use it from the event loop that connected it.
    """

    # `Session.__init__` declares the state. Of the methods of `Session`, only `flush` and `close` are for programs. The others,
    # such as `frames_received`, `connection_lost` and `writable`, are internal, although they have no underscore.

    def __await__(self) -> Generator[Any, None, Client]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> Client:
        await self._connect()
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        note_exit(self._consumers, error)
        with noted_on(error):
            await self.close()

    # --- shutdown

    async def drain(self, *, timeout_s: float = DRAIN_S) -> None:
        """Finish what was begun, then close the client.

        The client stops taking calls, jobs, private messages and messages of queue groups. Running calls, streams and jobs
        finish; they can still read subscriptions and call this client's functions. Then callbacks handle the messages that have
        arrived, published messages are written, and private messages are acknowledged or given up.

        Args:
            timeout_s: The seconds to wait for all of this.
        Raises:
            DeadlineExceeded: unfinished work was cut off; the log names it.
            ConnectionLost: the connection broke during the drain, and running calls with it.
        """
        cut_off_before = self._provider.cut_off
        # A callback may call this method. The tasks of `gather` inherit this variable, so they do not wait for that callback.
        calling_task = callback_task.get() or asyncio.current_task()
        context_token = callback_task.set(calling_task)
        try:
            async with asyncio.timeout(timeout_s):
                await self._drain_incoming(timeout_s)
                await self._drain_outgoing()
            cut_off = self._provider.cut_off - cut_off_before
            if cut_off:
                raise ConnectionLost(f"the connection broke during the drain; {cut_off} calls were cut off")
        except TimeoutError:
            raise DeadlineExceeded(f"the client had not finished after {timeout_s:g} s") from None
        finally:
            callback_task.reset(context_token)
            await self.close()

    async def run_until_stopped(self, *, timeout_s: float = DRAIN_S) -> None:
        """Serve until SIGTERM or Ctrl-C, then `drain` and return. It also returns when the program closes the client.

        A second signal cuts the drain off. One signal stops all clients that wait here; after the last, the former signal
        handlers are back. Only the main thread can catch signals. In another thread this method hears them while a client of the
        main thread waits here too; otherwise it only waits until the client is closed.

        Args:
            timeout_s: The seconds for the drain.
        Raises:
            DeadlineExceeded: the drain has cut something off; the log says what.
            Cancelled: a second signal has cut the drain off.
            ConnectionLost: the connection broke during the drain, and running calls with it.
            Unavailable: a worker of a store was broken and has ended, so the client has drained without a signal.
            Unauthorized, PermissionDenied, ProtocolError: the gateway refuses this client for good, as after a revocation;
                or the user of its signed token is no longer logged in.
        """
        self._running_loop()  # This raises an error unless the client was connected in this event loop.
        with signals.caught(), signals.listening() as (first_signal, second_signal):
            if not signals.are_caught():
                _log.info("signals.not_caught reason=run_until_stopped was called outside the main thread")
            if self._state.name != "closed":
                await self._wait_for_stop(first_signal)
            try:
                if self._state.name != "closed":
                    await self._drain_until_signal(second_signal, timeout_s)
            finally:
                await self.close()
                self._raise_refusal()
        if self._worker_error is not None:
            raise self._worker_error

    async def _wait_for_stop(self, signal: asyncio.Future[None]) -> None:
        """Wait until the signal arrives, a worker of a store breaks, or the client closes."""

        async def wait_for_broken_worker() -> None:
            await self._has_broken_worker.wait()

        # Closing the client cancels this task, which also ends the wait.
        watcher = self.spawn(wait_for_broken_worker(), name="majula until stopped")
        try:
            await asyncio.wait([watcher, signal], return_when=asyncio.FIRST_COMPLETED)
        finally:
            watcher.cancel()

    def _note_broken_worker(self, error: MajulaError) -> None:
        if self._worker_error is None:
            self._worker_error = error
        self._has_broken_worker.set()

    async def _drain_until_signal(self, signal: asyncio.Future[None], timeout_s: float) -> None:
        drain_task = asyncio.create_task(self.drain(timeout_s=timeout_s), name="majula drain")
        try:
            await asyncio.wait([drain_task, signal], return_when=asyncio.FIRST_COMPLETED)
        finally:
            drain_task.cancel()
            await asyncio.wait([drain_task])
        if drain_task.cancelled():
            raise Cancelled("a second signal has cut off the drain")
        drain_task.result()  # This raises the error of a drain that has failed.

    def _raise_refusal(self) -> None:
        """If the gateway has closed this client with an error, raise that error."""
        if self._state.code not in ("", ConnectionLost.code):
            raise from_code(self._state.code, self._state.reason)

    async def _drain_incoming(self, timeout_s: float) -> None:
        """Finish the running handlers first, and then the subscriptions and functions that they may have needed."""
        counts, _, _ = await asyncio.gather(self._count_enqueued(), self._finish_handlers(timeout_s), self._flows.finish())
        # Messages that came after the drain began were accepted only for the sake of the handlers.
        for subscription, count in counts.items():
            subscription.forget_after(count)

        # Busy callbacks finish first, because they may need a message that an idle one receives.
        busy = [subscription for subscription in self._interests if subscription.unhandled]
        await asyncio.gather(*(subscription.drain(timeout_s=timeout_s) for subscription in busy))
        remaining = [subscription for subscription in self._interests if subscription.has_callback]
        await asyncio.gather(*(subscription.drain(timeout_s=timeout_s) for subscription in remaining))

        self._provider.retired = {}
        await self._provider.finish()
        await asyncio.gather(*(self._stop_iterator(subscription) for subscription in self._interests))

    async def _drain_outgoing(self) -> None:
        """Wait until results and publications are written, and private messages are acknowledged or given up."""
        while self._answers:
            await self._answers.wait_for_move()
            await self._provider.finish()  # Calls that waited behind the results may have begun.
        while self._outbox.waiting_messages:
            await self._writer.wait_for_room()
        await self._flows.settle()

    async def _finish_running(self, timeout_s: float) -> None:
        """Let only the running handlers and callbacks finish. The synchronous client calls this when its program ends."""
        callback_tasks = []
        for subscription in self._interests:
            if subscription.unhandled and not subscription.serves_handler:
                task = subscription.end()  # The callback still finishes its current message.
                if task is not None:
                    callback_tasks.append(task)
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await asyncio.gather(self._finish_handlers(timeout_s), wait_for_tasks(callback_tasks))
                await wait_for_tasks(self._end_callbacks())

    async def _finish_handlers(self, timeout_s: float) -> None:
        """Take no new work, and wait for the running functions, streams, jobs and callbacks of queue groups."""
        provider = self._provider
        # The handlers keep this client's other subscriptions, and can still call its functions through these copies.
        provider.retired |= {name: replace(function) for name, function in provider.functions.items()}

        drains = []
        for subscription in self._interests:
            if not subscription.queue or subscription.serves_handler:
                continue
            if subscription.has_callback:
                drains.append(subscription.drain(timeout_s=timeout_s))
            else:
                drains.append(self._stop_iterator(subscription))
        drains += [self.drain_function(name, timeout_s=timeout_s) for name in list(provider.functions)]
        drains += [consumer.drain(timeout_s=timeout_s) for consumer in list(self._consumers)]
        drains += [provider.finish(function) for function in provider.running_functions()]
        await asyncio.gather(*drains)

    async def _count_enqueued(self) -> dict[Subscription, int]:
        """Count for each callback the messages that were published before this call. Count none if no handler can be running."""
        kept = [subscription for subscription in self._interests if subscription.has_callback and not subscription.queue]
        has_queue_groups = any(subscription.queue for subscription in self._interests)
        may_run_handlers = self._provider.running or self._consumers or has_queue_groups
        if not kept or not may_run_handlers:
            return {}
        with suppress(ConnectionLost, DeadlineExceeded):
            await self._ping()  # Messages in flight arrive before the gateway's answer.
        return {subscription: subscription.enqueued for subscription in kept}

    async def _stop_iterator(self, subscription: Subscription) -> None:
        """Wait until no further message can arrive. The program's loop over the subscription ends only with the client."""
        subscription.is_draining = True
        self._stopped_iterators.append(subscription)
        await self.stop_messages(subscription)

    # --- tunnels and elections

    @asynccontextmanager
    async def tunnel(
        self,
        to: str,
        target: str | int,
        *,
        listen: str | int = "",
        node: str = "",
        name: str = "",
        protocol: Literal["tcp", "udp"] = "tcp",
    ) -> AsyncIterator[str]:
        """Open a port that reaches a service behind another node, until the `async with` block ends.

        The port also closes 30 s after this client has lost its node.

        Args:
            to: The node that connects to the service. Its `tunnel.expose` must allow it.
            target: The address of the service as that node sees it, or a port of its 127.0.0.1.
            listen: A port of 127.0.0.1, by default a free one.
            node: The node that listens, by default this client's.
            name: The name of the tunnel in `tunnels`, by default made from the port.
            protocol: The protocol of the service.
        Returns:
            The address at which it listens, as `host:port`.
        Raises:
            PermissionDenied: the token lacks the scope `tunnel:` with the name of the node `to`.
            Conflict: the port is in use.
        """
        request = TunnelOpenRequest(to=to, target=str(target), listen=str(listen), for_s=LEASE_S, name=name, protocol=protocol)
        async with self._tunnels.open(request, node) as address:
            yield address

    @cached_property
    def _tunnels(self) -> TunnelLeases:
        return TunnelLeases(ask=self.ask, spawn=self.spawn)

    @asynccontextmanager
    async def election(
        self,
        group: str,
        *,
        candidate: str = "",
        base_overtime_ms: int = OVERTIME_MS,
        backed_by: str = "",
        wait_s: float | None = None,
    ) -> AsyncIterator[Duty]:
        """Join an election group, and stand by until this program is on duty. The end of the block leaves the group.

        The block is not interrupted when the duty is lost: use `lost` or `is_valid` of the duty. Standing by survives lost
        connections; a duty ends with its connection.

        Args:
            group: The name of the group.
            candidate: The name of this program in it, by default the client id.
            base_overtime_ms: The silence after which a candidate is removed, 100 ms to an hour. The whole group uses one value.
            backed_by: A Raft group that decides, so that two duties never overlap. Without it, a partition can put two on duty.
            wait_s: The maximum number of seconds to stand by. With 0 it only tries, and with None it waits forever.
        Raises:
            DeadlineExceeded: another candidate is on duty after `wait_s`; `holder` in the detail names it.
            Unavailable: after `wait_s`, the node or the Raft group cannot tell.
            Conflict: the candidate has joined already, or the others have another `base_overtime_ms` or `backed_by`.
            PermissionDenied: the token lacks the scope `elect:` with the name of the group, or `raft:` with `backed_by`.
            ConnectionLost: the client is closed.
        """
        self._running_loop()  # This raises an error unless the client was connected in this event loop.
        group = check_name(group, what="group")
        if not candidate:
            candidate = self.client_id
        request = ElectionJoinRequest(group=group, candidate=candidate, base_overtime_ms=base_overtime_ms, backed_by=backed_by)
        is_backed = bool(backed_by)
        new_heartbeat = SharedHeartbeat(self.ask, base_overtime_ms, is_backed=is_backed)
        heartbeat = self._heartbeats.setdefault((base_overtime_ms, is_backed), new_heartbeat)
        member = Candidate(request, ask=self.ask, until_connected=self._until_connected, shared=heartbeat, joins=self._joins)
        async with member.on_duty(wait_s) as duty:
            yield duty

    @cached_property
    def _joins(self) -> asyncio.Semaphore:
        return asyncio.Semaphore(JOINS_AT_ONCE)

    @cached_property
    def _heartbeats(self) -> WeakValueDictionary[tuple[int, bool], SharedHeartbeat]:
        """The heartbeats of this client's duties, by their timeout and by whether a Raft group backs them."""
        return WeakValueDictionary()

    # --- Raft groups and stores

    def raft(self, group: str) -> RaftGroup:
        """Return a handle for the keys and values of a Raft group. `raft_groups` lists the groups.

        Args:
            group: The name of the group, as the configuration of its nodes has it.
        """
        check_name(group, what="group")
        return RaftGroup(group, self._ask_again, self.election)

    def store(self, name: str) -> Store:
        """Return a handle for a store of messages at any node of the mesh. `stores` lists those of a node.

        Args:
            name: The name of the store, as the configuration of its node has it.
        """
        return Store(name, self, self._consumers, self._middleware, self._note_broken_worker)

    async def create_store(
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
        store = self.store(name)
        settings = {
            "kind": kind,
            "engine": engine,
            "max_bytes": max_bytes,
            "max_age_s": max_age_s,
            "ack_s": ack_s,
            "attempts": attempts,
            "replicas": replicas,
            "capture": capture,
            "forward": forward or None,
            "local": local,
            "schedules": list(schedules) or None,  # An older node does not know this key.
        }
        own_node = self.node_id
        await store_operations.create(
            self,
            store,
            settings,
            node=node or own_node,
            own_node=own_node,
            timeout_s=timeout_s,
            update_schedules=update_schedules,
        )
        return store

    async def retry_dead_letters(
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
        ask = partial(self.ask, node=node, timeout_s=timeout_s)
        return await store_operations.retry(ask, name, sequences)

    async def backup_store(
        self, name: str, file: str | os.PathLike[str], *, node: str = "", timeout_s: float = STEP_S
    ) -> StoreBackup:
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
        ask = partial(self.ask, node=node, timeout_s=timeout_s)
        return await store_operations.backup(ask, name, os.fspath(file))

    # --- the session

    async def renew(self, *, timeout_s: float = RENEW_S) -> None:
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
        self._running_loop()  # This raises an error unless the client was connected in this event loop.
        self._check_not_closed()
        if self._renewal is None or not self._token.is_renewable:
            raise InvalidRequest("the token of this client cannot change: give `connect` a function or `file:PATH` as its token")
        await self._renewal.renew(check_timeout(timeout_s))

    @cached_property
    def _renewal(self) -> Renewal | None:
        if isinstance(self._token, ChangingToken):
            return Renewal(self._token, self.ask, self._step, self._random)
        return None

    def _resume(self, welcome: Welcome) -> None:
        """Start to renew the token whenever a session begins. `Session` cancels the task when that session ends."""
        if self._renewal is not None and self._token.is_renewable:
            self._renewing = self.spawn(self._renewal.run(), name="majula renewal")
        super()._resume(welcome)

    def _end_session(self, error: MajulaError) -> None:
        super()._end_session(error)
        if self._renewal is not None and self._core.phase is Phase.CLOSED:
            self._renewal.close(error)

    @property
    def state(self) -> State:
        """The last state that was reported to `on_state`, except `slow`."""
        return self._state

    @property
    def client_id(self) -> str:
        """The client id. Other clients use it as the receiver of messages, and as `provider` of calls."""
        return self._core.welcome.client_id if self._core.welcome else ""

    @property
    def node_id(self) -> str:
        """The node that this client is attached to."""
        return self._core.welcome.node_id if self._core.welcome else ""

    @property
    def gateway(self) -> str:
        """The name of the gateway that serves this client."""
        return self._core.welcome.gateway if self._core.welcome else ""

    def statistics(self) -> Statistics:
        """Return a snapshot of this client's counters."""
        self.direct.end_loan()
        core = self._core
        return Statistics(
            phase=core.phase.value,
            connections=self._dialer.connections,
            reconnects=max(0, self._dialer.connections - 1),
            rtt_ms=round(self._rtt_s * 1e3, 3),
            published_messages=self._outbox.published + self._acknowledged,
            received_messages=self._received_messages,
            sent_bytes=self._writer.sent_bytes,
            received_bytes=self._received_bytes,
            waiting_bytes=self._outbox.waiting_bytes,
            slow_notices=self._reports.slow_notices,
            dropped_messages=self._reports.dropped,
            refused=self._reports.refused,
            wishes=core.desired,
            requests=core.requests,
            open_calls=self._caller.sent + self._caller.waiting,
            running_calls=self._provider.running,
            served_calls=self._provider.served,
            failed_calls=self._provider.failed,
            **self._flows.statistics(),
        )


def connect(
    address: str | Sequence[str] | None = None,
    *,
    client_id: str = "",
    token: str | TokenCallback | None = None,
    trust: Trust | None = None,
    on_state: StateCallback | None = None,
    encoding: Literal["msgpack", "json"] = "msgpack",
    timeout_s: float = CONNECT_S,
    buffer_bytes: int = BUFFER_BYTES,
    concurrency: int = 1_024,
    codec: Codec = "msgpack",
    wait: bool = True,
    agent: str = "",
    middleware: Sequence[Middleware] = (),
) -> Client:
    """Create a client of a node. Use `async with majula.connect() as client`, or await it and call `close()` at the end.

    Args:
        address: `unix:/path`, `majula://host:port`, `ws://host:port` or `http://host:port`. For TLS, use `majulas:`, `wss:` or
            `https:`. Several addresses are tried in turn. The default is MAJULA_ADDRESS, else the running node of `majula up` or
            `join`, else the only node that this user runs on this machine.
        client_id: An id of 1-128 bytes that is unique on the node. By default, the gateway makes one that the token allows.
        token: A bearer token, `env:NAME` or `file:PATH` to read it from there, or a function that returns it. The default is
            MAJULA_TOKEN, if set. A file or function is asked for each connection, and before the token expires; the connection
            then stays. A plain function runs in a thread, an async one in the client's event loop. A client with a signed token
            closes when the function names another user, or raises Unauthorized.
        trust: The way to verify the gateway. The default trusts the system's authorities for TLS, and this user and root on a
            Unix socket.
        on_state: A function that is called with each `State`: connecting, connected, disconnected, slow, closed. It must not
            block. Without it, lost messages are logged as warnings, and so is a lost connection of a client with subscriptions.
        encoding: The encoding of WebSocket messages: `msgpack` (binary, several messages a frame) or `json`.
        timeout_s: The seconds for the first connection. Later, a lost connection is restored for as long as the client lives.
        buffer_bytes: The limit for data that waits to be written, also while there is no connection.
        concurrency: The maximum number of calls of async functions that run here at one time. More are refused with `overloaded`.
        codec: The encoding of payloads other than bytes: `msgpack`, or `json` for receivers that know nothing else. Received
            payloads are decoded in either case.
        wait: Wait for a node that does not listen yet, up to `timeout_s`. If false, raise ConnectionLost at once.
        agent: The name and version of this program, for `majula clients` and presence, by default those of this library.
        middleware: Functions that take a `Step` and return a context manager, which is put around each call, handler and message.
            The first is the outermost. They must not block. Guide: docs/guides/middleware.md.
    Raises:
        NoSuchNode, Conflict: no address was given, and this user runs no node here, or more than one.
        InvalidRequest: the address or the token is malformed, or the token would travel in clear text to another machine.
        ConnectionLost: no connection was made in `timeout_s`. This error and the next ones come when the client is awaited or
            entered.
        InvalidRequest: the token's file cannot be read, or holds no token.
        Conflict: another session has this `client_id`.
        LimitReached: the user of a signed token has too many connections.
        Unauthorized, PermissionDenied: the gateway does not accept the token, or is not trusted.
    """
    addresses = resolve_addresses(address)
    if client_id:
        check_name(client_id, what="client")
    if not (agent.isascii() and agent.isprintable() and len(agent) <= 128):
        raise InvalidRequest("agent has at most 128 printable characters of ASCII")
    if on_state is not None and is_async(on_state):
        raise InvalidRequest("on_state must be a plain function, not an async one")
    if not trust:
        trust = Trust()
    trust.digest()  # This raises InvalidRequest if the pin is malformed.
    secret = token_source(token, os.environ)
    for candidate in addresses:
        check_plaintext(candidate, secret, trust, os.environ)
    return Client(
        addresses,
        client_id=client_id,
        token=secret,
        trust=trust,
        on_state=on_state,
        encoding=encoding,
        timeout_s=timeout_s,
        buffer_bytes=buffer_bytes,
        concurrency=concurrency,
        codec=codec,
        wait=wait,
        agent=agent,
        middleware=middleware,
    )
