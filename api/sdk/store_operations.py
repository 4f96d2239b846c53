"""The operations of stores that take several requests: a retry of dead letters, and a backup into a file."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Iterable
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from majula.api.sdk.pool import Pool
from majula.api.sdk.requests import ASK_S
from majula.api.sdk.store import check_store_name
from majula.errors import InvalidRequest, MajulaError
from majula.operations import Operation
from majula.store import operations as stores
from majula.store.operations import BackupAnswer, RefusedLetter, RetryAnswer
from majula.system import files

STEP_S = ASK_S + stores.WHOLE_STORE_S

Ask = Callable[[Operation, msgspec.Struct], Awaitable[Any]]


class Retried(msgspec.Struct):
    """What a retry has done. moved: dead letters that are back in their store. refused: those that cannot go back, and stay.
    missing: sequences that no dead letter has."""

    moved: int = 0
    refused: list[RefusedLetter] = []
    missing: list[int] = []


class StoreBackup(msgspec.Struct, frozen=True):
    """A file that was written. bytes: its size. messages: that it has."""

    file: str
    bytes: int
    messages: int


async def retry(ask: Ask, name: str, sequences: Iterable[int] | None) -> Retried:
    """See `Client.retry_dead_letters`."""
    check_store_name(name)
    total = Retried()
    try:
        for first in _retry_requests(name, sequences):
            request = first
            while request.start:
                answer: RetryAnswer = await ask(stores.RETRY, request)
                _add(total, answer)
                request = replace(request, start=answer.start, last=answer.last)
    except MajulaError as error:
        _add(total, msgspec.convert(error.detail, Retried))
        error.detail |= msgspec.to_builtins(total)
        raise
    return total


def _retry_requests(name: str, sequences: Iterable[int] | None) -> list[stores.RetryRequest]:
    if sequences is None:
        return [stores.RetryRequest(name)]
    try:
        wanted = sorted(msgspec.convert(list(sequences), set[stores.SequenceNumber]))
    except msgspec.ValidationError as error:
        raise InvalidRequest(f"a sequence is a whole number from 1: {error}") from None
    most = stores.MOST_MESSAGES
    return [stores.RetryRequest(name, tuple(wanted[at : at + most])) for at in range(0, len(wanted), most)]


def _add(total: Retried, part: Retried | RetryAnswer) -> None:
    total.moved += part.moved
    total.refused += part.refused
    total.missing += part.missing


async def backup(ask: Ask, name: str, file: str) -> StoreBackup:
    """See `Client.backup_store`."""
    check_store_name(name)
    out, request = _NewFile(file), stores.BackupRequest(name)
    # One thread keeps the order: also after a cancellation, the file is discarded after its last write.
    thread = Pool("majula-backup", threads=1)
    in_thread = partial(asyncio.get_running_loop().run_in_executor, thread)
    try:
        await in_thread(out.open)
        while True:
            answer: BackupAnswer = await ask(stores.BACKUP, request)
            await in_thread(out.write, answer.part)
            request = replace(request, copy=answer.copy, position=request.position + len(answer.part))
            if request.position >= answer.size:
                await in_thread(out.finish)
                return StoreBackup(file, answer.size, answer.messages)
    except OSError as error:
        raise InvalidRequest(f"{file} cannot be written: {error.strerror}") from None
    finally:
        discarded = in_thread(out.discard)
        thread.shutdown(wait=False)
        await asyncio.shield(discarded)


class _NewFile:
    """A private file that gets its name when it is whole and synced. All methods block."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._cleanup = ExitStack()

    def open(self) -> None:
        name = self._name
        target = self._target = Path(os.path.realpath(name))  # a symbolic link stays one
        if name == "-" or (target.exists() and not target.is_file()):  # renaming would replace a device or a pipe
            raise InvalidRequest(f"{name} is not a regular file; give the name of one")
        # A running store always has this log beside its file, by whatever path the folder is reached.
        if Path(f"{str(target).removesuffix('-wal')}-wal").exists():
            raise InvalidRequest(f"{name} belongs to a database that is in use, such as the store itself; give another file")
        self._unfinished = target.with_name(f"{target.name[:50]}.{os.urandom(4).hex()}.part")
        descriptor = files.create_secret(self._unfinished, os.O_WRONLY | os.O_CREAT | os.O_EXCL)
        self._cleanup.callback(files.remove, self._unfinished)
        self._out = self._cleanup.enter_context(os.fdopen(descriptor, "wb"))

    def write(self, part: bytes) -> None:
        self._out.write(part)

    def finish(self) -> None:
        self._out.flush()
        files.sync(self._out.fileno())
        self._out.close()
        files.replace(self._unfinished, self._target)
        with suppress(OSError):  # some shared folders cannot sync a folder
            files.sync_folder(self._target.parent)

    def discard(self) -> None:
        """Delete the file, unless it is finished."""
        with suppress(OSError):  # a full disk fails once more when the file is closed
            self._cleanup.close()
