"""The links of a node, as telemetry knows them."""

from __future__ import annotations

from prometheus_client.parser import text_string_to_metric_families

from majula.messages.link import Measured
from majula.telemetry.links import PEERS, LinkStatistics
from majula.telemetry.metrics import PEER
from majula.telemetry.operations import SlowPeer
from majula.telemetry.prometheus import NodeStatistics, expose


def measured(peer: str, *, queue_bytes: int = 0, dropped_frames: int = 0, is_congested: bool = False) -> Measured:
    return Measured(
        peer=peer,
        connection=1,
        rtt_ms=2.5,
        loss=0.25,
        clock_offset_ms=0.0,
        queue_bytes=queue_bytes,
        queue_frames=3,
        sent_bytes=10,
        received_bytes=20,
        sent_frames=30,
        received_frames=40,
        dropped_frames=dropped_frames,
        is_congested=is_congested,
    )


def test_peer_that_does_not_read_is_named_with_its_channel_the_fullest_queue_first() -> None:
    statistics = LinkStatistics()
    statistics.update("link:east", measured("b", queue_bytes=7, is_congested=True), 1.0)
    statistics.update("link:west", measured("c", queue_bytes=9, dropped_frames=2, is_congested=True), 1.0)
    statistics.update("link:west", measured("d", queue_bytes=99), 1.0)
    assert statistics.slow(1.0) == (SlowPeer("c", "west", 9, 2), SlowPeer("b", "east", 7, 0))
    assert statistics.peers(1.0) == ("b", "c", "d")


def test_link_that_nobody_tells_of_any_more_is_gone() -> None:
    statistics = LinkStatistics()
    statistics.update("link:east", measured("b", is_congested=True), 1.0)
    assert (statistics.peers(4.1), statistics.slow(4.1), statistics.samples(4.1)) == ((), (), [])


def test_links_of_a_role_that_has_ended_are_gone() -> None:
    statistics = LinkStatistics()
    statistics.update("link:east", measured("b"), 1.0)
    statistics.update("link:west", measured("c"), 1.0)
    statistics.role_gone("link:east")
    assert statistics.peers(1.0) == ("c",)


def test_more_links_than_a_node_has_are_not_kept_and_counted() -> None:
    statistics = LinkStatistics()
    for number in range(PEERS + 5):
        statistics.update("link:east", measured(f"n{number}"), 1.0)
    assert (len(statistics.samples(1.0)), statistics.refused) == (PEERS, 5)


def test_room_of_links_that_have_gone_is_given_to_others() -> None:
    statistics = LinkStatistics()
    for number in range(PEERS):
        statistics.update("link:east", measured(f"n{number}"), 1.0)
    statistics.update("link:east", measured("late"), 9.0)
    assert (statistics.peers(9.0), statistics.refused) == (("late",), 0)


def test_link_is_a_metric_with_channel_and_peer_as_labels() -> None:
    statistics = LinkStatistics()
    statistics.update("link:east", measured("b", queue_bytes=7, is_congested=True), 1.0)
    figures = NodeStatistics("1", 1.0, state="serving", insecure=0, trees=1, event_counts={}, peers=statistics.samples(1.0))
    page = expose([], {}, figures)
    found = {
        sample.name: (sample.labels, sample.value)
        for family in text_string_to_metric_families(page)
        for sample in family.samples
        if sample.name.startswith("majula_peer_")
    }
    labels = {"channel": "east", "peer": "b"}
    assert found["majula_peer_rtt_seconds"] == (labels, 0.0025)
    assert found["majula_peer_queue_bytes"] == (labels, 7.0)
    assert found["majula_peer_slow"] == (labels, 1.0)
    assert found["majula_peer_received_frames_total"] == (labels, 40.0)
    assert len(found) == len(PEER)
