"""Supervision of actors, and the registry of their addresses. Pure: `actors/supervisor.py` carries out the effects.

Modules in reading order:

- `spec`: the settings of a supervisor and its children, and their validation.
- `budget`: how often a child may die, and the delay of its restart.
- `registry`: the address of each running role, merged from all supervisors and published by the root.
- `events`: the events and effects of the core.
- `child`: the state of one child.
- `drain`: the stages of a drain, and their times.
- `core`: the decisions: start order, strategies, children that hang, quarantine, escalation, drain, stop.
- `audit_copies`: the children's audit entries, until they are written.

`majula.messages.supervision` has the messages.
"""

from majula.supervision.budget import RestartBudget
from majula.supervision.core import SupervisorCore
from majula.supervision.registry import RoleRegistry
from majula.supervision.spec import PingSettings, SpecError, SupervisorSettings, shutdown_s, validate, with_settings

__all__ = [
    "PingSettings",
    "RestartBudget",
    "RoleRegistry",
    "SpecError",
    "SupervisorCore",
    "SupervisorSettings",
    "shutdown_s",
    "validate",
    "with_settings",
]
