"""The requests of one actor that wait for their replies: the mechanism of `MajulaActor.ask`.

The type of a reply joins the table of messages that the mailbox handles itself, so other messages pay nothing for it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import count
from typing import TYPE_CHECKING, Any

from majula.errors import DeadlineExceeded, Unavailable
from majula.messages.base import Address, Message, Role

if TYPE_CHECKING:
    from majula.actorsystem.mailbox import ActorMailbox


@dataclass
class Ask[Reply: Message]:
    """One call of `MajulaActor.ask`: its arguments, then its state."""

    role: Role
    request: Callable[[int], Message]
    reply_type: type[Reply]
    across_restarts: bool
    fixed_address: Address
    target: Address | None = None
    """The actor whose reply counts; None: the role is down."""
    sent: Message | None = None
    reply: Reply | None = None
    is_over: asyncio.Event = field(default_factory=asyncio.Event)

    def lose(self) -> None:
        """Note that `target` will not reply."""
        if not self.across_restarts:
            self.is_over.set()


class Replies:
    """Matches replies to the requests of one actor. Each request has a task, so the bound on tasks is theirs too."""

    def __init__(self, mailbox: ActorMailbox) -> None:
        self._mailbox = mailbox
        self._numbers = count(1)
        self.pending: dict[int, Ask[Any]] = {}

    async def wait_for_reply[Reply: Message](self, ask: Ask[Reply], timeout_s: float) -> Reply:
        """Send the request and return its reply, or raise as `MajulaActor.ask` says."""
        self._mailbox.immediate[ask.reply_type] = self._receive
        number = next(self._numbers)
        self.pending[number] = ask
        try:
            self._send(number, ask)
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await ask.is_over.wait()
        finally:
            del self.pending[number]
        if ask.reply is not None:  # it counts also if it came together with the timeout, or with the news of the role's end
            return ask.reply
        if ask.is_over.is_set():
            raise Unavailable(f"{ask.role} is down or restarting: see `majula status`", retry_after_s=1.0, role=ask.role)
        raise DeadlineExceeded(f"{ask.role} does not answer")

    def roles_changed(self) -> None:
        """Fail or repeat the requests to roles that have ended or started."""
        for number, ask in self.pending.items():
            if self._address_of(ask) != ask.target:
                ask.lose()
                if not ask.is_over.is_set():
                    self._send(number, ask)

    def returned(self, message: Message, target: Address) -> None:
        """Handle an undeliverable message, which may be a request."""
        for ask in self.pending.values():
            if ask.target == target and ask.sent == message:
                ask.lose()

    def _address_of(self, ask: Ask[Any]) -> Address | None:
        return ask.fixed_address or self._mailbox.role_addresses.get(ask.role)

    def _send(self, number: int, ask: Ask[Any]) -> None:
        ask.target = self._address_of(ask)
        if ask.target is not None:
            ask.sent = ask.request(number)
            if self._mailbox.actor.send(ask.target, ask.sent):
                return
        ask.lose()

    def _receive(self, reply: Any, sender: Address) -> None:
        ask = self.pending.get(reply.number)
        if ask is not None and sender == ask.target and type(reply) is ask.reply_type:
            ask.reply = reply
            ask.is_over.set()
