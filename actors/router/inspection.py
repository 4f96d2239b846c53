"""The operations that show the mesh as this router sees it. They change no link and no table."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable

import msgspec

from majula.actors.router.members import Members
from majula.actorsystem.serving import serves
from majula.errors import MajulaError
from majula.messages.operations import Caller
from majula.operations import rfc3339
from majula.routing import listing
from majula.routing.clients import ClientDirectory
from majula.routing.health import worth_a_ping
from majula.routing.last_seen import Sighting
from majula.routing.node import RouterCore
from majula.routing.operations import (
    LINKS,
    NODES,
    PING,
    ROUTES,
    TRACE,
    WHY,
    LinksAnswer,
    LinksRequest,
    NodesAnswer,
    NodesRequest,
    PingAnswer,
    PingRequest,
    RoutesAnswer,
    RoutesRequest,
    TraceAnswer,
    TraceRequest,
    WhyAnswer,
    WhyRequest,
)
from majula.routing.why import why

# A list of nodes pings so many of them. A metered node gets more time, because its radio may have to wake.
_MAX_PINGED_NODES = 64
_PING_TIMEOUT_S = 1.0
_METERED_PING_TIMEOUT_S = 3.0

# A status or a list of nodes names so many unreachable nodes.
_MAX_NAMED_NODES = 16


class MeshInspection:
    """Answers these operations for the router's actor.

    Args:
        members: None if this node belongs to no mesh.
        precise_time: the loop's clock, with a resolution that can measure a round trip.
        step: carries out the effects of the core.
    """

    def __init__(
        self,
        core: RouterCore,
        members: Members | None,
        directory: ClientDirectory,
        *,
        loop: asyncio.AbstractEventLoop,
        precise_time: Callable[[], float],
        step: Callable[[], None],
    ) -> None:
        self._core = core
        self._members = members
        self._directory = directory
        self._loop = loop
        self._precise_time = precise_time
        self._step = step

    @serves(PING)
    async def ping(self, request: PingRequest, caller: Caller) -> PingAnswer:
        answer: asyncio.Future[PingAnswer] = self._loop.create_future()
        self._core.ping(answer, request.target, request.wait_s, self._precise_time())
        self._step()
        return await answer

    @serves(TRACE)
    async def trace(self, request: TraceRequest, caller: Caller) -> TraceAnswer:
        answer: asyncio.Future[TraceAnswer] = self._loop.create_future()
        self._core.trace(answer, request.target, request.wait_s, self._precise_time())
        self._step()
        return await answer

    @serves(NODES)
    async def list_nodes(self, request: NodesRequest, caller: Caller) -> NodesAnswer:
        rtts_ms: dict[str, float] = {}
        if request.measure:
            nodes = worth_a_ping(self._core, self._loop.time())[:_MAX_PINGED_NODES]
            results = await asyncio.gather(*(self._measure_rtt_ms(node, caller) for node in nodes))
            rtts_ms = dict(zip(nodes, results, strict=True))

        sightings: dict[str, Sighting] = {}
        if self._members is not None:
            sightings = await self._members.sightings(self._core.node_id, with_unseen=request.all)

        rows = listing.nodes(self._core, clients=len(self._directory), when=self._format_time).nodes
        measured_rows = [msgspec.structs.replace(row, rtt_ms=rtts_ms.get(row.node, row.rtt_ms)) for row in rows]
        answer = listing.machines(
            self._core,
            measured_rows,
            seen=sightings,
            with_absent=request.all,
            now=self._loop.time(),
            now_wall_s=time.time(),
            unanswered={node for node, rtt_ms in rtts_ms.items() if rtt_ms < 0},
        )
        if request.all:
            return answer
        # The short list has no rows for absent nodes, and only names some of them.
        return msgspec.structs.replace(answer, absent=tuple(self._absent_nodes()[:_MAX_NAMED_NODES]))

    @serves(LINKS)
    def list_links(self, request: LinksRequest, caller: Caller) -> LinksAnswer:
        return self.describe_links(request.peer)

    @serves(ROUTES)
    def list_routes(self, request: RoutesRequest, caller: Caller) -> RoutesAnswer:
        return listing.routes(self._core, destination=request.destination)

    @serves(WHY)
    def explain(self, request: WhyRequest, caller: Caller) -> WhyAnswer:
        return why(self._core, source=request.source, target=request.target, now=self._loop.time())

    def describe_links(self, peer: str) -> LinksAnswer:
        """Describe the links to a node, or all links and channels if `peer` is empty."""
        return listing.links(self._core, peer=peer, when=self._format_time)

    def statistics(self) -> dict[str, int | float | str]:
        """Return the figures about the members that this node does not reach."""
        absent = self._absent_nodes()
        unreachable = [*sorted(self._core.reach.stalled), *reversed(self._core.reach.away), *absent]
        return {"nodes_absent": len(absent), "unreachable_names": " ".join(unreachable[:_MAX_NAMED_NODES])}

    async def _measure_rtt_ms(self, node: str, caller: Caller) -> float:
        """Ping a node. Returns the round-trip time, or -1 if the ping fails."""
        timeout_s = _PING_TIMEOUT_S
        if self._core.reach.is_behind_meter(node):
            timeout_s = _METERED_PING_TIMEOUT_S
        try:
            answer = await self.ping(PingRequest(node, timeout_s), caller)
        except MajulaError:
            return -1.0
        return answer.rtt_ms

    def _absent_nodes(self) -> list[str]:
        """Return the members that this node has seen, but that the core does not list. The last one to go comes first."""
        if self._members is None:
            return []
        absent = []
        for node, sighting in reversed(self._members.last_seen.nodes.items()):
            is_listed = node in self._core.reach.rows or node in self._core.reach.away
            if not is_listed and not self._members.trust.refusal(node, sighting.key):
                absent.append(node)
        return absent

    def _format_time(self, loop_time: float) -> str:
        """Convert a time of the loop's clock to an ISO 8601 timestamp in UTC."""
        age_s = self._loop.time() - loop_time
        return rfc3339(time.time() - age_s, "milliseconds")
