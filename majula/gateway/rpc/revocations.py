"""Ends the calls whose callers have lost the right to make them.

Rights are checked when a call begins. But a stream or a fetch can outlast the renewal of its session's token, or a change of the
policy for other nodes.
"""

from __future__ import annotations

from collections.abc import Callable

from majula.auth import denied
from majula.auth.remote_policy import RemotePolicy
from majula.errors import MajulaError
from majula.gateway.egress import Endpoint
from majula.gateway.permissions import denied_to_node
from majula.gateway.rpc.plans import OpenCall
from majula.gateway.rpc.user_calls import UserCalls
from majula.gateway.session import Session
from majula.rpc.pending import PendingCalls
from majula.wire.reserved import is_fetch


class Revocations:
    """Checks the calls of one gateway again when rights have changed.

    Args:
        started: the gateway's calls that are at their providers. This class only reads them.
        users: has the calls that wait to be started.
        abort: fails a started call with an error, and cancels it at its provider.
    """

    def __init__(
        self,
        started: PendingCalls[Endpoint, Endpoint],
        users: UserCalls,
        *,
        abort: Callable[[OpenCall, MajulaError, float], None],
    ) -> None:
        self._started = started
        self._users = users
        self._abort = abort

    def end_forbidden(self, session: Session, now: float) -> None:
        """End the calls and streams of a client that its new token does not allow."""
        for call in self._started.find_origin(session):
            missing_scope = session.identity.grants.missing("call", call.context.header.function)
            if missing_scope:
                self._abort(call, denied(missing_scope), now)
        for call in self._users.surplus_streams(session):
            self._abort(call, self._users.too_many_streams(session), now)
        self._users.renewed(session, now)

    def end_denied_fetches(self, policy: RemotePolicy, now: float) -> None:
        """End the waiting fetches of other nodes that this policy does not allow. They would get the next messages."""
        for call in self._started.all():
            node = call.origin.node
            function = call.context.header.function
            if not node or not is_fetch(function):
                continue
            missing_scope = policy.rights(node).grants.missing("call", function)
            if missing_scope:
                self._abort(call, denied_to_node(node, missing_scope), now)
