"""A supervisor's copies of its children's audit entries. It keeps each until the config actor has written it, so an entry
outlives both the actor that made the change and a config actor that hangs."""

from __future__ import annotations

from collections.abc import Callable

from majula.messages.auth import Audit, Audited
from majula.messages.base import Address

# Entries of the few seconds for which the config actor can be away. Further ones are counted.
KEPT = 4_096


class AuditCopies:
    """The entries that are not known to be written. send: as `MajulaActor.send`."""

    def __init__(self, send: Callable[[Address, Audit], object]) -> None:
        self._send = send
        self._config: Address = ""
        self._kept: dict[str, Audit] = {}
        self._lost = 0

    def keep(self, entry: Audit) -> None:
        """A child has changed something."""
        if len(self._kept) >= KEPT:
            self._lost += 1
            return
        self._kept[entry.id] = entry
        if self._config:
            self._send(self._config, entry)

    def written(self, message: Audited, config: Address) -> None:
        """The config actor has written an entry, or has started."""
        self._config = config
        if not message.id:
            for entry in self._kept.values():
                self._send(config, entry)
        elif self._kept.pop(message.id, None) is not None and self._lost:
            lost = self._lost
            self._lost = 0
            self.keep(Audit("", "audit.lost", {"entries": lost}, f"lost after {message.id}"))
