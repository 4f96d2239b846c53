"""The format of KCP. A datagram has one or more segments, each a header of 24 bytes and a body."""

from __future__ import annotations

import struct
from typing import Final

HEADER: Final = struct.Struct("<IBBHIIII")
"""The header of a segment: conversation, command, fragment, window, time stamp in ms, sequence number, next expected number,
length.

Stream mode has no fragments. In an ACK that byte is the size of the receive buffer, which other implementations ignore."""

# 1,232: IPv6 carries 1,280 bytes anywhere (RFC 8200, 5), less 40 IP and 8 UDP.
DATAGRAM_BYTES: Final = 1_232
BODY_BYTES: Final = DATAGRAM_BYTES - HEADER.size

WINDOW: Final = 8_192
"""Segments under way at most, 10 MB: 400 Mbit/s at a round trip of 100 ms, with time to repair a loss."""
FIRST_WINDOW: Final = 128

# Numbers have 32 bits on the wire and wrap around; in the code they only grow.
MASK: Final = 0xFFFF_FFFF
_HALF: Final = 1 << 31

# KCP's commands.
PUSH: Final = 81
ACK: Final = 82
ASK_WINDOW: Final = 83
TELL_WINDOW: Final = 84

# KCP itself neither opens nor ends connections. Each of these is alone in its datagram.
HELLO: Final = 96
COOKIE: Final = 97
ACCEPT: Final = 98
UNKNOWN: Final = 99


def distance(wire_number: int, number: int) -> int:
    """How far a sequence number on the wire is ahead of one in the code; negative: behind it (RFC 1982)."""
    return ((wire_number - number + _HALF) & MASK) - _HALF


def control(conversation: int, command: int, body: bytes = b"") -> bytes:
    """A datagram with HELLO, COOKIE, ACCEPT or UNKNOWN."""
    return HEADER.pack(conversation, command, 0, 0, 0, 0, 0, len(body)) + body
