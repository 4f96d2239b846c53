"""The requests and pings of a session that wait for their answers. None of them outlasts its connection. Pure."""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import Any

from msgspec.structs import replace

from majula.api.sdk.events import Effect, Send, SendRequest, Settle, Ticket
from majula.errors import MajulaError, Overloaded
from majula.wire.headers import Ping

MAX_REQUESTS = 4_096
"""The limit for requests and pings together."""

_MAX_NUMBER = 0xFFFFFFFF


class OpenRequests:
    """The ticket and the deadline of each open request, by its number. Others only read the tables.

    Args:
        watch: is called with each new deadline, at which the owner calls `expire`.
    """

    def __init__(self, watch: Callable[[float], None]) -> None:
        self.requests: dict[int, tuple[Ticket, float]] = {}
        self.pings: dict[int, tuple[Ticket, float]] = {}
        """The pings of `flush`. Heartbeats have no ticket, so they are not here."""
        self.long_polls: set[int] = set()
        """The numbers of those `requests` that wait at the node for news."""
        self._watch = watch
        self._last_number = 0

    def next_number(self) -> int:
        """Return a new number for a request. It is never 0, which marks a frame whose answer nobody waits for."""
        if self._last_number == _MAX_NUMBER:
            self._last_number = 0
        self._last_number += 1
        return self._last_number

    def send(self, event: SendRequest) -> Effect:
        """Open a request or ping. Returns the effect that sends it, or that refuses it if too many are open."""
        if len(self.requests) + len(self.pings) >= MAX_REQUESTS:
            return Settle(event.ticket, error=Overloaded(f"{MAX_REQUESTS} requests wait for their answers"))
        number = self.next_number()
        self._watch(event.deadline)
        if isinstance(event.template, Ping):
            self.pings[number] = (event.ticket, event.deadline)
            return Send(Ping(number))

        self.requests[number] = (event.ticket, event.deadline)
        if event.is_long_poll:
            self.long_polls.add(number)
        header: Any = replace(event.template, request=number)
        return Send(header, event.body)

    def add(self, ticket: Ticket, deadline: float) -> int:
        """Open a request whose frame the caller makes, and return its number. `MAX_REQUESTS` does not refuse it."""
        number = self.next_number()
        self.requests[number] = (ticket, deadline)
        self._watch(deadline)
        return number

    def take(self, number: int) -> Ticket | None:
        """End a request. Returns its ticket, or None if it is not open."""
        self.long_polls.discard(number)
        if number not in self.requests:
            return None
        ticket, _ = self.requests.pop(number)
        return ticket

    def settle_ping(self, number: int) -> list[Effect]:
        """End the ping that a PONG with this number answers, if it is open."""
        if number not in self.pings:
            return []
        ticket, _ = self.pings.pop(number)
        return [Settle(ticket)]

    def forget(self, ticket: Ticket) -> bool:
        """End the request or ping of this ticket without an answer. Returns whether there was one."""
        for table in (self.requests, self.pings):
            for number, (waiting_ticket, _) in table.items():
                if waiting_ticket == ticket:
                    del table[number]
                    self.long_polls.discard(number)
                    return True
        return False

    def expire(self, now: float, error: MajulaError) -> list[Effect]:
        """Fail the requests and pings whose deadlines have come."""
        effects: list[Effect] = []
        for table in (self.requests, self.pings):
            expired = [number for number, (_, deadline) in table.items() if deadline <= now]
            for number in expired:
                ticket, _ = table.pop(number)
                self.long_polls.discard(number)
                effects.append(Settle(ticket, error=error))
        return effects

    def next_deadline(self) -> float:
        """Return the earliest deadline, or infinity if nothing is open."""
        entries = (*self.requests.values(), *self.pings.values())
        return min((deadline for _, deadline in entries), default=inf)

    def end_session(self, error: MajulaError) -> list[Effect]:
        """Fail all requests and pings."""
        entries = (*self.requests.values(), *self.pings.values())
        self.requests.clear()
        self.pings.clear()
        self.long_polls.clear()
        return [Settle(ticket, error=error) for ticket, _ in entries]
