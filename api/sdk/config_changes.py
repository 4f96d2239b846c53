"""A change of a node's configuration that depends on its present state, while other clients may change it too."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from time import monotonic
from typing import Any

from majula.api.sdk.requests import Requests
from majula.config import operations as config
from majula.errors import Conflict, Overloaded
from majula.operations import ConfigChangeAnswer

_BUSY_S = 0.25


async def read_and_change(
    client: Requests,
    change_of: Callable[[dict[str, Any]], dict[str, Any]],
    *,
    node: str,
    timeout_s: float,
    dry_run: bool = False,
) -> ConfigChangeAnswer:
    """Read the configuration and change it. If another change comes between, or too many wait, begin again, until `timeout_s`.

    Args:
        change_of: gets the document with all defaults, and returns the keys to set. Without any, the node's file is not touched.
    """
    deadline = monotonic() + timeout_s
    ask = partial(client.ask, node=node, timeout_s=timeout_s)
    while True:
        try:
            shown = await ask(config.SHOW, config.ConfigShowRequest())
            change = change_of(shown.document)
            if not change:
                return ConfigChangeAnswer(shown.revision, (), dry_run=dry_run)
            request = config.ConfigChangeRequest(change, revision=shown.revision, dry_run=dry_run)
            answer: ConfigChangeAnswer = await ask(config.CHANGE, request)
        except Conflict as error:
            if "revision" not in error.detail or monotonic() >= deadline:
                raise
        except Overloaded:
            if monotonic() + _BUSY_S >= deadline:
                raise
            await asyncio.sleep(_BUSY_S)
        else:
            return answer
