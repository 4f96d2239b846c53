"""A command that runs many times, as the handler of a worker or the check of a duty: its input, output, time limit and end."""

from __future__ import annotations

import asyncio
import errno
import os
import sys
from asyncio.subprocess import DEVNULL, PIPE
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import IO, cast

from majula.api.cli.output import printable
from majula.api.cli.user_command import (
    GRACE_S,
    MAX_ERROR_BYTES,
    CommandFailed,
    end_command,
    script_hint,
    why_failed,
    with_last_line,
)
from majula.api.sdk.failures import NoChild
from majula.system.files import unnamed_file
from majula.system.programs import OWN_GROUP, inner_groups
from majula.wire.values import Encoded, encode_value, to_json_or_msgpack

_STDOUT = 1
_STDERR = 2
_MAX_UNWRITTEN_BYTES = 64 << 10
_MAX_LEFT_OVER_BYTES = 4 << 20  # more than the two pipes of a command hold


class Output:
    """The worker's standard output and error. A thread writes them, so that a slow reader costs no job its lease.

    Commands do not inherit these streams: after the reader has left, each job would fail, and become a dead letter.
    """

    def __init__(self, on_error: Callable[[], None]) -> None:
        self._on_error = on_error
        self._thread = ThreadPoolExecutor(1, "output")
        self.error: OSError | None = None
        """Why some output was lost."""

    def write(self, descriptor: int, data: bytes) -> asyncio.Future[None]:
        """Write after all earlier data. The caller bounds how much of its own waits."""
        loop = asyncio.get_running_loop()
        return loop.run_in_executor(self._thread, self._write_all, loop, descriptor, data)

    def say(self, text: str) -> asyncio.Future[None]:
        """Write a line of the worker itself to standard error."""
        line = printable(text) + os.linesep
        return self.write(_STDERR, line.encode())

    def _write_all(self, loop: asyncio.AbstractEventLoop, descriptor: int, data: bytes) -> None:
        try:
            while data:
                written = os.write(descriptor, data)
                data = data[written:]
        except OSError as error:
            self.error = error
            loop.call_soon_threadsafe(self._on_error)


class _Process(asyncio.SubprocessProtocol):
    """One run of the command. Unlike asyncio's `Process`, it tells of the exit while a background process holds the pipes."""

    def __init__(self, output: Output | None, tell_guard: Callable[[str], None]) -> None:
        loop = asyncio.get_running_loop()
        self._output = output
        self._tell_guard = tell_guard
        self._credit_bytes = _MAX_UNWRITTEN_BYTES
        self._open_pipes = {_STDOUT, _STDERR}
        self.transport: asyncio.SubprocessTransport
        self.exited: asyncio.Future[None] = loop.create_future()
        self.closed: asyncio.Future[None] = loop.create_future()
        self.last_write: asyncio.Future[None] | None = None
        self.errors = b""
        """The end of its standard error."""

    @property
    def pid(self) -> int:
        return self.transport.get_pid()

    @property
    def returncode(self) -> int | None:
        return self.transport.get_returncode()

    async def wait(self) -> None:
        await asyncio.wait([self.exited, self.closed])

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.SubprocessTransport", transport)
        self._tell_guard(f"+{self.pid}")

    def pipe_data_received(self, fd: int, data: bytes) -> None:
        if fd == _STDERR:
            self.errors = (self.errors + data)[-MAX_ERROR_BYTES:]
        if self._output is None:
            return
        self._add_credit(-len(data))
        self.last_write = self._output.write(fd, data)
        self.last_write.add_done_callback(lambda _: self._add_credit(len(data)))

    def pipe_connection_lost(self, fd: int, exc: Exception | None) -> None:
        self._open_pipes.remove(fd)
        if not self._open_pipes:
            self.closed.set_result(None)

    def process_exited(self) -> None:
        self._add_credit(_MAX_LEFT_OVER_BYTES)  # The pipes are closed soon, however slow the worker's reader is.
        self.exited.set_result(None)

    def _add_credit(self, size_bytes: int) -> None:
        """Read the pipes only while there is credit, so that a flood of output waits in the command."""
        self._credit_bytes += size_bytes
        for descriptor in self._open_pipes:
            pipe = cast("asyncio.ReadTransport", self.transport.get_pipe_transport(descriptor))
            if self._credit_bytes > 0:
                pipe.resume_reading()
            else:
                pipe.pause_reading()


class Runner:
    """Runs the command one time after the other, or several times at once, within a block of `guarded`.

    Args:
        output: takes what the command writes; None: that is dropped.
    """

    def __init__(self, command: Sequence[str], time_limit_s: float | None, output: Output | None) -> None:
        self._command = command
        self._time_limit_s = time_limit_s
        self._output = output
        self._endings: set[asyncio.Task[None]] = set()
        self._guard: asyncio.StreamWriter

    @asynccontextmanager
    async def guarded(self, *file_prefixes: str) -> AsyncIterator[None]:
        """No command outlives this block, nor this process if that is killed. Nor does a temporary file with such a prefix."""
        words = (sys.executable, "-P", "-m", "majula.system.programs.guard", *file_prefixes)
        guard = await asyncio.create_subprocess_exec(*words, stdin=PIPE, stdout=DEVNULL, **OWN_GROUP)
        assert guard.stdin is not None
        self._guard = guard.stdin
        try:
            yield
        finally:
            await asyncio.gather(*self._endings)
            guard.stdin.close()
            await guard.wait()

    async def run(self, payload: object, variables: Mapping[str, str]) -> None:
        """Run the command. Its process group has ended when this returns, raises or is cancelled.

        Args:
            payload: its standard input.
            variables: they are added to its environment.
        Raises:
            CommandFailed: the attempt has failed.
            NoChild: the command cannot be started, which is no fault of the payload.
        """
        # Shielded, because asyncio kills only the first process of a command whose start is cancelled.
        starting = asyncio.create_task(self._start(payload, variables))
        try:
            process = await asyncio.shield(starting)
            await asyncio.wait([process.exited], timeout=self._time_limit_s)
            code = process.returncode
            if code is not None:
                await asyncio.wait([process.closed], timeout=GRACE_S)  # A filter such as `tee` may still be writing.
        finally:
            await self._finish(starting)
        if process.last_write is not None:
            await asyncio.shield(process.last_write)
        if code is None:
            raise CommandFailed(with_last_line(f"not finished within the time limit of {self._time_limit_s:g} s", process.errors))
        if code:
            raise CommandFailed(why_failed(code, process.errors))

    async def _start(self, payload: object, variables: Mapping[str, str]) -> _Process:
        protocol = partial(_Process, self._output, self._tell_guard)
        try:
            with await asyncio.to_thread(_input_file, payload) as given:
                _, process = await asyncio.get_running_loop().subprocess_exec(
                    protocol, *self._command, stdin=given, env={**os.environ, **variables}, **OWN_GROUP
                )
        except UnicodeEncodeError as error:
            raise CommandFailed(f"a name or id does not fit this process's encoding {error.encoding}; use UTF-8") from None
        except OSError as error:
            if error.errno == errno.E2BIG:
                name = max(variables, key=lambda name: len(variables[name]))
                raise CommandFailed(f"{name} is too long for the environment: {len(variables[name])} characters") from None
            hint = script_hint(error.errno) if error.filename == self._command[0] else ""
            raise NoChild(f"{self._command[0]!r} cannot be started: {error.strerror}{hint}") from None
        return process

    async def _finish(self, starting: asyncio.Task[_Process]) -> None:
        """End what is left of a command. A stop waits for that too, or another worker could run the job beside it."""
        ending = asyncio.create_task(self._end(starting))
        self._endings.add(ending)
        ending.add_done_callback(self._endings.discard)
        try:
            await asyncio.shield(ending)
        except asyncio.CancelledError:
            await asyncio.shield(ending)
            raise

    async def _end(self, starting: asyncio.Task[_Process]) -> None:
        await asyncio.wait([starting])
        if starting.exception() is not None:
            return
        process = starting.result()
        await end_command(process, await asyncio.to_thread(inner_groups, process.pid) if process.returncode is None else ())
        self._tell_guard(f"-{process.pid}")
        with suppress(PermissionError):  # It kills a process that still runs, and this one belongs to another user.
            process.transport.close()

    def _tell_guard(self, line: str) -> None:
        if not self._guard.is_closing():  # Somebody may have killed it.
            self._guard.write(f"{line}\n".encode())


def _input_file(payload: object) -> IO[bytes]:
    """A temporary file with the payload. A pipe would end early if the worker died, and the command would act on a part."""
    data = _as_bytes(payload)
    if not data:
        return open(os.devnull, "rb")  # It needs no folder that can be written to.
    file = unnamed_file()
    try:
        file.write(data)
        file.seek(0)
    except OSError:
        file.close()
        raise
    return file


def _as_bytes(payload: object) -> bytes:
    """Bytes and JSON text as they are, text as UTF-8, and any other value as the JSON that a fetch by HTTP gives."""
    if isinstance(payload, Encoded):
        return payload.data
    if isinstance(payload, bytes):
        return payload
    if isinstance(payload, str):
        return payload.encode()
    return to_json_or_msgpack(encode_value(payload)[1])
