"""Replaces the token of an open session before it expires.

The gateway says how long a token still lasts. So the client parses no token, and its clock need not agree with the node's.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator
from random import Random

from majula.api.sdk.events import Event, Forbidden, LoginEnded
from majula.api.sdk.requests import Ask
from majula.api.sdk.session_core import desired_key
from majula.api.sdk.tokens import ChangingToken
from majula.errors import MajulaError, NotFound, PermissionDenied
from majula.gateway.operations import RENEW, SessionRenewAnswer, SessionRenewRequest
from majula.system import clock
from majula.wire.headers import Register, Subscribe

_log = logging.getLogger("majula.sdk")

SHORTEST_PAUSE_S = 1.0
LONGEST_PAUSE_S = 30.0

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
    return min(max(abs(remaining_s) / 4, 2 * SHORTEST_PAUSE_S), LONGEST_PAUSE_S) * random.uniform(0.5, 1.0)


async def keep_renewed(token: ChangingToken, ask: Ask, on_event: Callable[[Event], None], random: Random) -> None:
    """Renew the token of one session, until the task is cancelled, the login ends, or a token never expires."""
    expires_at = clock.now()
    knows_expiry = is_reported = False
    while True:
        answer = None
        try:
            answer = await (_replace(token, ask) if knows_expiry else ask(RENEW, SessionRenewRequest(), timeout_s=ANSWER_S))
        except NotFound:
            return  # an older gateway closes the session after the expiry, and the client reconnects
        except MajulaError as error:
            if ending := token.end_of_login(error):
                _log.warning("login.ended code=%s; the client closes", ending.code)
                on_event(LoginEnded(ending))
                return
            if not is_reported:
                _log.warning("token.not_renewed %s; the session keeps its token, and the client tries again", error)
            is_reported = True
        if answer is None:
            await _pause(retry_pause_s(expires_at - clock.now(), random))
            continue
        for event in _forbidden(answer):
            on_event(event)
        if answer.expires_in_s is None:
            return
        expires_at = clock.now() + answer.expires_in_s
        knows_expiry = True
        is_reported = False
        await _pause(renewal_pause_s(answer.expires_in_s, random))


async def _replace(token: ChangingToken, ask: Ask) -> SessionRenewAnswer | None:
    """Give the next token to the gateway. None: there is no other token yet."""
    fresh = await token.fetch()
    if fresh == token.reveal():
        return None
    answer: SessionRenewAnswer = await ask(RENEW, SessionRenewRequest(fresh), timeout_s=ANSWER_S)
    token.note_accepted(fresh)
    return answer


def _forbidden(answer: SessionRenewAnswer) -> Iterator[Forbidden]:
    for ended in answer.ended_subscriptions:
        error = PermissionDenied(f"the new token does not allow the subscription to {ended.topic}", scope=ended.scope)
        yield Forbidden(desired_key(Subscribe(0, ended.topic, pattern=ended.pattern, queue=ended.queue)), error)
    for offer in answer.ended_functions:
        error = PermissionDenied(f"the new token does not allow the client to offer {offer.function}", scope=offer.scope)
        yield Forbidden(desired_key(Register(0, offer.function)), error)


async def _pause(seconds: float) -> None:
    until = clock.now() + seconds
    while (left_s := until - clock.now()) > 0:  # noqa: ASYNC110  # nothing reports a sleep of the machine
        await asyncio.sleep(min(left_s, CLOCK_CHECK_S))
