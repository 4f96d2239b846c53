"""Decide whether the node is ready. Pure.

There are two sources, whose messages arrive in any order: each supervisor reports the starts and ends of its children directly,
and the registry comes through the root supervisor. So the registry may still list a dead child, or not yet list a running one. A
role is up if the registry lists an incarnation whose end was not reported.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Literal

from majula.messages.base import Role
from majula.messages.supervision import Happening, Report, RoleEntry

Verdict = Literal["incomplete", "degraded", "serving"]
"""How ready the node is. `incomplete`: a role is down. `degraded`: all roles that are down are in quarantine."""

_ENDS: frozenset[Happening] = frozenset({"child.died", "child.start_failed", "child.hung", "child.stopped", "child.quarantined"})


class Readiness:
    """The state of all `roles` of a node."""

    def __init__(self, roles: Iterable[Role]) -> None:
        self._roles = tuple(roles)
        self._entries: Mapping[Role, RoleEntry] = {}
        self._least: dict[Role, int] = {}
        self._changing: set[Role] = set()  # they start because a setting has changed
        self.quarantined: set[Role] = set()

    def set_roles(self, roles: Iterable[Role]) -> None:
        """Replace the roles, after a change of the configuration."""
        former = self._roles
        self._roles = tuple(roles)
        self._changing = {role for role in self._roles if role in self._changing or role not in former}
        self.quarantined.intersection_update(self._roles)

    def tree_ended(self) -> None:
        """All roles have ended."""
        self._entries = {}
        self._changing.clear()
        self.quarantined.clear()

    def on_registry(self, entries: Mapping[Role, RoleEntry]) -> None:
        """Handle a new version of the registry."""
        self._entries = entries
        self._changing = {role for role in self._changing if not self._is_up(role)}

    def on_report(self, report: Report) -> None:
        """Handle the start or end of a role."""
        role = report.offender
        if report.context in _ENDS:
            self._least[role] = max(self._least.get(role, 0), report.incarnation + 1)
            self._changing.discard(role)
        if report.context == "child.stopped" and role in self._roles:
            self._changing.add(role)
        if report.context == "child.quarantined":
            self.quarantined.add(role)
        elif report.context == "child.started":
            self.quarantined.discard(role)
            self._least[role] = max(self._least.get(role, 0), report.incarnation)

    def verdict(self) -> Verdict:
        """The state by all messages so far."""
        if not all(role in self.quarantined or self._is_up(role) for role in self._roles):
            return "incomplete"
        return "degraded" if self.quarantined else "serving"

    def lacks_only_changing(self) -> bool:
        """Whether a changed setting explains each role that is down and not in quarantine."""
        return all(role in self.quarantined or role in self._changing or self._is_up(role) for role in self._roles)

    def _is_up(self, role: Role) -> bool:
        entry = self._entries.get(role)
        return entry is not None and entry.incarnation >= self._least.get(role, 0)
