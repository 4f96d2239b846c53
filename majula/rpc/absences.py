"""Which functions a gateway expects back, so that callers can tell a restart from a withdrawal.

A function is *away* if it has left the table together with its gateway. The two facts come from different roles, in either order.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from math import inf

from msgspec import Struct

from majula.messages.base import Role
from majula.rpc.services import Service
from majula.wire.calls import AWAY_S

DOUBT_S = 0.3
"""How long after a function has left the news of its gateway's loss may still come."""

# Beyond these numbers the oldest entry is forgotten.
_ENTRIES = 16_384
_PROVIDERS = 64


class _Departure(Struct):
    node: str
    gateway: Role
    expected_until: float


class Absences:
    """What other gateways have taken with them."""

    def __init__(self) -> None:
        self._functions: OrderedDict[str, OrderedDict[str, _Departure]] = OrderedDict()  # by function and provider
        self._in_doubt: deque[_Departure] = deque(maxlen=_ENTRIES)
        self._lost_at: OrderedDict[Role, float] = OrderedDict()  # gateways that have offered nothing since

    def gateway_lost(self, gateway: Role, now: float) -> None:
        """Another gateway has ended, or cannot be reached any more."""
        _put(self._lost_at, gateway, now, _ENTRIES)
        recent = [one for one in self._in_doubt if now < one.expected_until]
        self._in_doubt.clear()
        for departure in recent:
            if departure.gateway == gateway:
                departure.expected_until = now + AWAY_S
            else:
                self._in_doubt.append(departure)

    def left(self, service: Service, now: float) -> None:
        """A function of another gateway has left the table."""
        departure = _Departure(service.node, service.gateway, self._lost_at.get(service.gateway, -inf) + AWAY_S)
        if departure.expected_until <= now:
            departure.expected_until = now + DOUBT_S
            self._in_doubt.append(departure)
        providers = self._functions.get(service.function) or OrderedDict()
        _put(providers, service.provider, departure, _PROVIDERS)
        _put(self._functions, service.function, providers, _ENTRIES)

    def came(self, service: Service) -> None:
        """A function is offered, at this gateway or another."""
        self._lost_at.pop(service.gateway, None)
        if providers := self._functions.get(service.function):
            providers.pop(service.provider, None)

    def expects(self, function: str, now: float, *, provider: str, node: str | None) -> bool:
        """Whether such a provider is away. provider: empty for any. node: None for any, empty for this one."""
        return any(
            now < departure.expected_until and provider in ("", name) and node in (None, departure.node)
            for name, departure in (self._functions.get(function) or {}).items()
        )


def _put[V](table: OrderedDict[str, V], key: str, value: V, limit: int) -> None:
    table[key] = value
    table.move_to_end(key)
    if len(table) > limit:
        table.popitem(last=False)
