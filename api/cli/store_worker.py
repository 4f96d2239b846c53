"""`majula store consume NAME CONSUMER -- COMMAND`: a worker whose handler is a command.

The SDK's `Consumer` fetches, renews the leases and settles. This module decides when the worker begins and ends.
"""

from __future__ import annotations

import asyncio
import json
import logging
import os
import secrets
import signal
from collections.abc import Coroutine, Sequence
from typing import Any

import msgspec

from majula.api.cli.command_runner import Output, Runner
from majula.api.cli.exits import Stopped
from majula.api.cli.headers_file import headers_file
from majula.api.cli.requests import NodeOptions, connect, on_stop_signals
from majula.api.cli.store_messages import store_as_typed
from majula.api.cli.user_command import CommandFailed
from majula.api.sdk.client import Client
from majula.api.sdk.consumer import Consumer
from majula.api.sdk.failures import NoChild
from majula.api.sdk.jobs import RetryLater, StoredMessage
from majula.api.sdk.verdicts import AFTER_ERROR_S, is_final
from majula.errors import Conflict, DeadlineExceeded, MajulaError
from majula.store.operations import Start
from majula.wire.headers import QUERY_HEADER

_HEADERS_FILE = "MAJULA_HEADERS_FILE"


class WorkerSettings(msgspec.Struct, frozen=True):
    """The arguments of `majula store consume`."""

    name: str
    consumer: str
    command: Sequence[str]
    start: Start
    count: int | None
    for_s: float | None
    client_id: str
    concurrency: int
    time_limit_s: float | None
    backoff_s: float
    drain_s: float


class Worker:
    """A worker that runs a command for each message, until a signal, `--count` or `--for` ends it."""

    def __init__(self, options: NodeOptions, settings: WorkerSettings) -> None:
        self._options = options
        self._settings = settings
        self._output = Output(on_error=self._begin_drain)
        self._runner = Runner(settings.command, settings.time_limit_s, self._output)
        self._file_prefix = f"majula-headers-{secrets.token_hex(8)}-"
        self._draining = asyncio.Event()
        self._cutting_off = asyncio.Event()
        self._signal = 0
        # With `--count`, a finished message keeps its turn. So no command runs for a message beyond that number.
        self._turns = asyncio.Semaphore(settings.count or settings.concurrency)
        self._finished = 0
        self._dead = 0
        self._running = 0

    async def run(self) -> None:
        """Work until the end.

        Raises:
            Stopped: a signal has ended the worker, unless that was SIGTERM and nothing was left undone.
            MajulaError: the worker cannot go on, or has not done what was asked.
            BrokenPipeError: the reader of the output has left.
        """
        logging.getLogger("majula.sdk").addFilter(_is_unreported)
        os.environ.pop(_HEADERS_FILE, None)  # A job without a file must not get that of a worker which has started this one.
        async with self._runner.guarded(self._file_prefix), connect(self._options, client_id=self._settings.client_id) as client:
            on_stop_signals(self._on_signal)
            if self._settings.for_s is not None:
                asyncio.get_running_loop().call_later(self._settings.for_s, self._begin_drain)
            consumer = await _unless(self._draining, self._begin(client))
            if consumer is not None:
                await self._serve(consumer)
            elif not self._signal:
                raise DeadlineExceeded(f"the store {self._settings.name} has not answered")
        self._check_outcome()

    async def _begin(self, client: Client) -> Consumer:
        """Start the consumer. Wait for a store that is away, as a running consumer does: this machine may be offline."""
        settings = self._settings
        store = store_as_typed(client, settings.name)
        reported_code = ""
        while True:
            try:
                consumer = await store.consume(
                    settings.consumer,
                    self._handle,
                    concurrency=min(settings.concurrency, settings.count or settings.concurrency),
                    start=settings.start,
                    backoff_s=settings.backoff_s,
                    timeout_s=self._options.timeout_s,
                )
            except MajulaError as error:
                # At the start, a conflict means a wrong name: the queue has another consumer.
                if is_final(error) or isinstance(error, Conflict) or client.state.name == "closed":
                    raise
                if error.code != reported_code:
                    reported_code = error.code
                    await self._output.say(f"waiting for the store {settings.name}: {error.message}")
                await asyncio.sleep(AFTER_ERROR_S)
            else:
                self._output.say(f"consuming {settings.name} as {settings.consumer}")
                return consumer

    async def _serve(self, consumer: Consumer) -> None:
        try:
            await _unless(self._draining, consumer.wait())
            if self._running:
                self._output.say(f"stopping: running commands have {self._settings.drain_s:g} s to finish")
            await _unless(self._cutting_off, consumer.drain(timeout_s=self._settings.drain_s))
        except DeadlineExceeded:
            if self._running:
                raise DeadlineExceeded(f"commands were cut off after the --drain of {self._settings.drain_s:g} s") from None
            raise
        finally:
            await consumer.stop()

    def _on_signal(self, number: int) -> None:
        if self._signal:
            self._cutting_off.set()
        self._signal = number
        self._begin_drain()

    def _begin_drain(self) -> None:
        self._draining.set()
        self._turns.release()  # This wakes the messages that wait for a turn, one after the other.

    async def _handle(self, message: StoredMessage) -> None:
        await self._turns.acquire()
        is_finished = False
        try:
            await self._attempt(message)
            is_finished = True
        except CommandFailed:
            if message.is_last_attempt:
                is_finished = True
                self._dead += 1
            raise
        finally:
            self._end_turn(is_finished=is_finished)

    def _end_turn(self, *, is_finished: bool) -> None:
        if self._settings.count is None or not is_finished:
            self._turns.release()
            return
        self._finished += 1
        if self._finished == self._settings.count:
            self._begin_drain()

    async def _attempt(self, message: StoredMessage) -> None:
        if self._draining.is_set():
            raise RetryLater(0)
        job = f"job {message.sequence}"
        self._running += 1
        try:
            variables = _variables(message)
            async with headers_file(message.headers, self._file_prefix) as path:
                if path is not None:
                    variables[_HEADERS_FILE] = str(path)
                await self._runner.run(message.payload, variables)
        except NoChild as error:
            await self._output.say(f"{job} is handed back: {error}")
            raise
        except CommandFailed as error:
            if self._signal:  # A service manager may have sent it to the command too.
                await self._output.say(f"{job} is handed back: {error}")
                raise RetryLater(0) from None
            fate = "becomes a dead letter" if message.is_last_attempt else "will be retried"
            await self._output.say(f"{job} has failed and {fate}: {error}")
            raise
        finally:
            self._running -= 1
        if self._output.error is not None:  # What the command has printed may be its whole result.
            raise RetryLater(0)

    def _check_outcome(self) -> None:
        count = self._settings.count
        if self._signal:
            is_normal_end = self._signal == signal.SIGTERM and count is None and not self._cutting_off.is_set()
            if not is_normal_end:
                raise Stopped(self._signal)
        if isinstance(self._output.error, BrokenPipeError):
            raise self._output.error
        if self._output.error is not None:
            raise MajulaError(f"the output cannot be written: {self._output.error.strerror}")
        if count is None:
            return
        if self._finished < count:
            left = count - self._finished
            raise DeadlineExceeded(f"{left} of {count} messages were not finished within {self._settings.for_s:g} s")
        if self._dead:
            raise MajulaError(f"{self._dead} of {count} messages became dead letters")


def _is_unreported(record: logging.LogRecord) -> bool:
    """Whether the SDK logs something that the worker has not said in one line."""
    return not (record.exc_info and isinstance(record.exc_info[1], CommandFailed | NoChild))


async def _unless[T](event: asyncio.Event, work: Coroutine[Any, Any, T]) -> T | None:
    """The result of the work. None: the event came first, and the work was cancelled."""
    working = asyncio.create_task(work)
    waiting = asyncio.create_task(event.wait())
    await asyncio.wait([working, waiting], return_when=asyncio.FIRST_COMPLETED)
    working.cancel()
    waiting.cancel()
    await asyncio.wait([working, waiting])
    return None if working.cancelled() else working.result()


def _variables(message: StoredMessage) -> dict[str, str]:
    """The message's part of the environment. The names are fixed, because a sender must not set one such as `LD_PRELOAD`."""
    stored_at = message.source_stored_at or message.stored_at  # A forwarded message has waited in its first store too.
    variables = {
        "MAJULA_TOPIC": message.topic,
        "MAJULA_ID": message.id,
        "MAJULA_HEADERS": json.dumps(message.headers),
        "MAJULA_QUERY": message.headers.get(QUERY_HEADER, ""),
        "MAJULA_STORED_AT": f"{stored_at:.3f}",
    }
    for name, value in variables.items():
        if "\0" in value:
            raise CommandFailed(f"{name} has a NUL character, which no environment can hold")
    return variables
