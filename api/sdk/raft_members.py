"""The steps that found a Raft group or change its members: its log first, then the file of each node.

No step depends on an earlier call, so a change that was interrupted is finished by repeating it. Each change ends by reading
the group, and fails unless that is what was wanted.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from contextlib import suppress
from time import monotonic
from typing import Any

import msgspec
from msgspec.structs import asdict, replace

from majula.api.sdk.requests import ASK_S
from majula.errors import Conflict, InvalidRequest, MajulaError, NoSuchNode, NotFound, NotNow, PermissionDenied, Unavailable
from majula.operations import ConfigChangeAnswer, Operation
from majula.raft import operations as raft
from majula.raft.member_operations import (
    ADD_MEMBER,
    BEING_READ,
    CONFIGURE,
    DESTROY,
    LEAD,
    REMOVE_MEMBER,
    ConfigureRequest,
    DestroyAnswer,
    DestroyRequest,
    MemberRequest,
    MembersAnswer,
)
from majula.routing import operations as routing
from majula.system.terminal import command_line

CHANGE_S = 60.0
"""The default time for a change. A new member copies all keys within it."""

_PAUSE_S = 0.05
# While the leader's answer is late, the client checks so often whether it still leads.
_LEADER_CHECK_S = 0.5
# A member that works learns of a change with the next heartbeat.
_FOLLOW_S = 5.0

_WORKING = ("leader", "follower")
_ABSENT = "no member"
# The kinds of problems that can end without an operator; the first stands for an election.
_PASSING = ("", "founding", "no_copy", "no_majority", "disk_stalled")


class PendingFile(msgspec.Struct, frozen=True):
    """A node whose file could not be changed. reason: why not. command: the command to run at that node."""

    node: str
    reason: str
    command: str


class Membership(msgspec.Struct, frozen=True):
    """A group after a change, as it was read then.

    leader: the node that leads. members: the nodes that vote; empty: the client may not read the group. pending: files that are
    behind. states: the states of the node that the change was about, and of each other one that does not work.
    """

    leader: str
    members: tuple[str, ...]
    pending: tuple[PendingFile, ...] = ()
    states: tuple[raft.MemberLine, ...] = ()


class GroupSteps:
    """The requests of one command about a group, which share a deadline."""

    def __init__(self, group: str, ask: Callable[..., Awaitable[Any]], timeout_s: float) -> None:
        self._group = group
        self._ask_node = ask
        self._request_s = min(timeout_s, ASK_S)
        self._deadline = monotonic() + timeout_s

    async def _line(self) -> raft.GroupLine:
        answer: raft.GroupsAnswer = await self._ask(raft.LIST, raft.GroupsRequest())
        return next((line for line in answer.groups if line.group == self._group), raft.GroupLine(self._group, "", ()))

    async def _own_node(self) -> str:
        answer: routing.NodesAnswer = await self._ask(routing.NODES, routing.NodesRequest())
        return next(line.node for line in answer.nodes if line.is_self)

    async def _look(self, node: str) -> DestroyAnswer | MajulaError:
        """What a node has of the group, or why it does not tell."""
        try:
            found: DestroyAnswer = await self._ask(DESTROY, DestroyRequest(self._group, dry_run=True), node)
        except MajulaError as error:
            return error
        return found

    async def _ask(self, operation: Operation, request: msgspec.Struct, node: str = "") -> Any:
        try:
            return await self._ask_node(operation, request, node=node, timeout_s=self._request_s)
        except NotFound as error:
            if "operation" not in error.detail:
                raise
            raise Conflict(f"{node or 'this node or the leader'} is of an older version: update it first", older=[node]) from None

    async def _repeat[T](self, step: Callable[[], Awaitable[T]], *, within_s: float = float("inf")) -> T:
        """The first result of a step that is not `NotNow`. At the deadline its last error says what was waited for."""
        deadline = min(self._deadline, monotonic() + within_s)
        while True:
            try:
                return await step()
            except NotNow:
                if monotonic() + _PAUSE_S >= deadline:
                    raise
            await asyncio.sleep(_PAUSE_S)

    def _destroy_command(self, node: str = "") -> str:
        return command_line(["majula", "raft", "destroy", self._group, *(("--node", node) if node else ())])


class MemberChange(GroupSteps):
    """One change of a group. The methods of `RaftGroup` describe results and errors."""

    async def create(self, nodes: Sequence[str]) -> Membership:
        if not nodes or not all(nodes) or len(set(nodes)) != len(nodes):
            raise InvalidRequest("name each member of the group once, and at least one")
        line = await self._line()
        if line.members and (set(line.members) != set(nodes) or (line.leader and line.missing)):
            missing = f" ({', '.join(line.missing)} missing)" if line.missing else ""
            raise Conflict(
                f"the group {self._group!r} exists with the members {', '.join(line.members)}{missing}: `majula raft members`"
                f" changes or repairs them, and `{self._destroy_command()}` takes it down",
                members=list(line.members),
            )
        request = ConfigureRequest(self._group, tuple(sorted(nodes)))
        absent = line.missing if line.members else nodes
        denied: dict[str, PermissionDenied] = {}
        for node in absent:  # a misspelled name must not leave half a group
            try:
                await self._ask(CONFIGURE, replace(request, dry_run=True), node)
            except PermissionDenied as error:
                denied[node] = error
        older = await self._refuse_old_files(absent)
        await asyncio.gather(*(self._ask(CONFIGURE, request, node) for node in absent if node not in denied))
        if denied:
            command = _command(request) + (" --new" if older.isdisjoint(denied) else "")
            raise _left_to_operator(denied[min(denied)], command, sorted(denied), "the group begins after that")
        return await self._founded(request.peers)

    async def add(self, node: str) -> Membership:
        status = await self._begin(node)
        line = await self._line()
        await self._refuse_other_group(node, line, status)
        if node in line.missing or node not in (*status.voters, *line.learners):
            request = _entry_like(status)
            try:
                await self._configure(node, request)
            except PermissionDenied as error:
                raise _left_to_operator(error, _command(request), [node], "then repeat this command") from None
            except Unavailable:
                await self._refuse_other_group(node, await self._line(), status)  # its member may have just read its file
                raise
        answer = await self._repeat(lambda: self._give_vote(node))
        pending = await self._update_files(answer.members, line.learners)
        return replace(await self._until(node, _WORKING), pending=pending)

    async def remove(self, node: str) -> Membership:
        status = await self._begin(node)
        learners = set((await self._line()).learners)
        answer = await self._change(REMOVE_MEMBER, node)
        pending = await self._update_files(answer.members, learners - {node})
        request = ConfigureRequest(self._group, remove=True)
        try:
            await self._ask(CONFIGURE, request, node)
        except MajulaError as error:
            if node in (*status.voters, *learners):
                pending += (PendingFile(node, error.message, _command(request)),)
            elif isinstance(error, NoSuchNode):
                members = ", ".join(answer.members)
                raise NotFound(
                    f"{node} is no member of the group {self._group!r}; its members are {members}", node=node
                ) from None
        return replace(await self._until(node, ("learner", _ABSENT)), pending=pending)

    async def lead(self, node: str) -> Membership:
        await self._begin(node)
        await self._change(LEAD, node)
        return await self._until(node, ("leader",))

    async def confirm(self, node: str) -> Membership:
        status: raft.StatusAnswer = await self._ask(raft.CONFIRM, raft.StatusRequest(self._group), node)
        return await self.configured(status.node, ())

    async def configure(self, request: ConfigureRequest, node: str, *, is_new: bool) -> ConfigChangeAnswer:
        """Write the entry at one node. is_new: it is for a group that is being founded."""
        if is_new:
            await self._refuse_old_files([node])
        try:
            answer: ConfigChangeAnswer = await self._ask(CONFIGURE, request, node)
        except NotFound as error:
            if "group" not in error.detail or (node or await self._own_node()) not in (await self._line()).missing:
                raise
            # A voter whose machine was set up anew has no log that could name the members.
            given = {name: value for name, value in asdict(request).items() if value not in (None, ())}
            request = replace(_entry_like(await self._repeat(self._status_at_leader, within_s=ASK_S)), **given)
            answer = await self._ask(CONFIGURE, request, node)
        return answer

    async def configured(self, node: str, peers: Collection[str]) -> Membership:
        """The group, once the member with the new entry works, or waits only for nodes that are missing."""

        async def read(node: str) -> Membership:
            try:
                status = await self._working(node)
            except Unavailable as error:
                return await self._waiting(node, error)
            if peers and status.voters and set(peers) != set(status.voters):
                raise Conflict(
                    f"the members of the group {self._group!r} are {', '.join(status.voters)}, not {', '.join(peers)}:"
                    f" `{_command(ConfigureRequest(self._group))}` corrects the file of {node}, and"
                    f" `{self._destroy_command()}` takes the group down",
                    members=list(status.voters),
                )
            return await self._in_use(status)

        return await self._after_entry(read, node)

    async def join(self, request: raft.JoinRequest, node: str, *, timeout_s: float) -> ConfigChangeAnswer:
        """Write a learner's entry at one node. That node may hear of a new group later than the client's own."""
        heard_by = min(self._deadline, monotonic() + _FOLLOW_S)
        while True:
            try:
                answer: ConfigChangeAnswer = await self._ask_node(raft.JOIN, request, node=node, timeout_s=timeout_s)
            except NotFound as error:
                may_hear = bool(node) and "groups" in error.detail and monotonic() + _PAUSE_S < heard_by
                if not (may_hear and await self._is_listed()):
                    raise
            else:
                return answer
            await asyncio.sleep(_PAUSE_S)

    async def joined(self, node: str) -> Membership:
        """The group, once the learner has its copy, or while its founding waits for nodes that are missing."""

        async def read(node: str) -> Membership:
            try:
                status = await self._working(node)
            except Unavailable as error:
                if error.detail.get("problem_kind") != "founding":
                    raise
                return await self._waiting(node, error)
            return await self._in_use(status)

        return await self._after_entry(read, node)

    async def left(self, node: str) -> Membership:
        """The group, once the node has no member of it."""

        async def read(node: str) -> Membership:
            line = await self._line()
            if node in running_nodes(line):
                raise Unavailable(f"the member at {node} has not stopped yet: see `majula status` there", node=node)
            state = raft.MemberLine(node, "missing" if node in line.members else _ABSENT)
            return Membership(line.leader, line.members, states=(state,))

        return await self._after_entry(read, node)

    # --- what the group says

    async def _is_listed(self) -> bool:
        """Whether the client's node knows the group, and may tell the client."""
        try:
            return bool((await self._line()).members)
        except PermissionDenied:
            return False

    async def _after_entry(self, read: Callable[[str], Awaitable[Membership]], node: str) -> Membership:
        """Repeat `read` for the node whose entry has changed. That change needs fewer rights than the reading."""
        try:
            node = node or await self._own_node()
            try:
                return await self._repeat(lambda: read(node), within_s=ASK_S)
            except Unavailable as error:
                if not error.detail.get("is_busy"):
                    raise
            return await self._repeat(lambda: read(node))
        except PermissionDenied as error:
            return Membership("", (), states=(raft.MemberLine(node, "unknown", problem=error.message),))

    async def _founded(self, nodes: tuple[str, ...]) -> Membership:
        """The group, once each node works in it, and this gateway uses it."""
        way_out = f"run `{self._destroy_command()}`, and create the group again"

        async def check_members() -> None:
            # The others would wait without end for a node that has begun a former group.
            for node in sorted(running_nodes(await self._line()).intersection(nodes)):
                voters = (await self._status(node)).voters
                if voters and set(voters) != set(nodes):
                    text = f"{node} has the files of a former group, whose members are {', '.join(voters)}"
                    raise Conflict(f"{text}: {way_out}", members=list(voters))
            for node in nodes:
                await self._working(node)

        async def read() -> Membership:
            found = _membership(await self._status_at_leader())
            troubled = [f"{line.node} is {line.state}" for line in found.states if line.node in nodes]
            if troubled or not found.leader or set(found.members) != set(nodes):
                raise Unavailable(
                    ", ".join([f"the members of the group {self._group!r} are {' '.join(found.members)}", *troubled])
                )
            return found

        await self._repeat(check_members)
        try:
            return await self._repeat(read, within_s=_FOLLOW_S)
        except Unavailable as error:
            raise Unavailable(f"{error.message}. If this lasts, {way_out}", group=self._group) from None

    async def _working(self, node: str) -> raft.StatusAnswer:
        """The status of a member that works and has a leader.

        Raises:
            Unavailable: not yet. Conflict: not without the operator.
        """
        allowed = f"`mesh.remote_policy` of the other nodes allows it raft:{self._group}"
        if node not in running_nodes(await self._line()):
            text = f"no member of the group {self._group!r} is heard of at {node}"
            raise Unavailable(f"{text}: see `majula status` there, and whether {allowed}", node=node)
        status = await self._status(node)
        if status.leader and not status.problem:
            return status
        text = f"the member at {node} does not work: {status.problem or 'it knows no leader'}"
        # `problem_kind` is `file` for a damaged file too, so only this fixed text tells that waiting helps.
        if status.problem_kind in _PASSING or status.problem == BEING_READ:
            advice = "Its entry stays: repeat this command to wait longer"
            if node not in status.configured:
                advice += f", and see whether {allowed}"
            is_busy = bool(status.leader) or status.problem == BEING_READ  # with a large copy
            raise Unavailable(
                f"{text}. {advice}", node=node, state=status.state, problem_kind=status.problem_kind, is_busy=is_busy
            )
        way_out = f"`{self._destroy_command(node)}` puts its files aside"
        raise Conflict(f"{text}. {way_out}", node=node, problem_kind=status.problem_kind)

    async def _waiting(self, node: str, error: Unavailable) -> Membership:
        """The group, if this error of `_working` is only for lack of other nodes. Else it is raised."""
        line = await self._line()
        if line.leader or not set(line.missing) - {node} or "state" not in error.detail or error.detail["is_busy"]:
            raise error
        waiting = raft.MemberLine(node, str(error.detail["state"]), problem=f"it waits for {', '.join(line.missing)}")
        return Membership("", line.members, states=(waiting,))

    async def _in_use(self, status: raft.StatusAnswer) -> Membership:
        """The group by this member, if it is the one that the client's gateway uses."""
        line = await self._line()
        if status.node in line.problems or not line.leader or line.leader in line.problems:
            why = line.problems.get(status.node) or line.problems.get(line.leader) or "the gateway knows no leader"
            raise Unavailable(
                f"{status.node} has its entry, but the group {self._group!r} cannot be used: {why}", node=status.node
            )
        return _membership(status, status.node)

    async def _until(self, node: str, states: Collection[str]) -> Membership:
        """The group by its leader, once the node has one of these states there."""

        async def read() -> Membership:
            status = await self._status_at_leader()
            if status.leader != status.node:
                raise Unavailable(f"{status.node} no longer leads the group {self._group!r}", group=self._group)
            found = _membership(status, node)
            own = found.states[0]
            votes = own.state in _WORKING
            if own.state not in states or (votes and (own.problem or node not in found.members)):
                raise Unavailable(
                    f"{node} is {own.state} in the group {self._group!r}, whose members are {', '.join(found.members)}:"
                    f" {own.problem or 'repeat this command'}",
                    node=node,
                    members=list(found.members),
                )
            return found

        return await self._repeat(read)

    # --- files of other groups

    async def _refuse_old_files(self, nodes: Iterable[str]) -> set[str]:
        """Raise Conflict if a node has files of a former group. Returns the nodes that are too old to tell."""
        older = set()
        places = {}
        for node in nodes:
            found = await self._look(node)
            if isinstance(found, DestroyAnswer) and found.copies and not found.has_entry:
                places[found.node] = f"{found.node} ({', '.join(found.copies)})"
            elif is_older(found):
                older.add(node)
        if places:
            raise Conflict(
                f"files of a former group {self._group!r} are at {', '.join(places.values())}; nothing was changed:"
                f" `{self._destroy_command()}` puts them aside",
                nodes=sorted(places),
            )
        return older

    async def _refuse_other_group(self, node: str, line: raft.GroupLine, leader: raft.StatusAnswer) -> None:
        identities: tuple[str, ...] = ()
        if node in running_nodes(line):
            with suppress(PermissionDenied):  # then the leader finds out
                identities = ((await self._status(node)).identity,)
        elif isinstance(found := await self._look(node), DestroyAnswer):
            identities = found.identities
        if set(identities) - {"", leader.identity}:
            raise Conflict(
                f"{node} has files of another group of the name {self._group!r}; nothing was changed:"
                f" `{self._destroy_command(node)}` puts them aside. Then repeat this command",
                node=node,
            )

    # --- the group

    async def _begin(self, node: str) -> raft.StatusAnswer:
        if not node:
            raise InvalidRequest("the id of the node is empty")
        if not (await self._line()).members:
            raise NotFound(
                f"no member of a Raft group {self._group!r} can be reached: see `majula raft status`", group=self._group
            )
        status = await self._repeat(self._status_at_leader, within_s=ASK_S)
        if not status.voters:
            raise Conflict(f"the leader is of an older version: update {status.node}", older=[status.node])
        return status

    async def _status_at_leader(self) -> raft.StatusAnswer:
        line = await self._line()
        if not line.leader:
            why = next(iter(line.problems.values()), "an election is under way")
            raise Unavailable(f"the group {self._group!r} has no leader: {why}", group=self._group)

        # A leader that has died behind a stalled link does not refuse the request, so its successor must end the wait.
        asking = asyncio.create_task(self._status(line.leader))
        try:
            while True:
                await asyncio.wait([asking], timeout=_LEADER_CHECK_S)
                if asking.done():
                    return asking.result()
                if (await self._line()).leader != line.leader:
                    raise Unavailable(f"{line.leader} no longer leads the group {self._group!r}", group=self._group)
        finally:
            asking.cancel()

    async def _status(self, node: str) -> raft.StatusAnswer:
        try:
            status: raft.StatusAnswer = await self._ask(raft.STATUS, raft.StatusRequest(self._group), node)
        except NotFound as error:  # it has just died
            raise Unavailable(error.message, group=self._group) from None
        return status

    async def _change(self, operation: Operation, node: str) -> MembersAnswer:
        answer: MembersAnswer = await self._repeat(lambda: self._ask(operation, MemberRequest(self._group, node)))
        return answer

    async def _give_vote(self, node: str) -> MembersAnswer:
        try:
            answer: MembersAnswer = await self._ask(ADD_MEMBER, MemberRequest(self._group, node))
        except Unavailable:
            with suppress(NotNow, PermissionDenied):
                await self._working(node)  # raises if it is of no use to wait
            raise
        return answer

    # --- the files

    async def _update_files(self, voters: tuple[str, ...], learners: Iterable[str]) -> tuple[PendingFile, ...]:
        found = await asyncio.gather(*(self._update_file(node, voters) for node in sorted({*voters, *learners})))
        return tuple(pending for pending in found if pending is not None)

    async def _update_file(self, node: str, voters: tuple[str, ...]) -> PendingFile | None:
        try:
            if set((await self._status(node)).configured) != set(voters):
                await self._configure(node, ConfigureRequest(self._group, voters))
        except MajulaError as error:
            return PendingFile(node, error.message, _command(ConfigureRequest(self._group)))
        return None

    async def _configure(self, node: str, request: ConfigureRequest) -> None:
        async def attempt() -> None:
            try:
                await self._ask(CONFIGURE, request, node)
            except Conflict as error:
                if "members" not in error.detail:
                    raise
                raise Unavailable(f"{node} has not learned the present members yet", node=node) from None

        await self._repeat(attempt, within_s=_FOLLOW_S)


def running_nodes(line: raft.GroupLine) -> set[str]:
    """The nodes at which a member of this name runs, also of another group."""
    return {*line.members} - {*line.missing} | {*line.learners, *line.problems}


def is_older(found: DestroyAnswer | MajulaError) -> bool:
    """Whether the node does not know `raft.destroy`."""
    return isinstance(found, Conflict) and "older" in found.detail


def _membership(status: raft.StatusAnswer, node: str = "") -> Membership:
    """The `Membership` that a status describes. The state of `node` comes first."""
    lines = {line.node: replace(line, behind=None) for line in status.members}
    voters = status.voters or tuple(line.node for line in status.members if line.state != "learner")
    own = lines.pop(node, None)
    if own is None or (own.state == "missing" and node not in voters):
        own = raft.MemberLine(node, _ABSENT)
    troubled = [line for line in lines.values() if line.problem or (line.node in voters and line.state not in _WORKING)]
    return Membership(status.leader, voters, states=(own, *troubled) if node else tuple(troubled))


def _entry_like(leader: raft.StatusAnswer) -> ConfigureRequest:
    """The entry for a node that has none."""
    return ConfigureRequest(
        leader.group, leader.voters, limit_bytes=leader.limit_bytes, heartbeat_s=leader.heartbeat_s, election_s=leader.election_s
    )


def _left_to_operator(error: PermissionDenied, command: str, nodes: list[str], then: str) -> PermissionDenied:
    return PermissionDenied(f"run `{command}` at {', '.join(nodes)}; {then} ({error.message})", nodes=nodes, command=command)


def _command(request: ConfigureRequest) -> str:
    """The request as a command for the shell of its node."""
    words = ["majula", "raft", "configure", request.group, *request.peers]
    options = {"--limit-bytes": request.limit_bytes, "--heartbeat": request.heartbeat_s, "--election": request.election_s}
    words += [f"{option}={value}" for option, value in options.items() if value is not None]
    if request.remove:
        words.append("--remove")
    return command_line(words)
