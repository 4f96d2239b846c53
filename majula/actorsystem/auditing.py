"""The audit entries of one actor, and the answers that wait for them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, NamedTuple

from majula import roles
from majula.messages.auth import Audit, Noted
from majula.messages.base import Address

if TYPE_CHECKING:
    from majula.actorsystem.mailbox import ActorMailbox

# Longer than the config actor waits for its disk. After it, that actor hangs, and the supervisor has its copy.
_NOTED_S: Final = 3.0


class _Unconfirmed(NamedTuple):
    """An entry that is not safe yet. keeper: the actor whose confirmation counts. answers: each sends a waiting answer."""

    what: str
    keeper: Address
    timer: asyncio.TimerHandle
    answers: list[Callable[[], None]]


class AuditTrail:
    """Holds answers until their entries are safe.

    An entry is safe when the config actor confirms it. While there is none, the copy of the supervisor must do.
    """

    def __init__(self, mailbox: ActorMailbox) -> None:
        self._mailbox = mailbox
        self._unconfirmed: dict[str, _Unconfirmed] = {}  # by id
        self._newest: dict[str, _Unconfirmed] = {}  # by operation; entries are confirmed in their order

    def record(self, entry: Audit) -> None:
        """Send an entry to the config actor, and a copy to the supervisor."""
        mailbox = self._mailbox
        keeper = mailbox.role_addresses[roles.CONFIG] if mailbox.actor.send_role(roles.CONFIG, entry) else mailbox.parent
        mailbox.actor.send(mailbox.parent, entry)
        if entry.id not in self._unconfirmed:
            timer = mailbox.loop.call_later(_NOTED_S, self._release, entry.id)
            self._unconfirmed[entry.id] = self._newest[entry.what] = _Unconfirmed(entry.what, keeper, timer, [])

    def noted(self, message: Noted, sender: Address) -> None:
        """Handle a confirmation."""
        if (found := self._unconfirmed.get(message.id)) is not None and found.keeper == sender:
            self._release(message.id)

    def holds(self, operation: str, answer: Callable[[], None]) -> bool:
        """Call `answer` when the entries of this operation are safe. False: they are already, and it is not called."""
        if (found := self._newest.get(operation)) is not None:
            found.answers.append(answer)
        return found is not None

    def _release(self, id: str) -> None:
        found = self._unconfirmed.pop(id)
        found.timer.cancel()
        if self._newest.get(found.what) is found:
            del self._newest[found.what]
        for answer in found.answers:
            answer()
