"""This part of the tunnel actor checks whether a service can be reached. Clients, other actors and other nodes ask for that.

To check a service behind another node, it opens a stream that carries no bytes. That node accepts the stream if the check
passes, and resets it otherwise.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from thespian.actors import ActorAddress

from majula.actors.io.streams import LinkedStreams
from majula.actors.tunnel.dialer import ServiceDialer
from majula.actors.tunnel.remote_listeners import RemoteListening
from majula.actors.tunnel.stream_side import StreamSide
from majula.actors.tunnel.tcp import TunnelSocket, why_unexposed
from majula.actors.tunnel.udp_services import UdpServices
from majula.actorsystem.actor import MajulaActor
from majula.errors import DeadlineExceeded, MajulaError
from majula.messages.proxy import CheckService, Outcome
from majula.stream import Stream
from majula.tunnel.failures import NODE_AWAY, Failure
from majula.tunnel.request import TunnelRequest, encode_request
from majula.tunnel.settings import Rule, TunnelSettings

# `tunnels.check` must end before the gateway gives up, which waits 10 s for the answer.
_CHECK_TIMEOUT_S = 8.0


class ServiceChecks:
    """The running checks of services.

    Args:
        why_away: returns why the node of a rule's service takes no connection, or an empty string.
    """

    def __init__(
        self,
        actor: MajulaActor,
        *,
        settings: Callable[[], TunnelSettings],
        streams: LinkedStreams,
        remote: RemoteListening,
        dialer: ServiceDialer,
        udp_services: UdpServices,
        why_away: Callable[[Rule], str],
    ) -> None:
        self._actor = actor
        self._settings = settings
        self._streams = streams
        self._remote = remote
        self._dialer = dialer
        self._udp_services = udp_services
        self._why_away = why_away

        # Each check at another node waits for a future, which completes when its stream opens or closes.
        self._pending: dict[Stream, asyncio.Future[Failure | None]] = {}
        # This is set once the router has sent all paths.
        self._paths_known = asyncio.Event()

    # --- requests

    async def check_tunnel(self, rule: Rule) -> str:
        """Return why a tunnel does not work, or an empty string if it does."""
        waiting_for = f"node {rule.at}"
        try:
            async with asyncio.timeout(_CHECK_TIMEOUT_S):
                # The listening node comes first. If it does not exist, the service would be blamed for not being exposed to it.
                if error := await self._remote.error(rule):
                    return error
                waiting_for = f"{rule.target} behind node {rule.node}"
                failure = await self._check_service(rule)
        except TimeoutError:
            return f"{waiting_for} did not answer within {_CHECK_TIMEOUT_S:g} s"
        if failure is None:
            return ""
        return failure.reason

    async def answer(self, check: CheckService, sender: ActorAddress) -> None:
        """Check a service for another actor, and send it the outcome."""
        rule = Rule(name=check.name[:128], listen="", node=check.node, target=check.target, protocol=check.protocol, at=check.at)
        try:
            async with asyncio.timeout(check.within_s):
                failure = await self._check_service(rule, only_asks=check.only_asks)
        except TimeoutError:
            reason = f"{check.target} behind node {check.node} did not answer within {check.within_s:g} s"
            failure = Failure(reason, DeadlineExceeded.code)
        except MajulaError as error:
            failure = Failure.of(error)

        if failure is None:
            outcome = Outcome(check.number, problem="")
        else:
            outcome = Outcome(check.number, problem=failure.reason, code=failure.code)
        self._actor.send(sender, outcome)

    async def check_locally(self, node: str, request: TunnelRequest) -> Failure | None:
        """Check a service behind this node with the rights of `node`. Return the failure, or None if the check passes."""
        if request.only_asks:
            return await why_unexposed(self._settings(), node, request.target, request.protocol)
        if request.protocol == "udp":
            return await self._udp_services.check(node, request.target)
        return await self._dialer.dial(node, request.target, on_connected=TunnelSocket.close)

    async def _check_service(self, rule: Rule, *, only_asks: bool = False) -> Failure | None:
        """Connect to a service once. With `only_asks`, just find out whether it is exposed."""
        request = TunnelRequest(rule.target, rule.name, rule.protocol, only_asks=only_asks)
        if rule.node == self._actor.node_id:
            listening_node = rule.at or rule.node
            return await self.check_locally(listening_node, request)

        await self._paths_known.wait()  # The actor may have just been started for this very rule.
        if reason := self._why_away(rule):
            return Failure(reason, NODE_AWAY)
        return await self._check_remotely(rule.node, request)

    async def _check_remotely(self, node: str, request: TunnelRequest) -> Failure | None:
        stream = self._streams.core.open(node, encode_request(request), self._streams.now)
        result: asyncio.Future[Failure | None] = self._actor.loop.create_future()
        self._pending[stream] = result
        self._streams.wake()
        try:
            return await result
        finally:
            del self._pending[stream]
            StreamSide(self._streams, stream, request, tunnel=None).leave()

    # --- events

    def paths_changed(self) -> None:
        """Let the waiting checks begin if the router has sent all paths."""
        if self._streams.knows_paths:
            self._paths_known.set()

    def stream_answered(self, stream: Stream, failure: Failure | None) -> None:
        """Complete the check that waits for this stream to open or close, if there is one."""
        result = self._pending.get(stream)
        if result is not None and not result.done():
            result.set_result(failure)
