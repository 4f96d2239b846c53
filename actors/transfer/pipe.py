"""A stream that a thread reads and writes. Part of the transfer actor."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import threading
from collections import deque
from collections.abc import Callable

from majula.actors.io.streams import LinkedStreams
from majula.errors import ConnectionLost, InternalError, MajulaError, ProtocolError
from majula.stream import Closed, Event, PeerEnded, Received, Stream, Writable
from majula.transfer.folders import refusal_of
from majula.transfer.protocol import BLOCK_BYTES, PIECE_BYTES, code_of, error_of, reason_of

_log = logging.getLogger(__name__)

_STEP_WRITES = 256  # tiny files begin to travel while the next ones are read
_JOINED_WRITES = 16  # from so many on, one copy costs less than a write to the stream for each
_STEP_READS = 128  # small files take long for their bytes: the sender gets credit before the thread has used up the window


def in_thread(work: Callable[[], None], node: str) -> asyncio.Future[MajulaError | None]:
    """Run the work in a thread of its own, which may hang on a disk without holding up a pool or the end of the process."""
    loop = asyncio.get_running_loop()
    result: asyncio.Future[MajulaError | None] = loop.create_future()

    def run() -> None:
        found = None
        try:
            work()
        except MajulaError as error:
            found = error.with_traceback(None)  # its frames hold blocks
        except OSError as error:
            found = refusal_of(error, node)
        except Exception as error:
            _log.exception("transfer.thread_failed")  # it ends only this transfer
            found = InternalError(f"{type(error).__name__} at node {node}")
        with contextlib.suppress(RuntimeError):  # the actor has ended
            loop.call_soon_threadsafe(lambda: None if result.cancelled() else result.set_result(found))

    threading.Thread(target=run, name="transfer", daemon=True).start()
    return result


class StreamPipe:
    """A `majula.transfer.protocol.Pipe`. The stream's window bounds what waits in either direction."""

    def __init__(self, streams: LinkedStreams, stream: Stream) -> None:
        self._streams = streams
        self.stream = stream
        self._loop = asyncio.get_running_loop()
        self._changed = threading.Condition()
        self._received: deque[memoryview] = deque()
        self._has_room = True
        self._has_peer_ended = False
        self._reason = self._code = ""
        self._unsent: list[bytes] = []
        self._unsent_bytes = self._read_bytes = self._reads = 0
        self._unread = memoryview(b"")  # the rest of the piece that the thread has taken from `_received`

    # --- in the event loop

    def run(self, work: Callable[[], None], node: str) -> asyncio.Future[MajulaError | None]:
        """Run the work by `in_thread`. The stream ends with the work, or is reset with its error."""

        def work_and_flush() -> None:
            work()
            self._flush()

        def finish(result: asyncio.Future[MajulaError | None]) -> None:
            error = ConnectionLost(f"node {node} has broken off") if result.cancelled() else result.result()
            if error is None:
                self.stream.end(self._streams.wake())
            else:
                self.reset(error)

        result = in_thread(work_and_flush, node)
        result.add_done_callback(finish)
        return result

    def reset(self, error: MajulaError) -> None:
        """End the threads of both ends."""
        self.stream.reset(reason_of(error), self._streams.wake(), code_of(error))

    def handle(self, event: Event) -> None:
        with self._changed:
            match event:
                case Received(data=data):
                    self._received.append(memoryview(data))
                case Writable():
                    self._has_room = True
                case PeerEnded():
                    self._has_peer_ended = True
                case Closed(reason=reason, code=code):
                    self._reason = reason
                    self._code = code
            self._changed.notify()

    def _pass_on(self, pieces: list[bytes], read_bytes: int) -> None:
        now = self._streams.wake()
        self.stream.consume(read_bytes, now)
        has_room = False
        for piece in pieces:
            has_room = self.stream.write(piece, now)
        if has_room:
            self.handle(Writable(self.stream))

    # --- in the thread

    @property
    def _step_bytes(self) -> int:
        """How much is written or read before the thread wakes the event loop. Long steps save CPU, short ones memory."""
        return BLOCK_BYTES if self._streams.core.count <= 1 else PIECE_BYTES

    def read(self, count: int) -> bytes:
        if not count:
            if self._reason:
                raise error_of(self._reason, self._code)
            return b""
        self._reads += 1
        if count <= len(self._unread) and not self._unsent:
            return self._take(count).tobytes()
        pieces: list[memoryview] = []
        while count:
            if self._unsent or self._read_bytes >= self._step_bytes or self._reads >= _STEP_READS:
                self._flush()
            if not self._unread:
                self._unread = self._next_piece()
            pieces.append(self._take(count))
            count -= len(pieces[-1])
        return b"".join(pieces)

    def _take(self, max_bytes: int) -> memoryview:
        taken = self._unread[:max_bytes]
        self._unread = self._unread[max_bytes:]
        self._read_bytes += len(taken)
        return taken

    def _next_piece(self) -> memoryview:
        if not self._received:
            self._unread = memoryview(b"")  # an empty slice still holds its piece
            self._flush()
            self._wait(lambda: bool(self._received) or self._has_peer_ended)
            if not self._received:
                raise ProtocolError("the other node has ended the transfer too early")
        return self._received.popleft()

    def write(self, data: bytes) -> None:
        self._unsent.append(data)
        self._unsent_bytes += len(data)
        if self._unsent_bytes >= self._step_bytes or len(self._unsent) >= _STEP_WRITES:
            self._flush()

    def _flush(self) -> None:
        """Pass the written bytes to the event loop. It waits for room afterwards, so that a thread that waits holds no bytes."""
        self._has_room = not self._unsent
        if len(self._unsent) >= _JOINED_WRITES:
            self._unsent = [b"".join(self._unsent)]
        if self._unsent or self._read_bytes:
            self._loop.call_soon_threadsafe(self._pass_on, self._unsent, self._read_bytes)
        self._unsent = []
        self._unsent_bytes = self._read_bytes = self._reads = 0
        self._wait(lambda: self._has_room)

    def _wait(self, is_ready: Callable[[], bool]) -> None:
        with self._changed:
            self._changed.wait_for(lambda: self._reason or is_ready())
        if self._reason:
            raise error_of(self._reason, self._code)
