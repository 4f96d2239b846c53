"""How many datagrams the buffers of a UDP socket hold for each of its connections.

Linux grants no more than `net.core.rmem_max` and `wmem_max`, often 212,992 bytes, and drops what does not fit. So each end tells
the other its part of the receive buffer, and the sender keeps bursts and window to that (see `rate`). The parts are equal among
the connections that receive bulk at present; a thousand idle ones take nothing from a busy one.
"""

from __future__ import annotations

from collections.abc import Hashable
from math import inf
from typing import Final

_CHARGED_BYTES: Final = 2_304  # for a full datagram: the kernel counts its 2 KiB of memory, and its `sk_buff`
_PERIOD_S: Final = 0.25


class SocketBuffers:
    """The buffers of one socket.

    Args:
        receive_bytes, send_bytes: what `getsockopt` reports, which is twice what was granted.

    Attributes:
        send_datagrams: what the send buffer holds.
    """

    def __init__(self, receive_bytes: int, send_bytes: int) -> None:
        self._receive_datagrams = receive_bytes // _CHARGED_BYTES
        self.send_datagrams = send_bytes // _CHARGED_BYTES
        self._busy: set[Hashable] = set()
        self._busy_before = 0
        self._period_ends_at = -inf

    def share(self, connection: Hashable, now: float) -> int:
        """A connection has received bulk. Returns its part of the receive buffer, in datagrams."""
        if now >= self._period_ends_at:
            self._busy_before = len(self._busy) if now < self._period_ends_at + _PERIOD_S else 0
            self._busy = set()
            self._period_ends_at = now + _PERIOD_S
        self._busy.add(connection)
        return max(1, self._receive_datagrams // max(len(self._busy), self._busy_before))
