"""Asks the other nodes whether a restored group lives on at them. Part of the actor of a group.

The tables cannot tell that: a node that is starting may be linked before its members have announced themselves.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final

from majula import roles
from majula.actors.io.node_requests import NodeRequests
from majula.actorsystem.actor import MajulaActor
from majula.errors import MajulaError
from majula.raft.groups import Member
from majula.raft.problems import Problem
from majula.raft.successors import Survey
from majula.routing.operations import NODES, NodesAnswer, NodesRequest
from majula.telemetry.operations import STATUS, StatusAnswer, StatusRequest

# A node that is starting, or does not answer, is asked again after this time.
_AGAIN_S: Final = 0.5
# A node in one of these states lists all its roles.
_STARTED: Final = ("serving", "degraded")
# So many nodes are asked at the same time.
_AT_ONCE: Final = 16
# Only so many nodes are asked which others they know. Each knows nearly all, so asking all would cost the square of their number.
_WITNESSES: Final = 64


class SuccessorSearch:
    """The wait of a restored member. It begins at once.

    Args:
        announced: the members of this name at other nodes.
        is_reachable: whether a path leads to a node.
        on_change: called when `problem` may have changed.
    """

    def __init__(
        self,
        actor: MajulaActor,
        requests: NodeRequests,
        *,
        announced: Callable[[], Mapping[str, Member]],
        is_reachable: Callable[[str], bool],
        on_change: Callable[[], None],
    ) -> None:
        self._actor = actor
        self._requests = requests
        self._announced = announced
        self._is_reachable = is_reachable
        self._survey = Survey(actor.node_id, actor.role.removeprefix(roles.RAFT_GROUPS), actor.loop.time())
        self._witnesses: set[str] = set()
        self._turns = asyncio.Semaphore(_AT_ONCE)
        self._on_change = on_change
        self._is_over = False
        self._task = actor.spawn(self._run(), name="raft.successors")

    def problem(self) -> Problem | None:
        """What the group waits for; None: it may begin."""
        return None if self._is_over else self._survey.problem(self._announced())

    def end(self) -> None:
        """Let the group begin."""
        self._is_over = True
        self._task.cancel()
        self._on_change()

    async def _run(self) -> None:
        survey = self._survey
        while True:
            with suppress(MajulaError):  # the gateway or the router is starting
                survey.known = await self._known_at("")
            self._on_change()
            await asyncio.gather(*map(self._look_at, filter(self._is_reachable, survey.awaited({}))))
            if survey.is_complete(self._announced(), self._actor.loop.time()):
                self.end()
                return
            await asyncio.sleep(_AGAIN_S)

    async def _look_at(self, node: str) -> None:
        if (member := self._announced().get(node)) is not None and not member.is_learner:
            return
        async with self._turns:
            with suppress(MajulaError):  # it stays among those that the finding names
                status: StatusAnswer = await self._requests.ask(node, STATUS, StatusRequest())
                if status.state not in _STARTED:
                    return
                knows: set[str] = set()
                if node not in self._witnesses and len(self._witnesses) < _WITNESSES:
                    knows = await self._known_at(node)
                    self._witnesses.add(node)
                has_member = any(line.role == self._actor.role for line in status.roles)
                self._survey.seen(node, knows=knows, has_member=has_member, announced=self._announced().get(node))

    async def _known_at(self, node: str) -> set[str]:
        answer: NodesAnswer = await self._requests.ask(node, NODES, NodesRequest(all=True))
        return {line.node for line in answer.nodes}
