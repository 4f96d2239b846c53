"""Actors that fail when they are told to: `class FragileRouter(Fragile, RouterActor)`."""

from __future__ import annotations

from thespian.actors import ActorAddress

from majula.actorsystem.actor import MajulaActor
from majula.messages.base import Message
from tests.actors.hunger import starve


class Fail(Message, frozen=True, array_like=True, tag="tests.Fail"):
    """Raise. `where`: `handler`, `task` or `memory`, which takes all there is first."""

    where: str


class Fragile(MajulaActor):
    """Before the real actor, for the message `Fail` alone."""

    def receiveMessage(self, message: Message, sender: ActorAddress) -> None:
        if not isinstance(message, Fail):
            super().receiveMessage(message, sender)
        elif message.where == "handler":
            raise RuntimeError("told to fail in a handler")
        elif message.where == "memory":
            self.eaten: list[bytes] = []
            starve(self.eaten)
        else:
            self.spawn(self._fail(), name="fail")

    async def _fail(self) -> None:
        raise RuntimeError("told to fail in a task")
