"""What the functions of this package return."""

from __future__ import annotations

from typing import NamedTuple, Protocol

DATAGRAM_BYTES = 65_535
ANCILLARY_BYTES = 128

Ancillary = list[tuple[int, int, bytes]]
"""The address of this machine to which a datagram came, in the form in which a reply from there is sent."""


class Server(Protocol):
    """What `serve_local` returns. `asyncio.Server` is one."""

    def close(self) -> None:
        """Accept no more, and close the listening socket. Accepted connections stay."""


class TcpProgress(NamedTuple):
    """The kernel's figures of a TCP connection."""

    rtt_us: int
    repeats: int
    """Segments that were sent again. The counter wraps."""
    unsent_bytes: int
    shortest_rtt_us: int
    segments: int
    """All segments that were sent. The counter wraps."""
