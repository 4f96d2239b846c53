"""The state machine of a client's session: greeting, restoring, heartbeats, reconnecting. Pure.

    IDLE -> DIALLING -> GREETING -> RESTORING -> OPEN -> LEAVING
                ^                                  |        |
                └──── WAITING <────── lost ────────┴────────┘        any -> CLOSED

GREETING waits for WELCOME. RESTORING waits for the acknowledgement of every subscription and function that the program wants
(`desired`). Only then is the session OPEN, and `connected` is announced. LEAVING follows a gateway's request to reconnect, and
lets open calls end first. WAITING is the pause before the next attempt (`backoff`).
A session that leaves a silent gateway (`silence`) has its next connection already, and goes from OPEN to GREETING.

`handle(event, now)` returns effects, to be carried out in their order. It never raises for a frame of the gateway: an invalid one
becomes a `Disconnect`. A *ticket* is any hashable object that identifies a waiting caller; it gets exactly one `Settle`.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum
from math import inf
from random import Random
from typing import assert_never

from majula.api.sdk.backoff import Backoff
from majula.api.sdk.desired import DesiredSet
from majula.api.sdk.events import (
    AddDesired,
    Announce,
    CallExpired,
    Close,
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
    TimerFired,
    TokenFetched,
    UseSpare,
    Woke,
)
from majula.api.sdk.interests import HeldBySubscription
from majula.api.sdk.open_requests import MAX_REQUESTS, OpenRequests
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
    MajulaError,
    NotNow,
    ProtocolError,
    Unauthorized,
    from_code,
)
from majula.wire import headers
from majula.wire.headers import PROTOCOL_VERSION, Header

GREETING_S = 10.0
"""The timeout for dialling, and again for the greeting. A healthy gateway answers in milliseconds."""

RESTORING_S = 30.0
"""The timeout for up to `MAX_DESIRED` acknowledgements."""

LEAVING_S = 60.0
"""The timeout for leaving a gateway. One that asks its clients to reconnect closes their connections long before."""

PING_S = 20.0
MAX_PINGS = 2
"""The client pings after each `PING_S` without a byte. It gives the connection up when so many pings had no answer."""

WAKE_S = 3.0
"""How long the gateway has to answer one ping after a sleep of the machine."""

RENEWAL_S = 10.0
"""A client whose token from a file or function is no longer accepted tries again for this long: the next may be on its way."""

SWEEP_S = 0.05
"""The shortest time between two searches for expired requests, because each search visits all requests."""


class Phase(Enum):
    IDLE = "idle"
    DIALLING = "dialling"
    GREETING = "greeting"
    RESTORING = "restoring"
    OPEN = "open"
    LEAVING = "leaving"
    WAITING = "waiting"
    CLOSED = "closed"


# In these phases the session sends requests and heartbeats.
_SERVING = (Phase.OPEN, Phase.LEAVING)
# In these the gateway has a session for this client.
_WELCOMED = (Phase.RESTORING, *_SERVING)
# In these there is a connection.
_CONNECTED = (Phase.GREETING, *_WELCOMED)


class SessionCore:
    """One client's session.

    Args:
        client_id: the requested id. If it is empty, the gateway makes one, which later sessions keep.
        token: the bearer token, which may be empty.
        agent: the name and version of this client.
        random: the source for the jitter of attempts and probes.
        heartbeat: whether the client pings a gateway that sends nothing.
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
        """The last WELCOME, which stays when its session ends."""
        self.is_asked_to_stay = False
        """The field `stay` of the last RECONNECT."""
        self.close_reason = ""
        """Why the session is closed. It is empty if the program has asked for that."""

        self._client_id = client_id
        self._secret = ""
        """The secret of the last WELCOME, with which the next session takes the client id over."""
        self._token = token
        self._agent = agent
        self._random = random
        self._has_heartbeat = heartbeat
        self._may_fail_over = may_fail_over

        self._backoff = Backoff(random)
        self._phase_until = inf
        """When the present phase has taken too long, or WAITING ends."""
        self._was_open = False
        self._refused_at = inf
        """When the token was first refused since the last session."""
        self._last_error: MajulaError | None = None
        """The last error on this connection that answered no request. It may explain why the gateway closes."""

        self._open = OpenRequests(self._watch)
        self._desired = DesiredSet(self._open, held_topics, self._watch)
        self._sweep_at = inf
        """When to search for tickets whose deadlines have come."""

        self._heard_at = 0.0
        self._unanswered_pings = 0
        self._silence: Silence | None = None

    # --- what others see

    @property
    def desired(self) -> int:
        """The number of subscriptions and functions that the program wants."""
        return len(self._desired)

    @property
    def requests(self) -> int:
        """The number of requests and pings without an answer."""
        return len(self._open.requests) + len(self._open.pings)

    @property
    def open_requests(self) -> int:
        """The number of requests without an answer. Pings do not count."""
        return len(self._open.requests)

    @property
    def heard_at(self) -> float:
        """When the gateway has last sent anything."""
        return self._heard_at

    @property
    def can_request(self) -> bool:
        """Whether a request would be sent now."""
        return self.phase in _SERVING and len(self._open.requests) + len(self._open.pings) < MAX_REQUESTS

    def next_deadline(self) -> float:
        """Return when `TimerFired` is due, or infinity if it is not needed."""
        ping_at = inf
        if self._has_heartbeat and self.phase in _SERVING:
            ping_at = self._ping_at()
        return min(self._phase_until, ping_at, self._sweep_at, self._silence_due_at())

    # --- events

    def heard(self, now: float) -> None:
        """Note that bytes have arrived. This is a method, because an event for each chunk would cost too much."""
        self._heard_at = now
        self._unanswered_pings = 0
        self._silence = None

    def replied(self, header: headers.Reply, body: bytes) -> list[Settle]:
        """Handle a REPLY. It needs no event: it changes no deadline, and after the end of its connection nobody waits for it."""
        ticket = self._open.take(header.request)
        if ticket is None:
            return []
        return [Settle(ticket, encoding=header.encoding, body=body)]

    def handle(self, event: Event, now: float) -> list[Effect]:
        """Return the effects of an event. An event that does not fit the present phase has none."""
        match event:
            case SendRequest():
                if self.phase not in _SERVING:
                    return [Settle(event.ticket, error=ConnectionLost("there is no connection to the node"))]
                return [self._open.send(event)]
            case Received():
                return self._received(event.header, event.body, now)
            case Start():
                if self.phase is Phase.IDLE:
                    return self._dial(now)
            case TokenFetched():
                if self.phase is Phase.DIALLING:
                    self._phase_until = now + GREETING_S  # The time that the token took does not count against the gateway.
            case Opened():
                if self.phase is Phase.DIALLING:
                    return self._greet(now)
            case Lost():
                return self._lost(event, now)
            case AddDesired():
                if self.phase is Phase.CLOSED:
                    return [Settle(event.ticket, error=ConnectionLost("the client is closed"))]
                return self._desired.add(event, can_send=self.phase in _WELCOMED)
            case RemoveDesired():
                return self._desired.remove(event)
            case Forbidden():
                return self._desired.withdraw(event.key, event.error)
            case LoginEnded():
                # Open calls may have run, so they must not fail as if they were refused.
                loss = ConnectionLost(f"the client is closed: {event.error}", cause=event.error.code)
                return [*self._close(event.error, session_error=loss), Failed(event.error)]
            case Forget():
                was_request = self._open.forget(event.ticket)
                if not was_request:
                    self._desired.forget(event.ticket)
            case Drained():
                if self.phase is Phase.LEAVING:
                    return self._disconnect("the gateway asked to reconnect", now)
            case Woke():
                return self._ping_after_sleep(now)
            case CallExpired():
                self._begin_silence(now)
            case Probed():
                return self._probed(event, now)
            case TimerFired():
                return self._on_timer(now)
            case Close():
                return self._close(ConnectionLost("the client is closed"), is_requested=True)
            case _:
                assert_never(event)
        return []

    # --- connecting

    def _dial(self, now: float) -> list[Effect]:
        self.phase = Phase.DIALLING
        self._phase_until = now + GREETING_S
        if self._token.is_renewable:
            self._phase_until += FETCH_S  # The attempt first asks a file or function for the token.
        self._last_error = None
        return [Announce(State("connecting")), Dial(self._backoff.attempt)]

    def _greet(self, now: float) -> list[Effect]:
        self.phase = Phase.GREETING
        self._phase_until = now + GREETING_S
        hello = headers.Hello(PROTOCOL_VERSION, self._client_id, self._secret, self._token.reveal(), self._agent)
        return [Send(hello)]

    def _welcomed(self, welcome: headers.Welcome, now: float) -> list[Effect]:
        if self.phase is not Phase.GREETING:
            return self._disconnect("the gateway sent a second WELCOME", now)
        if welcome.version != PROTOCOL_VERSION:
            error = ProtocolError(f"the gateway speaks protocol version {welcome.version}, this client {PROTOCOL_VERSION}")
            return self._give_up(error)

        self.welcome = welcome
        self._client_id = welcome.client_id
        self._secret = welcome.secret
        self._token.note_accepted(self._token.reveal())
        self._refused_at = inf
        self.phase = Phase.RESTORING
        self._phase_until = now + RESTORING_S
        effects = self._desired.restore()
        return effects + self._open_if_restored(now)

    def _open_if_restored(self, now: float) -> list[Effect]:
        if self.phase is not Phase.RESTORING or self._desired.unanswered:
            return []
        assert self.welcome is not None
        self.phase = Phase.OPEN
        self._phase_until = inf
        self._was_open = True
        self._backoff.note_opened(now)
        self.heard(now)
        return [Resume(self.welcome), Announce(State("connected"))]

    def _greeting_refused(self, error: MajulaError, now: float) -> list[Effect]:
        is_final = isinstance(error, CallerError | ProtocolError)
        is_occupied = isinstance(error, Conflict) or error.detail.get("limit") == "user_connections"
        # This client's own earlier session may still hold its id, or count as a connection of its user.
        if is_occupied and self._was_open:
            is_final = False
        if is_final and not self._waits_for_token(error, now):
            return self._give_up(error)
        return self._disconnect(str(error), now)

    def _waits_for_token(self, error: MajulaError, now: float) -> bool:
        """Note a refusal, and return whether the client tries again because its token may still be replaced."""
        if isinstance(error, LoggedOut):
            return False
        # The client's own attempts with the old token can exhaust the wrong tokens that its address may send.
        is_about_token = isinstance(error, Unauthorized) or error.detail.get("limit") == "wrong_tokens"
        # The first connection does not wait: `connect` reports the refusal at once.
        if not (is_about_token and self._was_open and self._token.is_renewable):
            return False
        # The refusal of an earlier token, which was used during an outage of its source, says nothing about the next one.
        if self._token.forget_fallback():
            self._refused_at = inf
            return True
        self._refused_at = min(self._refused_at, now)
        return now < self._refused_at + RENEWAL_S

    # --- losing the connection, closing

    def _lost(self, event: Lost, now: float) -> list[Effect]:
        if self.phase in (Phase.IDLE, Phase.WAITING, Phase.CLOSED):
            return []
        error = event.error
        if self.phase is Phase.DIALLING and isinstance(error, CallerError | Unreachable):
            waits_for_token = self._waits_for_token(error, now)
            if not waits_for_token:
                return self._give_up(error)

        reason = event.reason
        if self._last_error is not None:
            reason += f" ({self._last_error})"
        return self._wait_for_retry(reason, now)

    def _disconnect(self, reason: str, now: float) -> list[Effect]:
        """End the connection or the attempt from this side, and try again later."""
        return [Disconnect(), *self._wait_for_retry(reason, now)]

    def _wait_for_retry(self, reason: str, now: float) -> list[Effect]:
        pause_s = self._backoff.next_pause_s(now)
        effects = self._end_session(ConnectionLost(f"the connection to the node broke: {reason}"))
        self.phase = Phase.WAITING
        self._phase_until = now + pause_s
        return [*effects, Announce(State("disconnected", reason=reason, retry_in_s=pause_s))]

    def _end_session(self, error: MajulaError) -> list[Effect]:
        self._silence = None
        self._desired.end_session()
        return [SessionEnded(error), *self._open.end_session(error)]

    def _close(self, error: MajulaError, *, session_error: MajulaError | None = None, is_requested: bool = False) -> list[Effect]:
        """End the session for good.

        Args:
            session_error: the error for open calls and requests, if it differs from `error`.
            is_requested: whether the program has asked for it.
        """
        if self.phase is Phase.CLOSED:
            return []
        effects: list[Effect] = []
        if self.phase in _WELCOMED:
            effects.append(Send(headers.Bye()))
        effects.append(Disconnect())
        effects += self._end_session(session_error or error)
        effects += self._desired.close(error)

        self.phase = Phase.CLOSED
        self._phase_until = inf
        self._sweep_at = inf
        if not is_requested:
            self.close_reason = str(error)
        return [*effects, Announce(State("closed", reason=str(error), code=error.code))]

    def _give_up(self, error: MajulaError) -> list[Effect]:
        """Close the session, because another attempt would fail in the same way."""
        login_error = self._token.end_of_login(error)
        if login_error is not None:
            error = login_error
        return [*self._close(error), Failed(error)]

    # --- frames of the gateway

    def _received(self, header: Header, body: bytes, now: float) -> list[Effect]:
        if self.phase not in _CONNECTED:
            return []  # This is a late frame of a connection that has ended.
        match header:
            case headers.Welcome():
                return self._welcomed(header, now)
            case headers.Error():
                return self._refused(header, now)
            case headers.Ack():
                if header.request in self._desired.unanswered:
                    effects = self._desired.acknowledged(header.request, header.guarantee)
                    return effects + self._open_if_restored(now)
                ticket = self._open.take(header.request)
                if ticket is None:
                    return []
                return [Settle(ticket, guarantee=header.guarantee)]
            case headers.Reply():
                return [*self.replied(header, body)]
            case headers.Ping():
                return [Send(headers.Pong(header.number))]
            case headers.Pong():
                return self._open.settle_ping(header.number)
            case headers.Reconnect():
                return self._asked_to_reconnect(header, now)
            case _:
                kind = type(header).__name__.upper()
                return self._disconnect(f"the gateway sent a {kind} that only a client may send", now)

    def _asked_to_reconnect(self, header: headers.Reconnect, now: float) -> list[Effect]:
        self._backoff.request_pause(header.after_ms / 1000.0)
        if self.phase is not Phase.OPEN:
            return []
        self.phase = Phase.LEAVING
        self._phase_until = now + LEAVING_S
        self.is_asked_to_stay = header.stay
        return [Drain()]

    def _refused(self, header: headers.Error, now: float) -> list[Effect]:
        error = from_code(header.code, header.message, header.detail)
        if self.phase is Phase.GREETING:
            return self._greeting_refused(error, now)
        if header.request in self._desired.unanswered:
            return self._desired_refused(header.request, error, now)
        ticket = self._open.take(header.request)
        if ticket is not None:
            return [Settle(ticket, error=error)]
        if header.request and isinstance(error, DeadlineExceeded):
            return []  # The request has expired here a moment earlier, and its caller has that error.

        self._last_error = error
        # Two refusals are not worth a log line. The next state reports a CLOSE. A client repeats its RECEIPTs after each
        # reconnection, and a new gateway refuses them where the client may not send; the sender then repeats its messages.
        if header.method in ("CLOSE", "RECEIPT"):
            return []
        return [Refused(error, header.method)]

    def _desired_refused(self, request: int, error: MajulaError, now: float) -> list[Effect]:
        is_restoring = self.phase is Phase.RESTORING
        # A passing refusal must not cost the program a subscription or function that it had.
        if is_restoring and isinstance(error, NotNow) and self._desired.was_active(request):
            return self._disconnect(f"a subscription or function cannot be restored yet: {error}", now)
        effects = self._desired.refused(request, error, is_restoring=is_restoring)
        return effects + self._open_if_restored(now)

    # --- a silent gateway

    def _begin_silence(self, now: float) -> Silence:
        """Return the present silence, which begins now unless there is one."""
        if self._silence is None:
            self._silence = Silence(heard_at=self._heard_at, random=self._random, now=now)
        return self._silence

    def _silence_due_at(self) -> float:
        """Return when a silence begins or takes its next step, or infinity if neither is due."""
        if not self._may_fail_over or self.phase not in _SERVING:
            return inf
        if self._silence is not None:
            return self._silence.due_at
        if self._open.long_polls:
            return self._heard_at + LONG_POLL_S
        return inf

    def _probed(self, event: Probed, now: float) -> list[Effect]:
        # The gateway may have spoken, or the session may have ended, while the probes were under way.
        if self._silence is None or not self._silence.is_probing:
            return []
        must_leave = self._silence.end_round(event.status, now)
        if not must_leave:
            return []

        # What the old gateway has said does not apply to the next one.
        self._last_error = None
        self._backoff.request_pause(0.0)
        reason = "the gateway is silent, and a new connection answers"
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
        """Return when the next ping is due. After the last ping, that is when the connection is given up."""
        return self._heard_at + PING_S * (self._unanswered_pings + 1)

    def _on_timer(self, now: float) -> list[Effect]:
        effects: list[Effect] = []
        if now >= self._sweep_at:
            effects += self._sweep(now)

        if now >= self._phase_until:
            if self.phase is Phase.WAITING:
                return effects + self._dial(now)
            return effects + self._disconnect(f"no answer from the gateway while {self.phase.value}", now)

        if self._has_heartbeat and self.phase in _SERVING and now >= self._ping_at():
            is_last_timeout = self._unanswered_pings >= MAX_PINGS
            # A timer that is later than this shows that the clock has jumped. The silence is then not the gateway's fault.
            max_delay_s = WAKE_S if is_last_timeout else PING_S
            if now > self._ping_at() + max_delay_s:
                return effects + self._ping_after_sleep(now)
            if is_last_timeout:
                return effects + self._disconnect(f"nothing heard for {now - self._heard_at:.0f} s", now)
            self._unanswered_pings += 1
            effects.append(Send(headers.Ping(0)))

        if now >= self._silence_due_at():
            silence = self._begin_silence(now)
            effects.append(silence.advance(now))
        return effects

    def _ping_after_sleep(self, now: float) -> list[Effect]:
        """Give the gateway one ping, and `WAKE_S` for its answer.

        A gateway on this machine has slept too, and answers. One elsewhere has probably given the connection up.
        """
        if not self._has_heartbeat or self.phase not in _SERVING:
            return []
        # This counts as the last ping, and is dated so that `_ping_at` is `WAKE_S` from now.
        self._unanswered_pings = MAX_PINGS
        self._heard_at = now + WAKE_S - PING_S * (MAX_PINGS + 1)
        return [Send(headers.Ping(0))]

    def _sweep(self, now: float) -> list[Effect]:
        """Fail the tickets whose deadlines have come."""
        error = DeadlineExceeded("the gateway did not answer in time")
        effects = self._open.expire(now, error)
        effects += self._desired.expire(now, error)
        next_at = min(self._open.next_deadline(), self._desired.next_deadline())
        self._sweep_at = max(next_at, now + SWEEP_S)
        if effects:
            self._begin_silence(now)
        return effects
