"""All actors of a node in one process, without fork or sockets between them.

An actor that crashes ends alone, and its supervisor starts it again in place. If its class has `ends_its_host`, only a new
process is rid of what it has left behind, and the owner of the process is told.
"""

from __future__ import annotations

import logging
import os
from collections.abc import Callable, Iterable
from types import FrameType
from typing import TYPE_CHECKING

from majula.actorsystem.address import split
from majula.actorsystem.local_endpoint import LocalEndpoint
from majula.actorsystem.mailbox import ActorMailbox
from majula.actorsystem.process import STOPPED, Dropped, EndedBadly, describe
from majula.actorsystem.reference import Requirements
from majula.messages.base import Address, Role
from majula.messages.supervision import HostedEnded

if TYPE_CHECKING:
    from majula.actorsystem.actor import MajulaActor

_log = logging.getLogger(__name__)


class SingleSystem:
    """The `mailbox.Owner` of every actor.

    Args:
        on_fatal_crash: called with role and reason when an actor with `ends_its_host` has crashed. True: the process will end,
            so its supervisor must not start it again.
        quarantine_reason: the reason for which a role must not start now; empty: it may.
    """

    def __init__(
        self, endpoint: LocalEndpoint, *, on_fatal_crash: Callable[[Role, str], bool], quarantine_reason: Callable[[Role], str]
    ) -> None:
        self._endpoint = endpoint
        self._on_fatal_crash = on_fatal_crash
        self._quarantine_reason = quarantine_reason
        self._creators: dict[int, Address] = {}

    def create(self, cls: type[MajulaActor], creator: Address, role: Role) -> Address:
        """A new actor, which waits for its Start. `creator` gets HostedEnded at its end.

        Raises:
            EndedBadly: the role is quarantined.
        """
        if reason := self._quarantine_reason(role):
            raise EndedBadly(reason)
        local_id = next(self._endpoint.local_ids)
        mailbox = ActorMailbox(cls(), self._endpoint, local_id, self)
        self._endpoint.mailboxes[local_id] = mailbox
        self._creators[local_id] = creator
        return mailbox.address

    def whose(self, frames: Iterable[FrameType]) -> ActorMailbox | None:
        """The running actor for which these frames work, the innermost first; None: they do not tell. Any thread may ask.

        A frame works for an actor if it is a method of the actor or its mailbox, or of an object that has one as an attribute.
        """
        running = [one for one in list(self._endpoint.mailboxes.values()) if isinstance(one, ActorMailbox)]
        mailboxes = {id(part): one for one in running for part in (one, one.actor)}
        for frame in frames:
            owner = frame.f_locals.get("self")
            for part in (owner, *getattr(owner, "__dict__", {}).values()):
                if id(part) in mailboxes:
                    return mailboxes[id(part)]
        return None

    def children_of(self, mailbox: ActorMailbox) -> _LocalChildren:
        return _LocalChildren(self, mailbox)

    def ended(self, mailbox: ActorMailbox, error: BaseException | None) -> None:
        """Handle the end of an actor."""
        actor = mailbox.actor
        del self._endpoint.mailboxes[mailbox.local_id]
        creator = self._creators.pop(mailbox.local_id)
        if error is not None and not isinstance(error, Dropped):
            _log.error("%s (%s) ends", actor.role, mailbox.address, exc_info=error, extra={"actor_role": actor.role})
        reason = STOPPED if error is None else str(error) if isinstance(error, Dropped) else describe(error)
        if error is not None and mailbox.has_started and actor.ends_its_host and self._on_fatal_crash(actor.role, reason):
            return
        mailbox.abandon_children(f"{actor.role} ended: {reason}")
        # By the queue, so that it comes after the last messages of the actor.
        self._endpoint.send_message(creator, mailbox.local_id, HostedEnded(mailbox.local_id, reason))


class _LocalChildren:
    """A `mailbox.Children` within the process."""

    def __init__(self, system: SingleSystem, mailbox: ActorMailbox) -> None:
        self._system = system
        self._mailbox = mailbox
        self._addresses: set[Address] = set()
        mailbox.immediate[HostedEnded] = self._ended

    def create(self, cls: type[MajulaActor], requirements: Requirements) -> Address:
        address = self._system.create(cls, self._mailbox.address, requirements.role)
        self._addresses.add(address)
        return address

    def kill(self, address: Address, number: int) -> None:
        if address in self._addresses and not self._drop(address, "killed"):  # the report of its end found the queue full
            self._mailbox.loop.call_soon(self._mailbox.receive, HostedEnded(0, "killed"), address)

    def pid(self, address: Address) -> int:
        return os.getpid() if address in self._addresses else 0

    def abandon(self, reason: str) -> None:
        while self._addresses:
            self._drop(self._addresses.pop(), reason)

    def _drop(self, address: Address, reason: str) -> bool:
        child = self._mailbox.endpoint.mailboxes.get(split(address)[1])
        if isinstance(child, ActorMailbox):
            child.crash(Dropped(reason))
        return child is not None

    def _ended(self, ended: HostedEnded, sender: Address) -> None:
        if sender in self._addresses:
            self._addresses.remove(sender)
            self._mailbox.child_ended(sender, ended.reason)
