"""Replaces the token of an open session before it expires, and when the program asks for that.

The gateway says how long a token still lasts. So the client parses no token, and its clock need not agree with the node's.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator
from contextlib import suppress
from math import inf
from random import Random

from majula.api.sdk.desired import desired_key
from majula.api.sdk.events import Event, Forbidden, LoginEnded
from majula.api.sdk.requests import Ask
from majula.api.sdk.tokens import ChangingToken, NoToken
from majula.errors import DeadlineExceeded, MajulaError, NotFound, Overloaded, PermissionDenied, Unavailable
from majula.gateway.operations import RENEW, SessionRenewAnswer, SessionRenewRequest
from majula.system import clock
from majula.wire.headers import Register, Subscribe

_log = logging.getLogger("majula.sdk")

SHORTEST_PAUSE_S = 1.0
MAX_PAUSE_S = 30.0

RENEW_S = 30.0
"""The default timeout of `Client.renew`. It may have to wait for two calls of the token function, of 10 s each."""

ANSWER_S = 600.0
"""How long a renewal waits for its answer. A late answer still counts, because the gateway has changed the token. Heartbeats find
a gateway that is gone."""

CLOCK_CHECK_S = 5.0
"""The timers of an event loop stand still while the machine sleeps, so a long pause looks at the clock this often."""


def renewal_pause_s(remaining_s: float, random: Random) -> float:
    """Seconds until a token with this remaining life is replaced."""
    return max(SHORTEST_PAUSE_S, remaining_s * random.uniform(1 / 2, 2 / 3))


def retry_pause_s(remaining_s: float, random: Random) -> float:
    """Seconds until the next try. The tries are densest around the expiry, which the session outlasts by a minute."""
    return min(max(abs(remaining_s) / 4, 2 * SHORTEST_PAUSE_S), MAX_PAUSE_S) * random.uniform(0.5, 1.0)


class Renewal:
    """The renewals of one client. One task makes them all, one after the other, so an older token never overtakes a newer one."""

    def __init__(self, token: ChangingToken, ask: Ask, on_event: Callable[[Event], None], random: Random) -> None:
        self._token = token
        self._ask = ask
        self._on_event = on_event
        self._random = random
        self._waiters: set[asyncio.Future[None]] = set()  # They outlast a session, and the next one serves them.
        self._has_new_waiter = asyncio.Event()

    async def renew(self, timeout_s: float) -> None:
        """Wait for a renewal that begins after this call. Raises as `Client.renew`."""
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiters.add(waiter)
        self._has_new_waiter.set()
        try:
            async with asyncio.timeout(timeout_s):
                await waiter
        except TimeoutError:
            raise DeadlineExceeded(f"no gateway has confirmed a new token within {timeout_s:g} s") from None
        except NoToken as error:  # It is a ConnectionLost, but the connection is intact.
            raise Unavailable(error.message) from None
        except NotFound:
            raise NotFound("this gateway is too old to renew a token: update its node, or connect again") from None
        finally:
            self._waiters.discard(waiter)

    def close(self, error: MajulaError) -> None:
        """Fail all calls of `renew`, because no session will follow."""
        _settle(self._waiters, error)

    async def run(self) -> None:
        """Renew the token of one session, until the task is cancelled or the login ends."""
        expires_at = due_at = clock.now()
        knows_expiry = is_reported = False
        while True:
            await self._pause_until(due_at)
            waiters = set(self._waiters)  # Later ones need a later token.
            answer = None
            try:
                if knows_expiry or waiters:
                    answer = await self._replace(is_requested=bool(waiters))
                else:
                    answer = await self._ask(RENEW, SessionRenewRequest(), timeout_s=ANSWER_S)
            except NotFound as error:
                _settle(waiters, error)
                due_at = inf  # An older gateway closes the session after the expiry, and the client reconnects.
            except MajulaError as error:
                ending = self._token.end_of_login(error)
                _settle(waiters, ending or error)
                if ending:
                    _log.warning("login.ended code=%s; the client closes", ending.code)
                    self._on_event(LoginEnded(ending))
                    return
                if not is_reported and not waiters:
                    _log.warning("token.not_renewed %s; the session keeps its token, and the client tries again", error)
                    is_reported = True
            else:
                _settle(waiters, None)
            now = clock.now()
            if answer is None:
                # A call of `renew` that brings no new token must not start the retries long before the expiry.
                due_at = max(due_at, now + retry_pause_s(expires_at - now, self._random))
                continue
            life_s = inf if answer.expires_in_s is None else answer.expires_in_s
            expires_at = now + life_s
            due_at = now + renewal_pause_s(life_s, self._random)
            knows_expiry = True
            is_reported = False

    async def _replace(self, *, is_requested: bool) -> SessionRenewAnswer | None:
        """Give the next token to the gateway, and end what it forbids. Return None if the gateway has that token already."""
        fresh = await self._token.fetch(must_ask_anew=is_requested)
        if fresh == self._token.reveal():
            return None
        while True:
            try:
                answer: SessionRenewAnswer = await self._ask(RENEW, SessionRenewRequest(fresh), timeout_s=ANSWER_S)
                break
            except Overloaded:  # A gateway limits the rate of renewals, and has room again within a second.
                await asyncio.sleep(SHORTEST_PAUSE_S)
        self._token.note_accepted(fresh)
        for event in _forbidden(answer):
            self._on_event(event)
        return answer

    async def _pause_until(self, due_at: float) -> None:
        """Return at this time, or as soon as a call of `renew` waits."""
        while all(waiter.done() for waiter in self._waiters) and (left_s := due_at - clock.now()) > 0:
            self._has_new_waiter.clear()
            timeout_s = None if due_at == inf else min(left_s, CLOCK_CHECK_S)
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await self._has_new_waiter.wait()


def _settle(waiters: set[asyncio.Future[None]], error: MajulaError | None) -> None:
    for waiter in waiters:
        if waiter.done():  # Its caller has given up.
            continue
        if error is None:
            waiter.set_result(None)
        else:
            waiter.set_exception(error)


def _forbidden(answer: SessionRenewAnswer) -> Iterator[Forbidden]:
    for ended in answer.ended_subscriptions:
        error = PermissionDenied(f"the new token does not allow the subscription to {ended.topic}", scope=ended.scope)
        yield Forbidden(desired_key(Subscribe(0, ended.topic, pattern=ended.pattern, queue=ended.queue)), error)
    for offer in answer.ended_functions:
        error = PermissionDenied(f"the new token does not allow the client to offer {offer.function}", scope=offer.scope)
        yield Forbidden(desired_key(Register(0, offer.function)), error)
