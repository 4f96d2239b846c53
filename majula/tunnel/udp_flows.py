"""Flows of UDP tunnels: the datagrams between one client and a service. Both nodes keep them in the same way.

UDP has no end that anybody could see. So a flow is over when nothing was sent for a minute, and earlier if others need its place:
many clients use each port for one question only.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator
from math import inf

from msgspec import Struct

from majula.wire.mesh import BULK, INTERACTIVE

IDLE_S = 60.0
MAX_FLOWS = 1_024
"""The most flows of one rule."""
INTERACTIVE_BYTES = 1 << 20
"""What a flow may send in a second before its datagrams no longer overtake the bulk lane."""


class Flow(Struct, eq=False):
    """The datagrams of one client.

    group: flows that share the limit, those of one rule. key: unique in it. used_at: when the last datagram passed, either way.
    """

    group: Hashable
    key: Hashable
    used_at: float = -inf
    second_at: float = -inf
    second_bytes: int = 0

    def lane(self, size: int, now: float) -> int:
        """The lane for a datagram of this size."""
        if now >= self.second_at + 1.0:
            self.second_at = now
            self.second_bytes = 0
        self.second_bytes += size
        return INTERACTIVE if self.second_bytes <= INTERACTIVE_BYTES else BULK


class Flows[F: Flow]:
    """All flows at one node in one direction."""

    def __init__(self) -> None:
        self._groups: dict[Hashable, dict[Hashable, F]] = {}  # each in the order of `used_at`
        self._count = 0

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[F]:
        return (flow for group in list(self._groups.values()) for flow in list(group.values()))

    def find(self, group: Hashable, key: Hashable) -> F | None:
        """The flow, if there is one."""
        flows = self._groups.get(group)
        return None if flows is None else flows.get(key)

    def used(self, flow: F, now: float) -> None:
        """A datagram of this flow passes."""
        flow.used_at = now
        flows = self._groups[flow.group]
        del flows[flow.key]
        flows[flow.key] = flow

    def add(self, flow: F, now: float) -> F | None:
        """Add a new flow. Returns the one that gives way: the one in its group that was idle for longest."""
        flows = self._groups.setdefault(flow.group, {})
        oldest = next(iter(flows.values())) if len(flows) >= MAX_FLOWS else None
        if oldest is not None:
            self.remove(oldest)
        flow.used_at = now
        flows[flow.key] = flow
        self._count += 1
        return oldest

    def remove(self, flow: F) -> None:
        """Remove a flow, if it is there."""
        flows = self._groups.get(flow.group, {})
        if flows.get(flow.key) is flow:
            del flows[flow.key]
            self._count -= 1
            if not flows:
                del self._groups[flow.group]

    def remove_idle(self, now: float) -> list[F]:
        """Remove and return the flows that were idle for a minute."""
        idle: list[F] = []
        for flows in list(self._groups.values()):
            for flow in list(flows.values()):
                if flow.used_at + IDLE_S > now:
                    break
                idle.append(flow)
        for flow in idle:
            self.remove(flow)
        return idle
