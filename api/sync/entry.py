"""`majula.sync.connect`, where a synchronous program begins."""

from __future__ import annotations

import atexit
import logging
import os
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from types import TracebackType
from typing import Any, Literal

from majula.api.sdk.client import Client as AsyncClient
from majula.api.sdk.client import connect as connect_async
from majula.api.sdk.middleware import Middleware
from majula.api.sdk.outbox import BUFFER_BYTES
from majula.api.sdk.payloads import Codec
from majula.api.sdk.state import StateCallback
from majula.api.sdk.subscription import DRAIN_S
from majula.api.sdk.tokens import TokenCallback
from majula.api.sdk.transport import CONNECT_S
from majula.api.sdk.trust import Trust
from majula.api.sync.client import Client
from majula.api.sync.session import open_sessions
from majula.api.sync.thread import LoopThread, join_callbacks
from majula.errors import ConnectionLost, InvalidRequest, MajulaError

_log = logging.getLogger("majula.sdk")

THREADS = 16

_POLL_S = 0.005

_registered_in = os.getpid()
"""The process that has last registered `_close_all`."""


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
    threads: int = THREADS,
    per_process: bool = False,
) -> Client:
    """A connected client: `with majula.sync.connect() as client`, or `close()` at the end.

    It has the methods of the asyncio client, whose event loop runs in a private thread. Any thread may use it. Callbacks and
    functions are plain, and run in threads of the client: they may block, and may use the client.

    Args:
        on_state: called with each `State`, in a thread of its own. Without it, lost messages are logged as warnings.
        threads: limit for callbacks and functions that run at one time; more wait. Each worker of a store may use as many again.
        per_process: do not connect now. Each process that uses the client gets a session of its own at its first use, which then
            raises the errors below. For a module that a server imports before it forks its workers.
        The others are those of `majula.connect`.
    Raises:
        NoSuchNode, InvalidRequest, ConnectionLost, Conflict, Unauthorized, PermissionDenied: as `majula.connect` and its client.
    """
    make = partial(
        connect_async,
        address=address,
        client_id=client_id,
        token=token,
        trust=trust,
        encoding=encoding,
        timeout_s=timeout_s,
        buffer_bytes=buffer_bytes,
        concurrency=concurrency,
        codec=codec,
        wait=wait,
        agent=agent,
        middleware=middleware,
    )
    start = partial(_start, make, on_state, threads)
    return _PerProcess(start) if per_process else start()


def _start(make: Callable[..., AsyncClient], on_state: StateCallback | None, threads: int, **changed: Any) -> Client:
    thread = LoopThread("majula", threads=threads)
    try:
        made = make(on_state=None if on_state is None else thread.in_order(on_state), **changed)
        client = Client(thread.wait(_connected(made)), thread)
    except BaseException:
        thread.stop()
        raise
    open_sessions.add(client)
    _close_all_with_child()
    return client


async def _connected(client: AsyncClient) -> AsyncClient:
    return await client


class _Attempt:
    """One thread's attempt to connect. Others poll it, because a signal handler could leave the lock of a future taken."""

    def __init__(self) -> None:
        self.client: Client | None = None
        self.error: MajulaError | None = None
        self._thread_id = threading.get_ident()

    def wait(self) -> Client:
        """Return the client, or raise the error of the attempt."""
        while self.client is None:
            if self.error is not None:
                raise self.error
            if self._thread_id == threading.get_ident():  # it would wait for itself
                raise ConnectionLost("the client is not connected yet: this signal handler has interrupted its first use")
            time.sleep(_POLL_S)
        return self.client


class _PerProcess(Client):
    """Stands for another client in each process."""

    def __init__(self, start: Callable[..., Client]) -> None:
        self._start = start
        self._by_pid: dict[int, _Attempt] = {}  # no lock: one from before a fork may be held, or unknown to gevent
        self._closed_in = 0

    def __getattr__(self, name: str) -> Any:
        if name not in ("_async", "_thread", "_inbox"):  # what all methods work with
            raise AttributeError(name)
        return getattr(self._own(), name)

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self._closed_in = os.getpid()
        attempt = self._by_pid.get(self._closed_in)
        if attempt is None:
            return
        try:
            client = attempt.wait()
        except MajulaError:  # it has failed, or `_own` closes its client after this signal handler
            return
        client.__exit__(kind, error, trace)

    def close(self) -> None:
        self.__exit__(None, None, None)

    def drain(self, *, timeout_s: float = DRAIN_S) -> None:
        if os.getpid() in self._by_pid:
            super().drain(timeout_s=timeout_s)
        self.close()

    def _own(self) -> Client:
        """The client of this process. Threads that come while it connects share that attempt; after a failure, the next use tries
        again."""
        pid = os.getpid()
        attempt = self._by_pid.get(pid)
        if attempt is None:
            if pid == self._closed_in:
                raise ConnectionLost("the client is closed")
            new = _Attempt()
            try:
                attempt = self._by_pid.setdefault(pid, new)
                if attempt is new:
                    new.client = self._start()
            except BaseException as error:
                if self._by_pid.get(pid) is new:
                    del self._by_pid[pid]
                new.error = error if isinstance(error, MajulaError) else ConnectionLost("connecting was interrupted")
                raise
            if pid == self._closed_in:  # while it was connecting
                self.close()
        return attempt.wait()


@contextmanager
def redirected(client: Client, address: str, token: str) -> Iterator[None]:
    """Within the block, a client with `per_process` has another session, at this address. For `SyncNode.redirect`."""
    if not isinstance(client, _PerProcess):
        raise InvalidRequest("only a client of `majula.sync.connect(per_process=True)` can be redirected")
    former = client._start, client._by_pid, client._closed_in
    client._start = partial(client._start, address=address, token=token, trust=None)
    client._by_pid = {}
    client._closed_in = 0
    try:
        yield
    finally:
        try:
            client.close()
        finally:
            client._start, client._by_pid, client._closed_in = former


@atexit.register
def _close_all() -> None:
    """After the program's last thread: let running callbacks and functions finish, and write the published messages."""
    until = time.monotonic() + DRAIN_S
    try:
        for client in list(open_sessions):
            client._finish_running(max(0.0, until - time.monotonic()))
    finally:
        for client in list(open_sessions):
            try:
                client.close()
            except MajulaError as error:  # no caller is left to get it, and the other clients must be closed too
                _log.error("close.failed error=%s", error)
    join_callbacks(until)


def _close_all_with_child() -> None:
    """Register `_close_all` again in a forked child of `multiprocessing`, which drops the `atexit` functions of its parent."""
    global _registered_in  # noqa: PLW0603 - `atexit` belongs to the process
    multiprocessing = sys.modules.get("multiprocessing")
    if _registered_in != os.getpid() and multiprocessing is not None and multiprocessing.parent_process() is not None:
        _registered_in = os.getpid()
        atexit.register(_close_all)
