"""What other nodes send: to a link that does not know them yet, and to one that is open."""

from __future__ import annotations

import struct
from random import Random
from typing import get_args

from majula.identity.seal import Sealer, SealError
from majula.identity.settings import IdentitySettings
from majula.link.connection import Connection
from majula.link.connections import Connections
from majula.link.forwarding import Forwarder
from majula.link.protocol import frame_limit
from majula.link.settings import LinkSettings
from majula.routing.forwarding import Hop
from majula.wire.headers import Header
from majula.wire.mesh import AnyLinkHeader, ForwardHeader, encode_forward_header, forward_head
from tests.fuzz import shapes
from tests.fuzz.engine import Decoder, parts_of
from tests.fuzz.wire import PACKED_WORDS
from tests.unit.link.pair import WALL_S, End, Pair, hello, keys

HEADERS: tuple[type[Header], ...] = get_args(AnyLinkHeader)
NODES = ("a", "b", "c", "x")
ROLES = ("", "gateway:1", "router", "config")


def _framed(head: bytes, body: bytes) -> bytes:
    return struct.pack("<IH", 2 + len(head) + len(body), len(head)) + head + body


def grow_link_frame(random: Random) -> bytes:
    """One frame of any type that goes between links."""
    if random.random() < 0.5:
        to = tuple(random.choice(NODES) for _ in range(random.choice((1, 1, 2, 3))))
        rest = encode_forward_header(
            ForwardHeader(random.choice(NODES), random.choice(ROLES), random.choice((0, 1, 1 << 63)), to, random.choice(ROLES))
        )
        head = forward_head(
            hops_left=random.choice((0, 1, 16, 17, 255)),
            flags=random.choice((0, 1, 2, 3, 4, 5, 6, 9, 13, 16, 255)),
            sequence=random.choice((0, 1, 2**64 - 1)),
            rest=rest,
        )
    else:
        head = shapes.packed(shapes.struct(random.choice(HEADERS), random))[:65_535]
    body = random.randbytes(random.choice((0, 1, 16, 48)))
    return _framed(head, body if random.random() < 0.9 else grow_link_frame(random))  # RETURNED carries a frame


def grow_link_frames(random: Random) -> bytes:
    """A few."""
    return b"".join(grow_link_frame(random) for _ in range(random.choice((1, 2, 5))))


def grow_handshake(random: Random) -> bytes:
    """A HELLO that is right or nearly, and what follows it."""
    fields: dict[str, object] = {}
    if random.random() < 0.5:
        fields[random.choice(("version", "boot_epoch", "connection"))] = random.choice((-1, 0, 1, 2, 1 << 60))
    head = shapes.packed(hello(random.choice(NODES), **fields))
    return _framed(head, b"") + grow_link_frames(random)


def feed_handshake(data: bytes) -> None:
    """A stranger: whatever it says, the link is not open, and what is kept of it is bounded."""
    for is_dialer in (True, False):
        end = End("b", is_dialer=is_dialer)
        for part in parts_of(data):
            end.take(part, 0.0)
        assert not end.protocol.is_open
        while end.protocol.data_to_send():
            pass


class _World:
    """A link of node `b` with open connections to `a` and `c`."""

    def __init__(self) -> None:
        self.forwarder = Forwarder(
            node_id="b",
            role="link:one",
            sealer=Sealer(keys("b"), bytes),
            seal_error=SealError,
            limit_bytes=frame_limit(1 << 20),
            has_role=lambda role: role == "link:two",
        )
        identity = IdentitySettings(node_id="b", data_dir="/nonexistent", mode="token")
        self.connections = Connections(
            LinkSettings(node_id="b", boot_epoch=1, name="one", type="server", identity=identity), self.forwarder
        )
        self.forwarder.set_gateways(["gateway:1"])
        own = keys("x")
        self.forwarder.apply({"x": Hop("c", "link:two", 1.0, 2, own.public, own.sealing, 1)}, ())
        self.ends: dict[str, Connection] = {}
        for name in ("a", "c"):
            pair = Pair(End(name, is_dialer=True), End("b", is_dialer=False))
            pair.turn()
            connection = Connection(pair.listener.protocol, address=f"192.0.2.{ord(name)}:1")
            self.connections.add(connection)
            self.connections.handle_events(connection, 0.0, WALL_S)
            self.ends[name] = connection


def feed_link(data: bytes) -> None:
    """An authenticated peer that lies: nothing raises, and what waits is bounded."""
    world = _World()
    connection = world.ends["a"]
    for part in parts_of(data):
        role = world.forwarder.lone_role(connection.source, part) if connection.source is not None else ""
        is_lone = role and connection.protocol.try_receive_lone(len(part), 0.0)
        chunk, spans = connection.protocol.receive(part, 0.0, WALL_S)
        if spans and connection.source is not None:
            others = world.forwarder.forward(connection.source, chunk, spans)
            assert not is_lone or world.forwarder.deliveries[role][-1] == part, "the short path delivers what the long one does"
            connection.protocol.receive_control(chunk, others, 0.0, WALL_S)
        world.connections.handle_events(connection, 0.0, WALL_S)
    for role in world.forwarder.deliveries:
        assert role == "router" or role.startswith("gateway:"), role  # whether such a gateway runs, the actor knows
    assert set(world.forwarder.to_links) <= {"link:two"}
    world.connections.on_second(1.0, WALL_S)
    world.connections.take_effects()


DECODERS = (
    Decoder("link_handshake", feed_handshake, grow_handshake, PACKED_WORDS, input_bytes=16_384),
    Decoder("link_frames", feed_link, grow_link_frames, (*PACKED_WORDS, b"\x99\x20\x10\x05\xcf"), input_bytes=16_384),
)
