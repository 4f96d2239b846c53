"""Thespian's API for an actor on our mailbox: `createActor`, `wakeupAfter`, `myAddress` and `ChildActorExited`.

The methods of Thespian's `Actor` call the object in its attribute `_myRef`. For a plain actor, that is Thespian's manager. For a
`MajulaActor`, it is a `Reference`.
"""

from __future__ import annotations

import asyncio
from datetime import timedelta
from typing import TYPE_CHECKING, Final

import msgspec
from thespian.actors import ActorAddress, ChildActorExited, WakeupMessage

from majula.messages.base import Role

if TYPE_CHECKING:
    from majula.actorsystem.mailbox import ActorMailbox

BASE_NAME: Final = "majulaBase"
"""The name of our system base, for Thespian's `ActorSystem`."""

# The loop rounds both its clock and a delay to milliseconds, but a wakeup must never come early.
_ROUNDING_S: Final = 0.002


class Requirements(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The keys of the `targetActorRequirements` of a `MajulaActor`.

    Args:
        role: The role that Start will give to the actor. A node of one process refuses a role that is in quarantine.
        isolation: With `process`, the actor gets a process of its own. Children of one actor with the same `host:NAME` share a
            process, which the first of them creates. In a node of one process, this has no effect.
    """

    role: Role = ""
    isolation: str = "process"


class ChildEnded(ChildActorExited):
    """Thespian's `ChildActorExited`, with the reason.

    Attributes:
        reason: A text such as `killed by SIGKILL`, `ValueError: bad topic` or `stopped`.
        is_bystander: Whether the child was not at fault, because another child has ended the process that they shared.
    """

    def __init__(self, child: ActorAddress, reason: str, *, is_bystander: bool = False) -> None:
        super().__init__(child)
        self.reason = reason
        self.is_bystander = is_bystander


def refuse_other_names(global_name: str | None, source_hash: str | None) -> None:
    """Raise ValueError if a call of `createActor` has one of these two arguments."""
    if global_name or source_hash:
        raise ValueError("a MajulaActor has neither a global name nor a source hash: other actors find it by its role")


class Reference:
    """The `_myRef` of one `MajulaActor`. Thespian dictates the names and the signatures."""

    globalName: Final = None

    def __init__(self, mailbox: ActorMailbox) -> None:
        self._mailbox = mailbox
        self.address = ActorAddress(mailbox.address)

    def createActor(self, cls: object, requirements: object, global_name: str | None, source_hash: str | None) -> ActorAddress:
        """Create a child, which waits for its Start.

        Raises:
            OSError: No process could be started.
            TypeError: The class is not a `MajulaActor`.
            ValueError: The requirements are invalid, or there is a global name or a source hash.
        """
        from majula.actorsystem.actor import MajulaActor  # noqa: PLC0415 - it imports this module

        if not (isinstance(cls, type) and issubclass(cls, MajulaActor)):
            raise TypeError(f"the child of a MajulaActor must be a subclass of MajulaActor, not {cls!r}")
        refuse_other_names(global_name, source_hash)
        wanted = msgspec.convert(requirements or {}, Requirements)
        return ActorAddress(self._mailbox.children().create(cls, wanted))

    def wakeupAfter(self, period: timedelta | float, payload: object) -> None:
        """Deliver a `WakeupMessage` after this period. A number counts seconds."""
        if not isinstance(period, timedelta):
            period = timedelta(seconds=period)
        # As a task, the wakeup ends with its actor, and falls under the bound on tasks.
        self._mailbox.spawn(self._wake(WakeupMessage(period, payload)), "wakeup")

    async def _wake(self, wakeup: WakeupMessage) -> None:
        await asyncio.sleep(wakeup.delayPeriod.total_seconds() + _ROUNDING_S)
        self._mailbox.deliver(wakeup, self._mailbox.address)
