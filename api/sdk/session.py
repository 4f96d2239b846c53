"""`Session`: the asyncio side of a client's session.

It carries out the effects of `SessionCore`, and dispatches the received frames, which is the hot path. `dialer` makes its
connections, and `writer` writes to them.
"""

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
from majula.api.sdk.calls import USUAL_CALLS, Caller, check_timeout
from majula.api.sdk.consumer import Consumer, close_consumers
from majula.api.sdk.dialer import Dialer
from majula.api.sdk.feeds import Feeds
from majula.api.sdk.flows import Flows
from majula.api.sdk.functions import Function
from majula.api.sdk.interests import Interests, Route
from majula.api.sdk.message import Message
from majula.api.sdk.middleware import Chain, Middleware
from majula.api.sdk.outbox import BUFFER_BYTES, Outbox
from majula.api.sdk.payloads import Codec, encoder
from majula.api.sdk.provider import Provider
from majula.api.sdk.retries import Expectations
from majula.api.sdk.session_core import WAKE_S, Phase, SessionCore
from majula.api.sdk.state import Reports, State, StateCallback, report_cut_off, report_lost
from majula.api.sdk.subscription import Subscription
from majula.api.sdk.transport import CONNECT_S, TRYING_S, Connection, load
from majula.api.sdk.trust import Secret, Trust
from majula.api.sdk.writer import Writer
from majula.errors import ConnectionLost, DeadlineExceeded, InvalidRequest, MajulaError, ProtocolError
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

# The timeout for each step of `close`. A connection that has not written all its bytes by then is aborted.
CLOSE_S = 2.0
# A gateway with many subscribers reads a burst slowly. `close` waits this long for a burst that is at most this old.
BURST_S = 30.0
FLUSH_S = 10.0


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
        if isinstance(token, str):
            token = Secret(token)
        self._token = token
        self._timeout_s = timeout_s
        self._concurrency = concurrency
        self._middleware = Chain.of(middleware)
        self._encode = encoder(codec)
        self._random = random or Random()  # noqa: S311  # Jitter and the numbers of flows are no secrets.
        self._tasks = Tasks()
        self._reports = Reports(on_state, self._tasks)
        self._interests: Interests[Subscription] = Interests()

        self._core = SessionCore(
            client_id=client_id,
            token=token,
            agent=agent or f"majula-python/{__version__}",
            random=self._random,
            held_topics=self._interests.held_topics,
            may_fail_over=len(addresses) > 1 or addresses[0].kind != "unix",  # A Unix socket leads to one gateway.
        )
        self._dialer = Dialer(
            addresses,
            self,
            token=token,
            trust=trust,
            encoding=encoding,
            wait=wait,
            random=self._random,
            spawn=self.spawn,
            step=self._step,
            on_connection=self._use_connection,
        )
        self._outbox = Outbox(limit_bytes=buffer_bytes, encode=self._encode)
        # This reports the messages of a client that is dropped before `_connect`. Until then the outbox does not refer to it.
        self._unconnected = weakref.finalize(self, report_lost, self._outbox, was_connected=False)
        writer = Writer(
            self._outbox,
            self._core,
            may_lend=not self._middleware,  # Middleware runs in the event loop.
            running_loop=self._running_loop,
            set_timer=self._set_timer,
            on_lost=self.connection_lost,
            on_late_result=self._end_if_drained,
        )
        self._writer = writer
        self.direct = writer.direct  # This is for the synchronous client, not for programs.

        self._caller = Caller(outbox=self._outbox, send=writer.send, set_timer=self._set_timer, encode=self._encode)
        self._expectations = Expectations()
        self._answers = Answers(write=writer.write_result, on_idle=self._end_if_drained)
        self._provider = Provider(
            send=self._answers.send, spawn=self.spawn, concurrency=concurrency, encode=self._encode, on_end=self._end_if_drained
        )
        self._answers.find = self._provider.find
        self._answers.begin = self._provider.receive
        self._flows = Flows(random=self._random, spawn=self.spawn, schedule_flush=writer.schedule_flush, flush=writer.flush)
        self._feeds = Feeds(step=self._step, running_loop=self._running_loop, random=self._random)
        writer.attach(self._flows, self._caller, self._provider)

        self._stopped_iterators: list[Subscription] = []  # A drain has stopped these. They end with the client.
        self._held: set[asyncio.Future[Any]] = set()  # Each stream that this client reads is held open by one call.
        self._consumers: set[Consumer] = set()  # These are the running workers of stores.
        self._worker_error: MajulaError | None = None  # It says why the first broken worker has ended.
        self._has_broken_worker = asyncio.Event()

        self._loop: asyncio.AbstractEventLoop | None = None
        self._state = State("connecting")
        self._ready: asyncio.Future[None] | None = None
        """`connect` waits for this future."""
        self._renewing: asyncio.Task[None] | None = None
        """The task that renews the token of the open session."""
        self._last_connection: Connection | None = None
        """The connection of a closed client, until `close` waits for its end."""
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = inf
        self._asleep_s = inf
        """By how much `clock.now`, which runs on while the machine sleeps, was last ahead of the loop's clock."""

        self._last_ping = (-1, 0.0)  # These are its number, and when it went out.
        self._rtt_s = 0.0
        self._settled_retained = 0  # This is the outbox's count of retained values at the last ping that was answered.
        self._acknowledged = 0  # The outbox does not count the messages that are published with `ack`.
        self._received_messages = 0
        self._received_bytes = 0

    # --- tasks of the client, states for the program

    def spawn(self, coroutine: Coroutine[Any, Any, None], *, name: str) -> asyncio.Task[None]:
        """Start a task that ends with the client."""
        return self._tasks.start(coroutine, name=name)

    def report_slow(self, topic: str, dropped: int) -> None:
        """Report that the full queue of a subscription has dropped messages. If `topic` is empty, the gateway has."""
        self.tell_slow(topic, dropped)

    def tell_slow(self, topic: str, dropped: int) -> None:
        """The earlier name of `report_slow`. Every report passes both, so a subclass may override either."""
        self._reports.slow(topic, dropped)

    def _running_loop(self) -> asyncio.AbstractEventLoop:
        """Return this client's event loop. Raises ConnectionLost if it has none, and InvalidRequest if another one runs."""
        loop = self._loop
        if loop is not None:
            if loop.is_running() or self._core.phase is Phase.CLOSED or is_usable(loop):
                return loop
            report_lost(self._outbox, was_connected=self._core.welcome is not None)
            self.abandon("it belongs to another event loop, which has ended; connect in each asyncio.run")
        self._check_not_closed()
        raise ConnectionLost("the client is not connected: use `async with majula.connect(...)` or await it")

    def _check_not_closed(self) -> None:
        if self._core.phase is Phase.CLOSED:
            text = "the client is closed"
            if self._core.close_reason:
                text += f": {self._core.close_reason}"
            raise ConnectionLost(text, cause=self._state.code)

    # --- connecting and closing

    async def _connect(self) -> None:
        """Wait for the first session. After any error the client is closed."""
        if self._loop is not None or self._core.phase is Phase.CLOSED:
            raise InvalidRequest("this client was connected before; make another")
        loop = asyncio.get_running_loop()
        self._loop = loop
        self._writer.loop = loop
        self._unconnected.detach()
        forks.register(self, loop)
        blocking.watch(loop)
        self._outbox.attach(schedule_flush=self._writer.schedule_flush, flush=self._writer.flush)
        self._ready = loop.create_future()

        warning_timer: asyncio.TimerHandle | None = None
        try:
            await load(self._dialer.addresses)
            warning_timer = loop.call_later(TRYING_S, lambda: _log.warning("connect.trying %s", self._dialer.describe_failure()))
            self._step(events.Start())
            async with asyncio.timeout(self._timeout_s):  # `wait_for` would lose a cancellation that comes with the result.
                await asyncio.shield(self._ready)
        except TimeoutError:
            text = self._dialer.describe_failure(f" within {self._timeout_s:g} s")  # Closing would replace the reason.
            await self.close()
            raise ConnectionLost(text) from None
        except BaseException:
            await self.close()
            raise
        finally:
            if warning_timer is not None:
                warning_timer.cancel()

    def _use_connection(self, connection: Connection) -> None:
        self._writer.connection = connection

    async def flush(self, *, timeout_s: float = FLUSH_S) -> None:
        """Return when the gateway has read everything that this client has sent so far, and its retained values are stored.

        Raises:
            ConnectionLost: the connection is broken or missing, or an earlier one broke with retained values under way.
            DeadlineExceeded: it did not answer in time.
            LimitReached, TooLarge, Overloaded, Unavailable, PermissionDenied: a message with `retain` since the last flush is not
                retained. The error is that of the first such message.
        """
        await self._ping(timeout_s)
        self._reports.raise_not_retained()

    async def _ping(self, timeout_s: float = FLUSH_S) -> None:
        """Wait as `flush` does, but leave the refusals of retained values for the program."""
        loop = self._running_loop()
        deadline = loop.time() + check_timeout(timeout_s)
        retained = self._outbox.retained
        try:
            await self._request(lambda ticket: events.SendRequest(wire.Ping(), ticket, deadline))
            self._settled_retained = retained
        finally:
            self._end_if_drained()

    async def close(self) -> None:
        """End the session for good: write published messages and results, fail open calls with ConnectionLost, cancel handlers.

        An async callback may finish the message that it works on, for 2 s at most. Workers of stores hand their messages back, as
        at their `stop`. After a burst of publications, it waits up to 30 s until the gateway has read them. The log says what is
        cut off. To finish everything first, use `drain`.

        Raises:
            MajulaError: a retained value is not stored, or not confirmed; see `flush`. The client is closed all the same.
        """
        with contextlib.suppress(ConnectionLost):
            self._running_loop()  # This abandons a client whose event loop has ended.
        if self._core.phase is Phase.CLOSED and self._loop is None:
            return  # Nothing can be awaited in a forked child, or after the end of the event loop.
        try:
            await self._finish_work()
            await self._finish_writing()
        finally:
            connection = self._writer.connection or self._last_connection
            self._start_closing()
            self._last_connection = None
            if connection is not None:
                try:
                    await asyncio.wait_for(connection.wait_closed(), CLOSE_S)
                except TimeoutError:
                    connection.abort()
            await self._tasks.wait(timeout_s=CLOSE_S)
        self._reports.raise_not_retained()

    async def _finish_work(self) -> None:
        """Stop the workers of stores and the callbacks, and write the results that are held back."""
        if self._consumers and self._core.phase is not Phase.CLOSED:
            await close_consumers(self._consumers, CLOSE_S)
        await wait_for_tasks(self._end_callbacks(), timeout_s=CLOSE_S)
        if self._answers:
            await self._answers.close(CLOSE_S)

    def _end_callbacks(self) -> list[asyncio.Task[None]]:
        """Call no callback again. Returns the tasks of those that still finish a message.

        Iterators end only after the handlers: a handler whose loop has ended would return, as if its work were complete.
        """
        tasks = [subscription.end() for subscription in self._interests if subscription.has_callback]
        tasks.append(self._flows.end())
        return [task for task in tasks if task is not None]

    async def _finish_writing(self) -> None:
        """Write the outbox, and wait until the gateway has read a recent burst. Closing earlier could discard its rest."""
        self._writer.flush()
        self.direct.end_loan()  # This counts what other threads have published.
        has_burst = self._has_recent_burst()
        if self._writer.is_open and self._outbox.retained != self._settled_retained:
            await self._confirm_retained(BURST_S if has_burst else FLUSH_S)
        elif has_burst:
            try:
                await self._ping(BURST_S)
            except MajulaError as error:
                _log.warning("publish.unconfirmed reason=%s", error.message)
        if self._writer.is_open and self._outbox.waiting_bytes:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._writer.wait_for_room(), CLOSE_S)

    async def _confirm_retained(self, timeout_s: float) -> None:
        """Wait until the retained values are settled. If the connection ends first, `_note_unsettled_retained` judges that."""
        # Asked after the timeout, no value would be recent beside a gateway that sends other frames.
        has_recent_retained = self._has_recent_retained()
        try:
            with contextlib.suppress(ConnectionLost):
                await self._ping(timeout_s)
        except DeadlineExceeded:
            if has_recent_retained:
                raise

    def _has_recent_retained(self) -> bool:
        """Whether retained values may be under way. A gateway that has lived on after the last one has settled it."""
        if self._loop is None or self._core.welcome is None or self._outbox.retained == self._settled_retained:
            return False
        if self._outbox.has_retained:
            return True
        silent_s = self._loop.time() - self._core.heard_at
        return time.monotonic() - self._outbox.retained_at < silent_s + FLUSH_S

    def _has_recent_burst(self) -> bool:
        """Whether the gateway may still be reading a burst of publications."""
        connection = self._writer.connection
        if not self._writer.is_open or connection is None or not self._outbox.published:
            return False
        return connection.paused or time.monotonic() <= self._writer.burst_at + BURST_S

    def _start_closing(self, error: MajulaError | None = None) -> None:
        """Do the part of closing that needs no await. `error` is None if the program has asked for it."""
        if self._core.phase is not Phase.CLOSED:
            report_cut_off(
                received_messages=sum(subscription.unhandled for subscription in self._interests),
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

    def abandon(self, reason: str = "it was made before the process forked; make one in each process") -> None:
        """Close the client without using its connection or event loop. In a forked child they are the parent's: see `forks`."""
        self._core.phase = Phase.CLOSED
        self._core.close_reason = reason
        self._state = State("closed", reason=reason)
        self._writer.is_open = False
        self._caller.is_open = False
        self._loop = None
        self._writer.loop = None
        self._writer.connection = None
        self._tasks.forget()
        self._outbox.close()

    # --- the effects of the core

    def _step(self, event: events.Event) -> None:
        """Pass an event to the core, and carry out its effects. Each request passes here, so `Send` has no method of its own."""
        loop = self._loop
        now = loop.time() if loop else 0.0
        effects = self._core.handle(event, now)
        if loop:
            earlier_asleep_s = self._asleep_s
            self._asleep_s = clock.now() - now
            if self._asleep_s > earlier_asleep_s + WAKE_S:
                effects += self._core.handle(events.Woke(), now)

        for effect in effects:
            match effect:
                case events.Send(header, body):
                    if type(header) is wire.Ping:
                        self._last_ping = (header.number, time.perf_counter())  # uvloop updates its time only once a turn.
                    # A lone request goes out at once, unless it writes: the first of many writes would take a sync of its own.
                    is_lone = type(header) is wire.Request and self._core.open_requests == 1 and header.operation not in WRITES
                    self._writer.send(_frame_of(header, body), at_once=is_lone)
                case events.Settle(ticket):
                    self._settle(ticket, effect)
                case events.Dial(attempt):
                    self._dialer.start_attempt(attempt)
                case events.ProbeGateways():
                    assert self._core.welcome is not None
                    self._dialer.start_probes(self._core.welcome)
                case events.UseSpare():
                    self._dialer.use_spare()
                case events.Disconnect():
                    self._disconnect()
                case events.SessionEnded(error):
                    self._end_session(error)
                case events.Resume(welcome):
                    self._resume(welcome)
                case events.Drain():
                    self._start_leaving()
                case events.Withdrawn(key, error):
                    self._drop_withdrawn(key, error)
                case events.Refused(error, method):
                    self._reports.refusal(error, method, self._running_loop().time())
                case events.Announce(state):
                    self._announce(state)
                case events.Failed(error):
                    if self._ready is not None and not self._ready.done():
                        self._ready.set_exception(error)
                    self._start_closing(error)
                case _:
                    assert_never(effect)
        self._set_timer()

    def _announce(self, state: State) -> None:
        # A failed attempt to reconnect is `disconnected` too, but it interrupts no subscription.
        is_interrupted = self._state.name == "connected" and state.name == "disconnected"
        if is_interrupted and not self._interests.is_empty():
            self._reports.interrupted(state.reason)
        self._state = state
        if state.reason:
            self._dialer.last_reason = state.reason
        self._reports.state(state)

    def _resume(self, welcome: wire.Welcome) -> None:
        """Take the limits of a new session, and send what has waited for it."""
        loop = self._running_loop()
        now = loop.time()
        message_bytes = welcome.limits.get("message_bytes", 1 << 20)
        self._provider.message_bytes = message_bytes
        for refusal in self._outbox.apply_limit(message_bytes):
            self._reports.refusal(refusal, "PUBLISH", now)
        self._provider.client_id = welcome.client_id
        self._provider.node_id = welcome.node_id
        self._answers.node_id = welcome.node_id
        self._answers.may_exceed_limit = self._concurrency * message_bytes > LIMIT_BYTES
        # A gateway that names this limit knows HOLD. The empty frame tells it that this client does too.
        if "hold_ms" in welcome.limits:
            self._writer.send(encode_frame(wire.Hold()))
        self._flows.resume(welcome.client_id, welcome.node_id, run_bytes=self._outbox.message_bytes, now=now)

        self._writer.is_open = True
        if self._ready is not None and not self._ready.done():
            self._ready.set_result(None)
        max_calls = welcome.limits.get("pending_calls", USUAL_CALLS)
        self._caller.resume(now, limit=max_calls, is_user=is_signed(self._token.reveal()))
        loop.call_soon(self._feeds.resume)  # Their requests must not enter the core amid its effects.
        self._writer.flush()

    def _disconnect(self) -> None:
        self._dialer.cancel_attempt()
        connection = self._writer.disconnect()
        if connection is not None and self._core.phase is Phase.CLOSED:
            self._last_connection = connection

    def _note_unsettled_retained(self) -> None:
        """Keep an error for `flush` and `close` if the session that ends may take retained values with it."""
        if not self._has_recent_retained():
            return
        # The writer is closed if the gateway has asked its clients to leave. It then settles their values before it stops.
        is_closed = self._core.phase is Phase.CLOSED
        has_broken = self._writer.is_open and not is_closed
        if has_broken or (is_closed and self._outbox.waiting_messages):
            text = "the connection has ended before the last messages with `retain` were confirmed, so they may not be retained"
            self._reports.note_not_retained(ConnectionLost(text))

    def _end_session(self, error: MajulaError) -> None:
        self._note_unsettled_retained()
        self._writer.is_open = False
        self._writer.connection = None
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
        self._writer.release_publishers()  # They try again, and find room or get an error.

    def _drop_withdrawn(self, key: events.DesiredKey, error: MajulaError) -> None:
        """End a subscription or function that was active, and that the gateway refuses after a reconnection or renewal."""
        _log.error("session.withdrawn what=%s code=%s error=%s", key, error.code, error)
        match key:
            case ("topic", str(topic), bool(is_pattern), str(queue)):
                for subscription in self._interests.same(topic, is_pattern, queue):
                    self._interests.remove(subscription)
                    subscription.end(error)
            case ("function", str(name)):
                self._provider.functions.pop(name, None)

    # --- leaving a gateway that stops

    def _start_leaving(self) -> None:
        """Write what waits. Later messages and calls wait for the next session."""
        self._writer.flush()
        self._writer.is_open = False
        self._caller.is_open = False
        self._caller.is_leaving = True
        self._caller.may_handlers_call = self._core.is_asked_to_stay
        self._end_if_drained()

    def _end_if_drained(self) -> None:
        """If the client is leaving its gateway, end the connection after the last open call."""
        if self._core.phase is Phase.LEAVING:
            self._running_loop().call_soon(self._leave_if_idle)  # The reader of a stream makes its next calls first.

    def _leave_if_idle(self) -> None:
        # Handlers that still run at this gateway may call this client's functions. So it stays, unless it knows another one.
        if self._core.is_asked_to_stay and self._provider.functions and len(self._dialer.addresses) == 1:
            return
        has_open_calls = self._caller.sent or self._provider.running or self._answers
        # The answer to a ping follows the refusals of retained values, which the next gateway would not know.
        has_open_ping = self._core.requests > self._core.open_requests
        awaits_retained = has_open_ping and self._outbox.retained != self._settled_retained
        if not has_open_calls and not awaits_retained:
            self._step(events.Drained())

    # --- requests and calls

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
            # Nobody waits for a function that the decorator `rpc` has offered, so only the log can report its refusal.
            if effect.error is not None and self._core.phase is not Phase.CLOSED:
                _log.error("register.refused code=%s error=%s", effect.error.code, effect.error)
        elif ticket.done():
            return  # Its task was cancelled, and has not sent `Forget` yet.
        elif effect.error is None:
            ticket.set_result(effect)
        else:
            ticket.set_exception(effect.error)

    def _give_up(self, future: asyncio.Future[Any], number: int) -> None:
        """End a call whose caller no longer waits. It may be the last one that keeps the client at a stopping gateway."""
        self._caller.give_up(future, number)
        if not self._writer.is_open:
            self._end_if_drained()

    async def _finish_calls(self, function: Function) -> None:
        """Return when all received calls of this function are answered, except a call whose own handler waits here."""
        await self._provider.finish(function)
        while self._answers.waits_for(function.name):
            await self._answers.wait_for_move()
            await self._provider.finish(function)  # Calls that waited behind the results may have begun.

    # --- `transport.Receiver`: internal callbacks, which have no underscore because their names are released

    def frames_received(self, chunk: bytes, spans: list[Span]) -> None:
        """Dispatch the received frames. Only the connection calls this; programs must not.

        This is the hot path. A run with a known header costs one look-up in a dict, and each of its messages costs two loops
        in C and the callback.
        """
        loop = self._loop
        assert loop is not None
        self._core.heard(loop.time())
        self._received_bytes += len(chunk)
        routes = self._interests.routes
        self._answers.new_turn()
        writer = self._writer
        writer.is_reading = True
        try:
            for start, body, end in spans:
                head = chunk[start + 6 : body]  # 6 is `frames.PREFIX_BYTES`, without the look-up of a name.
                route = routes.get(head)
                if route is not None:
                    self._deliver(route, chunk, body, end)
                else:
                    self._receive_frame(head, chunk, body, end)
        except ProtocolError as error:
            writer.abort(f"the gateway sent an invalid frame: {error}")
        except (SystemExit, KeyboardInterrupt) as error:  # A callback has raised it.
            end_program(error)
        finally:
            writer.is_reading = False
            writer.flush()  # Results of plain functions, and messages that callbacks have published, go out at once.

    def connection_lost(self, connection: Connection, reason: str) -> None:
        """Handle the loss of a connection. This is internal; programs learn of the loss through `on_state`."""
        # The session may have left this connection before the report arrives.
        if connection is self._writer.connection:
            self._writer.connection = None
            self._step(events.Lost(reason))

    def writable(self) -> None:
        """Resume writing after a pause. Only the connection calls this; programs must not."""
        # Results come first, or a busy publisher would fill the connection again each time.
        if self._answers:
            self._answers.resume()
        self._writer.flush()

    def _receive_frame(self, head: bytes, chunk: bytes, body: int, end: int) -> None:
        """Handle a frame without a known route. Its body is `chunk[body:end]`. The frequent kinds are tested first."""
        header = decode_header(head)
        if type(header) is wire.Result:
            self._caller.result(header, part_of(chunk, body, end))
            if not self._writer.is_open:
                self._end_if_drained()
        elif type(header) is wire.Call:
            self._answers.receive(header, part_of(chunk, body, end))
        elif type(header) is wire.Publish:
            route = self._interests.route(head, header)
            self._deliver(route, chunk, body, end)
        elif type(header) is wire.Reply:
            for settle in self._core.replied(header, chunk[body:end]):
                self._settle(settle.ticket, settle)
        elif type(header) is wire.Send:
            self._flows.arrive(header, chunk, body, end, self._running_loop().time())
        elif type(header) is wire.Receipt:
            self._flows.receive(header, self._running_loop().time())
            if header.code:
                self._set_timer()  # The next try after a refusal is earlier than a timeout.
        elif type(header) is wire.Followed:
            self._feeds.receive(header, chunk[body:end])
        elif type(header) is wire.Cancel:
            self._answers.cancel(header.call)
            self._provider.cancel(header.call)
        elif type(header) is wire.Hold:
            self._answers.hold(header)
        elif type(header) is wire.Pong:
            number, pinged_at = self._last_ping
            if header.number == number:
                self._rtt_s = time.perf_counter() - pinged_at
            self._step(events.Received(header, b""))
        elif type(header) is wire.Slow:
            self._reports.notice(header, self.report_slow)
        else:
            self._step(events.Received(header, chunk[body:end]))

    def _deliver(self, route: Route[Subscription], chunk: bytes, body: int, end: int) -> None:
        """Hand the messages of the run `chunk[body:end]` to their subscriptions."""
        header = route.header
        payload_start = body + MESSAGE_PREFIX_BYTES
        if payload_start <= end and unpack_length(chunk, body)[0] == end - payload_start:
            # The run has one message, as where topics alternate. The other branch would cost more than all the rest.
            messages = [Message(chunk[payload_start:end], header.topic, header.encoding, header.headers, route.retained)]
        else:
            # `map` makes the messages without a loop in Python.
            shared_fields = (repeat(header.topic), repeat(header.encoding), repeat(header.headers), repeat(route.retained))
            messages = list(map(Message, split_run(chunk, body, end), *shared_fields, strict=False))
        self._received_messages += len(messages)
        subscriptions = route.targets() if route.groups else route.everyone
        for subscription in subscriptions:
            subscription.take(messages)

    # --- time

    def _set_timer(self) -> None:
        """Keep one timer for the next deadline. A timer that fires too early does no harm, so it stays."""
        if self._loop is None:
            return
        deadline = min(self._core.next_deadline(), self._caller.sweep_at, self._flows.next_deadline())
        if deadline < self._timer_at:
            if self._timer is not None:
                self._timer.cancel()
            self._timer_at = deadline
            self._timer = self._loop.call_at(deadline, self._timer_fired)

    def _timer_fired(self) -> None:
        # The loop may fire a clock tick early, but the calls and flows must see their deadline as reached.
        now = max(self._running_loop().time(), self._timer_at)
        self._timer = None
        self._timer_at = inf
        if now >= self._caller.sweep_at:
            has_expired_call = self._caller.sweep(now)
            if has_expired_call:
                self._step(events.CallExpired())
            self._end_if_drained()
        self._flows.on_timer(now)
        self._step(events.TimerFired())


def _frame_of(header: wire.Header, body: bytes) -> bytes:
    """Encode a frame. REQUEST and SUBSCRIBE get their optional last field only if they use it."""
    if type(header) is wire.Request:
        return encode_request(header, body)
    if type(header) is wire.Subscribe:
        return encode_subscribe(header)
    return encode_frame(header, body)
