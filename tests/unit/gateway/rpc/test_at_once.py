"""The first call or result of a turn leaves at once, if it overtakes nothing and no bound applies."""

from __future__ import annotations

import pytest

from majula.gateway.mesh.peers import RUN_BYTES
from majula.wire.frames import encode_frame
from majula.wire.headers import Call, Ping, Pong, Register, Result
from majula.wire.mesh import INTERACTIVE
from tests.unit.gateway.clients import read
from tests.unit.gateway.mesh_world import LINK, Mesh
from tests.unit.gateway.world import Client


@pytest.fixture
def mesh() -> Mesh:
    return Mesh(2)


@pytest.fixture
def ends(mesh: Mesh) -> tuple[Client, Client]:
    """A caller at a and a provider at b, after their first call."""
    caller, serves = mesh["a"].client("c"), mesh["b"].client("p")
    serves.send(Register(0, "f"))
    caller.send(Call(1, "f", 1))
    serves.send(Result(serves.only()[0].call, 1))
    caller.frames()
    return caller, serves


def bodies(client: Client) -> list[bytes]:
    return [body for _, body in client.frames()]


def test_only_the_first_call_of_a_turn_leaves_at_once(mesh, ends):
    caller, serves = ends
    for numbers in ((2, 3, 4), (5, 6, 7)):
        for number in numbers:
            read(caller, Call(number, "f", 1), body=bytes([number]))
        assert len(mesh.at_once[caller.switch]) == 1
        mesh.settle()
        assert bodies(serves) == [bytes([number]) for number in numbers]


def test_calls_of_one_read_leave_together(mesh, ends):
    caller, serves = ends
    mesh.forwards()
    read(caller, Call(2, "f", 1), Call(3, "f", 1))
    mesh.settle()
    assert (len(mesh.forwards()), len(serves.frames())) == (1, 2)


def test_a_call_overtakes_none_that_waits_for_the_link(mesh, ends):
    caller, serves = ends
    mesh.is_blocked = True
    caller.send(Call(2, "f", 1), b"first")
    caller.switch.mesh.put_back(LINK, caller.switch.mesh.take_batch(LINK, 1 << 20, caller.node.now))
    mesh.is_blocked = False
    caller.send(Call(3, "f", 1), b"second")
    assert bodies(serves) == [b"first", b"second"]


def test_a_call_that_the_link_does_not_take_waits(mesh, ends):
    caller, serves = ends
    mesh.is_blocked = True
    caller.send(Call(2, "f", 1), b"waits")
    mesh.is_blocked = False
    mesh.settle()
    assert bodies(serves) == [b"waits"]


def test_a_result_overtakes_nothing_in_the_outbox_of_its_caller(mesh, ends):
    caller, serves = ends
    caller.send(Call(2, "f", 1))
    caller.reads = False
    caller.send(Ping(9))
    caller.reads = True
    serves.send(Result(serves.only()[0].call, 1))
    assert caller.headers() == [Pong(9), Result(2, 1)]


def test_a_result_waits_while_the_link_is_congested(mesh, ends):
    caller, serves = ends
    caller.send(Call(2, "f", 1))
    serves.switch.mesh.set_congested(LINK, "a", True, INTERACTIVE)
    serves.send(Result(serves.only()[0].call, 1))
    assert caller.headers() == []
    serves.switch.mesh.set_congested(LINK, "a", False, INTERACTIVE)
    mesh.settle()
    assert caller.headers() == [Result(2, 1)]


def test_frames_that_leave_at_once_count_for_the_window_and_in_the_figures(mesh, ends):
    caller, serves = ends
    sent_messages = caller.session.statistics().sent_messages
    mesh.forwards()
    for number in range(2, 202):
        caller.send(Call(number, "f", 1), bytes(1_000))
        serves.send(Result(serves.only()[0].call, 1))
    outbox = caller.switch.peers[caller.switch.mesh.gateway_of("b")].remote_outbox
    assert outbox.windows[0].sent > 200_000 > RUN_BYTES > outbox.unchecked_bytes > 0
    assert caller.session.statistics().sent_messages == sent_messages + 200


def test_a_call_overtakes_no_frame_of_the_same_turn_to_another_client(mesh, ends):
    caller, _ = ends
    read(mesh["a"].client("other"), Ping(9))
    read(caller, Call(2, "f", 1))
    assert not mesh.at_once


def test_a_short_result_overtakes_none_that_waits_in_the_overflow(mesh, ends):
    caller, serves = ends
    caller.send(Call(2, "f", 1))
    caller.send(Call(3, "f", 1))
    first, second = serves.headers()
    caller.reads = False
    serves.send(Result(first.call, 1), bytes(caller.session.outbox.result_limit_bytes + 1))
    assert caller.session.outbox.overflow is not None
    caller.reads = True
    assert not caller.switch.egress.try_now(caller.session, encode_frame(Result(second.call, 1)))


def test_a_call_waits_while_gateways_have_turns_at_the_link(mesh, ends):
    caller, _ = ends
    egress = caller.switch.mesh
    egress.schedule(caller.switch.peers[egress.gateway_of("b")])
    read(caller, Call(2, "f", 1))
    assert not mesh.at_once
