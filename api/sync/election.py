"""`Duty` of the synchronous client."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator

from majula.api.sdk.election import Duty as AsyncDuty
from majula.api.sync.thread import LoopThread
from majula.errors import ConnectionLost


class Duty:
    """One duty of this program in an election group; made by `client.election`. Once it is lost, it does not come back."""

    def __init__(self, duty: AsyncDuty, thread: LoopThread) -> None:
        self._async = duty
        self._thread = thread

    @property
    def group(self) -> str:
        """The election group."""
        return self._async.group

    @property
    def token(self) -> str:
        """The fencing token. That of a later duty sorts higher, so a resource can refuse a former holder."""
        return self._async.token

    @property
    def valid_until(self) -> float:
        """The `time.monotonic()` at which the duty ends. Each heartbeat moves it."""
        return self._async.valid_until

    @property
    def is_valid(self) -> bool:
        """Whether the program is still on duty. It reads the clock, so it is also right just after a pause or a suspend."""
        return self._async.is_valid

    def lost(self, timeout_s: float | None = None) -> str | None:
        """Wait until the duty has ended, and return the reason.

        Args:
            timeout_s: seconds to wait; None: without end.
        Returns:
            None if the program is still on duty after that time.
        """
        try:
            return self._thread.wait(self._lost(timeout_s))
        except ConnectionLost as error:
            return error.message

    async def _lost(self, timeout_s: float | None) -> str | None:
        try:
            async with asyncio.timeout(timeout_s):
                return await self._async.lost()
        except TimeoutError:
            # After a pause of the process, this timer may fire before that of the duty.
            return None if self.is_valid else await self._async.lost()


async def _enter(election: contextlib.AbstractAsyncContextManager[AsyncDuty], entered: contextlib.AsyncExitStack) -> AsyncDuty:
    duty = await entered.enter_async_context(election)

    async def leave_with_loop() -> None:
        """If the client is closed within the block. Its loop would close the nested generators at once, and log their errors."""
        try:
            await asyncio.Event().wait()
        finally:
            await duty.lost()
            await entered.aclose()

    entered.callback(asyncio.create_task(leave_with_loop(), name="majula election").cancel)
    return duty


@contextlib.contextmanager
def on_duty(election: contextlib.AbstractAsyncContextManager[AsyncDuty], thread: LoopThread) -> Iterator[Duty]:
    """The block of an election or a lock, for another thread."""
    entered = contextlib.AsyncExitStack()  # Ctrl-C may come when the duty has begun, but has not reached this thread
    try:
        yield Duty(thread.wait(_enter(election, entered)), thread)
    finally:
        with contextlib.suppress(ConnectionLost):  # the candidate has ended with the client
            thread.wait(entered.aclose())
