"""How a store tells its workers apart, and how it names them for people."""

from __future__ import annotations

import re
from typing import Final
from zlib import crc32

import msgspec

# A gateway makes a new client id for each HTTP request: `http-RANDOM`, or such as `ann.RANDOM` if the token demands that.
_RANDOM_PART: Final = re.compile(r"(^http-|\.)[0-9a-f]{12}(?![^.])")
_ADDRESS: Final = re.compile(r"[0-9A-Fa-f.:]{1,45}")


class WorkerId(msgspec.Struct, frozen=True, gc=False):
    """The sender of a fetch."""

    number: int
    """It is the same in all fetches of a worker. Each lease stores it, so it is short."""
    label: str
    """The client id and the node, for people."""


UNKNOWN: Final = WorkerId(0, "")
"""The store's own forwarder, and the holder of a lease that a version before 0.6.0 has stored."""


def identify(name: str, client_id: str, node: str, address: str = "") -> WorkerId:
    """The worker that has sent a fetch.

    A worker without a name is known by its label. So the HTTP requests from one address are one worker.

    Args:
        name: the `worker` of the request, which may be empty.
        address: the value of `ADDRESS_HEADER`, which may be empty.
    """
    may_be_http = bool(address) or not name or client_id.startswith("http-")
    if may_be_http:
        client_id = _RANDOM_PART.sub(r"\1*", client_id)
    origin = f" from {address}" if _ADDRESS.fullmatch(address) else ""
    label = f"{client_id}{origin} at {node}"
    return WorkerId(crc32((name or label).encode()), label)
