"""Each queue on the way of a message takes one that is larger than itself, and leaves its room to the others."""

from __future__ import annotations

from random import Random

import pytest

from majula.errors import Overloaded
from majula.flow import FlowLimits, Sender
from majula.flow.outflow import LARGE_BYTES_PER_S
from majula.gateway.outbox import Outbox
from majula.gateway.settings import GatewayLimits
from majula.link.send_queue import SendQueue
from majula.wire.headers import Receipt
from majula.wire.mesh import INTERACTIVE, TOPIC

SIZES = (400, 50_000, 400, 50_000)


def test_the_queue_of_a_client_takes_one_large_publication() -> None:
    outbox = Outbox(GatewayLimits(queue_bytes=1_000), 0.0)
    for _ in range(2):
        assert [outbox.try_put(bytes(size), 1, 0.0) for size in SIZES] == [True, True, True, False]
        outbox.take(1 << 20, 0.0)


def test_the_queue_of_a_client_takes_one_large_call() -> None:
    outbox = Outbox(GatewayLimits(queue_bytes=1_000, message_bytes=1_024), 0.0)
    assert [outbox.fits(size) and outbox.put(bytes(size), 0.0) for size in SIZES] == [True, True, True, False]


def test_a_link_keeps_the_publications_behind_a_large_one() -> None:
    queue = SendQueue(mark_frames=100, mark_bytes=1_000)
    assert [queue.try_put(bytes(size), INTERACTIVE | TOPIC) for size in (*SIZES, 400)] == [True, True, True, True, False]


def test_a_sender_takes_one_large_private_message_until_its_receipt() -> None:
    sender = Sender(random=Random(1), limits=FlowLimits(bytes=1_000, total_bytes=2_000))
    for size in SIZES[:-1]:
        flow, sequence = sender.send("b", bytes(size), 0.0)
    with pytest.raises(Overloaded):
        sender.send("c", bytes(50_000), 0.0)
    sender.frames(0.0)
    sender.receive(Receipt("a", "", flow, sequence), 0.0)
    sender.send("c", bytes(50_000), 0.0)
    sender.send("b", b"small", 0.0)


def test_a_large_private_message_is_not_retransmitted_while_it_may_be_under_way() -> None:
    sender = Sender(random=Random(1))
    sender.send("b", b"small", 0.0)
    sender.send("b", bytes(3 * LARGE_BYTES_PER_S), 0.0)
    assert len(sender.frames(0.0)) == 2
    sender.on_timer(3.0)
    assert not sender.frames(3.0)
    sender.on_timer(5.0)
    assert len(sender.frames(5.0)) == 2


def test_a_large_private_message_gets_a_second_attempt_after_the_search_for_its_receiver() -> None:
    sender = Sender(random=Random(1))
    flow, sequence = sender.send("b", bytes(3 * LARGE_BYTES_PER_S), 0.0, ticket=1)
    sender.frames(0.0)
    sender.receive(Receipt("a", "", flow, sequence, code="no_route"), 6.0)
    sender.on_timer(7.0)
    assert (sender.verdicts(), len(sender.frames(7.0))) == ([], 1)
