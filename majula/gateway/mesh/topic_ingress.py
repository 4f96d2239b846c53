"""Publications from other nodes. They go to the subscribers at all gateways of this node, and never on to another node.

A sender numbers its FORWARDs anew after each start. A FORWARD that has overtaken others waits for them (`reordering`). A FORWARD
that comes after a newer one was delivered is dropped. The sender's MARKs say how many messages it has sent (`counts`). If fewer
have come, all subscribers get a SLOW, because the topics of the missing messages are not known.

Any node on the path can forge publications, but it cannot forge unicasts. So the numbers and lives of publications are kept apart
from those of unicasts.
"""

from __future__ import annotations

from collections.abc import Iterable
from math import inf
from typing import TYPE_CHECKING

from majula.auth.remote_policy import Rights
from majula.errors import MajulaError, ProtocolError
from majula.gateway.mesh.kept import MAX_KEPT_BYTES
from majula.gateway.mesh.pacing import Pacer
from majula.gateway.mesh.peers import RemoteGateway
from majula.gateway.mesh.reordering import COPY_TIMEOUT_S, MOVED_TIMEOUT_S, Reordering, read_predecessor
from majula.gateway.permissions import KEPT_HEADER_BYTES, KEPT_HEADERS
from majula.messages.base import Role
from majula.topics.names import SYSTEM_PREFIX, TOPIC_BYTES
from majula.wire.frames import PREFIX_BYTES, PUBLISH_TYPE, TYPE_AT, Span, count_run, encode_frame, find_frames
from majula.wire.headers import Publish, Slow
from majula.wire.mesh import AFTER_TYPE, COPY, MARK_TYPE, Forward, Moved, decode_mark

if TYPE_CHECKING:
    from majula.gateway.switch import Switch

# The limit for the publications of all senders that wait for older ones, or in the pacer. It is as much as a like sender
# keeps, because the excess is not paced, and would overflow the queues of subscribers.
_MAX_REORDERED_BYTES = MAX_KEPT_BYTES
# After a wait in vain, that sender's gaps cause no further wait until it has had no gap for this time.
_LOSSY_S = 5.0
# A stalled link holds a FORWARD for up to 40 s. If a low number comes later than that, and no MOVED explains it, another node has
# forged a publication with a number far ahead. That must not silence the sender for ever.
_OVERTAKEN_S = 45.0
# A sender that was silent for this time may have been stalled. Its link then brings all that it has held, as fast as it can.
_SILENT_S = 1.0
# The publications that come within this time after a stall count as held up. TCP needs some round trips to speed up again.
_HELD_UP_S = 2.0
# The least time between two notices of missing messages. Each subscriber gets them, and a lying node could cause many.
_REPORT_S = 0.25
# After a restart, the first MARKs come within this time unless a path is cut. Subscribers expect a gap around their reconnection.
_RELINKING_S = 10.0
# JavaScript cannot represent a larger count.
_MAX_COUNT = 1 << 53


class Publisher:
    """A gateway of another node as a sender of publications.

    Args:
        role: its role, `NODE/gateway:PORT`.
    """

    __slots__ = (
        "allowed_headers",
        "delivered",
        "delivered_at",
        "has_marked",
        "held_up_until",
        "life",
        "lossy_until",
        "messages",
        "moved_after",
        "node",
        "rights",
        "role",
        "was_interrupted",
    )

    def __init__(self, node: str, role: Role, rights: Rights) -> None:
        self.node = node
        self.role = role
        self.rights = rights
        self.allowed_headers: set[bytes] = set()  # PUBLISH headers that the rights allow
        self.begin(0)

    def begin(self, life: int) -> None:
        """Begin to follow another life of the gateway."""
        self.life = life
        self.delivered = 0  # the number of the last FORWARD that was delivered, or waits in the pacer
        self.delivered_at = 0.0
        self.held_up_until = -inf  # until then, its publications are paced although they come in order
        self.moved_after = 0  # the highest number that a MOVED has named
        self.lossy_until = -inf  # until then, a gap is taken for a loss at once

        self.messages = 0  # the count of the last MARK, plus the messages since
        self.has_marked = False
        self.was_interrupted = False  # another gateway of this node may have got some of its messages

    def may_be_overtaken(self, forward: Forward, now: float) -> bool:
        """Return whether a publication with a low number can be late. Otherwise the higher number was forged."""
        return now < self.delivered_at + _OVERTAKEN_S or forward.sequence <= self.moved_after or forward.flags == COPY

    def may_publish(self, topic: str, header_bytes: bytes = b"") -> bool:
        """Return whether the policy allows a publication. If it does and `header_bytes` are given, the answer is cached."""
        grants = self.rights.publish
        if grants is None or header_bytes in self.allowed_headers:
            return True

        if topic.startswith(SYSTEM_PREFIX):
            # Events of a node need no allowance, because no client can publish them.
            obstacle = grants.denial("publish", topic)
        else:
            obstacle = grants.missing("publish", topic)
        if obstacle:
            return False

        # The sender chooses the headers, so both their size and their number in the cache are bounded.
        if header_bytes and len(header_bytes) <= KEPT_HEADER_BYTES:
            if len(self.allowed_headers) >= KEPT_HEADERS:
                self.allowed_headers.clear()
            self.allowed_headers.add(header_bytes)
        return True


class TopicIngress:
    """Delivers the publications of other nodes for one gateway, in order, and reports those that are lost.

    Attributes:
        invalid, late, denied: how many frames were dropped for each of these reasons.
        missing: how many messages were found to be lost.
        ingress_since: when this gateway started, or last became the ingress gateway.
    """

    def __init__(self, switch: Switch, now: float) -> None:
        self.invalid = 0
        self.late = 0
        self.denied = 0
        self.missing = 0
        self.ingress_since = now

        self._node_id = switch.node_id
        self._chores = switch.chores
        self._mesh = switch.mesh
        self._routes = switch.routes
        self._publishing = switch.publishing
        self._announce_gap = switch.announce_gap
        self._event_gaps = switch.event_gaps

        self._reorderings: dict[Publisher, Reordering] = {}
        self._pacer: Pacer[Publisher] = Pacer()
        # The messages that a sender's first MARK counts, but that have not come here. The sender is asked whether they were meant
        # for this gateway.
        self._unexplained: dict[Publisher, int] = {}

        self._unreported: Slow | None = None
        self._report_at = 0.0

    # --- frames

    def receive(self, publisher: Publisher, forward: Forward, chunk: bytes, span: Span, now: float) -> None:
        """Handle a FORWARD with publications from the life that `publisher` follows.

        Raises:
            MajulaError: its content is invalid.
        """
        _, body, end = span
        sequence = forward.sequence
        if sequence <= publisher.delivered:
            if publisher.may_be_overtaken(forward, now):
                self.late += 1
                return
            # The higher number was forged, so the numbering goes on from this one.
            self._stop_reordering(publisher, now)
            publisher.delivered = sequence - 1

        if publisher in self._reorderings:
            must_reorder = True  # Even the next FORWARD goes there, because it may release those that wait.
        elif sequence == publisher.delivered + 1:
            must_reorder = False
        else:
            must_reorder = not self._may_skip_to(publisher, sequence, chunk[body:end], now)

        if must_reorder:
            self._reorder(publisher, forward, chunk[body:end], now)
            return

        if now >= publisher.delivered_at + _SILENT_S and self._mesh.outages.get(publisher.node, now) is not None:
            publisher.held_up_until = now + _HELD_UP_S
        if now < publisher.held_up_until:
            self._pace(publisher, [(sequence, chunk[body:end])], now)
        elif publisher in self._pacer.backlogs:
            # It must not overtake the sender's backlog.
            self._pace(publisher, [(sequence, chunk[body:end])], now, is_new=True)
        else:
            publisher.delivered = sequence
            publisher.delivered_at = now
            self._deliver(publisher, chunk, body, end, now)

    def receive_for_group(self, publisher: Publisher, header: Publish, chunk: bytes, span: Span, now: float) -> None:
        """Deliver a PUBLISH to a member of a queue group. A node of an older version sends it as a unicast."""
        if not publisher.may_publish(header.topic):
            self.denied += 1
            return
        start, body, _ = span
        route = self._routes.find_for_peer(chunk[start + PREFIX_BYTES : body])
        self._publishing.deliver(route, chunk, span, now)

    def _deliver(self, publisher: Publisher, chunk: bytes, begin: int, end: int, now: float) -> None:
        """Deliver the publications in the body of a FORWARD, and check the counts of its MARKs."""
        routes = self._routes.by_node_header()
        for span in find_frames(chunk, begin, end):
            start, body, frame_end = span
            kind = chunk[start + TYPE_AT]
            header_bytes = chunk[start + PREFIX_BYTES : body]
            if kind == PUBLISH_TYPE:
                route = routes.get(header_bytes)
                if route is None:
                    route = self._routes.find_for_node(header_bytes)
                # The first clause saves a call if the node may publish everything.
                if publisher.rights.publish is None or publisher.may_publish(route.header.topic, header_bytes):
                    publisher.messages += self._publishing.deliver(route, chunk, span, now)
                else:
                    self.denied += 1
                    publisher.messages += count_run(chunk, body, frame_end)  # A denied message is not a lost one.
            elif kind == MARK_TYPE:
                mark = decode_mark(header_bytes)
                self._receive_mark(publisher, mark.messages.get(self._node_id), now)
            elif kind != AFTER_TYPE:  # An AFTER matters only for the order, which is settled by now.
                raise ProtocolError("this frame is not a publication")

    # --- changes

    def begin_life(self, publisher: Publisher, life: int, now: float) -> None:
        """Finish with the sender's former life, and follow this one."""
        self.forget(publisher, now)
        publisher.begin(life)

    def forget(self, publisher: Publisher, now: float) -> None:
        """Deliver the sender's waiting publications, and expect nothing more from it."""
        self._stop_reordering(publisher, now)
        for body in self._pacer.take_all(publisher):
            self._deliver_late(publisher, body, now)
        self._unexplained.pop(publisher, None)

    def interrupt(self, publisher: Publisher, now: float) -> None:
        """Note that another gateway of this node gets the sender's publications, or has got them.

        The gap that this leaves in the sender's numbers and counts is not a loss, so it causes neither a wait nor a notice.
        """
        self._give_up(publisher, now)
        self.forget(publisher, now)
        publisher.has_marked = False
        publisher.was_interrupted = True

    def moved(self, publisher: Publisher, life: int, header: Moved, now: float) -> None:
        """Let newer publications wait for those that a MOVED names."""
        if publisher.life != life:
            # No publication of this life has come yet. The numbers of a former life would hide that some are missing.
            self.begin_life(publisher, life, now)
        # A MOVED that has been overtaken by a later one must not lower the number.
        publisher.moved_after = max(publisher.moved_after, header.publication)
        if header.publication > publisher.delivered:
            reordering = self._reordering_of(publisher, now)
            reordering.moved(header.publication, now)

    def paths_lost(self, peers: Iterable[RemoteGateway], now: float) -> None:
        """Stop relying on the copies that these gateways have announced. A sender that still has them sends another MOVED."""
        lost_roles = {peer.role for peer in peers}
        for publisher, reordering in self._reorderings.items():
            if publisher.role in lost_roles:
                self._chores.are_due = True
                reordering.until = now
                reordering.extended_s = 0.0

    # --- the order

    def _reorder(self, publisher: Publisher, forward: Forward, body: bytes, now: float) -> None:
        """Let publications that may have overtaken others wait, and pass on those that are in order now."""
        predecessor = read_predecessor(self._node_id, forward.sequence, body)
        reordering = self._reordering_of(publisher, now)
        ready = reordering.receive(forward.sequence, predecessor, body, now, is_copy=forward.flags == COPY)
        self._pace(publisher, ready, now)

        if reordering.is_done:
            self._stop_reordering(publisher, now)
        elif self._reordered_bytes() > _MAX_REORDERED_BYTES:
            # The frames behind the gap are delivered, not dropped. The next MARK reveals the loss.
            self._give_up(publisher, now)

    def _reordered_bytes(self) -> int:
        return sum(reordering.bytes for reordering in self._reorderings.values())

    def _may_skip_to(self, publisher: Publisher, sequence: int, body: bytes, now: float) -> bool:
        """Return whether nothing is missing before this FORWARD, or it is useless to wait for copies."""
        if read_predecessor(self._node_id, sequence, body) <= publisher.delivered:
            return True  # The numbers between them went to other nodes.
        if now < publisher.lossy_until:
            # A full link keeps dropping frames. A wait at each of those gaps would delay all publications.
            publisher.lossy_until = now + _LOSSY_S
            return True
        hop = self._mesh.hops.get(publisher.node)
        if hop is None:
            # The frames of a node that returns can arrive before its row.
            return not self._mesh.outages.may_send_copies(publisher.node, now)
        return not hop.resends  # A node of an older version sends no copies.

    def _give_up(self, publisher: Publisher, now: float) -> None:
        """Stop waiting for the sender's missing publications, and do not wait at its next gaps either."""
        publisher.lossy_until = now + _LOSSY_S
        self._stop_reordering(publisher, now)

    def _reordering_of(self, publisher: Publisher, now: float) -> Reordering:
        """Return the sender's reordering, which is created if necessary. The caller may change its deadline."""
        self._chores.are_due = True
        if publisher not in self._reorderings:
            self._reorderings[publisher] = Reordering(publisher.delivered, now)
        return self._reorderings[publisher]

    def _stop_reordering(self, publisher: Publisher, now: float) -> None:
        reordering = self._reorderings.pop(publisher, None)
        if reordering is not None:
            self._pace(publisher, reordering.take_all(), now)

    # --- the pace

    def _pace(self, publisher: Publisher, bodies: Iterable[tuple[int, bytes]], now: float, *, is_new: bool = False) -> None:
        """Give the pacer the bodies of FORWARDs that are in order, and deliver those that are due."""
        for sequence, body in bodies:
            if sequence <= publisher.delivered:
                continue  # Both the original and a copy have waited.
            publisher.delivered = sequence
            publisher.delivered_at = now
            self._pacer.add(publisher, body, self._mesh.pace, is_new=is_new)
        self._deliver_due(now)

    def has_backlog(self) -> bool:
        """Return whether publications wait in the pacer."""
        return bool(self._pacer.backlogs)

    def _deliver_due(self, now: float) -> None:
        self._chores.are_due = True
        # The pacer and the reorderings share one limit.
        limit_bytes = _MAX_REORDERED_BYTES - self._reordered_bytes()
        for publisher, body in self._pacer.take_due(self._mesh.pace, limit_bytes, now):
            self._deliver_late(publisher, body, now)

    def _deliver_late(self, publisher: Publisher, body: bytes, now: float) -> None:
        """Deliver a body that has waited. An invalid one raises no error, because that would stop the bodies behind it."""
        try:
            self._deliver(publisher, body, 0, len(body), now)
        except MajulaError:
            self.invalid += 1

    # --- losses

    def _receive_mark(self, publisher: Publisher, sent: int | None, now: float) -> None:
        """Compare the number of messages that a MARK says were sent with the number that has come."""
        if sent is None or not 0 <= sent < 1 << 63:
            raise ProtocolError("this MARK has no count for this node")

        missing = sent - publisher.messages
        if publisher.has_marked:
            self._count_missing(publisher, missing, now)
        elif missing > 0 and not publisher.was_interrupted:
            # Either a predecessor of this gateway has got these messages, or they were lost together with the first MARK.
            self._unexplained[publisher] = missing
            self._mesh.request_received(publisher.role, now)

        # The count goes on from the sender's, so that each loss is reported once.
        publisher.messages = sent
        publisher.has_marked = True

    def ask_for_explanations(self, now: float) -> None:
        """Ask again about the first MARKs of senders, because some may have become reachable."""
        for publisher in self._unexplained:
            self._mesh.request_received(publisher.role, now)

    def explained(self, publisher: Publisher, life: int, earlier_messages: int | None, now: float) -> None:
        """Decide how many of the messages before the sender's first MARK are lost.

        Args:
            life: the life of the sender that has answered.
            earlier_messages: `Received.earlier_messages`, which counts those that were meant for predecessors of this gateway.
        """
        unexplained = self._unexplained.pop(publisher, 0)
        if not unexplained:
            return  # This RECEIVED answers an ordinary MOVED.
        if life != publisher.life:
            return  # Each life counts its own messages.
        if earlier_messages is None:
            return  # The sender does not take this gateway for the ingress gateway, or its version lacks the field.

        self._count_missing(publisher, unexplained - earlier_messages, now)
        if earlier_messages and now >= self.ingress_since + _RELINKING_S:
            # This gateway has started during an outage, so the sender may have gone on publishing to its predecessor.
            self.receive_slow(publisher, Slow(1, count_unknown=True), b"", now)

    def _count_missing(self, publisher: Publisher, messages: int, now: float) -> None:
        # Subscribers do not miss what the policy would have kept from them.
        if messages > 0 and not publisher.rights.grants.denies_all("publish"):
            self.missing += messages
            self._report(Slow(messages), now)

    def receive_slow(self, publisher: Publisher, header: Slow, body: bytes, now: float) -> None:
        """Tell subscribers of a loss that the sender has noticed itself.

        Without a body, all subscribers are told. A body names a topic of events, and only its subscribers are told.

        Raises:
            ProtocolError: the body is not a topic of events.
        """
        if not body:
            # Subscribers do not miss what the policy would have kept from them.
            if not publisher.rights.grants.denies_all("publish"):
                self._report(header, now)
            return

        topic = body.decode(errors="replace")
        if len(body) > TOPIC_BYTES or not topic.startswith(SYSTEM_PREFIX):
            raise ProtocolError("the body of this SLOW is not a topic of events")
        if publisher.may_publish(topic):
            self._event_gaps.notify(topic, max(header.dropped_messages, 1))

    def _report(self, loss: Slow, now: float) -> None:
        """Add a loss to the next notice, and send that notice if it is due."""
        # The numbers may come from another node, so they can be out of range.
        lost_messages = max(loss.dropped_messages, 1)
        lost_bytes = max(loss.dropped_bytes, 0)

        self._chores.are_due = True
        earlier = self._unreported
        if earlier is None:
            earlier = Slow(0)
        self._unreported = Slow(
            dropped_messages=min(earlier.dropped_messages + lost_messages, _MAX_COUNT),
            dropped_bytes=min(earlier.dropped_bytes + lost_bytes, _MAX_COUNT),
            between_nodes=True,
            count_unknown=earlier.count_unknown or loss.count_unknown,
        )
        self._send_due_report(now)

    def _send_due_report(self, now: float) -> None:
        if self._unreported is not None and now >= self._report_at:
            frame = encode_frame(self._unreported)
            self._unreported = None
            self._report_at = now + _REPORT_S
            self._announce_gap(frame, now)

    # --- the timer

    def next_deadline(self) -> float:
        """Return when `on_timer` must be called next, or `inf` if nothing is due."""
        deadline = self._pacer.due_at
        if self._unreported is not None:
            deadline = min(deadline, self._report_at)
        for reordering in self._reorderings.values():
            deadline = min(deadline, reordering.until)
        return deadline

    def on_timer(self, now: float) -> None:
        """Give up the publications that have not come in time, and deliver the publications and the notice that are due."""
        for publisher, reordering in list(self._reorderings.items()):
            if now >= reordering.until:
                self._extend_or_give_up(publisher, reordering, now)
        if now >= self._pacer.due_at:
            self._deliver_due(now)
        self._send_due_report(now)

    def _extend_or_give_up(self, publisher: Publisher, reordering: Reordering, now: float) -> None:
        """Go on waiting for missing publications only while an outage may hold up their copies."""
        # A path that stalls every few seconds has one endless outage. So the wait is limited by the time in which the path works.
        is_path_working = publisher.node in self._mesh.hops and not self._mesh.is_stalled(publisher.node)
        if is_path_working:
            reordering.extended_s += MOVED_TIMEOUT_S

        if reordering.extended_s < COPY_TIMEOUT_S and self._mesh.outages.may_send_copies(publisher.node, now):
            reordering.until = now + MOVED_TIMEOUT_S
        else:
            self._give_up(publisher, now)
