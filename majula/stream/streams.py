"""All streams of one role with the same role on other nodes."""

from __future__ import annotations

from collections import deque
from math import inf

from majula.errors import LimitReached, ProtocolError, TooLarge
from majula.stream.events import Closed, Event, Opened, PeerEnded, Received, Requested, Writable
from majula.stream.flight import SHORT_BYTES, Flight, Hop
from majula.stream.limits import REQUEST_BYTES, TURN_BYTES, StreamLimits
from majula.stream.packing import Outgoing, Packing
from majula.stream.peers import GREETING_S, Finished, Path, Peer
from majula.stream.stream import State, Stream
from majula.wire import streams as wire
from majula.wire.frames import PREFIX_BYTES, encode_frame, find_frames
from majula.wire.mesh import BULK, CONTROL, INTERACTIVE

TICK_S = 0.25
"""How exactly timeouts are kept."""
ACK_DELAY_S = 0.1
"""An ACK that nobody waits for may go together with other frames from half of this time on. So short answers that follow each
other share one."""
_AHEAD_BYTES = 256 << 10
"""What a program may write beyond the window, so that there is always something to send when an ACK comes."""
_ANSWERS = 1_024
_REASON_CHARACTERS = 500


class Streams:
    """The streams of one role. Give it frames, paths and the time; then take events, and frames to send.

    Args:
        epoch: which start of this role, as `majula.wire.mesh.life` counts.
    """

    def __init__(self, *, epoch: int, limits: StreamLimits | None = None) -> None:
        self.epoch = epoch
        self.limits = limits or StreamLimits()
        self.count = 0
        """Streams at present."""
        self.kept_bytes = self.unread_bytes = 0
        """The bytes of all streams that are written and not acknowledged, and those that are received and not read."""
        self.malformed = 0
        """Frames and bodies that could not be read."""
        self._events: list[Event] = []
        self._packing = Packing()
        self._peers: dict[str, Peer] = {}
        self._announced: dict[str, int] = {}  # the last epoch of `path_changed`, for nodes with a path or a peer
        self._paths: dict[str, Path] = {}
        self._hops: dict[str, Hop] = {}
        self._last_number = 0
        self._hopeless_reason = ""
        self._hopeless_until = -inf
        self._tick_at = self._second_at = -inf

    # --- the program

    def open(self, node: str, request: bytes, now: float) -> Stream:
        """Open a stream to the role on `node`, which gets `request`.

        Raises:
            LimitReached: there are too many streams. TooLarge: the request has more than 4 KiB.
        """
        if len(request) > REQUEST_BYTES:
            raise TooLarge(f"the request of a stream has at most {REQUEST_BYTES} bytes", limit_bytes=REQUEST_BYTES)
        if self.count >= self.limits.streams and not (self.is_answering(node) and self.try_displace(now)):
            raise LimitReached(f"there are {self.count} streams already, the most that are allowed", limit="streams")
        self._last_number += 2
        peer = self._peer(node, now)
        stream = self._add(peer, self._last_number, State.OPENING, request, now=now)
        self._send_open(stream)
        return stream

    def is_answering(self, node: str) -> bool:
        """Whether a new stream to a node would not have to wait, as far as this end knows."""
        peer = self._peers.get(node)
        return node in self._paths if peer is None else not peer.is_away

    def try_displace(self, now: float) -> bool:
        """Reset a waiting stream, so that a new one gets its place. False: none waits.

        It is the newest of the node for which most wait. So those that are not open yet go before an old login.
        """
        away = [peer for peer in self._peers.values() if peer.streams and peer.is_away]
        if not away:
            return False
        peer = max(away, key=lambda one: len(one.streams))
        newest = next(reversed(peer.streams.values()))
        self.reset(newest, f"it waited for {peer.node}, and a new connection needed its place", now)
        return True

    def apply_limits(self, limits: StreamLimits, now: float) -> None:
        """Apply new limits, also to open streams. None is ended for their number, and credit that was given stays."""
        if limits == self.limits:
            return
        self.limits = limits
        for peer in self._peers.values():
            for stream in peer.streams.values():
                stream.outbound.resize(limits)
                if stream.state is State.OPEN:
                    self._update(stream, now)
                    self._tell_writable(stream)
                    self._owe(stream, now)

    def take_events(self) -> list[Event]:
        """What has happened since the last call."""
        events = self._events
        self._events = []
        return events

    # --- called by `Stream`

    def accepted(self, stream: Stream, now: float) -> None:
        self._start(stream, stream.offered, now)
        self._send_opened(stream)

    def try_send(self, stream: Stream, data: bytes, now: float) -> bool:
        """Pack a short write at once, if no stream waits for its turn and no bound is near. False: nothing was done."""
        peer = stream.peer
        outbound = stream.outbound
        size = len(data)
        if size > SHORT_BYTES or peer.hop is None or peer.frames or peer.turns[INTERACTIVE] or peer.turns[BULK]:
            return False
        if stream.is_waiting or self.kept_bytes + size >= self.limits.total_bytes:
            return False
        if not outbound.try_write_sent(data, peer.flight, now):
            return False
        self.kept_bytes += size
        stream.kept_bytes += size
        stream.way_bytes += size
        head = wire.data_head(stream.number, outbound.written - size, size, is_asking=False, path_bytes=outbound.path_bytes)
        self._packing.add(peer.node, outbound.lane, peer.greeting, (head, data), len(head) + size, turn=peer.flight.turn_bytes)
        return True

    def written(self, stream: Stream, now: float) -> bool:
        self._update(stream, now)
        kept = stream.kept_bytes
        is_full = kept >= stream.outbound.window + _AHEAD_BYTES or self.kept_bytes >= self.limits.total_bytes
        stream.is_waiting = is_full and kept >= TURN_BYTES
        return not stream.is_waiting

    def consumed(self, stream: Stream, count: int, now: float) -> None:
        inbound = stream.inbound
        count = min(count, inbound.unread)
        inbound.read += count
        self.unread_bytes -= count
        if inbound.read >= inbound.due_read and not inbound.is_ended and stream.state is State.OPEN:
            self._owe(stream, now)

    def reset(self, stream: Stream, reason: str, now: float, code: str = "") -> None:
        frame = encode_frame(wire.Reset(stream.number, reason[:_REASON_CHARACTERS], code=code))
        stream.peer.frames[stream.number] = frame
        self._close(stream, reason, Finished(frame, now, is_reset=True, is_owed=True), code)

    # --- paths

    def path_changed(self, node: str, hop: str | None, losses: int, epoch: int, now: float) -> None:
        """A node is reached in another way, or frames to it were lost.

        Args:
            hop: the next node on the way; None: there is no path.
            losses: grows with each loss. epoch: which start of the role there; 0: unknown.
        """
        path = None if hop is None else Path(hop, losses, has_role=epoch != 0)
        if path is None:
            self._paths.pop(node, None)
        else:
            self._paths[node] = path
        peer = self._peers.get(node)
        if peer is not None:
            if path != peer.path:
                self._reroute(peer, path, now)
            # Frames can be ahead of the paths, so a lower epoch counts only if the paths themselves go back.
            is_restored = 0 < epoch < self._announced.get(node, 0)
            if epoch > peer.epoch or (is_restored and epoch != peer.epoch):
                self._know_epoch(peer, epoch, now)
        if epoch:
            self._announced[node] = epoch
        elif path is None and peer is None:
            self._announced.pop(node, None)

    def reset_node(self, node: str, reason: str, now: float) -> None:
        """Reset all streams to and from a node."""
        if (peer := self._peers.get(node)) is not None:
            for stream in list(peer.streams.values()):
                self.reset(stream, reason, now)

    def expect_no_paths(self, reason: str, now: float) -> None:
        """For one `without_path_s`, reset streams as soon as they have no path. Those with a path go on."""
        self._hopeless_reason = reason
        self._hopeless_until = now + self.limits.without_path_s

    def why_no_paths(self, now: float) -> str:
        """The reason of `expect_no_paths` while that holds; else empty."""
        return self._hopeless_reason if now < self._hopeless_until else ""

    def congestion_changed(self, hop: str, is_congested: bool, now: float) -> None:
        """The queue of the link to this neighbour is long, or short again. Meanwhile only interactive streams send there."""
        self._hop(hop).is_congested = is_congested

    # --- frames

    def receive(self, node: str, chunk: bytes, now: float, at: int = 0, end: int | None = None) -> None:
        """The body of a FORWARD from the role on `node`: `chunk[at:end]`."""
        peer = self._peers.get(node)
        try:
            spans = find_frames(chunk, at, len(chunk) if end is None else end)
            if peer is not None and chunk.startswith(peer.expected, at):
                peer.unheard = 0
            else:
                start, body, _ = spans[0]
                epochs = wire.decode_stream_header(chunk[start + PREFIX_BYTES : body])
                if not isinstance(epochs, wire.Epochs):
                    raise ProtocolError("these frames do not begin with EPOCHS")
                peer = self._peer(node, now)
                if not self._greet(peer, epochs, now):
                    return
        except ProtocolError, IndexError:
            self.malformed += 1
            return
        for start, body, stop in spans[1:]:
            try:
                header = wire.decode_stream_header(chunk[start + PREFIX_BYTES : body])
            except ProtocolError:
                self.malformed += 1
                continue
            if isinstance(header, wire.Epochs):
                continue
            stream = peer.streams.get(header.stream ^ 1)
            if stream is None:
                self._receive_unknown(peer, header, chunk[body:stop] if isinstance(header, wire.Open) else b"", now)
                continue
            try:
                if isinstance(header, wire.Data):
                    # A view keeps the whole chunk in memory until the program has read it.
                    is_most = 2 * (stop - body) > len(chunk)
                    self._receive_data(stream, header, memoryview(chunk)[body:stop] if is_most else chunk[body:stop], now)
                else:
                    self._receive_control(stream, header, now)
            except ProtocolError as error:
                self.reset(stream, str(error), now)

    def take_frames(self, now: float) -> list[Outgoing]:
        """What to send now, in this order."""
        packing = self._packing
        peers = self._peers.values()
        turns: deque[tuple[Peer, int]] = deque()  # the interactive lane of all peers first
        for peer in peers:
            if (peer.frames or peer.is_greeting or peer.asking) and peer.hop is not None:
                self._take_control(peer, packing)
            if peer.turns[INTERACTIVE]:
                turns.appendleft((peer, INTERACTIVE))
            if peer.turns[BULK]:
                turns.append((peer, BULK))
        while turns:
            peer, lane = turn = turns.popleft()
            if self._take_turn(peer, lane, packing, now) and peer.turns[lane]:
                turns.append(turn)
        soon = now + ACK_DELAY_S / 2.0
        for peer in peers:
            if peer.ack_at <= soon and peer.hop is not None and (peer.ack_at <= now or packing.has_body(peer.node)):
                for owing in peer.owing:
                    frame = self._ack(owing)
                    packing.add(peer.node, INTERACTIVE, peer.greeting, (frame,), len(frame))
                peer.owing.clear()
                peer.ack_at = inf
        return packing.take()

    # --- time

    def on_timer(self, now: float) -> None:
        """Handle timeouts. Call it at `next_deadline`, and `take_frames` after it. Early or repeated calls do no harm."""
        if now < self._tick_at:
            return
        self._tick_at = now + TICK_S
        is_second = now >= self._second_at
        if is_second:
            self._second_at = now + 1.0
            used = {peer.path.hop for peer in self._peers.values() if peer.path is not None}
            self._hops = {name: hop for name, hop in self._hops.items() if hop.is_congested or name in used}
            if self.kept_bytes >= self.limits.total_bytes:
                self._free_bytes(now)
        for peer in list(self._peers.values()):
            if peer.hop is None and now < self._hopeless_until:
                self.reset_node(peer.node, self._hopeless_reason, now)
            elif peer.hop is None:
                self._give_up(peer, now)
            else:
                for stream in list(peer.streams.values()):
                    if stream.outbound.retry_at <= now:
                        stream.outbound.on_timer(now)
                        peer.asking[stream] = None
                if is_second:
                    self._on_second(peer, now)
            peer.forget_finished(now)
            has_news = peer.hop is not None and (peer.frames or peer.is_greeting)
            if not (peer.streams or peer.finished or has_news):
                del self._peers[peer.node]
                if peer.path is None:
                    self._announced.pop(peer.node, None)

    def next_deadline(self) -> float:
        """When to call `on_timer` and `take_frames`; inf: never."""
        if not self._peers:
            return inf
        deadline = self._tick_at
        for peer in self._peers.values():
            if peer.ack_at < deadline and peer.hop is not None:
                deadline = peer.ack_at
        return deadline

    # --- inside: streams

    def _add(self, peer: Peer, number: int, state: State, request: bytes, *, now: float, offered: int = 0) -> Stream:
        stream = Stream(self, peer, number, state, window=self._window(0), request=request, offered=offered, now=now)
        peer.streams[number] = stream
        self.count += 1
        return stream

    def _start(self, stream: Stream, limit: int, now: float) -> None:
        stream.outbound.credit = limit
        self._update(stream, now)

    def _update(self, stream: Stream, now: float) -> None:
        """Something was written or acknowledged: count it anew, and give the stream a turn if it has something to send."""
        outbound = stream.outbound
        kept_bytes = max(0, outbound.written - outbound.acked)  # an END counts as one byte more that is acknowledged
        self.kept_bytes += kept_bytes - stream.kept_bytes
        stream.kept_bytes = kept_bytes
        if stream.peer.hop is not None:
            self._queue(stream, now)

    def _queue(self, stream: Stream, now: float) -> None:
        outbound = stream.outbound
        peer = stream.peer
        way_bytes = outbound.cursor - outbound.acked
        if way_bytes != stream.way_bytes:
            peer.flight.count(way_bytes - stream.way_bytes)
            stream.way_bytes = way_bytes
        if outbound.is_ready():
            peer.turns[outbound.lane][stream] = None
        elif outbound.retry_at == inf:
            outbound.arm(now)

    def _close(self, stream: Stream, reason: str, finished: Finished | None, code: str = "") -> None:
        peer = stream.peer
        stream.state = State.CLOSED
        self.count -= 1
        self.kept_bytes -= stream.kept_bytes
        if peer.hop is not None:
            self._leave(stream)
        if reason:
            self.consumed(stream, stream.inbound.unread, 0.0)
        del peer.streams[stream.number]
        peer.owing.pop(stream, None)
        peer.asking.pop(stream, None)
        if finished is not None:
            peer.finish(stream.number, finished)
        self._events.append(Closed(stream, reason, code))

    def _leave(self, stream: Stream) -> None:
        stream.peer.flight.count(-stream.way_bytes)
        stream.way_bytes = 0
        for turns in stream.peer.turns.values():
            turns.pop(stream, None)

    # --- inside: streams that wait for the other end

    def _give_up(self, peer: Peer, now: float) -> None:
        """Reset the streams that have waited long enough for a path, or for a frame on it."""
        limits = self.limits
        path = peer.path
        away_s = peer.away_s(now)
        usual_s = limits.without_path_s if path is None else limits.silent_s
        if away_s < usual_s:
            return
        long_wait_s = max(usual_s, limits.long_wait_s) if path is None or path.has_role else usual_s
        for stream in list(peer.streams.values()):
            wait_s = long_wait_s if stream.waits_long and stream.state is State.OPEN else usual_s
            if min(away_s, now - stream.began_at) < wait_s:
                continue
            if path is None:
                self.reset(stream, f"there was no path to {peer.node} for {wait_s:g} s", now)
            else:
                self.reset(stream, f"{peer.node} is reachable, but nothing there answers", now)

    def _free_bytes(self, now: float) -> None:
        """If a working stream lacks room, those that have waited for long keep half of `total_bytes`. The fullest give way."""
        peers = self._peers.values()
        if not any(stream.is_waiting for peer in peers if not peer.is_away for stream in peer.streams.values()):
            return
        overdue = [stream for peer in peers if peer.away_s(now) > self.limits.silent_s for stream in peer.streams.values()]
        excess_bytes = sum(stream.kept_bytes for stream in overdue) - self.limits.total_bytes // 2
        for stream in sorted(overdue, key=lambda one: one.kept_bytes, reverse=True):
            if excess_bytes <= 0:
                return
            excess_bytes -= stream.kept_bytes
            self.reset(stream, f"it waited for {stream.node}, and other connections needed its buffer", now)

    # --- inside: sending

    def _send_open(self, stream: Stream) -> None:
        stream.peer.frames[stream.number] = encode_frame(wire.Open(stream.number, stream.inbound.limit), stream.request)

    def _send_opened(self, stream: Stream) -> None:
        stream.peer.frames[stream.number] = encode_frame(wire.Opened(stream.number, stream.inbound.limit))

    def _take_control(self, peer: Peer, packing: Packing) -> None:
        if peer.is_greeting:
            peer.is_greeting = False
            packing.add(peer.node, CONTROL, peer.greeting, (), 0)
        for frame in peer.frames.values():
            packing.add(peer.node, INTERACTIVE, peer.greeting, (frame,), len(frame))
        peer.frames.clear()
        for stream in peer.asking:
            # In the lane of the bytes that it asks about. The bounds do not count: lost bytes may have reached them.
            head = wire.data_head(stream.number, stream.outbound.cursor, 0, is_asking=True)
            packing.add(peer.node, stream.outbound.lane, peer.greeting, (head,), len(head))
        peer.asking.clear()

    def _take_turn(self, peer: Peer, lane: int, packing: Packing, now: float) -> bool:
        """Let the next stream in this lane send. False: there is no room."""
        turn_bytes, is_half_full = peer.flight.turn(lane, self.limits.hop_bytes, now)
        if not turn_bytes:
            return False
        stream = next(iter(peer.turns[lane]))
        del peer.turns[lane][stream]
        if len(self._peers) > 1:
            self._peers[peer.node] = self._peers.pop(peer.node)  # others are first when their common hop has room again
        outbound = stream.outbound
        lane = outbound.lane
        offset, size, parts, has_more = outbound.take(turn_bytes, now)
        if size:
            head = wire.data_head(stream.number, offset, size, is_asking=has_more or is_half_full, path_bytes=outbound.path_bytes)
            packing.add(peer.node, lane, peer.greeting, (head, *parts), len(head) + size, turn=turn_bytes)
        if outbound.is_ended and outbound.take_end(now):
            frame = encode_frame(wire.End(stream.number, outbound.written))
            packing.add(peer.node, lane, peer.greeting, (frame,), len(frame))
        self._queue(stream, now)
        return True

    def _window(self, path_bytes: int) -> int:
        """How much a stream may have unread: less while others have much."""
        return self.limits.window(path_bytes) if 2 * self.unread_bytes <= self.limits.total_bytes else TURN_BYTES

    def _ack(self, stream: Stream) -> bytes:
        received, limit, has_gap = stream.inbound.news(self._window(stream.inbound.path_bytes))
        return encode_frame(wire.Ack(stream.number, received, limit, has_gap))

    def _owe(self, stream: Stream, at: float) -> None:
        """An ACK of this stream is to be sent at `at` at the latest."""
        peer = stream.peer
        peer.owing[stream] = None
        peer.ack_at = min(peer.ack_at, at)

    # --- inside: receiving

    def _receive_data(self, stream: Stream, header: wire.Data, data: bytes | memoryview, now: float) -> None:
        if stream.state is not State.OPEN:
            return  # OPENED was lost, and will be repeated; then these bytes are, too
        inbound = stream.inbound
        skip = inbound.receive(header.offset, len(data))
        if skip < 0 or header.is_asking:
            self._owe(stream, now)
        if skip < 0:
            return
        size = len(data) - skip
        if self.unread_bytes >= self.limits.total_bytes and inbound.unread >= TURN_BYTES:
            # With its credit, the sender would repeat these bytes in vain, and they would take the path from all other streams.
            inbound.withdraw_credit()
            self._owe(stream, now)
            return
        inbound.received += size
        inbound.path_bytes = header.path_bytes
        self.unread_bytes += size
        self._events.append(Received(stream, data[skip:] if skip else data))
        if inbound.received >= inbound.due_received:
            self._owe(stream, now)
        elif stream not in stream.peer.owing:
            self._owe(stream, now + ACK_DELAY_S)

    def _receive_control(self, stream: Stream, header: wire.AnyStreamHeader, now: float) -> None:
        match header:
            case wire.Ack(received=received, limit=limit, has_gap=has_gap):
                if received > stream.outbound.sent:
                    raise ProtocolError("bytes were acknowledged that were never sent")
                if stream.state is State.OPEN:
                    stream.is_in_doubt = False
                    stream.outbound.acknowledge(received, limit, stream.peer.flight, now, has_gap=has_gap)
                    self._update(stream, now)
                    self._tell_writable(stream)
                    self._finish_if_done(stream, now)
            case wire.End(offset=offset):
                if stream.state is State.OPEN:
                    is_new = stream.inbound.end(offset)
                    self._owe(stream, now)
                    if is_new:
                        self._events.append(PeerEnded(stream))
                        self._finish_if_done(stream, now)
            case wire.Reset(reason=reason, is_answer=is_answer, code=code):
                answer = encode_frame(wire.Reset(stream.number, "", True))
                if not is_answer:
                    stream.peer.frames[stream.number] = answer
                else:
                    stream.peer.frames.pop(stream.number, None)
                reason = reason[:_REASON_CHARACTERS] or "the other end has reset the stream"
                self._close(stream, reason, Finished(answer, now, is_reset=True, is_owed=False), code[:_REASON_CHARACTERS])
            case wire.Opened(limit=limit):
                if stream.state is State.OPENING:
                    stream.state = State.OPEN
                    stream.peer.frames.pop(stream.number, None)
                    self._events.append(Opened(stream))
                    self._start(stream, limit, now)
            case wire.Open():
                if stream.state is State.OPEN:
                    self._send_opened(stream)  # the first one was lost

    def _tell_writable(self, stream: Stream) -> None:
        kept = stream.kept_bytes
        has_room = kept <= stream.outbound.window and self.kept_bytes < self.limits.total_bytes
        if stream.is_waiting and (has_room or kept < TURN_BYTES):
            stream.is_waiting = False
            self._events.append(Writable(stream))

    def _finish_if_done(self, stream: Stream, now: float) -> None:
        if stream.outbound.is_done and stream.inbound.is_ended:
            frame = self._ack(stream)
            stream.peer.frames[stream.number] = frame
            self._close(stream, "", Finished(frame, now, is_reset=False, is_owed=False))

    def _receive_unknown(self, peer: Peer, header: wire.AnyStreamHeader, body: bytes, now: float) -> None:
        """Handle a frame of a stream that is not open here."""
        assert not isinstance(header, wire.Epochs)
        number = header.stream ^ 1
        finished = peer.finished.get(number)
        if isinstance(header, wire.Reset):
            if header.is_answer:
                if finished is not None:
                    finished.is_owed = False
                return
            answer = encode_frame(wire.Reset(number, "", True))
            peer.finish(number, Finished(answer, now, is_reset=True, is_owed=False))  # an OPEN that comes later is late
            self._answer(peer, number, answer)
        elif finished is not None:
            if finished.is_reset or not isinstance(header, wire.Ack):
                self._answer(peer, number, finished.answer)
        elif isinstance(header, wire.Open) and number % 2:
            if self.count >= self.limits.streams and not self.try_displace(now):
                self._answer(peer, number, encode_frame(wire.Reset(number, "the other end has too many streams", True)))
                return
            stream = self._add(peer, number, State.REQUESTED, body, now=now, offered=header.limit)
            self._events.append(Requested(stream, body))
        else:
            self._answer(peer, number, encode_frame(wire.Reset(number, "the other end does not know this stream", True)))

    def _answer(self, peer: Peer, number: int, frame: bytes) -> None:
        if len(peer.frames) < _ANSWERS:
            peer.frames[number] = frame

    # --- inside: peers

    def _peer(self, node: str, now: float) -> Peer:
        peer = self._peers.get(node)
        if peer is None:
            peer = self._peers[node] = Peer(node, self.epoch, now)
            path = self._paths.get(node)
            if path is not None:
                self._reroute(peer, path, now)
        return peer

    def _hop(self, name: str) -> Hop:
        hop = self._hops.get(name)
        if hop is None:
            hop = self._hops[name] = Hop()
        return hop

    def _greet(self, peer: Peer, epochs: wire.Epochs, now: float) -> bool:
        """Compare epochs. Returns whether the frames that follow are of and for the present starts."""
        if epochs.own < peer.epoch or epochs.own == peer.former_epoch:
            return False
        peer.unheard = 0
        if epochs.own > peer.epoch:
            self._know_epoch(peer, epochs.own, now)
        if epochs.other != self.epoch:
            peer.is_greeting = True
        return epochs.other in (0, self.epoch)

    def _know_epoch(self, peer: Peer, epoch: int, now: float) -> None:
        has_restarted = peer.epoch != 0
        peer.know_epoch(epoch)
        self._packing.drop(peer.node)
        if not has_restarted:
            return
        peer.finished.clear()
        peer.frames.clear()
        for stream in list(peer.streams.values()):
            if stream.state is State.OPENING:
                self._send_open(stream)  # nothing was sent yet: the new role may accept it
            else:
                self._close(stream, f"the process at {peer.node} that served this stream has ended", None)

    def _reroute(self, peer: Peer, path: Path | None, now: float) -> None:
        if peer.hop is not None:
            for stream in peer.streams.values():
                self._leave(stream)
        peer.path = path
        peer.unheard = 0
        self._packing.drop(peer.node)  # it is repeated on the new path
        if path is None:
            if peer.hop is not None:
                peer.hop = None
                peer.lost_at = now
        else:
            peer.hop = self._hop(path.hop)
            peer.flight = Flight(peer.hop)
        for stream in peer.streams.values():
            stream.outbound.repeat()
            stream.outbound.forget_timeouts()
            self._update(stream, now)
            if stream.state is State.OPEN:
                stream.is_in_doubt = True
                self._owe(stream, now)
        if path is not None:
            self._repeat_frames(peer)

    def _repeat_frames(self, peer: Peer) -> None:
        """Send each OPEN and RESET again that has no answer."""
        peer.frames.update(peer.owed())
        for stream in peer.streams.values():
            if stream.state is State.OPENING:
                self._send_open(stream)

    def _on_second(self, peer: Peer, now: float) -> None:
        peer.unheard = peer.unheard + 1 if peer.streams else 0
        self._give_up(peer, now)
        if peer.streams and now >= peer.greet_at:
            peer.is_greeting = True
            peer.greet_at = now + GREETING_S - TICK_S
        peer.asking.update((stream, None) for stream in peer.streams.values() if stream.is_in_doubt)
        self._repeat_frames(peer)
