"""Which subscription a run is for."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from majula.api.sdk.interests import Interests, Route, is_pattern, pattern_meant_by
from majula.api.sdk.message import Message
from majula.wire.headers import OUTDATED, RETAIN, RETAINED, Publish


class Want:
    def __init__(self, topic: str, *, queue: str = "", retained: bool = False) -> None:
        self.topic, self.pattern, self.queue, self.wants_retained = topic, is_pattern(topic), queue, retained
        self.taken = b""
        self.dropped = 0
        self.is_full = False

    def take(self, messages: list[Message]) -> None:
        if self.is_full:
            self.dropped += len(messages)
        else:
            self.taken += messages[0].data or b"-"


def route(interests: Interests[Want], header: Publish) -> Route[Want]:
    return interests.route(repr(header).encode(), header)


@pytest.mark.parametrize("topic", ["a.*", "*", ">", "a.>", "*.b"])
def test_a_topic_with_a_wildcard_level_is_a_pattern(topic: str) -> None:
    assert is_pattern(topic)


@pytest.mark.parametrize("topic", ["a", "a.b", "a-b", ""])
def test_a_topic_without_a_wildcard_is_literal(topic: str) -> None:
    assert not is_pattern(topic)


@pytest.mark.parametrize("topic", ["a*b", "a.b>", ">.a", "a*.b", "a.>.b"])
def test_a_wildcard_that_stands_where_none_may_is_left_to_the_gateway_to_refuse(topic: str) -> None:
    assert is_pattern(topic)


def test_everyone_whose_topic_matches_gets_the_run() -> None:
    interests: Interests[Want] = Interests()
    literal, pattern, other = Want("a.b"), Want("a.*"), Want("b")
    for want in (literal, pattern, other):
        interests.add(want)
    assert route(interests, Publish("a.b")).targets() == (literal, pattern)


@pytest.mark.parametrize("pattern", [">", "*", "*.client.*", "*.>"])
def test_pattern_that_begins_with_a_wildcard_gets_no_event_of_the_node(pattern: str) -> None:
    interests: Interests[Want] = Interests()
    everything, events = Want(pattern), Want("$SYS.client.*")
    interests.add(everything)
    interests.add(events)
    assert route(interests, Publish("$SYS.client.slow")).targets() == (events,)


def test_a_share_of_a_queue_group_goes_to_one_member_in_turn() -> None:
    interests: Interests[Want] = Interests()
    first, second, plain = Want("t", queue="q"), Want("t", queue="q"), Want("t")
    for want in (first, second, plain):
        interests.add(want)
    shares = route(interests, Publish("t", queue="q"))
    assert [shares.targets() for _ in range(3)] == [(first,), (second,), (first,)]


def test_a_plain_run_is_not_for_members_of_a_queue_group() -> None:
    interests: Interests[Want] = Interests()
    interests.add(Want("t", queue="q"))
    assert route(interests, Publish("t")).targets() == ()


def deliver(interests: Interests[Want], flags: int, version: str, data: bytes) -> None:
    header = Publish("t", flags=flags, version=version)
    for target in (interests.routes.get(repr(header).encode()) or route(interests, header)).targets():
        target.take([Message(data, "t")])


def test_a_retained_value_is_for_those_who_asked_for_it_and_an_outdated_one_for_the_others() -> None:
    interests: Interests[Want] = Interests()
    wants = Want("t", retained=True), Want("t"), Want("t", retained=True, queue="q")
    for want in wants:
        interests.add(want)
    deliver(interests, RETAINED, "2", b"b")
    deliver(interests, RETAIN | OUTDATED, "1", b"a")
    assert [want.taken for want in wants] == [b"b", b"a", b""]


@pytest.mark.parametrize(
    ("frames", "taken"),
    [
        pytest.param([(RETAIN, "2", b"b"), (RETAINED, "1", b"a"), (RETAINED, "2", b"b")], b"b", id="earlier and equal"),
        pytest.param([(RETAINED, "1", b"a"), (RETAINED, "3", b"a")], b"aa", id="published again"),
        pytest.param([(RETAIN, "1", b"a"), (RETAINED, "1", b"b")], b"ab", id="the end of a run was lost"),
        pytest.param([(RETAINED, "1", b""), (RETAIN, "2", b"a"), (RETAINED, "3", b""), (RETAINED, "2", b"a")], b"a-", id="gone"),
        pytest.param([(RETAINED, "9", b"a"), (RETAIN, "1", b"b"), (RETAINED, "2", b"c")], b"abc", id="versions begin anew"),
        pytest.param([(RETAIN, "0", b"a"), (RETAINED, "1", b"a")], b"a", id="older publisher"),
        pytest.param([(0, "", b"b"), (RETAINED, "", b"a"), (RETAINED, "", b"a")] * 2, b"baba", id="older gateway in JSON"),
    ],
)
def test_a_subscription_takes_only_the_stored_values_that_are_news(frames: list[tuple[int, str, bytes]], taken: bytes) -> None:
    interests: Interests[Want] = Interests()
    want = Want("t", retained=True)
    interests.add(want)
    for frame in frames:
        deliver(interests, *frame)
    assert want.taken == taken


def test_a_value_that_a_full_subscription_has_dropped_comes_with_the_next_replay() -> None:
    interests: Interests[Want] = Interests()
    want = Want("t", retained=True)
    interests.add(want)
    for is_full in (True, False):
        want.is_full = is_full
        deliver(interests, RETAINED, "1", b"a")
    assert want.taken == b"a"


def test_routes_are_worked_out_anew_when_a_subscription_comes_or_goes() -> None:
    interests: Interests[Want] = Interests()
    interests.add(Want("t"))
    route(interests, Publish("t"))
    late = Want("t")
    interests.add(late)
    assert interests.routes == {}
    route(interests, Publish("t"))
    interests.remove(late)
    assert interests.routes == {}


def test_a_removed_subscription_gets_nothing() -> None:
    interests: Interests[Want] = Interests()
    for want in (Want("a.b"), Want("a.*")):
        interests.add(want)
        interests.remove(want)
        interests.remove(want)
    assert route(interests, Publish("a.b")).targets() == ()
    assert list(interests) == []


def test_kept_routes_are_bounded() -> None:
    interests: Interests[Want] = Interests()
    for n in range(10_000):
        route(interests, Publish(f"t{n}"))
    assert len(interests.routes) <= 4_096


@pytest.mark.parametrize(
    ("topic", "pattern"),
    [
        ("home/#", "home.>"),
        ("a.+", "a.*"),
        ("a/+/b", "a.*.b"),
        ("#", ">"),
        ("home/kitchen", ""),
        ("c#.news", ""),
        ("a+b", ""),
    ],
)
def test_wildcards_of_other_systems_have_a_spelling_here(topic: str, pattern: str) -> None:
    assert pattern_meant_by(topic) == pattern


def test_subscriptions_hold_their_live_and_stored_values_and_those_whose_removal_they_have_dropped() -> None:
    interests: Interests[Want] = Interests()
    first = Want("*", retained=True)
    for want in (first, Want("live", retained=True), Want("other", retained=True), Want("stored")):
        interests.add(want)

    def receive(topic: str, flags: int, data: bytes) -> None:
        for target in route(interests, Publish(topic, flags=flags, version="1")).targets():
            target.take([SimpleNamespace(data=data)])

    for topic in ("stored", "removed", "dropped"):
        receive(topic, RETAINED, b"x")
    interests.add(Want("*", retained=True))
    receive("live", RETAIN, b"x")
    receive("plain", 0, b"x")
    receive("removed", RETAIN, b"")
    first.is_full = True
    receive("dropped", RETAIN, b"")
    assert interests.held_topics() == {
        ("*", True, ""): {"stored", "live", "dropped"},
        ("live", False, ""): {"live"},
        ("other", False, ""): set(),
    }
