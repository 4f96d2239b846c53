"""An open connection of `link:signaling`, with what that actor knows of its ways."""

from __future__ import annotations

from math import inf
from typing import NamedTuple

from majula.actors.io.udp import BatchSocket
from majula.kcp.conversation import Conversation
from majula.link.connection import Connection
from majula.messages import link
from majula.nat.netcheck import Endpoint
from majula.nat.port_search import Traffic
from majula.nat.ways import Ways


class FoundPort(NamedTuple):
    """The result of a port search: only this socket reaches the peer at `target`."""

    target: Endpoint
    udp: BatchSocket


class PeerPath:
    """An open connection with its ways. address: the peer's address for KCP."""

    def __init__(self, address: str, conversation: Conversation, connection: Connection, ways: Ways) -> None:
        assert connection.peer is not None
        self.peer = connection.peer.node_id
        self.key = connection.peer.key
        self.address = address
        self.conversation = conversation
        self.connection = connection
        self.ways = ways
        self.number = conversation.number.to_bytes(4, "little")
        self.used = self._last_direct = ways.confirmed
        """The way for which KCP has measured."""
        self.reported: link.WayChanged | None = None
        """What the router was told."""
        self.traffic = Traffic()
        self.propose_at = -inf
        """From when on this end may propose a port search."""
        self.confirm_at = -inf
        """From when on the server may be asked again about the peer's host, after it has not confirmed it."""
        self.search_problem = ""
        """Why the last port search has not begun; empty: it has."""
        self.found: FoundPort | None = None

    def follow_way(self) -> None:
        """Tell KCP that the way has changed.

        A slow line is mostly a node's own, which the relay shares. A new model would flood it, and so silence the way again.
        """
        sender = self.conversation.sender
        self.used = self.ways.confirmed
        if not sender.rate.is_slow or self.used not in (None, self._last_direct):
            sender.path_changed(has_failed=self.used is None)
        elif self.used is None:
            sender.probe_now()
        self._last_direct = self.used or self._last_direct

    def close_found(self) -> None:
        if self.found is not None:
            self.found.udp.close()
            self.found = None
