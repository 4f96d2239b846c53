"""The router's part of client ids: which session has which id.

The router has two sources. Gateways *claim* ids, which it grants or refuses. And the local parts `sessions` of the gateways
show which sessions are served. A grant holds at once, so two simultaneous claims cannot both succeed. If the session does
not appear in the gateway's local part within 10 s, the grant is dropped.

While the router is away, gateways admit clients by themselves. When it is back, it has the local parts alone. If two
sessions have one id, the rule in `sessions` decides, in the order of `claimed_at`, as if one had come after the other.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable, Mapping
from math import inf

from majula.messages.base import DECODE_ERRORS, Message, Role
from majula.messages.routing import ClientIdClaim, CloseSession, Granted, Refused
from majula.routing.effects import SendToRole
from majula.routing.presence import ClientConnected, ClientDisconnected, PresenceChange
from majula.routing.sessions import SessionRecord, decode_session, encode_session, verdict
from majula.tables.gathering import Changes

# A gateway publishes the session as soon as it gets Granted. The 10 s are for a gateway that is stopped for a while.
GRANT_S = 10.0
# Claims that wait while the local parts are gathered. A gateway has 10,000 connections by default. Beyond the limit, clients
# have to try again.
WAITING = 16_384


class _Claimed:
    """The session that has an id. `grant_until`: inf once it is in its gateway's local part."""

    __slots__ = ("grant_until", "session")

    def __init__(self, session: SessionRecord, grant_until: float) -> None:
        self.session = session
        self.grant_until = grant_until


class ClientDirectory:
    """Merges the local parts `sessions` into the table `clients` (a `tables.Merge`), and decides on claims.

    After each step, call `take_effects` for the messages to gateways, and `take_presence_changes` for the clients that came
    or went.
    """

    def __init__(self) -> None:
        self._claims: dict[str, _Claimed] = {}
        self._grants: OrderedDict[str, None] = OrderedDict()  # ids with a grant that is in no local part yet, oldest first
        self._waiting: dict[tuple[Role, str, str], ClientIdClaim] = {}  # by gateway, client id and session
        self._is_open = False
        self._effects: list[SendToRole] = []
        self._moves: list[PresenceChange] = []
        self.unreadable = 0
        """Entries of local parts that could not be decoded. They are ignored."""

    # --- claims

    def claim(self, gateway: Role, claim: ClientIdClaim, now: float) -> Changes:
        """A gateway claims an id. The answer is among the effects, at once or when the local parts have been gathered."""
        if not self._is_open:
            if len(self._waiting) >= WAITING:
                self._send(gateway, Refused(request=claim.request, code="overloaded"))
            else:
                self._waiting[gateway, claim.client_id, claim.session] = claim
            return {}
        session = SessionRecord(
            client_id=claim.client_id,
            session=claim.session,
            secret_hash=claim.secret_hash,
            gateway=gateway,
            claimed_at=claim.claimed_at,
            owns=claim.owns,
            over=claim.over,
        )
        current = self._claims.get(claim.client_id)
        if current is not None and current.session.session != claim.session:
            reason = verdict(current.session, session)
            if reason == "conflict":
                self._send(gateway, Refused(claim.request, "conflict", encode_session(current.session)))
                return {}
            self._close(current.session, reason)
        self._send(gateway, Granted(request=claim.request))
        if current is not None and current.session.session == claim.session:
            return {}
        self._set(session, now + GRANT_S)
        return {claim.client_id: encode_session(session)}

    def open(self, now: float) -> Changes:
        """All local parts are known. Decide on the claims that wait."""
        self._is_open = True
        waiting = self._waiting
        self._waiting = {}
        changes: Changes = {}
        for (gateway, _, _), claim in waiting.items():
            changes |= self.claim(gateway, claim, now)
        return changes

    def release(self, gateway: Role, client_id: str, session: str, reason: str = "") -> Changes:
        """A session has ended, or its client has left before the answer to its claim."""
        self._waiting.pop((gateway, client_id, session), None)
        current = self._claims.get(client_id)
        if current is None or current.session.session != session or current.session.gateway != gateway:
            return {}
        return self._drop(client_id, reason or "closed")

    def disconnect(self, client_id: str) -> SessionRecord | None:
        """End the session that has this id. None: there is none."""
        current = self._claims.get(client_id)
        if current is None:
            return None
        self._order_close(current.session, "disconnected")
        return current.session

    # --- local parts (tables.Merge)

    def apply(self, owner: Role, entries: Mapping[str, bytes], removed: Iterable[str]) -> Changes:
        changes: Changes = {}
        for client_id in removed:
            current = self._claims.get(client_id)
            # A grant that is not in the local part yet belongs to a newer session. The removed entry was of an older one.
            if current is not None and current.session.gateway == owner and current.grant_until == inf:
                changes |= self._drop(client_id, "closed")
        for client_id, value in entries.items():
            try:
                session = decode_session(value)
            except DECODE_ERRORS:
                # Another version of a gateway, or a bug there: it must not end the router again and again.
                self.unreadable += 1
                continue
            current = self._claims.get(client_id)
            if current is not None and current.session.session != session.session and not self._wins(session, current.session):
                continue
            self._set(session, inf)
            changes[client_id] = value
        return changes

    def owner_lost(self, owner: Role) -> Changes:
        self._waiting = {key: claim for key, claim in self._waiting.items() if key[0] != owner}
        lost = [client_id for client_id, claimed in self._claims.items() if claimed.session.gateway == owner]
        changes: Changes = {}
        for client_id in lost:
            changes |= self._drop(client_id, "gateway_lost")
        return changes

    # --- time, effects

    def next_deadline(self) -> float:
        client_id = next(iter(self._grants), None)
        return inf if client_id is None else self._claims[client_id].grant_until

    def timer(self, now: float) -> Changes:
        """Drop the grants that were not used in time."""
        changes: Changes = {}
        while self._grants:
            client_id = next(iter(self._grants))
            if self._claims[client_id].grant_until > now:
                break
            changes |= self._drop(client_id, "")
        return changes

    def take_effects(self) -> list[SendToRole]:
        effects = self._effects
        self._effects = []
        return effects

    def take_presence_changes(self) -> list[PresenceChange]:
        """The clients that came and went, in order. Incomplete until `open`; use `sessions` then."""
        moves = self._moves
        self._moves = []
        return moves

    def sessions(self) -> list[SessionRecord]:
        """All sessions that are served."""
        return [claimed.session for claimed in self._claims.values() if claimed.grant_until == inf]

    def get(self, client_id: str) -> SessionRecord | None:
        """The session that has an id."""
        found = self._claims.get(client_id)
        return None if found is None else found.session

    def __len__(self) -> int:
        return len(self._claims)

    # --- inside

    def _wins(self, session: SessionRecord, current: SessionRecord) -> bool:
        """Two sessions have one id. Close one of them. True: `session` stays."""
        newer_last = sorted((current, session), key=lambda each: (each.claimed_at, each.session))
        reason = verdict(*newer_last)
        loser = newer_last[1] if reason == "conflict" else newer_last[0]
        self._close(loser, reason)
        return loser is not session

    def _set(self, session: SessionRecord, grant_until: float) -> None:
        before = self._claims.get(session.client_id)
        was_served = before is not None and before.grant_until == inf and before.session.session == session.session
        if grant_until == inf and not was_served:
            self._moves.append(ClientConnected(session))
        self._claims[session.client_id] = _Claimed(session, grant_until)
        self._grants.pop(session.client_id, None)
        if grant_until < inf:
            self._grants[session.client_id] = None

    def _drop(self, client_id: str, reason: str) -> Changes:
        self._went(self._claims.pop(client_id), reason)
        self._grants.pop(client_id, None)
        return {client_id: None}

    def _went(self, claimed: _Claimed, reason: str) -> None:
        if claimed.grant_until == inf:
            session = claimed.session
            self._moves.append(ClientDisconnected(session.client_id, session.gateway, reason, session.agent))

    def _close(self, session: SessionRecord, reason: str) -> None:
        """Close a session whose id goes to another one."""
        claimed = self._claims.get(session.client_id)
        if claimed is not None and claimed.session.session == session.session:
            self._went(claimed, reason)
        self._order_close(session, reason)

    def _order_close(self, session: SessionRecord, reason: str) -> None:
        self._send(session.gateway, CloseSession(client_id=session.client_id, session=session.session, reason=reason))

    def _send(self, gateway: Role, message: Message) -> None:
        self._effects.append(SendToRole(gateway, message))
