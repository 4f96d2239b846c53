"""What a neighbour's router that lies can do to this one: be counted, and nothing more."""

from __future__ import annotations

import hashlib
from random import Random

import msgspec
import pytest

from majula.identity.trust import Introduction, Rejected
from majula.messages import link
from majula.routing.announcements import LINKS, LOAD, STATE, Announcement, announce, read
from majula.routing.anti_entropy import BATCH_BLOBS, MAX_HAS, MAX_ROWS, Batch, Greet, Row, Session
from majula.routing.effects import Put, ReportEvent, SendToRole
from majula.routing.link_state import Adjacency, LinkState, Load, encode_links, encode_load
from majula.routing.node import RouterCore
from majula.routing.refusals import BURST, PER_S
from majula.routing.settings import RouterSettings
from majula.tables.mesh import mesh_key

LINK = "link:test"
OURS = 5 << 20 | 1
"""Epoch of this router."""


def key(node: str) -> bytes:
    return hashlib.blake2b(node.encode(), digest_size=32).digest()


def is_signed(by: bytes, data: bytes, signature: bytes) -> bool:
    return hashlib.blake2b(data, key=by, digest_size=64).digest() == signature


def said(announcement: Announcement, by: str = "") -> bytes:
    return announce(announcement, lambda data: hashlib.blake2b(data, key=key(by or announcement.origin), digest_size=64).digest())


def introduction(node: str, boot_epoch: int = 1) -> bytes:
    return msgspec.msgpack.encode((node, boot_epoch))


def recognise(block: bytes) -> Introduction | Rejected:
    node, boot_epoch = msgspec.msgpack.decode(block, type=tuple[str, int])
    return Introduction(node, key(node), bytes(32), boot_epoch, False)


class Liar:
    """The neighbour `x` of the router `a`, with a session."""

    def __init__(self, *, total_bytes: int = 1 << 30) -> None:
        self.now = 100.0
        self.checked = 0
        self.core = RouterCore(
            RouterSettings(node_id="a", boot_epoch=5, total_bytes=total_bytes),
            epoch=OURS,
            introduction=introduction("a", 5),
            key=key("a"),
            sign=lambda data: hashlib.blake2b(data, key=key("a"), digest_size=64).digest(),
            verify=self.verify,
            recognise=recognise,
            random=Random(1),
            now=self.now,
        )
        self.core.role_changed(LINK, 1, self.now, is_here=True)
        self.core.link_message(LINK, link.Up("x", 1, False, 1, key("x"), bytes(32), "x:1"), self.now)
        self.heard: list[Greet | Batch] = []
        self.happened: list[ReportEvent] = []
        self.closed: list[link.Close] = []
        self.interest: set[str] = set()
        self.number = 0
        self.turn()
        greet = next(message for message in self.heard if isinstance(message, Greet))
        self.peer_number = greet.of
        self.tell(Greet(7, self.peer_number))

    @property
    def session(self) -> Session:
        found = self.core.flooding.session("x")
        assert found is not None
        return found

    def verify(self, by: bytes, data: bytes, signature: bytes) -> bool:
        self.checked += 1
        return is_signed(by, data, signature)

    def turn(self) -> None:
        while effects := self.core.take_effects(self.now):
            for effect in effects:
                if isinstance(effect, ReportEvent):
                    self.happened.append(effect)
                if isinstance(effect, Put) and effect.table == "mesh.interest":
                    if effect.value is None:
                        self.interest.discard(effect.key)
                    else:
                        self.interest.add(effect.key)
                if isinstance(effect, SendToRole) and isinstance(effect.message, link.Close):
                    self.closed.append(effect.message)
                if isinstance(effect, SendToRole) and isinstance(effect.message, link.Transmit):
                    self.heard.append(msgspec.msgpack.decode(effect.message.body, type=Greet | Batch))

    def tell(self, message: Greet | Batch) -> None:
        self.core.link_message(LINK, link.Received("x", 1, msgspec.msgpack.encode(message)), self.now)
        self.turn()

    def batch(self, *, offers: tuple[Row, ...] = (), wants: tuple[Row, ...] = (), blobs: tuple[bytes, ...] = ()) -> None:
        self.number += 1
        self.tell(Batch(7, self.peer_number, self.number, (), offers, wants, {}, blobs))

    def wait(self, seconds: float) -> None:
        self.now += seconds
        self.core.timer(self.now)
        self.turn()


@pytest.mark.parametrize("stream", [LOAD, STATE])
@pytest.mark.parametrize("epoch", [OURS, OURS + 1, (1 << 63) - 2, (1 << 64) - 1])
def test_what_is_offered_as_this_nodes_own_is_not_believed(stream: int, epoch: int) -> None:
    liar = Liar()
    liar.batch(offers=(("a", stream, epoch, 1 << 40),))
    liar.wait(1.0)
    assert liar.core.announcer.epoch == OURS


def test_an_earlier_life_that_is_proven_is_overtaken() -> None:
    liar = Liar()
    state = LinkState(introduction("a", 9), {"x": Adjacency(1_000, 1)}, {})
    liar.batch(blobs=(said(Announcement("a", 9 << 20 | 1, LINKS, 3, encode_links(state))),))
    assert liar.core.announcer.epoch == (9 << 20 | 1) + 1


def test_what_this_nodes_key_has_signed_in_the_same_life_is_overtaken_whatever_stream_it_is_of() -> None:
    liar = Liar()
    liar.batch(offers=(("a", STATE, OURS, 9),), blobs=(said(Announcement("a", OURS, STATE, 9, b"\x90")),))
    assert liar.core.announcer.epoch == OURS + 1


def test_what_a_neighbour_wants_is_noted_up_to_a_bound() -> None:
    liar = Liar()
    for batch in range(16):
        liar.batch(wants=tuple((f"n{batch}-{number}", STATE, 1, 1) for number in range(MAX_ROWS)))
    assert len(liar.session.peer_has) <= MAX_HAS


def test_an_endless_name_is_not_kept() -> None:
    liar = Liar()
    name = "n" * 100_000
    liar.batch(offers=((name, LINKS, 1, 1),), wants=((name, LOAD, 1, 1),))
    assert not any(len(origin) > 128 for origin, _ in liar.session.peer_has)
    assert read(said(Announcement(name, 1, LINKS, 1, b""))) is None


@pytest.mark.parametrize("boot_epoch", [-1, 0, (1 << 64) - 1])
@pytest.mark.parametrize("incarnation", [-1, 0, (1 << 64) - 1])
def test_no_number_that_a_node_announces_ends_the_router(boot_epoch: int, incarnation: int) -> None:
    liar = Liar()
    state = LinkState(introduction("x", boot_epoch), {"a": Adjacency(1_000, (1 << 64) - 1)}, {"gateway:1": incarnation})
    liar.batch(
        blobs=(
            said(Announcement("x", (1 << 63) - 1, LINKS, (1 << 63) - 1, encode_links(state))),
            said(
                Announcement(
                    "x", (1 << 63) - 1, STATE, 1, msgspec.msgpack.encode([("interest", "k\n\n", b"v")]), 1, ("interest",)
                )
            ),
            said(Announcement("x", (1 << 63) - 1, LOAD, 1, msgspec.msgpack.encode((0.5, float("nan"), 1.0, -1, -1, -1)))),
        )
    )
    liar.wait(1.0)
    assert liar.core.announcer.epoch == OURS


def test_a_message_with_more_announcements_than_a_router_sends_is_not_looked_at() -> None:
    liar = Liar()
    liar.batch(blobs=tuple(said(Announcement("x", 1, LINKS, number, b"")) for number in range(1, BATCH_BLOBS + 2)))
    assert liar.core.flooding.unreadable == 1
    assert not liar.core.origins.refusals


def test_another_weight_of_a_channel_counts_for_the_links_that_stand() -> None:
    liar = Liar()
    core, now = liar.core, liar.now
    core.link_message(LINK, link.Up("x", 1, False, 1, key("x"), bytes(32), "x:1", weight=50.0), now)
    core.link_message(LINK, link.Measured("x", 1, 1.0, 0.0, 0.0, 0, 0, 0, 0, 0, 0, 0, False), now)
    contact = core.neighbours.get("x")
    assert contact is not None
    assert contact.cost > 50_000


def test_a_node_that_took_an_id_before_its_first_key_was_known_here_gives_way() -> None:
    liar = Liar()
    state = LinkState(introduction("b"), {"x": Adjacency(1_000, 1)}, {})
    introduced = said(Announcement("b", 1 << 20 | 1, LINKS, 1, encode_links(state)))
    liar.batch(blobs=(introduced,))
    liar.core.known({"b": key("b")}, liar.now)
    assert liar.core.origins.get("b") is not None
    liar.core.known({"b": key("the first b")}, liar.now)
    assert liar.core.origins.get("b") is None


def introduced(node: str) -> bytes:
    state = LinkState(introduction(node), {"x": Adjacency(1_000, 1)}, {})
    return said(Announcement(node, 1 << 20 | 1, LINKS, 1, encode_links(state)))


def forged(node: str, sequence: int) -> bytes:
    return said(Announcement(node, 1 << 20 | 1, LOAD, sequence, encode_load(Load(0.5))), by="x")


def test_what_is_refused_is_told_once_a_minute_for_a_neighbour_and_a_reason() -> None:
    liar = Liar()
    liar.batch(blobs=(introduced("b"), forged("b", 1), forged("b", 2), b"", b"", b""))
    liar.wait(61.0)
    liar.batch(blobs=(b"",))
    told = [event.fields for event in liar.happened if event.name == "node.announcement_refused"]
    assert told == [
        {"id": "b", "peer": "x", "reason": "wrong_signature", "repeated": 0},
        {"id": "", "peer": "x", "reason": "malformed", "repeated": 0},
        {"id": "", "peer": "x", "reason": "malformed", "repeated": 2},
    ]


def test_a_neighbour_whose_signatures_are_wrong_is_cut_off_before_they_cost_much() -> None:
    liar = Liar()
    liar.batch(blobs=(introduced("b"),))
    for first in range(1, 100 * BATCH_BLOBS, BATCH_BLOBS):
        liar.batch(blobs=tuple(forged("b", first + number) for number in range(BATCH_BLOBS)))
    assert [(close.peer, close.reason) for close in liar.closed] == [("x", "forged")]
    assert liar.checked <= BURST + 2 * BATCH_BLOBS


def test_what_is_brought_in_this_nodes_name_costs_no_more_and_cuts_nobody_off() -> None:
    liar = Liar()
    for first in range(1, 100 * BATCH_BLOBS, BATCH_BLOBS):
        blobs = (Announcement("a", OURS + 9, STATE, first + number, b"\x90") for number in range(BATCH_BLOBS))
        liar.batch(blobs=tuple(said(blob, by="x") for blob in blobs))
    assert liar.checked <= BURST + 1
    assert not liar.closed


def test_a_neighbour_that_holds_another_key_of_a_few_nodes_stays_linked() -> None:
    liar = Liar()
    liar.batch(blobs=tuple(introduced(f"b{number}") for number in range(PER_S // 2)))
    for second in range(1, 60):
        liar.batch(blobs=tuple(forged(f"b{number}", second) for number in range(PER_S // 2)))
        liar.wait(1.0)
    assert liar.core.origins.refusals["wrong_signature"] == 59 * (PER_S // 2)
    assert not liar.closed


def test_where_invented_nodes_take_all_room_the_largest_are_forgotten_and_it_is_told_once() -> None:
    liar = Liar(total_bytes=100_000)

    def state(node: str, size: int) -> bytes:
        entries = msgspec.msgpack.encode([("interest", "k", b"v" * size)])
        return said(Announcement(node, 1 << 20 | 1, STATE, 1, entries, 1))

    invented = [f"n{number}" for number in range(20)]
    everybody = {node: Adjacency(1_000, 1) for node in ("a", "b", *invented)}
    liar.batch(blobs=(said(Announcement("x", 1 << 20 | 1, LINKS, 1, encode_links(LinkState(introduction("x"), everybody, {})))),))
    liar.batch(blobs=(introduced("b"), state("b", 1_000)))
    for number, node in enumerate(invented):
        liar.batch(blobs=(introduced(node), state(node, 30_000 + number)))
        liar.wait(1.0)
    assert mesh_key("b", "k") in liar.interest
    assert len(liar.interest) <= 4
    told = [event.fields["reason"] for event in liar.happened if event.name == "node.announcement_refused"]
    assert told == ["no_room"]
