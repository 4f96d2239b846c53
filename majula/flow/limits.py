"""Bounds and times of a flow at either end."""

from __future__ import annotations

import msgspec

MAX_TTL_S = 3_600.0
DEFAULT_TTL_S = 60.0

MAX_NUMBER = (1 << 53) - 1
"""The largest number of a flow or a message. Every language reads it exactly from JSON."""


def headers_size(headers: dict[str, str] | None) -> int:
    """The characters of a message's headers. They are kept with the message, and count as part of it."""
    return sum(len(name) + len(value) for name, value in headers.items()) if headers else 0


class FlowLimits(msgspec.Struct, frozen=True):
    """Bounds of one end, for all its flows.

    flows: flows at once. A sender replaces the longest unused flow without messages under way. A receiver forgets the longest
    silent one; if its sender retransmits after that, the message is delivered twice.
    messages, bytes: the limits of one flow: unacknowledged messages at the sender, those after a gap at the receiver.
    total_bytes: the limit of all flows. A single message is accepted whatever its size. At the sender, one message over `bytes`
    counts in neither.
    unknown_s: seconds without a route after which a message is given up, if the client has never acknowledged anything in this
    flow.
    idle_s: seconds after which a receiver forgets a silent flow. It is longer than the largest TTL, so that a retransmission is
    never taken for a new message.
    """

    flows: int = 4_096
    messages: int = 1_024
    bytes: int = 4 << 20
    total_bytes: int = 64 << 20
    unknown_s: float = 5.0
    idle_s: float = MAX_TTL_S + 60.0
