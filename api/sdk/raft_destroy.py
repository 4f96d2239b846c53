"""The steps that take a Raft group down: find the nodes that have something of it, then `raft.destroy` at each.

Nothing asks the group itself, so it needs no majority. All nodes of the mesh are asked, since a former member keeps its files.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping

import msgspec

from majula.api.sdk.raft_members import GroupSteps, PendingFile, is_older, running_nodes
from majula.errors import Conflict, MajulaError, NotFound, PermissionDenied, Unavailable
from majula.raft import operations as raft
from majula.raft.member_operations import DESTROY, DestroyAnswer, DestroyRequest
from majula.routing import operations as routing
from majula.system.terminal import shell_word


class Destruction(msgspec.Struct, frozen=True):
    """A group after `destroy`.

    nodes: what each node had, and where its files are. pending: nodes that could not be asked; outside of a dry run, nothing
    names them as members. warnings: what is left of the group.
    """

    nodes: tuple[DestroyAnswer, ...]
    pending: tuple[PendingFile, ...] = ()
    warnings: tuple[str, ...] = ()


class GroupDestruction(GroupSteps):
    """One call of `RaftGroup.destroy`, which describes results and errors."""

    async def destroy(self, node: str, *, is_dry: bool) -> Destruction:
        return await (self._at_node(node, is_dry=is_dry) if node else self._everywhere(is_dry=is_dry))

    async def _at_node(self, node: str, *, is_dry: bool) -> Destruction:
        try:
            answer: DestroyAnswer = await self._ask(DESTROY, DestroyRequest(self._group, is_dry), node)
        except MajulaError as error:
            raise type(error)(f"{error.message}; {self._advice(node, error)}", **error.detail) from None
        if not (answer.copies or answer.members or answer.earlier):
            await self._refuse_misspelled(node)
        if is_dry:
            return Destruction((answer,))
        line = await self._line_without([node])
        if node not in line.members or not line.leader:
            return Destruction((answer,))
        names = f"{shell_word(self._group)} {shell_word(node)}"
        warning = (
            f"the group goes on under {line.leader}, and misses {node}: `majula raft members add {names}` gives it a new copy,"
            f" and `majula raft members remove {names}` takes its vote"
        )
        return Destruction((answer,), warnings=(warning,))

    async def _refuse_misspelled(self, node: str) -> None:
        """Check the name of a group of which the node has no trace.

        That is success, unless nobody knows the name and the node runs other groups.
        """
        listed: raft.GroupsAnswer = await self._ask(raft.LIST, raft.GroupsRequest())
        others = [line.group for line in listed.groups if node in running_nodes(line)]
        if others and all(line.group != self._group for line in listed.groups):
            text = f"{node} has no entry or files of a Raft group {self._group!r}; its groups are {', '.join(others)}"
            raise NotFound(text, group=self._group)

    async def _everywhere(self, *, is_dry: bool) -> Destruction:
        line = await self._line()
        mesh: routing.NodesAnswer = await self._ask(routing.NODES, routing.NodesRequest(all=True))
        members = {*line.members, *running_nodes(line)}
        found = await self._look_at(members | {one.node for one in mesh.nodes})
        own = next(one.node for one in mesh.nodes if one.is_self)
        if isinstance(refusal := found[own], PermissionDenied):  # it is the token's, so no other node was asked
            raise refusal
        if is_older(found[own]):  # it passes the request to no other node
            raise Conflict(f"{own} is of an older version: update it, or use another node; nothing was changed", older=[own])
        members = members or _members_by_files(found)
        found |= await self._look_at(members - found.keys())
        answers = {node: one for node, one in found.items() if isinstance(one, DestroyAnswer)}
        errors = {node: one for node, one in found.items() if isinstance(one, MajulaError)}
        holders = {node: one for node, one in answers.items() if node in members or one.copies or one.members or one.earlier}
        if not holders and not members:
            unasked = f"; {', '.join(errors)} could not be asked, use --node there" if errors else ""
            raise NotFound(f"no node has an entry or files of a Raft group {self._group!r}{unasked}", group=self._group)
        if older := sorted(node for node in members if is_older(found[node])):
            text = f"a node of an older version cannot put its files aside: update {', '.join(older)} first; nothing was changed"
            raise Conflict(text, older=older)
        if is_dry:
            return Destruction(tuple(holders.values()), self._pending(errors))

        done: list[DestroyAnswer] = []
        for node, result in zip(holders, await asyncio.gather(*map(self._destroy_at, holders)), strict=True):
            if isinstance(result, MajulaError):
                errors[node] = result
                members.add(node)
            else:
                done.append(result)
        line = await self._line_without([one.node for one in done])
        for node in running_nodes(line) - errors.keys():
            errors[node] = Conflict("its member has started meanwhile")
        failed = {node: error for node, error in errors.items() if node in members | running_nodes(line)}
        if failed:
            raise self._unfinished(failed, done)
        return Destruction(tuple(done), self._pending(errors))

    async def _look_at(self, nodes: Collection[str]) -> dict[str, DestroyAnswer | MajulaError]:
        ordered = sorted(nodes)
        return dict(zip(ordered, await asyncio.gather(*map(self._look, ordered)), strict=True))

    async def _destroy_at(self, node: str) -> DestroyAnswer | MajulaError:
        try:
            answer: DestroyAnswer = await self._ask(DESTROY, DestroyRequest(self._group), node)
        except MajulaError as error:
            return error
        return answer

    async def _line_without(self, nodes: Collection[str]) -> raft.GroupLine:
        """The group, once this gateway has heard that the members at these nodes have stopped."""

        async def read() -> raft.GroupLine:
            line = await self._line()
            if left := sorted(running_nodes(line).intersection(nodes)):
                raise Unavailable(f"the group {self._group!r} still runs at {', '.join(left)}: repeat this command", nodes=left)
            return line

        return await self._repeat(read)

    # --- nodes that are left

    def _command_at(self, node: str) -> str:
        return f"{self._destroy_command(node)} --yes"

    def _advice(self, node: str, error: MajulaError) -> str:
        return f"{'then ' if is_older(error) else ''}run `{self._command_at(node)}` at {node}"

    def _pending(self, errors: Mapping[str, MajulaError]) -> tuple[PendingFile, ...]:
        return tuple(PendingFile(node, error.message, self._command_at(node)) for node, error in errors.items())

    def _unfinished(self, failed: Mapping[str, MajulaError], done: Collection[DestroyAnswer]) -> MajulaError:
        steps = [f"{self._advice(node, error)} ({error.message})" for node, error in sorted(failed.items())]
        text = f"the group {self._group!r} is not destroyed everywhere: {'; '.join(steps)}"
        is_denied = all(isinstance(error, PermissionDenied) for error in failed.values())
        if not is_denied:
            text += ". A machine that is gone for good needs nothing"
        aside = {one.node: list(one.aside) for one in done if one.aside}
        for node, folders in aside.items():
            text += f". The files of {node} are now in {', '.join(folders)}"
        commands = {node: self._command_at(node) for node in sorted(failed)}
        if is_denied:
            return PermissionDenied(text, nodes=sorted(failed), commands=commands, aside=aside)
        return Unavailable(text, nodes=sorted(failed), commands=commands, aside=aside)


def _members_by_files(outcomes: Mapping[str, DestroyAnswer | MajulaError]) -> set[str]:
    """The members of a group that runs nowhere within reach. outcomes: the answers or errors, by the node that was asked."""
    answers = [outcome for outcome in outcomes.values() if isinstance(outcome, DestroyAnswer)]
    members: set[str] = set()
    former: set[str] = set()
    for answer in answers:
        if answer.copies:
            members.update(answer.members)
        if answer.earlier:
            former.update(answer.members)
    if members:
        return members
    # The command is repeated. A former member that answers, if only by a refusal, would announce the group if it still ran it.
    return {node for node in former if not isinstance(outcomes.get(node), (PermissionDenied, Conflict))}
