"""What a client tells its program: changes of its `State`, its `Statistics`, and log lines about refusals and lost messages."""

from __future__ import annotations

import asyncio
import logging
import warnings
from collections import deque
from collections.abc import Awaitable, Callable
from contextvars import Context, copy_context
from types import CoroutineType
from typing import Literal

from msgspec import Struct

from majula.api.sdk.callbacks import Tasks, end_program, finish, is_left
from majula.api.sdk.contexts import within
from majula.api.sdk.outbox import Outbox
from majula.errors import MajulaError

_log = logging.getLogger("majula.sdk")

_REFUSAL_LOG_S = 1.0

StateName = Literal["connecting", "connected", "disconnected", "slow", "closed"]


class State(Struct, frozen=True):
    """One change of a connection's state.

    name: `connecting` (an attempt begins), `connected` (every subscription and function is active again), `disconnected` (the
        client tries again by itself after `retry_in_s`), `slow` (messages were dropped because the program was too slow; the
        connection goes on), `closed` (for good).
    reason: one sentence; empty for `connecting` and `connected`.
    retry_in_s: seconds until the next attempt, for `disconnected`.
    dropped: number of dropped messages, for `slow`.
    topic: the subscription whose queue was full, for `slow`; empty: the gateway dropped the messages.
    code: the code of the error that has closed the client, for `closed`; `unauthorized` if its token is no longer accepted.
    """

    name: StateName
    reason: str = ""
    retry_in_s: float = 0.0
    dropped: int = 0
    topic: str = ""
    code: str = ""


StateCallback = Callable[[State], object]


class Statistics(Struct, frozen=True):
    """A snapshot. The counters start when the client is made.

    phase: the phase of the session: normally `open`, else `dialling`, `greeting`, `restoring`, `leaving`, `waiting` or `closed`.
    connections: connections made so far. reconnects: those that replaced another one.
    rtt_ms: round trip of the last PING, which `flush` sends; 0: none yet.
    published_messages: messages that are written, or waiting in the buffer. received_messages: messages for subscriptions.
    sent_bytes, received_bytes: size of all frames, without the transport's own framing and TLS.
    waiting_bytes: bytes in the buffer.
    slow_notices: how often messages were dropped because the program was too slow. dropped_messages: how many.
    refused: frames that the gateway refused, and that no call of this client waited for.
    wishes: subscriptions and functions that the program wants. requests: requests without an answer yet.
    open_calls: calls of this program without an answer yet. running_calls: calls that this program is answering.
    served_calls, failed_calls: calls that this program answered with a result, and with an error of the handler.
    private_sent: private messages of this client. private_delivered, private_undelivered: those with this outcome; `written`
        counts as delivered. private_unacknowledged: those without an outcome yet.
    private_received: private messages to this client. private_queued: those that wait for the program. private_repeated:
        duplicates, which were dropped. private_failures: exceptions of the callback for private messages.
    """

    phase: str
    connections: int
    reconnects: int
    rtt_ms: float
    published_messages: int
    received_messages: int
    sent_bytes: int
    received_bytes: int
    waiting_bytes: int
    slow_notices: int
    dropped_messages: int
    refused: int
    wishes: int
    requests: int
    open_calls: int
    running_calls: int
    served_calls: int
    failed_calls: int
    private_sent: int
    private_delivered: int
    private_undelivered: int
    private_unacknowledged: int
    private_received: int
    private_repeated: int
    private_queued: int
    private_failures: int


_MAX_LEFT = 1_024


class Reports:
    """The reports of one client.

    Args:
        on_state: the program's callback for states.
        tasks: the tasks of the client.
    """

    def __init__(self, on_state: StateCallback | None, tasks: Tasks) -> None:
        self.slow_notices = 0
        """How often messages were dropped because the program was too slow."""
        self.dropped = 0
        """How many messages were dropped because the program was too slow."""
        self.refused = 0
        """Number of frames that the gateway refused, and that no call of this client waited for."""
        self._on_state, self._tasks = on_state, tasks
        self._left: deque[tuple[Awaitable[object], Context]] = deque()
        self._finishing: asyncio.Task[None] | None = None
        self._unlogged = 0
        self._refusals_from = 0.0  # loop time before which no further refusal is logged

    def state(self, state: State) -> None:
        """Call the program's callback."""
        if self._on_state is not None:
            try:
                self.follow(self._on_state(state))
            except (SystemExit, KeyboardInterrupt) as error:
                end_program(error)
            except BaseException:
                _log.exception("callback.failed state=%s", state.name)

    def follow(self, result: object) -> None:
        """Await what `on_state` or `on_error` has returned, if it is an awaitable, after the earlier ones."""
        if result is None or not is_left(result):
            return
        if len(self._left) >= _MAX_LEFT:
            _log.error("callback.skipped reason=%d earlier calls of on_state and on_error have not ended", _MAX_LEFT)
            if isinstance(result, CoroutineType):
                result.close()
            return
        self._left.append((result, copy_context()))
        if self._finishing is None or self._finishing.done():
            self._finishing = self._tasks.start(self._finish(), name="majula reports", may_finish=True)

    async def _finish(self) -> None:
        while self._left:
            result, context = self._left.popleft()
            await within(context, finish(result, lambda error: _log.error("callback.failed reports", exc_info=error)))

    def slow(self, topic: str, dropped: int) -> None:
        """Report dropped messages. topic: the subscription whose queue was full; empty: a node dropped or lost them."""
        self.slow_notices += 1
        self.dropped += dropped
        reason = "this program does not take its messages fast enough"
        if not topic:
            reason += ", or they were lost between nodes"
        self.state(State("slow", reason=reason, dropped=dropped, topic=topic))

    def refusal(self, error: MajulaError, method: str, now: float) -> None:
        """Log one line a second at most, because refusals often come by the thousand. `refused` counts all."""
        self.refused += 1
        if now < self._refusals_from:
            self._unlogged += 1
            return
        more = f" ({self._unlogged} more since the last of these lines)" if self._unlogged else ""
        self._refusals_from, self._unlogged = now + _REFUSAL_LOG_S, 0
        _log.warning("request.refused method=%s code=%s error=%s%s", method, error.code, error, more)


def report_cut_off(**counts: int) -> None:
    """Log what a client cuts off when it is closed."""
    cut_off = " ".join(f"{name}={count}" for name, count in counts.items() if count)
    if cut_off:
        _log.warning("session.cut_off %s (drain() finishes these before it closes the client)", cut_off)


def report_lost(outbox: Outbox, *, was_connected: bool) -> None:
    """Log how many published messages nobody will write any more. A client that was never connected is a mistake in the program,
    so its developer also gets a warning."""
    count = outbox.waiting_messages
    if count and was_connected:
        _log.warning("publish.lost messages=%d reason=no connection", count)
    elif count:
        _log.warning("publish.lost messages=%d reason=the client was never connected", count)
        text = f"the client was never connected, and {count} published messages are lost"
        warnings.warn(f"{text}: use `async with majula.connect(...)`, or await it", RuntimeWarning, stacklevel=2)
