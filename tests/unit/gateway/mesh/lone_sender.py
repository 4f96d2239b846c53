"""The sending side of one gateway, without receivers. A test plays its router, its links and the answers of other nodes."""

from typing import NamedTuple

from msgspec.structs import replace

from majula.routing.forwarding import Hop, encode_hop
from majula.wire.frames import PREFIX_BYTES, TYPE_AT, encode_frame, encode_run, find_frames, frame_body, frame_span, read_header
from majula.wire.headers import Call, Publish, Result
from majula.wire.mesh import (
    AFTER_TYPE,
    MARK_TYPE,
    MOVED_TYPE,
    Moved,
    Received,
    decode_after,
    decode_forward_header,
    decode_mark,
    decode_move,
    read_forward,
)
from tests.clocks import Progress
from tests.unit.gateway.mesh_world import LINK
from tests.unit.gateway.world import Node

OTHER_LINK = "link:other"
TWO_GATEWAYS = {"gateway:1": 1, "gateway:2": 1}
_DECODERS = {AFTER_TYPE: decode_after, MARK_TYPE: decode_mark, MOVED_TYPE: decode_move}


class Packed(NamedTuple):
    """A FORWARD, with the headers of its frames."""

    flags: int
    sequence: int
    destinations: tuple[str, ...]
    headers: list


def unpack(forward):
    fixed = read_forward(forward, frame_span(forward))
    body = frame_body(forward)
    headers = []
    for span in find_frames(body, 0, len(body)):
        start, body_at, _ = span
        decode = _DECODERS.get(body[start + TYPE_AT])
        headers.append(decode(body[start + PREFIX_BYTES : body_at]) if decode else read_header(body, span))
    return Packed(fixed.flags, fixed.sequence, decode_forward_header(fixed.rest).destinations, headers)


def headers_of(kind, forwards):
    return [header for forward in forwards for header in forward.headers if isinstance(header, kind)]


class LoneSender:
    """The gateway of node `a`. At first it reaches the given nodes, all through the neighbour `hub`.

    Args:
        settings: those of `Node`.
    """

    def __init__(self, nodes="b", **settings):
        node = Node(node_id="a", **settings)
        self.switch = node.switches[0]
        self.mesh = self.switch.mesh
        self.now = node.now
        self._rows = {}
        for name in nodes:
            self.put_row(name)

    # --- the router

    def put_row(self, node="b", **fields):
        """Give a node its former row with these changes, and return the effects."""
        first = Hop("hub", LINK, 1.0, 1, b"key", b"sealing key", 1, {"gateway:1": 1}, resends=True)
        self._rows[node] = replace(self._rows.get(node, first), **fields)
        return self.mesh.apply({node: encode_hop(self._rows[node])}, [], self.now)

    def remove_row(self, node="b"):
        return self.mesh.apply({}, [node], self.now)

    def move(self, node="b", **fields):
        return self.put_row(node, moves=self._rows[node].moves + 1, **fields)

    def gateway(self, node="b", role="gateway:1"):
        return self.switch.peers[f"{node}/{role}"]

    # --- the clients

    def call(self, *numbers, to=None, size=0):
        """Queue calls for a gateway, by default for that of `b`."""
        remote = self.gateway() if to is None else to
        for number in numbers:
            assert remote.outbox.put(encode_frame(Call(number, "f"), bytes(size)), self.now)
        self.mesh.schedule(remote)

    def overflow(self, *numbers, size=0):
        """Put results into the overflow for the gateway of `b`."""
        for number in numbers:
            self.switch.egress.overflows.put_result(
                self.gateway(), encode_frame(Result(number, 1), bytes(size)), number, self.now
            )
        self.mesh.schedule(self.gateway())

    def publish(self, nodes="b", topic="t", *, size=0):
        frame = encode_frame(Publish(topic), encode_run([bytes(size)]))
        for route in self.mesh.topics.find_routes(nodes):
            self.mesh.topics.publish(route, frame, 1, self.now)

    # --- the links and the other nodes

    def take_batch(self, link=LINK, limit_bytes=1 << 20):
        return [unpack(forward) for forward in self.mesh.take_batch(link, limit_bytes, self.now)]

    def take(self):
        """Return all FORWARDs that the gateway offers to its links now."""
        forwards = []
        progress = Progress()
        for link in self.mesh.take_links():
            while batch := self.take_batch(link):
                progress.check(self.now)
                forwards += batch
        return forwards

    def sent(self, kind):
        """Take all FORWARDs, and return their headers of one kind."""
        return headers_of(kind, self.take())

    def answer(self, moved, *, by=None, publication=0):
        """Let a gateway, by default that of `b`, answer a MOVED. It has got no unicast."""
        remote = self.gateway() if by is None else by
        self.mesh.resend(remote, Received(moved.move, publication, 0, b""), self.now)

    def answer_all(self, *, by=None):
        """Take all FORWARDs, and answer the MOVEDs among them."""
        for moved in self.sent(Moved):
            self.answer(moved, by=by)

    # --- the clock and the status

    def advance(self, seconds):
        """Move the clock, and fire each deadline when it is due."""
        until = self.now + seconds
        progress = Progress()
        while (due := self.mesh.next_deadline()) <= until:
            self.now = progress.check(max(self.now, due))
            self.mesh.on_timer(self.now)
        self.now = until

    def figure(self, name):
        return self.mesh.statistics()[name]
