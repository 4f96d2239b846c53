"""One KCP connection: datagrams and bytes in, datagrams and bytes out.

After `write` or `receive`, and at `next_deadline`, send what `datagrams_to_send` returns. Call it in the same turn of the event
loop, as it has the acknowledgements. Nothing that a peer sends raises.
"""

from __future__ import annotations

from math import inf
from typing import Final

from majula.kcp.receiver import Receiver
from majula.kcp.segments import ACK, ASK_WINDOW, BODY_BYTES, DATAGRAM_BYTES, HEADER, MASK, PUSH, TELL_WINDOW
from majula.kcp.sender import Sender, stamp_of

_HEADER_BYTES: Final = HEADER.size
_ACKS: Final = DATAGRAM_BYTES // _HEADER_BYTES
# An ACK states the buffer in its byte `fragment`, in units of so many datagrams.
_BUFFER_UNIT = 16
_MAX_UNITS = 255
_MAX_UNSENT_BYTES: Final = 1 << 20


class Conversation:
    """Both directions of one connection.

    Args:
        number: the conversation's number, the same at both ends.
        first: number of the first segment of both ends.

    Attributes:
        receive_datagrams: what the socket's receive buffer holds for this connection, which the peer is told; 0: not known.
        send_datagrams: what its send buffer holds.
    """

    def __init__(self, number: int, now: float, *, first: int = 0) -> None:
        self.number = number
        self.sender = Sender(first, now)
        self.receiver = Receiver(first)
        self.receive_datagrams = 0
        self.send_datagrams = inf
        self._owes_window = False

    def write(self, data: bytes) -> None:
        """Send bytes. The writer keeps to `room_bytes`."""
        self.sender.write(data)

    @property
    def room_bytes(self) -> int:
        """How much more can leave soon. What is written cannot be overtaken, so the writer should keep the rest."""
        rate = self.sender.rate
        soon = min(int(1.5 * rate.slack_s * rate.pace), self.sender.window_left_bytes, _MAX_UNSENT_BYTES)
        return max(soon, BODY_BYTES) - self.sender.unsent_bytes

    def read(self) -> bytes:
        """The bytes that have arrived since the last call."""
        return self.receiver.take()

    def receive(self, datagram: bytes) -> bool:
        """Take a datagram. False: it is invalid, and was dropped from the first invalid segment on."""
        at = 0
        end = len(datagram)
        while end - at >= _HEADER_BYTES:
            conversation, command, units, window, stamp, number, expected, length = HEADER.unpack_from(datagram, at)
            at += _HEADER_BYTES + length
            if conversation != self.number or at > end or length > BODY_BYTES:
                return False
            if command == PUSH:
                is_valid = self.receiver.push(number, stamp, datagram[at - length : at])
            elif command == ACK:
                is_valid = self.sender.acknowledge(number, stamp)
                self.sender.rate.buffer_bytes = min(units * _BUFFER_UNIT or inf, self.send_datagrams) * DATAGRAM_BYTES
            else:
                is_valid = command in (ASK_WINDOW, TELL_WINDOW)
                self._owes_window |= command == ASK_WINDOW
            if not is_valid:
                return False
            if at == end:
                return self.sender.acknowledge_before(expected, window)
        return False

    def datagrams_to_send(self, now: float) -> list[bytes]:
        """Acknowledgements, then as many segments as pace and windows allow."""
        pack = HEADER.pack
        own = self.number
        window = self.receiver.window
        expected = self.receiver.expected & MASK
        units = min(max(1, self.receive_datagrams // _BUFFER_UNIT), _MAX_UNITS) if self.receive_datagrams else 0
        acks = [
            pack(own, ACK, units, window, stamp, number & MASK, expected, 0)
            for number, stamp in self.receiver.take_acknowledgements()
        ]
        if self._owes_window:
            self._owes_window = False
            acks.append(pack(own, TELL_WINDOW, 0, window, 0, 0, expected, 0))
        found = [b"".join(acks[at : at + _ACKS]) for at in range(0, len(acks), _ACKS)]
        stamp = stamp_of(now)
        pushes = [
            pack(own, PUSH, 0, window, stamp, segment.number & MASK, expected, len(segment.body)) + segment.body
            for segment in self.sender.take(now)
        ]
        if self.sender.take_window_probe(now):
            found.append(pack(own, ASK_WINDOW, 0, window, 0, 0, expected, 0))
        if found and pushes and len(found[-1]) + len(pushes[0]) <= DATAGRAM_BYTES:
            pushes[0] = found.pop() + pushes[0]
        return found + pushes

    def next_deadline(self) -> float:
        """When to call `datagrams_to_send`; inf: not needed."""
        return self.sender.next_deadline()
