"""The main process and the config actor: requests to reload go there, settings of the main process come back."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from majula import roles
from majula.api.node_status import ConfigState
from majula.messages.base import Address, Message, Role
from majula.messages.config import Attach, ClosedListeners, Condition, Reload
from majula.messages.supervision import RoleEntry


class ConfigReloader:
    """Introduces the main process to each new config actor, and forwards requests to reload. While there is no config actor, a
    request waits for the next one.

    Args:
        drain_s: the time for draining in the configuration at the start.
        send: to an actor; returns False if the message was not accepted.
    """

    def __init__(self, *, drain_s: float, send: Callable[[Address, Message], bool]) -> None:
        self.drain_s = drain_s
        """Seconds in which the node finishes work in flight before it stops."""
        self._send = send
        self._entry: RoleEntry | None = None
        self._is_reload_wanted = False
        self.state: ConfigState | None = None
        """The state of the configuration for `majula status`; None: not known yet."""
        self._in_force = 0
        self._closed = ClosedListeners(())

    def on_registry(self, running: Mapping[Role, RoleEntry]) -> None:
        """Handle a new version of the registry: the config actor may have started, ended or restarted."""
        entry = running.get(roles.CONFIG)
        if entry == self._entry:
            return
        self._entry = entry
        if entry is not None:
            self._send(entry.address, Attach())
            self._send(entry.address, self._closed)
            self._send_reload()

    def tree_ended(self) -> None:
        """There is no config actor now."""
        self._entry = None

    def reload(self) -> None:
        """Make the config actor read the file again, now or after its start. Several waiting requests count as one."""
        self._is_reload_wanted = True
        self._send_reload()

    def set_closed(self, closed: set[Role]) -> None:
        """Tell the config actor which roles have a closed listener, if that has changed."""
        before = self._closed
        self._closed = ClosedListeners(tuple(sorted(closed)))
        if self._entry is not None and self._closed != before:
            self._send(self._entry.address, self._closed)

    def on_condition(self, condition: Condition) -> None:
        """Remember the state of the configuration for `status`."""
        if not condition.restart:
            self._in_force = condition.revision
        self.state = ConfigState(condition.revision, self._in_force, condition.restart, condition.refused, condition.warnings)

    def _send_reload(self) -> None:
        if self._is_reload_wanted and self._entry is not None:
            self._is_reload_wanted = not self._send(self._entry.address, Reload())
