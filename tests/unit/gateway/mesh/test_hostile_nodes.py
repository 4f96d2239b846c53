"""What a linked node that lies can do to a gateway: be counted, and nothing more."""

from __future__ import annotations

import pytest

from majula.wire.frames import FrameReader, encode_frame, encode_run
from majula.wire.headers import Call, Publish, Send, Slow
from majula.wire.mesh import INTERACTIVE, TOPIC, ForwardHeader, encode_forward_header, forward_frame, life
from tests.unit.gateway.clients import call_header, provider, subscriber
from tests.unit.gateway.mesh_world import Mesh, total

RUN = encode_run([b"x"])


def give(
    mesh: Mesh,
    body: bytes,
    sequence: int = 1,
    *,
    flags: int = INTERACTIVE,
    of: int = life(1, 1),
    origin: str = "a",
    destinations: tuple[str, ...] = ("b",),
) -> None:
    rest = encode_forward_header(ForwardHeader(origin, "gateway:1", of, destinations))
    chunk, spans = FrameReader(limit_bytes=1 << 30).feed(forward_frame(flags=flags, sequence=sequence, rest=rest, body=body))
    mesh["b"].switches[0].mesh_ingress.receive(chunk, spans, mesh["b"].now)
    mesh.settle()


def give_topic(mesh: Mesh, sequence: int = 1, *, of: int = life(1, 1), origin: str = "a") -> None:
    give(mesh, encode_frame(Publish("t"), RUN), sequence, flags=INTERACTIVE | TOPIC, of=of, origin=origin)


def flows(frames: list[object]) -> list[int]:
    return [header.flow for header in frames if isinstance(header, Send)]


def send(mesh: Mesh, flow: int, *, of: int = life(1, 1)) -> None:
    header = Send("bob", "b", flow, 1, 1, 1_000, source="ann", source_node="a")
    give(mesh, encode_frame(header, RUN), flow, of=of)


def test_a_second_call_with_the_number_of_one_under_way_is_counted_as_wrong() -> None:
    mesh = Mesh(2)
    serves = provider(mesh["b"])
    frame = encode_frame(Call(1, "f", provider="p", source="c"))
    give(mesh, frame, 1)
    call_header(serves)
    give(mesh, frame, 2)
    assert serves.frames() == []
    assert total(mesh, "b", "mesh_wrong_total") == 1


def test_no_call_of_another_node_outlives_the_longest_deadline() -> None:
    mesh = Mesh(2)
    serves = provider(mesh["b"])
    give(mesh, encode_frame(Call(1, "f", timeout_ms=(1 << 64) - 1, provider="p", source="c")))
    assert call_header(serves).timeout_ms <= 3_600_000


def test_a_node_that_was_restored_from_a_backup_is_heard_when_the_table_names_its_earlier_life() -> None:
    mesh = Mesh(2)
    reads, bob = subscriber(mesh["b"], "t"), mesh["b"].client("bob")
    mesh.connect("b", "a", boot_epoch=9)
    give_topic(mesh, of=life(9, 1))
    send(mesh, 1, of=life(9, 1))
    mesh.connect("b", "a", boot_epoch=4)
    give_topic(mesh, of=life(4, 1))
    send(mesh, 1, of=life(4, 1))
    assert reads.messages() == [b"x", b"x"]
    assert flows(list(bob.headers())) == [1, 1]


def test_an_invented_later_life_silences_no_sender() -> None:
    mesh = Mesh(2)
    reads = subscriber(mesh["b"], "t")
    give_topic(mesh, of=life(1 << 40, 1))
    give_topic(mesh, 1)
    give_topic(mesh, 2)
    assert reads.messages() == [b"x"] * 3


def test_an_invented_life_does_not_let_what_was_said_before_be_said_again() -> None:
    mesh = Mesh(2)
    bob = mesh["b"].client("bob")
    send(mesh, 1)
    give_topic(mesh, of=life(1 << 40, 1))
    send(mesh, 2)
    send(mesh, 1)
    assert flows(list(bob.headers())) == [1, 2]
    assert total(mesh, "b", "mesh_replayed_total") == 1


@pytest.mark.slow
def test_senders_that_were_invented_drive_out_none_that_is_there() -> None:
    mesh = Mesh(2)
    bob = mesh["b"].client("bob")
    send(mesh, 1)
    for number in range(17_000):
        give_topic(mesh, origin=f"x{number}")
    send(mesh, 1)
    assert flows(list(bob.headers())) == [1]
    assert total(mesh, "b", "mesh_senders") < 16_384


def test_long_headers_are_kept_up_to_a_bound_of_bytes() -> None:
    mesh = Mesh(2)
    arrivals = mesh["b"].switches[0].mesh_ingress
    filler = tuple(f"n{number:060}" for number in range(900))
    for number in range(300):
        give(mesh, encode_frame(Publish("t"), RUN), 1, flags=INTERACTIVE | TOPIC, destinations=("b", f"m{number}", *filler))
    assert sum(map(len, arrivals._origins)) <= 5 << 20


def test_a_sender_with_an_endless_name_is_none() -> None:
    mesh = Mesh(2)
    give_topic(mesh, origin="x" * 10_000)
    assert total(mesh, "b", "mesh_senders") == 0
    assert total(mesh, "b", "mesh_wrong_total") == 1


def test_a_node_that_speaks_of_gaps_all_the_time_has_subscribers_told_now_and_then() -> None:
    mesh = Mesh(2)
    reads = subscriber(mesh["b"], "t")
    give(mesh, encode_frame(Slow(2, 10)) * 1_000)
    assert reads.headers() == [Slow(2, 10, between_nodes=True)]
    mesh.advance(1.0)
    assert reads.headers() == [Slow(1_998, 9_990, between_nodes=True)]


def test_a_message_whose_refusal_cannot_be_written_costs_nobody_else_a_frame() -> None:
    mesh = Mesh(2)
    bob = mesh["b"].client("bob")
    last = (1 << 64) - 1
    endless = Send("nobody", "b", 1, last, 1, 1_000, source="ann", source_node="a")
    right = Send("bob", "b", 2, 1, 1, 1_000, source="ann", source_node="a")
    give(mesh, encode_frame(endless, encode_run([b"x", b"x"])) + encode_frame(right, RUN))
    assert flows(list(bob.headers())) == [2]
    assert total(mesh, "b", "mesh_wrong_total") == 1


def test_a_forged_number_far_ahead_silences_a_publisher_for_seconds_only() -> None:
    mesh = Mesh(2)
    reads = subscriber(mesh["b"], "t")
    give_topic(mesh, (1 << 64) - 1)
    give_topic(mesh, 1)
    assert reads.messages() == [b"x"]
    mesh.advance(45.0)
    give_topic(mesh, 2)
    give_topic(mesh, 3)
    assert reads.messages() == [b"x", b"x"]


def test_what_a_topic_without_end_leads_to_is_not_kept() -> None:
    mesh = Mesh(2)
    before = total(mesh, "b", "routes")
    give(mesh, encode_frame(Publish("t" * 60_000), RUN), flags=INTERACTIVE | TOPIC)
    give(mesh, encode_frame(Publish("t" * 60_000, queue="q"), RUN), 1)
    assert total(mesh, "b", "mesh_wrong_total") == 2
    assert total(mesh, "b", "routes") == before


def test_what_an_unknown_node_says_and_is_no_frame_is_counted_when_its_time_is_over() -> None:
    mesh = Mesh(2)
    give(mesh, b"no frame at all", origin="x")
    mesh.advance(9.0)
    assert total(mesh, "b", "mesh_stray_total") == 1
    assert total(mesh, "b", "mesh_wrong_total") == 1
