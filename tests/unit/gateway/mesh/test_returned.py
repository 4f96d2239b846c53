"""Frames for which a link on the way had no room come back, and whoever waits for an answer is told at once."""

from __future__ import annotations

from collections.abc import Callable

import msgspec
import pytest

from majula.gateway.mesh import returned as returned_forwards
from majula.wire.frames import PREFIX_BYTES
from majula.wire.headers import JSON, Call, Error, Fault, Receipt, Request, Result, Send
from majula.wire.mesh import INTERACTIVE, encode_forward_header, forward_frame, life
from tests.sizes import sizes_of
from tests.unit.gateway.clients import call_header, fault_code, message, provider
from tests.unit.gateway.mesh_world import Mesh


def returned(mesh: Mesh, name: str, act: Callable[[], None]) -> None:
    """Let a link return the FORWARD that this sends."""
    mesh.forwards()
    mesh.carries = lambda sent: False
    act()
    sent = mesh.forwards()[0]  # the first PINGs may follow
    mesh.carries = lambda sent: True
    mesh.deliver(sent, name, sent[2].sender)
    mesh.settle()


def test_a_call_for_which_a_link_on_the_way_has_no_room_is_overloaded_at_once() -> None:
    mesh = Mesh(2)
    provider(mesh["b"])
    caller = mesh["a"].client("c")
    returned(mesh, "a", lambda: caller.send(Call(5, "f")))
    assert fault_code(caller) == "overloaded"


def test_an_answer_for_which_a_link_on_the_way_has_no_room_is_sent_again() -> None:
    mesh = Mesh(2)
    serves, caller = provider(mesh["b"]), mesh["a"].client("c")
    caller.send(Call(5, "f"))
    call = call_header(serves).call
    returned(mesh, "b", lambda: serves.send(Result(call, 1), b"result"))
    mesh.advance(0.25)
    assert caller.only() == (Result(5, 1), b"result")


@pytest.mark.parametrize("failure", [None, Fault("remote_error")])
def test_an_answer_that_comes_back_four_times_is_lost(failure: Fault | None) -> None:
    mesh = Mesh(2)
    serves, caller = provider(mesh["b"]), mesh["a"].client("c")
    caller.send(Call(5, "f"))
    call = call_header(serves).call
    returned(mesh, "b", lambda: serves.send(Result(call, 1, failure)))
    for _ in range(3):
        returned(mesh, "b", lambda: mesh.advance(0.25))
    assert fault_code(caller) == "provider_lost"


def test_a_call_that_comes_back_goes_to_another_provider() -> None:
    mesh = Mesh(3)
    workers, caller = [provider(mesh["b"]), provider(mesh["c"])], mesh["a"].client("c")
    returned(mesh, "a", lambda: caller.send(Call(5, "f")))
    assert (sum(len(worker.frames()) for worker in workers), caller.frames()) == (1, [])


def test_what_a_former_start_of_the_gateway_had_sent_ends_no_call() -> None:
    mesh = Mesh(2)
    provider(mesh["b"])
    caller = mesh["a"].client("c")
    caller.send(Call(5, "f"))
    name, forward, header, frame = mesh.forwards()[0]
    former = msgspec.structs.replace(header, life=life(1, 0))
    body = frame[PREFIX_BYTES + int.from_bytes(frame[4:6], "little") :]
    old = forward_frame(flags=INTERACTIVE, sequence=1, rest=encode_forward_header(former), body=body)
    mesh.deliver((name, forward, former, old), "a", "gateway:1")
    mesh.settle()
    assert caller.frames() == []
    mesh.deliver((name, forward, header, frame), "a", "gateway:1")
    mesh.settle()
    assert fault_code(caller) == "overloaded"


def test_a_question_for_which_a_link_on_the_way_has_no_room_is_refused_at_once() -> None:
    mesh = Mesh(2)
    ann = mesh["a"].client("ann")
    returned(mesh, "a", lambda: ann.send(Request(9, "node.info", JSON, "b")))
    (error,) = ann.headers()
    assert isinstance(error, Error)
    assert (error.request, error.code) == (9, "overloaded")


def test_a_message_for_which_a_link_on_the_way_has_no_room_is_sent_again() -> None:
    mesh = Mesh(2)
    ann = mesh["a"].client("ann")
    returned(mesh, "a", lambda: ann.send(Send("bob", "b", 7, 1, 1, 1_000), message(b"x")))
    (receipt,) = ann.headers()
    assert isinstance(receipt, Receipt)
    assert (receipt.code, receipt.up_to) == ("overloaded", 1)


def test_call_that_comes_back_to_another_gateway_ends_no_call_there():
    mesh = Mesh(2, gateways=2)
    provider(mesh["b"])
    callers = [mesh["a"].client(gateway=gateway) for gateway in (1, 2)]
    callers[0].send(Call(5, "f"))
    sent = mesh.forwards()[0]
    callers[1].send(Call(5, "f"))
    mesh.deliver(sent, "a", "gateway:2")
    mesh.settle()
    assert [caller.frames() for caller in callers] == [[], []]


def test_client_is_told_at_once_if_the_reply_to_its_request_comes_back():
    mesh = Mesh(2)
    ann = mesh["a"].client("ann")
    replies = []

    def hold_reply(sent):
        if b'"node"' in sent[3]:
            replies.append(sent)
        return sent not in replies

    mesh.carries = hold_reply
    ann.send(Request(9, "node.info", JSON, "b"))
    assert ann.frames() == []
    mesh.deliver(*replies, "b", "gateway:1")
    mesh.settle()
    (error,) = ann.headers()
    assert (error.request, error.code) == (9, "unavailable")


def test_returns_are_counted_for_a_bounded_number_of_results(monkeypatch):
    monkeypatch.setattr(returned_forwards, "_MAX_COUNTED_RESULTS", 2)
    mesh = Mesh(2)
    serves, caller = provider(mesh["b"]), mesh["a"].client("c")
    for number in range(1, 6):
        caller.send(Call(number, "f"))
        returned(mesh, "b", lambda: serves.send(Result(call_header(serves).call, 1)))
        mesh.advance(0.25)
        assert caller.headers() == [Result(number, 1)]
    assert sizes_of(mesh["b"].switches[0])["returned.ReturnedForwards._returns"] == 2
