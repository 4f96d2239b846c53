"""One receiving node, for which a test writes the frames of the other nodes by hand."""

from __future__ import annotations

from itertools import count

from majula.auth.remote_policy import RemoteRule
from majula.wire.deadlines import CLOCK_TYPE, decode_clock
from majula.wire.frames import PREFIX_BYTES, TYPE_AT, encode_frame, encode_run, find_frames, frame_body, read_header
from majula.wire.headers import Publish
from majula.wire.mesh import (
    ASK_TYPE,
    INTERACTIVE,
    MOVED_TYPE,
    RECEIVED_TYPE,
    TOPIC,
    ForwardHeader,
    decode_ask,
    decode_move,
    encode_forward_header,
    forward_frame,
    life,
)
from tests.sizes import sizes_of
from tests.unit.gateway.mesh_world import Mesh

_DECODERS = {ASK_TYPE: decode_ask, CLOCK_TYPE: decode_clock, MOVED_TYPE: decode_move, RECEIVED_TYPE: decode_move}


def allowing(*scopes):
    """Return a policy that gives all other nodes these scopes."""
    return (RemoteRule(("*",), scopes),)


def publication(number, *, topic="t", size=0, **fields):
    """Return a PUBLISH with one message, which `absent_nodes.heard` reads as this number."""
    return encode_frame(Publish(topic, **fields), encode_run([(b"%d" % number).ljust(size)]))


class Receiver(Mesh):
    """The node `b` has rows for the other nodes. Its own frames are recorded, and reach nobody."""

    def __init__(self, nodes=2, **settings):
        super().__init__(nodes, resends=True, **settings)
        self.carries = lambda sent: False
        self.node = self["b"]
        self.switch = self.node.switches[0]
        self._sequences = count(1)

    def arrive(self, *frames, sequence=None, flags=INTERACTIVE, origin="a", boot_epoch=1, **fields):
        """Give `b` a FORWARD with these frames or bare headers, without ending its loop turn."""
        if sequence is None:
            sequence = next(self._sequences)
        body = b"".join(frame if isinstance(frame, bytes) else encode_frame(frame) for frame in frames)
        usual = {"origin": origin, "sender": "gateway:1", "life": life(boot_epoch, 1), "destinations": ("b",)}
        rest = encode_forward_header(ForwardHeader(**usual | fields))
        forward = forward_frame(flags=flags, sequence=sequence, rest=rest, body=body)
        self.switch.mesh_ingress.receive(forward, find_frames(forward, 0, len(forward)), self.node.now)

    def unicast(self, *frames, **fields):
        self.arrive(*frames, **fields)
        self.settle()

    def topic(self, sequence, *frames, **fields):
        """Give `b` a FORWARD with the flag TOPIC."""
        self.arrive(*frames, sequence=sequence, flags=INTERACTIVE | TOPIC, **fields)
        self.settle()

    def publish(self, *sequences, size=0, **fields):
        """Give `b` a FORWARD for each of these numbers, whose message is that number."""
        for sequence in sequences:
            self.topic(sequence, publication(sequence, size=size), **fields)

    def remove_row(self, node):
        self.switch.apply_forwarding({}, [node], self.node.now)

    def put_row(self, node, **row):
        self.connect("b", node, **row)
        self.settle()

    def set_policy(self, policy):
        self.switch.apply_settings(self.node.settings(1, policy=policy))
        self.settle()

    def answers(self, kind):
        """Return the headers of this type in the unicasts that `b` has sent since the last call."""
        headers = []
        for name, forward, _, frame in self.forwards():
            if name != "b" or forward.flags & TOPIC:
                continue
            body = frame_body(frame)
            for span in find_frames(body, 0, len(body)):
                start, header_end, _ = span
                decode = _DECODERS.get(body[start + TYPE_AT])
                headers.append(decode(body[start + PREFIX_BYTES : header_end]) if decode else read_header(body, span))
        return [header for header in headers if isinstance(header, kind)]

    def figure(self, name):
        return self.switch.statistics()[name]

    def size(self, name):
        return sizes_of(self.switch)[name]
