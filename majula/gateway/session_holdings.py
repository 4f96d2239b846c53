"""The outboxes of a gateway as holders of memory, and the end of a session for lack of it; see `majula.shedding`.

A session and its connection hold memory apart from each other. So the last frame of a session, which names the reason, reaches a
client that reads again before its connection is ended too.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING

from majula.errors import Overloaded
from majula.gateway.session import Session
from majula.shedding import HOLDING_BYTES, Holding

if TYPE_CHECKING:
    from majula.gateway.switch import Switch


def session_holdings(switch: Switch, wake: Callable[[], None]) -> Iterator[Holding]:
    """Yield what the outboxes hold. `wake` schedules a flush."""
    for session in switch.sessions.values():
        outbox = session.outbox
        held_bytes = outbox.bytes if outbox.overflow is None else outbox.statistics().bytes
        if held_bytes >= HOLDING_BYTES and not session.is_needed:
            yield Holding(session, held_bytes, 0, outbox.given, partial(cut_off, switch, wake, session))


def cut_off(switch: Switch, wake: Callable[[], None], session: Session, error: Overloaded, now: float) -> None:
    """End a session, and drop the frames that wait for it."""
    if not session.is_open:
        return
    switch.load.shedding.connections += 1
    session.withdraw_rights()  # Publications of the current round would follow the gap.
    switch.egress.dropped_messages += session.outbox.discard()
    switch.close(session, error, now)
    wake()
