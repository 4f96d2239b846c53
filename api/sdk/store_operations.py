"""The operations of stores that take several requests: their creation, a retry of dead letters, and a backup into a file."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import asdict, replace

from majula.api.sdk.config_changes import read_and_change
from majula.api.sdk.pool import Pool
from majula.api.sdk.requests import ASK_S, Requests
from majula.api.sdk.store import Store, check_store_name
from majula.errors import Conflict, InvalidRequest, MajulaError, PermissionDenied
from majula.operations import ConfigChangeAnswer, Operation
from majula.store import offers
from majula.store import operations as stores
from majula.store.operations import BackupAnswer, RefusedLetter, RetryAnswer
from majula.store.settings import StoreSettings
from majula.system import files

CREATE_S = 30.0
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


async def create(client: Requests, store: Store, settings: Mapping[str, object], *, node: str, timeout_s: float) -> None:
    """See `Client.create_store`. node: its id, also if it is the client's own."""
    wanted = _with_defaults(_entry(store.name, settings))
    with suppress(PermissionDenied):
        for offer in await client.services(function=stores.function_of(store.name, "append"), timeout_s=timeout_s):
            if offers.conflict(wanted, node, [offer]):
                raise Conflict(
                    f"the node {offer.node} offers the store {store.name} already, and a second one would stop both: "
                    f"use `client.store`, or give node={offer.node!r}"
                )
    await configure(client, store.name, settings, node=node, timeout_s=timeout_s)
    # If the client may not peek, or the node is too old for that, the first request waits for the store instead.
    with suppress(PermissionDenied, InvalidRequest):
        await store.peek(limit=1, timeout_s=timeout_s)


async def configure(
    client: Requests, name: str, settings: Mapping[str, object], *, node: str, timeout_s: float, dry_run: bool = False
) -> ConfigChangeAnswer:
    """Add an entry to the `stores` of a node, unless it has an equal one. A setting that is None has its default.

    Raises:
        Conflict: the node has the store with other settings.
    """
    entry = _entry(name, settings)
    wanted = _with_defaults(entry)

    def change_of(document: dict[str, Any]) -> dict[str, Any]:
        entries = {other["name"]: other for other in document.get("stores") or ()}
        if name in entries:
            _check_same(_with_defaults(entries[name]), wanted)
            return {}
        # A mapping leaves the other entries as they are written. The node recognizes a new one by its `kind`.
        return {"stores": {name: entry | {"kind": wanted.kind}} if entries else [entry]}

    return await read_and_change(client, change_of, node=node, timeout_s=timeout_s, dry_run=dry_run)


def _entry(name: str, settings: Mapping[str, object]) -> dict[str, object]:
    return {"name": name} | {key: value for key, value in settings.items() if value not in (None, ())}


def _with_defaults(entry: Mapping[str, object]) -> StoreSettings:
    try:
        return msgspec.convert(entry, StoreSettings)
    except msgspec.ValidationError as error:
        raise InvalidRequest(f"a setting of the store {entry['name']} is invalid: {error}") from None


def _check_same(present: StoreSettings, wanted: StoreSettings) -> None:
    values = asdict(present)
    differences = [f"{key} is {values[key]!r}, not {value!r}" for key, value in asdict(wanted).items() if value != values[key]]
    if differences:
        raise Conflict(
            f"the store {present.name!r} exists with other settings ({'; '.join(differences)}); "
            "`majula config apply` changes them"
        )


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
