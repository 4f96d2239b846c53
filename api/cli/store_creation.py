"""Let `majula store create` outlast its request: a small machine loads the code of its first store for longer than that."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

import click
from msgspec.structs import replace

from majula import findings, roles
from majula.api.cli.config import print_warnings
from majula.api.cli.requests import is_change_pending
from majula.errors import DeadlineExceeded, MajulaError, Unavailable
from majula.operations import ConfigChangeAnswer, ConfigItem
from majula.telemetry.operations import StatusAnswer

MAX_START_S = 70.0  # After this time a supervisor gives an import up.
POLL_S = 0.5


async def create_when_possible(
    name: str, change: Callable[..., Awaitable[ConfigChangeAnswer]], status: Callable[[], Awaitable[StatusAnswer]]
) -> ConfigChangeAnswer:
    """Create a store. If the node has stored the change but not confirmed it, wait until the store runs.

    Args:
        change: adds the store to the configuration, unless it is there. It takes `dry_run`.
    """
    try:
        answer = await change()
    except DeadlineExceeded as late:
        click.echo(f"the node has not answered in time; asking it for up to {MAX_START_S:.0f} s whether it has {name}", err=True)
        try:
            async with asyncio.timeout(MAX_START_S):
                remaining = await _until_answered(partial(change, dry_run=True))
        except TimeoutError:
            raise late from None
        if remaining.items:
            raise  # The node has not stored the change.
        item = ConfigItem(path="stores", old=None, new={"name": name}, effect="pending")
        answer = replace(remaining, items=(item,), dry_run=False)
    if not is_change_pending(answer):
        return answer
    click.echo(f"waiting for the store {name} to start", err=True)
    if not await _has_started(name, status):
        return answer
    print_warnings(answer.warnings)  # They describe the time of the request, so they are no part of the result.
    items = tuple(replace(item, effect="applied") if item.effect == "pending" else item for item in answer.items)
    return replace(answer, items=items, warnings=())


async def _has_started(name: str, status: Callable[[], Awaitable[StatusAnswer]]) -> bool:
    """Wait until the store and all other roles run and answer. False: they do not, or the status is not to be had."""
    with suppress(TimeoutError, MajulaError):
        async with asyncio.timeout(MAX_START_S):
            while True:
                node = await _until_answered(status)
                states = {line.role: line.state for line in node.roles}
                if "quarantined" in states.values():
                    return False
                is_any_silent = any(finding.code == findings.ROLE_SILENT.name for finding in node.findings)
                if roles.STORES + name in states and set(states.values()) == {"running"} and not is_any_silent:
                    return True
                await asyncio.sleep(POLL_S)
    return False


async def _until_answered[T](ask: Callable[[], Awaitable[T]]) -> T:
    """Repeat a request that changes nothing. With `compact` and `single`, the import holds up the gateway too."""
    while True:
        with suppress(DeadlineExceeded, Unavailable):
            return await ask()
        await asyncio.sleep(POLL_S)
