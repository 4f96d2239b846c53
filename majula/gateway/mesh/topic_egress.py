"""Sends publications to other nodes.

The nodes that want a topic are grouped into routes by their next hop, so a publication crosses each link once, however many nodes
are behind it. It waits in the queue of that neighbour until the link takes it. Then it is packed into a FORWARD with the
publications that follow it on the same route, numbered (`reordering`) and kept (`kept`).

While a node is absent, it is *detached*: its publications are packed and kept, but not sent. It stays detached after its return
until it has answered a MOVED. Otherwise, new publications could reach it before it knows that older ones are coming. From then
on the return is an ordinary move of its path (`resending`).

A message for a queue group is a publication to one node, which chooses the member. No other node gets a copy of it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from math import inf

from majula.auth.remote_policy import RemotePolicy, Rights
from majula.gateway.mesh.counts import PublicationCounts
from majula.gateway.mesh.kept import KeptFrames, LackedFrame
from majula.gateway.mesh.outages import Outages
from majula.gateway.mesh.peers import RUN_BYTES, LinkQueue, LinkQueues, MeshRoute, NeighbourQueue, RemoteGateway, common_nodes
from majula.gateway.mesh.reordering import Numbering
from majula.gateway.mesh.resending import Resending
from majula.gateway.settings import GatewayLimits
from majula.messages.base import Role
from majula.routing.forwarding import Hop
from majula.wire.frames import TYPE_AT, encode_frame, find_frames, frame_body, split_frame
from majula.wire.headers import Publish
from majula.wire.mesh import AFTER_TYPE, COPY, DESTINATIONS, INTERACTIVE, MARK_TYPE, TOPIC, forward_frame

# A neighbour stands for many nodes with many clients, so its queue has four times the size of a client's.
_QUEUE_FACTOR = 4
# A cached route has some 300 bytes and the ids of its nodes. Beyond this number, the cache starts empty.
_MAX_ROUTES = 4_096
# After a move, copies wait this long for the answers of more nodes, so that one copy serves many.
_COPIES_WAIT_S = 0.1
# A backlog waits longer. Ahead of the copies it would pile up at the receiver, and then overflow the queues of subscribers.
_BACKLOG_WAIT_S = 5.0
# This pause after a batch of copies lets the link report its congestion. A link drops the frames that come far beyond that point.
_COPIES_PAUSE_S = 0.01


class TopicEgress:
    """The publications of one gateway to other nodes.

    Args:
        hops: the forwarding table, which `MeshEgress` updates.
        encode_header: returns the constant part of the header of a FORWARD to some nodes.

    Attributes:
        dropped_messages: the messages that met a full queue, or whose nodes were neither reachable nor detached.
        slow: the queues that have dropped their first publication, and are not reported yet.
        on_rerouted: called when the results of `find_routes` become invalid.
    """

    def __init__(
        self,
        *,
        hops: Mapping[str, Hop],
        links: LinkQueues,
        kept: KeptFrames,
        resending: Resending,
        outages: Outages,
        encode_header: Callable[[tuple[str, ...]], bytes],
        limits: GatewayLimits,
        is_metered: bool,
    ) -> None:
        self.dropped_messages = 0
        self.slow: list[NeighbourQueue] = []
        self.on_rerouted: Callable[[], None] = lambda: None
        self.counts = PublicationCounts(is_metered=is_metered)
        self.numbering = Numbering()

        self._hops = hops
        self._links = links
        self._kept = kept
        self._kept.lagging_nodes = self._lagging_nodes
        self._resending = resending
        self._outages = outages
        self._encode_header = encode_header
        self._limits = limits
        self._policy = RemotePolicy()

        self._routes: dict[tuple[NeighbourQueue | None, tuple[str, ...]], MeshRoute] = {}
        # The frames for queue groups that were published in this loop turn, each with its number of messages and its time.
        self._shares: dict[MeshRoute, list[tuple[bytes, int, float]]] = {}
        # The queues that wait for answers after a move, or between two batches of copies.
        self._paused_until: dict[NeighbourQueue, float] = {}

        # A detached node is either absent, or back but has not answered yet. The absent ones are in the order of their leaving.
        self._absent: dict[str, None] = {}
        self._returning: set[str] = set()
        # Their publications gather here, so that many small ones share a FORWARD.
        self._unsent = NeighbourQueue(LinkQueue(""), "")

    # --- publishing

    def find_routes(self, nodes: Iterable[str]) -> tuple[MeshRoute, ...]:
        """Return the routes of a publication to these nodes."""
        groups: dict[tuple[NeighbourQueue | None, bool], list[str]] = {}
        for node in nodes:
            hop = self._hops.get(node)
            group: tuple[NeighbourQueue | None, bool]
            if self.is_detached(node):
                group = (self._unsent, True)
            elif hop is None:
                group = (None, False)
            else:
                # Older versions would refuse AFTER, so they get routes of their own.
                group = (self._links.neighbour(hop), hop.resends)
            groups.setdefault(group, []).append(node)

        routes = []
        for (queue, knows_after), names in groups.items():
            names.sort()
            for start in range(0, len(names), DESTINATIONS):
                destinations = tuple(names[start : start + DESTINATIONS])
                routes.append(self._route(queue, destinations, knows_after=knows_after))
        return tuple(routes)

    def find_group_route(self, node: str) -> MeshRoute | None:
        """Return the route of the messages for a queue group at this node. A node of an older version has none."""
        row = self._hops.get(node) or self._outages.last_row(node)
        if row is None or not row.queue_groups_catch_up:
            return None
        if self.is_detached(node):
            queue = self._unsent
        elif node in self._hops:
            queue = self._links.neighbour(row)
        else:
            return None  # The node has been absent for too long.
        return self._route(queue, (node,), knows_after=True)

    def keep_for_group(self, nodes: Collection[str], frame: bytes, messages: int, now: float) -> None:
        """Give a PUBLISH for a queue group to one of the nodes of its members, none of which can be reached."""
        # The node that has left last is the most likely one to return, and its publications are kept for the longest time.
        node = max(nodes, key=lambda node: self._outages.absent_since.get(node, now))
        route = self.find_group_route(node)
        if route is None:
            # The messages are only counted, so that the members are told.
            route = self._route(None, (node,), knows_after=False)
        self.share(route, frame, messages, now)

    def share(self, route: MeshRoute, frame: bytes, messages: int, now: float) -> None:
        """Send a PUBLISH for a queue group at the end of the loop turn.

        The nodes of a group take turns. Queued at once, each of these frames would need a FORWARD of its own.
        """
        queue = route.queue
        if queue is None or queue is self._unsent:
            self.publish(route, frame, messages, now)  # No link asks for these frames.
            return
        self._shares.setdefault(route, []).append((frame, messages, now))
        self._links.mark_dirty(queue.link)

    def publish_shares(self) -> None:
        """Queue the frames that `share` has gathered, route by route."""
        for route, shares in self._shares.items():
            for frame, messages, published_at in shares:
                self.publish(route, frame, messages, published_at)
        self._shares.clear()

    def publish(self, route: MeshRoute, frame: bytes, messages: int, now: float) -> None:
        """Send a PUBLISH with this many messages. It is counted even if it is dropped, so that the subscribers are told."""
        if route.needs_mark:
            self._queue_mark(route)
        # Only the first message of a route since the last count costs a call.
        if not route.uncounted:
            self.counts.add(route, now)
        route.uncounted += messages

        queue = route.queue
        if queue is None:
            self.dropped_messages += messages
            return  # The nodes are neither reachable nor detached.
        size = queue.bytes + len(frame)
        if size > _QUEUE_FACTOR * self._limits.queue_bytes and not self._try_exceed_limit(queue, len(frame)):
            self.dropped_messages += messages
            return

        queue.bytes = size
        queue.waiting.append((route, frame))
        if queue is self._unsent:
            # No link empties this queue, and only kept frames count against a limit.
            if size >= RUN_BYTES:
                self._keep_unsent()
        elif len(queue.waiting) == 1:
            # A queue with earlier frames is scheduled already, or will be when its congestion or pause ends.
            self._schedule(queue)

    def _try_exceed_limit(self, queue: NeighbourQueue, frame_bytes: int) -> bool:
        """Return whether a full queue takes this frame all the same."""
        if queue is self._unsent:
            return True  # `KeptFrames` has the limit for these frames.

        # One very large frame is not counted. Otherwise it would never fit, or push out all others.
        limit = _QUEUE_FACTOR * self._limits.queue_bytes
        is_large = 2 * frame_bytes > limit
        if is_large and not queue.large_bytes:
            queue.large_bytes = frame_bytes
        if queue.bytes + frame_bytes - queue.large_bytes <= limit:
            return True

        # A queue is reported once. Otherwise each dropped publication would cause an event.
        if not queue.was_slow:
            queue.was_slow = True
            self.slow.append(queue)
        return False

    def _queue_mark(self, route: MeshRoute) -> None:
        """Put a MARK with the present counts behind the publications that wait on a route."""
        route.needs_mark = False
        queue = route.queue
        # A detached node gets one MARK when it is attached. A kept one would bring each node the counts of all others.
        if queue is not None and queue is not self._unsent:
            queue.append(route, self.counts.take_mark(route.destinations))
            self._schedule(queue)

    def _route(self, queue: NeighbourQueue | None, destinations: tuple[str, ...], *, knows_after: bool) -> MeshRoute:
        """Return the cached route, or make it. Publications share a FORWARD only if they have the same route object."""
        key = (queue, destinations)
        route = self._routes.get(key)
        if route is None:
            if len(self._routes) >= _MAX_ROUTES:
                self._routes.clear()
            route = MeshRoute(queue, destinations, self._encode_header(destinations), knows_after=knows_after)
            self._routes[key] = route
        return route

    # --- nodes that leave and return

    def is_detached(self, node: str) -> bool:
        """Return whether the publications for a node are only kept, and not sent."""
        return node in self._absent or node in self._returning

    def _lagging_nodes(self) -> set[str]:
        """Return the nodes that are known or likely to lack publications."""
        stalled = (node for node, hop in self._hops.items() if hop.is_stalled)
        return {*stalled, *self._absent, *self._returning, *self._resending.asked_nodes(), *self._resending.nodes_with_gaps()}

    def node_left(self, node: str, row: Hop) -> None:
        """Keep the publications for a node that has become absent, if it can catch up."""
        self._returning.discard(node)
        if row.resends and self._outages.catch_up_s:
            self._absent[node] = None
        else:
            self.give_up(node)

    def catch_up(self, ingress: RemoteGateway, now: float) -> None:
        """Begin to send a detached node the publications that it has missed. It is reachable now."""
        # The MOVED can name only frames that are numbered and kept.
        self._keep_unsent()
        if self._resending.last_publications([ingress.node]):
            self.detach(ingress, now)
        else:
            self._attach(ingress, now)  # No copies will come, so new publications have nothing to overtake.

    def detach(self, ingress: RemoteGateway, now: float) -> None:
        """Only keep the publications for a reachable node, until it has answered."""
        self._absent.pop(ingress.node, None)
        self._returning.add(ingress.node)
        self._resending.require_answer(ingress, now)

    def _attach(self, ingress: RemoteGateway, now: float) -> None:
        """Send new publications to a detached node again."""
        self._end_detachment(ingress.node)
        # This MOVED also names the frames that were kept since the first one.
        self._resending.moved(ingress, now)
        # The node has got no MARK while it was detached.
        self.counts.repeat_mark(ingress.node, now)

    def begin_anew(self, node: str, now: float) -> None:
        """Send a reachable node only new publications. It is new, has another ingress gateway, or was absent for too long."""
        self.give_up(node)
        self._resending.set_floor(node, self.numbering.count)
        # Besides the count, this MARK makes a new gateway drop late originals whose copies its predecessor has delivered.
        self.counts.repeat_mark(node, now)

    def give_up(self, node: str) -> None:
        """Stop keeping publications for a node, and let its next one wait for none of them."""
        self._end_detachment(node)
        self.numbering.forget(node)
        self._resending.forget_floor(node)

    def _end_detachment(self, node: str) -> None:
        if self.is_detached(node):
            # These frames must get lower numbers than any that follow.
            self._keep_unsent()
            self._absent.pop(node, None)
            self._returning.discard(node)
            self.on_rerouted()

    def _keep_unsent(self) -> None:
        """Pack, number and keep the publications for the detached nodes. No link gets these FORWARDs."""
        self._pack_waiting(self._unsent, self._unsent.bytes, [])

    # --- paths that move

    def reroute(self, *, checks_rights: bool = False) -> None:
        """Move the waiting publications to the present routes, in their order, before anything else is published there."""
        self.publish_shares()
        self._routes.clear()
        self.on_rerouted()

        waiting: list[tuple[MeshRoute, bytes]] = []
        for queue in self._links.neighbours():
            waiting += queue.take_all()
            if queue.has_copies:
                # The nodes that lack them may have gone, or be behind another neighbour now.
                queue.has_copies = bool(self._nodes_with_gaps(queue))
            if not queue.has_copies:
                queue.link.queues.pop(queue, None)  # A link that has gone takes no batch, which would remove the queue.

        used_routes: dict[MeshRoute, None] = {}
        for former_route, frame in waiting:
            nodes: Iterable[str] = former_route.destinations
            if checks_rights:
                nodes = [node for node in nodes if _may_receive(self._policy.rights(node), frame)]
            for route in self.find_routes(nodes):
                # Without a queue the messages are lost, and they are counted already.
                if route.queue is not None:
                    route.queue.append(route, frame)
                    used_routes[route] = None

        # The counts include all of these messages, so a MARK ahead of them would show a loss. It also schedules the queue.
        for route in used_routes:
            self._queue_mark(route)
        self._keep_unsent()

    def set_policy(self, policy: RemotePolicy) -> None:
        """Apply changed rights of other nodes to the publications that wait. Kept ones are checked when they are copied."""
        self._policy = policy
        self.reroute(checks_rights=True)

    def answered(self, ingress: RemoteGateway, now: float) -> None:
        """Go on after a gateway of another node has answered a MOVED. `ingress` is the ingress of that node."""
        node = ingress.node
        if node in self._returning:
            # The answer may concern another gateway of the node, or an earlier MOVED.
            if not self._resending.is_asking(ingress):
                self._attach(ingress, now)
                self._resending.require_answer(ingress, now)  # The copies follow that answer, so a drain waits for it.
        elif node in self._resending.nodes_with_gaps():
            queue = self._links.neighbour(self._hops[node])
            self._pause(queue, now + _COPIES_WAIT_S)
            # If this was the last answer that the queue has waited for, the pause ends at once.
            self.resume_queues(now)

    def pause_backlogs(self, moved: Collection[str], now: float) -> None:
        """Let long queues with publications for these nodes wait for the copies."""
        for queue in self._links.neighbours():
            if queue.bytes <= RUN_BYTES:
                continue  # The receiver can easily hold so few publications until the copies arrive.
            routes = {route for route, _ in queue.waiting}
            if any(common_nodes(route.destinations, moved) for route in routes):
                self._paused_until.pop(queue, None)  # A shorter pause concerned the former path.
                self._pause(queue, now + _BACKLOG_WAIT_S)

    def resume_queues(self, now: float) -> None:
        """End each pause that has timed out, or whose queue expects no further answer soon."""
        for queue, until in list(self._paused_until.items()):
            asked = self._behind(queue, self._resending.asked_nodes())
            # A stalled node cannot answer, and the first answer of a returning one leads to no copies.
            expects_answer = any(not self._is_stalled(node) and node not in self._returning for node in asked)
            if now >= until or not expects_answer:
                del self._paused_until[queue]
                queue.has_copies = bool(self._nodes_with_gaps(queue))
                self._schedule(queue)

    def _pause(self, queue: NeighbourQueue, until: float) -> None:
        """Take a queue from its link. A present pause is not prolonged, or each further answer would delay the copies."""
        self._paused_until.setdefault(queue, until)
        queue.link.queues.pop(queue, None)

    def _nodes_with_gaps(self, queue: NeighbourQueue) -> list[str]:
        return list(self._behind(queue, self._resending.nodes_with_gaps()))

    def _behind(self, queue: NeighbourQueue, nodes: Iterable[str]) -> Iterator[str]:
        """Select the nodes whose publications take this queue. All of them must be reachable."""
        for node in nodes:
            hop = self._hops[node]
            if hop.peer == queue.peer and hop.link == queue.link.role:
                yield node

    def _is_stalled(self, node: str) -> bool:
        return node in self._hops and self._hops[node].is_stalled

    # --- batches for links

    def set_congested(self, link: Role, peer: str, *, is_congested: bool) -> None:
        """Let the publications for a neighbour wait here, or go on."""
        queue = self._links.find_neighbour(link, peer)
        if queue is None:
            return  # A queue that is made later asks for the congestion itself.

        queue.is_congested = is_congested
        if is_congested:
            queue.link.queues.pop(queue, None)
        else:
            self._schedule(queue)

    def _schedule(self, queue: NeighbourQueue) -> None:
        """Offer a queue to its link, if it has frames and may send them."""
        if queue.is_congested or queue in self._paused_until:
            return
        if queue.waiting or queue.has_copies:
            queue.link.queues[queue] = None
            self._links.mark_dirty(queue.link)

    def pack(self, link: LinkQueue, limit_bytes: int, packed: list[bytes], now: float) -> int:
        """Append FORWARDs from the queues of a link until `limit_bytes` are reached. Return their bytes."""
        size = 0
        while size < limit_bytes and link.queues:
            queue = next(iter(link.queues))
            # The copies are older than the waiting publications, so they go first.
            if queue.has_copies:
                size += self._pack_copies(queue, limit_bytes - size, packed)
            else:
                size += self._pack_waiting(queue, limit_bytes - size, packed)

            if queue.has_copies:
                self._pause(queue, now + _COPIES_PAUSE_S)
            elif not queue.waiting:
                del link.queues[queue]
        return size

    def _pack_waiting(self, queue: NeighbourQueue, limit_bytes: int, packed: list[bytes]) -> int:
        """Pack the oldest publications of a queue until `limit_bytes` are reached, and keep them. Return their bytes."""
        waiting = queue.waiting
        count = len(waiting)
        position = 0
        size = 0
        while position < count and size < limit_bytes:
            # A FORWARD has one set of destinations. Only adjacent frames share it, so that their order stays.
            route = waiting[position][0]
            run = []
            run_bytes = 0
            while position < count and waiting[position][0] is route and run_bytes < RUN_BYTES:
                frame = waiting[position][1]
                run.append(frame)
                run_bytes += len(frame)
                position += 1
            size += run_bytes

            sequence, after = self.numbering.take(route.destinations)
            if after is not None and route.knows_after:
                run.insert(0, encode_frame(after))
            forward = forward_frame(flags=INTERACTIVE | TOPIC, sequence=sequence, rest=route.rest, body=b"".join(run))
            self._kept.add(route.destinations, sequence, forward)
            packed.append(forward)

        del waiting[:position]
        queue.bytes -= size
        if queue.bytes < queue.large_bytes:
            queue.large_bytes = 0  # The large frame has left.
        return size

    def _pack_copies(self, queue: NeighbourQueue, limit_bytes: int, packed: list[bytes]) -> int:
        """Pack the next batch of copies for the nodes behind a neighbour. Return their bytes."""
        size = 0
        for copy in self._resending.take_copies(self._nodes_with_gaps(queue), limit_bytes):
            for body, nodes in self._allowed_bodies(copy).items():
                rest = self._route(queue, tuple(sorted(nodes)), knows_after=True).rest
                packed.append(forward_frame(flags=COPY, sequence=copy.sequence, rest=rest, body=body))
                size += len(body)
        queue.has_copies = bool(self._nodes_with_gaps(queue))
        return size

    def _allowed_bodies(self, copy: LackedFrame) -> dict[bytes, list[str]]:
        """Return the bodies that the present rights leave of a copy, each with the nodes that get it."""
        by_rights: dict[Rights, list[str]] = {}
        for node in copy.destinations:
            by_rights.setdefault(self._policy.rights(node), []).append(node)

        bodies: dict[bytes, list[str]] = {}
        for rights, nodes in by_rights.items():
            body = frame_body(copy.forward)
            if rights.subscribe is not None:
                frames = [body[start:end] for start, _, end in find_frames(body, 0, len(body))]
                body = b"".join(frame for frame in frames if _may_receive(rights, frame))
            # Even an empty body is sent, because the node's next publication waits for its number.
            bodies.setdefault(body, []).extend(nodes)
        return bodies

    # --- the timer and the status

    def next_deadline(self) -> float:
        """Return when `on_timer` must be called next."""
        deadline = self.counts.mark_at
        if self._absent:
            deadline = min(deadline, self._give_up_at())
        if self._paused_until:
            deadline = min(deadline, *self._paused_until.values())
        return deadline

    def on_timer(self, now: float) -> list[str]:
        """End pauses and long absences, and send the MARKs that are due. Return the nodes whose MARK found no path."""
        self.resume_queues(now)
        while now >= self._give_up_at():
            longest_absent = next(iter(self._absent))
            self.give_up(longest_absent)
        # Frames age only from the moment when they are kept.
        self._keep_unsent()

        unreachable: list[str] = []
        for route in self.find_routes(self.counts.take_due(now)):
            if route.queue is None:
                unreachable += route.destinations
            else:
                self._queue_mark(route)
        return unreachable

    def _give_up_at(self) -> float:
        """Return when the next absent node is given up."""
        if not self._absent:
            return inf
        longest_absent = next(iter(self._absent))
        return self._outages.kept_until(longest_absent)

    def has_pending_frames(self) -> bool:
        """Return whether publications wait for a node whose path works."""
        nodes = self._returning | self._resending.awaited_nodes()
        for queue in self._links.neighbours():
            # A paused queue may be empty, but copies can follow its pause.
            if queue.waiting or queue.has_copies or queue in self._paused_until:
                nodes.add(queue.peer)
        return not all(map(self._is_stalled, nodes))

    def statistics(self) -> dict[str, int]:
        return {
            "mesh_ways": len(self._routes),
            "mesh_waiting_bytes": sum(queue.bytes for queue in self._links.neighbours()),
            "mesh_dropped_messages_total": self.dropped_messages,
        }


def _may_receive(rights: Rights, frame: bytes) -> bool:
    """Return whether a node with these rights may get this PUBLISH, MARK or AFTER."""
    if rights.subscribe is None or frame[TYPE_AT] in (MARK_TYPE, AFTER_TYPE):
        return True  # MARK and AFTER carry no messages, and the node needs them to follow the numbers.
    header, _ = split_frame(frame)
    assert isinstance(header, Publish)
    return rights.subscribe.allows("subscribe", header.topic)
