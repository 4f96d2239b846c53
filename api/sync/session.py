"""`Session`: the methods of the synchronous client that are written by hand, and helpers for the generated ones."""

from __future__ import annotations

import contextlib
import os
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Generator, Iterable, Iterator
from types import TracebackType
from typing import Any, Literal, Self, cast, overload

from majula.api.sdk import signals
from majula.api.sdk.client import Client as AsyncClient
from majula.api.sdk.consumer import note_exit
from majula.api.sdk.message import PrivateMessage
from majula.api.sdk.state import noted_on
from majula.api.sdk.subscription import DRAIN_S
from majula.api.sdk.transfer import Transfer
from majula.api.streams import MAX_STREAM_S
from majula.api.sync.election import Duty, on_duty
from majula.api.sync.iterators import Fetched, next_in_loop
from majula.api.sync.subscription import Subscription
from majula.api.sync.thread import LoopThread, check_plain
from majula.election.operations import OVERTIME_MS
from majula.errors import Cancelled, ConnectionLost, DeadlineExceeded, MajulaError
from majula.transfer.operations import TransferLine
from majula.wire.values import Encoded

_OnProgress = Callable[[TransferLine], object]

open_sessions: set[Session] = set()
"""The clients that `connect` has made, until they are closed. The end of the program closes the rest."""


class Wrapper[A]:
    """A blocking wrapper of an asyncio object, usable from several threads at once.

    Args:
        found: an object of the asyncio client, in the event loop of `thread`.
    """

    def __init__(self, found: A, thread: LoopThread) -> None:
        self._async = found
        self._thread = thread

    def _in_thread(self, callback: Callable[..., Any] | None) -> Any:
        return None if callback is None else self._thread.in_thread(callback)

    def _plain(self, callback: Callable[..., Any] | None) -> Any:
        """Check a callback that the program's own thread will run."""
        if callback is not None:
            check_plain(callback)
        return callback

    def _iterated[T](self, values: AsyncIterator[T]) -> Iterator[T]:
        while True:
            try:
                yield self._thread.wait(next_in_loop(values))
            except StopAsyncIteration:
                return


class Session(Wrapper[AsyncClient]):
    """One program's session with a node. The thread ends with it.

    Args:
        found: a connected asyncio client, in the event loop of `thread`.
        client: the earlier name of `found`.
    """

    def __init__(
        self, found: AsyncClient | None = None, thread: LoopThread | None = None, *, client: AsyncClient | None = None
    ) -> None:
        client = client or found
        if client is None or thread is None:
            raise TypeError("a synchronous client needs `client` and `thread`; majula.sync.connect() makes both")
        super().__init__(client, thread)
        client._provider.lacks_thread = thread.lacks_thread
        self._inbox: Fetched[PrivateMessage] = Fetched(thread, "private message")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        note_exit(self._async._consumers, error)
        with noted_on(error):
            self.close()

    def close(self) -> None:
        """End the session for good: write published messages, fail open calls with ConnectionLost. Again does no harm.

        A callback may finish the message that it works on. Workers of stores hand their messages back, as at their `stop`. The
        log says what is cut off. `drain` finishes everything before.

        Raises:
            MajulaError: a retained value is not stored, or not confirmed; see `flush`. The client is closed all the same.
        """
        try:
            if self._thread.is_usable:  # else it is closed already, or belongs to the parent of this process
                self._thread.wait(self._async.close())
        except ConnectionLost:
            if not self._thread.is_stopping:  # else another thread or a signal handler has closed the client
                raise
        finally:
            open_sessions.discard(self)
            self._thread.stop()

    def drain(self, *, timeout_s: float = DRAIN_S) -> None:
        """Finish what was begun, then close the client.

        New calls, jobs, private messages and messages of queue groups are not taken any more. Running calls, streams and jobs
        finish; they can still read subscriptions and call this client's functions. Then callbacks handle the messages that have
        come, published messages are written, and private messages are acknowledged or given up.

        Args:
            timeout_s: seconds to wait for all of this.
        Raises:
            DeadlineExceeded: something was left, and is cut off; the log says what.
            ConnectionLost: the connection broke during the drain, and running calls with it.
        """
        try:
            self._thread.wait(self._async.drain(timeout_s=timeout_s))
        finally:
            self.close()

    def run_until_stopped(self, *, timeout_s: float = DRAIN_S) -> None:
        """Serve until SIGTERM or Ctrl-C, then `drain` and return. It also returns when the program closes the client.

        A second signal cuts the drain off. One signal stops all clients that wait here; after the last, the former signal
        handlers are back. Only the main thread can catch signals. In another thread this method hears them while a client of the
        main thread waits here too; otherwise it only waits until the client is closed.

        Args:
            timeout_s: seconds for the drain.
        Raises:
            DeadlineExceeded: the drain has cut something off; the log says what.
            Cancelled: a second signal has cut the drain off.
            ConnectionLost: the connection broke during the drain, and running calls with it.
            Unavailable: a worker of a store was broken and has ended, so the client has drained without a signal.
            Unauthorized, PermissionDenied, ProtocolError: the gateway refuses this client for good, as after a revocation;
                or the user of its signed token is no longer logged in.
        """
        with signals.caught():
            try:
                self._thread.wait(self._async.run_until_stopped(timeout_s=timeout_s))
            except Cancelled, DeadlineExceeded:
                self.close()
                self._thread.abandon_callbacks()
                raise
            except ConnectionLost:
                if not self._thread.is_stopping:  # else another thread has closed the client
                    self.close()
                    raise
                self._async._raise_refusal()
            except MajulaError:
                self.close()
                raise
            self.close()

    def _encoded(self, payload: object) -> object:
        """Encode a payload once for both ways of a publication. After a refused direct write, its iterators would be empty."""
        if type(payload) is bytes or self._async._middleware:  # middleware must see the errors, and allows no direct write
            return payload
        return Encoded(*self._async._encode(payload))

    def _publish_directly(self, topic: str, payload: object, retain: bool, headers: dict[str, str] | None) -> bool:
        """Write a message from this thread. Return False if it must go through the loop."""
        thread = self._thread
        return thread.may_bypass() and self._async.direct.publish(topic, payload, retain, headers, thread.call)

    def _private_messages(self) -> Iterator[PrivateMessage]:
        """Iterate over private messages. One that an interrupted iteration has fetched goes to the next iteration."""
        while True:
            try:
                yield self._inbox.take(self._fetch_private_message)
            except StopAsyncIteration:
                return

    async def _fetch_private_message(self) -> list[PrivateMessage]:
        messages = cast("AsyncGenerator[PrivateMessage]", self._async.messages())
        async with contextlib.aclosing(messages):
            return [await anext(messages)]

    def _finish_running(self, timeout_s: float) -> None:
        with contextlib.suppress(MajulaError):  # `close` logs what is left
            self._thread.wait(self._async._finish_running(timeout_s))

    def flush(self, *, timeout_s: float = 10.0) -> None:
        """Return when the gateway has read everything that this client has sent so far, and its retained values are stored.

        Raises:
            ConnectionLost: the connection is broken or missing, or an earlier one broke with retained values under way.
            DeadlineExceeded: it did not answer in time.
            LimitReached, TooLarge, Overloaded, Unavailable, PermissionDenied: a message with `retain` since the last flush is not
                retained. The error is that of the first such message.
        """
        self._thread.wait(self._async.flush(timeout_s=timeout_s))

    def upload(
        self,
        peer: str,
        local_path: str | os.PathLike[str],
        remote_path: str,
        *,
        overwrite: bool = False,
        perms: bool = False,
        exclude: str | Iterable[str] = (),
        dry_run: bool = False,
        id: str = "",
        on_progress: _OnProgress | None = None,
    ) -> TransferLine:
        """Copy a file or folder to another node, and wait for the end. Ctrl-C leaves it running.

        Args:
            peer: the other node.
            local_path: a path at this client's node. A relative one starts at the first entry of `files`, not at the current
                directory.
            remote_path: a path within `files` of `peer`. A target that ends with `/` is the folder for the copy.
            overwrite: replace files that exist.
            perms: copy modes exactly, also to files that the target has already.
            exclude: patterns of what is not to be copied, such as `*.log` or `/build/`.
            dry_run: change nothing; `changes` of the result says what a copy would do.
            id: the id of the transfer. While the node lists it, the same call follows that transfer instead of starting another.
            on_progress: is called in this thread at each change.
        Raises:
            NotFound: the source does not exist, or no path leads to `peer`.
            Conflict: the target exists, another transfer writes it, the source keeps changing, or `id` has other parameters.
            Incomplete: something was left out, and the rest has arrived; `omissions` in the detail names it.
            InvalidRequest: `files` does not allow a path.
            DiskFull: the target has no room.
        """
        transfer = self._async.upload(
            peer, local_path, remote_path, overwrite=overwrite, perms=perms, exclude=exclude, dry_run=dry_run, id=id
        )
        return self._followed(transfer, on_progress)

    def download(
        self,
        peer: str,
        remote_path: str,
        local_path: str | os.PathLike[str],
        *,
        overwrite: bool = False,
        perms: bool = False,
        outward_links: bool = False,
        exclude: str | Iterable[str] = (),
        dry_run: bool = False,
        id: str = "",
        on_progress: _OnProgress | None = None,
    ) -> TransferLine:
        """Copy a file or folder from another node. Arguments and errors are those of `upload`.

        Args:
            outward_links: also make symbolic links that point out of the copy. Other programs may follow them.
        """
        transfer = self._async.download(
            peer,
            remote_path,
            local_path,
            overwrite=overwrite,
            perms=perms,
            outward_links=outward_links,
            exclude=exclude,
            dry_run=dry_run,
            id=id,
        )
        return self._followed(transfer, on_progress)

    def watch_transfer(self, id: str, peer: str = "", *, on_progress: _OnProgress | None = None) -> TransferLine:
        """Follow a transfer that was started before. Only a token that is limited to some nodes needs `peer`."""
        return self._followed(self._async.watch_transfer(id, peer), on_progress)

    def _followed(self, transfer: Transfer, on_progress: _OnProgress | None) -> TransferLine:
        for line in self._iterated(aiter(transfer)):
            if on_progress is not None:
                on_progress(line)
        return line

    @contextlib.contextmanager
    def tunnel(
        self,
        to: str,
        target: str | int,
        *,
        listen: str | int = "",
        node: str = "",
        name: str = "",
        protocol: Literal["tcp", "udp"] = "tcp",
    ) -> Iterator[str]:
        """Open a port that reaches a service behind another node, until the `with` block ends.

        The port also closes 30 s after this client has lost its node.

        Args:
            to: the node that connects to the service. Its `tunnel.expose` must allow it.
            target: address of the service as that node sees it, or a port of its 127.0.0.1.
            listen: a port of 127.0.0.1; empty: a free one.
            node: the node that listens; empty: this client's.
            name: the name of the tunnel in `tunnels`; empty: made from the port.
            protocol: the protocol of the service.
        Returns:
            Where it listens, `host:port`.
        Raises:
            PermissionDenied: the token lacks the scope `tunnel:` with the name of the node `to`.
            Conflict: the port is in use.
        """
        tunnel = self._async.tunnel(to, target, listen=listen, node=node, name=name, protocol=protocol)
        address = self._thread.wait(tunnel.__aenter__())
        try:
            yield address
        finally:
            self._thread.wait(tunnel.__aexit__(None, None, None))

    @contextlib.contextmanager
    def election(
        self,
        group: str,
        *,
        candidate: str = "",
        base_overtime_ms: int = OVERTIME_MS,
        backed_by: str = "",
        wait_s: float | None = None,
    ) -> Iterator[Duty]:
        """Join an election group, and stand by until this program is on duty. The end of the block leaves the group.

        The block is not interrupted when the duty is lost: use `lost` or `is_valid` of the duty. Standing by survives lost
        connections; a duty ends with its connection.

        Args:
            group: name of the group.
            candidate: name of this program in it; empty: the client id.
            base_overtime_ms: silence after which a candidate is given up, 100 ms to an hour; the same for the whole group.
            backed_by: a Raft group that decides, so that two duties never overlap. Empty: a partition can put two on duty.
            wait_s: seconds to stand by at most; 0: only try; None: without end.
        Raises:
            DeadlineExceeded: another candidate is on duty after `wait_s`; `holder` in the detail names it.
            Unavailable: after `wait_s`, the node or the Raft group cannot tell.
            Conflict: the candidate has joined already, or the others have another `base_overtime_ms` or `backed_by`.
            PermissionDenied: the token lacks the scope `elect:` with the name of the group, or `raft:` with `backed_by`.
            ConnectionLost: the client is closed.
        """
        election = self._async.election(
            group, candidate=candidate, base_overtime_ms=base_overtime_ms, backed_by=backed_by, wait_s=wait_s
        )
        with on_duty(election, self._thread) as duty:
            yield duty

    @overload
    def stream[T](
        self,
        function: str,
        arguments: object = None,
        *,
        timeout_s: float = MAX_STREAM_S,
        first_timeout_s: float | None = None,
        provider: str = "",
        node: str = "",
        idempotent: bool = False,
        headers: dict[str, str] | None = None,
        type: type[T],
    ) -> Generator[T]: ...

    @overload
    def stream(
        self,
        function: str,
        arguments: object = None,
        *,
        timeout_s: float = MAX_STREAM_S,
        first_timeout_s: float | None = None,
        provider: str = "",
        node: str = "",
        idempotent: bool = False,
        headers: dict[str, str] | None = None,
        type: Any = None,
    ) -> Generator[Any]: ...

    def stream(
        self,
        function: str,
        arguments: object = None,
        *,
        timeout_s: float = MAX_STREAM_S,
        first_timeout_s: float | None = None,
        provider: str = "",
        node: str = "",
        idempotent: bool = False,
        headers: dict[str, str] | None = None,
        type: Any = None,
    ) -> Generator[Any]:
        """Call a generator function, and yield its items. Leaving the loop closes the generator. The result of an ordinary
        function is the only item.

        The loop ends only if the generator has ended. Otherwise it raises, after the items that have come.

        Args:
            function: its registered name.
            arguments: a map becomes keyword arguments, any other value the only argument.
            timeout_s: seconds for the whole stream, at most 3,600.
            first_timeout_s: seconds for its first item; None: `timeout_s`.
            provider: client id of the provider; empty: the gateway chooses.
            node: node of the provider; empty: any.
            idempotent: another provider is tried when one is lost before the first item.
            headers: strings for the application; the handler reads them from `majula.current_call()`.
            type: convert each item to this type. None: no conversion.
        Raises:
            MajulaError: as `call`.
        Promise: docs/promises.md, P77. Wire: docs/protocol.md, "Streamed results".
        """
        # Dropped, the asyncio generator is closed by its event loop. Waiting for that here could happen in any thread.
        for batch in self._iterated(
            self._async._stream_batches(
                function, arguments, timeout_s, first_timeout_s, provider, node, idempotent, headers, type
            )
        ):
            yield from batch

    @overload
    def rpc[F: Callable[..., Any]](self, function: F, /) -> F: ...

    @overload
    def rpc[F: Callable[..., Any]](self, /, *, name: str = "", note: str = "", idempotent: bool = False) -> Callable[[F], F]: ...

    def rpc[F: Callable[..., Any]](
        self, function: F | None = None, /, *, name: str = "", note: str = "", idempotent: bool = False
    ) -> Any:
        """Decorator: offer a plain function. Its signature becomes the metadata that `services` lists.

        It runs in a callback thread. It can be called when the gateway has read it: after `client.flush()`. `register` also
        reports a refusal.
        """

        def offer(callable_: F) -> F:
            offered = self._thread.in_thread(callable_)
            self._thread.call(lambda: self._async.rpc(name=name, note=note, idempotent=idempotent)(offered))
            return callable_

        return offer if function is None else offer(function)

    def _in_runs(self, callback: Callable[..., Any] | None) -> Any:
        return None if callback is None else self._thread.in_runs(callback)

    def _in_order(self, callback: Callable[..., object] | None) -> Any:
        return None if callback is None else self._thread.in_order(callback)

    def _subscribed(self, subscription: Any) -> Subscription:
        return Subscription(subscription, self._thread)
