"""What other nodes' routers say: announcements, messages of neighbours, words across the mesh."""

from __future__ import annotations

from random import Random

import msgspec

from majula.identity.trust import Introduction, Rejected
from majula.messages import link
from majula.routing.announcements import LINKS, LOAD, STATE, Announcement, announce
from majula.routing.anti_entropy import Batch, Greet
from majula.routing.link_state import Adjacency, LinkState, Load
from majula.routing.node import RouterCore
from majula.routing.router_messages import AcknowledgedHere, Ping, Pong
from majula.routing.settings import RouterSettings
from tests.fuzz.engine import Decoder
from tests.fuzz.wire import PACKED_WORDS

NODES = ("a", "b", "", "me", "x\ny", "n" * 300)
ODD = (0, 1, -1, 1 << 62, (1 << 63) - 1, 1 << 20 | 1)
ROLE = "link:fuzz"

_encode = msgspec.msgpack.encode


def _recognise(block: bytes) -> Introduction | Rejected:
    if block not in (b"a", b"b"):
        return Rejected("malformed", "")
    return Introduction(block.decode(), bytes(32), bytes(32), 1, False)


def _core() -> RouterCore:
    core = RouterCore(
        RouterSettings(node_id="me", boot_epoch=1, max_nodes=8, origin_bytes=1 << 16),
        epoch=1 << 20 | 1,
        introduction=b"",
        key=bytes(32),
        sign=lambda data: bytes(64),
        verify=lambda key, data, signature: signature == bytes(64),
        recognise=_recognise,
        random=Random(1),
        now=0.0,
    )
    core.role_changed(ROLE, 1, 0.0, is_here=True)
    core.link_message(ROLE, link.Up("a", 1, True, 1, bytes(32), bytes(32), "a:1"), 0.0)
    core.take_effects(0.1)
    session = core.flooding.session("a")
    assert session is not None
    core.link_message(ROLE, link.Received("a", 1, _encode(Greet(7, session.own_number))), 0.1)
    core.take_effects(0.2)
    return core


def _settle(core: RouterCore) -> None:
    """Whatever has come: time goes on, nothing is raised, and nothing grows without bound."""
    for now in (0.3, 1.5, 3.0, 70.0):
        core.timer(now)
        core.take_effects(now)
    assert len(core.origins) <= 9


def grow_announcement(random: Random) -> bytes:
    """One that is signed; its fields may be anything."""
    stream = random.choice((LINKS, LOAD, STATE, 3, 255))
    payload: object
    if stream == LINKS:
        peers = {random.choice(NODES): Adjacency(random.choice(ODD), random.choice(ODD)) for _ in range(random.randrange(4))}
        payload = LinkState(random.choice((b"a", b"b", b"c")), peers, {random.choice(("gateway:1", "router", "a/gateway:1")): 1})
    elif stream == LOAD:
        payload = Load(random.choice((0.5, -1.0, float("nan"), float("inf"))))
    else:
        tables = ("interest", "retained", "services", "secrets", "")
        payload = [(random.choice(tables), random.choice(NODES), random.choice((None, b"", b"\xc1")))]
    said = Announcement(
        random.choice(NODES),
        random.choice(ODD),
        stream,
        random.choice(ODD),
        _encode(payload),
        random.choice(ODD),
        random.choice(((), ("interest",), ("secrets",) * 9)),
    )
    return announce(said, lambda data: bytes(64))


def feed_announcement(data: bytes) -> None:
    core = _core()
    session = core.flooding.session("a")
    assert session is not None
    for number, blob in enumerate((data, data), start=1):
        body = _encode(Batch(7, session.own_number, number, blobs=(blob,), starts={"a": 1, "b": 1}))
        core.link_message(ROLE, link.Received("a", 1, body), 0.2)
    _settle(core)


def grow_batch(random: Random) -> bytes:
    """A neighbour's message of the session that stands."""
    rows = tuple((random.choice(NODES), random.randrange(4), random.choice(ODD), random.choice(ODD)) for _ in range(3))
    if random.random() < 0.2:
        return _encode(Greet(random.choice(ODD), random.choice(ODD)))
    blobs = tuple(grow_announcement(random) for _ in range(random.randrange(3)))
    session = _core().flooding.session("a")
    assert session is not None
    return _encode(Batch(7, session.own_number, random.choice(ODD), (1, 2), rows, rows, {"a": random.choice(ODD)}, blobs))


def feed_batch(data: bytes) -> None:
    core = _core()
    for _ in range(2):
        core.link_message(ROLE, link.Received("a", 1, data), 0.2)
    _settle(core)


def grow_word(random: Random) -> bytes:
    number = random.choice(ODD)
    return _encode(random.choice((Ping(number), Pong(number), AcknowledgedHere(random.choice(NODES), number, number))))


def feed_word(data: bytes) -> None:
    core = _core()
    core.frame("a", 1, data, 0.2)
    core.frame("nobody", 1, data, 0.2)
    _settle(core)


DECODERS = (
    Decoder("routing_announcement", feed_announcement, grow_announcement, PACKED_WORDS, input_bytes=16_384),
    Decoder("routing_batch", feed_batch, grow_batch, PACKED_WORDS, input_bytes=16_384),
    Decoder("routing_word", feed_word, grow_word, PACKED_WORDS, input_bytes=16_384),
)
