"""Messages between the proxy manager and the tunnel actor.

proxy_manager -> tunnel     OpenSockets, CheckService, ProxyStops
tunnel -> proxy_manager     Outcome, for each of them; DialFailed, NodeChanged
"""

from __future__ import annotations

from typing import Literal

from msgspec import Struct

from majula.messages.base import Message


class ProxySocket(Struct, frozen=True, array_like=True):
    """A socket of the tunnel actor that leads to a service.

    Args:
        host, port: its address, which the proxy manager has reserved.
        name: the name of the proxy, or the mapped path.
        node, target: the node of the service, and its `host:port`.
        rights: the rights of a mapped path, as in a tunnel's `Rule`.
        group: the same for the targets of one proxy, or the socket's name for a mapped path. Empty: it is for checks or for a
            former target, and its connections do not wait for the node.
        is_up: its checks pass, so it takes the connections of its group whose node is away.
    """

    host: str
    port: int
    name: str
    node: str
    target: str
    rights: tuple[tuple[str, str, str], ...] = ()
    group: str = ""
    is_up: bool = False


class OpenSockets(Message, frozen=True, array_like=True, tag="proxy.OpenSockets"):
    """Listen on exactly these sockets, given by name. The connections of a closed one stay."""

    number: int
    sockets: dict[str, ProxySocket]


class CheckService(Message, frozen=True, array_like=True, tag="proxy.CheckService"):
    """Connect to a service once. protocol, at: as in the rule of a tunnel. only_asks: see whether it is exposed, and no more."""

    number: int
    name: str
    node: str
    target: str
    within_s: float
    protocol: Literal["tcp", "udp"] = "tcp"
    at: str = ""
    only_asks: bool = False


class DialFailed(Message, frozen=True, array_like=True, tag="proxy.DialFailed"):
    """A connection of this socket has not reached its service."""

    socket: str


class NodeChanged(Message, frozen=True, array_like=True, tag="proxy.NodeChanged"):
    """The node of a target has gone, restarted or returned."""

    node: str


class ProxyStops(Message, frozen=True, array_like=True, tag="proxy.ProxyStops"):
    """nginx ends after its last request. End the connections that it would wait for in vain."""


class Outcome(Message, frozen=True, array_like=True, tag="proxy.Outcome"):
    """The answer to OpenSockets or CheckService.

    problem: why it has failed; empty: it has not. code: the error's code, see `majula.tunnel.failures`.
    """

    number: int
    problem: str
    code: str = ""
