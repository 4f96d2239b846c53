"""The outboxes of a gateway as holders of memory, and the end of a session for lack of it; see `majula.shedding`.

A session and its connection hold memory apart from each other. The last frame of the session names the reason, but it cannot
overtake the bytes that the client has not read. So a client that comes back is told again.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING

from majula.errors import Overloaded
from majula.gateway.session import Session
from majula.shedding import HOLDING_BYTES, Holding

if TYPE_CHECKING:
    from majula.gateway.switch import Switch

# The clients that are told when they come back.
_REMEMBERED_CLIENTS = 4_096


class SessionHoldings:
    """The sessions of one gateway.

    Args:
        on_cut_off: gets each session that is ended, and the bytes that have waited for it. It must schedule a flush.
    """

    def __init__(self, switch: Switch, on_cut_off: Callable[[Session, int], None]) -> None:
        self._switch = switch
        self._on_cut_off = on_cut_off
        self._secrets: OrderedDict[str, None] = OrderedDict()  # of the sessions that were ended, the oldest first

    def holdings(self) -> Iterator[Holding]:
        """Yield what the outboxes hold. Their overflows do not count, because those have a common budget."""
        for session in self._switch.sessions.values():
            outbox = session.outbox
            if outbox.bytes >= HOLDING_BYTES and not session.is_needed:
                # The outbox stands still while the client reads what is before it.
                unsent_bytes = session.count_unsent() if session.count_unsent is not None else 0
                cut_off = partial(self.cut_off, session)
                yield Holding(
                    owner=session,
                    held_bytes=outbox.bytes,
                    unsent_bytes=unsent_bytes,
                    progress=outbox.given,
                    cut_off=cut_off,
                    stall_timeout_s=session.stall_timeout_s,
                )

    def cut_off(self, session: Session, error: Overloaded, now: float) -> None:
        """End a session, unless it has ended already, and drop the frames that wait for it."""
        if not session.is_open:
            return
        switch = self._switch
        switch.load.shedding.sessions += 1
        self._on_cut_off(session, session.outbox.statistics().bytes)
        session.withdraw_rights()  # Publications of the current round would follow the gap.
        switch.egress.dropped_messages += session.outbox.discard()
        switch.close(session, error, now)

        if session.secret:
            self._secrets[session.secret] = None
            if len(self._secrets) > _REMEMBERED_CLIENTS:
                self._secrets.popitem(last=False)

    def tell_if_back(self, session: Session, now: float) -> None:
        """Tell a new session why the former one of its client was ended, if that was for lack of memory."""
        if session.secret not in self._secrets:
            return
        del self._secrets[session.secret]
        reason = "the node was short of memory: it has ended this client's former connection, which had stalled"
        self._switch.egress.refuse(session, 0, "SESSION", Overloaded(reason, reason="memory"), now)
