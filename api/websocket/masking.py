"""Unmasking by the C function of aiohttp. Its module is private, so the function of `wire.websocket` is the fallback."""

from __future__ import annotations

__all__ = ["unmask"]

try:
    from aiohttp._websocket.helpers import websocket_mask
except ImportError:
    from majula.wire.websocket import unmask
else:

    def unmask(payload: bytes | memoryview, mask: bytes) -> bytes:
        """The payload XOR the repeated mask (RFC 6455, 5.3)."""
        data = bytearray(payload)
        websocket_mask(mask, data)
        return bytes(data)
