"""The log level of each role: configured, or changed at run time, permanently or for some seconds."""

from __future__ import annotations

from collections.abc import Mapping
from math import inf
from typing import Final

from majula.messages.base import Role
from majula.telemetry.events import Level

EVERYBODY: Final = "*"
_MAX_DURATION_S: Final = 86_400.0


class LogLevels:
    """The log levels of one node.

    Args:
        default: the level of roles without one of their own.
        configured: the configured levels, by role.
    """

    def __init__(self, default: Level, configured: Mapping[Role, Level]) -> None:
        self._default = default
        self._configured = dict(configured)
        self._changed: dict[Role, tuple[Level, float]] = {}  # level, and until when
        self._everybody: tuple[Level, float] | None = None

    def level(self, role: Role) -> Level:
        """The present level of a role. In this order: changed for the role, changed for all, configured for the role, configured
        for its kind (`gateway` for `gateway:18080`), default."""
        if role in self._changed:
            return self._changed[role][0]
        if self._everybody is not None:
            return self._everybody[0]
        kind = role.partition(":")[0]
        return self._configured.get(role) or self._configured.get(kind) or self._default

    def is_default(self, role: Role) -> bool:
        """Whether the role has the default level, with which roles start."""
        return self.level(role) == self._default

    def change(self, role: Role, level: Level, for_s: float, now: float) -> None:
        """Change the level of a role, or of all: `*`. for_s 0: until the next change or the end of the node."""
        until = now + min(for_s, _MAX_DURATION_S) if for_s > 0 else inf
        if role == EVERYBODY:
            self._changed.clear()
            self._everybody = (level, until)
        else:
            self._changed[role] = (level, until)

    def configure(self, default: Level, configured: Mapping[Role, Level]) -> None:
        """Apply a new configuration. Changes at run time stay."""
        self._default = default
        self._configured = dict(configured)

    def next_deadline(self) -> float:
        """When to call `expire`."""
        ends = [until for _, until in self._changed.values()]
        return min([*ends, self._everybody[1] if self._everybody is not None else inf])

    def expire(self, now: float) -> bool:
        """End the temporary changes whose time has passed. True: there were some, so send all roles their level again."""
        over = [role for role, (_, until) in self._changed.items() if until <= now]
        for role in over:
            del self._changed[role]
        if self._everybody is not None and self._everybody[1] <= now:
            self._everybody = None
            return True
        return bool(over)
