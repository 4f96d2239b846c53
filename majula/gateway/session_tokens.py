"""The tokens of a gateway's sessions: how many sessions a user may have, and their end with the token."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from functools import partial
from math import inf
from typing import TYPE_CHECKING

from majula.errors import LimitReached, Unauthorized
from majula.gateway.accounts import Identity
from majula.gateway.session import Session

if TYPE_CHECKING:
    from majula.gateway.switch import Switch


class SessionTokens:
    """Keeps the sessions of a switch within what their tokens allow.

    Args:
        wall_clock: seconds since 1970.
    """

    def __init__(self, switch: Switch, wall_clock: Callable[[], float]) -> None:
        self._switch = switch
        self._wall_clock = wall_clock
        # The number of open sessions of each user of signed tokens, by `Identity.who`.
        self._sessions_per_user: Counter[str] = Counter()
        # The wall time from which each session with a signed token is checked.
        self._expiries: dict[Session, float] = {}

    def issuers_changed(self) -> None:
        """Have all signed tokens checked, because another entry of an issuer may end any of them."""
        self._expiries = dict.fromkeys(self._expiries, 0.0)

    def check(self, identity: Identity) -> None:
        """Refuse a token that has ended.

        Seconds may pass between the upgrade of a WebSocket, which shows the token, and the beginning of its session.
        """
        if self._switch.accounts.has_ended(identity):
            raise _token_ended_error()

    def check_user_limit(self, identity: Identity) -> None:
        """Refuse the user of a signed token who has as many sessions as the issuer allows."""
        issuer = identity.issuer
        if issuer is None or self._sessions_per_user[identity.who] < issuer.connections:
            return
        reason = f"this user has {issuer.connections} connections, as many as `connections` of the issuer {issuer.name} allows"
        raise LimitReached(reason, limit="user_connections", retry_after_s=1.0)

    def add(self, session: Session) -> None:
        """Note a session that has opened, or has taken another identity."""
        if session.identity.issuer is not None:
            self._sessions_per_user[session.who] += 1
            self._expiries[session] = _expiry_of(session.identity)

    def remove(self, session: Session) -> None:
        """Forget a session that has ended, or is about to take another identity."""
        if session.identity.issuer is None:
            return
        self._expiries.pop(session, None)
        self._sessions_per_user[session.who] -= 1
        if self._sessions_per_user[session.who] == 0:
            del self._sessions_per_user[session.who]

    def end_sessions(self, tokens: Iterable[str], now: float) -> None:
        """Close the sessions of tokens that have expired or were revoked. `tokens` are their ids."""
        token_ids = frozenset(tokens)
        if not token_ids:
            return
        for session in [session for session in self._switch.sessions.values() if session.who in token_ids]:
            self._switch.budget.run(partial(self._switch.close, session, _token_ended_error()), now)
            if session.is_open:
                session.withdraw_rights()
                self._switch.follows.end(session)

    def end_signed_sessions(self, now: float) -> None:
        """Close the sessions whose signed tokens have become invalid. Call it once a second, and after `issuers_changed`."""
        wall_s = self._wall_clock()
        for session in [session for session, expires_at in self._expiries.items() if expires_at <= wall_s]:
            del self._expiries[session]
            self._switch.budget.run(partial(self._check_signed_session, session), now)

    def _check_signed_session(self, session: Session, now: float) -> None:
        if self._switch.accounts.has_ended(session.identity):
            self._switch.close(session, _token_ended_error(), now)
        elif session.is_open and session.identity.issuer is not None:
            self._expiries[session] = _expiry_of(session.identity)


def _expiry_of(identity: Identity) -> float:
    """Return the wall time before which a signed token need not be checked."""
    assert identity.token is not None
    return identity.token.expires_at or inf


def _token_ended_error() -> Unauthorized:
    return Unauthorized("the token of this session is not valid any more", reason="token_ended")
