"""A process that several actors share, each with its own mailbox and state.

Their code, messages and supervision are the same as in a process of their own. An exception ends one actor alone, unless its
class has `ends_its_host`; the end of the process ends all. An actor that blocks the loop blocks the others too: then none answers
pings, and the host is killed.
"""

from __future__ import annotations

import logging

from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.forked.children import ForkedChildren
from majula.actorsystem.loading import load_actor
from majula.actorsystem.mailbox import ActorMailbox
from majula.actorsystem.process import STOPPED, Dropped, EndedBadly, describe
from majula.messages.base import Address
from majula.messages.supervision import EndHosted, HostActor, HostedEnded

_log = logging.getLogger(__name__)


class Host(MajulaActor):
    """The first actor of the process. It creates the others, and reports their ends to their creator."""

    def attach(self, mailbox: ActorMailbox) -> None:
        """Handle requests of the creator in any state, because the Start of an actor follows its HostActor at once."""
        mailbox.immediate[HostActor] = self._create
        mailbox.immediate[EndHosted] = self._end

    def _create(self, order: HostActor, sender: Address) -> None:
        mailboxes = self._mailbox.endpoint.mailboxes
        if order.local_id in mailboxes:
            raise ValueError(f"{self._mailbox.address}: local id {order.local_id} is in use")
        try:
            actor = load_actor(order.actor)()
            mailboxes[order.local_id] = ActorMailbox(actor, self._mailbox.endpoint, order.local_id, self)
        except Exception as error:
            _log.exception("%s: cannot create %s", self.role, order.actor)
            self.send(sender, HostedEnded(local_id=order.local_id, reason=describe(error)))

    def _end(self, order: EndHosted, sender: Address) -> None:
        mailbox = self._mailbox.endpoint.mailboxes.get(order.local_id)
        if isinstance(mailbox, ActorMailbox) and mailbox is not self._mailbox:
            mailbox.crash(Dropped("killed"))

    def children_of(self, mailbox: ActorMailbox) -> ForkedChildren:
        return ForkedChildren(mailbox)

    def ended(self, mailbox: ActorMailbox, error: BaseException | None) -> None:
        """Handle the end of a hosted actor."""
        self._mailbox.endpoint.mailboxes.pop(mailbox.local_id, None)
        if error is not None and not isinstance(error, Dropped):
            _log.error("%s (%s) ends", mailbox.actor.role, mailbox.address, exc_info=error)
        reason = STOPPED if error is None else "killed" if isinstance(error, Dropped) else describe(error)
        mailbox.abandon_children(reason)
        ends_host = error is not None and mailbox.has_started and mailbox.actor.ends_its_host
        self.send(self._mailbox.parent, HostedEnded(local_id=mailbox.local_id, reason=reason, ends_host=ends_host))
        if ends_host:
            self.crash(EndedBadly(f"{mailbox.actor.role}: {reason}"))

    async def on_stop(self) -> None:
        """End every hosted actor, without its `on_stop`: their supervisor stops them in order before."""
        for mailbox in list(self._mailbox.endpoint.mailboxes.values()):
            if isinstance(mailbox, ActorMailbox) and mailbox is not self._mailbox:
                mailbox.crash(Dropped("killed"))
