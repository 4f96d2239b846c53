"""Watchers of a simulated group. They ask as a client and its gateway do, and the real `Watches` of a member answer.

Each answer must have exactly the committed changes between the revision that was asked for and the one that it names: no holes,
no doubles, and in order. A member that has seen all entries since then may say `compacted` only if a watched key has changed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from majula.errors import Compacted, MajulaError
from majula.raft import forgotten
from majula.raft.operations import ChangesAnswer, ChangesRequest
from majula.raft.watching import Watch
from tests.simulation.raft_clients import KEYS

if TYPE_CHECKING:
    from tests.simulation.raft import World
    from tests.simulation.raft_member import Member

LOOK_S = 1.0
"""So often a watcher looks whether its member has died, or another one leads."""


class Watcher:
    """Follows the keys with a prefix. Sometimes it pauses, and so falls behind."""

    def __init__(self, world: World, prefix: str, *, is_local: bool = False) -> None:
        self.world, self.prefix, self._is_local = world, prefix, is_local
        self.watched = 0
        self._after = 0
        self._asked: tuple[Member, Watch] | None = None
        world.net.at(LOOK_S, self._look)

    def check_complete(self) -> None:
        """All is quiet."""
        history = self.world.history
        if missing := history.model.changes(self.prefix, self._after, len(history.committed)):
            self.world.fail(f"{self} does not get {missing}")

    def _look(self) -> None:
        self._ask()
        self.world.net.at(self.world.net.now + LOOK_S, self._look)

    def _ask(self) -> None:
        world, net = self.world, self.world.net
        members = [world.members[name] for name in (world.members if self._is_local else world.leaders())]
        if not members or (self._asked is not None and self._asked[0] in members):
            return
        member = net.random.choice(members)
        request = ChangesRequest("group", self._after, self.prefix, net.random.choice((1, 3, 1_000)), 30.0, self._is_local)
        watch = Watch(request, lambda answer: self._take(member, watch, answer))
        self._asked = member, watch
        member.at(net.now + net.random.uniform(0.0001, 0.01), lambda: member.watch(watch))

    def _take(self, member: Member, watch: Watch, answer: ChangesAnswer | MajulaError) -> None:
        """Also an answer that nobody waits for any more must be right."""
        world, net = self.world, self.world.net
        net.trace(f"        {member.title} answers {self} after {watch.request.after}: {answer!r}")
        at = self._check(member, watch.request.after, answer)
        if self._asked != (member, watch):
            return
        self._asked = None
        if not world.is_quiet and net.random.random() < 0.1:
            return  # the answer is lost, and the watcher is away until it looks again
        self._after = at
        if isinstance(answer, ChangesAnswer):
            self.watched += len(answer.changes)
            self._ask()

    def _check(self, member: Member, after: int, answer: ChangesAnswer | MajulaError) -> int:
        """Returns the revision after which to go on."""
        model = self.world.history.model
        if isinstance(answer, Compacted):
            is_exact = len(KEYS) * 101 < forgotten.BATCH_BYTES  # no keys are merged into ranges
            if is_exact and after >= member.knows_after and not model.changes(self.prefix, after, member.state.revision):
                self.world.fail(f"{member.title} ends {self}, which has missed nothing after {after}")
            return member.state.revision
        if isinstance(answer, MajulaError):
            at, lines = max(after, answer.detail.get("unchanged_until", 0)), []
        else:
            at, lines = answer.at, [(line.revision, line.key, line.value) for line in answer.changes]
        if at < after or lines != model.changes(self.prefix, after, at):
            self.world.fail(f"{self} gets {lines} after {after} up to {at}, but it was {model.changes(self.prefix, after, at)}")
        return at

    def __str__(self) -> str:
        return f"the watcher of {self.prefix!r}"
