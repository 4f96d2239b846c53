"""Runs the searches of `majula.nat.port_search`, one at a time. Part of `link:signaling`.

The end that has traffic proposes a search by `ready`, and the other one agrees by the same word. Before that, each lets the
server confirm the host that the other has named. When the prober has sent its probes, it says `probed`, and the binder begins.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from functools import partial
from secrets import SystemRandom
from typing import Final

from majula.actors.io.dialing import describe
from majula.actors.io.udp import BatchSocket
from majula.actors.io.waiting import until_first, until_set
from majula.actors.signaling.client import SignalingClient
from majula.actors.signaling.path import FoundPort, PeerPath
from majula.actorsystem.actor import MajulaActor
from majula.nat.netcheck import Endpoint
from majula.nat.port_search import PORTS, PROBES, SOCKETS, Pauses, Plan
from majula.system.sockets import Ancillary, bind_port, with_ttl
from majula.wire.mesh import PortSearch

_STEP_S: Final = 1 / 16
_PROBES_PER_STEP: Final = 16
_SOCKETS_PER_STEP: Final = 8
_PROBING_S: Final = _STEP_S * PROBES / _PROBES_PER_STEP
_BINDING_S: Final = _STEP_S * SOCKETS / _SOCKETS_PER_STEP
_ANSWER_S: Final = 5.0  # for each answer of the peer
_CONFIRM_AGAIN_S: Final = 5.0
_PROPOSE_AGAIN_S: Final = (2.0, 8.0)  # at random, so that nodes which wait for each other fall out of step

_random = SystemRandom()


class _Search:
    """The search that is under way."""

    def __init__(self, path: PeerPath, plan: Plan) -> None:
        self.path = path
        self.plan = plan
        self.is_peer_ready = asyncio.Event()
        self.has_peer_probed = asyncio.Event()
        self.is_needless = asyncio.Event()
        self.has_begun = False
        self.datagrams = 0
        self.sockets: list[BatchSocket] = []

    def close_sockets(self) -> None:
        while self.sockets:
            self.sockets.pop().close()


class PortSearches:
    """Decides when a port is searched for, and searches.

    Args:
        clock: the time of the ways.
        send_frame: sends inside a link.
        on_datagrams: called with what the peer sends to a found socket.
        on_end: called when a search has ended.
    """

    def __init__(
        self,
        actor: MajulaActor,
        client: SignalingClient,
        clock: Callable[[], float],
        *,
        send_frame: Callable[[PeerPath, PortSearch], None],
        on_datagrams: Callable[[PeerPath, list[bytes], FoundPort], None],
        on_end: Callable[[PeerPath], None],
    ) -> None:
        self._actor = actor
        self._client = client
        self._clock = clock
        self._send_frame = send_frame
        self._on_datagrams = on_datagrams
        self._on_end = on_end
        self._pauses = Pauses()
        self._search: _Search | None = None

    def sent_to(self, path: PeerPath) -> None:
        """Programs have sent to this peer in the last second."""
        now = self._clock()
        path.traffic.add(now)
        if path.traffic.is_steady(now) and now >= path.propose_at:
            self._start_if_allowed(path)

    def receive_frame(self, path: PeerPath, frame: PortSearch) -> None:
        if frame.step == "ready":
            self._start_if_allowed(path)
        search = self._search_of(path)
        if search is not None and frame.step == "ready":
            search.is_peer_ready.set()
        elif search is not None and frame.step == "probed":
            search.has_peer_probed.set()

    def follow(self, path: PeerPath) -> None:
        """End a search that has lost its purpose, and close a found socket whose way was given up."""
        if search := self._search_of(path):
            if not _is_allowed(path) or (plan := path.ways.port_plan()) is None or plan.hosts != search.plan.hosts:
                search.is_needless.set()
        elif path.found is not None and path.found.target != path.ways.direct:
            path.close_found()

    def link_ended(self, path: PeerPath) -> None:
        if search := self._search_of(path):
            search.is_needless.set()
            search.close_sockets()
        path.close_found()

    def describe(self, path: PeerPath) -> str:
        """The state of the search, as the end of the reason why a link is relayed; empty: no search can help."""
        plan = path.ways.port_plan()
        if plan is None:
            return ""
        if not path.ways.allows_port_search:
            return f"; no port search, as {self._actor.node_id} is metered or has signaling_server.port_search off"
        if not path.ways.peer_allows_port_search:
            return f"; no port search, as {path.peer} is metered, older than 0.4.0 or has signaling_server.port_search off"
        if path.search_problem:
            return f"; no port search, as {path.search_problem}"
        if self._search_of(path):
            return "; a port search is under way"
        if self._pauses.has_failed(plan):
            return "; a port search has found nothing, and steady traffic repeats it after a pause"
        return "; steady traffic begins a port search"

    def _search_of(self, path: PeerPath) -> _Search | None:
        return self._search if self._search is not None and self._search.path is path else None

    def _start_if_allowed(self, path: PeerPath) -> None:
        plan = path.ways.port_plan()
        if self._search is not None or plan is None or not _is_allowed(path):
            return
        now = self._clock()
        if now >= path.confirm_at and self._pauses.allows(plan, now):
            self._search = _Search(path, plan)
            self._actor.spawn(self._run(self._search), name="link.port_search")

    async def _run(self, search: _Search) -> None:
        path = search.path
        try:
            await until_first(search.is_needless.wait(), self._agree_and_search(search))
        finally:
            search.close_sockets()
            self._search = None
        path.propose_at = self._clock() + _random.uniform(*_PROPOSE_AGAIN_S)
        if search.has_begun:
            is_found = path.ways.direct is not None
            if is_found:
                self._pauses.succeeded(search.plan)
            host, _ = search.plan.target
            self._actor.event("link.port_search", peer=path.peer, host=host, datagrams=search.datagrams, found=int(is_found))
        self._on_end(path)

    async def _agree_and_search(self, search: _Search) -> None:
        search.path.search_problem = await self._agree(search)
        if search.path.search_problem:
            return
        search.has_begun = True
        ttl = self._pauses.begin(search.plan, self._clock())
        if search.plan.is_prober:
            await self._probe_ports(search, ttl)
        else:
            await self._bind_sockets(search)
        await asyncio.sleep(_ANSWER_S)  # `follow` ends this when a way is found

    async def _agree(self, search: _Search) -> str:
        """Ask the server, and then the peer. Returns why the search cannot begin; empty: it can."""
        path = search.path
        host, _ = search.plan.target
        if problem := await self._client.confirm_host(path.peer, path.key, host):
            path.confirm_at = self._clock() + _CONFIRM_AGAIN_S
            return problem
        if not search.is_peer_ready.is_set():
            self._send_frame(path, PortSearch("ready"))
            await until_set(search.is_peer_ready, _ANSWER_S)
        if not search.is_peer_ready.is_set():
            return f"{path.peer} was busy with another one, or pauses"
        # Also after a proposal: a busy peer may have dropped that, and its `ready` is then a proposal of its own.
        self._send_frame(path, PortSearch("ready"))
        return ""

    async def _probe_ports(self, search: _Search, ttl: int) -> None:
        host, _ = search.plan.target
        for port in _random.sample(PORTS, PROBES):
            probe = search.path.ways.probe((host, port), self._clock())
            self._client.send((host, port), [probe], with_ttl(host, ttl))
            search.datagrams += 1
            if search.datagrams % _PROBES_PER_STEP == 0:
                await asyncio.sleep(_STEP_S)
        self._send_frame(search.path, PortSearch("probed"))
        await asyncio.sleep(_BINDING_S)

    async def _bind_sockets(self, search: _Search) -> None:
        path = search.path
        target = search.plan.target
        await until_set(search.has_peer_probed, _PROBING_S + _ANSWER_S)
        while search.has_peer_probed.is_set() and search.datagrams < SOCKETS and path.found is None:
            try:
                udp = self._open_socket(partial(self._receive, search))
            except OSError as error:
                search.close_sockets()  # links and tunnels need the descriptors more
                path.search_problem = f"no socket could be opened ({describe(error)})"
                return
            search.sockets.append(udp)
            udp.send(path.ways.probe(target, self._clock()), target)
            search.datagrams += 1
            if search.datagrams % _SOCKETS_PER_STEP == 0:
                await asyncio.sleep(_STEP_S)

    def _open_socket(self, on_datagrams: Callable[[BatchSocket, list[bytes], Endpoint], None]) -> BatchSocket:
        def receive(datagrams: list[bytes], sender: Endpoint, ancillary: Ancillary) -> None:
            on_datagrams(udp, datagrams, sender)

        sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        try:
            bind_port(sock, ("", 0))
        except OSError:
            sock.close()
            raise
        udp = BatchSocket(self._actor.loop, sock, receive)
        return udp

    def _receive(self, search: _Search, udp: BatchSocket, datagrams: list[bytes], sender: Endpoint) -> None:
        """Keep the first socket that the peer reaches. The others close at once, so that the peer cannot choose one of them."""
        path = search.path
        if sender != search.plan.target:
            return
        if path.found is None and path.ways.is_authentic(datagrams[0]):
            search.sockets.remove(udp)
            search.close_sockets()
            path.found = FoundPort(sender, udp)
        if path.found is not None:
            self._on_datagrams(path, datagrams, path.found)


def _is_allowed(path: PeerPath) -> bool:
    return path.ways.allows_port_search and path.ways.peer_allows_port_search
