"""Reads, writes and watches of the keys of a Raft group. Part of the actor of a group."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable

from majula.actors.raft.member import RaftMember
from majula.actorsystem.serving import Later
from majula.errors import Compacted, MajulaError
from majula.raft import operations as raft
from majula.raft import requests
from majula.raft.commands import Command, check_command
from majula.raft.settings import RaftGroupSettings
from majula.raft.state import Outcome
from majula.raft.watching import Watch, Watches
from majula.wire.outcomes import NOT_APPLIED, with_outcome

# The largest message that a gateway can be configured to accept.
_VALUE_BYTES = 64 << 20


class RaftKeys:
    """Answers the requests for keys.

    Args:
        active: the member for a request that needs the leader. It raises if there is none.
        local: the member for a request that any can answer, and how old its state may be. It raises without a valid copy.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        *,
        settings: Callable[[], RaftGroupSettings],
        active: Callable[[], RaftMember],
        local: Callable[[], tuple[RaftMember, float]],
    ) -> None:
        self._loop = loop
        self._settings = settings
        self._active = active
        self._local = local
        self._watches = Watches()

    def statistics(self) -> dict[str, int]:
        return {"watching": len(self._watches)}

    def get(self, request: raft.GetRequest) -> raft.GetAnswer | Later[raft.GetAnswer]:
        if request.local:
            member, age_s = self._local()
            return requests.get(member.state, request.key, age_s, member.left_s(request.key))
        member = self._active()
        later: Later[raft.GetAnswer] = Later()
        member.read(lambda error: later.answer(error or requests.get(member.state, request.key, 0.0, member.left_s(request.key))))
        return later

    def scan(self, request: raft.ScanRequest) -> raft.ScanAnswer | Later[raft.ScanAnswer]:
        if request.local:
            member, age_s = self._local()
            return requests.scan(member.state, request, age_s, time.monotonic())
        member = self._active()
        later: Later[raft.ScanAnswer] = Later()

        def answer(error: MajulaError | None) -> None:
            try:
                later.answer(error or requests.scan(member.state, request, 0.0, time.monotonic()))
            except Compacted as compacted:
                later.answer(compacted)

        member.read(answer)
        return later

    def write(self, request: raft.PutRequest | raft.DeleteRequest | raft.WriteRequest) -> Later[raft.WriteAnswer]:
        try:
            return self._propose(request)
        except MajulaError as error:  # it has not reached the log
            raise with_outcome(error, NOT_APPLIED) from None

    def _propose(self, request: raft.PutRequest | raft.DeleteRequest | raft.WriteRequest) -> Later[raft.WriteAnswer]:
        settings = self._settings()
        command = Command(request.id.encode(), requests.changes_of(request), settings.limit_bytes)
        check_command(command, value_bytes=_VALUE_BYTES)
        member = self._active()
        if not command.is_plain and (older := member.core.older_nodes()):
            raise requests.not_updated(settings.group, older)
        later: Later[raft.WriteAnswer] = Later()

        def finish(outcome: Outcome | MajulaError) -> None:
            if isinstance(outcome, MajulaError):
                later.answer(outcome)
                return
            error = requests.refusal(outcome, settings.group, settings.limit_bytes)
            durable = f"{member.core.durable(index)}/{len(member.core.peers)}"
            later.answer(error or requests.written(outcome, durable))

        index = member.write(command, finish)
        return later

    def changes(self, request: raft.ChangesRequest) -> Later[raft.ChangesAnswer]:
        later: Later[raft.ChangesAnswer] = Later()
        if request.local:
            self._loop.call_soon(self._watch, self._local()[0], request, later)
        else:
            member = self._active()
            member.read(lambda error: later.answer(error) if error else self._watch(member, request, later))
        return later

    def _watch(self, member: RaftMember, request: raft.ChangesRequest, later: Later[raft.ChangesAnswer]) -> None:
        """Answer a request for changes, or let it wait for one."""
        try:
            requests.check_same_group(member.state, request)
        except Compacted as error:
            later.answer(error)
            return
        timer: asyncio.TimerHandle | None = None

        def end(answer: raft.ChangesAnswer | MajulaError) -> None:
            if timer is not None:
                timer.cancel()
            later.answer(answer)

        watch = Watch(request, end)
        if self._watches.begin(member.state, watch):
            timer = self._loop.call_later(request.wait_s, lambda: self._watches.expire(member.state, watch))

    def on_applied(self, before: int) -> None:
        """The state has changed since this revision: answer those that wait for it."""
        self._watches.on_applied(self._active().state, before)

    def on_step_down(self) -> None:
        """This member does not lead any more, so others learn of changes earlier."""
        self._watches.on_step_down()

    def end_watches(self, error: MajulaError) -> None:
        """This member has no valid copy any more."""
        self._watches.end_all(error)
