"""Frames of links themselves on their way through the mesh: TRACE, which finds a path, and RETURNED.

RETURNED brings a frame back to its origin if there was no room for it on the path, or at the gateway that it was for. So whoever
waits for an answer is told at once. The unicast FORWARD becomes the body of a RETURNED. On the path it is still encrypted by its
origin; its destination, which has decrypted it, encrypts it again. At the origin the link decrypts it, which proves that nobody
else has written it, and delivers it to the actor that had sent it. That actor knows it by its origin: no FORWARD from outside
names this node as that.

Publications are not returned. Their receivers notice the gap (`majula.gateway.mesh.egress`).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from majula import roles
from majula.errors import MajulaError, ProtocolError
from majula.link.send_queue import Peer
from majula.wire.frames import PREFIX_BYTES, FrameReader, encode_frame, frame_body, frame_span
from majula.wire.mesh import (
    CONTROL,
    FORWARD_TYPE,
    HOPS,
    INTERACTIVE,
    LANE_MASK,
    SEALED,
    TOPIC,
    Forward,
    Returned,
    Trace,
    decode_forward_header,
    forward_frame,
    read_forward,
    sealed_with,
)

if TYPE_CHECKING:
    from majula.link.forwarding import Forwarder, Source

_NAME_CHARACTERS: Final = 128

RETURN: Final = "return.1"
"""Capability of peers that understand RETURNED."""


class ControlFrames:
    """Handles the TRACE and RETURNED frames of one link. `forwarder`: knows the paths, and carries the frames."""

    def __init__(self, forwarder: Forwarder) -> None:
        self._forwarder = forwarder

    def trace(self, source: Source, trace: Trace, now_ms: float) -> None:
        """Forward or answer a TRACE from a peer, from the router, or from another link of this node."""
        forwarder = self._forwarder
        # Names are limited too: each node on the path adds a stamp, and the frame must still fit at the last one.
        names = (trace.origin, trace.destination, *(node for node, _ in trace.stamps))
        is_long = len(trace.stamps) > 2 * HOPS + 2 or max(map(len, names)) > _NAME_CHARACTERS
        if is_long or not 0 <= trace.hops_left <= HOPS:
            forwarder.drop("malformed", source, trace.origin)
            return
        peer = source.peer
        if peer is None and not source.is_link and (trace.origin != forwarder.node_id or trace.is_reply):
            forwarder.drop("forged", source, trace.origin)
            return
        stamps = trace.stamps if source.is_link else (*trace.stamps, (forwarder.node_id, now_ms))
        hops = trace.hops_left
        if peer is not None:
            if trace.is_reply and trace.origin == forwarder.node_id:
                found = Trace(trace.number, hops, trace.origin, trace.destination, True, stamps)
                forwarder.deliveries.setdefault(roles.ROUTER, []).append(encode_frame(found))
                return
            if trace.origin == forwarder.node_id:
                forwarder.drop("forged", source, trace.origin)
                return
            if not trace.is_reply and trace.destination == forwarder.node_id:
                answer = Trace(trace.number, HOPS, trace.origin, trace.destination, True, stamps)
                self._send_trace(source, answer, may_return=True)
                return
            if hops == 0:
                forwarder.drop("hops", source, trace.origin)
                return
            hops -= 1
        self._send_trace(source, Trace(trace.number, hops, trace.origin, trace.destination, trace.is_reply, stamps))

    def _send_trace(self, source: Source, trace: Trace, *, may_return: bool = False) -> None:
        forwarder = self._forwarder
        target = trace.origin if trace.is_reply else trace.destination
        next_hop = forwarder.next_hop(source, target, may_return=may_return)
        frame = encode_frame(trace)
        if isinstance(next_hop, Peer):
            if not next_hop.main.try_put_control(frame):
                forwarder.count_drop("full")
            forwarder.to_flush.add(next_hop)
        elif next_hop:
            forwarder.to_links.setdefault(next_hop, []).append(frame)
        else:
            forwarder.drop("no_way", source, trace.origin)

    # --- RETURNED

    def refused(self, frames: Iterable[bytes]) -> None:
        """There was no room for these frames at a peer, or at another link of this node."""
        for frame in frames:
            self._forwarder.count_drop("full")
            forward = _read_unicast(frame)
            if forward is None:
                continue
            origin = decode_forward_header(forward.rest).origin
            if origin == self._forwarder.node_id:
                self._deliver(frame, None)
            else:
                self._send(Returned(HOPS, origin), frame)

    def undelivered(self, frames: Iterable[bytes]) -> None:
        """There was no room for these frames at the role of this node that they are for."""
        forwarder = self._forwarder
        for frame in frames:
            forwarder.count_drop("role_full")
            forward = _read_unicast(frame)
            hop = forwarder.hops.get(decode_forward_header(forward.rest).origin) if forward is not None else None
            if forward is None or hop is None:
                continue
            flags = forward.flags | SEALED
            aad = sealed_with(flags=flags, sequence=forward.sequence, rest=forward.rest)
            try:
                body = forwarder.sealer.seal(hop.sealing_key, aad, frame_body(frame))
            except forwarder.seal_error:  # the node has announced an invalid key
                continue
            sealed = forward_frame(flags=flags, sequence=forward.sequence, rest=forward.rest, body=body)
            self._send(Returned(HOPS, decode_forward_header(forward.rest).origin), sealed)

    def returned(self, source: Source, header: Returned, frame: bytes) -> None:
        """A RETURNED with this FORWARD has come from a peer or from another link of this node."""
        if header.origin == self._forwarder.node_id:
            self._deliver(frame, source)
        elif 0 < header.hops_left <= HOPS:
            self._send(Returned(header.hops_left - 1, header.origin), frame)
        else:
            self._forwarder.drop("hops", source, header.origin[:128])

    def _send(self, header: Returned, frame: bytes) -> None:
        forwarder = self._forwarder
        packed = encode_frame(header, frame)
        hop = forwarder.hops.get(header.origin)
        if hop is None or len(packed) > forwarder.limit_bytes:
            forwarder.count_drop("not_returned")
        elif hop.link != forwarder.role:
            forwarder.to_links.setdefault(hop.link, []).append(packed)
        else:
            peer = forwarder.peers.get(hop.peer)
            if peer is None or RETURN not in peer.capabilities or not peer.main.try_put(packed, INTERACTIVE):
                forwarder.count_drop("not_returned")
            else:
                forwarder.to_flush.add(peer)

    def _deliver(self, frame: bytes, source: Source | None) -> None:
        """Deliver a FORWARD of this node to its sender. source: who says that it is one; None: this link had it just now."""
        forwarder = self._forwarder
        reason = ""
        try:
            chunk, spans = FrameReader(limit_bytes=forwarder.limit_bytes).feed(frame)
            if len(spans) != 1 or spans[0][2] != len(frame):
                raise ProtocolError("a RETURNED holds one frame")
            forward = read_forward(chunk, spans[0])
            header = decode_forward_header(forward.rest)
            body = chunk[spans[0][1] :]
            if forward.flags & SEALED:
                hop = forwarder.hops.get(header.destinations[0])
                key = hop.sealing_key if hop is not None else b""
                aad = sealed_with(flags=forward.flags, sequence=forward.sequence, rest=forward.rest)
                try:
                    body = forwarder.sealer.open(key, aad, body, is_own=True)
                except forwarder.seal_error:
                    body = forwarder.sealer.open(key, aad, body)
            elif source is not None:
                reason = "unsealed"
        except MajulaError:
            reason = "malformed"
        except forwarder.seal_error:
            reason = "broken_seal"
        if reason:
            if source is not None:
                forwarder.drop(reason, source, source.name.removeprefix("="))
            return
        plain = forward_frame(flags=forward.flags & ~SEALED, sequence=forward.sequence, rest=forward.rest, body=body)
        forwarder.deliveries.setdefault(header.sender, []).append(plain)


def _read_unicast(frame: bytes) -> Forward | None:
    """The header of a FORWARD that somebody may wait for; None: it is another frame."""
    at = PREFIX_BYTES
    if frame[at + 1] != FORWARD_TYPE or frame[at + 3] & TOPIC or frame[at + 3] & LANE_MASK == CONTROL:
        return None
    return read_forward(frame, frame_span(frame))
