"""How much a link writes to a TCP socket at once. Part of the link actor.

Nothing overtakes what a socket was given, and on a slow path the kernel would accept seconds of it. So the socket gets a
*portion*, and the next one when less than half a portion is unsent. A portion is a quarter of what has left in the last 20 ms:
5 ms of the path's rate. It grows quickly as long as the kernel sends everything at once. Portions begin at the channel's
`frame_size`. Once the socket has made the link wait, they shrink to an eighth of the round trip, down to one packet.

Each portion costs a wake-up. So where the round trip dwarfs a portion, the socket gets two at once. Short frames win most of that
delay back, because they then share no TLS record with the bulk behind them.

The same figures of the kernel go to `majula.link.tcp_loss`. If BBR keeps overrunning a queue, the connection leaves it.
It returns to BBR when a lossy line limits it instead, because a radio's short dip must not undo the owner's choice.

Only Linux tells how much is unsent. Elsewhere portions are fixed, and the socket's own buffer bounds what waits.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from math import inf
from typing import Any

from majula.link.send_queue import TAKE_BYTES
from majula.link.tcp_loss import NO_PROGRESS, LossLimit, Overruns
from majula.rates import FadingSum
from majula.system.sockets import congestion_control, limit_unsent, tcp_progress, try_congestion_control

BBR = "bbr"
"""The beginning of the names of all its versions."""
PACKET_BYTES = 1_150
"""The shortest portion. With the headers of a piece and of TLS it fits into one packet, also of KCP."""
_FIXED_BYTES = 64 << 10
_RECENT_S = 0.02
# How long a portion takes, at the rate of the path.
_MAX_PORTION_S = 0.005
_MIN_PORTION_S = 0.0005
_SLOW_S = 1.0  # how long a path counts as slow after a wait
_RETURN_PAUSE_S = 30.0  # between two returns to BBR
_MAX_RETURN_PAUSE_S = 600.0
_DOUBLED_RTT_US = 60_000
# About 10 to 100 Mbit/s. A slower path sends in bursts, which overstate its rate; on a faster one the wake-ups count little.
_DOUBLED_BYTES = range(8 << 10, 64 << 10)


class Portions:
    """The portions of one connection.

    Args:
        connection: the socket of its transport.
        on_writable: called when there is room again, after `room_bytes` has returned 0.
        on_congestion_control: called with the name of the new one, when the connection leaves BBR or returns to it.

    Attributes:
        unsent_bytes: at most so much is unsent. The writer adds what it writes.
        is_doubled: the socket gets two portions at once.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        connection: Any,
        on_writable: Callable[[], None],
        on_congestion_control: Callable[[str], None],
    ) -> None:
        self._loop = loop
        self._connection = connection
        self._on_writable = on_writable
        self._on_congestion_control = on_congestion_control
        self.unsent_bytes = self._portion_bytes = 0
        self.is_doubled = False
        self._recent = FadingSum(_RECENT_S)
        self._watched = -1  # a second descriptor: the loop lets nobody watch that of a transport
        self._is_waiting = False
        self._slow_until = 0.0
        self._left_bbr = ""  # the name of the version that the connection has left
        self._returned_at = -inf
        self._return_pause_s = 0.0
        self._progress = NO_PROGRESS
        self._overruns = Overruns(loop.time())
        self._loss_limit = LossLimit(loop.time())

    def room_bytes(self, first_bytes: int) -> int:
        """How much to write now: one or two portions, or 0."""
        if self._is_waiting:
            return 0
        if self._portion_bytes == first_bytes and 2 * self.unsent_bytes < first_bytes:
            return first_bytes  # small messages cost no system call
        try:
            self._measure(first_bytes)
            if 2 * self.unsent_bytes >= self._portion_bytes:
                self._wait()
                return 0
        except OSError:  # no figures, the connection has just ended, or no descriptor is left: the transport's own limit applies
            return first_bytes if self._portion_bytes else max(first_bytes, _FIXED_BYTES)
        return 2 * self._portion_bytes if self.is_doubled else self._portion_bytes

    def is_limited_by_loss(self, now: float) -> bool:
        """Whether a lossy line limits the connection, and BBR would cure that. Call it once a second."""
        # A busy connection has fresh figures from its last portion, so an idle one costs no system call.
        if not self._loss_limit.is_limiting(self._progress, now, is_waiting=self._is_waiting):
            return False
        if self._left_bbr and now >= self._returned_at + self._return_pause_s:
            self._return_to_bbr(now)
        try:
            return not congestion_control(self._connection).startswith(BBR)
        except OSError:  # the connection has just ended
            return False

    def close(self) -> None:
        """Close the watched descriptor after the transport has closed. The connection lasts as long as any descriptor of it."""
        if self._watched >= 0:
            self._loop.remove_writer(self._watched)
            os.close(self._watched)
            self._watched = -1

    def _measure(self, first_bytes: int) -> None:
        progress = self._progress = tcp_progress(self._connection)
        rtt_us = progress.rtt_us
        now = self._loop.time()
        rate = self._recent.add(max(0, self.unsent_bytes - progress.unsent_bytes), now) / _RECENT_S
        self.unsent_bytes = progress.unsent_bytes
        is_slow = now < self._slow_until
        if is_slow:
            least_bytes = min(first_bytes, PACKET_BYTES)
            portion_s = min(max(_MIN_PORTION_S, rtt_us / 8e6), _MAX_PORTION_S)
        else:
            least_bytes = first_bytes
            portion_s = _MAX_PORTION_S
        if self._overruns.is_lasting(progress, now):
            self._leave_bbr()
        portion_bytes = max(least_bytes, min(int(rate * portion_s), TAKE_BYTES))
        self.is_doubled = is_slow and rtt_us >= _DOUBLED_RTT_US and portion_bytes in _DOUBLED_BYTES
        if portion_bytes != self._portion_bytes:
            limit_unsent(self._connection, portion_bytes)
            self._portion_bytes = portion_bytes

    def _leave_bbr(self) -> None:
        """If the connection uses BBR, change to a congestion control that heeds loss."""
        present = congestion_control(self._connection)
        if not present.startswith(BBR):
            return
        # Any user may choose Reno.
        for name in ("cubic", "reno"):
            if try_congestion_control(self._connection, name):
                self._left_bbr = present
                self._loss_limit.forget()  # only the loss of the new one may bring BBR back
                self._on_congestion_control(name)
                return

    def _return_to_bbr(self, now: float) -> None:
        if not try_congestion_control(self._connection, self._left_bbr):
            return
        self._on_congestion_control(self._left_bbr)
        self._left_bbr = ""
        self._overruns = Overruns(now, self._progress)
        # On a line that suits neither congestion control, the returns become rare.
        is_flapping = now < self._returned_at + 2 * self._return_pause_s
        self._return_pause_s = min(2 * self._return_pause_s, _MAX_RETURN_PAUSE_S) if is_flapping else _RETURN_PAUSE_S
        self._returned_at = now

    def _wait(self) -> None:
        if self._watched < 0:
            self._watched = os.dup(self._connection.fileno())
        self._loop.add_writer(self._watched, self._writable)
        self._is_waiting = True
        self._slow_until = self._loop.time() + _SLOW_S

    def _writable(self) -> None:
        self._loop.remove_writer(self._watched)
        self._is_waiting = False
        self._on_writable()
