"""The part of the gateway actor that exchanges tables with the control actors.

The gateway publishes its own part of four tables, and holds copies of the control actors' tables. Each change of a copy goes to
the part of the gateway that uses it. The rules of the exchange are in `majula.tables`.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, assert_never

from majula import roles
from majula.actors.gateway.admission import SessionAdmission
from majula.auth.book import TOKENS
from majula.election.rows import CANDIDATES
from majula.gateway.session import Session
from majula.gateway.session_changes import CONFIRM_S
from majula.messages.base import Address, Message, Role
from majula.messages.operations import SessionEnded
from majula.proxy.entries import MAPPINGS
from majula.raft.groups import GROUPS
from majula.routing.forwarding import FORWARDING
from majula.routing.presence import PRESENCE
from majula.routing.readers import READERS, READING, Readers
from majula.routing.sessions import CLIENTS, SESSIONS
from majula.rpc.services import REGISTRATIONS, SERVICES
from majula.tables import Acknowledged, Changed, Effect, Send, TableExchange, Unacknowledged
from majula.topics.interest import INTEREST, SUBSCRIPTIONS
from majula.topics.retained import RETAINED

if TYPE_CHECKING:
    from majula.actors.gateway.actor import GatewayActor


class GatewayTables:
    """The tables of one gateway.

    It implements the protocols `LocalTables` and `ClientDirectory`, which document those methods. The switch takes both, so this
    object is created before the switch and the admission.

    Attributes:
        have_arrived: is set when the gateway has the tables that it needs to serve clients, or need not wait for them any more.
        admission: knows the clients of the node. The actor sets it.
    """

    admission: SessionAdmission

    def __init__(self, gateway: GatewayActor, now: float) -> None:
        self._gateway = gateway
        self._loop = gateway.loop

        self._exchange = TableExchange(role=gateway.role, incarnation=gateway.incarnation, random32=secrets.randbits(32), now=now)
        self._publishers = {
            SUBSCRIPTIONS: self._exchange.publish(SUBSCRIPTIONS, to=roles.TOPIC_MANAGER, needs_holder=True),
            REGISTRATIONS: self._exchange.publish(REGISTRATIONS, to=roles.RPC_BROKER, needs_holder=True),
            SESSIONS: self._exchange.publish(SESSIONS, to=roles.ROUTER, needs_holder=True),
            READING: self._exchange.publish(READING, to=roles.ROUTER, needs_holder=True),
        }
        self._hold_tables()
        self._exchange.role_changed(gateway.role, gateway.myAddress.actorAddressString, gateway.incarnation, now)
        self._stream_readers = Readers()  # the gateways at which event streams read the messages to a client id

        self._required_tables = [INTEREST, SERVICES, GROUPS, FORWARDING]
        if gateway.settings.auth != "none":
            self._required_tables.append(TOKENS)
        self.have_arrived = asyncio.Event()

    def _hold_tables(self) -> None:
        """Ask for copies of the control actors' tables. `_apply_change` receives their changes."""
        self._exchange.hold(INTEREST, of=roles.TOPIC_MANAGER)
        self._exchange.hold(SERVICES, of=roles.RPC_BROKER)
        self._exchange.hold(GROUPS, of=roles.RPC_BROKER)
        self._exchange.hold(CLIENTS, of=roles.ROUTER)
        self._exchange.hold(READERS, of=roles.ROUTER)
        self._exchange.hold(PRESENCE, of=roles.ROUTER, is_backup=True)
        self._exchange.hold(RETAINED, of=roles.TOPIC_MANAGER, is_backup=True)
        self._exchange.hold(CANDIDATES, of=roles.ELECTION_GROUP, is_backup=True)
        self._exchange.hold(MAPPINGS, of=roles.PROXY_MANAGER)
        self._exchange.hold(TOKENS, of=roles.CONFIG)
        self._exchange.hold(FORWARDING, of=roles.ROUTER)

    # --- events of the actor

    def role_changed(self, role: Role, address: Address | None, incarnation: int, now: float) -> None:
        """Handle the start of an actor, or its end if `address` is None."""
        self._carry_out(self._exchange.role_changed(role, address, incarnation, now), now)

    def try_receive(self, message: Message, sender: Address, now: float) -> bool:
        """Handle a message of the exchange. Return False for any other message."""
        effects = self._exchange.receive(message, sender, now)
        if effects is None:
            return False
        self._carry_out(effects, now)
        return True

    def writable(self, target: Address, now: float) -> None:
        """Go on sending to an actor whose outbox was full."""
        self._carry_out(self._exchange.writable(target, now), now)

    def next_deadline(self) -> float:
        """Return when `on_timer` must be called next, or `inf` if nothing is due."""
        return self._exchange.next_deadline()

    def on_timer(self, now: float) -> None:
        """Handle the deadlines that have passed."""
        self._carry_out(self._exchange.timer(now), now)

    def notice_arrivals(self) -> None:
        """Tell the parts of the gateway that wait for a table when it has arrived. Call this after each of the events above."""
        switch = self._gateway.switch
        is_current = self._exchange.is_current
        if not self.have_arrived.is_set() and all(map(is_current, self._required_tables)):
            self.have_arrived.set()
        if not switch.accounts.is_known and is_current(TOKENS):
            # The table has arrived without causing a change, so it is empty.
            switch.accounts.update({}, ())
        if not switch.mesh_updates.has_interest and is_current(INTEREST):
            switch.apply_interest({}, (), self._loop.time())
        if is_current(RETAINED):
            switch.session_changes.clock.table_arrived()

    def has_candidates(self) -> bool:
        """Return whether this node has candidates in an election."""
        return bool(self._exchange.held(CANDIDATES))

    def statistics(self) -> Mapping[str, int]:
        """Return the figures of the exchange for `status`."""
        return self._exchange.statistics()

    # --- LocalTables

    def put(self, table: str, key: str, value: bytes | None) -> None:
        now = self._loop.time()
        publisher = self._publishers[table]
        if value is None:
            publisher.remove(key, now)
        else:
            publisher.put(key, value, now)
        self._gateway.arm_at(publisher.next_deadline())

    def confirm(self, table: str, token: int) -> None:
        now = self._loop.time()
        self._carry_out(self._exchange.confirm(table, token, now, timeout_s=CONFIRM_S), now)
        self._gateway.arm_at(self._publishers[table].next_deadline())

    def session_ended(self, session: Session) -> None:
        gateway = self._gateway
        self.admission.session_ended(session)
        for role in session.watched_by:
            # The flush is scheduled first, so that the role gets the session's last requests before it learns of the end.
            gateway.wake()
            self._loop.call_soon(gateway.send_role, role, SessionEnded(gateway.role, session.name))

    # --- ClientDirectory

    def gateway_of(self, client_id: str) -> Role | None:
        return self.admission.gateway_of(client_id)

    def clients(self) -> Iterable[str]:
        return self.admission.clients()

    def readers_of(self, client_id: str) -> Sequence[Role]:
        return self._stream_readers.of(client_id)

    def read_ids(self) -> Iterable[str]:
        return self._stream_readers.ids()

    # --- effects

    def _carry_out(self, effects: Iterable[Effect], now: float) -> None:
        """Carry out the effects of the exchange."""
        gateway = self._gateway
        for effect in effects:
            match effect:
                case Send(to=to, message=message):
                    if not gateway.send(to, message):
                        self._exchange.refused(effect, now)
                case Changed():
                    self._apply_change(effect)
                case Acknowledged(token=token):
                    gateway.switch.session_changes.confirmed(token, now)
                case Unacknowledged(token=token, reason=reason):
                    gateway.switch.session_changes.unconfirmed(token, reason, now)
                case _:
                    assert_never(effect)

    def _apply_change(self, change: Changed) -> None:
        """Pass a change of a table to the part of the gateway that uses the table."""
        switch = self._gateway.switch
        entries = change.entries
        removed = change.removed
        if change.table == INTEREST:
            switch.apply_interest(entries, removed, self._loop.time())
        elif change.table == SERVICES:
            switch.calls.apply_services(entries, removed, self._loop.time())
        elif change.table == GROUPS:
            switch.group_requests.apply(entries, removed, self._loop.time())
        elif change.table == RETAINED:
            switch.session_changes.followers.table_changed(entries, removed, self._loop.time())
        elif change.table == CLIENTS:
            self.admission.apply_clients(entries, removed)
            switch.messages.search.left_here(removed, self._loop.time())
        elif change.table == READERS:
            self._stream_readers.apply(entries, removed)
        elif change.table == FORWARDING:
            switch.apply_forwarding(entries, removed, self._loop.time())
        elif change.table == MAPPINGS:
            self._gateway.mapped_paths.apply(entries, removed)
        elif change.table == TOKENS:
            token_changes = switch.accounts.update(entries, removed)
            switch.tokens.end_sessions(token_changes.ended, self._loop.time())
