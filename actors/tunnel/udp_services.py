"""Sockets to the UDP services that this node reaches for tunnels, one for each client. Part of the tunnel actor."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from functools import partial
from typing import Any

from msgspec import field

from majula.actors.io.udp import UdpSocket
from majula.actors.tunnel.tcp import describe, exposed_addresses, find_exposed
from majula.actorsystem.actor import MajulaActor
from majula.errors import MajulaError, PermissionDenied
from majula.system.sockets import Ancillary
from majula.tunnel.failures import Failure
from majula.tunnel.request import TunnelRequest, split_target
from majula.tunnel.settings import TunnelSettings
from majula.tunnel.udp_flows import Flow, Flows

# After a refusal the target is resolved and checked again, but not for every datagram.
_RETRY_S = 1.0
# What waits for the addresses of services, of all flows together.
_WAITING_BYTES = 16 << 20
# How long a check waits for a refusal.
_CHECK_S = 0.5


def _cost(data: bytes) -> int:
    """What a waiting datagram counts: also an empty one takes memory."""
    return len(data) + 64


class ServiceFlow(Flow, eq=False, kw_only=True):
    """The datagrams between a client at `node`, which may be this one, and a service."""

    node: str
    number: int
    """The number of the flow, chosen by `node`."""
    request: TunnelRequest
    socket: UdpSocket | None = None
    """Connected to `address`; None: there is none yet, or the service cannot be reached."""
    address: str = ""
    task: asyncio.Task[None] | None = None
    """Looks for the addresses of the service."""
    waiting: list[bytes] = field(default_factory=list)
    """Datagrams that wait for the socket."""
    others: list[str] = field(default_factory=list)
    """Further addresses of the service, until it has answered."""
    unanswered: bytes | None = None
    """The last datagram, while there are `others`."""
    retry_at: float = 0.0


class UdpServices:
    """All flows to services.

    Args:
        on_answer: called with each datagram of a service.
        on_refused: called with the reason why a service cannot be reached. Later datagrams try it again.
    """

    def __init__(
        self,
        actor: MajulaActor,
        settings: TunnelSettings,
        on_answer: Callable[[ServiceFlow, bytes], None],
        on_refused: Callable[[ServiceFlow, str], None],
    ) -> None:
        self._actor = actor
        self._settings = settings
        self._on_answer = on_answer
        self._on_refused = on_refused
        self._flows: Flows[ServiceFlow] = Flows()
        self._waiting_bytes = 0
        self.lost = 0
        """Datagrams that did not reach a socket."""

    def __len__(self) -> int:
        return len(self._flows)

    def apply_settings(self, settings: TunnelSettings) -> None:
        """Apply what is exposed, also to the flows that there are: they may never end by themselves."""
        self._settings = settings
        refusals: dict[tuple[str, str, str], str] = {}
        for flow in self._flows:
            flow.others = []  # perhaps no longer exposed
            if flow.socket is not None:
                what = flow.node, flow.request.target, flow.address
                if what not in refusals:
                    refusals[what] = self._refusal(*what)
                if refusals[what]:
                    self._refuse(flow, refusals[what])

    def _refusal(self, node: str, target: str, address: str) -> str:
        try:
            exposed_addresses(self._settings, node, target, (address,), "udp")
        except (PermissionDenied, OSError) as error:  # OSError: this process has no descriptor left to look at the address
            return describe(error)
        return ""

    def send(self, node: str, number: int, request: TunnelRequest, data: bytes) -> None:
        """Send a datagram of a client to its service."""
        now = self._actor.loop.time()
        group = (node, request.rule)
        flow = self._flows.find(group, number)
        if flow is None or flow.request.target != request.target:
            if flow is not None:
                self._end(flow)
            flow = ServiceFlow(group=group, key=number, node=node, number=number, request=request)
            if len(self._flows) >= self._settings.connections:
                self.lost += 1
                self._on_refused(flow, f"node {self._actor.node_id} has {len(self._flows)} clients of UDP services already")
                return
            replaced = self._flows.add(flow, now)
            if replaced is not None:
                self._end(replaced)
        self._flows.used(flow, now)
        if flow.socket is not None:
            self._send(flow, flow.socket, data)
        elif now < flow.retry_at or self._waiting_bytes + _cost(data) > _WAITING_BYTES:
            self.lost += 1
        else:
            flow.waiting.append(data)
            self._waiting_bytes += _cost(data)
            if flow.task is None:
                flow.task = self._actor.spawn(self._find_service(flow), name="tunnel.find_service")

    def end_idle(self, now: float) -> None:
        """End the flows that were idle for a minute."""
        for flow in self._flows.remove_idle(now):
            self._end(flow)

    def close(self) -> None:
        """End all flows."""
        for flow in self._flows:
            self._end(flow)

    async def check(self, node: str, target: str) -> Failure | None:
        """Send an empty datagram to a service for a node. Returns why it does not arrive; None: nobody has refused it, which is
        all that UDP can tell."""
        failure = None
        try:
            for address in await find_exposed(self._settings, node, target, "udp"):
                refused: asyncio.Future[OSError] = self._actor.loop.create_future()
                sock = self._open(address, target, lambda data, sender, to: None, partial(_resolve, refused))
                try:
                    sock.send(b"")
                    async with asyncio.timeout(_CHECK_S):
                        failure = Failure(self._reason(target, await refused))
                except TimeoutError:
                    return None
                finally:
                    sock.close()
        except MajulaError as error:
            return Failure.of(error)
        except OSError as error:
            return Failure(describe(error))
        return failure

    # --- inside

    async def _find_service(self, flow: ServiceFlow) -> None:
        """Find the addresses of the service, and send what waits for them."""
        try:
            flow.others = await find_exposed(self._settings, flow.node, flow.request.target, "udp")
        except (MajulaError, OSError) as error:
            self._refuse(flow, describe(error))
        else:
            self._connect(flow, "")
        flow.task = None

    def _connect(self, flow: ServiceFlow, reason: str) -> None:
        """Use the next address of the service. reason: why the last one cannot be reached."""
        while flow.others:
            flow.address = flow.others.pop(0)
            received = partial(self._received, flow)
            refused = partial(self._not_delivered, flow)
            try:
                sock = flow.socket = self._open(flow.address, flow.request.target, received, refused)
            except OSError as error:
                reason = self._reason(flow.request.target, error)
                continue
            for data in self._take_waiting(flow):
                self._send(flow, sock, data)
            return
        self._refuse(flow, reason)

    def _open(
        self,
        address: str,
        target: str,
        on_received: Callable[[bytes, Any, Ancillary], None],
        on_refused: Callable[[OSError], None],
    ) -> UdpSocket:
        sock = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM)
        try:
            sock.connect((address, split_target(target)[1]))
        except OSError:
            sock.close()
            raise
        return UdpSocket(self._actor.loop, sock, on_received, on_refused)

    def _send(self, flow: ServiceFlow, sock: UdpSocket, data: bytes) -> None:
        if flow.others:
            flow.unanswered = data
        if not sock.send(data):
            self.lost += 1

    def _received(self, flow: ServiceFlow, data: bytes, _sender: Any, _came_to: Ancillary) -> None:
        flow.others = []
        flow.unanswered = None
        self._flows.used(flow, self._actor.loop.time())
        self._on_answer(flow, data)

    def _not_delivered(self, flow: ServiceFlow, error: OSError) -> None:
        """No program listens there, or no route leads there: the network has said so."""
        self._disconnect(flow)
        if flow.unanswered is not None:
            flow.waiting = [flow.unanswered]
            flow.unanswered = None
            self._waiting_bytes += _cost(flow.waiting[0])
        self._connect(flow, self._reason(flow.request.target, error))

    def _reason(self, target: str, error: OSError) -> str:
        return f"node {self._actor.node_id} cannot reach {target} by UDP: {describe(error)}"

    def _refuse(self, flow: ServiceFlow, reason: str) -> None:
        self.lost += len(self._take_waiting(flow))
        self._disconnect(flow)
        flow.retry_at = self._actor.loop.time() + _RETRY_S
        self._on_refused(flow, reason)

    def _take_waiting(self, flow: ServiceFlow) -> list[bytes]:
        waiting = flow.waiting
        flow.waiting = []
        self._waiting_bytes -= sum(map(_cost, waiting))
        return waiting

    def _disconnect(self, flow: ServiceFlow) -> None:
        if flow.socket is not None:
            flow.socket.close()
            flow.socket = None

    def _end(self, flow: ServiceFlow) -> None:
        self._flows.remove(flow)
        self._take_waiting(flow)
        self._disconnect(flow)
        if flow.task is not None:
            flow.task.cancel()


def _resolve(future: asyncio.Future[OSError], error: OSError) -> None:
    if not future.done():
        future.set_result(error)
