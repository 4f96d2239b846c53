"""What a handler can know of the call that it answers."""

from __future__ import annotations

import time
from contextvars import ContextVar

import msgspec

from majula.api import streams
from majula.errors import InvalidRequest
from majula.wire.headers import Call


class IncomingCall(msgspec.Struct, frozen=True):
    """The call that a handler is answering, from `majula.current_call()`.

    function: The name that the caller used.
    headers: The headers of the caller. They are empty if it sent none.
    source, source_node: The client id and the node of the caller, as its gateway confirms them.
    deadline: The time at which the caller stops waiting, on the clock of `time.monotonic()`. It is late by the time that the call
        travelled.
    """

    function: str
    headers: dict[str, str]
    source: str
    source_node: str
    deadline: float

    @property
    def remaining_s(self) -> float:
        """The seconds until the deadline, or 0 after it."""
        return max(0.0, self.deadline - time.monotonic())


Arrival = tuple[Call, float, str]
"""The header of a call, when it came, and the provider's node. Few handlers ask, so `IncomingCall` is made on demand."""

arrival: ContextVar[Arrival | None] = ContextVar("arrival", default=None)


def current_call() -> IncomingCall:
    """The call that the running handler answers: its function, headers, source and deadline.

    It works in plain and async handlers of both clients, and in the asyncio tasks that a handler starts.

    Raises:
        InvalidRequest: this code does not run in a handler.
    """
    found = arrival.get()
    if found is None:
        raise InvalidRequest("current_call() works only in a function that is answering a call")
    header, arrived_at, node = found
    deadline = arrived_at + header.timeout_ms / 1e3
    headers = dict(header.headers or ())
    headers.pop(streams.HEADER, None)  # a handler may pass its headers on
    return IncomingCall(header.function, headers, header.source, header.source_node or node, deadline)
