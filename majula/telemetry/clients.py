"""Statistics of the node's clients, from the reports of the gateways."""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from heapq import nlargest
from operator import attrgetter, itemgetter
from typing import Final

from majula.messages.base import Role
from majula.messages.telemetry import ClientFigure, ClientFigures
from majula.operations import datetime_at
from majula.routing.operations import ClientLine, ClientsAnswer, ClientsRequest
from majula.telemetry.operations import SlowClient

_LISTED: Final = 1_024
_SLOW_LISTED: Final = 64
# More than a gateway accepts, so the limit is reached only through a fault.
_CLIENTS_A_GATEWAY: Final = 100_000

_client_id = itemgetter(0)


class ClientStatistics:
    """The statistics of all clients, by gateway and session.

    Args:
        node: the node's id.
    """

    def __init__(self, node: str) -> None:
        self._node = node
        self._gateways: dict[Role, dict[int, ClientFigure]] = {}
        # The client id, gateway and number of each session. The list is kept sorted, so that a page costs only its own lines.
        self._index: list[tuple[str, Role, int]] = []
        self._slow: dict[tuple[Role, int], SlowClient] = {}

    def knows(self, gateway: Role) -> bool:
        """Return whether a gateway has reported since it was last forgotten."""
        return gateway in self._gateways

    def update(self, gateway: Role, report: ClientFigures) -> None:
        """Apply a report of a gateway."""
        known = self._gateways.setdefault(gateway, {})
        for number in report.gone:
            figure = known.pop(number, None)
            if figure is not None:
                del self._index[bisect_left(self._index, (figure.client_id, gateway, number))]
                self._slow.pop((gateway, number), None)
        for figure in report.changed:
            if figure.number not in known:
                if len(known) >= _CLIENTS_A_GATEWAY:
                    continue
                insort(self._index, (figure.client_id, gateway, figure.number))
            known[figure.number] = figure
            self._note_slowness(gateway, figure)

    def _note_slowness(self, gateway: Role, figure: ClientFigure) -> None:
        if not figure.is_slow:
            self._slow.pop((gateway, figure.number), None)
            return
        self._slow[gateway, figure.number] = SlowClient(
            client=figure.client_id, gateway=gateway, waiting_bytes=figure.waiting_bytes, dropped_messages=figure.dropped_messages
        )

    def forget(self, gateway: Role) -> None:
        """Forget the clients of a gateway, because it has ended or a report is lost."""
        self._gateways.pop(gateway, None)
        self._index = [(client_id, role, number) for client_id, role, number in self._index if role != gateway]
        self._slow = {key: client for key, client in self._slow.items() if client.gateway != gateway}

    def __len__(self) -> int:
        return len(self._index)

    def answer(self, request: ClientsRequest) -> ClientsAnswer:
        """One page of the list, ordered by client id."""
        if request.node not in ("", self._node):
            return ClientsAnswer((), 0)
        start = 0
        end = len(self._index)
        if request.client:
            start = bisect_left(self._index, request.client, key=_client_id)
            end = bisect_right(self._index, request.client, key=_client_id)
        page_start = bisect_right(self._index, request.after, start, end, key=_client_id) + max(request.offset, 0)
        limit = min(max(request.limit, 0), _LISTED)
        page = self._index[page_start : min(page_start + limit, end)]
        return ClientsAnswer(tuple(self._line(gateway, number) for _, gateway, number in page), end - start)

    def slow(self) -> tuple[SlowClient, ...]:
        """The clients that do not read fast enough, the worst first."""
        return tuple(nlargest(_SLOW_LISTED, self._slow.values(), key=attrgetter("dropped_messages")))

    def _line(self, gateway: Role, number: int) -> ClientLine:
        figure = self._gateways[gateway][number]
        return ClientLine(
            client=figure.client_id,
            node=self._node,
            gateway=gateway,
            surface=figure.surface,
            agent=figure.agent,
            token=figure.token,
            since=wall_time(figure.since) if figure.since else "",
            subscriptions=figure.subscriptions,
            functions=figure.functions,
            received_messages=figure.received_messages,
            sent_messages=figure.sent_messages,
            received_per_s=round(figure.received_per_s, 1),
            sent_per_s=round(figure.sent_per_s, 1),
            waiting_bytes=figure.waiting_bytes,
            dropped_messages=figure.dropped_messages,
            is_slow=figure.is_slow,
        )


def wall_time(at: float) -> str:
    """Seconds since 1970 as an RFC 3339 timestamp in UTC, with milliseconds."""
    return datetime_at(at).isoformat(timespec="milliseconds").replace("+00:00", "Z")
