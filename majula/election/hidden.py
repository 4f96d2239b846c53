"""Candidates of other nodes that `mesh.remote_policy` hides. They take no part here, so each side may have a holder."""

from __future__ import annotations

from typing import Final

from majula.system.terminal import command_line
from majula.wire.reserved import is_reserved

_MAX_NAMED: Final = 8


class HiddenCandidates:
    """The nodes and names of the candidates that the policy hides, by group.

    They are rows of `mesh.candidates`, which the router bounds.
    """

    def __init__(self) -> None:
        self._groups: dict[str, set[tuple[str, str]]] = {}

    def add(self, group: str, node: str, name: str) -> None:
        self._groups.setdefault(group, set()).add((node, name))

    def discard(self, group: str, node: str, name: str) -> None:
        if group in self._groups:
            self._groups[group].discard((node, name))
            if not self._groups[group]:
                del self._groups[group]

    def warning(self, group: str, own_node: str) -> str:
        """What to tell the operator; empty: the group has no hidden candidates."""
        if group not in self._groups:
            return ""
        nodes = sorted({node for node, _ in self._groups[group]})
        named = ", ".join(nodes[:_MAX_NAMED]) + (" and more" if len(nodes) > _MAX_NAMED else "")
        scopes = [f"elect:{group}"]
        if is_reserved(group):
            scopes.append(f"register:{group}")
        command = command_line(("majula", "allow", ",".join(nodes[:_MAX_NAMED]), *scopes))
        return (
            f"mesh.remote_policy of node {own_node} hides the candidates of {named} in the group {group!r}."
            f" Without backed_by, two can be on duty: allow {' and '.join(scopes)} there, by `{command}`"
        )
