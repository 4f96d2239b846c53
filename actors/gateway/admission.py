"""Session admission: which clients the gateway accepts, and under which client id. It is a part of the gateway actor, not an
actor.

It waits for the answers of other actors: the router grants a client id, the config actor spends a single-use token. The rules are
in `majula.routing.id_claims` and `majula.gateway.accounts`.
"""

from __future__ import annotations

import asyncio
import hashlib
import secrets
import time
from collections.abc import Iterable, Mapping
from functools import partial
from typing import TYPE_CHECKING, assert_never

from msgspec.structs import replace

from majula import roles
from majula.auth.book import RANDOM_CHARACTERS
from majula.errors import (
    Conflict,
    ConnectionLost,
    DeadlineExceeded,
    Draining,
    InvalidRequest,
    MajulaError,
    NotNow,
    Overloaded,
    Unauthorized,
    Unavailable,
    from_code,
)
from majula.gateway.accounts import ANYBODY, Identity, refusal
from majula.gateway.rpc.builtin import PROVIDER
from majula.gateway.session import Connection, ConnectRequest, Session
from majula.messages import auth, routing
from majula.messages.base import Address, Role
from majula.messages.operations import SessionRenewed
from majula.operations import rfc3339
from majula.raft.groups import PROVIDER as RAFT
from majula.routing import id_claims
from majula.routing.id_claims import Admitted, AskRouter, Close, IdClaims, Rejected
from majula.routing.sessions import SESSIONS, SessionRecord
from majula.telemetry.operations import COMMAND_AGENT
from majula.wire.headers import check_name

if TYPE_CHECKING:
    from majula.actors.gateway.actor import GatewayActor

# Seconds for spending a single-use token. It is written to disk in some 10 ms, and a restarted config actor is back within two
# seconds.
_SPEND_S = 5.0
# Seconds for a client to answer when another one wants its id. A live program answers in milliseconds; 3 s is for one whose event
# loop is blocked for a moment, and for a lost packet.
_ANSWER_S = 3.0
# Client ids that stand for the node itself.
_RESERVED = frozenset((PROVIDER, RAFT))


AdmissionMessage = routing.Granted | routing.Refused | routing.CloseSession | routing.CheckSession
"""The messages to the gateway actor that `SessionAdmission.receive` handles."""


class SessionAdmission:
    """Admits the sessions of one gateway."""

    def __init__(self, gateway: GatewayActor) -> None:
        self._gateway = gateway
        self._claims = IdClaims(gateway.role)
        self._decisions: dict[int, asyncio.Future[SessionRecord | None]] = {}  # None: admitted; else the session that has the id
        self._pings: dict[str, asyncio.Task[bool]] = {}  # of clients of this gateway, by the session's name
        self._sessions: dict[str, Session] = {}
        self._last_session = 0

    # --- events from other actors

    def role_changed(self, role: Role, *, is_here: bool) -> None:
        """An actor has started or ended."""
        if role == roles.ROUTER:
            self._carry_out(self._claims.router_changed(False))
            if is_here:
                self._carry_out(self._claims.router_changed(True))
        elif role.startswith(roles.GATEWAYS) and not is_here:
            self._claims.gateway_gone(role)

    def receive(self, message: AdmissionMessage, sender: Address) -> None:
        """Handle an answer of the router, its order to close a session, or another gateway's question."""
        if isinstance(message, routing.CheckSession):
            self._gateway.spawn(self._answer_check(message, sender), name="gateway.check")
        else:
            self._carry_out(self._claims.receive(message))

    def apply(self, entries: Mapping[str, bytes], removed: Iterable[str]) -> None:
        """The table `clients` has changed."""
        self._claims.apply(entries, removed)

    def next_deadline(self) -> float:
        """When `timer` has something to do; inf: never."""
        return self._claims.next_deadline()

    def timer(self, now: float) -> None:
        """A deadline has come."""
        self._carry_out(self._claims.timer(now))

    # --- clients

    def gateway_of(self, client_id: str) -> Role | None:
        """The gateway of this client; None: no client has the id."""
        found = self._claims.where(client_id)
        return None if found is None else found.gateway

    def clients(self) -> Iterable[str]:
        """The ids of all clients of the node."""
        return (session.client_id for session in self._claims.sessions())

    # --- sessions

    async def admit(self, connection: Connection, request: ConnectRequest) -> Session:
        """Open a session that owns its client id; see `GatewayContext.admit`."""
        identity = request.identity
        client_id = check_name(request.client_id or _new_client_id(identity, "client"), what="client")
        if client_id in _RESERVED:
            raise InvalidRequest(f"the client id {client_id!r} stands for the node itself")
        identity.check_client(client_id)
        if self._gateway.switch.is_draining:
            raise Draining("this gateway is stopping; connect again")
        # The owner's commands get in: they find and remove the cause of an overload.
        if request.surface != "native" or identity.address or not request.agent.startswith(COMMAND_AGENT):
            self._gateway.switch.load.check()
        secret = "" if request.surface == "seed" else request.secret or secrets.token_urlsafe(18)
        request = replace(request, client_id=client_id, secret=secret, agent=_printable(request.agent))
        self._last_session += 1
        claimant = SessionRecord(
            client_id=client_id,
            session=f"{self._gateway.settings.port}.{self._gateway.incarnation}.{self._last_session}",
            secret_hash=self._secret_hash(secret, identity),
            gateway=self._gateway.role,
            claimed_at=self._gateway.loop.time(),
            surface=request.surface,
            agent=request.agent,
            who=identity.who,
            address=identity.address,
            owns=identity.client_id() == client_id,
        )
        found = await self._claim(connection, request, claimant)
        # Repeated, because another client that waited for the id may have got it, and have left since.
        while isinstance(found, SessionRecord) and not await self._is_alive(found):
            found = await self._claim(connection, request, replace(claimant, over=found.session))
        if isinstance(found, SessionRecord):
            raise self._in_use(found)
        return found

    def renew(self, session: Session, identity: Identity, now: float) -> None:
        """Begin to give an open session another token; see `Renewals.begin`."""
        self._gateway.spawn(self._renew(session, identity), name="gateway.renew")

    async def _renew(self, session: Session, identity: Identity) -> None:
        gateway = self._gateway
        try:
            former = self._record_of(session)
            owns = identity.client_id() == session.client_id
            record = replace(former, who=identity.who, secret_hash=self._secret_hash(session.secret, identity), owns=owns)
            await self._spend_token(identity, record)
            self._record_of(session)  # it may have ended meanwhile
            gateway.switch.renewals.finish(session, identity, gateway.loop.time())
        except MajulaError as error:
            gateway.switch.renewals.refuse(session, error, gateway.loop.time())
            return
        finally:
            gateway.wake()
        gateway.switch.accounts.note_use(identity)
        if record != former:
            gateway.put(SESSIONS, *self._claims.opened(record))
        # A signed token allows nothing at those roles, and may have more scopes than they would parse.
        scopes = identity.token.scopes if identity.token is not None and identity.issuer is None else ()
        for role in session.watched_by:  # after the flush, which sends the requests that have the former token
            gateway.loop.call_soon(gateway.send_role, role, SessionRenewed(session.name, identity.who, scopes))

    def _record_of(self, session: Session) -> SessionRecord:
        """The record of a session. Raises ConnectionLost if the session has lost its client id."""
        record = self._claims.where(session.client_id)
        if record is None or record.session != session.name:
            raise ConnectionLost("the session has ended")
        return record

    def _secret_hash(self, secret: str, identity: Identity) -> bytes:
        """The hash that proves a session.

        The token or user is part of the proof: with another one the secret does not take over a session.
        """
        proof = secret if self._gateway.switch.accounts.is_open else f"{secret}\0{identity.who}"
        return hashlib.sha256(proof.encode()).digest() if proof else b""

    async def _claim(self, connection: Connection, request: ConnectRequest, claimant: SessionRecord) -> Session | SessionRecord:
        """The session that is served now, or the one that keeps the id."""
        identity = request.identity
        number, effects = self._claims.claim(claimant, claimant.claimed_at)
        decision: asyncio.Future[SessionRecord | None] = self._gateway.loop.create_future()
        self._decisions[number] = decision
        self._carry_out(effects)
        self._gateway.arm_at(self._claims.next_deadline())
        try:
            holder = await decision
            if holder is not None:
                return holder
            await self._spend_token(identity, claimant)
            return self._open(connection, request, claimant)
        except BaseException:
            # Refused, or the client has gone: withdraw the claim from the router.
            if decision.done() and not decision.cancelled() and decision.exception() is None:
                self._gateway.send_role(roles.ROUTER, routing.Release(claimant.client_id, claimant.session))
            self._carry_out(self._claims.abandon(number))
            raise
        finally:
            self._decisions.pop(number, None)

    async def _is_alive(self, holder: SessionRecord) -> bool:
        """Whether the client that has an id gives a sign of life. If not, its session ends."""
        if holder.gateway == self._gateway.role:
            return await self._is_alive_here(holder.client_id, holder.session)
        question = partial(routing.CheckSession, client_id=holder.client_id, session=holder.session)
        try:
            return (await self._gateway.ask(holder.gateway, question, routing.SessionChecked, _ANSWER_S + 1.0)).is_alive
        except NotNow:
            return True  # that gateway hangs or restarts, which says nothing about its clients

    async def _answer_check(self, question: routing.CheckSession, sender: Address) -> None:
        is_alive = await self._is_alive_here(question.client_id, question.session)
        self._gateway.send(sender, routing.SessionChecked(question.number, is_alive))

    async def _is_alive_here(self, client_id: str, name: str) -> bool:
        """Whether a client of this gateway gives a sign of life.

        The ping goes on if the caller is cancelled, so a client that gives up early finds the id free the next time.
        """
        ping = self._pings.get(name)
        if ping is None:
            ping = self._pings[name] = self._gateway.spawn(self._ping(client_id, name), name="gateway.ping")
            ping.add_done_callback(lambda _: self._pings.pop(name))
        is_alive: bool = await asyncio.shield(ping)
        return is_alive

    async def _ping(self, client_id: str, name: str) -> bool:
        session, loop = self._sessions.get(name), self._gateway.loop
        if session is None:
            holder = self._claims.where(client_id)
            return holder is not None and holder.session == name  # its client is connecting just now
        connection = session.askable
        if connection is None:
            return True
        answer: asyncio.Future[None] = loop.create_future()
        session.on_answer = lambda: None if answer.done() else answer.set_result(None)
        asked_at, unsent_bytes = loop.time(), connection.unsent_bytes
        connection.ping()
        for _ in range(2):  # in two parts: if this process itself was stopped, its timers run before it reads the answer
            await asyncio.wait((answer,), timeout=_ANSWER_S / 2)
        # A client on a slow path may be in the middle of a long message, in either direction.
        is_silent = not answer.done() and connection.heard_at <= asked_at and connection.unsent_bytes >= unsent_bytes
        if is_silent:
            reason = f"the client did not answer for {_ANSWER_S:g} s, and another one wants its id"
            self._gateway.switch.close(session, ConnectionLost(reason), loop.time())
            self._gateway.wake()
        return session.is_open

    def _in_use(self, holder: SessionRecord) -> Conflict:
        """The error for an id that another client has, with the address of that client and the time since when it has the id."""
        client_id = holder.client_id
        if not holder.surface:  # it is connecting just now, and only its gateway knows more
            return Conflict(f"the client id {client_id!r} is in use by another client", client_id=client_id)
        since = rfc3339(time.time() - (self._gateway.loop.time() - holder.claimed_at))
        address = holder.address or "this machine"
        return Conflict(
            f"the client id {client_id!r} is in use by another client, connected from {address} since {since}",
            client_id=client_id,
            address=address,
            since=since,
        )

    async def _spend_token(self, identity: Identity, claimant: SessionRecord) -> None:
        """Spend a single-use token for this session."""
        token = identity.token
        if token is None or not token.single_use:
            return
        owner = claimant.secret_hash.hex() or claimant.session
        if token.used_by == owner:
            return
        spend = partial(auth.Spend, token=token.id, claimant=owner, client_id=claimant.client_id)
        try:
            spent = await self._gateway.ask(roles.CONFIG, spend, auth.Spent, _SPEND_S, across_restarts=True)
        except DeadlineExceeded:
            raise Unavailable("a single-use token cannot be checked at the moment", retry_after_s=1.0) from None
        if spent.code == Unauthorized.code:
            raise refusal()
        if spent.code:
            raise from_code(spent.code, spent.message)

    def _open(self, connection: Connection, request: ConnectRequest, claimant: SessionRecord) -> Session:
        now = self._gateway.loop.time()
        self._gateway.switch.accounts.note_use(request.identity)
        older = self._gateway.switch.session_of(claimant.client_id)
        if older is not None:
            self._gateway.switch.close(older, Conflict("the client has connected again", reason="taken_over"), now)
            self._gateway.wake()
        session = self._gateway.switch.open(connection, request, is_claimed=True, name=claimant.session, now=now)
        self._sessions[claimant.session] = session
        self._gateway.put(SESSIONS, *self._claims.opened(claimant))
        return session

    def attach(self, connection: Connection, request: ConnectRequest) -> Session:
        """Open a session that claims no client id; see `GatewayContext.attach`."""
        identity, label = request.identity, request.client_id
        if label:
            identity.check_client(check_name(label, what="client"))
            if label in _RESERVED:
                raise InvalidRequest(f"the client id {label!r} stands for the node itself")
            # Other clients see the label as the sender's id, so it must not be the id of another identity. A stream sends
            # nothing. A gateway without authentication cannot tell.
            is_bound = request.surface != "sse" and not self._gateway.switch.accounts.is_open
            holder = self._claims.of_another(label, identity.who) if is_bound else None
            if holder is not None:
                raise self._in_use(holder)
        self._gateway.switch.admit_request(identity)
        request = replace(request, client_id=label or self._new_label(identity, request.surface), agent=_printable(request.agent))
        return self._gateway.switch.open(connection, request, is_claimed=False, now=self._gateway.loop.time())

    def _new_label(self, identity: Identity, surface: str) -> str:
        """An id that the token gives, unless that stands for the node or for a client of another identity."""
        label = _new_client_id(identity, surface)
        is_taken = label in _RESERVED or self._claims.of_another(label, identity.who) is not None
        return _new_client_id(ANYBODY, surface) if is_taken else label

    def session_ended(self, session: Session) -> None:
        """A session that had claimed its id has ended."""
        session.answered()  # nobody has to wait for its client any more
        self._sessions.pop(session.name, None)
        key, effects = self._claims.closed(session.client_id, session.name, _end_reason(session.ended_by))
        if key is not None:
            self._gateway.put(SESSIONS, key, None)
        self._carry_out(effects)

    def report_used(self) -> None:
        """Tell the config actor which tokens were used since the last time."""
        if used := self._gateway.switch.accounts.take_used():
            self._gateway.send_role(roles.CONFIG, auth.Used(used))

    # --- inside

    def _carry_out(self, effects: Iterable[id_claims.Effect]) -> None:
        for effect in effects:
            match effect:
                case AskRouter(message=message):
                    self._gateway.send_role(roles.ROUTER, message)
                case Admitted(request=request):
                    decision = self._decisions.get(request)
                    if decision is not None and not decision.done():
                        decision.set_result(None)
                case Rejected(request=request, code=code, holder=holder):
                    decision = self._decisions.get(request)
                    if decision is not None and not decision.done():
                        if holder is not None:
                            decision.set_result(holder)
                        else:
                            decision.set_exception(_rejection(code))
                case Close(client_id=client_id, session=name, reason=reason):
                    session = self._sessions.get(name)
                    if session is not None:
                        self._gateway.switch.close(session, _close_error(client_id, reason), self._gateway.loop.time())
                case _:
                    assert_never(effect)


def _new_client_id(identity: Identity, prefix: str) -> str:
    return identity.new_client_id(prefix, secrets.token_hex(RANDOM_CHARACTERS // 2))


def _printable(agent: str) -> str:
    """The client's name of its program, without characters that would disturb a terminal."""
    return "".join(character for character in agent[:128] if character.isprintable())


def _rejection(code: str) -> MajulaError:
    if code == Overloaded.code:
        return Overloaded("too many clients are connecting at the moment", retry_after_s=1.0)
    return from_code(code, "the client id was refused")


def _close_error(client_id: str, reason: str) -> MajulaError:
    """The error for a session that the router has closed."""
    if reason == "disconnected":
        return ConnectionLost("an operator has ended this session; it may connect again", reason=reason)
    return Conflict(f"the client id {client_id!r} has gone to another session", reason=reason)


def _end_reason(error: MajulaError | None) -> str:
    """The reason of a session's end, in one word; empty: the client ended it, or the connection was lost."""
    return "" if error is None else str(error.detail.get("reason") or error.code)
