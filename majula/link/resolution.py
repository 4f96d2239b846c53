"""Which connection stays if two of one link lead to the same node. Between connections of different links, the router decides."""

from __future__ import annotations

from typing import Literal

from msgspec import Struct

from majula.link.connection import Connection
from majula.link.handshake import DIALER_BYTES
from majula.link.settings import LinkSettings
from majula.wire.mesh import HelloLink

Resolution = Literal["first", "replaces", "bulk", "duplicate", "stray"]
"""What becomes of a connection that has just opened.

    first       It is kept as the first connection to its node.
    replaces    It is kept, and the existing first connection ends.
    bulk        It is kept as a further connection.
    duplicate   It ends, because the existing first connection stays.
    stray       It ends, because it is a further connection whose link is gone.
"""


class ExistingConnection(Struct, frozen=True):
    """The first connection to a node, which is open already."""

    key: bytes
    boot_epoch: int
    link: bytes
    overdue_s: float
    """For how long the peer has been silent although it should beat often."""


def resolve_opened(new: Connection, existing: Connection | None, settings: LinkSettings, now: float) -> Resolution:
    """Decide about a connection that has just opened. `existing` is the first connection to the same node, if there is one."""
    hello = new.peer_hello()
    if existing is None or existing.peer is None:
        return resolve(hello, None, heartbeat_s=settings.heartbeat_s)

    peer = existing.peer
    heartbeat = existing.protocol.heartbeat
    heartbeat_s, _ = heartbeat.agreed
    rival = ExistingConnection(peer.key, peer.boot_epoch, peer.link, heartbeat.overdue_s(now))
    resolution = resolve(hello, rival, heartbeat_s=heartbeat_s)
    if resolution != "duplicate" or settings.type != "signaling" or peer.boot_epoch != hello.boot_epoch:
        return resolution

    # A peer has only one channel through the signaling server, so a second dial of the same side takes the place of its first.
    if new.is_dialed == existing.is_dialed:
        return "replaces"
    # Both sides may dial at once. They must keep the same connection, so both choose the one that the smaller id has dialed.
    has_smaller_id = settings.node_id < hello.node_id
    return "replaces" if new.is_dialed == has_smaller_id else "duplicate"


def resolve(new: HelloLink, existing: ExistingConnection | None, *, heartbeat_s: float) -> Resolution:
    """Decide about a connection that has just opened, given that the same side has dialed it and the existing one.

    That holds in all channels but the one through the signaling server.
    """
    if new.connection > 0:
        has_link = existing is not None and existing.link == new.link
        return "bulk" if has_link else "stray"
    if existing is None:
        return "first"

    if new.boot_epoch != existing.boot_epoch:
        # A later start with another key is the machine that was certified as the successor. Another start with the same key
        # gets this far only if both handshakes have overlapped, and its next attempt is held.
        is_successor = new.key != existing.key and new.boot_epoch > existing.boot_epoch
        return "replaces" if is_successor else "duplicate"

    # A dialer has one first connection at a time, so one that dials again has lost the existing connection.
    if is_same_dialer(new.link, existing.link):
        return "replaces"

    # Two channels of the peer lead here, and alternating between them would help nobody. So the existing connection stays
    # unless two of its heartbeats are overdue.
    is_alive = existing.overdue_s <= 2 * heartbeat_s
    return "duplicate" if is_alive else "replaces"


def is_same_dialer(link_id: bytes, other_link_id: bytes) -> bool:
    """Whether one dialer has made both ids of links."""
    return link_id[:DIALER_BYTES] == other_link_id[:DIALER_BYTES]
