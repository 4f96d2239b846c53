"""The state machine of a client's session: greeting, restoring, heartbeats, reconnecting. Pure.

    IDLE -> DIALLING -> GREETING -> RESTORING -> OPEN -> LEAVING
                ^                                  |        |
                └──── WAITING <────── lost ────────┴────────┘        any -> CLOSED

GREETING waits for WELCOME, RESTORING for the acknowledgement of every subscription and function that the program wants. Only then
is the session OPEN and `connected` announced. LEAVING follows a gateway's request to reconnect: open calls end first.
A session that leaves a silent gateway (`silence`) has its next connection already, and goes from OPEN to GREETING.

`handle(event, now)` returns effects, to be carried out in their order. It never raises for a frame of the gateway: an invalid one
becomes a `Disconnect`. A *ticket* is any hashable object that identifies a waiting caller; it gets exactly one `Settle`.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum
from math import inf
from random import Random
from typing import Any, assert_never

import msgspec

from majula.api.sdk.events import (
    AddDesired,
    Announce,
    CallExpired,
    Close,
    DesiredKey,
    Dial,
    Disconnect,
    Drain,
    Drained,
    Effect,
    Event,
    Failed,
    Forbidden,
    Forget,
    LoginEnded,
    Lost,
    Opened,
    Probed,
    Received,
    Refused,
    RemoveDesired,
    Resume,
    Send,
    SendRequest,
    SessionEnded,
    Settle,
    Start,
    Ticket,
    TimerFired,
    TokenFetched,
    UseSpare,
    Withdrawn,
    Woke,
)
from majula.api.sdk.interests import HeldBySubscription
from majula.api.sdk.silence import LONG_POLL_S, Silence
from majula.api.sdk.state import State
from majula.api.sdk.tokens import FETCH_S, LoggedOut
from majula.api.sdk.transport import Unreachable
from majula.api.sdk.trust import Secret
from majula.errors import (
    CallerError,
    Conflict,
    ConnectionLost,
    DeadlineExceeded,
    LimitReached,
    MajulaError,
    NotNow,
    Overloaded,
    ProtocolError,
    Unauthorized,
    from_code,
)
from majula.wire import headers
from majula.wire.headers import PROTOCOL_VERSION, Header, Register, Subscribe

GREETING_S = 10.0
"""Limit for one attempt. A healthy gateway answers in milliseconds."""

RESTORING_S = 30.0
"""Limit for up to `MAX_DESIRED` acknowledgements."""

LEAVING_S = 60.0
"""The time limit for leaving a gateway. One that asks its clients to reconnect closes their connections long before."""

PING_S = 20.0
PING_LIMIT = 2
WAKE_S = 3.0
"""How long the gateway has to answer one ping after a sleep of the machine."""

RETRY_FIRST_S = 0.05
RETRY_LIMIT_S = 5.0

REBOOT_S = 120.0
REBOOT_LIMIT_S = 1.0
"""The longest pause between attempts for `REBOOT_S` after a steady session, while the node is expected back."""

STEADY_S = 1.0
"""A session that lasted this long resets the pauses between attempts. Without a minimum, a gateway that accepts and closes at
once would be dialled forty times a second."""

RENEWAL_S = 10.0
"""A client whose token from a file or function is no longer accepted tries again for this long: the next may be on its way."""

SWEEP_S = 0.05
"""Shortest time between two searches for expired requests."""

MAX_REQUESTS = 4_096
MAX_DESIRED = 11_000


class Phase(Enum):
    IDLE = "idle"
    DIALLING = "dialling"
    GREETING = "greeting"
    RESTORING = "restoring"
    OPEN = "open"
    LEAVING = "leaving"
    WAITING = "waiting"
    CLOSED = "closed"


class _Desired:
    """A subscription or function that the program wants. `sent`: to the gateway of this session; `request`: number of the request
    without an answer, or 0; `held`: it was active once; `tickets`: waiting callers with their deadlines."""

    __slots__ = ("held", "request", "sent", "template", "tickets")

    def __init__(self, template: Subscribe | Register) -> None:
        self.template = template
        self.sent = False
        self.request = 0
        self.held = False
        self.tickets: dict[Ticket, float] = {}


def desired_key(template: Subscribe | Register) -> DesiredKey:
    """Subscriptions and functions with one key are one to the gateway."""
    match template:
        case Subscribe():
            return ("topic", template.topic, template.pattern, template.queue)
        case Register():
            return ("function", template.function)


class SessionCore:
    """One client's session.

    Args:
        client_id: the requested id; empty: the gateway makes one, which later sessions keep.
        token: bearer token, empty: none.
        agent: name and version of this client.
        random: the source for the jitter of reconnection and numbering.
        held_topics: returns the topics of the retained values that the subscriptions hold.
        may_fail_over: whether a new connection might work while the present one is silent.
    """

    def __init__(
        self,
        *,
        client_id: str,
        token: Secret,
        agent: str,
        random: Random,
        heartbeat: bool = True,
        held_topics: Callable[[], HeldBySubscription] = dict,
        may_fail_over: bool = False,
    ) -> None:
        self.phase = Phase.IDLE
        self.welcome: headers.Welcome | None = None
        self._client_id = client_id
        self._token = token
        self._agent = agent
        self.is_asked_to_stay = False
        """`stay` of the last RECONNECT."""
        self._secret = ""
        self._random = random
        self._heartbeat = heartbeat
        self._held_topics = held_topics
        self._may_fail_over = may_fail_over
        self._silence: Silence | None = None
        self._attempt = 0
        self._was_open = False
        self._refused_at = inf  # when the token was first refused since the last session
        self._desired: dict[DesiredKey, _Desired] = {}
        self._desired_requests: dict[int, DesiredKey] = {}
        self._requests: dict[int, tuple[Ticket, float]] = {}
        self._pings: dict[int, tuple[Ticket, float]] = {}
        self._long_polls: set[int] = set()  # a part of `_requests`
        self._last_request = 0
        self._phase_until = inf  # when the present phase has taken too long, or WAITING ends
        self._heard_at = 0.0
        self._pinged = 0  # pings without an answer since `_heard_at`
        self._expected_until = -inf
        self._opened_at = inf
        self._sweep_at = inf
        self._reconnect_after_s = 0.0
        self.close_reason = ""
        """Why the session is closed. It is empty if the program has asked for that."""
        self._last_error: MajulaError | None = None

    def heard(self, now: float) -> None:
        """Bytes came in. A method, because an event for each chunk would cost too much."""
        self._heard_at = now
        self._pinged = 0
        self._silence = None

    def next_deadline(self) -> float:
        """When `TimerFired` is due; infinity: never."""
        ping_at = inf
        if self._heartbeat and self.phase in (Phase.OPEN, Phase.LEAVING):
            ping_at = self._ping_at()
        return min(self._phase_until, ping_at, self._sweep_at, self._silence_due_at())

    @property
    def desired(self) -> int:
        """Number of subscriptions and functions that the program wants."""
        return len(self._desired)

    @property
    def requests(self) -> int:
        """Number of requests without an answer."""
        return len(self._requests) + len(self._pings)

    def handle(self, event: Event, now: float) -> list[Effect]:
        match event:
            case SendRequest():
                return self._send_request(event, now)
            case Received():
                return self._received(event.header, event.body, now)
            case Start():
                return self._dial(now) if self.phase is Phase.IDLE else []
            case TokenFetched():
                if self.phase is Phase.DIALLING:
                    self._phase_until = now + GREETING_S
                return []
            case Opened():
                return self._greet(now) if self.phase is Phase.DIALLING else []
            case Lost():
                error = event.error if self.phase is Phase.DIALLING else None
                if isinstance(error, CallerError | Unreachable) and not self._waits_for_token(error, now):
                    return self._give_up(error)
                return self._lost(self._with_last_error(event.reason), now)
            case AddDesired():
                return self._add_desired(event, now)
            case RemoveDesired():
                return self._remove_desired(event, now)
            case Forbidden():
                return self._withdraw(event.key, event.error)
            case LoginEnded():
                # Open calls may have run, so they must not fail as if they were refused.
                loss = ConnectionLost(f"the client is closed: {event.error}", cause=event.error.code)
                return [*self._close(event.error, for_waiters=loss), Failed(event.error)]
            case Forget():
                self._forget(event.ticket)
                return []
            case Drained():
                return [Disconnect(), *self._lost("the gateway asked to reconnect", now)] if self.phase is Phase.LEAVING else []
            case Woke():
                return self._ping_after_sleep(now)
            case CallExpired():
                self._begin_silence(now)
                return []
            case Probed():
                return self._probed(event, now)
            case TimerFired():
                return self._timer(now)
            case Close():
                return self._close(ConnectionLost("the client is closed"), is_requested=True)
            case _:
                assert_never(event)

    # --- connecting

    def _dial(self, now: float) -> list[Effect]:
        self.phase = Phase.DIALLING
        self._phase_until = now + GREETING_S + (FETCH_S if self._token.is_renewable else 0.0)
        self._last_error = None
        return [Announce(State("connecting")), Dial(self._attempt)]

    def _greet(self, now: float) -> list[Effect]:
        self.phase = Phase.GREETING
        self._phase_until = now + GREETING_S
        return [Send(headers.Hello(PROTOCOL_VERSION, self._client_id, self._secret, self._token.reveal(), self._agent))]

    def _welcomed(self, welcome: headers.Welcome, now: float) -> list[Effect]:
        self.welcome = welcome
        self._token.note_accepted(self._token.reveal())
        self._refused_at = inf
        self._client_id = welcome.client_id
        self._secret = welcome.secret
        self.phase = Phase.RESTORING
        self._phase_until = now + RESTORING_S
        held_topics = self._held_topics()
        effects: list[Effect] = []
        for key, desired in self._desired.items():
            header = self._request_desired(key, desired)
            if isinstance(header, Subscribe) and header.retained:
                topics = held_topics.get((header.topic, header.pattern, header.queue), ())
                if desired.held or topics:  # with `sync`, values come before the acknowledgement
                    header = msgspec.structs.replace(header, removals=True, held=headers.held_within_bounds(topics))
            effects.append(Send(header))
        return effects or self._restored(now)

    def _request_desired(self, key: DesiredKey, desired: _Desired) -> Subscribe | Register:
        desired.sent = True
        desired.request = self._next_request()
        self._desired_requests[desired.request] = key
        # `sync` matters to a waiting caller only. After a reconnection, being active at this gateway is enough.
        sync = desired.template.sync and bool(desired.tickets)
        return msgspec.structs.replace(desired.template, request=desired.request, sync=sync)

    def _restored(self, now: float) -> list[Effect]:
        assert self.welcome is not None
        self.phase = Phase.OPEN
        self._phase_until = inf
        self._was_open = True
        self._opened_at = now
        self.heard(now)
        return [Resume(self.welcome), Announce(State("connected"))]

    # --- losing the connection, closing

    def _with_last_error(self, reason: str) -> str:
        return f"{reason} ({self._last_error})" if self._last_error else reason

    def _lost(self, reason: str, now: float) -> list[Effect]:
        if self.phase in (Phase.IDLE, Phase.WAITING, Phase.CLOSED):
            return []
        if now - self._opened_at >= STEADY_S:
            self._attempt = 0
            self._expected_until = now + REBOOT_S
        self._opened_at = inf
        limit_s = REBOOT_LIMIT_S if now < self._expected_until else RETRY_LIMIT_S
        delay_s = min(limit_s, RETRY_FIRST_S * 2.0 ** min(self._attempt, 16)) * self._random.uniform(0.5, 1.0)
        delay_s += self._reconnect_after_s * self._random.uniform(1.0, 1.5)
        self._reconnect_after_s = 0.0
        self._attempt += 1
        effects = self._end_session(ConnectionLost(f"the connection to the node broke: {reason}"))
        self.phase = Phase.WAITING
        self._phase_until = now + delay_s
        return [*effects, Announce(State("disconnected", reason=reason, retry_in_s=delay_s))]

    def _end_session(self, error: MajulaError) -> list[Effect]:
        effects: list[Effect] = [SessionEnded(error)]
        waiting = [*self._requests.values(), *self._pings.values()]
        effects += [Settle(ticket, error=error) for ticket, _ in waiting]
        self._silence = None
        self._long_polls.clear()
        self._requests.clear()
        self._pings.clear()
        self._desired_requests.clear()
        for desired in self._desired.values():
            desired.sent = False
            desired.request = 0
        return effects

    def _close(self, error: MajulaError, *, for_waiters: MajulaError | None = None, is_requested: bool = False) -> list[Effect]:
        if self.phase is Phase.CLOSED:
            return []
        effects: list[Effect] = [Send(headers.Bye())] if self.phase in (Phase.RESTORING, Phase.OPEN, Phase.LEAVING) else []
        effects.append(Disconnect())
        effects += self._end_session(for_waiters or error)
        for desired in self._desired.values():
            effects += [Settle(ticket, error=error) for ticket in desired.tickets]
        self._desired.clear()
        self.phase = Phase.CLOSED
        if not is_requested:
            self.close_reason = str(error)
        self._phase_until = self._sweep_at = inf
        return [*effects, Announce(State("closed", reason=str(error), code=error.code))]

    def _give_up(self, error: MajulaError) -> list[Effect]:
        """The gateway refused this client, and would refuse it again."""
        error = self._token.end_of_login(error) or error
        return [*self._close(error), Failed(error)]

    def _waits_for_token(self, error: MajulaError, now: float) -> bool:
        """Note a refusal. True: it concerns a token that may still be replaced, so the client tries again."""
        if isinstance(error, LoggedOut):
            return False
        is_about_token = isinstance(error, Unauthorized) or error.detail.get("limit") == "wrong_tokens"
        if not (is_about_token and self._was_open and self._token.is_renewable):
            return False
        if self._token.forget_fallback():
            self._refused_at = inf
            return True
        self._refused_at = min(self._refused_at, now)
        return now < self._refused_at + RENEWAL_S

    # --- frames of the gateway

    def _received(self, header: Header, body: bytes, now: float) -> list[Effect]:
        if self.phase in (Phase.IDLE, Phase.DIALLING, Phase.WAITING, Phase.CLOSED):
            return []  # a late frame of a connection that has ended
        match header:
            case headers.Welcome():
                if self.phase is not Phase.GREETING:
                    return self._violated("a second WELCOME", now)
                if header.version != PROTOCOL_VERSION:
                    error = ProtocolError(f"the gateway speaks protocol version {header.version}, this client {PROTOCOL_VERSION}")
                    return self._give_up(error)
                return self._welcomed(header, now)
            case headers.Error():
                return self._refused(header, now)
            case headers.Ack():
                if header.request in self._desired_requests:
                    return self._desired_acknowledged(header.request, header.guarantee, now)
                ticket = self._take_ticket(header.request)
                return [] if ticket is None else [Settle(ticket, guarantee=header.guarantee)]
            case headers.Reply():
                return [*self.replied(header, body)]
            case headers.Ping():
                return [Send(headers.Pong(header.number))]
            case headers.Pong():
                entry = self._pings.pop(header.number, None)
                return [] if entry is None else [Settle(entry[0])]
            case headers.Reconnect():
                self._reconnect_after_s = min(max(header.after_ms, 0) / 1000.0, RETRY_LIMIT_S * 12)
                if self.phase is Phase.OPEN:
                    self.phase = Phase.LEAVING
                    self.is_asked_to_stay = header.stay
                    self._phase_until = now + LEAVING_S
                    return [Drain()]
                return []
            case _:
                return self._violated(f"a {type(header).__name__.upper()} that only a client may send", now)

    def replied(self, header: headers.Reply, body: bytes) -> list[Settle]:
        """Handle a REPLY. It changes no deadline, and after the end of its connection nobody waits for it."""
        ticket = self._take_ticket(header.request)
        return [] if ticket is None else [Settle(ticket, encoding=header.encoding, body=body)]

    def _violated(self, what: str, now: float) -> list[Effect]:
        return [Disconnect(), *self._lost(f"the gateway sent {what}", now)]

    def _refused(self, header: headers.Error, now: float) -> list[Effect]:
        error = from_code(header.code, header.message, header.detail)
        if self.phase is Phase.GREETING:
            is_occupied = isinstance(error, Conflict) or error.detail.get("limit") == "user_connections"
            fatal = isinstance(error, CallerError | ProtocolError) and not (self._was_open and is_occupied)
            if fatal and not self._waits_for_token(error, now):
                return self._give_up(error)
            return [Disconnect(), *self._lost(str(error), now)]
        if header.request in self._desired_requests:
            return self._desired_refused(header.request, error, now)
        ticket = self._take_ticket(header.request)
        if ticket is not None:
            return [Settle(ticket, error=error)]
        if header.request and isinstance(error, DeadlineExceeded):
            return []  # The request has expired here a moment earlier, and its caller has that error.
        self._last_error = error
        # Two refusals are not worth a log line. CLOSE: the next state reports it. RECEIPT: a client repeats its receipts after
        # each reconnection, and a new gateway refuses them where the client may not send; the sender then repeats its messages.
        return [] if header.method in ("CLOSE", "RECEIPT") else [Refused(error, header.method)]

    def _desired_acknowledged(self, request: int, guarantee: str, now: float) -> list[Effect]:
        desired = self._desired.get(self._desired_requests.pop(request))
        effects: list[Effect] = []
        if desired is not None and desired.request == request:
            desired.request = 0
            desired.held = True
            effects += [Settle(ticket, guarantee=guarantee) for ticket in desired.tickets]
            desired.tickets.clear()
        if self.phase is Phase.RESTORING and not self._desired_requests:
            effects += self._restored(now)
        return effects

    def _desired_refused(self, request: int, error: MajulaError, now: float) -> list[Effect]:
        key = self._desired_requests.pop(request)
        desired = self._desired.get(key)
        effects: list[Effect] = []
        if desired is not None and desired.request == request:
            if self.phase is Phase.RESTORING and desired.held and isinstance(error, NotNow):
                return [Disconnect(), *self._lost(f"a subscription or function cannot be restored yet: {error}", now)]
            effects += [Settle(ticket, error=error) for ticket in desired.tickets]
            desired.tickets.clear()
            desired.request = 0
            # After a refused second request (for `sync` or retained values), the first one still applies.
            if not desired.held or self.phase is Phase.RESTORING:
                del self._desired[key]
                if desired.held:
                    effects.append(Withdrawn(key, error))
        if self.phase is Phase.RESTORING and not self._desired_requests:
            effects += self._restored(now)
        return effects

    def _withdraw(self, key: DesiredKey, error: MajulaError) -> list[Effect]:
        desired = self._desired.pop(key, None)
        if desired is None:
            return []
        return [*(Settle(ticket, error=error) for ticket in desired.tickets), Withdrawn(key, error)]

    def _take_ticket(self, request: int) -> Ticket | None:
        self._long_polls.discard(request)
        entry = self._requests.pop(request, None)
        return None if entry is None else entry[0]

    # --- subscriptions, functions and requests of the program

    def _add_desired(self, event: AddDesired, now: float) -> list[Effect]:
        if self.phase is Phase.CLOSED:
            return [Settle(event.ticket, error=ConnectionLost("the client is closed"))]
        key = desired_key(event.template)
        desired = self._desired.get(key)
        if desired is None:
            if len(self._desired) >= MAX_DESIRED:
                error = LimitReached(f"a client has at most {MAX_DESIRED} subscriptions and functions", limit="subscriptions")
                return [Settle(event.ticket, error=error)]
            desired = self._desired[key] = _Desired(event.template)
        elif event.again:
            desired.template = event.template
        elif desired.held and not desired.request:
            return [Settle(event.ticket, guarantee="gateway")]
        else:
            desired.tickets[event.ticket] = event.deadline
            self._watch(event.deadline)
            return []
        desired.tickets[event.ticket] = event.deadline
        self._watch(event.deadline)
        if self.phase in (Phase.OPEN, Phase.RESTORING, Phase.LEAVING):
            return [Send(self._request_desired(key, desired))]
        return []

    def _remove_desired(self, event: RemoveDesired, now: float) -> list[Effect]:
        desired = self._desired.pop(event.key, None)
        gone = ConnectionLost("withdrawn before it was active")
        effects: list[Effect] = [] if desired is None else [Settle(ticket, error=gone) for ticket in desired.tickets]
        if desired is None or not desired.sent:
            return effects if event.ticket is None else [*effects, Settle(event.ticket)]
        request = 0
        if event.ticket is not None:
            request = self._next_request()
            self._requests[request] = (event.ticket, event.deadline)
            self._watch(event.deadline)
        header: Header
        match desired.template:
            case Subscribe() as wanted:
                header = headers.Unsubscribe(request, wanted.topic, wanted.pattern, wanted.queue)
            case Register() as wanted:
                header = headers.Unregister(request, wanted.function)
        return [*effects, Send(header)]

    @property
    def open_requests(self) -> int:
        return len(self._requests)

    @property
    def can_request(self) -> bool:
        """Whether a request would be sent now."""
        return self.phase in (Phase.OPEN, Phase.LEAVING) and len(self._requests) + len(self._pings) < MAX_REQUESTS

    def _send_request(self, event: SendRequest, now: float) -> list[Effect]:
        if self.phase not in (Phase.OPEN, Phase.LEAVING):
            return [Settle(event.ticket, error=ConnectionLost("there is no connection to the node"))]
        if not self.can_request:
            return [Settle(event.ticket, error=Overloaded(f"{MAX_REQUESTS} requests wait for their answers"))]
        number = self._next_request()
        self._watch(event.deadline)
        if isinstance(event.template, headers.Ping):
            self._pings[number] = (event.ticket, event.deadline)
            return [Send(headers.Ping(number))]
        self._requests[number] = (event.ticket, event.deadline)
        if event.is_long_poll:
            self._long_polls.add(number)
        header: Any = msgspec.structs.replace(event.template, request=number)
        return [Send(header, event.body)]

    def _forget(self, ticket: Ticket) -> None:
        for table in (self._requests, self._pings):
            for number, (waiting, _) in table.items():
                if waiting == ticket:
                    del table[number]
                    self._long_polls.discard(number)
                    return
        for desired in self._desired.values():
            if desired.tickets.pop(ticket, None) is not None:
                return

    def _next_request(self) -> int:
        self._last_request = self._last_request + 1 if self._last_request < 0xFFFFFFFF else 1
        return self._last_request

    # --- a silent gateway

    def _begin_silence(self, now: float) -> Silence:
        if self._silence is None:
            self._silence = Silence(heard_at=self._heard_at, random=self._random, now=now)
        return self._silence

    def _silence_due_at(self) -> float:
        if not self._may_fail_over or self.phase not in (Phase.OPEN, Phase.LEAVING):
            return inf
        if self._silence is not None:
            return self._silence.due_at
        return self._heard_at + LONG_POLL_S if self._long_polls else inf

    def _probed(self, event: Probed, now: float) -> list[Effect]:
        # The gateway may have spoken, or the session may have ended, while the probes were under way.
        if self._silence is None or not self._silence.is_probing:
            return []
        if not self._silence.end_round(event.status, now):
            return []
        reason = "the gateway is silent, and a new connection answers"
        self._last_error = None
        self._reconnect_after_s = 0.0
        return [
            Disconnect(),
            *self._end_session(ConnectionLost(f"the connection to the node broke: {reason}")),
            UseSpare(),
            *self._greet(now),
            Announce(State("disconnected", reason=reason)),
            Announce(State("connecting")),
        ]

    # --- time

    def _watch(self, deadline: float) -> None:
        self._sweep_at = min(self._sweep_at, deadline)

    def _ping_at(self) -> float:
        return self._heard_at + PING_S * (self._pinged + 1)

    def _ping_after_sleep(self, now: float) -> list[Effect]:
        """Ping the gateway after a sleep.

        One on this machine has slept too, and answers. One elsewhere has probably given the connection up.
        """
        if not self._heartbeat or self.phase not in (Phase.OPEN, Phase.LEAVING):
            return []
        self._heard_at = now + WAKE_S - PING_S * (PING_LIMIT + 1)
        self._pinged = PING_LIMIT
        return [Send(headers.Ping(0))]

    def _timer(self, now: float) -> list[Effect]:
        effects: list[Effect] = []
        if now >= self._sweep_at:
            effects += self._sweep(now)
        if now >= self._phase_until:
            if self.phase is Phase.WAITING:
                return effects + self._dial(now)
            return [*effects, Disconnect(), *self._lost(f"no answer from the gateway while {self.phase.value}", now)]
        if self._heartbeat and self.phase in (Phase.OPEN, Phase.LEAVING) and now >= self._ping_at():
            if now > self._ping_at() + (WAKE_S if self._pinged >= PING_LIMIT else PING_S):  # the clock has jumped
                return effects + self._ping_after_sleep(now)
            if self._pinged >= PING_LIMIT:
                return [*effects, Disconnect(), *self._lost(f"nothing heard for {now - self._heard_at:.0f} s", now)]
            self._pinged += 1
            effects.append(Send(headers.Ping(0)))
        if now >= self._silence_due_at():
            effects.append(self._begin_silence(now).advance(now))
        return effects

    def _sweep(self, now: float) -> list[Effect]:
        error = DeadlineExceeded("the gateway did not answer in time")
        effects: list[Effect] = []
        next_at = inf
        for table in (self._requests, self._pings):
            late = [number for number, (_, deadline) in table.items() if deadline <= now]
            effects += [Settle(table.pop(number)[0], error=error) for number in late]
            self._long_polls.difference_update(late)
            next_at = min(next_at, *(deadline for _, deadline in table.values()), inf)
        for desired in self._desired.values():
            if desired.tickets:
                for ticket in [ticket for ticket, deadline in desired.tickets.items() if deadline <= now]:
                    del desired.tickets[ticket]
                    effects.append(Settle(ticket, error=error))
                next_at = min(next_at, *desired.tickets.values(), inf)
        self._sweep_at = max(next_at, now + SWEEP_S)
        if effects:
            self._begin_silence(now)
        return effects
