"""`raft.destroy` at one node: delete a group's entry, put its files aside, and tell the gateways. Part of the config actor."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from majula import roles
from majula.actorsystem.actor import MajulaActor
from majula.auth.registry import AuditNote
from majula.config.changes.history import former_group
from majula.config.changes.learners import default_directory
from majula.config.changes.live import LiveConfiguration
from majula.config.changes.outcome import Outcome
from majula.config.changes.sections import apply_edit
from majula.config.schema.node import RaftGroup
from majula.errors import ConfigError, Conflict, Unavailable
from majula.messages.config import GroupDestroyed
from majula.raft.copies import Copy, find_copy, folders_aside, put_aside
from majula.raft.member_operations import CONFIGURE, DESTROY, ConfigureRequest, DestroyAnswer, DestroyRequest
from majula.raft.problems import identity

# A member closes its file in a thread, after its actor has ended.
_CLOSING_S = 2.0
_LOOK_S = 0.05


class GroupDestroyer:
    """Takes groups down at this node.

    Args:
        changing: held during each change of the configuration.
        change: carries out and audits a change of the configuration; its arguments are the operation, the caller and the change.
        audit: writes an entry.
    """

    def __init__(
        self,
        actor: MajulaActor,
        live: LiveConfiguration,
        *,
        changing: asyncio.Lock,
        change: Callable[..., Awaitable[object]],
        audit: Callable[[AuditNote], Awaitable[object]],
    ) -> None:
        self._actor = actor
        self._live = live
        self._changing = changing
        self._change = change
        self._audit = audit

    async def destroy(self, request: DestroyRequest, who: str) -> DestroyAnswer:
        """Carry out `raft.destroy`. After any error it can be repeated: the former revisions still name the directory."""
        group = request.group
        try:
            async with self._changing:
                found, directories = await asyncio.to_thread(self._look, group)
            if request.dry_run:
                return found
            if found.has_entry:
                removal: Callable[..., Outcome] = partial(apply_edit, self._live, ConfigureRequest(group, remove=True))
                await self._change(CONFIGURE, who, removal, is_dry=False)
            async with self._changing:
                return replace(found, aside=await self._put_aside(group, directories, who))
        except OSError as error:
            raise ConfigError(f"the files of the group {group!r} cannot be put aside: {error}") from None

    def _entry(self, group: str) -> RaftGroup | None:
        return next((entry for entry in self._live.config.raft if entry.group == group), None)

    def _look(self, group: str) -> tuple[DestroyAnswer, list[Path]]:
        """What this node has of the group, and the directories in which its files may be."""
        config = self._live.config
        entry = self._entry(group)
        latest = entry or former_group(self._live, group)
        groups_by_directory = {Path(running.dbpath).resolve(): running.group for running in config.raft}
        candidates = _possible_directories(group, latest, config.data_dir)
        # A directory that another group uses by now is left alone.
        directories = sorted(path for path in candidates if groups_by_directory.get(path, group) == group)
        unused = [path for path in directories if path not in groups_by_directory]
        copies = _copies(unused, group)
        places = [str(copy.directory) for copy in copies]
        members = next((copy.voters for copy in copies if copy.voters), ())
        if entry is not None:
            report = self._live.validator.voters.get(group)
            places.insert(0, entry.dbpath)
            members = report.nodes if report is not None else ()
        if not members:
            members = latest.peers if latest is not None else ()
        answer = DestroyAnswer(
            node=config.node_id,
            has_entry=entry is not None,
            copies=tuple(places),
            identities=tuple(identity(copy.identity) for copy in copies if copy.identity),
            members=members,
            earlier=tuple(str(folder) for path in directories for folder in folders_aside(path)),
        )
        return answer, directories

    async def _put_aside(self, group: str, directories: list[Path], who: str) -> tuple[str, ...]:
        if self._entry(group) is not None:
            raise Conflict(f"the group {group!r} was configured again meanwhile, so its files stay", group=group)
        if roles.RAFT_GROUPS + group in self._actor.roles():
            raise Unavailable(f"the member of the group {group!r} has not stopped yet", retry_after_s=1.0, group=group)
        copies = await self._closed_copies(group, directories)
        stamp = time.strftime("%Y%m%d-%H%M%S")
        aside = [str(await asyncio.to_thread(put_aside, copy.directory, stamp)) for copy in copies]
        self._actor.send_role(roles.RPC_BROKER, GroupDestroyed(group, tuple(copy.identity for copy in copies)))
        await self._audit(AuditNote(who, DESTROY.name, {"group": group, "aside": aside}))
        return tuple(aside)

    async def _closed_copies(self, group: str, directories: list[Path]) -> list[Copy]:
        deadline = self._actor.loop.time() + _CLOSING_S
        while True:
            copies = await asyncio.to_thread(_copies, directories, group)
            obstacles = [copy.obstacle for copy in copies if copy.obstacle]
            if not obstacles:
                return copies
            if self._actor.loop.time() > deadline:
                raise ConfigError(f"the files of the group {group!r} stay: {'; '.join(obstacles)}")
            await asyncio.sleep(_LOOK_S)


def _possible_directories(group: str, latest: RaftGroup | None, data_dir: str) -> set[Path]:
    """The default directories of a member and of a learner, and that of the group's latest entry."""
    paths = {RaftGroup(group=group, peers=()).default_dbpath(data_dir), default_directory(group, data_dir)}
    if latest is not None:
        paths.add(latest.dbpath)
    return {Path(path).resolve() for path in paths}


def _copies(directories: list[Path], group: str) -> list[Copy]:
    return [copy for path in directories if (copy := find_copy(path, group)) is not None]
