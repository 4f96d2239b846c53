"""What a group of `majula restore` waits for before it begins.

The archive says that its node was the only voter. The group may have got other voters since, and live on there as its
*successor*. So the restored member founds nothing until each known node was seen without a voter of this name, or until the
operator confirms that no successor is left. `splits` stops the group if a successor appears after that.

A voter counts here whatever its rights are, because the `mesh.remote_policy` of the archive is old too.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from majula.raft.groups import Member
from majula.raft.member_operations import BEING_READ
from majula.raft.problems import Problem, listed
from majula.system.terminal import shell_word

LISTEN_S: Final = 5.0
"""A node that knows no other one waits so long for those that have joined since the backup to dial it."""

_NAMED: Final = 16


class Survey:
    """The nodes that may have a successor, and those that were seen without one."""

    def __init__(self, node_id: str, group: str, now: float) -> None:
        self._node_id = node_id
        self._group = group
        self._listen_until = now + LISTEN_S
        self.known: set[str] | None = None
        """The nodes that this node knows now; None: its router has not answered yet."""
        self._of_peers: set[str] = set()
        self._cleared: set[str] = set()

    def seen(self, node: str, *, knows: Iterable[str], has_member: bool, announced: Member | None) -> None:
        """Another node has answered.

        Args:
            knows: the nodes that it knows.
            has_member: it runs a member of this name.
            announced: the entry of that member, if it has arrived.
        """
        self._of_peers.update(knows)
        if not has_member:
            self._cleared.add(node)
        elif announced is not None and announced.is_learner and announced.problem != BEING_READ:  # its log may make it a voter
            self._cleared.add(node)
            self._of_peers.update(announced.peers)

    def awaited(self, announced: Mapping[str, Member]) -> list[str]:
        """The nodes that were not seen without a voter. announced: the members of this name at other nodes."""
        unseen = self._of_peers.union(self.known or ()) - self._cleared - {self._node_id}
        return sorted(unseen.union(node for node, member in announced.items() if not member.is_learner))

    def is_complete(self, announced: Mapping[str, Member], now: float) -> bool:
        """Whether the group may begin."""
        return self.known is not None and not self.awaited(announced) and (bool(self._cleared) or now >= self._listen_until)

    def problem(self, announced: Mapping[str, Member]) -> Problem:
        """Name the nodes that the group waits for, and the way out."""
        awaited = self.awaited(announced)
        group = shell_word(self._group)
        text = f"{self._group} was restored with its machine, and may have got other voters since the backup"
        if not awaited:
            return Problem("unconfirmed", f"{text}: it looks for other nodes")
        if voters := [node for node, member in announced.items() if not member.is_learner]:
            return Problem(
                "unconfirmed",
                f"{text}: there are voters of this name at {_some(voters)}. See `majula raft status {group}` there, and"
                f" `mesh.remote_policy` here. Only if they are not its own, run `majula raft confirm {group}` at {self._node_id}",
            )
        return Problem(
            "unconfirmed",
            f"{text}: it waits to see {_some(awaited)} without a voter of this name. Start those nodes. If the group does not"
            f" live on at any of them, run `majula raft confirm {group}` at {self._node_id}",
        )


def _some(nodes: Collection[str]) -> str:
    more = f" and {len(nodes) - _NAMED} more" if len(nodes) > _NAMED else ""
    return listed(sorted(nodes)[:_NAMED]) + more
