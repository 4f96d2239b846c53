"""The operations of stores that take several requests: a retry of dead letters, and a backup into a file."""

from __future__ import annotations

import asyncio
import os
import tempfile
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any, BinaryIO

import msgspec
from msgspec.structs import replace

from majula.api.sdk.requests import ASK_S
from majula.api.sdk.store import check_store_name
from majula.errors import InvalidRequest, MajulaError
from majula.operations import Operation
from majula.store import operations as stores
from majula.store.operations import BackupAnswer, RefusedLetter, RetryAnswer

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
    try:
        target = await asyncio.to_thread(_target_of, file)
        # Not in a thread: after a cancellation nobody would know the name, and delete the file.
        descriptor, unfinished = tempfile.mkstemp(".part", f"{target.name[:50]}.", target.parent)
        try:
            with os.fdopen(descriptor, "wb") as out:
                answer = await _copy(ask, name, out)
            await asyncio.to_thread(_rename, Path(unfinished), target)
        finally:
            Path(unfinished).unlink(missing_ok=True)  # noqa: ASYNC240  # also in a cancelled task
    except OSError as error:
        raise InvalidRequest(f"{file} cannot be written: {error.strerror}") from None
    return StoreBackup(file, answer.size, answer.messages)


def _target_of(file: str) -> Path:
    target = Path(os.path.realpath(file))  # a symbolic link stays one
    if file == "-" or (target.exists() and not target.is_file()):  # renaming would replace a device or a pipe
        raise InvalidRequest(f"{file} is not a regular file; give the name of one")
    # A running store always has this log beside its file, by whatever path the folder is reached.
    if Path(f"{str(target).removesuffix('-wal')}-wal").exists():
        raise InvalidRequest(f"{file} belongs to a database that is in use, such as the store itself; give another file")
    return target


async def _copy(ask: Ask, name: str, out: BinaryIO) -> BackupAnswer:
    request = stores.BackupRequest(name)
    while True:
        answer: BackupAnswer = await ask(stores.BACKUP, request)
        await asyncio.to_thread(out.write, answer.part)
        request = replace(request, copy=answer.copy, position=request.position + len(answer.part))
        if request.position >= answer.size:
            await asyncio.to_thread(_sync, out)
            return answer


def _sync(out: BinaryIO) -> None:
    out.flush()
    os.fsync(out.fileno())


def _rename(unfinished: Path, target: Path) -> None:
    unfinished.replace(target)
    with suppress(OSError):  # Windows and some shared folders cannot sync a folder
        folder = os.open(target.parent, os.O_RDONLY)
        try:
            os.fsync(folder)
        finally:
            os.close(folder)
