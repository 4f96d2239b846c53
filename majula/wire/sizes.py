"""How large a message may be, and the error for one that is larger."""

from __future__ import annotations

from typing import Final

from majula.errors import TooLarge
from majula.wire.reserved import STORE_PREFIX

MAX_MESSAGE_BYTES: Final = 64 << 20
"""The highest `limits.message_bytes` that a node can have."""

SHARED_BYTES: Final = 16 << 20
"""The size limit for all retained values that one node sends to the others in pieces. They keep 64 MiB of its log, which has up
to twice the size of its entries."""

STORE_ENVELOPE_BYTES: Final = 4 << 10
"""What the calls of a store and their results may have beside the largest message: its topic, headers and id."""

_PACKAGE_BYTES: Final = 256 << 10
"""What a JSON package holds beside its payload: names, and headers of 64 KiB with their escapes."""


def call_limit(function: str, message_bytes: int) -> int:
    """The largest arguments or result of this function."""
    return message_bytes + STORE_ENVELOPE_BYTES if function.startswith(STORE_PREFIX) else message_bytes


def package_limit(message_bytes: int) -> int:
    """The longest JSON text that carries a message of this size, in base64."""
    return message_bytes * 4 // 3 + _PACKAGE_BYTES


def too_large(what: str, size: int, limit_bytes: int) -> TooLarge:
    """The error for a payload over a gateway's limit. The sentence has the limit too, because a call's fault has no detail."""
    return TooLarge(f"{what} has {size} bytes, over the limit of {limit_bytes} (limits.message_bytes)", limit_bytes=limit_bytes)
