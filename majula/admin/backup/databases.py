"""Consistent copies of the stores, Raft groups and retained values of a node, for `majula backup`. All methods block.

A running node makes them itself. The files of a stopped one are copied first and then opened, so they stay as they are.
Each copy is read back as a whole.
"""

from __future__ import annotations

import asyncio
import errno
import os
import shutil
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from tempfile import mkdtemp
from typing import IO, Final

from majula import roles
from majula.admin.machine import background
from majula.api.node_status import NodeStatus
from majula.api.sdk.client import Client
from majula.api.sdk.store_operations import STEP_S, read_copy, report_damage
from majula.config import NodeConfig
from majula.config.files import file_signature
from majula.config.schema.node import RaftGroup
from majula.errors import DiskFull, MajulaError, Unavailable
from majula.raft import operations as raft
from majula.raft.restore import read_member, verify_file
from majula.raft.store import FILE, Damaged
from majula.sqlite_file import FAILURES, HEADER_BYTES, has_broken_end, is_damage, log_of
from majula.storage import not_stored
from majula.store.backup import find_damage
from majula.store.file import StoreFile, foreign_log_of
from majula.store.lineage import as_backup
from majula.store.operations import accept_command
from majula.system import files
from majula.topics import operations as topics
from majula.topics.retained_file import RetainedFile
from majula.wire.backup import START, pack_name, pack_part

STORES: Final = "stores"
"""The folder of the stores in the data directory."""

_BROKEN_LOG: Final = (
    "the copy lacks the end of {log}. After a crash that is a write that was never confirmed; else the disk has damaged it. "
    "The node goes on without it: start it, and back up again"
)


class Databases:
    """Copies the stores and Raft groups of a node.

    Its methods write the file `copy`, may use the folder of that file, and raise a MajulaError that says why they cannot. They
    raise OSError if the disk of the copy is full. A damaged copy is kept, as it may be the last one of all the rest.

    Args:
        status: what the node has answered; None: it does not answer.
    """

    def __init__(self, config: NodeConfig, status: NodeStatus | None) -> None:
        self._data_dir = Path(config.data_dir)
        self._socket = status.unix_socket if status else None
        self._roles = {line.role for line in status.roles} if status else set()

    def copy_store(self, name: str, copy: Path) -> str:
        """Copy a store.

        Returns what is wrong with the copy, and what to do; empty: it is whole. copy: has the name of the store's file.
        """
        original = self._data_dir / STORES / copy.name
        with _explained(copy.parent, original.parent):
            damage = None
            if self._is_running() and (self._socket is None or roles.STORES + name in self._roles):
                damage = self._ask(lambda client: _copy_running_store(client, name, copy))
            has_broken_log = False
            if damage is None:
                _copy_closed(original, copy)
                has_broken_log = has_broken_end(log_of(copy))
                damage = _apply_log(copy) or find_damage(copy)
        if damage:
            return (
                f"{original} is damaged ({damage}), and so is its copy. `{accept_command(name)}` keeps all that is readable, "
                f"also after a restore; `majula backup --without {name}` saves the rest of the node"
            )
        return _BROKEN_LOG.format(log=log_of(original)) if has_broken_log or foreign_log_of(copy).exists() else ""

    def copy_group(self, group: RaftGroup, copy: Path) -> tuple[tuple[str, ...], str]:
        """Copy a Raft group. Returns its voters, and what is wrong as `copy_store` does."""
        original = Path(group.dbpath, FILE)
        member = Path(mkdtemp(dir=copy.parent))
        has_broken_log = False
        with _explained(member, original.parent):
            with copy.open("wb") as out:
                out.write(START)
                if self._is_running():
                    self._ask(lambda client: _read_group(client, group.group, out))
                else:
                    _copy_closed(original, member / FILE)
                    has_broken_log = has_broken_end(log_of(member / FILE))
                    out.writelines(map(pack_part, _read_stopped_group(member, group.group)))
                out.write(pack_name(group.group))
            voters = verify_file(copy).members.ids or group.peers  # a member that was just restored has no list yet
        return tuple(sorted(voters)), _BROKEN_LOG.format(log=log_of(original)) if has_broken_log else ""

    def save_retained(self) -> str:
        """Let a running node write the latest changes of its retained values. Returns why its disk refuses that, if it does."""

        async def save(client: Client) -> str:
            try:
                await client.ask(topics.SAVE, topics.SaveRequest())
            except Unavailable as error:
                return str(error.detail.get("write_failure", ""))
            return ""

        # A node that cannot be asked writes them all the same, so its file lacks only the last seconds.
        with suppress(MajulaError):
            if self._is_running():
                return self._ask(save)
        return ""

    def copy_retained(self, copy: Path) -> str:
        """Copy the retained values, and return what is wrong as `copy_store` does."""
        original = self._data_dir / copy.name
        scratch = Path(mkdtemp(dir=copy.parent), copy.name)
        with _explained(scratch.parent, original.parent):
            try:
                _copy_closed(original, scratch)
            except Unavailable:
                # A running node has written meanwhile, so it will not do that again for some seconds.
                files.remove(log_of(scratch))
                _copy_closed(original, scratch)
            with closing(RetainedFile(scratch)) as file:
                saved = file.read()
            # The free pages of the original may have values that were removed.
            with closing(RetainedFile(copy)) as file:
                file.write(saved.records, is_whole=True)
        if saved.damage:
            return f"{original} is damaged ({saved.damage}). The node keeps the readable ones at its next start"
        return ""

    def _is_running(self) -> bool:
        return background.pid_of(self._data_dir) is not None

    def _ask[T](self, use: Callable[[Client], Awaitable[T]]) -> T:
        async def run(socket: str) -> T:
            async with background.connect(socket) as client:
                return await use(client)

        advice = "try again, or while the node is stopped"
        if self._socket is None:
            raise Unavailable(f"the node runs, but does not answer at a Unix socket; {advice}")
        try:
            return asyncio.run(run(self._socket))
        except MajulaError as error:
            if (owner := files.owner_of(self._data_dir)) != files.user_id():  # as after `sudo`
                raise Unavailable(f"the node gives it only to its own user: run this as user {owner}") from error
            if "loss" in error.detail:  # it names its repair
                raise
            raise Unavailable(f"{error.message}; {advice}") from error


async def _copy_running_store(client: Client, name: str, copy: Path) -> str | None:
    """Let the node copy a store.

    Returns the damage of the copy. None: the store gives no copy, because it has found damage itself and closed its file.
    """
    ask = partial(client.ask, timeout_s=STEP_S)
    try:
        with copy.open("wb") as out:
            async for answer in read_copy(ask, name):
                out.write(answer.part)
    except Unavailable as error:
        if "damage" in error.detail:
            return None
        raise
    if damage := await asyncio.to_thread(find_damage, copy, messages=answer.messages):
        await report_damage(ask, name, answer.copy)
    return damage


def _apply_log(copy: Path) -> str:
    """Open the copy of a closed store, apply its write-ahead log, and mark it as a backup. Returns the damage that this finds."""
    file = StoreFile(copy)
    try:
        file.open()
        file.freeze()
    except FAILURES as error:
        if not is_damage(error):
            raise file.explain(error) from error
        return str(error)
    finally:
        file.close()
    with copy.open("r+b") as out:
        header = as_backup(out.read(HEADER_BYTES))
        out.seek(0)
        out.write(header)
    return ""


def _read_stopped_group(member: Path, group: str) -> Iterator[bytes]:
    try:
        return read_member(member)[1]
    except Damaged as error:
        raise Unavailable(f"{error.message}; `majula backup --without {group}` saves the rest of the node") from error


async def _read_group(client: Client, group: str, out: IO[bytes]) -> None:
    request = raft.BackupRequest(group)
    while True:
        answer: raft.BackupAnswer = await client.ask(raft.BACKUP, request)
        out.write(pack_part(answer.part))
        if not answer.more:
            return
        request = raft.BackupRequest(group, answer.copy, answer.position)


def _copy_closed(original: Path, copy: Path) -> None:
    """Copy an SQLite file with its write-ahead log, which a crash may have left."""
    log = log_of(original)
    before = file_signature(original), file_signature(log)
    shutil.copyfile(original, copy)
    if before[1] is not None:
        shutil.copyfile(log, f"{copy}-wal")
    if (file_signature(original), file_signature(log)) != before:
        raise Unavailable("its file has changed meanwhile, as when the node starts; try again")


@contextmanager
def _explained(scratch: Path, origin: Path) -> Iterator[None]:
    """Raise each failure as a MajulaError that names the original files; but a full disk under the copy as OSError."""
    try:
        yield
    except DiskFull as error:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC)) from error
    except MajulaError as error:
        # This is only for display. The code that has read the scratch copy does not know the path that the operator knows.
        raise Unavailable(error.message.replace(str(scratch), str(origin))) from error
    except OSError as error:
        if isinstance(not_stored(error), DiskFull):
            raise
        raise Unavailable(f"{error.filename or 'its copy'}: {error.strerror}") from error
    except FAILURES as error:
        raise Unavailable(f"its file in {origin} cannot be read ({error})") from error
