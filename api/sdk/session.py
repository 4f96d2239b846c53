"""`Session`: the asyncio side of a client's session. It owns the connection, carries out the effects of `SessionCore`, and
dispatches received frames, which is the hot path."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
import weakref
from collections.abc import Callable, Coroutine, Sequence
from itertools import repeat
from math import inf
from random import Random
from typing import Any, Literal, assert_never

from majula import __version__
from majula.api.sdk import blocking, events, forks
from majula.api.sdk.address import Address
from majula.api.sdk.answers import LIMIT_BYTES, Answers
from majula.api.sdk.callbacks import Tasks, end_program, is_usable, wait_for_tasks
from majula.api.sdk.calls import USUAL_CALLS, Caller, Expectations, check_timeout
from majula.api.sdk.consumer import Consumer, close_consumers
from majula.api.sdk.direct import DirectPublisher
from majula.api.sdk.failover import ProbeRound, Spare
from majula.api.sdk.feeds import Feeds
from majula.api.sdk.flows import Flows
from majula.api.sdk.functions import Function
from majula.api.sdk.interests import Interests, Route
from majula.api.sdk.message import Message
from majula.api.sdk.middleware import Chain, Middleware
from majula.api.sdk.native import NativeConnection
from majula.api.sdk.outbox import BUFFER_BYTES, RUN_BYTES, Outbox
from majula.api.sdk.payloads import Codec, encoder
from majula.api.sdk.provider import Provider
from majula.api.sdk.session_core import WAKE_S, Phase, SessionCore
from majula.api.sdk.state import Reports, State, StateCallback, report_cut_off, report_lost
from majula.api.sdk.subscription import Subscription
from majula.api.sdk.transport import CONNECT_S, TRYING_S, Connection, attempt_error, dial, load, missing, reason_of
from majula.api.sdk.trust import Secret, Trust
from majula.errors import ConnectionLost, InvalidRequest, MajulaError, ProtocolError
from majula.raft.operations import WRITES
from majula.system import clock
from majula.wire import headers as wire
from majula.wire.frames import (
    MESSAGE_PREFIX_BYTES,
    Span,
    decode_header,
    encode_frame,
    encode_request,
    encode_subscribe,
    part_of,
    split_run,
    unpack_length,
)
from majula.wire.signed_tokens import is_signed

_log = logging.getLogger("majula.sdk")

CLOSE_S = 2.0  # for writing all bytes, before `close` aborts the connection
# A gateway with many subscribers reads a burst slowly. `close` waits this long for a burst that is at most this old.
BURST_S = 30.0
_BURST_BYTES = 16_384  # in one write, or from other threads between two writes


class Session:
    """One program's session with a node, over as many connections as it takes. `Client` adds the methods for programs.

    Of the methods here, only `flush` and `close` are for programs. The connection and other parts of the client call the rest.

    Args:
        random: the source for jitter and the numbers of flows.
        The others are those of `connect`.
    """

    def __init__(
        self,
        addresses: tuple[Address, ...],
        *,
        client_id: str = "",
        token: str | Secret = "",
        trust: Trust = Trust(),  # noqa: B008  # it is immutable
        on_state: StateCallback | None = None,
        encoding: Literal["msgpack", "json"] = "msgpack",
        timeout_s: float = CONNECT_S,
        buffer_bytes: int = BUFFER_BYTES,
        concurrency: int = 1_024,
        codec: Codec = "msgpack",
        wait: bool = False,
        agent: str = "",
        middleware: Sequence[Middleware] = (),
        random: Random | None = None,
    ) -> None:
        self._addresses = addresses
        self._address = addresses[0]  # of the present connection
        self._wait = wait
        self._concurrency = concurrency
        self._encoding = encoding
        self._token = Secret(token) if isinstance(token, str) else token
        self._trust = trust
        self._middleware = Chain.of(middleware)
        self._tasks = Tasks()
        self._reports = Reports(on_state, self._tasks)
        self._timeout_s = timeout_s
        self._random = random or Random()  # noqa: S311  # jitter and numbers of flows are no secrets
        agent = agent or f"majula-python/{__version__}"
        self._interests: Interests[Subscription] = Interests()
        self._core = SessionCore(
            client_id=client_id,
            token=self._token,
            agent=agent,
            random=self._random,
            held_topics=self._interests.held_topics,
            may_fail_over=len(addresses) > 1 or addresses[0].kind != "unix",  # a Unix socket leads to one gateway
        )
        self._encode = encoder(codec)
        self._burst_at = -inf
        self._outbox = Outbox(limit_bytes=buffer_bytes, encode=self._encode)
        self.direct = DirectPublisher(self._outbox)  # for the synchronous client, not for programs
        # For a client that is dropped without having been connected. The outbox does not refer to the client before `_connect`.
        self._unconnected = weakref.finalize(self, report_lost, self._outbox, was_connected=False)
        self._caller = Caller(outbox=self._outbox, send=self._send, set_timer=self._set_timer, encode=self._encode)
        self._expectations = Expectations()
        self._stopped_iterators: list[Subscription] = []  # of queue groups that a drain has left; they end with the client
        self._answers = Answers(write=self._write_result, on_idle=self._end_if_drained)
        self._provider = Provider(
            send=self._answers.send, spawn=self.spawn, concurrency=concurrency, encode=self._encode, on_end=self._end_if_drained
        )
        self._answers.find = self._provider.find
        self._answers.begin = self._provider.receive
        self._flows = Flows(random=self._random, spawn=self.spawn, schedule_flush=self._schedule_flush, flush=self._flush)
        self._feeds = Feeds(step=self._step, running_loop=self._running_loop, random=self._random)
        self._held: set[asyncio.Future[Any]] = set()  # the call that holds each stream which this client reads
        self._consumers: set[Consumer] = set()  # the running workers of stores
        self._worker_error: MajulaError | None = None  # why the first broken one has ended
        self._has_broken_worker = asyncio.Event()
        self._room: asyncio.Future[None] | None = None  # publishers wait for it while the outbox is full
        self._loop: asyncio.AbstractEventLoop | None = None
        self._connection: Connection | None = None
        self._last_connection: Connection | None = None  # of a closed client, until `close` waits for its end
        self._dialling: asyncio.Task[None] | None = None
        self._probing: asyncio.Task[None] | None = None
        self._spare: Spare | None = None  # while the core decides whether to use it
        self._renewing: asyncio.Task[None] | None = None  # renews the token of the open session
        self._is_reading = False  # while received frames are handled; frames that they cause are written after the last one
        self._is_open = False  # calls and messages may be written
        self._ready: asyncio.Future[None] | None = None  # `connect` waits for it
        self._state = State("connecting")
        self._reason = ""  # of the last state that had one
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = inf
        self._asleep_s = inf  # by how much `clock.now` was ahead of the loop's clock
        self._connections = 0
        self._pinged = (-1, 0.0)  # number of the last PING, and when it went out
        self._rtt_s = 0.0
        self._acknowledged = 0  # messages published with `ack`, which do not pass the outbox
        self._received_messages = self._sent_bytes = self._received_bytes = 0

    # --- tasks of the client, states for the program

    def spawn(self, coroutine: Coroutine[Any, Any, None], *, name: str) -> asyncio.Task[None]:
        """Start a task that ends with the client."""
        return self._tasks.start(coroutine, name=name)

    def report_slow(self, topic: str, dropped: int) -> None:
        """Report dropped messages. topic: the subscription whose queue was full; empty: the gateway dropped them."""
        self.tell_slow(topic, dropped)

    def tell_slow(self, topic: str, dropped: int) -> None:
        """The earlier name of `report_slow`. Every report passes both, so a subclass may override either."""
        self._reports.slow(topic, dropped)

    def _running_loop(self) -> asyncio.AbstractEventLoop:
        """The event loop of this client. Raises ConnectionLost if there is none, InvalidRequest if another one runs instead."""
        loop = self._loop
        if loop is not None:
            if loop.is_running() or self._core.phase is Phase.CLOSED or is_usable(loop):
                return loop
            report_lost(self._outbox, was_connected=self._core.welcome is not None)
            self.abandon("it belongs to another event loop, which has ended; connect in each asyncio.run")
        self._check_not_closed()
        raise ConnectionLost("the client is not connected: use `async with majula.connect(...)` or await it")

    async def flush(self, *, timeout_s: float = 10.0) -> None:
        """Return when the gateway has read everything that this client has sent so far.

        Raises:
            ConnectionLost: the connection broke, or there is none.
            DeadlineExceeded: it did not answer in time.
        """
        loop = self._running_loop()
        await self._request(lambda ticket: events.SendRequest(wire.Ping(), ticket, loop.time() + check_timeout(timeout_s)))

    async def close(self) -> None:
        """End the session for good: write published messages and results, fail open calls with ConnectionLost, cancel handlers.

        An async callback may finish the message that it works on, for 2 s at most. Workers of stores hand their messages back, as
        at their `stop`. After a burst of publications, it waits up to 30 s until the gateway has read them. The log says what is
        cut off. To finish everything first, use `drain`.
        """
        with contextlib.suppress(ConnectionLost):
            self._running_loop()
        if self._core.phase is Phase.CLOSED and self._loop is None:
            return  # in a forked child, or after the end of the event loop
        try:
            if self._consumers and self._core.phase is not Phase.CLOSED:
                await close_consumers(self._consumers, CLOSE_S)
            await wait_for_tasks(self._end_callbacks(), timeout_s=CLOSE_S)
            if self._answers:
                await self._answers.close(CLOSE_S)
            self._flush()
            await self._finish_burst()
            if self._is_open and self._outbox.waiting_bytes:
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(self._wait_for_room(), CLOSE_S)
        finally:
            connection = self._connection or self._last_connection
            self._start_closing()
            self._last_connection = None
            if connection is not None:
                try:
                    await asyncio.wait_for(connection.wait_closed(), CLOSE_S)
                except TimeoutError:
                    connection.abort()
            await self._tasks.wait(timeout_s=CLOSE_S)

    async def _finish_burst(self) -> None:
        """Wait until the gateway has read a recent burst. Closing the socket earlier could discard its rest."""
        self.direct.end_loan()
        if not self._is_open or self._connection is None or not self._outbox.published:
            return
        if not self._connection.paused and time.monotonic() > self._burst_at + BURST_S:
            return
        try:
            await self.flush(timeout_s=BURST_S)
        except MajulaError as error:
            _log.warning("publish.unconfirmed reason=%s", error.message)

    def _end_callbacks(self) -> list[asyncio.Task[None]]:
        """Call no callback again; returns the tasks of those that finish a message.

        Iterators end only after the handlers: one whose loop has ended would return, as if its work were complete.
        """
        tasks = [one.end() for one in self._interests if one.has_callback]
        return [task for task in (*tasks, self._flows.end()) if task is not None]

    async def _connect(self) -> None:
        if self._loop is not None or self._core.phase is Phase.CLOSED:
            raise InvalidRequest("this client was connected before; make another")
        loop = self._loop = asyncio.get_running_loop()
        self._unconnected.detach()
        forks.register(self, loop)
        blocking.watch(loop)
        self._outbox.attach(schedule_flush=self._schedule_flush, flush=self._flush)
        self._ready = loop.create_future()
        slow: asyncio.TimerHandle | None = None
        try:
            await load(self._addresses)
            slow = loop.call_later(TRYING_S, lambda: _log.warning("connect.trying %s", missing(self._addresses, self._reason)))
            self._step(events.Start())
            async with asyncio.timeout(self._timeout_s):  # `wait_for` loses a cancellation that comes with the result
                await asyncio.shield(self._ready)
        except TimeoutError:
            text = missing(self._addresses, self._reason, f" within {self._timeout_s:g} s")
            await self.close()
            raise ConnectionLost(text) from None
        except BaseException:
            await self.close()
            raise
        finally:
            if slow is not None:
                slow.cancel()

    async def _dial(self, attempt: int) -> None:
        address = self._addresses[attempt % len(self._addresses)]
        try:
            await self._token.renew()
            self._step(events.TokenFetched())
            connection = await dial(address, self, trust=self._trust, token=self._token, encoding=self._encoding)
        except (OSError, MajulaError) as error:
            self._dialling = None
            known = attempt_error(error, self._addresses, attempt, self._trust, is_first=not self._connections, wait=self._wait)
            reason = reason_of(error)
            self._step(events.Lost(f"{address.text}: {reason}", known))
            if len(self._addresses) == 1:
                self._reason = reason  # `missing` names the only address itself
            return
        self._dialling = None
        self._use_connection(connection, address)
        self._step(events.Opened())

    def _use_connection(self, connection: Connection, address: Address) -> None:
        self._connection = connection
        self._address = address
        self._connections += 1

    def _use_spare(self) -> None:
        assert self._spare is not None
        _log.warning("gateway.silent address=%s; the client moves, and messages under way may be lost", self._address.text)
        self._use_connection(self._spare.hand_over(self), self._spare.address)

    def _start_probes(self) -> None:
        if self._probing is not None:
            self._probing.cancel()  # its answers would be those of an earlier silence
        self._probing = self.spawn(self._probe_gateways(), name="majula probes")

    async def _probe_gateways(self) -> None:
        welcome = self._core.welcome
        assert welcome is not None
        probes = ProbeRound(
            self._address, welcome, trust=self._trust, token=self._token, encoding=self._encoding, random=self._random
        )
        try:
            status = await probes.run(self._addresses)
            self._spare = probes.spare
            self._step(events.Probed(status))
        finally:
            self._spare = None
            await probes.close()

    def abandon(self, reason: str = "it was made before the process forked; make one in each process") -> None:
        """The connection and the event loop cannot be used any more. In a forked child they belong to the parent: see `forks`."""
        self._core.phase = Phase.CLOSED
        self._core.close_reason = reason
        self._state = State("closed", reason=reason)
        self._is_open = self._caller.is_open = False
        self._connection = self._loop = None
        self._tasks.forget()
        self._outbox.close()

    def _start_closing(self, error: MajulaError | None = None) -> None:
        """The part of closing that needs no await."""
        if self._core.phase is not Phase.CLOSED:
            report_cut_off(
                received_messages=sum(one.unhandled for one in self._interests),
                private_messages=self._flows.inbox.unhandled,
                unacknowledged_messages=self._flows.unacknowledged,
                open_calls=self._caller.sent + self._caller.waiting,
                running_calls=self._provider.running + len(self._answers),
            )
        self._step(events.Close())
        self._provider.close()
        self._flows.close()
        self._feeds.close(error)
        for subscription in (*self._interests, *self._stopped_iterators):
            subscription.cut_off(error)
        report_lost(self._outbox, was_connected=self._core.welcome is not None)
        self._outbox.close()
        if self._ready is not None:
            self._ready.cancel()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
            self._timer_at = inf
        self._tasks.cancel()

    # --- the session

    def _step(self, event: events.Event) -> None:
        """Pass an event to the core, and carry out its effects: writes, futures, the timer."""
        loop = self._loop
        now = loop.time() if loop else 0.0
        effects = self._core.handle(event, now)
        if loop:
            before_s = self._asleep_s
            self._asleep_s = clock.now() - now
            if self._asleep_s > before_s + WAKE_S:
                effects += self._core.handle(events.Woke(), now)
        for effect in effects:
            match effect:
                case events.Send(header, body):
                    if type(header) is wire.Ping:
                        self._pinged = (header.number, time.perf_counter())  # uvloop updates its time once a turn
                    # A write waits for the end of the turn: the first of many would take a sync of its own.
                    is_lone = type(header) is wire.Request and self._core.open_requests == 1 and header.operation not in WRITES
                    self._send(_frame_of(header, body), at_once=is_lone)
                case events.Settle(ticket):
                    self._settle(ticket, effect)
                case events.Dial(attempt):
                    self._dialling = self.spawn(self._dial(attempt), name="majula dial")
                case events.ProbeGateways():
                    self._start_probes()
                case events.UseSpare():
                    self._use_spare()
                case events.Disconnect():
                    self._disconnect()
                case events.SessionEnded(error):
                    self._end_session(error)
                case events.Resume(welcome):
                    self._resume(welcome)
                case events.Drain():
                    self._flush()
                    self._is_open = self._caller.is_open = False
                    self._caller.is_leaving = True
                    self._caller.may_handlers_call = self._core.is_asked_to_stay
                    self._end_if_drained()
                case events.Withdrawn(key, error):
                    self._drop_withdrawn(key, error)
                case events.Refused(error, method):
                    self._reports.refusal(error, method, self._running_loop().time())
                case events.Announce(state):
                    # A failed attempt to reconnect is `disconnected` too, but it ends no subscription.
                    is_interrupted = self._state.name == "connected" and state.name == "disconnected"
                    if is_interrupted and not self._interests.is_empty():
                        self._reports.interrupted(state.reason)
                    self._state = state
                    self._reason = state.reason or self._reason
                    self._reports.state(state)
                case events.Failed(error):
                    if self._ready is not None and not self._ready.done():
                        self._ready.set_exception(error)
                    self._start_closing(error)
                case _:
                    assert_never(effect)
        self._set_timer()

    def _send(self, frame: bytes, *, at_once: bool = False) -> None:
        connection = self._connection
        if connection is None:
            return
        if self._is_open:
            if not self._outbox.put(frame, reserve=True, at_once=at_once):
                self._break("this program sends faster than the gateway reads")
        else:
            self._sent_bytes += len(frame)
            connection.write(frame)  # greeting, restoring, leaving: the outbox waits for the next session

    def _write_result(self, frame: bytes) -> bool:
        """Write a result of this client's provider. False: the connection is full. Results leave the reserve to other frames."""
        connection = self._connection
        if connection is None:
            return True  # the session ends in a moment
        if connection.paused:
            return False
        is_last = not (self._is_reading or self._provider.running)  # no other result will join it
        if self._is_open and len(frame) < RUN_BYTES and self._outbox.put(frame, at_once=is_last):
            return True
        self._flush()
        self._sent_bytes += len(frame)
        connection.write(frame)
        if not self._is_open:
            self._end_if_drained()
        return True

    async def _finish_calls(self, function: Function) -> None:
        """Return when all calls of this function that have come are answered, except one that is waiting here."""
        await self._provider.finish(function)
        while self._answers.waits_for(function.name):
            await self._answers.wait_for_move()
            await self._provider.finish(function)

    def _break(self, reason: str) -> None:
        """Abort the connection. The session learns it in the next turn of the loop, so this is safe to call from anywhere."""
        connection = self._connection
        if connection is not None:
            connection.abort()
            self._running_loop().call_soon(self.connection_lost, connection, reason)

    def _disconnect(self) -> None:
        if self._dialling is not None:
            self._dialling.cancel()
            self._dialling = None
        if self._connection is not None:
            self._flush()  # BYE waits behind the published messages
        if self._connection is not None:  # the write may have found it broken
            self._connection.close()
            if self._core.phase is Phase.CLOSED:
                self._last_connection = self._connection
            self._connection = None

    def _end_session(self, error: MajulaError) -> None:
        self._is_open = False
        self._connection = None
        if self._renewing is not None:
            self._renewing.cancel()
        self._outbox.end_session()
        self._flows.suspend()
        self._feeds.end_session(error)
        self._provider.end_session()
        self._answers.end_session()
        self._caller.end_session(error, for_good=self._core.phase is Phase.CLOSED)
        if self._loop is not None:
            self._expectations.session_ended(self._loop.time())
        self._release_publishers()  # publishers try again: they find room, or get the error

    def _resume(self, welcome: wire.Welcome) -> None:
        limits = welcome.limits
        now = self._running_loop().time()
        self._provider.message_bytes = limits.get("message_bytes", 1 << 20)
        for refusal in self._outbox.apply_limit(self._provider.message_bytes):
            self._reports.refusal(refusal, "PUBLISH", now)
        self._provider.client_id = welcome.client_id
        self._provider.node_id = self._answers.node_id = welcome.node_id
        self._answers.may_exceed_limit = self._concurrency * self._provider.message_bytes > LIMIT_BYTES
        if "hold_ms" in limits:
            self._send(encode_frame(wire.Hold()))
        self._flows.resume(welcome.client_id, welcome.node_id, run_bytes=self._outbox.message_bytes, now=now)
        self._is_open = True
        if self._ready is not None and not self._ready.done():
            self._ready.set_result(None)
        self._caller.resume(now, limit=limits.get("pending_calls", USUAL_CALLS), is_user=is_signed(self._token.reveal()))
        self._running_loop().call_soon(self._feeds.resume)  # Their requests must not enter the core amid its effects.
        self._flush()

    def _drop_withdrawn(self, key: events.DesiredKey, error: MajulaError) -> None:
        """The gateway refused after a reconnection or renewal what had been active before."""
        _log.error("session.withdrawn what=%s code=%s error=%s", key, error.code, error)
        match key:
            case ("topic", str(topic), bool(pattern), str(queue)):
                for subscription in self._interests.same(topic, pattern, queue):
                    self._interests.remove(subscription)
                    subscription.end(error)
            case ("function", str(name)):
                self._provider.functions.pop(name, None)

    # --- requests

    async def _request(self, event_of: Callable[[asyncio.Future[events.Settle]], events.Event]) -> events.Settle:
        """Pass the event that `event_of` makes of a ticket to the core, and wait for the answer."""
        ticket: asyncio.Future[events.Settle] = self._running_loop().create_future()
        self._step(event_of(ticket))
        try:
            return await ticket
        except asyncio.CancelledError:
            self._step(events.Forget(ticket))
            raise

    def _settle(self, ticket: events.Ticket, effect: events.Settle) -> None:
        if callable(ticket):
            ticket(effect)
        elif not isinstance(ticket, asyncio.Future):
            if effect.error is not None and self._core.phase is not Phase.CLOSED:
                _log.error("register.refused code=%s error=%s", effect.error.code, effect.error)
        elif not ticket.done():
            if effect.error is None:
                ticket.set_result(effect)
            else:
                ticket.set_exception(effect.error)

    async def _wait_for_room(self, *, timeout_s: float | None = None) -> None:
        """Return when the outbox was emptied, or the connection was lost, or after `timeout_s`."""
        if self._room is None:
            self._room = self._running_loop().create_future()
        await asyncio.wait([self._room], timeout=timeout_s)  # it is never cancelled: others may wait for it, too

    def _check_not_closed(self) -> None:
        if self._core.phase is Phase.CLOSED:
            text = "the client is closed"
            if self._core.close_reason:
                text += f": {self._core.close_reason}"
            raise ConnectionLost(text, cause=self._state.code)

    def _give_up(self, future: asyncio.Future[Any], number: int) -> None:
        self._caller.give_up(future, number)
        if not self._is_open:
            self._end_if_drained()

    def _end_if_drained(self) -> None:
        """While leaving a gateway: end the connection after the last open call."""
        if self._core.phase is Phase.LEAVING:
            self._running_loop().call_soon(self._leave_if_idle)  # the reader of a stream makes its next calls first

    def _leave_if_idle(self) -> None:
        stays = self._core.is_asked_to_stay and self._provider.functions and len(self._addresses) == 1
        if not (stays or self._caller.sent or self._provider.running or self._answers):
            self._step(events.Drained())

    def _schedule_flush(self) -> None:
        if self._loop is not None and not self._is_reading:
            try:
                self._loop.call_soon(self._flush)
            except RuntimeError:  # the loop is closed
                self._running_loop()
                raise

    def _flush(self) -> None:
        """Write everything that waits."""
        connection = self._connection
        if connection is None or connection.paused or not self._is_open:
            return
        data = self._outbox.take()
        if self._flows.is_scheduled:
            data += self._flows.take(self._running_loop().time())
            self._set_timer()
        if data:
            self._sent_bytes += len(data)
            if len(data) >= _BURST_BYTES:
                self._burst_at = time.monotonic()
            connection.write(data)
        if self._room is not None:
            self._release_publishers()
        if self._caller.waiting_calls:
            self._caller.schedule_waiting()
        if self.direct.is_wanted:
            self._lend_socket(connection)

    def _lend_socket(self, connection: Connection) -> None:
        """Let other threads write their publications, now that the outbox is empty."""
        if self._core.phase is not Phase.OPEN:
            self.direct.end_loan()  # the session ends, and messages wait for the next one
        elif isinstance(connection, NativeConnection) and not self._middleware:  # middleware runs in the loop
            self.direct.loan = connection.lend(self._count_direct)

    def _count_direct(self, messages: int, size: int) -> None:
        self._outbox.count_written(messages)
        self._sent_bytes += size
        if size >= _BURST_BYTES:
            self._burst_at = time.monotonic()

    def _release_publishers(self) -> None:
        if self._room is not None:
            self._room.set_result(None)
            self._room = None

    # --- `transport.Receiver`: internal callbacks, which have no underscore because their names are released

    def frames_received(self, chunk: bytes, spans: list[Span]) -> None:
        """Dispatch the received frames. Only the connection calls this; programs must not.

        Hot path: a run with a known header costs one dict look-up; each of its messages costs two C loops and the callback.
        """
        assert self._loop is not None
        self._core.heard(self._loop.time())
        self._received_bytes += len(chunk)
        routes = self._interests.routes
        self._answers.new_turn()
        self._is_reading = True
        try:
            for start, body, end in spans:
                head = chunk[start + 6 : body]
                route = routes.get(head)
                if route is not None:
                    self._deliver(route, chunk, body, end)
                else:
                    self._receive_frame(head, chunk, body, end)
        except ProtocolError as error:
            self._break(f"the gateway sent an invalid frame: {error}")
        except (SystemExit, KeyboardInterrupt) as error:  # of a callback
            end_program(error)
        finally:
            self._is_reading = False
            self._flush()  # results of plain functions, and messages that callbacks published, go out at once

    def connection_lost(self, connection: Connection, reason: str) -> None:
        """Handle the loss of a connection. This is internal; programs learn of the loss through `on_state`."""
        if connection is self._connection:
            self._connection = None
            self._step(events.Lost(reason))

    def writable(self) -> None:
        """Resume writing after a pause. Only the connection calls this; programs must not."""
        if self._answers:
            self._answers.resume()  # first, or a busy publisher would fill the connection again each time
        self._flush()

    def _receive_frame(self, head: bytes, chunk: bytes, body: int, end: int) -> None:
        header = decode_header(head)
        if type(header) is wire.Result:
            self._caller.result(header, part_of(chunk, body, end))
            if not self._is_open:
                self._end_if_drained()
        elif type(header) is wire.Call:
            self._answers.receive(header, part_of(chunk, body, end))
        elif type(header) is wire.Publish:
            self._deliver(self._interests.route(head, header), chunk, body, end)
        elif type(header) is wire.Reply:
            for settle in self._core.replied(header, chunk[body:end]):
                self._settle(settle.ticket, settle)
        elif type(header) is wire.Send:
            self._flows.arrive(header, chunk, body, end, self._running_loop().time())
        elif type(header) is wire.Receipt:
            self._flows.receive(header, self._running_loop().time())
            if header.code:
                self._set_timer()  # for the next try, which is earlier than a timeout
        elif type(header) is wire.Followed:
            self._feeds.receive(header, chunk[body:end])
        elif type(header) is wire.Cancel:
            self._answers.cancel(header.call)
            self._provider.cancel(header.call)
        elif type(header) is wire.Hold:
            self._answers.hold(header)
        elif type(header) is wire.Pong:
            number, pinged_at = self._pinged
            if header.number == number:
                self._rtt_s = time.perf_counter() - pinged_at
            self._step(events.Received(header, b""))
        elif type(header) is wire.Slow:
            self._reports.notice(header, self.report_slow)
        else:
            self._step(events.Received(header, chunk[body:end]))

    def _deliver(self, route: Route[Subscription], chunk: bytes, body: int, end: int) -> None:
        header = route.header
        first = body + MESSAGE_PREFIX_BYTES
        if first <= end and unpack_length(chunk, body)[0] == end - first:
            # One message, as where topics alternate. Splitting and the iterators below would cost more than the rest.
            messages = [Message(chunk[first:end], header.topic, header.encoding, header.headers, route.retained)]
        else:
            common = repeat(header.topic), repeat(header.encoding), repeat(header.headers), repeat(route.retained)
            messages = list(map(Message, split_run(chunk, body, end), *common, strict=False))
        self._received_messages += len(messages)
        for target in route.targets() if route.groups else route.everyone:
            target.take(messages)

    # --- time

    def _set_timer(self) -> None:
        """Keep one timer for the next deadline. A timer that fires too early does no harm and stays."""
        if self._loop is None:
            return
        at = min(self._core.next_deadline(), self._caller.sweep_at, self._flows.next_deadline())
        if at < self._timer_at:
            if self._timer is not None:
                self._timer.cancel()
            self._timer_at = at
            self._timer = self._loop.call_at(at, self._timer_fired)

    def _timer_fired(self) -> None:
        # The loop may fire a clock tick early, but the core must see its deadline as reached.
        now = max(self._running_loop().time(), self._timer_at)
        self._timer = None
        self._timer_at = inf
        if now >= self._caller.sweep_at:
            if self._caller.sweep(now):
                self._step(events.CallExpired())
            self._end_if_drained()
        self._flows.on_timer(now)
        self._step(events.TimerFired())


def _frame_of(header: wire.Header, body: bytes) -> bytes:
    """Encode a frame without the optional last field that it does not use."""
    if type(header) is wire.Request:
        return encode_request(header, body)
    if type(header) is wire.Subscribe:
        return encode_subscribe(header)
    return encode_frame(header, body)
