"""Changes of a session: subscriptions, functions and retained values.

A change applies at this gateway at once. It is also written into this gateway's part of a table, which the other gateways
receive. With `sync` the answer waits until all of them use it.
"""

from __future__ import annotations

from typing import Protocol

from majula.errors import InvalidRequest, LimitReached, NotFound, Overloaded, Unavailable
from majula.gateway.chores import Chores
from majula.gateway.egress import Egress
from majula.gateway.followers import Followers
from majula.gateway.retained_publishers import RetainedPublishers
from majula.gateway.routes import Routes
from majula.gateway.rpc.calls import Calls
from majula.gateway.session import Session
from majula.gateway.settings import GatewayLimits
from majula.messages.tables import NewValue
from majula.rpc.services import REGISTRATIONS
from majula.topics.interest import SUBSCRIPTIONS
from majula.topics.names import check_subject
from majula.topics.versions import VersionClock
from majula.wire.frames import encode_frame, encode_header, last_of_run, pack_message
from majula.wire.headers import (
    RETAINED,
    Ack,
    Publish,
    Register,
    Subscribe,
    Unregister,
    Unsubscribe,
    check_name,
)

CONFIRM_S = 5.0
"""How long a request waits until every gateway has confirmed. A control actor is back within 4 s after any failure."""

# Such requests of all clients.
_CONFIRMATIONS = 65_536


class LocalTables(Protocol):
    """This gateway's part of the tables."""

    def put(self, table: str, key: str, value: bytes | None) -> None:
        """Set an entry, or remove it with None."""

    def confirm(self, table: str, token: int) -> None:
        """Call `SessionChanges.confirmed(token)` when every gateway uses the entries that were put before, or
        `unconfirmed(token)`."""

    def session_ended(self, session: Session) -> None:
        """A session that had claimed its id has ended."""


class SessionChanges:
    """Serves SUBSCRIBE, UNSUBSCRIBE, REGISTER, UNREGISTER and retained publications."""

    def __init__(
        self,
        *,
        limits: GatewayLimits,
        egress: Egress,
        chores: Chores,
        routes: Routes,
        calls: Calls,
        local_tables: LocalTables,
        clock: VersionClock,
    ) -> None:
        self.clock = clock
        self.followers = routes.followers = Followers(egress=egress, chores=chores, clock=clock)
        self.publishers = RetainedPublishers(egress=egress, chores=chores)
        self._limits = limits
        self._egress = egress
        self._routes = routes
        self._calls = calls
        self._local_tables = local_tables
        self._last_token = 0
        self._confirmations: dict[int, tuple[Session, int]] = {}

    # --- topics

    def subscribe(self, session: Session, header: Subscribe, now: float) -> None:
        """Add a subscription. Raises the error for the client."""
        check_subject(header.topic, pattern=header.pattern)
        if header.queue:
            check_name(header.queue, what="queue group")
        self._check_confirmation(header)
        self._egress.fanout.catch_up(session, now)  # Earlier publications are not for this subscription.
        key = (header.topic, header.pattern, header.queue)
        if key not in session.subscriptions:
            if len(session.subscriptions) >= self._limits.subscriptions:
                raise LimitReached("this client has too many subscriptions", limit="subscriptions")
            session.subscriptions[key] = None
            self._put(
                SUBSCRIPTIONS,
                self._routes.interests.subscribe(session, header.topic, pattern=header.pattern, queue=header.queue),
            )
        self._acknowledge(session, header.request, SUBSCRIPTIONS, header.sync, now)
        if header.retained:
            self.followers.add(session, header, now)

    def unsubscribe(self, session: Session, header: Unsubscribe, now: float) -> None:
        """End a subscription. Raises NotFound if there is no such subscription."""
        key = (header.topic, header.pattern, header.queue)
        if key not in session.subscriptions:
            raise NotFound("this client has no such subscription", topic=header.topic)
        self._egress.fanout.catch_up(session, now)  # Earlier publications are still for this subscription.
        del session.subscriptions[key]
        self._forget_subscription(session, key)
        if header.request:
            self._egress.answer(session, encode_frame(Ack(header.request)), now)

    def retain(self, session: Session, header: Publish, run: bytes, sequence: int, now: float) -> None:
        """Retain the last message of a run, which was published with this sequence of `clock`."""
        message = last_of_run(run)
        frame = b""
        if message:
            frame = pack_message(encode_header(Publish(header.topic, header.encoding, RETAINED, 0, "", header.headers)), message)
        value = NewValue(header.topic, frame, sequence, self.clock.was_informed(sequence))
        self.publishers.retain(session, header.request, value, now)

    # --- functions

    def register(self, session: Session, header: Register, now: float) -> None:
        """Register a function that the client offers. Raises the error for the client."""
        if not session.is_claimed:
            raise InvalidRequest("only a session that owns its client id can offer functions")
        if header.function not in session.functions and len(session.functions) >= self._limits.registrations:
            raise LimitReached("this client offers too many functions", limit="registrations")
        self._check_confirmation(header)
        entry = self._calls.services.register(
            header.function,
            session.client_id,
            parameters=header.parameters,
            results=header.results,
            note=header.note,
            idempotent=header.idempotent,
        )
        session.functions[header.function] = header
        self._put(REGISTRATIONS, entry)
        self._acknowledge(session, header.request, REGISTRATIONS, header.sync, now)

    def unregister(self, session: Session, header: Unregister, now: float) -> None:
        """Withdraw a function. Raises NotFound if this client offers no such function."""
        if header.function not in session.functions:
            raise NotFound(f"this client does not offer {header.function!r}", function=header.function)
        del session.functions[header.function]
        self._forget_function(session, header.function)
        if header.request:
            self._egress.answer(session, encode_frame(Ack(header.request)), now)

    # --- confirmations and the end

    def confirm(self, session: Session, request: int, table: str) -> None:
        """Answer this request when every gateway uses this gateway's entries of `table`: by ACK, or by ERROR after `CONFIRM_S`.

        Raises:
            Overloaded: too many requests wait for that.
        """
        if len(self._confirmations) >= _CONFIRMATIONS:
            raise Overloaded("too many confirmations are under way", retry_after_s=1.0)
        self._last_token += 1
        self._confirmations[self._last_token] = (session, request)
        self._local_tables.confirm(table, self._last_token)

    def confirmed(self, token: int, now: float) -> None:
        """Every gateway uses the entries of this `token`."""
        found = self._confirmations.pop(token, None)
        if found is not None and found[0].is_open:
            self._egress.answer(found[0], encode_frame(Ack(found[1], "everywhere")), now)

    def unconfirmed(self, token: int, reason: str, now: float) -> None:
        """Tell the waiting client that it is unknown whether every gateway uses the entries of this `token`."""
        found = self._confirmations.pop(token, None)
        if found is not None and found[0].is_open:
            error = Unavailable(
                "this applies at this gateway; whether it does at all gateways is not known",
                guarantee="gateway",
                reason=reason,
            )
            self._egress.refuse(found[0], found[1], "", error, now)

    def end(self, session: Session, now: float) -> None:
        """The session has ended: remove its subscriptions and functions."""
        for key in session.subscriptions:
            self._forget_subscription(session, key)
        session.subscriptions.clear()
        for function in session.functions:
            self._forget_function(session, function)
        session.functions.clear()

    def statistics(self) -> dict[str, int]:
        return {
            "retained": len(self.followers.values),
            "retaining": len(self.publishers.retaining),
            "confirmations": len(self._confirmations),
        }

    def _acknowledge(self, session: Session, request: int, table: str, sync: bool, now: float) -> None:
        if not request:
            return
        if not sync:
            self._egress.answer(session, encode_frame(Ack(request, "gateway")), now)
            return
        self.confirm(session, request, table)

    def _check_confirmation(self, header: Subscribe | Register) -> None:
        """Raise Overloaded if too many confirmations wait. Call it before the change, as a refused one must have no effect."""
        if header.sync and header.request and len(self._confirmations) >= _CONFIRMATIONS:
            raise Overloaded("too many confirmations are under way", retry_after_s=1.0)

    def _forget_subscription(self, session: Session, key: tuple[str, bool, str]) -> None:
        topic, pattern, queue = key
        self.followers.remove(session, key)
        self._put(SUBSCRIPTIONS, self._routes.interests.unsubscribe(session, topic, pattern=pattern, queue=queue))

    def _forget_function(self, session: Session, function: str) -> None:
        key = self._calls.services.unregister(function, session.client_id)
        if key is not None:
            self._local_tables.put(REGISTRATIONS, key, None)

    def _put(self, table: str, entry: tuple[str, bytes] | tuple[str, bytes | None] | None) -> None:
        if entry is not None:
            self._local_tables.put(table, entry[0], entry[1])
