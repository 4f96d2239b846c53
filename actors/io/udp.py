"""UDP sockets that lose what has no room, as a network does. Part of the tunnel actor and of links.

The transports of asyncio and uvloop queue without a limit, do not send empty datagrams, and do not tell to which address of this
machine a datagram came. A client accepts a reply from that address only.
"""

from __future__ import annotations

import asyncio
import errno
import socket
import sys
from collections.abc import Callable
from itertools import groupby, islice
from typing import Any

from majula.system.sockets import Ancillary, allow_large_datagrams, enable_offload, receive_datagram, send_datagram, set_buffer

# In one turn of the loop, so that one busy client does not keep it.
_READS = 64
# What the kernel keeps while this process is busy; it may allow less.
_KERNEL_BYTES = 1 << 20

_UDP_SEGMENT = 103  # of Linux, which alone has offload; Python's `socket` does not name it
# For one call with segmentation: the kernel takes 64 datagrams and 64 KiB at most.
_BATCH = 64
_BATCH_BYTES = 65_000
_BATCH_KERNEL_BYTES = 4 << 20


class UdpSocket:
    """A UDP socket, bound or connected. It belongs to this object from now on.

    Args:
        on_received: called with the datagram, the address of the sender, and the `Ancillary` if `tell_destinations` was called.
        on_refused: a connected socket has learned that its datagrams do not arrive.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        sock: socket.socket,
        on_received: Callable[[bytes, Any, Ancillary], None],
        on_refused: Callable[[OSError], None] = lambda error: None,
    ) -> None:
        self._loop = loop
        self._sock = sock
        self._on_received = on_received
        self._on_refused = on_refused
        self._is_closed = False
        sock.setblocking(False)
        set_buffer(sock, socket.SO_RCVBUF, _KERNEL_BYTES)
        allow_large_datagrams(sock)
        loop.add_reader(sock.fileno(), self._read)

    def send(self, data: bytes, to: Any = None, ancillary: Ancillary | None = None) -> bool:
        """Send a datagram. False: it is lost."""
        if self._is_closed:
            return False
        try:
            send_datagram(self._sock, data, to, ancillary)
        except BlockingIOError:
            return False
        except OSError as error:
            self._failed(error)
            return False
        return True

    def close(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            self._loop.remove_reader(self._sock.fileno())
            self._sock.close()

    def _read(self) -> None:
        for _ in range(_READS):
            if self._is_closed:
                return
            try:
                data, sender, ancillary = receive_datagram(self._sock)
            except BlockingIOError:
                return
            except OSError as error:
                self._failed(error)
                return
            self._on_received(data, sender, ancillary)

    def _failed(self, error: OSError) -> None:
        # uvloop no longer watches a socket that had an error.
        self._loop.remove_reader(self._sock.fileno())
        self._loop.add_reader(self._sock.fileno(), self._read)
        if error.errno != errno.EMSGSIZE:  # that one is too large for the path; others arrive
            self._on_refused(error)


class BatchSocket(UdpSocket):
    """A UDP socket that moves many datagrams with one system call, where the kernel can (segmentation and receive offload).

    Args:
        on_batch: called like `on_received`, with several datagrams of one sender.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        sock: socket.socket,
        on_batch: Callable[[list[bytes], Any, Ancillary], None],
        on_refused: Callable[[OSError], None] = lambda error: None,
    ) -> None:
        super().__init__(loop, sock, self._split, on_refused)
        self._on_batch = on_batch
        for option in (socket.SO_RCVBUF, socket.SO_SNDBUF):
            set_buffer(sock, option, _BATCH_KERNEL_BYTES)
        self.has_offload = enable_offload(sock)

    @property
    def buffer_bytes(self) -> tuple[int, int]:
        """The sizes of the receive and the send buffer. The kernel grants less than was asked for without an error."""
        get = self._sock.getsockopt
        return get(socket.SOL_SOCKET, socket.SO_RCVBUF), get(socket.SOL_SOCKET, socket.SO_SNDBUF)

    def send_all(self, datagrams: list[bytes], to: Any = None, ancillary: Ancillary | None = None) -> None:
        """Send datagrams in order. None of them is empty."""
        for size, equal in groupby(datagrams, len):
            maximum = max(1, min(_BATCH, _BATCH_BYTES // size))
            while batch := list(islice(equal, maximum)):
                if len(batch) == 1 or not (self.has_offload and self._send_batch(batch, to, ancillary or [])):
                    for datagram in batch:
                        self.send(datagram, to, ancillary)

    def _send_batch(self, batch: list[bytes], to: Any, ancillary: Ancillary) -> bool:
        """Send datagrams with one system call. False: the interface or the path cannot take them at once."""
        segment = (socket.IPPROTO_UDP, _UDP_SEGMENT, len(batch[0]).to_bytes(2, sys.byteorder))
        try:
            if not self._is_closed:
                send_datagram(self._sock, b"".join(batch), to, [*ancillary, segment])
        except OSError as error:
            if error.errno in (errno.EIO, errno.EINVAL, errno.EMSGSIZE):
                return False
            if not isinstance(error, BlockingIOError):
                self._failed(error)
        return True

    def _split(self, data: bytes, sender: Any, ancillary: Ancillary) -> None:
        size = next((int.from_bytes(value, sys.byteorder) for level, _, value in ancillary if level == socket.IPPROTO_UDP), 0)
        if size:
            addresses = [one for one in ancillary if one[0] != socket.IPPROTO_UDP]
            self._on_batch([data[at : at + size] for at in range(0, len(data), size)], sender, addresses)
        else:
            self._on_batch([data], sender, ancillary)
