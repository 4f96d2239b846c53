"""Tunnels whose port is one of another node. That node has each as a temporary tunnel, while this one repeats its request.

Pure: time goes in, requests come out.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import count
from math import inf

import msgspec

from majula import roles
from majula.errors import NoSuchNode, NotNow, from_code
from majula.messages.operations import NodeRequest, OperationResponse
from majula.tunnel.operations import OPEN, TunnelOpenRequest
from majula.tunnel.settings import Rule
from majula.wire.options import without_defaults

REPEAT_S = 5.0
LEASE_S = 30.0 + REPEAT_S
"""How long the other node keeps a port: it closes 30 s after this node has gone, and outlasts a shorter cut of the link."""
AWAY_S = 1.0
"""Time until another attempt if a node on the way could not serve the request."""


class RemoteListener(msgspec.Struct, eq=False):
    """The port of one rule.

    number: the number that its requests carry. due_at: time of the next one.
    boot_epoch: which start of the other node was reachable last.
    is_open: the other node has confirmed the port. error: why it has not; empty: it has not answered.
    """

    rule: Rule
    number: int
    due_at: float
    boot_epoch: int = 0
    is_open: bool = False
    error: str = ""


class RemoteListeners:
    """The ports that the rules of one node have at other nodes.

    Args:
        node_id: the id of this node.
    """

    def __init__(self, node_id: str) -> None:
        self._node_id = node_id
        self._listeners: dict[tuple[str, str], RemoteListener] = {}
        self._closing: list[NodeRequest] = []
        self._numbers = count(1)

    def get(self, rule: Rule) -> RemoteListener | None:
        """The state of a rule; None: this node listens itself."""
        return self._listeners.get((rule.socket, rule.name))

    def apply(self, rules: Iterable[Rule], now: float) -> None:
        """Apply the present rules of the node."""
        wanted = {(rule.socket, rule.name): rule for rule in rules if rule.at}
        for port in self._listeners.keys() - wanted.keys():
            self._closing.append(self._request(self._listeners.pop(port), for_s=0.0))
        for port, rule in wanted.items():
            listener = self._listeners.get(port)
            if listener is None:
                self._listeners[port] = RemoteListener(rule, next(self._numbers), now)
            elif listener.rule != rule:
                listener.rule = rule
                listener.due_at = now

    def paths_changed(self, boot_epoch: Callable[[str], int], now: float) -> None:
        """Nodes may have become reachable, have restarted or be gone. boot_epoch: gives a node's epoch, or 0 without a path."""
        for listener in self._listeners.values():
            present = boot_epoch(listener.rule.at)
            if present != listener.boot_epoch:
                listener.boot_epoch = present
                listener.due_at = now

    def forget(self) -> None:
        """This node stops: the ports stay open for `LEASE_S`, in case it starts again."""
        self._listeners.clear()

    def rule_of(self, node: str, name: str) -> Rule | None:
        """The rule that another node knows by this name; None: this node has none for it."""
        rules = (listener.rule for listener in self._listeners.values())
        return next((rule for rule in rules if rule.at == node and self._name(rule) == name), None)

    def take(self, now: float) -> list[NodeRequest]:
        """The requests to send now."""
        # These come first, because a renamed rule has the same port.
        found = self._closing
        self._closing = []
        for listener in self._listeners.values():
            if listener.due_at <= now:
                listener.due_at = now + REPEAT_S
                found.append(self._request(listener, for_s=LEASE_S))
        return found

    def next_deadline(self) -> float:
        """When `take` has something to return; inf: never."""
        return -inf if self._closing else min((listener.due_at for listener in self._listeners.values()), default=inf)

    def answered(self, response: OperationResponse, now: float) -> RemoteListener | None:
        """A request has its answer. Returns the listener if its port was opened or refused, and that is new."""
        listener = next((found for found in self._listeners.values() if found.number == response.number), None)
        if listener is None:
            return None  # its rule is gone
        before = listener.is_open, listener.error
        if not response.code:
            listener.is_open = True
            listener.error = ""
        else:
            error = from_code(response.code, response.message, response.detail)
            is_away = isinstance(error, NoSuchNode)
            listener.is_open = False
            listener.error = error.message if is_away else f"node {listener.rule.at}: {error.message}"
            if is_away or isinstance(error, NotNow):
                listener.due_at = now + AWAY_S
                return None
        return listener if (listener.is_open, listener.error) != before else None

    def _request(self, listener: RemoteListener, *, for_s: float) -> NodeRequest:
        rule = listener.rule
        request = TunnelOpenRequest(
            to=rule.node,
            target=rule.target,
            listen=rule.listen,
            for_s=for_s,
            name=self._name(rule),
            proxy_protocol=rule.proxy_protocol,
            protocol=rule.protocol,
        )
        return NodeRequest(listener.number, roles.TUNNEL, rule.at, OPEN.name, msgspec.msgpack.encode(without_defaults(request)))

    def _name(self, rule: Rule) -> str:
        # With this node: others may have a rule of the same name there. Names have at most 128 characters.
        return f"{rule.name}@{self._node_id}"[-128:]
