"""The operations of stores that take several requests: their creation, a retry of dead letters, and a backup into a file."""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import asdict, replace

from majula.api.sdk.backup_file import backup_file
from majula.api.sdk.config_changes import read_and_change
from majula.api.sdk.requests import ASK_S, Requests
from majula.api.sdk.store import Store, check_store_name
from majula.api.sdk.store_schedules import ScheduleChanges
from majula.errors import ConfigError, Conflict, InvalidRequest, MajulaError, PermissionDenied, Unavailable
from majula.operations import ConfigChangeAnswer, Operation
from majula.store import offers
from majula.store import operations as stores
from majula.store.operations import BackupAnswer, RefusedLetter, RetryAnswer
from majula.store.settings import StoreSettings

CREATE_S = 30.0
STEP_S = ASK_S + stores.WHOLE_STORE_S

Ask = Callable[[Operation, msgspec.Struct], Awaitable[Any]]

_log = logging.getLogger("majula.sdk")


class Retried(msgspec.Struct):
    """What a retry has done. moved: dead letters that are back in their store. refused: those that cannot go back, and stay.
    missing: sequences that no dead letter has."""

    moved: int = 0
    refused: list[RefusedLetter] = []
    missing: list[int] = []


class StoreBackup(msgspec.Struct, frozen=True):
    """A file that was written. bytes: its size. messages: how many messages it has."""

    file: str
    bytes: int
    messages: int


async def create(
    client: Requests,
    store: Store,
    settings: Mapping[str, object],
    *,
    node: str,
    own_node: str,
    timeout_s: float,
    update_schedules: bool,
) -> None:
    """Create a store, as `Client.create_store` describes. node, own_node: the ids of its node and of the client's."""
    if update_schedules not in (False, True):  # a text from the environment, such as "false", would apply them
        raise InvalidRequest(f"update_schedules is True or False, not {update_schedules!r:.80}")
    wanted = _with_defaults(_entry(store.name, settings))

    def take_present(document: dict[str, Any]) -> dict[str, Any]:
        nonlocal wanted
        if present := _entries(document).get(store.name):  # it may be local or on JetStream, although the caller does not say so
            wanted = _with_defaults(present)
        return {}

    async def check_no_other_offer() -> None:
        with suppress(PermissionDenied):
            for offer in await client.services(function=stores.function_of(store.name, "append"), timeout_s=timeout_s):
                if offers.conflict(wanted, node, [offer]):
                    raise Conflict(
                        f"the node {offer.node} offers the store {store.name} already, and a second one would stop both: "
                        f"use `client.store`, or give node={offer.node!r}"
                    )

    await read_and_change(client, take_present, node=node, timeout_s=timeout_s)
    await check_no_other_offer()
    try:
        await configure(client, store.name, settings, node=node, timeout_s=timeout_s, update_schedules=update_schedules)
    except ConfigError:
        await check_no_other_offer()  # the node may have refused the entry for an offer that has come meanwhile
        raise
    if wanted.local and node != own_node:
        return  # this client cannot reach it
    # If the client may not peek, or the node is too old for that, the first request waits for the store instead.
    with suppress(PermissionDenied, InvalidRequest):
        await store.peek(limit=1, timeout_s=timeout_s)


async def configure(
    client: Requests,
    name: str,
    settings: Mapping[str, Any],
    *,
    node: str,
    timeout_s: float,
    dry_run: bool = False,
    update_schedules: bool = False,
) -> ConfigChangeAnswer:
    """Add an entry to the `stores` of a node, unless it has one of this name. A setting that is None is not given.

    Schedules that differ are applied with `update_schedules`, and else logged as a warning.

    Raises:
        Conflict: the node's store is of another kind, or differs in another setting that is given.
    """
    entry = _entry(name, settings)
    wanted = _with_defaults(entry)

    def change_of(document: dict[str, Any]) -> dict[str, Any]:
        entries = _entries(document)
        if name in entries:
            _check_same(_with_defaults(entries[name]), wanted, {"kind", *_given(settings)} - {"schedules"})
            schedules = ScheduleChanges(entries[name].get("schedules", ()), settings.get("schedules") or ())
            if update_schedules:
                return {"stores": {name: {"schedules": change}}} if (change := schedules.change()) else {}
            if differences := schedules.differences():
                step = "the node keeps its own; give update_schedules=True to apply these, or use `majula config apply`"
                _log.warning("schedules.differ store=%s schedules=%s: %s", name, ", ".join(differences), step)
            return {}
        # A mapping leaves the other entries as they are written. The node recognizes a new one by its `kind`.
        return {"stores": {name: entry | {"kind": wanted.kind}} if entries else [entry]}

    return await read_and_change(client, change_of, node=node, timeout_s=timeout_s, dry_run=dry_run)


def _entries(document: dict[str, Any]) -> dict[str, dict[str, Any]]:
    return {entry["name"]: entry for entry in document.get("stores") or ()}


def _given(settings: Mapping[str, object]) -> dict[str, object]:
    return {key: value for key, value in settings.items() if value not in (None, ())}


def _entry(name: str, settings: Mapping[str, object]) -> dict[str, object]:
    given = _given(settings)
    if given.get("local") is False:  # an older node does not know the key
        del given["local"]
    return {"name": name} | given


def _with_defaults(entry: Mapping[str, object]) -> StoreSettings:
    try:
        return msgspec.convert(entry, StoreSettings)
    except msgspec.ValidationError as error:
        raise InvalidRequest(f"a setting of the store {entry['name']} is invalid: {error}") from None


def _check_same(present: StoreSettings, wanted: StoreSettings, keys: set[str]) -> None:
    values = asdict(present)
    differences = [
        f"{key} is {values[key]!r}, not {value!r}"
        for key, value in asdict(wanted).items()
        if key in keys and value != values[key]
    ]
    if differences:
        raise Conflict(
            f"the store {present.name!r} exists with other settings ({'; '.join(differences)}); "
            "`majula config apply` changes them"
        )


async def retry(ask: Ask, name: str, sequences: Iterable[int] | None) -> Retried:
    """Move dead letters back to their store, as `Client.retry_dead_letters` describes."""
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
    maximum = stores.MAX_MESSAGES
    return [stores.RetryRequest(name, tuple(wanted[at : at + maximum])) for at in range(0, len(wanted), maximum)]


def _add(total: Retried, part: Retried | RetryAnswer) -> None:
    total.moved += part.moved
    total.refused += part.refused
    total.missing += part.missing


async def backup(ask: Ask, name: str, file: str) -> StoreBackup:
    """Write a verified copy of a store to a file, as `Client.backup_store` describes."""
    check_store_name(name)
    async with backup_file(file) as out:
        async for answer in read_copy(ask, name):
            await out.write(answer.part)
        if damage := await out.verify(partial(_find_damage, messages=answer.messages)):
            await report_damage(ask, name, answer.copy)
            raise Unavailable(
                f"the store {name} is damaged ({damage}), and {file} is unchanged: "
                f"`{stores.accept_command(name)}` at its node keeps all that is readable",
                damage=damage,
            )
        await out.commit()
    return StoreBackup(file, answer.size, answer.messages)


def _find_damage(copy: Path, *, messages: int) -> str:
    from majula.store.backup import find_damage  # noqa: PLC0415 - else a client needs no SQLite

    return find_damage(copy, messages=messages)


async def report_damage(ask: Ask, name: str, copy: int) -> None:
    """Tell a store that this copy of it is damaged, so that the status of its node says so."""
    with suppress(MajulaError):  # an older node refuses it; the caller reports the damage in any case
        await ask(stores.BACKUP, stores.BackupRequest(name, copy, damaged=True))


async def read_copy(ask: Ask, name: str) -> AsyncIterator[BackupAnswer]:
    """The parts of a running store's file, as it is at one moment."""
    request = stores.BackupRequest(name)
    while True:
        answer: BackupAnswer = await ask(stores.BACKUP, request)
        yield answer
        request = replace(request, copy=answer.copy, position=request.position + len(answer.part))
        if request.position >= answer.size:
            return
