"""The results of a provider that cannot be written yet, and the calls that do not begin meanwhile.

A result waits while the connection is full, and while a gateway holds its caller (HOLD). Callers take turns, so one that is
behind delays no other. A call does not begin while too many results wait for its caller.

Between two turns of the event loop only some calls begin and some results are written. Otherwise the plain functions of one
chunk of calls would all run before a HOLD is read, and its async functions would all begin before the first result counts.
For the same reason only some calls of one caller wait for the threads of the synchronous client; the others wait here.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Callable
from struct import Struct
from time import monotonic

from msgspec.structs import replace

from majula.api.sdk.callbacks import end_program
from majula.api.sdk.functions import Function
from majula.errors import Draining, Overloaded, ProviderLost
from majula.wire.frames import Body, encode_frame, split_frame
from majula.wire.headers import HOLD_MS, NOT_BEGUN, Call, Fault, Hold, Result
from majula.wire.reserved import registered_name

PAUSE_BYTES = 4 << 20
"""The budget for waiting results, shared equally by the callers for whom something waits: no call begins while the results for
its caller fill that share."""

LIMIT_BYTES = 256 << 20
"""The limit for all waiting calls and results. Beyond it no call begins until results have left, and callers that do not read
lose their calls and results. Handlers that have begun may exceed it. If the arguments of waiting calls alone fill it, further
calls are refused."""

# What one turn of the loop may write. A call that begins counts as a 64th of it.
_TURN_BYTES = 1 << 20
_BEGIN_BYTES = 16 << 10
# From so many open calls on, those of one caller that wait for a thread are limited to this number.
_AHEAD_OF_THREADS = 32
# What a waiting call or result takes beside its bytes.
_ENTRY_BYTES = 1_024
# A caller that reads is held for a moment at a time. One that is held for so long does not read.
_STALLED_S = 5.0
_CHECK_S = 1.0
_HOLDS = 4_096
_RETRY_AFTER_S = 0.1

# Where `result_frame` puts the number. Decoding the header would cost as much as the rest of a call.
_unpack_number = Struct(">8xBI").unpack_from
_U32_MARK = 0xCE

_FULL = Fault(Overloaded.code, "too many results and calls wait at the provider", NOT_BEGUN, _RETRY_AFTER_S)
_CLOSING = Fault(Draining.code, "the provider is closing", NOT_BEGUN)
_DROPPED = Fault(ProviderLost.code, "the function has answered, but the result was dropped: its caller does not read")

_CallerKey = tuple[str, str]
"""Client id and node."""


class _Line:
    """What waits for one caller, by the number of the call: results, and calls with their function and time of arrival."""

    __slots__ = ("calls", "key", "result_bytes", "results")

    def __init__(self, key: _CallerKey) -> None:
        self.key = key
        self.results: OrderedDict[int, bytes] = OrderedDict()
        self.result_bytes = 0
        self.calls: OrderedDict[int, tuple[Body, Function, float]] = OrderedDict()


class Answers:
    """Stands between the session and its `Provider`.

    Args:
        write: writes a result. False: the connection is full, and `resume` follows when it has room.
        on_idle: called when nothing waits any more.
    """

    def __init__(
        self,
        *,
        write: Callable[[bytes], bool],
        on_idle: Callable[[], None],
    ) -> None:
        self.node_id = ""
        """The id of the gateway's node."""
        self.may_exceed_limit = False
        """Whether the results of `concurrency` calls can be more than `LIMIT_BYTES`."""
        self._room_bytes = _TURN_BYTES  # what is left of this turn of the loop
        self.begin: Callable[[Call, Body, Function | None], None]
        """Gives a call to the provider; with its function if it has waited, as the name may be withdrawn by then."""
        self.find: Callable[[Call], Function | None]
        """Returns the function that a call would run now; None: it runs none."""
        self._write = write
        self._on_idle = on_idle
        self._open: dict[int, Call] = {}  # calls whose result is not written yet
        self._lines: OrderedDict[_CallerKey, _Line] = OrderedDict()  # in the order of their turns
        self._with_results: dict[_CallerKey, None] = {}
        self._bytes = self._call_bytes = 0
        self._in_threads: dict[_CallerKey, set[int]] = {}  # calls that have begun and need a thread
        self._holds: dict[_CallerKey, dict[bool, float]] = {}  # when each hold ends, by `is_for_path`
        self._held_since: dict[_CallerKey, float] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._next_turn: asyncio.Handle | None = None
        self._is_closing = False
        self._moved: asyncio.Future[None] | None = None

    def __bool__(self) -> bool:
        return bool(self._lines)

    def __len__(self) -> int:
        """Number of results and calls that wait."""
        return sum(len(line.results) + len(line.calls) for line in self._lines.values())

    def receive(self, header: Call, body: Body) -> None:
        """A CALL came: begin it, or let it wait."""
        self._open[header.call] = header
        if (
            self._room_bytes > 0
            and (not self._lines or self._may_begin_new(header))
            and (len(self._open) <= _AHEAD_OF_THREADS or self._claim_thread(header, self.find(header)))
        ):
            self._room_bytes -= _BEGIN_BYTES
            self.begin(header, body, None)
            return
        function = self.find(header)
        if function is None:  # no handler begins. A stream's reader gets one batch at most, and must hold its stream in time
            self.begin(header, body, None)
            return
        self._shed()
        if self._call_bytes >= LIMIT_BYTES or self._is_closing:
            self.send(encode_frame(Result(header.call, 0, _CLOSING if self._is_closing else _FULL)))
            return
        self._line_of(header, 0).calls[header.call] = (body, function, monotonic())
        self._bytes += len(body) + _ENTRY_BYTES
        self._call_bytes += len(body) + _ENTRY_BYTES
        self._schedule()

    def send(self, frame: bytes) -> None:
        """Write a RESULT, or let it wait."""
        mark, number = _unpack_number(frame)
        if mark != _U32_MARK:
            number = _number_of(frame)
        header = self._open.pop(number, None)
        if header is None:
            return  # it was cancelled
        if self._in_threads:
            self._free_thread(header)
        if self._room_bytes > 0 and (not (self._lines or self._holds) or self._may_write_new(header)) and self._write(frame):
            self._room_bytes -= len(frame)
            return
        self._open[number] = header
        self._put_result(self._line_of(header, len(frame)), number, frame)
        self._shed()
        self._schedule()

    def cancel(self, number: int) -> None:
        """Nobody waits for this call any more."""
        header = self._open.pop(number, None)
        if header is None:
            return
        self._free_thread(header)
        key = self._key(header)
        line = self._lines.get(key)
        if line is not None:
            if number in line.results:
                self._pop_result(line, number)
            elif number in line.calls:
                self._pop_call(line, number)
            if not line.results and not line.calls:
                del self._lines[key]
            self._schedule()

    def hold(self, header: Hold) -> None:
        """A HOLD came."""
        key = (header.source, header.source_node)
        if header.hold_ms <= 0:
            self._release(key, header.is_for_path)
        elif not self._is_closing and (key in self._holds or len(self._holds) < _HOLDS):
            now = monotonic()
            self._holds.setdefault(key, {})[header.is_for_path] = now + min(header.hold_ms, HOLD_MS) / 1e3
            self._held_since.setdefault(key, now)
            if self._timer is None:
                self._timer = asyncio.get_running_loop().call_later(_CHECK_S, self._check_holds)

    def new_turn(self) -> None:
        """The session has read from its connection."""
        if not self._lines:
            self._room_bytes = _TURN_BYTES

    def resume(self) -> None:
        """Write results and begin calls, one of each caller in turn, for as long as there is room."""
        self._room_bytes = _TURN_BYTES
        is_writable = has_moved = True
        while has_moved and self._lines:
            has_moved = False
            for key, line in list(self._lines.items()):
                if self._lines.get(key) is not line:
                    continue  # a handler has ended the session
                if self._room_bytes <= 0:
                    self._schedule()
                    break
                room_bytes = self._room_bytes
                if line.results and is_writable and key not in self._holds:
                    is_writable = self._write_next(line)
                    if is_writable:
                        self._lines.move_to_end(key)
                if line.calls and self._may_begin(key):
                    self._lines.move_to_end(key)
                    self._begin_next(line)
                if self._room_bytes < room_bytes:
                    has_moved = True
                    if not line.results and not line.calls:
                        self._lines.pop(key, None)
        self._report_moved()

    def waits_for(self, name: str) -> bool:
        """Whether a result or call of the function with this registered name waits."""
        functions: set[str] = set()
        for line in self._lines.values():
            functions.update(self._open[number].function for number in (*line.results, *line.calls))
        return any(name in (called, registered_name(called)) for called in functions)

    def wait_for_move(self) -> asyncio.Future[None]:
        """Await this: it is done when less may be waiting."""
        self._moved = self._moved or asyncio.get_running_loop().create_future()
        return asyncio.shield(self._moved)

    async def close(self, stall_s: float) -> None:
        """Refuse the calls that have not begun, and write all results, held ones too, until none leaves for `stall_s`."""
        self._is_closing = True
        self._holds.clear()
        self._held_since.clear()
        for line in self._lines.values():
            for number in list(line.calls):
                self._pop_call(line, number)
                self._put_result(line, number, encode_frame(Result(number, 0, _CLOSING)))
        self.resume()
        while self._lines:
            try:
                await asyncio.wait_for(self.wait_for_move(), stall_s)
            except TimeoutError:
                return

    def end_session(self) -> None:
        """The session is over, and its callers cannot be answered."""
        for table in (self._open, self._lines, self._with_results, self._in_threads, self._holds, self._held_since):
            table.clear()
        self._bytes = self._call_bytes = 0
        for handle in (self._timer, self._next_turn):
            if handle is not None:
                handle.cancel()
        self._timer = self._next_turn = None
        self._report_moved()

    # --- inside

    def _key(self, header: Call) -> _CallerKey:
        return header.source, header.source_node or self.node_id

    def _line_of(self, header: Call, size: int) -> _Line:
        """The line for a call or a result of this size. If that is small and alone, it has the next turn."""
        key = self._key(header)
        line = self._lines.get(key)
        if line is None:
            line = self._lines[key] = _Line(key)
        if size < _BEGIN_BYTES and not line.results and not line.calls:
            self._lines.move_to_end(key, last=False)
        return line

    def _may_begin_new(self, header: Call) -> bool:
        key = self._key(header)
        line = self._lines.get(key)
        return (line is None or not line.calls) and not self._is_closing and self._may_begin(key)

    def _may_begin(self, key: _CallerKey) -> bool:
        """Whether a call of this caller may begin.

        A caller for whom nothing waits may always have one result, so that a burst of another one does not stop it.
        """
        line = self._lines.get(key)
        if line is None or not line.results:
            return self._bytes < LIMIT_BYTES or self._with_results.keys() <= self._holds.keys()
        return line.result_bytes < PAUSE_BYTES // len(self._lines)

    def _claim_thread(self, header: Call, function: Function | None) -> bool:
        """Count a call against the share of threads of its caller.

        False: the function runs in threads, and enough calls of this caller wait for them.
        """
        threads = function.threads if function is not None and self.may_exceed_limit else 0
        if threads:
            begun = self._in_threads.setdefault(self._key(header), set())
            if len(begun) >= threads + _AHEAD_OF_THREADS:
                return False
            begun.add(header.call)
        return True

    def _free_thread(self, header: Call) -> None:
        key = self._key(header)
        begun = self._in_threads.get(key)
        if begun is not None and header.call in begun:
            begun.remove(header.call)
            if not begun:
                del self._in_threads[key]
            self._schedule()

    def _may_write_new(self, header: Call) -> bool:
        key = self._key(header)
        line = self._lines.get(key)
        return key not in self._holds and (line is None or not line.results)

    def _write_next(self, line: _Line) -> bool:
        number, frame = next(iter(line.results.items()))
        if not self._write(frame):
            return False
        self._room_bytes -= len(frame)
        if self._open.pop(number, None) is not None:
            self._pop_result(line, number)
        return True

    def _begin_next(self, line: _Line) -> None:
        number = next(iter(line.calls))
        header = self._open[number]
        if not self._claim_thread(header, line.calls[number][1]):
            return
        body, function, arrived_at = self._pop_call(line, number)
        self._room_bytes -= _BEGIN_BYTES
        waited_ms = int((monotonic() - arrived_at) * 1e3)
        try:
            self.begin(replace(header, timeout_ms=max(1, header.timeout_ms - waited_ms)) if waited_ms else header, body, function)
        except (SystemExit, KeyboardInterrupt) as error:  # of a plain function
            end_program(error)

    def _put_result(self, line: _Line, number: int, frame: bytes) -> None:
        line.results[number] = frame
        self._with_results[line.key] = None
        line.result_bytes += len(frame) + _ENTRY_BYTES
        self._bytes += len(frame) + _ENTRY_BYTES

    def _pop_result(self, line: _Line, number: int) -> None:
        size = len(line.results.pop(number)) + _ENTRY_BYTES
        if not line.results:
            del self._with_results[line.key]
        line.result_bytes -= size
        self._bytes -= size

    def _pop_call(self, line: _Line, number: int) -> tuple[Body, Function, float]:
        call = line.calls.pop(number)
        self._bytes -= len(call[0]) + _ENTRY_BYTES
        self._call_bytes -= len(call[0]) + _ENTRY_BYTES
        return call

    def _shed(self) -> None:
        """Beyond the limit, replace the newest calls and results of callers that do not read by faults."""
        if self._bytes < LIMIT_BYTES:
            return
        stalled_since = monotonic() - _STALLED_S
        for key, since in self._held_since.items():
            line = self._lines.get(key)
            if since > stalled_since:
                return
            if line is None:
                continue
            for number in (*reversed(line.calls), *reversed(line.results)):
                if self._bytes < LIMIT_BYTES:
                    return
                if number in line.calls:
                    self._pop_call(line, number)
                    self._put_result(line, number, encode_frame(Result(number, 0, _FULL)))
                elif len(line.results[number]) > _ENTRY_BYTES:
                    self._pop_result(line, number)
                    self._put_result(line, number, encode_frame(Result(number, 0, _DROPPED)))

    def _release(self, key: _CallerKey, is_for_path: bool) -> None:
        holds = self._holds.get(key)
        if holds is not None and holds.pop(is_for_path, None) is not None and not holds:
            del self._holds[key], self._held_since[key]
            self._schedule()

    def _check_holds(self) -> None:
        """End the holds that were not renewed."""
        now = monotonic()
        for key, holds in list(self._holds.items()):
            for is_for_path in [kind for kind, until in holds.items() if until <= now]:
                self._release(key, is_for_path)
        self._shed()
        self._timer = asyncio.get_running_loop().call_later(_CHECK_S, self._check_holds) if self._holds else None

    def _schedule(self) -> None:
        if self._next_turn is None:
            self._next_turn = asyncio.get_running_loop().call_soon(self._take_turn)

    def _take_turn(self) -> None:
        self._next_turn = None
        self.resume()

    def _report_moved(self) -> None:
        if self._moved is not None:
            self._moved.set_result(None)
            self._moved = None
        if not self._lines:
            self._on_idle()


def _number_of(frame: bytes) -> int:
    header, _ = split_frame(frame)
    assert isinstance(header, Result), "a provider sends only results"
    return header.call
