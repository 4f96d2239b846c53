"""Consistent copies of the stores and Raft groups of a node, for `majula backup`. All methods block.

A running node makes them itself. The files of a stopped one are copied first and then opened, so they stay as they are.
"""

from __future__ import annotations

import asyncio
import errno
import os
import shutil
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import mkdtemp
from typing import Any, Final

import majula
from majula import roles
from majula.api.sdk.client import Client
from majula.config import NodeConfig
from majula.config.files import file_signature
from majula.config.schema import RaftGroup
from majula.errors import DiskFull, MajulaError, Unavailable
from majula.raft import operations as raft
from majula.raft.restore import read_member
from majula.raft.state import decode_part
from majula.raft.store import FILE
from majula.runner import background
from majula.sqlite_file import log_of
from majula.storage import not_stored
from majula.store.file import FAILURES, StoreFile
from majula.system import files
from majula.telemetry.operations import COMMAND_AGENT
from majula.wire.backup import START, pack_name, pack_part

STORES: Final = "stores"
"""Their folder in the data directory."""


class Databases:
    """Its methods write the file `copy`, may use the folder of that file, and raise a MajulaError that says why they cannot.
    They raise OSError if the disk of the copy is full.

    Args:
        status: of the node; empty: it does not answer.
    """

    def __init__(self, config: NodeConfig, status: dict[str, Any]) -> None:
        self._data_dir = Path(config.data_dir)
        addresses = (line["address"] for line in status.get("addresses", ()))
        self._socket = next((address for address in addresses if address.startswith("unix:")), None)
        self._roles = {line["role"] for line in status.get("roles", ())}

    def copy_store(self, name: str, copy: Path) -> None:
        """copy: has the name of the store's file."""
        if self._is_running() and (self._socket is None or roles.STORES + name in self._roles):
            self._ask(lambda client: client.backup_store(name, copy))
            return
        original = self._data_dir / STORES / copy.name
        with _explained(copy.parent, original.parent):
            _copy_closed(original, copy)
            file = StoreFile(copy)
            try:
                file.open()  # checks it
                file.freeze()  # applies its write-ahead log
            except FAILURES as error:
                raise file.explain(error) from error
            finally:
                file.close()

    def copy_group(self, group: RaftGroup, copy: Path) -> tuple[str, ...]:
        """Returns its voters."""
        member = Path(mkdtemp(dir=copy.parent))
        with _explained(member, Path(group.dbpath)), copy.open("wb") as out:
            voters: set[str] = set()

            def write(part: bytes) -> None:
                if not out.tell():
                    voters.update(decode_part(part).summary.members.ids)
                    out.write(START)
                out.write(pack_part(part))

            if self._is_running():
                self._ask(lambda client: _read_group(client, group.group, write))
            else:
                _copy_closed(Path(group.dbpath, FILE), member / FILE)
                for part in read_member(member)[1]:
                    write(part)
            out.write(pack_name(group.group))
        return tuple(sorted(voters or group.peers))  # a member that was just restored has no list yet

    def _is_running(self) -> bool:
        return background.pid_of(self._data_dir) is not None

    def _ask(self, use: Callable[[Client], Awaitable[object]]) -> None:
        async def run(socket: str) -> None:
            async with majula.connect(socket, token="", agent=f"{COMMAND_AGENT}{majula.__version__}") as client:
                await use(client)

        advice = "try again, or while the node is stopped"
        if self._socket is None:
            raise Unavailable(f"the node runs, but does not answer at a Unix socket; {advice}")
        try:
            asyncio.run(run(self._socket))
        except MajulaError as error:
            if (owner := files.owner_of(self._data_dir)) != files.user_id():  # as after `sudo`
                raise Unavailable(f"the node gives it only to its own user: run this as user {owner}") from error
            raise Unavailable(f"{error.message}; {advice}") from error


async def _read_group(client: Client, group: str, write: Callable[[bytes], None]) -> None:
    request = raft.BackupRequest(group)
    while True:
        answer: raft.BackupAnswer = await client.ask(raft.BACKUP, request)
        write(answer.part)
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
        raise Unavailable(error.message.replace(str(scratch), str(origin))) from error
    except OSError as error:
        if isinstance(not_stored(error), DiskFull):
            raise
        raise Unavailable(f"{error.filename or 'its copy'}: {error.strerror}") from error
    except FAILURES as error:
        raise Unavailable(f"its file in {origin} cannot be read ({error})") from error
