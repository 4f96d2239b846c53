"""Which members count.

A member that has lost its disk has forgotten its votes and the entries that it acknowledged, so it must not count as the one that
it was. Each new file gets a random id, and the log lists the ids. A member with another id than the listed one is a *newcomer*:
it gets the state and the log, and its votes and acknowledgements do not count. When it has everything, the leader readmits it by
an entry that lists the new id.

While such an entry is in a member's log and not known as committed, the newcomer counts there neither by the new nor by the old
id. Else some members could take it for the old one and others for the new one, and both parts would have a majority. The number
of votes that a majority needs does not change by this; see `membership` for changes of the nodes.
"""

from __future__ import annotations

from majula.raft.messages import Members


class Roster:
    """The lists of members in the log of one member.

    Args:
        members: the list as of the entry `index`; without ids if there was no founding yet.
    """

    def __init__(self, members: Members, index: int) -> None:
        self._lists = [(index, members)] if members.ids else []
        self._settle()

    def add(self, index: int, members: Members) -> None:
        """The entry `index` lists the members."""
        self._lists.append((index, members))
        self._settle()

    def cut(self, first: int) -> None:
        """The entries from `first` on are removed from the log."""
        while self._lists and self._lists[-1][0] >= first:
            self._lists.pop()
        self._settle()

    def committed(self, commit: int) -> None:
        """The entries up to `commit` are committed."""
        while self.is_changing and self._lists[1][0] <= commit:
            del self._lists[0]
            self._settle()

    def _settle(self) -> None:
        self.first = self._lists[0][0] if self._lists else 0
        """The entry of the oldest list that still matters; 0: there is none."""
        self.is_changing = len(self._lists) > 1
        """Whether a list is not known as committed. The founding's one counts from the start: all have agreed to it before."""
        self.last = self._lists[-1][1] if self._lists else Members()
        """The last list, committed or not."""
        self.settled = self._lists[0][1] if self._lists else Members()
        """The last list that is known as committed."""
        self.voters = tuple(sorted(self.last.ids))
        """The nodes of the last list."""
        self.previous = self._lists[-2][1] if self.is_changing else self.last
        """The list that a change under way replaces. It is committed, or no leader would have added another."""
        self.counted = {node: id for node, id in self.last.ids.items() if self.previous.ids.get(node, id) == id}
        """The id by which each node counts."""
