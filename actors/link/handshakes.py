"""How the handshake of a new socket begins: what this node says in its HELLO, and how it judges the peer. Part of the link actor.

`majula.link.handshake` has the rules. This module adds the node's identity, random numbers and the wall clock.
"""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable, Mapping

from majula.actors.link.sockets import LinkSocket
from majula.identity.keys import NodeKeys
from majula.identity.trust import Trust
from majula.link.dialing import SPARE
from majula.link.handshake import LINK_BYTES, NONCE_BYTES, LocalSide, make_hello
from majula.link.protocol import LinkProtocol
from majula.link.send_queue import SendQueue
from majula.link.settings import LinkSettings
from majula.link.targets import Targets
from majula.wire.sizes import MAX_MESSAGE_BYTES


class Handshakes:
    """Begins the handshakes of one link.

    Args:
        targets: knows to which link a dialed connection belongs.
        known_keys: returns the present key of each known node.
    """

    def __init__(self, keys: NodeKeys, trust: Trust, targets: Targets, known_keys: Callable[[], Mapping[str, bytes]]) -> None:
        self._keys = keys
        self._trust = trust
        self._targets = targets
        self._known_keys = known_keys

    def begin(self, sock: LinkSocket, settings: LinkSettings, now: float, *, silence_s: float) -> LinkProtocol:
        """Return the protocol for a new socket, with its HELLO queued. After `silence_s`, its peer is overdue."""
        hello = make_hello(
            settings,
            self._keys,
            link=self._targets.link_of(sock.dialer, sock.slot, secrets.token_bytes(LINK_BYTES)),
            # A spare is meant to replace the stalled first connection, so it takes that number.
            connection=0 if sock.slot == SPARE else sock.slot,
            expects=sock.expects,
            nonce=secrets.token_bytes(NONCE_BYTES),
            clock_ms=round(1e3 * time.time()),
        )
        return LinkProtocol(
            LocalSide(hello, is_dialer=sock.dialer is not None, peer_id=sock.expects, certificate=sock.certificate),
            self._trust,
            self._known_keys,
            send_queue=SendQueue(mark_frames=settings.send_queue_size, mark_bytes=settings.queue_bytes),
            heartbeat_s=settings.heartbeat_s,
            silence_s=silence_s,
            message_bytes=MAX_MESSAGE_BYTES,
            now=now,
            is_strict=settings.is_strict,
            metered_s=settings.metered_s,
        )
