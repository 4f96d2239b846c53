"""Send telemetry the events and the state that only the main process knows."""

from __future__ import annotations

import os
import time
from collections import deque
from collections.abc import Callable, Mapping
from typing import Final

import majula
from majula import roles
from majula.config import NodeConfig
from majula.config.schema.signaling_server import ServerNode
from majula.findings import Finding
from majula.messages.base import Address, Message, Role
from majula.messages.supervision import Figure, RoleEntry
from majula.messages.telemetry import Event, NodeFacts, TreeEnd

_KEPT: Final = 256
_ENDS: Final = frozenset({"child.died", "child.hung", "child.stopped", "child.quarantined"})


class TelemetryReports:
    """Sends the events, state and findings of the main process to telemetry.

    While telemetry is away, the newest 256 events wait for it: enough for a start, and for the reason of its absence.

    Args:
        config: the node's configuration.
        began_at: `time.monotonic()` of the process's start.
        send: to an actor; returns False if the message was not accepted.
    """

    def __init__(self, config: NodeConfig, *, began_at: float, send: Callable[[Address, Message], bool]) -> None:
        self._config = config
        self._began_at = began_at
        self._send = send
        self._waiting: deque[Event] = deque(maxlen=_KEPT)
        self._entry: RoleEntry | None = None
        self._ended = 0
        self._state = "starting"
        self._trees = 0
        self._of_machine: tuple[Finding, ...] = ()
        self._of_listeners: tuple[Finding, ...] = ()
        self._sent: tuple[str, tuple[Finding, ...]] | None = None
        self._insecure = insecure_listeners(config)
        self.tree_ends: tuple[TreeEnd, ...] = ()

    def event(self, name: str, *, role: Role, pid: int, fields: Mapping[str, object]) -> None:
        """Report an event that the main process has just logged."""
        if fields.get("offender") == roles.TELEMETRY and name in _ENDS and self._entry is not None:
            # The registry may report this end later than the supervisor; events sent until then would be lost.
            self._ended = self._entry.incarnation
            self._entry = None
        plain: dict[str, Figure] = {}
        for key, value in fields.items():
            plain[key] = value if isinstance(value, int | float) else str(value)[:200]
        self._waiting.append(Event(name=name, role=role, pid=pid, at=time.time(), fields=plain))
        self._flush()

    def on_registry(self, running: Mapping[Role, RoleEntry], *, state: str, trees: int) -> None:
        """Handle a new version of the registry: telemetry may have started, ended or restarted."""
        entry = running.get(roles.TELEMETRY)
        if entry is not None and entry.incarnation <= self._ended:
            entry = None
        if entry != self._entry:
            self._entry = entry
            self._sent = None
        self.set_state(state, trees)
        self._flush()

    def tree_ended(self) -> None:
        """Keep events until telemetry is back."""
        self._entry = None
        self._sent = None

    def set_state(self, state: str, trees: int) -> None:
        """Report the node's state if it has changed."""
        self._state = state
        self._trees = trees
        self._send_facts()

    def set_findings(self, findings: tuple[Finding, ...]) -> None:
        """Report the findings of the machine if they have changed."""
        self._of_machine = findings
        self._send_facts()

    def set_closed(self, findings: tuple[Finding, ...]) -> None:
        """Report the findings of closed listeners if they have changed."""
        self._of_listeners = findings
        self._send_facts()

    def _send_facts(self) -> None:
        findings = self._of_machine + self._of_listeners
        if self._entry is None or (self._state, findings) == self._sent:
            return
        facts = NodeFacts(
            state=self._state,
            version=majula.__version__,
            began_at=self._began_at,
            pid=os.getpid(),
            trees=self._trees,
            data_dir=self._config.data_dir,
            insecure=self._insecure,
            findings=findings,
            tree_ends=self.tree_ends,
        )
        if self._send(self._entry.address, facts):
            self._sent = (self._state, findings)

    def _flush(self) -> None:
        while self._waiting and self._entry is not None:
            if not self._send(self._entry.address, self._waiting[0]):
                return
            self._waiting.popleft()


def insecure_listeners(config: NodeConfig) -> tuple[str, ...]:
    """A sentence for each gateway without authentication or encryption."""
    found: list[str] = []
    for entry in config.majula_servers:
        where = f"{roles.GATEWAYS}{entry.port} on {entry.bind}"
        if entry.auth == "none" and not isinstance(config, ServerNode):
            found.append(f"{where}: every program of this machine may do everything (auth: none)")
        if entry.insecure and entry.tls is None:
            found.append(f"{where}: tokens and messages are not encrypted (insecure: true)")
    return tuple(found)
