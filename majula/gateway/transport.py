"""The interface between the gateway actor and its transports: the native port, and HTTP with WebSockets."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Coroutine, Iterable
from typing import TYPE_CHECKING, Any, Protocol

from majula.gateway.mapped_paths import MappedPaths
from majula.gateway.session import Connection, ConnectRequest, Session
from majula.gateway.session_holdings import SessionHoldings
from majula.gateway.settings import GatewaySettings
from majula.gateway.turn_budget import Step
from majula.shedding import Holding

if TYPE_CHECKING:
    from majula.gateway.switch import Switch


class GatewayContext(Protocol):
    """What a transport can use of the gateway actor."""

    settings: GatewaySettings
    switch: Switch
    mapped_paths: MappedPaths
    session_holdings: SessionHoldings
    node_id: str

    @property
    def loop(self) -> asyncio.AbstractEventLoop:
        """The event loop of the gateway's process."""

    async def admit(self, connection: Connection, request: ConnectRequest) -> Session:
        """A session that owns its client id on this node. An older session of the id is closed if `secret` is its secret, if its
        client does not answer within 3 s, or by the other rules of `majula.routing.sessions`.

        Raises:
            Conflict: another session holds the id; the error names its client.
            InvalidRequest: the id is invalid.
            Unauthorized: another session has used this single-use token.
            PermissionDenied: the token's sessions may not have that id.
            Draining, Overloaded: this gateway accepts no more clients.
        If the caller is cancelled while it waits, the claim is withdrawn.
        """

    def attach(self, connection: Connection, request: ConnectRequest) -> Session:
        """A session that claims nothing: plain HTTP requests and event streams. Its client id is only a label.

        Raises:
            InvalidRequest, Draining, Overloaded: as for `admit`.
            LimitReached: more was sent than is allowed.
            PermissionDenied: as for `admit`, and for a single-use token, which only opens sessions that own their id.
            Conflict: a client with another identity has the id. This is not checked for a stream (`sse`), which sends nothing.
        """

    def wake(self) -> None:
        """Flush the outboxes at the end of this loop turn. Cheap: call it after every use of the switch."""

    def spawn(self, coroutine: Coroutine[Any, Any, None], *, name: str) -> asyncio.Task[None]:
        """Start a task. An exception that it does not catch ends the gateway, so catch every error that a client can cause."""

    def health(self) -> dict[str, object]:
        """`live`, `ready`, and the state of each role."""

    def waits_for(self) -> tuple[str, ...]:
        """What the node lacks to be ready, in words; empty: it has been ready since its start."""


def run_steps(context: GatewayContext, steps: Iterable[Step], now: float) -> None:
    """Carry out a step for each of many connections, such as a check of its deadlines, over as many turns as that takes."""
    for step in steps:
        context.switch.budget.run(step, now)
        context.wake()


class Transport(Protocol):
    """One transport of a gateway. The actor creates it without arguments by its dotted path."""

    async def start(self, context: GatewayContext, sockets: dict[str, socket.socket]) -> None:
        """Serve on those of these sockets that the settings name for this transport. It is called again with sockets that open
        later. An exception ends the gateway."""

    def apply_settings(self, settings: GatewaySettings) -> None:
        """Apply changed hosts, origins, `ip_allow` and certificate. If the certificate cannot be used, the log says why and the
        former one stays."""

    async def drain(self, deadline: float) -> None:
        """Close the listener, and let requests under way finish until loop time `deadline`. The switch has told the clients to
        reconnect."""

    async def stop(self) -> None:
        """Close all connections."""

    def holdings(self, *, in_kernel_too: bool) -> Iterable[Holding]:
        """Return the connections that hold `HOLDING_BYTES` or more beside their outbox, and may be ended for lack of memory.

        Args:
            in_kernel_too: the unsent bytes in the kernel count as held.
        """

    def statistics(self) -> dict[str, int | float | str]:
        """The figures of this transport in `status`."""
