"""The publishers of retained values: what they are answered, and when they are read.

- A publisher is not read while many values wait for the topic manager. So a burst slows it down, and loses nothing.
- Its PING is answered when its earlier values are settled, and after the ERROR for each that was refused. So a client knows at
  the end of a `flush` whether all are stored. These errors have the detail `not_retained`.
- Neither wait outlasts `STALLED_S` without an answer of the topic manager, because the publisher may have calls and heartbeats
  too. Its pings then get an ERROR before their PONG. The values go on waiting, as far as `Retaining` has space.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf

from majula.errors import LimitReached, MajulaError, Overloaded, TooLarge, Unavailable, from_code
from majula.gateway.chores import Chores
from majula.gateway.egress import Egress
from majula.gateway.session import Session
from majula.messages.tables import NewValue, Retained
from majula.topics.retaining import Retaining, Unsettled
from majula.wire.frames import encode_frame
from majula.wire.headers import Ack, Pong
from majula.wire.sizes import SHARED_BYTES

STALLED_S = 8.0
"""A topic manager is back within 4 s after any failure, and a client's `flush` waits for 10 s."""

HOLD_BYTES = 2 << 20
"""Publishers are held while more than this is unsettled. That is about 6,000 small values, more than are under way at a time."""


class RetainedPublishers:
    """Takes the retained values of a gateway's clients, and answers them."""

    def __init__(self, *, egress: Egress, chores: Chores) -> None:
        self.retaining: Retaining[Session] = Retaining()
        self.stalls_at = inf
        """When `on_timer` is due. It is infinite if nothing is unsettled, or the topic manager has stalled already."""
        self._egress = egress
        self._chores = chores
        self._held: list[Callable[[], None]] = []  # at most one for each connection

    def retain(self, session: Session, request: int, value: NewValue, now: float) -> None:
        """Take a value. If `request` is not 0, the answer follows when every gateway has the value.

        Raises:
            Overloaded: too many values are unsettled.
        """
        self._chores.are_due = True
        if not self.retaining.counts:
            self.stalls_at = now + STALLED_S
        if not self.retaining.add(Unsettled(session, request, value)):
            text = f"the message to {value.topic} was published but not retained: too many values are under way"
            raise Overloaded(text, retry_after_s=1.0)
        if self._is_congested():
            session.backpressure = self._call_when_relieved

    def ping(self, session: Session, number: int, now: float) -> None:
        """Answer a client's PING, now or when its values are settled. Number 0 only asks for a sign of life."""
        if not number or session not in self.retaining.counts:
            self._pong(session, number, now)
        elif self.stalls_at < inf and self.retaining.add(Unsettled(session, number)):
            self._chores.are_due = True
        else:
            self._pong_unconfirmed(session, number, now)

    def settled(self, answer: Retained, now: float) -> None:
        """Pass the topic manager's answer to a batch on to its publishers."""
        place = 0  # among the values of the batch
        for entry in self.retaining.settle(answer.number):
            code = answer.refused.get(place, answer.code)
            if entry.value is not None:
                place += 1
            if (code or entry.request) and entry.publisher.is_open:
                self._answer(entry, code, now)

        self.stalls_at = inf
        if self.retaining.counts:
            self.stalls_at = now + STALLED_S
        self._release_publishers()

    def on_timer(self, now: float) -> None:
        """End the waits of the publishers if the topic manager has stalled."""
        if now < self.stalls_at:
            return
        self.stalls_at = inf
        for entry in self.retaining:
            if entry.value is None and entry.request and entry.publisher.is_open:
                self._pong_unconfirmed(entry.publisher, entry.request, now)
                entry.request = 0
        self._release_publishers()

    def _answer(self, entry: Unsettled[Session], code: str, now: float) -> None:
        if entry.value is None:
            if entry.request:  # Otherwise `on_timer` has answered this ping.
                self._pong(entry.publisher, entry.request, now)
        elif code:
            self._egress.refuse(entry.publisher, entry.request, "PUBLISH", _refusal(code, entry.value.topic), now)
        else:
            self._egress.answer(entry.publisher, encode_frame(Ack(entry.request, "accepted")), now)

    def _pong(self, session: Session, number: int, now: float) -> None:
        self._egress.fanout.catch_up(session, now)  # A client takes PONG as proof that it has all earlier frames.
        self._egress.answer(session, encode_frame(Pong(number)), now)

    def _pong_unconfirmed(self, session: Session, number: int, now: float) -> None:
        text = "messages were published, but the topic manager has not retained them yet; see `majula status`"
        self._egress.refuse(session, 0, "PUBLISH", Unavailable(text, not_retained=""), now)
        self._pong(session, number, now)

    def _is_congested(self) -> bool:
        return self.retaining.size_bytes > HOLD_BYTES and self.stalls_at < inf

    def _call_when_relieved(self, resume: Callable[[], None]) -> None:
        if self._is_congested():
            self._held.append(resume)
        else:
            resume()

    def _release_publishers(self) -> None:
        if self._is_congested():
            return
        held = self._held
        self._held = []
        for resume in held:
            resume()


def _refusal(code: str, topic: str) -> MajulaError:
    detail: dict[str, object] = {"not_retained": topic}
    text = f"the message to {topic} was published but not retained"
    if code == TooLarge.code:
        detail["limit_bytes"] = SHARED_BYTES
        text = f"the message to {topic} was published, but retained only at this node: others take at most {SHARED_BYTES} bytes"
    elif code == LimitReached.code:
        text += ": remove other values, or raise `limits.retained_bytes`"
    return from_code(code, text, detail)
