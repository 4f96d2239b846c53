"""Requests of an actor to other nodes. They go through a gateway."""

from __future__ import annotations

import asyncio
from itertools import count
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
    """The requests under way."""

    def __init__(self, actor: MajulaActor) -> None:
        self._actor = actor
        self._numbers = count(1)
        self._waiting: dict[int, asyncio.Future[OperationResponse]] = {}

    async def ask(self, node: str, operation: Operation, request: msgspec.Struct) -> Any:
        """The answer of a node; empty: of this one. Raises MajulaError."""
        number = next(self._numbers)
        gateway = min((role for role in self._actor.roles() if role.startswith(roles.GATEWAYS)), default="")
        message = NodeRequest(number, self._actor.role, node, operation.name, msgspec.msgpack.encode(request))
        if not self._actor.send_role(gateway, message):
            raise Unavailable("no gateway of this node runs")
        self._waiting[number] = self._actor.loop.create_future()
        try:
            async with asyncio.timeout(_ANSWER_S):
                response = await self._waiting[number]
        except TimeoutError:
            raise DeadlineExceeded(f"{node or 'this node'} does not answer") from None
        finally:
            del self._waiting[number]
        if response.code:
            raise from_code(response.code, response.message, response.detail)
        try:
            return msgspec.msgpack.decode(response.answer, type=operation.answer)
        except DECODE_ERRORS as error:
            raise ProtocolError(f"the answer of {node} is malformed") from error

    def answered(self, response: OperationResponse) -> None:
        waiting = self._waiting.get(response.number)
        if waiting is not None and not waiting.done():
            waiting.set_result(response)
