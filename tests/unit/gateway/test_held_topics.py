"""A reconnected client names the topics that it holds, and gets only their removals."""

import pytest

from majula.topics.retained import REMOVAL
from majula.wire.frames import last_of_run
from majula.wire.headers import Subscribe, Unsubscribe
from tests.unit.executed_lines import executed_lines

from .followers_rig import Gateway, names


def removed(client) -> list[str]:
    return sorted(header.topic for header, run in client.frames() if not last_of_run(run))


def holding(*topics: str, subject: str = ">") -> Subscribe:
    return Subscribe(0, subject, True, retained=True, removals=True, held=topics)


@pytest.mark.parametrize("has_restarted", [False, True])
def test_each_client_gets_the_removals_of_its_topics_whenever_the_node_learns_them(has_restarted):
    gateway = Gateway()
    if not has_restarted:
        gateway.store(1, b"", topics="abc")
    clients = [gateway.follower(">", removals=True, held=held) for held in (("a", "unknown"), ("a", "b"), (), None)]
    gateway.wait(3_600)
    gateway.store(1, b"", topics="abc")
    assert [removed(client) for client in clients] == [["a"], ["a", "b"], [], ["a", "b", "c"]]


@pytest.mark.parametrize(("subject", "pattern"), [("a", False), ("*", False), ("a.>", True), ("*.b", True)])
def test_a_named_topic_outside_the_subscription_is_not_answered(subject, pattern):
    gateway, others = Gateway(), ("b", "$SYS.b")
    gateway.store(1, b"", topics=others)
    client = gateway.node.client()
    client.send(Subscribe(0, subject, pattern, retained=True, removals=True, held=(*others, "")))
    gateway.store(2, b"", topics=others)
    assert client.frames() == []


def test_a_node_that_is_behind_sends_the_later_removal_too():
    gateway = Gateway()
    gateway.store(1, b"")
    client = gateway.follower(removals=True, held=("a",))
    gateway.store(3, b"")
    assert removed(client) == ["a", "a"]


def test_the_lists_of_repeated_subscriptions_add_up():
    gateway = Gateway()
    gateway.store(1, b"", topics="abc")
    client = gateway.node.client()
    for header in (holding("a", "a"), holding("a", "b"), Subscribe(0, ">", True, retained=True)):
        gateway.submit(client, header)
    gateway.node.settle()
    assert removed(client) == ["a", "b"]


def test_the_end_of_an_overlapping_subscription_leaves_the_topics_of_the_other():
    gateway = Gateway()
    client = gateway.node.client()
    for header in (holding("a", "b"), holding("a", subject="*"), Unsubscribe(0, ">", True)):
        client.send(header)
    gateway.store(1, b"", topics="ab")
    assert removed(client) == ["a"]


@pytest.mark.parametrize("recent_topics", [0, 10])
@pytest.mark.parametrize("pause_s", [1, 3_600])
@pytest.mark.parametrize("way", ["live", "stored", "withdrawn"])
def test_the_removal_of_a_value_of_this_connection_needs_no_name(way, pause_s, recent_topics, monkeypatch):
    monkeypatch.setattr("majula.gateway.followers._RECENT_TOPICS", recent_topics)
    gateway = Gateway()
    client = gateway.follower(removals=True, held=())
    if way == "live":
        gateway.live(1, b"1")
    else:
        gateway.store(1, b"1")
    if way == "withdrawn":
        gateway.followers.table_changed({}, ["a"], gateway.node.now)
    gateway.wait(pause_s)
    gateway.store(2, b"")
    gateway.wait()
    assert client.messages() == [b"1", b""]


@pytest.mark.parametrize("bound", ["followers.MAX_HELD_TOPICS", "followers.MAX_HELD_BY_CLIENT", "held_topics.MAX_TOPICS"])
def test_beyond_a_bound_all_removals_come_and_an_ended_subscription_frees_its_room(bound, monkeypatch):
    monkeypatch.setattr(f"majula.gateway.{bound}", 2)
    gateway = Gateway()
    gateway.store(1, b"", topics="abcd")
    client = gateway.follower("other")
    for held, expected in (("ab", "ab"), ("abc", "abcd"), ("cd", "cd")):
        client.send(holding(*held))
        assert removed(client) == [*expected]
        client.send(Unsubscribe(0, ">", True))


def test_topics_with_a_value_and_names_that_are_too_long_take_no_room(monkeypatch):
    monkeypatch.setattr("majula.gateway.held_topics.MAX_TOPICS", 1)
    gateway = Gateway()
    gateway.store(1, b"", topics="bc")
    gateway.follower(removals=True, held=("a",))
    gateway.store(1, b"1")
    assert removed(gateway.follower(">", removals=True, held=("a", "b", "x" * 257))) == ["b"]


def test_the_work_for_a_reconnection_does_not_grow_with_old_removals():
    def work(removals: int) -> int:
        gateway = Gateway()
        gateway.store(1, b"", topics=names(removals))
        return executed_lines(lambda: gateway.follower(">", removals=True, held=("t.0",)))

    assert work(2_000) < 1.5 * work(1)


def test_a_client_that_is_ahead_of_its_node_gets_the_second_removal_too():
    gateway = Gateway()
    gateway.store(1, b"old")
    client = gateway.follower(removals=True, held=("a",))  # Its value is newer than the first removal.
    gateway.store(2, b"")
    gateway.store(6, b"")
    assert client.messages() == [b"old", b"", b""]


def test_a_topic_of_an_ended_subscription_is_not_taken_for_a_later_one():
    gateway = Gateway()
    first, second = (gateway.follower(">", removals=True, held=held) for held in (("a", "b"), ("b",)))
    first.send(Unsubscribe(0, ">", True))
    third = gateway.follower(">", removals=True, held=("c",))
    gateway.store(1, b"", topics="abc")
    assert (removed(second), removed(third)) == (["b"], ["c"])


def test_a_topic_that_is_held_again_outlasts_its_holder_from_before_its_value():
    gateway = Gateway()
    earlier = gateway.follower(removals=True, held=("a",))
    gateway.store(1, b"1")
    gateway.store(2, b"")
    gateway.followers.table_changed({}, [f"{REMOVAL}a"], gateway.node.now)
    later = gateway.follower(removals=True, held=("a",))
    earlier.leave()
    gateway.store(3, b"")
    assert removed(later) == ["a"]
