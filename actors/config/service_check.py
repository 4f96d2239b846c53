"""Ask whether the service of a new tunnel is exposed, so that the answer can say if the tunnel leads nowhere.

Nobody connects to the service: a debugger or `nc -l` takes only one connection.
"""

from __future__ import annotations

from urllib.parse import urlencode

from majula import roles
from majula.actorsystem.actor import MajulaActor
from majula.config.schema.tunnel import TunnelRule
from majula.errors import DeadlineExceeded, NotNow, PermissionDenied
from majula.messages.proxy import CheckService, Outcome
from majula.tunnel.operations import EXPOSE

# The port is open already, and its answer must come well before the deadline of the request.
_PEER_S = 2.0
_ANSWER_S = 3.0


async def service_warning(actor: MajulaActor, rule: TunnelRule) -> str:
    """What the owner of the tunnel should know; empty: the service is exposed."""

    def check(number: int) -> CheckService:
        return CheckService(number, rule.name, rule.node, rule.target, _PEER_S, rule.protocol, rule.at, only_asks=True)

    try:
        outcome = await actor.ask(roles.TUNNEL, check, Outcome, _ANSWER_S, across_restarts=True)
    except NotNow:
        return f"the tunnel at {rule.listen} was not checked, because the tunnel actor does not answer"
    if not outcome.problem:
        return ""
    if outcome.code == DeadlineExceeded.code:  # a slow line says nothing about the service
        return f"the tunnel at {rule.listen} was not checked, because node {rule.node} did not answer within {_PEER_S:g} s"
    warning = f"the tunnel at {rule.listen} is made, but does not work yet: {outcome.problem}"
    if outcome.code != PermissionDenied.code:
        return warning
    query = urlencode({"target": rule.target, "to": rule.at or actor.node_id}, safe=":")
    request = f"{EXPOSE.method} /majula/v1{EXPOSE.path}?{query}"
    return f"{warning}. To expose it by HTTP, send `{request}` to a gateway of node {rule.node}, with one `to` for each `--to`"
