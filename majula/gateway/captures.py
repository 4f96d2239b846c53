"""What a gateway does so that the stores of its node capture each publication that it confirms.

A publisher must not be faster than a store. So the gateway counts the bytes that it confirms on captured topics, and its actor
asks the stores whether they have caught up. A publication that does not fit into the window of those bytes waits for that
answer, undelivered, and its publisher is not read. Holding publishers only afterwards would let each of them exceed the window.

At the node's stop, the client of a store stays connected, and reads its last messages after all gateways have drained. So each
gateway ends its drain with two steps. It confirms no further publication on captured topics. And it makes sure that the other
gateways have read the earlier ones, because the store may be a client of any of them.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Final

from majula.errors import Draining
from majula.gateway.egress import Egress
from majula.gateway.mesh.peers import Peer
from majula.gateway.session import Session
from majula.gateway.settings import GatewaySettings
from majula.messages.base import Role
from majula.topics.names import levels_match
from majula.wire.frames import Span, encode_frame
from majula.wire.headers import Ping, Pong

CLIENT_PREFIX: Final = "capture:"
"""How the id of the client begins by which a store captures."""

_OVERHEAD_BYTES: Final = 256  # Queues also limit the number of their messages, so a tiny one must count.


def is_capturing(session: Session) -> bool:
    """Whether a store of this node captures by this session."""
    return session.is_needed and session.client_id.startswith(CLIENT_PREFIX)


class Captures:
    """The confirmed publications on captured topics at one gateway.

    Args:
        peers: the other gateways, as the switch keeps them.
    Attributes:
        patterns: the levels of each captured pattern.
        pending_bytes: the confirmed bytes with which the stores may not have caught up.
        ask_stores: is called when the actor must ask the stores, and then call `caught_up`.
        deferred: the frames that wait, by their sessions. Those of a session are from one read of its transport.
        receive: serves frames of a client. `ClientIngress` sets it.
    """

    receive: Callable[[Session, bytes, Sequence[Span], float], None]

    def __init__(self, settings: GatewaySettings, egress: Egress, peers: Mapping[Role, Peer]) -> None:
        self.pending_bytes = 0
        self.ask_stores: Callable[[], None] = lambda: None
        self.deferred: dict[Session, list[tuple[bytes, Sequence[Span]]]] = {}
        self._egress = egress
        self._peers = peers
        self._held: list[Callable[[], None]] = []
        self._pinged: set[Role] = set()
        self._is_closed = False
        self.apply_settings(settings)

    def apply_settings(self, settings: GatewaySettings) -> None:
        self.patterns = [pattern.split(".") for capture in settings.captures.values() for pattern in capture]
        # The windows of all gateways together fill half the queue of a store's client.
        queues = (settings.limits.queue_bytes, *settings.other_queue_bytes)
        self._window_bytes = min(queues) // 2 // len(queues)

    def must_wait(self, topic: str, size_bytes: int) -> bool:
        """Return whether the stores must catch up before this publication is confirmed. A lone one may have any size."""
        is_beyond_window = self.pending_bytes > 0 and self.pending_bytes + size_bytes > self._window_bytes
        return is_beyond_window and self._is_captured(topic)

    def admit(self, topic: str, size_bytes: int) -> None:
        """Count a publication that is about to be confirmed.

        Raises:
            Draining: no store would capture it any more.
        """
        if not self._is_captured(topic):
            return
        if self._is_closed:
            raise Draining("this node is stopping, so its store would not capture the message; publish it again")
        self.pending_bytes += size_bytes + _OVERHEAD_BYTES
        # A store that keeps up answers before the window is full.
        if self.pending_bytes > self._window_bytes // 4:
            self.ask_stores()

    def hold(self, release: Callable[[], None]) -> None:
        """Call `release` after the next answer of the stores."""
        self._held.append(release)
        self.ask_stores()

    def defer(self, session: Session, chunk: bytes, spans: Sequence[Span]) -> None:
        """Keep a publication that must wait, or frames of its client behind it, until the next answer of the stores."""
        self.deferred.setdefault(session, []).append((chunk, spans))
        session.backpressure = self.hold
        self.ask_stores()

    def caught_up(self, size_bytes: int, now: float) -> None:
        """Note that the stores have taken so many of the pending bytes, and let the publishers go on in their order."""
        self.pending_bytes -= size_bytes
        deferred = self.deferred
        self.deferred = {}
        for session, reads in deferred.items():
            for chunk, spans in reads:
                self.receive(session, chunk, spans, now)

        # A publisher whose frames are deferred again has new backpressure, so its transport goes on waiting.
        held = self._held
        self._held = []
        for release in held:
            release()

    def _is_captured(self, topic: str) -> bool:
        levels = topic.split(".")
        return any(levels_match(pattern, levels) for pattern in self.patterns)

    def close(self, now: float) -> None:
        """Confirm no further captured publication, and ping the node's other gateways behind the earlier ones."""
        self._is_closed = True
        for role, peer in self._peers.items():
            if not peer.node and self._egress.answer(peer, encode_frame(Ping()), now):
                self._pinged.add(role)

    def answer_ping(self, peer: Peer, now: float) -> None:
        """Tell another gateway that this one has read all its frames before the ping."""
        self._egress.answer(peer, encode_frame(Pong()), now)

    def take_pong(self, peer: Peer) -> None:
        self._pinged.discard(peer.role)

    def awaits_pong(self) -> bool:
        """Whether a running gateway may not have read all confirmed publications yet."""
        return any(role in self._peers for role in self._pinged)
