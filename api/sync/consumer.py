"""`Consumer` of the synchronous client."""

from __future__ import annotations

from majula.api.sdk.consumer import Consumer as AsyncConsumer
from majula.api.sdk.subscription import DRAIN_S
from majula.api.sync.session import Wrapper


class Consumer(Wrapper[AsyncConsumer]):
    """A running worker of a store; made by `store.consume`. It ends with `drain`, `stop`, or its client."""

    def wait(self) -> None:
        """Return when the worker has ended. A program that only consumes waits here.

        Raises:
            PermissionDenied, InvalidRequest: the store has begun to refuse its fetches.
            Unavailable: its process pool is broken, or it cannot start child processes.
            ConnectionLost: the node has ended the client's session for good, or the client is closed.
        """
        self._thread.wait(self._async.wait())

    def drain(self, *, timeout_s: float = DRAIN_S) -> None:
        """Fetch no more, and return when the messages at hand, and those on their way, are handled and settled.

        It does not wait for a handler that is past its `handler_timeout_s`, except for the cleanup in a child process.

        Raises:
            DeadlineExceeded: some are still being handled, and go on until `stop` hands them back.
        """
        self._thread.wait(self._async.drain(timeout_s=timeout_s))

    def stop(self) -> None:
        """Fetch no more, and give the running handlers a second to finish.

        The others go on in their threads. Their messages are handed back for `ack_s` later, which counts as no failure.
        A handler in a child process is interrupted instead, and has 2 s to clean up. Its child is then killed, and its message is
        handed back at once.
        """
        self._thread.wait(self._async.stop())
