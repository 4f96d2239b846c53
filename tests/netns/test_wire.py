"""The device that harms packets, measured from outside by counting packets; no test depends on how busy the machine is. What each
impairment does to packets is proven by `test_path`."""

from __future__ import annotations

import time

import pytest

from tests.netns.datagrams import NOTHING_S, carry, passes
from tests.netns.network import Network
from tests.netns.path import Impairment
from tests.netns.wire import Wire
from tests.waiting import TIMEOUT_S


@pytest.fixture(scope="module")
def wire(shared_network: Network) -> Wire:
    return shared_network.wire("a", "b")


def _carry(network: Network, wire: Wire, impairment: Impairment, packets: int = 1000, size: int = 64) -> tuple[list[int], float]:
    """What came over the wire with that impairment in one direction, and the seconds from the first packet to the last."""
    wire.impair(Impairment())
    wire.impair(impairment, direction=0)
    before, _ = wire.counts()
    began = time.monotonic()

    def expected() -> int:
        """By the device's counts, once it has read all packets."""
        while (there := wire.counts()[0]).offered - before.offered < packets:
            assert time.monotonic() < began + TIMEOUT_S, there
        lost = there.lost + there.overflowed - before.lost - before.overflowed
        return packets - lost + there.duplicated - before.duplicated

    arrived = carry(network.host("a"), network.host("b"), wire.addresses[1], packets, expected=expected, size=size)
    took_s = time.monotonic() - began
    there, back = wire.counts()
    assert there.offered - before.offered == packets
    assert len(arrived) == expected() == there.delivered - before.delivered
    assert back.lost == back.duplicated == back.reordered == 0
    return arrived, took_s


def test_a_wire_without_impairment_carries_every_packet_in_order(network: Network, wire: Wire) -> None:
    assert _carry(network, wire, Impairment())[0] == list(range(1000))


def test_no_packet_is_earlier_than_the_delay_and_no_rate_is_exceeded(network: Network, wire: Wire) -> None:
    # 100 packets of 1,028 bytes (with IP and UDP) at 1.6 Mbit/s: 0.51 s.
    arrived, took_s = _carry(network, wire, Impairment(delay_ms=300, rate_bit_s=1_600_000), 100, size=1000)
    assert arrived == list(range(100))
    assert took_s >= 0.8


def test_packets_are_lost_doubled_and_reordered(network: Network, wire: Wire) -> None:
    arrived, _ = _carry(network, wire, Impairment(loss=0.2, duplicate=0.2, reorder=0.1, reorder_ms=20))
    assert 700 < len(set(arrived)) < 900
    assert len(arrived) > len(set(arrived)) + 100
    assert arrived != sorted(arrived)


def test_each_direction_is_impaired_by_itself_and_anew_while_packets_pass(network: Network, wire: Wire) -> None:
    a, b = network.host("a"), network.host("b")
    wire.impair(Impairment())
    wire.impair(Impairment(loss=1.0), direction=1)
    assert passes(a, b, wire.addresses[1])
    assert not passes(b, a, wire.addresses[0], within_s=NOTHING_S)
    wire.impair(Impairment())
    assert passes(b, a, wire.addresses[0])
