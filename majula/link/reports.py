"""The messages that describe the link to one peer: `Up` for the router, and `Measured` for the router and telemetry."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from majula.link.connection import Connection
from majula.link.protocol import LinkProtocol
from majula.link.settings import LinkSettings
from majula.messages import link

# The loop's clock has whole milliseconds, so all heartbeats of a near peer may measure 0. Half a tick is reported instead.
_BELOW_A_TICK_MS: Final = 0.5


def describe(first: Connection, settings: LinkSettings, wall_s: float) -> link.Up:
    """Describe the link that has this open first connection."""
    protocol = first.protocol
    peer = first.peer
    assert peer is not None
    hello = first.peer_hello()

    clock_offset_ms = protocol.heartbeat.statistics().clock_offset_ms
    if not clock_offset_ms:  # no heartbeat has measured it yet
        clock_offset_ms = hello.clock_ms - 1e3 * wall_s

    return link.Up(
        peer=peer.node_id,
        connection=first.number,
        is_dialed=first.is_dialed,
        boot_epoch=peer.boot_epoch,
        key=peer.key,
        sealing_key=peer.sealing_key,
        address=first.address,
        advertise=hello.advertise,
        rtt_ms=_rtt_ms(protocol),
        clock_offset_ms=clock_offset_ms,
        weight=settings.weight,
        capabilities=protocol.handshake.capabilities,
        is_encrypted=first.is_encrypted,
        protocol=settings.protocol,
        way="relayed" if settings.type == "signaling" else "direct",
    )


def measure(first: Connection, connections: Sequence[Connection], now: float, *, is_congested: bool) -> link.Measured:
    """Return the figures of a link, and add its present loss to the samples of `least_loss`.

    Args:
        first: its first connection, which supplies the times and the loss.
        connections: all its connections, the first included. Their traffic is added up.
    """
    peer = first.peer
    assert peer is not None
    heartbeat = first.protocol.heartbeat
    measured = heartbeat.statistics()

    heartbeat_s, dead_after_s = heartbeat.agreed
    if heartbeat.is_metered:
        # The agreed times are those under traffic, but traffic does not wake a metered connection.
        heartbeat_s = measured.interval_s
        dead_after_s = measured.dead_after_s

    loss = measured.loss if first.loss is None else first.loss
    first.least_loss.add(loss, now)

    protocols = [connection.protocol for connection in connections]
    queues = [peer.main, *peer.bulk.values()]
    return link.Measured(
        peer=peer.node_id,
        connection=first.number,
        rtt_ms=_rtt_ms(first.protocol),
        loss=loss,
        clock_offset_ms=measured.clock_offset_ms,
        queue_bytes=sum(queue.waiting_bytes for queue in queues),
        queue_frames=sum(queue.waiting_frames for queue in queues),
        sent_bytes=sum(queue.sent_bytes for queue in queues),
        received_bytes=sum(protocol.received_bytes for protocol in protocols),
        sent_frames=sum(queue.sent_frames for queue in queues),
        received_frames=sum(protocol.received_frames for protocol in protocols),
        dropped_frames=sum(queue.dropped for queue in queues),
        is_congested=is_congested,
        heartbeat_s=heartbeat_s,
        dead_after_s=dead_after_s,
        silent_s=first.protocol.silent_s(now),
        least_rtt_ms=measured.least_rtt_ms,
        least_loss=first.least_loss.value or 0.0,
        is_metered=heartbeat.is_metered,
        is_sending_limited=any(now < protocol.sending_limited_until for protocol in protocols),
        is_receiving_limited=any(now < protocol.receiving_limited_until for protocol in protocols),
    )


def _rtt_ms(protocol: LinkProtocol) -> float:
    """Return the round trip of the heartbeats, or that of the handshake until a heartbeat has been measured."""
    measured = protocol.heartbeat.statistics()
    if measured.least_rtt_ms is None:
        return 1e3 * protocol.handshake.rtt_s
    return measured.rtt_ms or _BELOW_A_TICK_MS
