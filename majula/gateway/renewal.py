"""The renewal of a session's token: the session keeps its connection and client id, and takes the rights of the new token."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from majula.errors import InvalidRequest, MajulaError, Overloaded, PermissionDenied
from majula.gateway.accounts import Identity
from majula.gateway.operations import EndedFunction, EndedSubscription, SessionRenewAnswer, SessionRenewRequest
from majula.gateway.permissions import check_frame
from majula.gateway.session import Session
from majula.rates import Bucket
from majula.wire.headers import JSON, MSGPACK, Header, Request, Subscribe, Unregister, Unsubscribe

if TYPE_CHECKING:
    from majula.gateway.switch import Switch

# The rate of one session. A renewal verifies a signature, and may check 10,000 subscriptions.
_RENEWALS_PER_S = 2.0
_RENEWALS_AT_ONCE = 16


class Renewals:
    """Serves `sessions.renew`."""

    def __init__(self, switch: Switch) -> None:
        self.begin: Callable[[Session, Identity, float], None] = self.finish
        """Gets each renewal with a valid token, and calls `finish` or `refuse`. The actor first spends a single-use token."""
        self._switch = switch
        self._under_way: dict[Session, Request] = {}

    def request(self, session: Session, header: Request, asked: SessionRenewRequest, body: bytes, now: float) -> None:
        """Begin to renew a session's token. Raises the error for the client, whose session then keeps its token."""
        if not session.is_claimed:
            raise InvalidRequest("only a session that owns its client id at this node has a token to renew")
        if not asked.token or session.identity.token is None:  # where HELLO needs no token, it is ignored too
            self._answer(session, header, SessionRenewAnswer(self._switch.accounts.expires_in_s(session.identity)), now)
            return
        if session.renewals is None:
            session.renewals = Bucket(_RENEWALS_PER_S, _RENEWALS_AT_ONCE)
        if session in self._under_way or session.renewals.wait_s(now) > 0:
            raise Overloaded("this session renews its token too often", retry_after_s=1.0)
        session.renewals.take(1, now)
        identity = self._switch.accounts.identify(asked.token, session.identity.address, now, is_needed=True)
        identity.check_client(session.client_id)
        self._under_way[session] = header
        self.begin(session, identity, now)

    def finish(self, session: Session, identity: Identity, now: float) -> None:
        """Give an open session its new identity, and end what that forbids. Raises as `Switch.replace_identity`."""
        switch = self._switch
        former = session.identity
        has_other_rights = identity.grants.scopes != former.grants.scopes or identity.issuer != former.issuer
        switch.replace_identity(session, identity)
        subscriptions: tuple[EndedSubscription, ...] = ()
        functions: tuple[EndedFunction, ...] = ()
        if has_other_rights:
            subscriptions = self._end_subscriptions(session, now)
            functions = self._end_functions(session, now)
            switch.calls.revocations.end_forbidden(session, now)
            switch.local_requests.end_forbidden(session, now)
            switch.follows.end_forbidden(session, now)
            switch.group_requests.end_forbidden(session, now)
        answer = SessionRenewAnswer(switch.accounts.expires_in_s(identity), subscriptions, functions)
        self._answer(session, self._under_way.pop(session), answer, now)

    def refuse(self, session: Session, error: MajulaError, now: float) -> None:
        """End a renewal that has begun, without a change of the session."""
        header = self._under_way.pop(session)
        if session.is_open:
            self._switch.egress.refuse(session, header.request, "REQUEST", error, now)

    def _end_subscriptions(self, session: Session, now: float) -> tuple[EndedSubscription, ...]:
        ended = []
        for key in list(session.subscriptions):
            if scope := _missing_scope(session, Subscribe(0, *key)):
                self._switch.session_changes.unsubscribe(session, Unsubscribe(0, *key), now)
                ended.append(EndedSubscription(*key, scope))
        return tuple(ended)

    def _end_functions(self, session: Session, now: float) -> tuple[EndedFunction, ...]:
        ended = []
        for function, registration in list(session.functions.items()):
            if scope := _missing_scope(session, registration):
                self._switch.session_changes.unregister(session, Unregister(0, function), now)
                ended.append(EndedFunction(function, scope))
        return tuple(ended)

    def _answer(self, session: Session, header: Request, answer: SessionRenewAnswer, now: float) -> None:
        self._switch.local_requests.answer(session, header.request, JSON if header.encoding == JSON else MSGPACK, answer, now)


def _missing_scope(session: Session, header: Header) -> str:
    try:
        check_frame(session.identity.grants, header, is_user=session.identity.issuer is not None)
    except PermissionDenied as error:
        return str(error.detail["scope"])
    return ""
