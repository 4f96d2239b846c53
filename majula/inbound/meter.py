"""Bounds on the input of accepted connections. They count bytes and time at the socket, so they hold for every kind of input.

A connection is a *stranger* until its protocol calls `Meter.trust`. A stranger has a budget of bytes, and is closed beyond it.

uvloop reads up to 8 MB of one socket in a turn of the loop, which is seconds of work if they are small frames. So reads are
short, and the connections of a listener share a time. When that is spent, the loop turns before they are read again, one address
after the other. Strangers have a time of their own, and cannot use that of trusted connections.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import OrderedDict, deque
from collections.abc import Iterator
from time import perf_counter, thread_time
from typing import Any, Final, cast

from majula.inbound.layer import Layer
from majula.link.admission import STRANGER_BYTES, counted_as
from majula.rates import Bucket
from majula.system.sockets import discard_input, writer_of

REFILL_BYTES_PER_S: Final = 4_096
"""The rate at which a stranger's budget refills, so that a health check can keep its connection."""
READ_COST_BYTES: Final = 64
REQUEST_COST_BYTES: Final = 1_024
VERIFICATION_COST_BYTES: Final = 4_096
"""What a read, an HTTP request and a signed token cost a stranger beside their length."""

STRANGERS_TURN_S: Final = 0.01
"""How long strangers are served in one turn. Then they rest for as long."""
TRUSTED_TURN_S: Final = 0.05

# The cost of a byte beside the protocol's work. Bytes that are only kept take next to none of that, and one turn would read
# hundreds of megabytes before any timer can look at the memory.
_BYTE_S: Final = 2e-9

# The smallest frames and chunks cost about 1 us for each byte.
_STRANGER_READ_BYTES: Final = 4_096
TRUSTED_READ_BYTES: Final = 65_536
DROP_S: Final = 2.0


class _Share:
    """The time of the event loop that some connections share."""

    def __init__(self, loop: asyncio.AbstractEventLoop, *, read_bytes: int, turn_s: float, rest_s: float) -> None:
        self._loop = loop
        self._turn_s = turn_s
        self._rest_s = rest_s
        self.buffer = memoryview(bytearray(read_bytes))
        self.left_s = turn_s
        self.debt_s = 0.0  # for work after the reads; the next turns are shorter by it
        self._waiting: OrderedDict[str, deque[Meter]] = OrderedDict()  # by lane; a connection is there once at most
        self.waiting_count = 0
        self._is_scheduled = False

    def charge(self, spent_s: float) -> None:
        self.debt_s += max(0.0, spent_s - max(0.0, self.left_s))
        self.left_s -= spent_s

    def wait(self, meter: Meter, lane: str) -> None:
        self._waiting.setdefault(lane, deque()).append(meter)
        self.waiting_count += 1
        self._schedule()

    def _schedule(self) -> None:
        if self._waiting and not self._is_scheduled:
            self._is_scheduled = True
            self._loop.call_later(self._rest_s if self.left_s <= 0.0 else 0.0, self._serve)

    def _serve(self) -> None:
        if self.left_s <= 0.0:
            paid_s = min(self.debt_s, self._turn_s)
            self.debt_s -= paid_s
            self.left_s = self._turn_s - paid_s
        try:
            while self._waiting and self.left_s > 0.0:
                lane, meters = self._waiting.popitem(last=False)
                meter = meters.popleft()
                self.waiting_count -= 1
                if meters:
                    self._waiting[lane] = meters
                meter.take_turn()
        finally:
            self._is_scheduled = False
            self._schedule()


class Turns:
    """What the connections of one listener share.

    Args:
        urgent: a read that begins with one of these does not wait behind the other reads of its address.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, urgent: tuple[bytes, ...] = ()) -> None:
        self.loop = loop
        self.urgent = urgent
        self.strangers = _Share(loop, read_bytes=_STRANGER_READ_BYTES, turn_s=STRANGERS_TURN_S, rest_s=STRANGERS_TURN_S)
        self.trusted = _Share(loop, read_bytes=TRUSTED_READ_BYTES, turn_s=TRUSTED_TURN_S, rest_s=0.0)
        self.over_budget = 0
        """How many strangers were closed for their input."""


class Meter(Layer, asyncio.BufferedProtocol):
    """The protocol of an accepted socket. The protocols above find it by `meter_of`."""

    def __init__(self, turns: Turns, protocol: asyncio.Protocol) -> None:
        super().__init__(protocol)
        self._turns = turns
        self._share = turns.strangers
        self._buffer = self._share.buffer
        self._held = b""  # one read that waits for its turn; the socket is not read meanwhile
        self._is_paused = False
        self.is_waiting = False
        """Whether a read waits for its turn. Meanwhile the peer must not be blamed for a deadline."""
        self._dropping: asyncio.TimerHandle | None = None
        self.is_trusted = False
        self.network = ""
        self.set_budget(STRANGER_BYTES)

    def set_budget(self, budget_bytes: int, *, drop_bytes: int = 0) -> None:
        """Give a stranger another budget.

        Args:
            drop_bytes: beyond the budget, so much is dropped unread within two seconds before the connection is reset. A client
                that still sends the body of a refused request would lose the refusal by the reset.
        """
        self._budget = Bucket(REFILL_BYTES_PER_S, budget_bytes)
        self._budget_bytes = budget_bytes
        self._drop_bytes = drop_bytes

    def count_as(self, address: str) -> None:
        """Let its reads take turns as those of this IP address, which a proxy has named."""
        self.network = counted_as(address)

    def trust(self) -> None:
        """The peer has given its proof."""
        if self._dropping is None:  # else a part of its input is lost
            self.is_trusted = True
            self._share = self._turns.trusted

    def count_request(self) -> bool:
        """Count an HTTP request. Returns whether its response should close the connection: then a client that waits for its
        responses connects anew, and never exceeds the budget."""
        if self.is_trusted:
            return False
        now = self._turns.loop.time()
        self._budget.take(REQUEST_COST_BYTES, now)
        return self._budget.tokens(now) < self._budget_bytes / 2

    @contextlib.contextmanager
    def verifying(self) -> Iterator[None]:
        """Count the verification of a signed token that runs in a task, after the read that has brought it."""
        began_at = thread_time()
        try:
            yield
        finally:
            if not self.is_trusted:
                self._budget.take(VERIFICATION_COST_BYTES, self._turns.loop.time())
                self._share.charge(thread_time() - began_at)

    # --- from the socket

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # A cast: uvloop's transports have the methods of asyncio.Transport without being instances of it.
        self._below = below = cast(asyncio.Transport, transport)
        # Writing costs no call of this class.
        vars(self).update(write=writer_of(below), writelines=below.writelines, is_closing=below.is_closing)
        peer = below.get_extra_info("peername")
        self.network = counted_as(peer[0]) if isinstance(peer, tuple) else ""
        self._above.connection_made(self)

    def get_buffer(self, sizehint: int) -> memoryview:
        self._buffer = self._share.buffer
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        data = self._buffer[:nbytes].tobytes()
        if self.is_trusted:
            may_pass = self._share.left_s > 0.0
        elif self._is_within_budget(nbytes):
            # One read in a turn, so that the task that checks a proof runs before a long body has used up the budget.
            may_pass = self._share.left_s > 0.0 and nbytes < _STRANGER_READ_BYTES
        else:
            return
        if may_pass:
            self._pass_on(data)
        else:
            self._held = data
            self._below.pause_reading()
            self._wait()

    def eof_received(self) -> bool | None:
        return self._above.eof_received()

    def connection_lost(self, exc: Exception | None) -> None:
        if self._dropping is not None:
            self._dropping.cancel()
        self._held = b""
        above = self._above
        self._above = asyncio.Protocol()  # no cycle is left for the garbage collector
        above.connection_lost(exc)

    # --- from the protocol

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self if name == "meter" else super().get_extra_info(name, default)

    def is_reading(self) -> bool:
        return not self._is_paused

    def pause_reading(self) -> None:
        self._is_paused = True
        self._below.pause_reading()

    def resume_reading(self) -> None:
        self._is_paused = False
        if self._held:
            self._wait()
        else:
            self._below.resume_reading()

    def close(self) -> None:
        """Close the connection.

        Unread input would make the kernel reset the connection, and the peer would lose our last words. So some is dropped.
        """
        if not self._below.is_closing():
            with contextlib.suppress(OSError):  # there is none
                discard_input(self._below.get_extra_info("socket"), self._turns.trusted.buffer)
        self._below.close()

    def can_write_eof(self) -> bool:
        return self._below.can_write_eof()

    def write_eof(self) -> None:
        self._below.write_eof()

    # --- inside

    def take_turn(self) -> None:
        """Pass on the read that has waited."""
        self.is_waiting = False
        if self._is_paused or not self._held or self._below.is_closing():
            return
        data = self._held
        self._held = b""
        self._below.resume_reading()
        try:
            self._pass_on(data)
        except Exception:
            self.abort()  # as the loop does if a read raises
            raise

    def _wait(self) -> None:
        if not self.is_waiting:
            self.is_waiting = True
            # A probe often has the address of a crowd, that of the proxy in front. So each address has a second lane.
            is_urgent = self._held.startswith(self._turns.urgent)
            self._share.wait(self, f"{self.network} urgent" if is_urgent else self.network)

    def _pass_on(self, data: bytes) -> None:
        share = self._share
        # Strangers pay only for the time in which this thread runs. On a starved machine, all their handshakes would time out.
        clock = thread_time if share is self._turns.strangers else perf_counter
        began_at = clock()
        self._above.data_received(data)
        share.left_s -= clock() - began_at + len(data) * _BYTE_S

    def _is_within_budget(self, read_bytes: int) -> bool:
        loop = self._turns.loop
        if self._dropping is None:
            self._budget.take(read_bytes + READ_COST_BYTES, loop.time())
            if self._budget.tokens(loop.time()) >= 0.0:
                return True
            self._turns.over_budget += 1
            self._dropping = loop.call_later(DROP_S, self.abort)
        self._drop_bytes -= read_bytes + READ_COST_BYTES
        if self._drop_bytes < 0:
            self.abort()
        return False


def meter_of(transport: asyncio.BaseTransport) -> Meter:
    """The meter below this transport."""
    meter = transport.get_extra_info("meter")
    assert isinstance(meter, Meter), "a listener puts a meter on each connection"
    return meter
