"""Delete one job at the node that has its queue. Unlike a call, an operation does not find that node by itself."""

from __future__ import annotations

from contextlib import suppress
from functools import partial

from majula.api.sdk.requests import Ask
from majula.errors import InvalidRequest, NotFound, PermissionDenied
from majula.rpc.operations import SERVICES, ServicesAnswer, ServicesRequest
from majula.store.operations import DELETE, DeleteAnswer, DeleteRequest, function_of


async def delete_job(ask: Ask, request: DeleteRequest, *, node: str, timeout_s: float) -> DeleteAnswer:
    """Delete a job, as `Store.delete` describes. It is not repeated: after a lost answer, the next would deny the deletion."""
    delete = partial(_delete_at, ask, request, timeout_s=timeout_s)
    try:
        return await delete(node)
    except NotFound:
        provider = "" if node else await _node_of(ask, request.name, timeout_s)
        if not provider:
            raise
    return await delete(provider)


async def _delete_at(ask: Ask, request: DeleteRequest, node: str, *, timeout_s: float) -> DeleteAnswer:
    try:
        answer: DeleteAnswer = await ask(DELETE, request, node=node, timeout_s=timeout_s)
    except NotFound as error:
        if "operation" in error.detail:
            raise InvalidRequest(f"the node {node or 'of this client'} is too old to delete one job; upgrade it") from None
        raise
    return answer


async def _node_of(ask: Ask, store: str, timeout_s: float) -> str:
    """A node that offers the store; empty: this client may not see which. Raises NotFound if there is none."""
    with suppress(PermissionDenied):
        found: ServicesAnswer = await ask(SERVICES, ServicesRequest(function=function_of(store, "append")), timeout_s=timeout_s)
        if not found.services:
            raise NotFound(f"no reachable node offers the store {store}", store=store) from None
        return found.services[0].node
    return ""
