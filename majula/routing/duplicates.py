"""The findings about two machines with one key: at the one that keeps its place, at the refused one, and at witnesses.

A refused machine tries again every 5 to 10 s, and nobody learns when it stops. So each refusal renews the findings, and they end
`REMEMBERED_S` after the last one.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from math import inf
from typing import Final

from majula import findings
from majula.findings import Finding
from majula.messages.link import Duplicated
from majula.routing.settings import RouterSettings
from majula.system.files import command_for

# Two of the longest pauses between attempts, so that the findings last while a copy runs.
REMEMBERED_S: Final = 20.0
# Two machines that are both admitted hear of each other only when they announce something.
OVERTAKEN_S: Final = 60.0
REFUSALS: Final = 256
"""Different refusals that are remembered. The least recent one is forgotten first."""
_SHOWN: Final = 3
_HOST_CHARACTERS: Final = 64
# After a restore the refused machine may be the one to keep, and a `majula join` would give up the authority's key.
_ONE_AUTHORITY: Final = "A mesh has one authority: run `majula down --disable` on the machine that was replaced, or on the copy"


def host_of(address: str) -> str:
    """The host of `host:port`, as the port changes with each attempt. Empty: it is only known to use the signaling server."""
    host, _, port = address.rpartition(":")
    return host.strip("[]") if port.isdigit() and "/" not in host else ""


def refusal_text(by: str, kept: str) -> str:
    """What a refused machine is told. kept: the host of the other one."""
    return f"another machine with the same key{_at([kept])} was there first, and answers {by}"


class Duplicates:
    """The recent refusals that this node knows of."""

    def __init__(self, settings: RouterSettings) -> None:
        self.authority: str | None = None
        """The id of the mesh's authority; empty: the certificate does not name it; None: this node has no certificate."""
        self.is_authority = False
        """Whether this node has the authority's key. Its first certificate does not say so."""
        self._node_id = settings.node_id
        self._data_dir = settings.identity.data_dir if settings.identity is not None else ""
        self._is_mere_server = settings.identity is None
        self._noted_at: dict[Duplicated, float] = {}
        self._own_noted_at = -inf

    def note(self, refusal: Duplicated, now: float) -> None:
        if refusal.node == self._node_id:
            self._own_noted_at = now
            self._forget_own(refusal.by, is_refused_here=not refusal.is_refused_here)  # the two have changed places
        self._noted_at.pop(refusal, None)
        self._noted_at[refusal] = now
        if len(self._noted_at) > REFUSALS:
            del self._noted_at[next(iter(self._noted_at))]

    def admitted_by(self, node: str) -> None:
        """This machine has a link to that node, or is registered there, so it is no longer refused there."""
        self._forget_own(node, is_refused_here=True)

    def is_refused(self, now: float) -> bool:
        """Whether this machine has recently been refused, because another one has its place."""
        return any(one.is_refused_here and now < at + REMEMBERED_S for one, at in self._noted_at.items())

    def findings(self, now: float, *, overtaken_at: float = -inf) -> Iterator[Finding]:
        """The findings about duplicate keys.

        overtaken_at: when announcements have last shown that another machine has this node's key.
        """
        recent = [one for one, at in self._noted_at.items() if now < at + REMEMBERED_S]
        own = [one for one in recent if one.node == self._node_id]
        if refused := [one for one in own if one.is_refused_here]:
            advice = f"If this is the copy, {self._cure(self._data_dir)}. Otherwise stop the other one"
            yield findings.DUPLICATE_KEY(
                f"this machine is refused as a copy of {self._node_id}: another one with the same key"
                f"{_at(one.kept for one in refused)} was there first, says {_listed(one.by for one in refused)}. "
                + self._advice(self._node_id, advice),
                subject="refused",
            )
        if kept := [one for one in own if not one.is_refused_here]:
            yield findings.DUPLICATE_KEY(
                f"a second {self._node_id} with the same key{_at(one.refused for one in kept)} is refused by "
                f"{_listed(one.by for one in kept)}; this machine was there first. "
                + self._advice(self._node_id, f"On whichever is the copy, {self._cure()}"),
                subject="kept",
            )
        if not own and self._own_noted_at < overtaken_at and now < overtaken_at + OVERTAKEN_S:
            yield findings.DUPLICATE_KEY(
                f"two machines announce themselves as {self._node_id} with the same key, and neither is refused. "
                + self._advice(self._node_id, f"On the copy, {self._cure()}")
            )
        for node in sorted({one.node for one in recent} - {self._node_id}):
            of_node = [one for one in recent if one.node == node]
            advice = f"Either may be the original. On the copy, {self._cure()}. Removing {node} would shut out both"
            yield findings.MEMBER_DUPLICATED(
                f"two machines run as {node} with the same key: the first{_at(one.kept for one in of_node)} keeps its place, "
                f"the second{_at(one.refused for one in of_node)} is refused by {_listed(one.by for one in of_node)}. "
                + self._advice(node, advice),
                subject=node,
            )

    def _forget_own(self, by: str, *, is_refused_here: bool) -> None:
        stale = (self._node_id, by, is_refused_here)
        self._noted_at = {one: at for one, at in self._noted_at.items() if (one.node, one.by, one.is_refused_here) != stale}

    def _advice(self, node: str, for_member: str) -> str:
        """The next step if two machines run as this node."""
        is_authority = node == self.authority or (node == self._node_id and self.is_authority)
        return _ONE_AUTHORITY if is_authority else for_member

    def _cure(self, data_dir: str = "") -> str:
        """The advice on what to do with a copy.

        data_dir: this machine's data directory; empty: the copy may be another one, of any system.
        """
        move = f"run `{command_for('move', data_dir, data_dir + '.copy')}`" if data_dir else "rename its data_dir"
        if self._is_mere_server:
            return f"stop the node, {move}, and add it to the mesh as a new node with another `node_id`"
        if self.authority is not None:
            place = self.authority or "the authority"
            return f"run `majula down`, {move}, then `majula join` with an invite from `majula invite NEW_NAME` at {place}"
        return f"stop the node, {move}, set another `node_id` in its file, and start it"


def _at(hosts: Iterable[str]) -> str:
    listed = _listed(hosts)
    return f" at {listed}" if listed else ""


def _listed(names: Iterable[str]) -> str:
    """List a few of these names, shortened and only if printable, because they come from other nodes."""
    found = sorted({name[:_HOST_CHARACTERS] for name in names if name and name.isprintable()})
    return ", ".join(found[:_SHOWN]) + (f" and {len(found) - _SHOWN} more" if len(found) > _SHOWN else "")
