"""The way out of a session: what waits in the outbox and the flows goes to the connection, in one write a turn of the loop.

Each message, call and result passes this module, so its methods test attributes instead of calling functions.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from math import inf

from majula.api.sdk.calls import Caller
from majula.api.sdk.direct import DirectPublisher
from majula.api.sdk.flows import Flows
from majula.api.sdk.native import NativeConnection
from majula.api.sdk.outbox import RUN_BYTES, Outbox
from majula.api.sdk.provider import Provider
from majula.api.sdk.session_core import Phase, SessionCore
from majula.api.sdk.transport import Connection

# So many bytes are a burst, if they go out in one write, or from other threads between two writes.
_BURST_BYTES = 16_384


class Writer:
    """Writes to the present connection of a session, and holds publishers back while it is full.

    Args:
        may_lend: whether other threads may write their publications to the socket; see `direct`.
        running_loop: returns the client's event loop, or raises the error that says why there is none.
        set_timer: is called when the flows have new deadlines.
        on_lost: is called with a connection that this writer has aborted, and the reason.
        on_late_result: is called after a result was written while the session was not open.
    """

    # `attach` sets these three. They need the methods of the writer, so they are made after it.
    _flows: Flows
    _caller: Caller
    _provider: Provider

    def __init__(
        self,
        outbox: Outbox,
        core: SessionCore,
        *,
        may_lend: bool,
        running_loop: Callable[[], asyncio.AbstractEventLoop],
        set_timer: Callable[[], None],
        on_lost: Callable[[Connection, str], None],
        on_late_result: Callable[[], None],
    ) -> None:
        # The session sets the next four attributes.
        self.loop: asyncio.AbstractEventLoop | None = None
        self.connection: Connection | None = None
        self.is_open = False
        """Whether calls and messages may be written. Otherwise the outbox waits for the next session."""
        self.is_reading = False
        """Whether received frames are being handled. The session flushes after the last one."""

        self.direct = DirectPublisher(outbox)
        self.sent_bytes = 0
        self.burst_at = -inf
        """When the last burst was written, by `time.monotonic`."""

        self._outbox = outbox
        self._core = core
        self._may_lend = may_lend
        self._running_loop = running_loop
        self._set_timer = set_timer
        self._on_lost = on_lost
        self._on_late_result = on_late_result
        self._room: asyncio.Future[None] | None = None
        """Publishers wait for this future while the outbox is full."""

    def attach(self, flows: Flows, caller: Caller, provider: Provider) -> None:
        """Take the parts of the session that write through this writer."""
        self._flows = flows
        self._caller = caller
        self._provider = provider

    # --- single frames

    def send(self, frame: bytes, *, at_once: bool = False) -> None:
        """Send a frame that cannot wait for room. Without a connection it is dropped.

        Args:
            at_once: write it now instead of at the end of this turn of the loop.
        """
        connection = self.connection
        if connection is None:
            return
        if not self.is_open:
            # The frames of greeting, restoring and leaving bypass the outbox, which waits for the next session.
            self.sent_bytes += len(frame)
            connection.write(frame)
        elif not self._outbox.put(frame, reserve=True, at_once=at_once):
            self.abort("this program sends faster than the gateway reads")

    def write_result(self, frame: bytes) -> bool:
        """Write a result of this client's provider, or return False if the connection is full.

        Results leave the reserve of the outbox to other frames.
        """
        connection = self.connection
        if connection is None:
            return True  # The session ends in a moment, and its calls with it.
        if connection.paused:
            return False
        is_last = not (self.is_reading or self._provider.running)  # No other result will join it.
        if self.is_open and len(frame) < RUN_BYTES and self._outbox.put(frame, at_once=is_last):
            return True

        self.flush()  # The result must not overtake what its handler has sent.
        self.sent_bytes += len(frame)
        connection.write(frame)
        if not self.is_open:
            self._on_late_result()
        return True

    # --- all that waits

    def schedule_flush(self) -> None:
        """Flush at the end of this turn of the loop."""
        if self.loop is None or self.is_reading:
            return
        try:
            self.loop.call_soon(self.flush)
        except RuntimeError:
            self._running_loop()  # The loop is closed, and this raises an error that says so.
            raise

    def flush(self) -> None:
        """Write everything that waits, unless the session is not open or its connection is full."""
        connection = self.connection
        if connection is None or connection.paused or not self.is_open:
            return
        data = self._outbox.take()
        if self._flows.is_scheduled:
            data += self._flows.take(self._running_loop().time())
            self._set_timer()
        if data:
            self.sent_bytes += len(data)
            if len(data) >= _BURST_BYTES:
                self.burst_at = time.monotonic()
            connection.write(data)

        # The outbox has room again.
        if self._room is not None:
            self.release_publishers()
        if self._caller.waiting_calls:
            self._caller.schedule_waiting()
        if self.direct.is_wanted:
            self._lend_socket(connection)

    async def wait_for_room(self, *, timeout_s: float | None = None) -> None:
        """Return when the outbox was emptied, or the connection was lost, or after `timeout_s`."""
        if self._room is None:
            self._room = self._running_loop().create_future()
        # Unlike a plain await, this never cancels the future, for which others may wait too.
        await asyncio.wait([self._room], timeout=timeout_s)

    def release_publishers(self) -> None:
        """Wake all tasks in `wait_for_room`."""
        if self._room is not None:
            self._room.set_result(None)
            self._room = None

    def _lend_socket(self, connection: Connection) -> None:
        """Let other threads write their publications, now that the outbox is empty."""
        if self._core.phase is not Phase.OPEN:
            self.direct.end_loan()  # The session ends, and messages wait for the next one.
        elif self._may_lend and isinstance(connection, NativeConnection):
            self.direct.loan = connection.lend(self._count_direct)

    def _count_direct(self, messages: int, size_bytes: int) -> None:
        """Count what other threads have written during a loan."""
        self._outbox.count_written(messages)
        self.sent_bytes += size_bytes
        if size_bytes >= _BURST_BYTES:
            self.burst_at = time.monotonic()

    # --- the end of a connection

    def abort(self, reason: str) -> None:
        """Abort the connection. The session learns of it in the next turn of the loop, so this is safe to call from anywhere."""
        connection = self.connection
        if connection is not None:
            connection.abort()
            self._running_loop().call_soon(self._on_lost, connection, reason)

    def disconnect(self) -> Connection | None:
        """Write what waits, and close the connection. Returns that connection, or None if there was none to close."""
        self.flush()  # A BYE waits in the outbox, behind the published messages.
        connection = self.connection  # It is read after the flush, which may have found it broken.
        if connection is not None:
            connection.close()
            self.connection = None
        return connection
