"""Requests of an actor to other nodes. They go through a gateway."""

from __future__ import annotations

from functools import partial
from typing import Any, Final

import msgspec

from majula import roles
from majula.actorsystem.actor import MajulaActor
from majula.errors import DeadlineExceeded, ProtocolError, Unavailable, from_code
from majula.messages.base import DECODE_ERRORS
from majula.messages.operations import NodeRequest, OperationResponse
from majula.operations import Operation

_ANSWER_S: Final = 10.0


class NodeRequests:
    """Requests operations for one actor."""

    def __init__(self, actor: MajulaActor) -> None:
        self._actor = actor

    async def ask(self, node: str, operation: Operation, request: msgspec.Struct) -> Any:
        """Request an operation of a node, and return its answer. An empty `node` is this one. Raises MajulaError."""
        gateway = min((role for role in self._actor.roles() if role.startswith(roles.GATEWAYS)), default="")
        if not gateway:
            raise Unavailable("no gateway of this node runs")
        parameters = msgspec.msgpack.encode(request)
        message = partial(NodeRequest, sender=self._actor.role, node=node, operation=operation.name, parameters=parameters)
        try:
            response = await self._actor.ask(gateway, message, OperationResponse, _ANSWER_S)
        except DeadlineExceeded:
            raise DeadlineExceeded(f"{node or 'this node'} does not answer") from None
        if response.code:
            raise from_code(response.code, response.message, response.detail)
        try:
            return msgspec.msgpack.decode(response.answer, type=operation.answer)
        except DECODE_ERRORS as error:
            raise ProtocolError(f"the answer of {node} is malformed") from error
