"""A protocol to the transport below it, and a transport to the protocol above it."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from typing import Any, cast

from majula.system.sockets import LINGER_RESET, unacknowledged_bytes


class Layer(asyncio.Transport):
    """Passes on all that concerns neither reading nor the written bytes."""

    _below: asyncio.Transport

    def __init__(self, protocol: asyncio.Protocol) -> None:
        super().__init__()
        self._above = protocol

    # --- from below

    def pause_writing(self) -> None:
        self._above.pause_writing()

    def resume_writing(self) -> None:
        self._above.resume_writing()

    # --- from above

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._above = cast(asyncio.Protocol, protocol)

    def get_protocol(self) -> asyncio.BaseProtocol:
        return self._above

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self._below.get_extra_info(name, default)

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._below.set_write_buffer_limits(high, low)

    def get_write_buffer_size(self) -> int:
        return self._below.get_write_buffer_size()

    def abort(self) -> None:
        self._below.abort()


def count_unsent(transport: asyncio.Transport, *, in_kernel_too: bool = True) -> int:
    """Return the bytes that wait for the peer to read. Without those in the kernel, a slow reader seems to stall for seconds."""
    unsent_bytes = transport.get_write_buffer_size()
    if in_kernel_too and (connection := transport.get_extra_info("socket")) is not None:
        with contextlib.suppress(OSError, ValueError):  # it was closed just now
            unsent_bytes += unacknowledged_bytes(connection)
    return unsent_bytes


def reset(transport: asyncio.Transport) -> None:
    """Close by a reset. The peer cannot take a part of its data for the whole then, and the kernel frees its buffers at once."""
    if not transport.is_closing():
        with contextlib.suppress(OSError):  # it was reset just now
            transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, LINGER_RESET)
    transport.abort()
