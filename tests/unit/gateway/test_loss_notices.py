"""The notice of a loss between nodes, from the gateway that finds the loss to the outboxes."""

import pytest

from majula.gateway import fanout
from majula.gateway.settings import GatewayLimits
from majula.wire.frames import encode_slow, split_frame
from majula.wire.headers import Publish, Slow, Subscribe
from tests.unit.gateway.world import Node

NOTICES = [Slow(3, 0, between_nodes=True), Slow(1, 0, between_nodes=True, count_unknown=True)]


@pytest.mark.parametrize("gateway", [1, 2])
@pytest.mark.parametrize("crowd", [1, fanout.MAX_DIRECT_SESSIONS + 1])
def test_a_subscriber_with_a_full_outbox_gets_the_notices_apart_from_its_own_loss(gateway, crowd):
    node = Node(2, GatewayLimits(queue_messages=4))
    readers = [node.client(gateway=gateway, reads=False) for _ in range(crowd)]
    for reader in readers:
        reader.send(Subscribe(0, "t"))
    publisher = node.client()
    for notice in NOTICES:
        for _ in range(5):
            publisher.publish("t", b"x")
        node.switches[0].announce_gap(encode_slow(notice), node.now)
        node.settle()

    for reader in readers:
        *notices, own = [header for header in reader.headers() if not isinstance(header, Publish)]
        assert notices == NOTICES
        assert own == Slow(6, own.dropped_bytes)


def test_a_notice_without_flags_is_the_frame_of_earlier_releases():
    assert encode_slow(Slow(120, 15_360)).hex() == "080000000600931178cd3c00"


@pytest.mark.parametrize("flag", ["between_nodes", "count_unknown"])
def test_each_flag_is_sent_if_it_is_set(flag):
    notice = Slow(1, **{flag: True})
    assert split_frame(encode_slow(notice)) == (notice, b"")
