"""A gateway's part of client ids: may this client have this id?

The gateway asks the router, and waits for at most 1 s. If the router is away or silent, the gateway decides itself, by its
own sessions and its copy of the table `clients`. When the router is back, it learns of the session from the gateway's local
part of `sessions`, and resolves conflicts between gateways.

`opened` and `closed` keep track of the gateway's sessions, and return the changes of its local part.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable, Mapping
from math import inf

import msgspec

from majula.messages.base import Message, Role
from majula.messages.routing import ClientIdClaim, CloseSession, Granted, Refused, Release
from majula.routing.sessions import SessionRecord, decode_session, encode_session, verdict

# The router answers in 0.1 ms. If it hangs, its supervisor needs 3 s to notice, and a client should not wait for so long.
CLAIM_S = 1.0
# Open claims of one gateway: at most one for each of its connections.
CLAIMS = 10_000


class AskRouter(msgspec.Struct, frozen=True):
    """Effect: send `message` to the role `router`."""

    message: Message


class Admitted(msgspec.Struct, frozen=True):
    """Effect: the claim `request` is granted. Call `opened` when the session is served, or `abandon` if its client has left."""

    request: int


class Rejected(msgspec.Struct, frozen=True):
    """Effect: the claim `request` is refused. `code` is the error's: `conflict` or `overloaded`. `holder`: for `conflict`, the
    session that has the id."""

    request: int
    code: str
    holder: SessionRecord | None = None


class Close(msgspec.Struct, frozen=True):
    """Effect: close this session of this gateway, because another one has its id now, or an operator wants it. `reason` as in
    `messages.routing.CloseSession`."""

    client_id: str
    session: str
    reason: str


Effect = AskRouter | Admitted | Rejected | Close


class IdClaims:
    """The client ids at one gateway.

    Args:
        role: this gateway's role.
    """

    def __init__(self, role: Role) -> None:
        self._role = role
        self._router_is_here = False
        self._next = 1
        # Request -> session and deadline, oldest first. To find its first entry, a plain dict would pass all removed ones.
        self._claims: OrderedDict[int, tuple[SessionRecord, float]] = OrderedDict()
        self._admitted: dict[int, SessionRecord] = {}  # request -> session, until it is opened
        self._requests: dict[str, int] = {}  # of these: session's name -> request
        self._own: dict[str, SessionRecord] = {}  # sessions that have an id here, opened or not
        self._opened: dict[str, str] = {}  # id -> name of the session in the local part
        self._others: dict[str, SessionRecord] = {}

    def claim(self, session: SessionRecord, now: float) -> tuple[int, list[Effect]]:
        """A client wants an id. Returns the number of the claim, and effects; the decision may be among them."""
        request = self._next
        self._next = self._next + 1
        if len(self._claims) >= CLAIMS:
            return request, [Rejected(request=request, code="overloaded")]
        if not self._router_is_here:
            return request, self._decide(request, session)
        self._claims[request] = (session, now + CLAIM_S)
        claim = ClientIdClaim(
            request=request,
            client_id=session.client_id,
            session=session.session,
            secret_hash=session.secret_hash,
            claimed_at=session.claimed_at,
            owns=session.owns,
            over=session.over,
        )
        return request, [AskRouter(message=claim)]

    def abandon(self, request: int) -> list[Effect]:
        """The client has left before the decision, or before its session was opened."""
        found = self._claims.pop(request, None)
        session = found[0] if found is not None else self._admitted.pop(request, None)
        if session is None:
            return []
        self._requests.pop(session.session, None)
        own = self._own.get(session.client_id)
        if own is not None and own.session == session.session:
            del self._own[session.client_id]
        return self._release(session)

    def opened(self, session: SessionRecord) -> tuple[str, bytes]:
        """The session is served now. Returns its entry for the local part of `sessions`."""
        self._admitted.pop(self._requests.pop(session.session, 0), None)
        self._own[session.client_id] = session
        self._opened[session.client_id] = session.session
        return session.client_id, encode_session(session)

    def closed(self, client_id: str, session: str, reason: str = "") -> tuple[str | None, list[Effect]]:
        """The session has ended. reason: why, if its client has not closed it. Returns the key to remove from the local part
        (None: another session is there), and effects."""
        own = self._own.get(client_id)
        effects: list[Effect] = []
        if own is not None and own.session == session:
            del self._own[client_id]
            effects = self._release(own, reason)
        if self._opened.get(client_id) != session:
            return None, effects
        del self._opened[client_id]
        return client_id, effects

    def receive(self, message: Granted | Refused | CloseSession) -> list[Effect]:
        """A message of the router."""
        match message:
            case Granted(request=request):
                found = self._claims.pop(request, None)
                return [] if found is None else self._granted(request, found[0])
            case Refused(request=request, code=code, holder=holder):
                if self._claims.pop(request, None) is None:
                    return []
                return [Rejected(request, code, decode_session(holder) if holder else None)]
            case CloseSession(client_id=client_id, session=session, reason=reason):
                return [Close(client_id=client_id, session=session, reason=reason)]

    def router_changed(self, is_here: bool) -> list[Effect]:
        """The router has started or is away. For another incarnation, call it with False first. Without a router, open claims
        are decided here."""
        self._router_is_here = is_here
        effects: list[Effect] = []
        if not is_here:
            claims = self._claims
            self._claims = OrderedDict()
            for request, (session, _) in claims.items():
                effects += self._decide(request, session)
        return effects

    def apply(self, entries: Mapping[str, bytes], removed: Iterable[str]) -> None:
        """The table `clients` has changed."""
        for client_id in removed:
            self._others.pop(client_id, None)
        for client_id, value in entries.items():
            session = decode_session(value)
            if session.gateway == self._role:
                self._others.pop(client_id, None)
            else:
                self._others[client_id] = session

    def gateway_gone(self, gateway: Role) -> None:
        """Another gateway is gone, together with its sessions."""
        for client_id in [client_id for client_id, session in self._others.items() if session.gateway == gateway]:
            del self._others[client_id]

    def where(self, client_id: str) -> SessionRecord | None:
        """The session that has an id on this node, here or at another gateway."""
        return self._own.get(client_id) or self._others.get(client_id)

    def of_another(self, client_id: str, who: str) -> SessionRecord | None:
        """The session of somebody else than `who` that has this id now, here or at another gateway."""
        found = self.where(client_id)
        # Without a surface it is a grant whose gateway has not published the session yet. That takes some milliseconds.
        return found if found is not None and found.surface and found.who != who else None

    def sessions(self) -> Iterable[SessionRecord]:
        """All sessions of the node, the own ones first."""
        yield from self._own.values()
        for client_id, session in self._others.items():
            if client_id not in self._own:
                yield session

    def next_deadline(self) -> float:
        for _, deadline in self._claims.values():
            return deadline
        return inf

    def timer(self, now: float) -> list[Effect]:
        """The router is silent. Decide on the claims that have waited for 1 s."""
        effects: list[Effect] = []
        while self._claims and self.next_deadline() <= now:
            request, (session, _) = self._claims.popitem(last=False)
            effects += self._decide(request, session)
        return effects

    def _granted(self, request: int, session: SessionRecord) -> list[Effect]:
        own = self._own.get(session.client_id)
        if own is None or own.session == session.session:
            return [self._admit(request, session)]
        # The router did not know of a session that was admitted here while it was silent. This is the rule that it would have
        # applied.
        reason = verdict(own, session)
        if reason == "conflict":
            return [Rejected(request, "conflict", own), *self._release(session)]
        return [Close(client_id=own.client_id, session=own.session, reason=reason), self._admit(request, session)]

    def _admit(self, request: int, session: SessionRecord) -> Admitted:
        # The session has the id from now on, although it is not open yet: the next claim for this id must see it, even within
        # this step.
        self._own[session.client_id] = session
        self._admitted[request] = session
        self._requests[session.session] = request
        return Admitted(request=request)

    def _decide(self, request: int, session: SessionRecord) -> list[Effect]:
        current = self.where(session.client_id)
        reason = "" if current is None else verdict(current, session)
        if reason == "conflict":
            return [Rejected(request, "conflict", current)]
        effects: list[Effect] = [self._admit(request, session)]
        if current is not None and current.gateway == self._role:
            effects.append(Close(client_id=current.client_id, session=current.session, reason=reason))
        return effects

    def _release(self, session: SessionRecord, reason: str = "") -> list[Effect]:
        if not self._router_is_here:
            return []
        return [AskRouter(message=Release(client_id=session.client_id, session=session.session, reason=reason))]
