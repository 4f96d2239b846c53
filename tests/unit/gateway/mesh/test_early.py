"""What clients publish right after the start of their gateway reaches the nodes that link a moment later."""

import pytest

from majula.auth.remote_policy import RemoteRule
from majula.gateway.mesh import early
from majula.gateway.mesh.early import LINKING_S, EarlyPublications
from majula.wire.headers import Publish
from tests.sizes import sizes_of
from tests.unit.gateway.mesh.absent_nodes import UNKNOWN_LOSS, Lines, heard


@pytest.fixture
def lines():
    return Lines(is_linked=False, has_links=True)


@pytest.mark.parametrize("settings", [{}, {"catch_up_s": 0}, {"resends": False}])
def test_each_node_gets_its_topics_once_and_in_order_and_local_subscribers_do_not_wait(settings):
    lines = Lines(is_linked=False, has_links=True, **settings)
    local, first, second = lines.reader("a"), lines.reader("b", "t", "u"), lines.reader("c", "u")
    for number in range(4):
        lines.publish(number, topic="tu"[number % 2])
    assert heard(local) == [0, 2]

    lines.link("b")
    lines.tell_subscriptions("b")
    lines.publish(4)
    lines.sync("b")
    lines.publish(5, topic="u")
    assert heard(first) == [0, 1, 2, 3, 4, 5]

    lines.advance(LINKING_S - 3.0)
    lines.connect("a", "b", load=0.5)
    lines.come_back("c")
    lines.advance(10.0)
    assert (heard(local), heard(first), heard(second)) == ([4], [], [1, 3, 5])


def test_subscription_after_the_link_gets_no_earlier_publication(lines):
    lines.publish(1)
    lines.come_back("b")
    reader = lines.reader("b")
    lines.publish(2)
    lines.advance(LINKING_S)
    assert heard(reader) == [2]


def test_restarted_gateway_waits_for_the_table_of_subscriptions(lines):
    reader = lines.reader("b")
    lines.connect("a", "b")
    lines.connect("b", "a")
    lines.publish(1)
    lines.tell_subscriptions("b")
    lines.advance(1.0)
    assert heard(reader) == [1]


@pytest.mark.parametrize("queue", ["", "workers"])
def test_path_that_drops_its_first_frames_loses_none_of_them(lines, queue):
    reader = lines.reader("b", queue=queue)
    lines.publish(1)
    lines.link("b")
    lines.down.add("b")
    lines.sync("b")
    lines.down.clear()
    lines.advance(2.0)
    assert heard(reader) == [1]


def test_one_member_of_each_queue_group_gets_each_publication(lines):
    local, unneeded = (lines.reader(node, queue="here") for node in "ab")
    first, second = (lines.reader(node, queue="there") for node in "bc")
    lines.publish(1)
    lines.link("b")
    lines.tell_subscriptions("b")
    lines.publish(2)
    lines.sync("b")
    lines.publish(3)
    lines.come_back("c")
    assert [heard(client) for client in (local, unneeded, first, second)] == [[1, 2, 3], [], [1, 2, 3], []]


def test_node_gets_nothing_that_it_is_denied_by_then(lines):
    reader, member = lines.reader("b", "t", "secret"), lines.reader("b", "secret", queue="g")
    lines.publish(1, topic="secret")
    lines.publish(2)
    lines.configure(remote_policy=(RemoteRule(("*",), ("*:*",), ("subscribe:secret",)),))
    lines.come_back("b")
    assert (heard(reader), heard(member)) == ([2], [])


def test_node_that_stays_offline_keeps_nothing_for_long(lines):
    reader = lines.reader("b")
    lines.publish(1)
    assert sizes_of(lines.switch)["early.EarlyPublications.by_topic"]
    lines.advance(LINKING_S)
    lines.publish(2)
    assert not sizes_of(lines.switch)["early.EarlyPublications.by_topic"]
    lines.come_back("b")
    lines.publish(3)
    assert heard(reader) == [3]


@pytest.mark.parametrize("leaves", [False, True])
def test_node_that_does_not_finish_syncing_in_time_gets_them_all_the_same(lines, leaves):
    reader = lines.reader("b")
    lines.link("b")
    lines.tell_subscriptions("b")
    lines.publish(1)
    if leaves:
        lines.leave("b")
    lines.advance(LINKING_S)
    lines.publish(2)
    lines.come_back("b")
    assert heard(reader) == [1, 2]


def test_beyond_the_limit_of_bytes_the_nodes_that_miss_something_are_told(lines, monkeypatch):
    monkeypatch.setattr(early, "MAX_EARLY_BYTES", 2_000)
    misses, complete = lines.reader("b"), lines.reader("c", "u")
    lines.publish(0, topic="u")
    lines.publish(1, 2, 3, size=1_000)
    lines.come_back("b")
    lines.come_back("c")
    assert set(heard(misses)) == {1, 2, UNKNOWN_LOSS}
    assert heard(complete) == [0]


def test_far_beyond_the_limit_of_topics_every_node_is_told(lines, monkeypatch):
    monkeypatch.setattr(early, "MAX_EARLY_TOPICS", 2)
    reader = lines.reader("b", "t.9")
    for number in range(10):
        lines.publish(number, topic=f"t.{number}")
    assert sizes_of(lines.switch)["early.EarlyPublications.missed_topics"] == 2
    lines.come_back("b")
    assert heard(reader) == [UNKNOWN_LOSS]


def test_topic_of_a_kept_publication_counts_against_the_limit_of_bytes(monkeypatch):
    monkeypatch.setattr(early, "MAX_EARLY_BYTES", 1_000)
    publications = EarlyPublications(lambda: None)
    publications.add(Publish("t" * 200), bytes(700), 1, ())
    assert publications.is_full


def test_nothing_is_remembered_once_the_links_have_had_their_time():
    publications = EarlyPublications(lambda: None)
    publications.open(0.0)
    publications.add(Publish("t"), b"frame", 1, ())
    publications.add_missed("u")
    publications.known_nodes.add("b")
    publications.close()
    assert not (publications.by_topic or publications.missed_topics or publications.known_nodes)
