"""The actor of one store: a client of its own node that offers the store's four functions, and reports their state."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Mapping
from contextlib import nullcontext, suppress
from math import inf
from pathlib import Path
from typing import Any, Final

import msgspec
from thespian.actors import ActorAddress

from majula import findings, roles
from majula.actors.io.nats import NatsConnection
from majula.actors.io.own_client import connect_own
from majula.actors.io.waiting import until_set
from majula.actors.store.capture import Capture
from majula.actors.store.fetches import Fetches
from majula.actors.store.forward import Forwarder, Target
from majula.actors.store.forward_targets import MeshTarget, StreamTarget
from majula.actors.store.functions import StoreFunctions
from majula.actors.store.handover import Handover
from majula.actors.store.jetstream import JetStreamEngine
from majula.actors.store.listener import Listener
from majula.actors.store.other_engine import OtherEngine
from majula.actors.store.retry import Retry
from majula.actors.store.scheduler import Scheduler
from majula.actors.store.sqlite import SqliteEngine
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.serving import Bound, serves
from majula.api.sdk.client import Client
from majula.api.sdk.incoming import current_call
from majula.api.sdk.provider import Refusal
from majula.api.sdk.state import State
from majula.errors import Conflict, Draining, InvalidRequest, MajulaError, Unavailable
from majula.findings import Finding
from majula.inventory import store_entry
from majula.messages.base import Address, Message, Role
from majula.messages.config import CountWaiting
from majula.messages.operations import Caller
from majula.messages.store import CATCH_UP_S, AwaitCapture, CaptureAwaited, DescribeStore, StoreDescribed
from majula.operations import Operation
from majula.store import offers
from majula.store import operations as declared
from majula.store.engine import Contents, Delivery, Engine, Record
from majula.store.log_pages import ScanAnswer
from majula.store.operations import AcceptLossAnswer, AcceptLossRequest, FetchRequest, NewMessage, StoreLine, Verb
from majula.store.records import record_bytes
from majula.store.settings import StoreRoleSettings
from majula.store.worker_ids import identify
from majula.wire.headers import JSON, RAW
from majula.wire.mistakes import explain_error
from majula.wire.values import Encoded

_LOOK_S: Final = 1.0
_READY_S: Final = 1.0  # a start waits so long for the gateway, so that a node that is ready usually has its stores
_LISTEN_S: Final = 3.0  # and so long for its capture, so that the answer to a change that adds one comes after it has begun
_LAST_CAPTURES_S: Final = 2.0  # of the 5 s in which the role must stop
_CALLS: Final = 8_192  # under way, waiting fetches included
_DESCRIBE_S: Final = 4.0
_LAST_FETCHES_S: Final = 1.0
_BURY_S: Final = 2.0
_ANSWER_S: Final = 0.25  # a fetch stops waiting so long before its caller does: a message would be taken for nobody
_LOSS_EVENT_S: Final = 10.0
_REVIVE_S: Final = 15.0
_REPAIRS: Final = Bound(8, "too many retries, purges and backups of this store are under way")
_DELETIONS: Final = Bound(1_024, "too many deletions of messages of this store are under way")
_SERIES: Final = 20  # consumers with metrics of their own


class StoreActor(MajulaActor):
    """Role `store:NAME`. A change of its settings restarts it.

    A store that captures would miss publications meanwhile. So it keeps its capture, and only closes and opens all else.
    """

    config_type = StoreRoleSettings
    ends_its_host = True

    async def on_start(self, config: StoreRoleSettings) -> None:
        self._has_engine = asyncio.Event()
        self._changing = asyncio.Lock()
        self._change: asyncio.Task[None] | None = None
        self._capture = Capture(self._store_captured, record_bytes=record_bytes(config.store.name, config.message_bytes))
        self.spawn(self._capture.write(), name="store.capture")
        self._listener: Listener | None = None
        self._has_last_publication = False
        await self._open(config)
        if config.store.capture:
            self._listener = Listener(self, config, self._capture)
            await until_set(self._listener.is_ready, _LISTEN_S)

    async def _open(self, config: StoreRoleSettings) -> None:
        """Start everything but the capture."""
        self._tasks: list[asyncio.Task[None]] = []
        self._config = config
        self._store = config.store
        self._client: Client | None = None
        self._contents = Contents()
        self._conflict = self._unmeasured = self._reported = ""
        self._not_offered = "it is not offered yet"
        self._is_connected = False
        self._has_damaged_copy = False
        self._retrying = asyncio.Lock()
        self._is_stopping = asyncio.Event()
        self._started_at = self.loop.time()
        self._unread_reported = 0
        self._unread_reported_at = -inf
        self._forwarder: Forwarder | None = None
        self._scheduler: Scheduler | None = None
        self._handover = Handover(self.node_id, config.own_stores)
        self._engine = self._start_engine()
        self._other_engine = OtherEngine(Path(config.data_dir, "stores"), self._store, self._engine)
        self._spawn(self._other_engine.look(), name="store.other_engine")
        self._functions = StoreFunctions(self._store, self._engine, message_bytes=config.message_bytes, bury=self._bury)
        self._fetches = Fetches(self._functions)
        self._capture.record_bytes = self._functions.record_bytes
        self._has_engine.set()
        if self._store.schedules:
            await self._start_scheduler()
        self._watching = self._spawn(self._watch(), name="store.watch")
        self._offering = self._spawn(self._offer(), name="store.offer")
        await asyncio.wait([self._offering], timeout=_READY_S)

    def _spawn(self, coroutine: Coroutine[Any, Any, None], *, name: str) -> asyncio.Task[None]:
        """Run a task that ends with the present settings."""
        task = self.spawn(coroutine, name=name)
        self._tasks.append(task)
        return task

    def _start_engine(self) -> Engine:
        folder = Path(self._config.data_dir, "stores")
        if self._store.engine == "nats":
            return JetStreamEngine(self._store, self._connect_nats(), folder / f"{self._store.name}.stream.json")
        entry = store_entry(Path(self._config.data_dir), self._store.name)
        forwards_in_mesh = bool(self._store.forward) and self._config.nats is None
        engine = SqliteEngine(folder / f"{self._store.name}.sqlite3", self._store, entry, spares_disk=forwards_in_mesh)
        self._spawn(engine.run(), name="store.sqlite")
        if self._store.forward:
            self._forwarder = Forwarder(self._store, engine, self._target(), self._bury_forwarded)
            self._spawn(self._forwarder.run(), name="store.forward")
        return engine

    async def _start_scheduler(self) -> None:
        assert isinstance(self._engine, SqliteEngine)
        queue = f"{self._config.nats.site}/{self._store.name}" if self._config.nats else ""
        self._scheduler = Scheduler(self._engine, node=self.node_id, record_bytes=self._functions.record_bytes, queue=queue)
        await self._scheduler.load(self._store.schedules)
        self._spawn(self._scheduler.run(), name="store.schedules")

    def _target(self) -> Target:
        if self._config.nats is not None:
            return StreamTarget(self._store.forward, self._connect_nats())
        return MeshTarget(self._store.forward, self._handover, has_links=self._config.has_links)

    def _connect_nats(self) -> NatsConnection:
        assert self._config.nats is not None
        connection = NatsConnection(self._config.nats, name=f"{self.node_id} {self.role}")
        self._spawn(connection.run(), name="store.nats")
        return connection

    def on_settings(self, config: StoreRoleSettings) -> None:
        # After any other change, the supervisor restarts this actor.
        if self._listener is not None and config.fixed_part() == self._config.fixed_part():
            self._change = self.spawn(self._reopen(config, self._listener), name="store.reopen")

    def settings_in_force(self) -> Awaitable[None] | None:
        return self._change

    async def _reopen(self, config: StoreRoleSettings, listener: Listener) -> None:
        async with self._changing:
            if config == self._config:
                return  # `config` repeats the settings to each role that starts
            listener.config = config
            await self._close()
            await self._open(config)
        await listener.update()

    def on_role(self, role: Role, address: Address | None, incarnation: int) -> None:
        if self._listener is not None and roles.is_gateway(role):
            self._listener.on_gateway(role, is_running=address is not None)

    async def _store_captured(self, batch: list[Record]) -> object:
        await self._has_engine.wait()
        return await self._functions.store(batch)

    async def on_quiesce(self, deadline: float) -> None:
        """Finish the open fetches.

        The answers of the last fetches must pass the gateway before that drains. A stuck engine does not hold up the stop.
        """
        self._is_stopping.set()
        if self._listener is not None:
            self._listener.is_stopping = True
        with suppress(MajulaError, TimeoutError):
            async with asyncio.timeout(_LAST_FETCHES_S):
                await self._fetches.finish()
                if self._client is not None:
                    await self._client.flush()

    async def on_drain(self, deadline: float) -> None:
        # The gateways have drained, so they confirm no further publication.
        if self._listener is not None:
            self._has_last_publication = await self._listener.finish()
        if not self._engine.problem:
            await self._capture.flush()

    async def on_stop(self) -> None:
        if self._listener is not None:
            # No drain comes before a restart of this role alone. And a drain may have run out of time, or have found no engine.
            with suppress(TimeoutError):
                async with asyncio.timeout(_LAST_CAPTURES_S):
                    await self._listener.finish()
                    await self._capture.flush()
                    if self._has_last_publication:
                        await self._listener.note_complete()
            await self._listener.close()
        async with self._changing:
            await self._close()

    async def _close(self) -> None:
        """End what `_open` has started."""
        self._is_stopping.set()
        self._watching.cancel()  # it would report the closed client as a problem
        self._offering.cancel()
        if self._client is not None:
            await self._client.close()
        self._has_engine.clear()
        await self._other_engine.leave()
        await self._engine.close()
        for task in self._tasks:
            task.cancel()

    # --- the functions

    async def _offer(self) -> None:
        client = self._client = await connect_own(self, self._config.socket, on_state=self._on_state, concurrency=_CALLS)
        self._handover.connected(client)
        handlers: dict[Verb, Callable[[Encoded], Awaitable[object]]] = {
            "append": self._handler(declared.AppendRequest, self._append),
            "fetch": self._handler(FetchRequest, self._fetch),
            "settle": self._handler(declared.SettleRequest, self._functions.settle),
            "forget": self._handler(declared.ForgetRequest, self._functions.forget),
        }
        while self._not_offered:
            try:
                await self._look_for_others()
                for verb, handler in handlers.items():
                    name = declared.function_of(self._store.name, verb)
                    await client.register(name, handler, note=offers.note_of(self._store))
                self._not_offered = ""
            except MajulaError as error:
                self._not_offered = f"it cannot be offered: {error.message}"
                await asyncio.sleep(_LOOK_S)

    def _on_state(self, state: State) -> None:
        if state.name != "slow":
            self._is_connected = state.name == "connected"

    def _handler(self, kind: type[Any], function: Callable[[Any], Awaitable[object]]) -> Callable[[Encoded], Awaitable[object]]:
        from_json = msgspec.json.Decoder(kind).decode
        from_msgpack = msgspec.msgpack.Decoder(kind).decode

        def decode(arguments: Encoded) -> object:
            if arguments.encoding == RAW:
                raise InvalidRequest("the argument is a map, not bytes")
            try:
                if arguments.encoding == JSON:
                    return from_json(arguments.data)
                return from_msgpack(arguments.data)
            except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
                reason = explain_error(error, arguments.data, kind, is_json=arguments.encoding == JSON)
                raise InvalidRequest(f"{current_call().function}: {reason}") from None

        async def handle(arguments: Encoded) -> object:
            try:
                if self._conflict:
                    raise Conflict(self._conflict)
                return await function(decode(arguments))
            except MajulaError as error:
                raise Refusal(error) from None

        return handle

    async def _append(self, request: declared.AppendRequest) -> object:
        return await self._functions.append(request, self._handover.source_of(current_call()))

    async def _fetch(self, request: FetchRequest) -> object:
        call = current_call()
        request = msgspec.structs.replace(request, wait_s=min(request.wait_s, max(0.0, call.remaining_s - _ANSWER_S)))
        if request.scan is not None:
            return await self._scan(request.scan, request.wait_s)
        worker = identify(request.worker, call.source, call.source_node, call.headers.get(declared.ADDRESS_HEADER, ""))
        return await self._fetches.fetch(request, call.headers.get(declared.FETCH_HEADER, ""), worker)

    async def _scan(self, scan: declared.Scan, wait_s: float) -> ScanAnswer:
        name = self._store.name
        if self._store.kind != "log":
            raise InvalidRequest(f"the store {name} is a queue, which deletes what is done: only a log can be followed")
        if not isinstance(self._engine, SqliteEngine):
            raise InvalidRequest(f"the log {name} is on JetStream: only a log on SQLite can be followed; use `consume`")
        if self._is_stopping.is_set():
            raise Draining(f"the store {name} is stopping")
        return await self._engine.scan(scan, message_bytes=self._config.message_bytes, wait_s=wait_s, stop=self._is_stopping)

    async def _bury(self, message: NewMessage) -> None:
        await self._handover.append(self._store.name + declared.DEAD, [message], _BURY_S)

    async def _bury_forwarded(self, consumer: str, delivery: Delivery) -> None:
        await self._functions.bury(consumer, delivery)

    # --- its state

    async def _look_for_others(self) -> None:
        if self._config.has_links and not self._store.local and self._client is not None:
            found = await self._client.services(function=declared.function_of(self._store.name, "append"))
            self._conflict = offers.conflict(self._store, self.node_id, found)

    async def _measure(self, *, is_routine: bool = False) -> None:
        engine = self._engine
        measure = engine.recent_contents if is_routine and isinstance(engine, JetStreamEngine) else engine.contents
        try:
            self._contents = await measure()
            self._unmeasured = ""
        except MajulaError as error:
            self._unmeasured = error.message
            self._functions.health.not_measured()
        else:
            self._functions.health.measured(self._contents, self.loop.time())
            if not any(consumer.unsettled for consumer in self._contents.consumers):
                self._functions.problem = ""  # the dead letters have expired, or their consumer is forgotten

    async def _watch(self) -> None:
        await self._measure(is_routine=True)
        while True:
            await asyncio.sleep(_LOOK_S)
            if self._is_connected:
                with suppress(MajulaError):  # a lost gateway is a problem of its own, and the last answer holds
                    await self._look_for_others()
            await self._measure(is_routine=True)
            self._report_unread()
            problem = self._problem()
            if problem and problem != self._reported:
                self.event("store.problem", store=self._store.name, reason=problem)
            elif self._reported and not problem:
                self.event("store.recovered", store=self._store.name)
            self._reported = problem

    def _report_unread(self) -> None:
        total = self._contents.unread_deleted
        now = self.loop.time()
        is_new = total != self._unread_reported and self._functions.health.last_loss_at > self._started_at
        if is_new and now >= self._unread_reported_at + _LOSS_EVENT_S:
            self._unread_reported = total
            self._unread_reported_at = now
            self.event("store.lost_unread", store=self._store.name, messages=total)

    @serves(declared.ACCEPT_LOSS, bound=Bound(4, "the store is already dealing with its loss"))
    async def accept_loss(self, request: AcceptLossRequest, caller: Caller) -> AcceptLossAnswer:
        loss = await self._engine.accept_loss() or await self._other_engine.accept()
        self._has_damaged_copy = False
        if loss:
            self.event("store.loss_accepted", store=self._store.name, loss=loss)
            await self._measure()
        return AcceptLossAnswer(loss)

    @serves(declared.RETRY, bound=_REPAIRS)
    async def retry(self, request: declared.RetryRequest, caller: Caller) -> declared.RetryAnswer:
        client = self._client
        function = declared.function_of(request.name, "append")
        providers = await client.services(function=function) if client is not None else []
        if client is None or not providers:
            raise Unavailable(f"no node offers the store {request.name} just now: see `majula store list`", retry_after_s=1.0)

        async def append(messages: list[NewMessage]) -> None:
            await self._handover.append(request.name, messages, _REVIVE_S)

        retry = Retry(self._engine, append, is_log=offers.is_log(providers[0]), message_bytes=self._config.message_bytes)
        try:
            async with self._retrying:  # else both would count the same letters
                return await retry.run(request)
        finally:
            self._audit(declared.RETRY, caller, name=request.name, moved=retry.moved)

    @serves(declared.PURGE, bound=_REPAIRS)
    async def purge(self, request: declared.PurgeRequest, caller: Caller) -> declared.PurgeAnswer:
        if request.dry_run:
            return declared.PurgeAnswer((await self._engine.contents()).messages)
        messages = await self._engine.purge()
        self._audit(declared.PURGE, caller, name=request.name, messages=messages)
        return declared.PurgeAnswer(messages)

    @serves(declared.DELETE, bound=_DELETIONS)
    async def delete(self, request: declared.DeleteRequest, caller: Caller) -> declared.DeleteAnswer:
        if self._store.kind == "log":
            raise InvalidRequest(f"the store {request.name} is a log: on SQLite, `majula store erase` removes its messages")
        # A retry that has read a letter would move it back after its deletion.
        async with self._retrying if request.name.endswith(declared.DEAD) else nullcontext():
            answer = await self._functions.delete_job(request.sequence, request.id)
        if answer.deleted:
            self._audit(declared.DELETE, caller, name=request.name, sequence=request.sequence)
        return answer

    @serves(declared.ERASE, bound=_DELETIONS)
    async def erase(self, request: declared.EraseRequest, caller: Caller) -> declared.EraseAnswer:
        request.check()
        if self._store.kind != "log":
            raise InvalidRequest(f"the store {request.name} is a queue: `majula store delete` removes one of its jobs")
        if not isinstance(self._engine, SqliteEngine):
            raise InvalidRequest(f"the log {request.name} is on JetStream, so only `nats stream rmm` erases its messages")
        self._functions.expect_erasure()
        messages = 0
        try:
            async with self._retrying if request.name.endswith(declared.DEAD) else nullcontext():  # as in `delete`
                async for count in self._engine.erase(request):
                    messages += count
        finally:  # The steps before a failure have erased their messages.
            if messages and not request.dry_run:
                what = {"sequence": request.sequence} if request.topic is None else {"topic": request.topic}
                self._audit(declared.ERASE, caller, name=request.name, **what, messages=messages)
        if not request.dry_run:
            await self._engine.wipe()  # also without messages, because an earlier request may have ended before this step
        return declared.EraseAnswer(messages)

    @serves(declared.BACKUP, bound=_REPAIRS)
    async def backup(self, request: declared.BackupRequest, caller: Caller) -> declared.BackupAnswer:
        if request.damaged:
            self._has_damaged_copy = True
            return declared.BackupAnswer(request.copy, b"", 0, 0)
        answer = await self._engine.backup(request.copy, request.position)
        if not request.copy:
            self._audit(declared.BACKUP, caller, name=request.name, messages=answer.messages)
        return answer

    def _audit(self, operation: Operation, caller: Caller, **detail: object) -> None:
        self.audit(caller.who, operation.name, {**detail, "by": caller.client_id})

    def findings(self) -> Iterator[Finding]:
        yield from self._faults()
        yield from self._functions.health.limits(self.loop.time())
        if self._scheduler is not None:
            yield from self._scheduler.findings()
        yield from self._functions.health.dead_letters()
        if warning := self._capture.warning:
            yield findings.CAPTURE_GAP(warning)

    def _faults(self) -> Iterator[Finding]:
        """Where the store does not work as configured."""
        if loss := self._engine.loss:
            repair = "stop the node and put a backup in its place, or " if self._store.engine == "sqlite" else ""
            yield findings.STORE_LOSS(f"{loss}: {repair}acknowledge that by `{declared.accept_command(self._store.name)}`")
        if hidden := self._other_engine.problem:
            yield findings.MESSAGES_HIDDEN(hidden)
        if self._has_damaged_copy:
            command = declared.accept_command(self._store.name)
            text = f"a backup has found its file damaged: `{command}` checks it, and keeps all that is readable"
            yield findings.STORE_LOSS(text, subject="backup")
        if self._conflict:
            yield findings.STORE_CONFLICT(self._conflict)
        problem = self._engine.problem or self._unmeasured
        if problem and not self._functions.health.is_of_requests(problem):
            yield findings.STORE_UNAVAILABLE(problem, subject="engine")
        # A gateway that drains sends this client away, while the store may still write captured publications.
        if (self._not_offered or not self._is_connected) and not self._is_stopping.is_set():
            yield findings.STORE_UNAVAILABLE(self._not_offered or "it is not connected to its gateway", subject="gateway")
        yield from self._functions.health.failures(self.loop.time())
        if self._functions.problem:
            yield findings.DEAD_LETTERS_WAITING(self._functions.problem)
        if self._capture.problem:
            yield findings.CAPTURE_LOSING(self._capture.problem)
        if self._forwarder is not None and self._forwarder.problem:
            yield findings.FORWARD_FAILING(self._forwarder.problem)

    def _problem(self) -> str:
        return findings.joined([finding.text for finding in findings.of_role(self.role, self._faults())])

    def receiveMessage(self, message: Message, sender: ActorAddress) -> None:
        if isinstance(message, DescribeStore):
            self.spawn(self._describe(message.number, sender), name="store.describe")
        elif isinstance(message, CountWaiting):
            self.spawn(self._count_waiting(message.number, sender), name="store.count")
        elif isinstance(message, AwaitCapture):
            self.spawn(self._await_capture(message.number, sender), name="store.await_capture")

    async def _await_capture(self, number: int, sender: ActorAddress) -> None:
        # Publishers would wait in vain for an engine that does not work.
        if self._listener is not None and not self._engine.problem:
            with suppress(MajulaError, TimeoutError):
                async with asyncio.timeout(CATCH_UP_S):
                    await self._listener.catch_up()
        self.send(sender, CaptureAwaited(number))

    async def _count_waiting(self, number: int, sender: ActorAddress) -> None:
        self.send(sender, await self._other_engine.count(number))

    async def _describe(self, number: int, sender: ActorAddress) -> None:
        """Answer a DescribeStore. While the engine fails or hangs, the figures are the last known ones."""
        try:
            async with asyncio.timeout(_DESCRIBE_S):
                if self._scheduler is not None:
                    await self._scheduler.look()
                await self._measure()
        except TimeoutError:
            self._unmeasured = f"its engine has not answered within {_DESCRIBE_S:g} s"
        store = self._store
        figures = msgspec.structs.asdict(self._contents)
        del figures["unread_deleted_ago_s"], figures["work"], figures["held_back"]
        figures |= {"problem": self._problem(), "findings": findings.of_role(self.role, self.findings())}
        if self._scheduler is not None:
            figures["schedules"] = self._scheduler.lines()
        line = StoreLine(store.name, store.kind, store.engine, max_bytes=store.max_bytes, local=store.local, **figures)
        self.send(sender, StoreDescribed(number, msgspec.msgpack.encode(line)))

    def statistics(self) -> Mapping[str, int | float | str]:
        contents = self._contents
        functions = self._functions
        problem = self._problem()
        consumers = sorted(contents.consumers, key=lambda consumer: -consumer.backlog)
        if self._store.kind == "queue":  # its messages wait also while it has no consumer
            backlog = contents.messages
            oldest_s = contents.oldest_s
        else:
            backlog = max((consumer.backlog for consumer in consumers), default=0)
            oldest_s = max((consumer.oldest_s for consumer in consumers), default=0.0)
        return {
            "messages": contents.messages,
            "bytes": contents.bytes,
            "max_bytes": self._store.max_bytes,
            "delayed": contents.delayed,
            "backlog": backlog,
            "oldest_seconds": oldest_s,
            **{f"consumer_backlog|{consumer.name}": consumer.backlog for consumer in consumers[:_SERIES]},
            **{f"consumer_oldest_seconds|{consumer.name}": consumer.oldest_s for consumer in consumers[:_SERIES]},
            "appended_total": functions.appended + (self._scheduler.added if self._scheduler else 0),
            "delivered_total": functions.delivered,
            "redelivered_total": functions.redelivered,
            "dead_letters_total": functions.dead_letters,
            "workers_held_back": len(contents.held_back),
            "captured_total": self._capture.stored,
            "capture_lost_total": self._capture.lost,
            "capture_gaps_total": self._capture.gaps,
            "unread_deleted_total": contents.unread_deleted,
            "is_working": int(not problem),
        }
