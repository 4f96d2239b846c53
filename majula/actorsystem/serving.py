"""Answer operations: an actor, or a part that it has given to `serve`, has one method for each, marked with the declaration.

    @serves(topics.LIST)
    async def list_topics(self, request: TopicsRequest, caller: Caller) -> TopicsAnswer:

A plain `def` answers at once, in the order of the messages, or returns a `Later`. An `async def` runs as a task, which costs
more. A MajulaError becomes the answer; any other exception ends the actor.

The server also carries out `audit_fields` and `outlasts_request` of the declaration. The latter needs an `async def`.
"""

from __future__ import annotations

import asyncio
import inspect
from collections import Counter
from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from majula.auth.remote_policy import RemoteRule
from majula.auth.withdrawal import Withdrawals
from majula.errors import DeadlineExceeded, MajulaError, NotFound, Overloaded, PermissionDenied
from majula.messages.auth import Withdraw, Withdrawn
from majula.messages.base import Address
from majula.messages.operations import Caller, OperationRequest, OperationResponse, answered, refused, request_of
from majula.operations import Operation

if TYPE_CHECKING:
    from majula.actorsystem.mailbox import ActorMailbox


_MARK: Final = "_served_operation"


class Bound(NamedTuple):
    """Maximum number of simultaneous requests, and the message of the refusal. Operations may share a bound."""

    limit: int
    refusal: str


USUAL: Final = Bound(4_096, "too many requests are under way")
"""The default bound: the number of requests that one gateway can send."""


class Later[Answer: msgspec.Struct | None]:
    """An answer that is not known yet. The method that returns it calls `answer` once, in a later turn of the loop."""

    __slots__ = ("_send",)

    def __init__(self) -> None:
        self._send: Callable[[Answer | MajulaError], None] | None = None

    def answer(self, answer: Answer | MajulaError) -> None:
        """Send the answer, or the error."""
        assert self._send is not None, "answered twice, or before the method has returned"
        send = self._send
        self._send = None
        send(answer)


EndsCaller = Callable[[Any, Caller], bool]
"""Whether a request may end the way back to its caller. Then the answer does not wait for the audit."""


class Handler(NamedTuple):
    """The method that answers an operation. bound: only for methods that do not answer at once."""

    operation: Operation
    bound: Bound
    method: Callable[..., Any]
    ends_caller: EndsCaller
    is_coroutine: bool


def serves[Method: Callable[..., Any]](
    operation: Operation, *, bound: Bound = USUAL, ends_caller: EndsCaller = lambda request, caller: False
) -> Callable[[Method], Method]:
    """Mark the method that answers `operation`. Its arguments are the typed request and the Caller."""

    def mark(method: Method) -> Method:
        setattr(method, _MARK, Handler(operation, bound, method, ends_caller, inspect.iscoroutinefunction(method)))
        return method

    return mark


def handlers_of(cls: type) -> Mapping[str, Handler]:
    """The marked methods of a class, by the name of their operation."""
    methods = (method for _, method in inspect.getmembers(cls, inspect.isfunction))
    return {found.operation.name: found for method in methods if (found := getattr(method, _MARK, None)) is not None}


class OperationServer:
    """Answers OperationRequest for one actor."""

    def __init__(self, mailbox: ActorMailbox) -> None:
        self._mailbox = mailbox
        self._handlers: dict[str, Handler] = {}
        self._running: Counter[Bound] = Counter()
        self._withdrawals: Withdrawals | None = None
        self.add(mailbox.actor)

    def add(self, part: object) -> None:
        """Answer operations by the marked methods of this object."""
        for name, handler in handlers_of(type(part)).items():
            self._handlers[name] = handler._replace(method=handler.method.__get__(part))

    async def withdraw(self, message: Withdraw, sender: Address) -> None:
        """Let the actor end what depended on withdrawn rights, and confirm it."""
        rules = [RemoteRule(*rule) for rule in message.remote_policy]
        self._withdrawals = Withdrawals(message.tokens, rules, message.nodes, message.declared)
        await self._mailbox.actor.on_withdrawal(self._withdrawals)
        self._send(sender, Withdrawn(message.number))

    def perform(self, message: OperationRequest, sender: Address) -> None:
        """Answer the request, or start a task for it."""
        try:
            handler = self._handlers.get(message.operation)
            if handler is None:
                raise NotFound(f"{message.operation} is not served here", operation=message.operation)
            if self._running[handler.bound] >= handler.bound.limit:
                raise Overloaded(handler.bound.refusal, retry_after_s=1.0)
            request = request_of(message, handler.operation)
            if handler.is_coroutine:
                self._running[handler.bound] += 1
                self._mailbox.spawn(self._run(handler, request, message, sender), message.operation)
                return
            found = handler.method(request, message.caller)
            if found.__class__ is Later:
                self._running[handler.bound] += 1
                found._send = partial(self._answer_later, handler, request, message, sender)
                return
            self._audit(handler.operation, request, message.caller)
            answer = answered(message, found)
            if handler.ends_caller(request, message.caller):
                self._send(sender, answer)
                return
        except MajulaError as error:
            answer = refused(message, error)
        self._answer(message, sender, answer)

    def _answer_later(
        self,
        handler: Handler,
        request: msgspec.Struct,
        message: OperationRequest,
        sender: Address,
        answer: msgspec.Struct | MajulaError | None,
    ) -> None:
        self._running[handler.bound] -= 1
        if not isinstance(answer, MajulaError):
            self._audit(handler.operation, request, message.caller)
        self._answer(message, sender, refused(message, answer) if isinstance(answer, MajulaError) else answered(message, answer))

    async def _run(self, handler: Handler, request: msgspec.Struct, message: OperationRequest, sender: Address) -> None:
        # After the deadline nobody waits for the answer. Then cancel a request that only reads, but finish a change.
        seconds = message.within_s if handler.operation.method == "GET" else None
        try:
            await self._check_right(handler.operation, request, message.caller)
            async with asyncio.timeout(seconds) as limit:
                answer = answered(message, await handler.method(request, message.caller))
            self._audit(handler.operation, request, message.caller)
            await self._check_right(handler.operation, request, message.caller)
        except MajulaError as error:
            answer = refused(message, error)
        except TimeoutError:
            if not limit.expired():
                raise
            answer = refused(message, DeadlineExceeded(f"{message.operation} was not answered in time"))
        finally:
            self._running[handler.bound] -= 1
        self._answer(message, sender, answer)

    async def _check_right(self, operation: Operation, request: msgspec.Struct, caller: Caller) -> None:
        """Check the caller's right again.

        A right may be withdrawn after the gateway has checked it. Then end what has begun, and raise PermissionDenied.
        """
        if not operation.outlasts_request or self._withdrawals is None:
            return
        if reason := self._withdrawals.reason(caller.who, operation.permissions(request)):
            await self._mailbox.actor.on_withdrawal(self._withdrawals)
            raise PermissionDenied(reason)

    def _audit(self, operation: Operation, request: msgspec.Struct, caller: Caller) -> None:
        if operation.audit_fields:
            detail = {field: getattr(request, field) for field in operation.audit_fields}
            self._mailbox.actor.audit(caller.who, operation.name, {**detail, "by": caller.client_id})

    def _answer(self, message: OperationRequest, sender: Address, answer: OperationResponse) -> None:
        if not self._mailbox.audit_trail.holds(message.operation, partial(self._send, sender, answer)):
            self._send(sender, answer)

    def _send(self, target: Address, answer: OperationResponse | Withdrawn) -> None:
        self._mailbox.endpoint.send_message(target, self._mailbox.local_id, answer)
