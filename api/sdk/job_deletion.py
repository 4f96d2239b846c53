"""Delete a job, or erase messages, at the node that has the store. Unlike a call, an operation does not find it by itself."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Any

from majula.api.sdk.requests import Ask
from majula.errors import InvalidRequest, NotFound, PermissionDenied
from majula.operations import Operation
from majula.rpc.operations import SERVICES, ServicesAnswer, ServicesRequest
from majula.store.operations import DELETE, ERASE, DeleteAnswer, DeleteRequest, EraseAnswer, EraseRequest, function_of


async def delete_job(ask: Ask, request: DeleteRequest, *, node: str, timeout_s: float) -> DeleteAnswer:
    """Delete a job, as `Store.delete` describes. It is not repeated: after a lost answer, the next would deny the deletion."""
    answer: DeleteAnswer = await _ask_store(ask, DELETE, request, node=node, timeout_s=timeout_s)
    return answer


async def erase_messages(ask: Ask, request: EraseRequest, *, node: str, timeout_s: float) -> EraseAnswer:
    """Erase messages of a log, as `Store.erase` describes."""
    request.check()
    answer: EraseAnswer = await _ask_store(ask, ERASE, request, node=node, timeout_s=timeout_s)
    return answer


async def _ask_store(
    ask: Ask, operation: Operation, request: DeleteRequest | EraseRequest, *, node: str, timeout_s: float
) -> Any:
    ask_at = partial(_ask_at, ask, operation, request, timeout_s=timeout_s)
    try:
        return await ask_at(node)
    except NotFound:
        provider = "" if node else await _node_of(ask, request.name, timeout_s)
        if not provider:
            raise
    return await ask_at(provider)


async def _ask_at(ask: Ask, operation: Operation, request: DeleteRequest | EraseRequest, node: str, *, timeout_s: float) -> Any:
    try:
        return await ask(operation, request, node=node, timeout_s=timeout_s)
    except NotFound as error:
        if "operation" in error.detail:
            action = "delete one job" if operation is DELETE else "erase messages"
            raise InvalidRequest(f"the node {node or 'of this client'} is too old to {action}; upgrade it") from None
        raise


async def _node_of(ask: Ask, store: str, timeout_s: float) -> str:
    """A node that offers the store; empty: this client may not see which. Raises NotFound if there is none."""
    with suppress(PermissionDenied):
        found: ServicesAnswer = await ask(SERVICES, ServicesRequest(function=function_of(store, "append")), timeout_s=timeout_s)
        if not found.services:
            raise NotFound(f"no reachable node offers the store {store}", store=store) from None
        return found.services[0].node
    return ""
