"""The reports that a gateway gives telemetry about its clients.

Telemetry asks for one report at a time, and a report checks a bounded number of clients. So no turn of the gateway's loop grows
with its sessions, and a delivery does nothing for the reports.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from typing import Final

from msgspec import Struct

from majula.gateway.session import Session, SessionStatistics
from majula.messages.telemetry import ClientFigure, ClientFigures, ReportClients

MAX_CHECKED: Final = 128
"""The clients that one report checks, and the departures that it names. That takes less than a millisecond."""

# A client may be checked right after its arrival. Its first few messages must not look like thousands a second.
_MIN_RATE_S: Final = 0.5


class _Client(Struct):
    """A session, and what was last reported of it."""

    session: Session
    since_wall_s: float
    checked_at: float
    statistics: SessionStatistics
    who: str = ""
    has_rate: bool = False
    epoch: int = 0
    """The value of `ClientReports._epoch` at its last report, or 0 if it has had none."""


class ClientReports:
    """Compares the clients with what telemetry knows of them.

    Args:
        wall_clock: seconds since 1970.
    """

    def __init__(self, wall_clock: Callable[[], float]) -> None:
        self._wall_clock = wall_clock
        # The clients by session number, in the order of their next checks. Those that telemetry does not know come first.
        self._clients: OrderedDict[int, _Client] = OrderedDict()
        # The sessions that have ended, and that telemetry still lists.
        self._gone: list[int] = []
        # This grows whenever telemetry starts from nothing, which voids all reports without a pass over the clients.
        self._epoch = 1

    def opened(self, session: Session, now: float) -> None:
        """Note a new session that owns its client id."""
        self._clients[session.number] = _Client(session, self._wall_clock(), now, session.statistics())
        self._clients.move_to_end(session.number, last=False)

    def ended(self, session: Session) -> None:
        """Note the end of a session that was passed to `opened`."""
        client = self._clients.pop(session.number)
        # Only reported sessions are remembered, so the list is bounded while telemetry is away.
        if client.epoch == self._epoch:
            self._gone.append(session.number)

    def report(self, request: ReportClients, now: float) -> ClientFigures:
        """Return the next departures, and those of the next due clients whose figures have changed."""
        if request.is_first:
            self._epoch += 1
            self._gone.clear()
        gone = tuple(self._gone[-MAX_CHECKED:])
        del self._gone[-MAX_CHECKED:]

        due, is_more_due = self._due_clients(request.checked_before)
        changed: list[ClientFigure] = []
        for client in due:
            self._clients.move_to_end(client.session.number)
            figure = self._check(client, now)
            if figure is not None:
                changed.append(figure)
        has_more = is_more_due or bool(self._gone)
        return ClientFigures(number=request.number, changed=tuple(changed), gone=gone, has_more=has_more)

    def _due_clients(self, checked_before: float) -> tuple[list[_Client], bool]:
        """Return the clients for one report, and whether further ones are due."""
        due: list[_Client] = []
        for client in self._clients.values():
            if client.epoch == self._epoch and client.checked_at >= checked_before:
                break
            if len(due) == MAX_CHECKED:
                return due, True
            due.append(client)
        return due, False

    def _check(self, client: _Client, now: float) -> ClientFigure | None:
        """Return the figures of a client, or None if telemetry has them already."""
        session = client.session
        former = client.statistics
        current = session.statistics()
        elapsed_s = now - client.checked_at
        client.checked_at = now
        is_known = client.epoch == self._epoch and current == former and session.who == client.who
        # A client that has fallen silent is reported once more, because its rates are 0 now.
        if is_known and not client.has_rate:
            return None

        elapsed_s = max(elapsed_s, _MIN_RATE_S)
        received = current.received_messages - former.received_messages
        sent = current.sent_messages - former.sent_messages
        client.statistics = current
        client.who = session.who
        client.has_rate = received > 0 or sent > 0
        client.epoch = self._epoch
        return ClientFigure(
            number=session.number,
            client_id=current.client_id,
            surface=current.surface,
            agent=current.agent,
            token=session.who,
            since=client.since_wall_s,
            subscriptions=current.subscriptions,
            functions=current.functions,
            received_messages=current.received_messages,
            sent_messages=current.sent_messages,
            received_per_s=received / elapsed_s,
            sent_per_s=sent / elapsed_s,
            waiting_bytes=current.waiting_bytes,
            dropped_messages=current.dropped_messages,
            is_slow=current.is_slow,
        )
