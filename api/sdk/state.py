"""What a client tells its program: changes of its `State`, its `Statistics`, and log lines about refusals and lost messages."""

from __future__ import annotations

import asyncio
import logging
import warnings
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import Context, copy_context
from types import CoroutineType
from typing import Literal

from msgspec import Struct

from majula.api.sdk.callbacks import Tasks, end_program, finish, must_be_awaited
from majula.api.sdk.contexts import within
from majula.api.sdk.outbox import Outbox
from majula.errors import MajulaError
from majula.wire.headers import Slow

_log = logging.getLogger("majula.sdk")

_REFUSAL_LOG_S = 1.0

LOSS_REPORT_S = 10.0
"""While messages keep being lost, their sum is reported at this interval."""

StateName = Literal["connecting", "connected", "disconnected", "slow", "closed"]


class State(Struct, frozen=True):
    """One change of a connection's state.

    name: The state. With `connecting`, an attempt begins. With `connected`, every subscription and function is active again. With
        `disconnected`, the client tries again by itself after `retry_in_s`. With `slow`, messages were lost because the program
        was too slow, or on their way to it, and the connection goes on. `closed` is final.
    reason: The reason, in one sentence. It is empty for `connecting` and `connected`.
    retry_in_s: The seconds until the next attempt, for `disconnected`.
    dropped: The number of dropped messages, for `slow`.
    topic: The subscription whose queue was full, for `slow`. It is empty if the gateway dropped the messages.
    code: The code of the error that has closed the client, for `closed`. It is `unauthorized` if its token is no longer accepted.
    between_nodes: For `slow`, whether the messages were lost on the way from another node, and this program was not too slow.
        Their topics are not known, so it may have missed none.
    count_unknown: For `slow`, whether the number of lost messages is unknown. It may even be 0. `dropped` is then at least 1, but
        is not their number.
    """

    name: StateName
    reason: str = ""
    retry_in_s: float = 0.0
    dropped: int = 0
    topic: str = ""
    code: str = ""
    between_nodes: bool = False
    count_unknown: bool = False


StateCallback = Callable[[State], object]


class Statistics(Struct, frozen=True):
    """A snapshot of a client's counters. The counters start when the client is made.

    phase: The phase of the session. It is normally `open`, and otherwise `dialling`, `greeting`, `restoring`, `leaving`,
        `waiting` or `closed`.
    connections: The number of connections that were made so far.
    reconnects: The number of connections that replaced another one.
    rtt_ms: The round trip of the last PING, which `flush` sends. It is 0 before the first one.
    published_messages: The number of messages that are written, or wait in the buffer.
    received_messages: The number of messages for subscriptions.
    sent_bytes, received_bytes: The size of all frames, without the transport's own framing and TLS.
    waiting_bytes: The bytes in the buffer.
    slow_notices: The number of times that the state `slow` was reported.
    dropped_messages: The sum of `dropped` in these reports.
    refused: The number of frames that the gateway refused, and that no call of this client waited for.
    wishes: The number of subscriptions and functions that the program wants.
    requests: The number of requests without an answer yet.
    open_calls: The number of this program's calls without an answer yet.
    running_calls: The number of calls that this program is answering.
    served_calls: The number of calls that this program answered with a result.
    failed_calls: The number of calls that it answered with an error of the handler.
    private_sent: The number of private messages that this client has sent.
    private_delivered, private_undelivered: The number of sent messages with this outcome. `written` counts as delivered.
    private_unacknowledged: The number of sent messages without an outcome yet.
    private_received: The number of private messages to this client.
    private_queued: The number of received messages that wait for the program.
    private_repeated: The number of duplicates, which were dropped.
    private_failures: The number of exceptions of the callback for private messages.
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


def _slow_state(topic: str, dropped: int, *, between_nodes: bool, count_unknown: bool) -> State:
    if count_unknown:
        messages = "an unknown number of messages may have been"
    elif dropped == 1:
        messages = "1 message was"
    else:
        messages = f"{dropped} messages were"

    if between_nodes:
        reason = f"{messages} lost between nodes, on the subscribed topics or on others"
    elif topic:
        reason = f"{messages} dropped, because this program reads {topic} too slowly"
    else:
        # A gateway up to 0.4.0 does not say that a loss happened between nodes.
        reason = f"{messages} dropped, because this program or the path to it is too slow, or because a node or a link failed"
    return State("slow", reason, dropped=dropped, topic=topic, between_nodes=between_nodes, count_unknown=count_unknown)


def describe_interruption(reason: str) -> str:
    """Return the sentence that tells a subscriber of the end of its connection."""
    return f"messages may have been missed, because the connection to the node ended: {reason}"


class _LossLog:
    """Logs the first loss at once. Further ones are added up for `LOSS_REPORT_S`, and each kind of loss gets one line."""

    def __init__(self) -> None:
        self.is_closed = False
        self._unlogged: dict[tuple[bool, bool], State] = {}
        self._unlogged_interruption = ""
        self._timer: asyncio.TimerHandle | None = None

    def add_interruption(self, reason: str) -> None:
        """Note the end of a connection. Of several within one interval, the last one is logged."""
        self._unlogged_interruption = describe_interruption(reason)
        if self._timer is None:
            self._flush()

    def add(self, loss: State) -> None:
        kind = (loss.between_nodes, loss.count_unknown)
        earlier = self._unlogged.get(kind)
        if earlier is not None:
            topic = loss.topic if loss.topic == earlier.topic else ""
            dropped = earlier.dropped + loss.dropped
            loss = _slow_state(topic, dropped, between_nodes=loss.between_nodes, count_unknown=loss.count_unknown)
        self._unlogged[kind] = loss
        if self._timer is None:
            self._flush()

    def close(self) -> None:
        """Log what is left. Later losses are logged at once, because the event loop may end."""
        self.is_closed = True
        if self._timer is not None:
            self._timer.cancel()
        self._flush()

    def _flush(self) -> None:
        self._timer = None
        reasons = [loss.reason for loss in self._unlogged.values()]
        if self._unlogged_interruption:
            reasons.append(self._unlogged_interruption)
        self._unlogged.clear()
        self._unlogged_interruption = ""

        if reasons and not self.is_closed:
            with suppress(RuntimeError):  # a program may call `report_slow` outside an event loop
                self._timer = asyncio.get_running_loop().call_later(LOSS_REPORT_S, self._flush)
        for reason in reasons:
            _log.warning("messages.lost reason=%s", reason)


_MAX_LEFT = 1_024
_NO_NOTICE = Slow(0)


class Reports:
    """The reports of one client.

    Args:
        on_state: the program's callback for states.
        tasks: the tasks of the client.
    """

    def __init__(self, on_state: StateCallback | None, tasks: Tasks) -> None:
        self.slow_notices = 0
        """How often the state `slow` was reported."""
        self.dropped = 0
        """The sum of its `dropped`."""
        self.refused = 0
        """Number of frames that the gateway refused, and that no call of this client waited for."""
        self._not_retained: MajulaError | None = None  # the first such refusal that was not raised yet
        self._on_state = on_state
        self._tasks = tasks
        self._left: deque[tuple[Awaitable[object], Context]] = deque()
        self._finishing: asyncio.Task[None] | None = None
        self._unlogged = 0
        self._refusals_from = 0.0  # loop time before which no further refusal is logged
        self._loss_log = _LossLog()
        self._notice = _NO_NOTICE  # the SLOW that is being reported

    def state(self, state: State) -> None:
        """Call the program's callback."""
        if state.name == "closed":
            self._loss_log.close()
        if self._on_state is not None:
            try:
                self.follow(self._on_state(state))
            except (SystemExit, KeyboardInterrupt) as error:
                end_program(error)
            except BaseException:
                _log.exception("callback.failed state=%s", state.name)

    def follow(self, result: object) -> None:
        """Await what `on_state` or `on_error` has returned, if it is an awaitable, after the earlier ones."""
        if result is None or not must_be_awaited(result):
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

    def notice(self, header: Slow, report_slow: Callable[[str, int], None]) -> None:
        """Report a SLOW of the gateway through the client's `report_slow`, which calls `slow`."""
        # Programs override that method with two parameters, so the flags cannot be its arguments.
        self._notice = header
        try:
            report_slow("", header.dropped_messages)
        finally:
            self._notice = _NO_NOTICE

    def slow(self, topic: str, dropped: int) -> None:
        """Report dropped messages. topic: the subscription whose queue was full; empty: a node dropped or lost them."""
        self.slow_notices += 1
        self.dropped += dropped
        loss = _slow_state(topic, dropped, between_nodes=self._notice.between_nodes, count_unknown=self._notice.count_unknown)
        # `closed` is the last state that the callback gets.
        if self._on_state is None or self._loss_log.is_closed:
            self._loss_log.add(loss)
        else:
            self.state(loss)

    def interrupted(self, reason: str) -> None:
        """Report that the connection of a client with subscriptions has ended. `on_state` gets `disconnected` instead."""
        if self._on_state is None:
            self._loss_log.add_interruption(reason)

    def refusal(self, error: MajulaError, method: str, now: float) -> None:
        """Log one line a second at most, because refusals often come by the thousand. `refused` counts all."""
        self.refused += 1
        if "not_retained" in error.detail:
            self.note_not_retained(error)
        if now < self._refusals_from:
            self._unlogged += 1
            return
        more = f" ({self._unlogged} more since the last of these lines)" if self._unlogged else ""
        self._refusals_from = now + _REFUSAL_LOG_S
        self._unlogged = 0
        _log.warning("request.refused method=%s code=%s error=%s%s", method, error.code, error, more)

    def note_not_retained(self, error: MajulaError) -> None:
        """Keep an error for `raise_not_retained`, unless an earlier one waits."""
        if self._not_retained is None:
            self._not_retained = error

    def raise_not_retained(self) -> None:
        """Raise the first refusal of a retained value since the last call, if there was one."""
        error = self._not_retained
        self._not_retained = None
        if error is not None:
            raise error


@contextmanager
def noted_on(error: BaseException | None) -> Iterator[None]:
    """Close a client in this block. A refusal must not take the place of a cancellation, or of the program's own error."""
    try:
        yield
    except MajulaError as refusal:
        if error is None:
            raise
        error.add_note(f"While the client closed: {refusal}")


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
