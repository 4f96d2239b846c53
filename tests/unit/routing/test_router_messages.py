"""What links bring to the router from others."""

from __future__ import annotations

import pytest

from majula.routing.router_messages import Ping, encode_message, read_batch
from majula.wire.frames import encode_frame
from majula.wire.mesh import CONTROL, TOPIC, ForwardHeader, Trace, encode_forward_header, forward_frame, life

WORD = encode_message(Ping(7))


def said(origin: str, body: bytes = WORD, *, flags: int = CONTROL, role: str = "router") -> bytes:
    return forward_frame(
        flags=flags, sequence=1, rest=encode_forward_header(ForwardHeader(origin, "router", life(5, 1), ("me",), role)), body=body
    )


def test_words_come_with_who_says_them_and_traces_as_they_are() -> None:
    trace = Trace(1, 3, "me", "b", True)
    assert read_batch(said("a") + encode_frame(trace) + said("b", WORD * 2), "router") == (
        [("a", 5, WORD[6:]), trace, ("b", 5, WORD[6:]), ("b", 5, WORD[6:])],
        0,
    )


@pytest.mark.parametrize("wrong", [said("x", b"\xff" * 9), said("x", flags=TOPIC), said("x", role="gateway:1")])
def test_a_frame_that_is_wrong_takes_none_of_another_node_along(wrong: bytes) -> None:
    assert read_batch(wrong + said("a") + wrong + said("b"), "router") == ([("a", 5, WORD[6:]), ("b", 5, WORD[6:])], 2)
