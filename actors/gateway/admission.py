"""The part of the gateway actor that decides which clients get a session, and under which client id.

A client id is unique on its node, so `admit` asks the router for it. If another session holds the id, that session's client is
pinged, and it loses the id unless it answers. If the token is for a single use, the config actor then spends it. `attach` opens a
session that claims no id, and so waits for no other actor.

The rules are in `majula.routing.id_claims` and `majula.gateway.accounts`.
"""

from __future__ import annotations

import asyncio
import hashlib
import secrets
import time
from collections.abc import Iterable, Mapping
from contextlib import nullcontext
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
from majula.wire.headers import check_name

if TYPE_CHECKING:
    from majula.actors.gateway.actor import GatewayActor

# Seconds for spending a single-use token. It is written to disk in some 10 ms, and a restarted config actor is back within two
# seconds.
_SPEND_TIMEOUT_S = 5.0
# Seconds for a client to answer when another one wants its id. A live program answers in milliseconds; 3 s is for one whose event
# loop is blocked for a moment, and for a lost packet.
_PING_TIMEOUT_S = 3.0
# Client ids that stand for the node itself.
_RESERVED_IDS = frozenset((PROVIDER, RAFT))
# All claims under way may be decided in one turn of the loop, which then opens their sessions.
_MAX_OPEN_CLAIMS = 128


AdmissionMessage = routing.Granted | routing.Refused | routing.CloseSession | routing.CheckSession
"""The messages to the gateway actor that `SessionAdmission.receive` handles."""


class SessionAdmission:
    """Admits the sessions of one gateway."""

    def __init__(self, gateway: GatewayActor) -> None:
        self._gateway = gateway
        self._switch = gateway.switch
        self._claims = IdClaims(gateway.role)

        # The claims that wait for a decision, by their number. The result is the session that holds the id, or None if the
        # claim is granted.
        self._decisions: dict[int, asyncio.Future[SessionRecord | None]] = {}
        self._claim_window = asyncio.Semaphore(_MAX_OPEN_CLAIMS)

        # The open sessions that own their id, and the running pings of their clients. The key is the session's name.
        self._sessions: dict[str, Session] = {}
        self._pings: dict[str, asyncio.Task[bool]] = {}
        self._last_session_number = 0

    # --- events from other actors

    def role_changed(self, role: Role, *, is_running: bool) -> None:
        """Handle the start or the end of an actor."""
        if role == roles.ROUTER:
            # The start of a router also means that its predecessor has ended.
            self._carry_out(self._claims.router_changed(is_here=False))
            if is_running:
                self._carry_out(self._claims.router_changed(is_here=True))
        elif role.startswith(roles.GATEWAYS) and not is_running:
            self._claims.gateway_gone(role)

    def receive(self, message: AdmissionMessage, sender: Address) -> None:
        """Handle an answer of the router, its order to close a session, or another gateway's question."""
        if isinstance(message, routing.CheckSession):
            self._gateway.spawn(self._answer_check(message, sender), name="gateway.check")
        else:
            self._carry_out(self._claims.receive(message))

    def apply_clients(self, entries: Mapping[str, bytes], removed: Iterable[str]) -> None:
        """Apply a change of the table `clients`."""
        self._claims.apply(entries, removed)

    def next_deadline(self) -> float:
        """Return when `on_timer` must be called next, or `inf` if nothing is due."""
        return self._claims.next_deadline()

    def on_timer(self, now: float) -> None:
        """Handle the claims that the router has not answered in time."""
        self._carry_out(self._claims.timer(now))

    # --- clients

    def gateway_of(self, client_id: str) -> Role | None:
        """Return the gateway of this client, or None if no client has the id."""
        record = self._claims.where(client_id)
        if record is None:
            return None
        return record.gateway

    def clients(self) -> Iterable[str]:
        """Return the ids of all clients of the node."""
        return (session.client_id for session in self._claims.sessions())

    # --- sessions that own their client id

    async def admit(self, connection: Connection, request: ConnectRequest) -> Session:
        """Open a session that owns its client id; see `GatewayContext.admit`."""
        client_id = request.client_id
        if not client_id:
            client_id = _new_client_id(request.identity, "client")
        client_id = check_name(client_id, what="client")
        if client_id in _RESERVED_IDS:
            raise _reserved_error(client_id)
        request.identity.check_client(client_id)
        if request.reserve != "role":
            await self._gateway.captures.have_begun.wait()
        if self._switch.is_draining:
            raise Draining("this gateway is stopping; connect again")
        self._switch.load.check(request.reserve)

        request = replace(request, client_id=client_id, secret=_session_secret(request), agent=_printable(request.agent))
        # The owner's commands and the node's roles do not wait behind a crowd.
        async with nullcontext() if request.reserve in ("command", "role") else self._claim_window:
            claimant = self._new_record(request)
            outcome = await self._claim(connection, request, claimant)
        # This is a loop because another client that waited for the id may have got it, and have left since.
        while isinstance(outcome, SessionRecord):
            holder = outcome
            if await self._is_alive(holder):
                raise self._in_use_error(holder)
            outcome = await self._claim(connection, request, replace(claimant, over=holder.session))
        self._gateway.session_holdings.tell_if_back(outcome, self._gateway.loop.time())
        return outcome

    def session_ended(self, session: Session) -> None:
        """Release the client id of a session that has ended."""
        session.answered()  # A running ping need not wait for this client.
        self._sessions.pop(session.name, None)
        key, effects = self._claims.closed(session.client_id, session.name, _end_reason(session.ended_by))
        if key is not None:
            self._gateway.tables.put(SESSIONS, key, None)
        self._carry_out(effects)

    def _new_record(self, request: ConnectRequest) -> SessionRecord:
        """Name a new session, and describe it for the router."""
        gateway = self._gateway
        identity = request.identity
        self._last_session_number += 1
        return SessionRecord(
            client_id=request.client_id,
            session=f"{gateway.settings.port}.{gateway.incarnation}.{self._last_session_number}",
            secret_hash=self._hash_secret(request.secret, identity),
            gateway=gateway.role,
            claimed_at=gateway.loop.time(),
            surface=request.surface,
            agent=request.agent,
            who=identity.who,
            address=identity.address,
            owns=identity.client_id() == request.client_id,
        )

    def _hash_secret(self, secret: str, identity: Identity) -> bytes:
        """Return the hash by which a returning client proves that a session is its own.

        The token or user is part of the proof, so the secret does not let another identity take over the session.
        """
        proof = secret
        if not self._switch.accounts.is_open:
            proof = f"{secret}\0{identity.who}"
        if not proof:
            return b""
        return hashlib.sha256(proof.encode()).digest()

    async def _claim(self, connection: Connection, request: ConnectRequest, claimant: SessionRecord) -> Session | SessionRecord:
        """Claim a client id. Return the new session if the id is granted, and otherwise the record of its holder."""
        number, effects = self._claims.claim(claimant, claimant.claimed_at)
        decision: asyncio.Future[SessionRecord | None] = self._gateway.loop.create_future()
        self._decisions[number] = decision
        self._carry_out(effects)
        self._gateway.arm_at(self._claims.next_deadline())
        try:
            holder = await decision
            if holder is not None:
                return holder
            await self._spend_token(request.identity, claimant)
            return self._open_session(connection, request, claimant)
        except BaseException:
            # The client was refused or has gone, so the router must not keep the id for it.
            has_result = decision.done() and not decision.cancelled() and decision.exception() is None
            if has_result:
                self._gateway.send_role(roles.ROUTER, routing.Release(claimant.client_id, claimant.session))
            self._carry_out(self._claims.abandon(number))
            raise
        finally:
            self._decisions.pop(number, None)

    async def _spend_token(self, identity: Identity, claimant: SessionRecord) -> None:
        """If the token is for a single use, have the config actor spend it on this session."""
        token = identity.token
        if token is None or not token.single_use:
            return
        owner = claimant.session
        if claimant.secret_hash:
            # The secret outlasts the session, so its client can reconnect with the same token.
            owner = claimant.secret_hash.hex()
        if token.used_by == owner:
            return
        request = partial(auth.Spend, token=token.id, claimant=owner, client_id=claimant.client_id)
        try:
            reply = await self._gateway.ask(roles.CONFIG, request, auth.Spent, _SPEND_TIMEOUT_S, across_restarts=True)
        except DeadlineExceeded:
            raise Unavailable("a single-use token cannot be checked at the moment", retry_after_s=1.0) from None
        if reply.code == Unauthorized.code:
            raise refusal()
        if reply.code:
            raise from_code(reply.code, reply.message)

    def _open_session(self, connection: Connection, request: ConnectRequest, claimant: SessionRecord) -> Session:
        """Open the session of a granted claim. It replaces an older session of this gateway with the same id."""
        now = self._gateway.loop.time()
        self._switch.accounts.note_use(request.identity)
        old_session = self._switch.session_of(claimant.client_id)
        if old_session is not None:
            self._switch.close(old_session, Conflict("the client has connected again", reason="taken_over"), now)
            self._gateway.wake()
        session = self._switch.open(connection, request, is_claimed=True, name=claimant.session, now=now)
        self._sessions[claimant.session] = session
        self._publish_record(claimant)
        return session

    def _publish_record(self, record: SessionRecord) -> None:
        key, value = self._claims.opened(record)
        self._gateway.tables.put(SESSIONS, key, value)

    # --- conflicts over a client id

    async def _is_alive(self, holder: SessionRecord) -> bool:
        """Return whether the client that holds an id gives a sign of life. If it does not, its session ends."""
        if holder.gateway == self._gateway.role:
            return await self._is_alive_here(holder.client_id, holder.session)
        request = partial(routing.CheckSession, client_id=holder.client_id, session=holder.session)
        try:
            reply = await self._gateway.ask(holder.gateway, request, routing.SessionChecked, _PING_TIMEOUT_S + 1.0)
        except NotNow:
            # That gateway hangs or restarts, which says nothing about its clients.
            return True
        return reply.is_alive

    async def _answer_check(self, request: routing.CheckSession, sender: Address) -> None:
        is_alive = await self._is_alive_here(request.client_id, request.session)
        self._gateway.send(sender, routing.SessionChecked(request.number, is_alive))

    async def _is_alive_here(self, client_id: str, session_name: str) -> bool:
        """Return whether a client of this gateway gives a sign of life. Concurrent callers share one ping.

        The ping goes on if the caller is cancelled, so a client that gives up early finds the id free the next time.
        """
        ping = self._pings.get(session_name)
        if ping is None:
            ping = self._gateway.spawn(self._ping(client_id, session_name), name="gateway.ping")
            self._pings[session_name] = ping
            ping.add_done_callback(lambda _: self._pings.pop(session_name))
        is_alive: bool = await asyncio.shield(ping)
        return is_alive

    async def _ping(self, client_id: str, session_name: str) -> bool:
        """Ping a client, and close its session if it stays silent. Return whether the session keeps its id."""
        session = self._sessions.get(session_name)
        if session is None:
            # If the session has the id but is not open, its client is still connecting.
            holder = self._claims.where(client_id)
            return holder is not None and holder.session == session_name
        connection = session.askable
        if connection is None:
            return True

        loop = self._gateway.loop
        answer: asyncio.Future[None] = loop.create_future()

        def on_answer() -> None:
            if not answer.done():
                answer.set_result(None)

        session.on_answer = on_answer
        pinged_at = loop.time()
        unsent_bytes = connection.unsent_bytes
        connection.ping()
        # The wait has two halves. If this process itself was stopped, its timers run before it reads the answer.
        for _ in range(2):
            await asyncio.wait((answer,), timeout=_PING_TIMEOUT_S / 2)

        # A client on a slow path may be in the middle of a long message, so progress in either direction counts as an answer.
        is_silent = not answer.done() and connection.heard_at <= pinged_at and connection.unsent_bytes >= unsent_bytes
        if is_silent:
            reason = f"the client did not answer for {_PING_TIMEOUT_S:g} s, and another one wants its id"
            self._switch.close(session, ConnectionLost(reason), loop.time())
            self._gateway.wake()
        return session.is_open

    def _in_use_error(self, holder: SessionRecord) -> Conflict:
        """Return the error for an id that another client holds. It says from where and since when that client is connected."""
        client_id = holder.client_id
        if not holder.surface:
            # The holder is still connecting, and only its gateway knows more.
            return Conflict(f"the client id {client_id!r} is in use by another client", client_id=client_id)
        connected_s = self._gateway.loop.time() - holder.claimed_at
        since = rfc3339(time.time() - connected_s)
        address = holder.address or "this machine"
        return Conflict(
            f"the client id {client_id!r} is in use by another client, connected from {address} since {since}",
            client_id=client_id,
            address=address,
            since=since,
        )

    # --- token renewal

    def renew(self, session: Session, identity: Identity, now: float) -> None:
        """Begin to give an open session another token; see `Renewals.begin`."""
        self._gateway.spawn(self._renew(session, identity), name="gateway.renew")

    async def _renew(self, session: Session, identity: Identity) -> None:
        gateway = self._gateway
        try:
            old_record = self._require_record(session)
            new_record = replace(
                old_record,
                who=identity.who,
                owns=identity.client_id() == session.client_id,
                secret_hash=self._hash_secret(session.secret, identity),
            )
            await self._spend_token(identity, new_record)
            self._require_record(session)  # The session may have ended during the wait.
            self._switch.renewals.finish(session, identity, gateway.loop.time())
        except MajulaError as error:
            self._switch.renewals.refuse(session, error, gateway.loop.time())
            return
        finally:
            gateway.wake()
        self._switch.accounts.note_use(identity)
        if new_record != old_record:
            self._publish_record(new_record)
        self._announce_renewal(session, identity)

    def _require_record(self, session: Session) -> SessionRecord:
        """Return the record of a session. Raise ConnectionLost if the session has lost its client id."""
        record = self._claims.where(session.client_id)
        if record is None or record.session != session.name:
            raise ConnectionLost("the session has ended")
        return record

    def _announce_renewal(self, session: Session, identity: Identity) -> None:
        """Tell the actors that watch a session about its new token."""
        # A signed token allows nothing at those actors, and may have more scopes than they would parse.
        scopes: tuple[str, ...] = ()
        if identity.token is not None and identity.issuer is None:
            scopes = identity.token.scopes
        # The news follows the requests that were made with the old token. It cannot wait for the next flush: an event stream
        # may write the answer before that, and the flush would then carry the client's next request too.
        self._gateway.send_requests()
        for role in session.watched_by:
            self._gateway.send_role(role, SessionRenewed(session.name, identity.who, scopes))

    # --- sessions whose client id is only a label

    def attach(self, connection: Connection, request: ConnectRequest) -> Session:
        """Open a session that claims no client id; see `GatewayContext.attach`."""
        # This runs for each plain HTTP request, so the checks of the label are inlined.
        identity = request.identity
        label = request.client_id
        if label:
            identity.check_client(check_name(label, what="client"))
            if label in _RESERVED_IDS:
                raise _reserved_error(label)
            # Other clients see the label as the sender's id, so it must not be the id of another identity. An event stream
            # is exempt because it sends nothing, and a gateway without authentication cannot tell identities apart.
            if request.surface != "sse" and not self._switch.accounts.is_open:
                holder = self._claims.of_another(label, identity.who)
                if holder is not None:
                    raise self._in_use_error(holder)
        self._switch.admit_request(identity, request.reserve)
        if not label:
            label = self._new_label(identity, request.surface)
        request = replace(request, client_id=label, agent=_printable(request.agent))
        return self._switch.open(connection, request, is_claimed=False, now=self._gateway.loop.time())

    def _new_label(self, identity: Identity, surface: str) -> str:
        """Return an id that the token gives, or a random one if that id stands for the node or for another identity's client."""
        label = _new_client_id(identity, surface)
        is_taken = label in _RESERVED_IDS or self._claims.of_another(label, identity.who) is not None
        if is_taken:
            return _new_client_id(ANYBODY, surface)
        return label

    # --- effects of `IdClaims`

    def _carry_out(self, effects: Iterable[id_claims.Effect]) -> None:
        for effect in effects:
            match effect:
                case AskRouter(message=message):
                    self._gateway.send_role(roles.ROUTER, message)
                case Admitted() | Rejected():
                    self._resolve_claim(effect)
                case Close(client_id=client_id, session=session_name, reason=reason):
                    session = self._sessions.get(session_name)
                    if session is not None:
                        self._switch.close(session, _close_error(client_id, reason), self._gateway.loop.time())
                case _:
                    assert_never(effect)

    def _resolve_claim(self, outcome: Admitted | Rejected) -> None:
        """Wake the call of `_claim` that waits for this outcome, unless it was cancelled."""
        decision = self._decisions.get(outcome.request)
        if decision is None or decision.done():
            return
        if isinstance(outcome, Admitted):
            decision.set_result(None)
        elif outcome.holder is not None:
            decision.set_result(outcome.holder)
        else:
            decision.set_exception(_rejection_error(outcome.code))


def _session_secret(request: ConnectRequest) -> str:
    """Return the secret with which the client can take its id back when it reconnects."""
    if request.surface == "seed":  # Clients of the Go API have no secret.
        return ""
    if request.secret:
        return request.secret
    return secrets.token_urlsafe(18)


def _new_client_id(identity: Identity, prefix: str) -> str:
    return identity.new_client_id(prefix, secrets.token_hex(RANDOM_CHARACTERS // 2))


def _printable(agent: str) -> str:
    """Return the name of the client's program, without characters that would disturb a terminal."""
    return "".join(character for character in agent[:128] if character.isprintable())


def _reserved_error(client_id: str) -> InvalidRequest:
    return InvalidRequest(f"the client id {client_id!r} stands for the node itself")


def _rejection_error(code: str) -> MajulaError:
    if code == Overloaded.code:
        return Overloaded("too many clients are connecting at the moment", retry_after_s=1.0)
    return from_code(code, "the client id was refused")


def _close_error(client_id: str, reason: str) -> MajulaError:
    """Return the error for a session that the router has closed."""
    if reason == "disconnected":
        return ConnectionLost("an operator has ended this session; it may connect again", reason=reason)
    return Conflict(f"the client id {client_id!r} has gone to another session", reason=reason)


def _end_reason(error: MajulaError | None) -> str:
    """Return in one word why a session has ended. It is empty if the client ended it or the connection was lost."""
    if error is None:
        return ""
    return str(error.detail.get("reason") or error.code)
