"""Who wants what: own subscriptions, other gateways' interest, and the routes made of them."""

from __future__ import annotations

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from majula.tables.mesh import mesh_key
from majula.topics.interest import GatewayInterest, Interest, InterestMerge, Interests, NodeInterest
from majula.topics.names import matches

ONE, TWO, THREE = "gateway:1", "gateway:2", "gateway:3"


def node(*gateways: str) -> tuple[InterestMerge, dict[str, Interests[str]]]:
    return InterestMerge(), {gateway: Interests(gateway) for gateway in gateways}


def subscribe(merge: InterestMerge, views: dict[str, Interests[str]], at: str, subject: str, **how: object) -> None:
    """A session named after its gateway subscribes, and everybody hears of it."""
    change = views[at].subscribe(f"{at}/s", subject, pattern=bool(how.get("pattern")), queue=str(how.get("queue", "")))
    if change is not None:
        publish(views, merge.apply(at, {change[0]: change[1]}, ()))


def publish(views: dict[str, Interests[str]], changes: dict[str, bytes | None]) -> None:
    for view in views.values():
        view.apply({k: v for k, v in changes.items() if v is not None}, [k for k, v in changes.items() if v is None])


def test_own_subscription_holds_at_once_without_a_topic_manager() -> None:
    view: Interests[str] = Interests(ONE)
    view.subscribe("ann", "a", pattern=False)
    assert view.subscribers("a").sessions == ("ann",)
    assert view.subscribers("a").gateways == ()


def test_subscription_at_another_gateway_leads_there() -> None:
    merge, views = node(ONE, TWO)
    subscribe(merge, views, TWO, "a.*", pattern=True)
    assert views[ONE].subscribers("a.b").gateways == (TWO,)
    assert views[TWO].subscribers("a.b").gateways == ()
    assert views[TWO].subscribers("a.b").sessions == (f"{TWO}/s",)


def test_session_with_two_subscriptions_that_match_gets_it_once() -> None:
    view: Interests[str] = Interests(ONE)
    view.subscribe("ann", "a.b", pattern=False)
    view.subscribe("ann", "a.*", pattern=True)
    assert view.subscribers("a.b").sessions == ("ann",)


def test_gateway_with_two_subjects_that_match_gets_it_once() -> None:
    merge, views = node(ONE, TWO)
    subscribe(merge, views, TWO, "a.b")
    subscribe(merge, views, TWO, "a.>", pattern=True)
    assert views[ONE].subscribers("a.b").gateways == (TWO,)


def test_second_subscriber_of_a_subject_changes_nothing_in_the_slice() -> None:
    view: Interests[str] = Interests(ONE)
    assert view.subscribe("ann", "a", pattern=False) is not None
    assert view.subscribe("bob", "a", pattern=False) is None
    assert view.unsubscribe("ann", "a", pattern=False) is None
    assert view.unsubscribe("bob", "a", pattern=False) == ("=a", None)


def test_subscribing_twice_is_subscribing_once() -> None:
    view: Interests[str] = Interests(ONE)
    view.subscribe("ann", "a", pattern=False)
    assert view.subscribe("ann", "a", pattern=False) is None
    assert view.unsubscribe("ann", "a", pattern=False) == ("=a", None)
    assert view.unsubscribe("ann", "a", pattern=False) is None


def test_members_of_a_queue_group_are_counted_for_each_gateway() -> None:
    merge, views = node(ONE, TWO, THREE)
    views[TWO].subscribe("extra", "a", pattern=False, queue="q")
    subscribe(merge, views, TWO, "a", queue="q")
    subscribe(merge, views, THREE, "a", queue="q")
    (group,) = views[ONE].subscribers("a").groups
    assert (group.name, group.members, dict(group.remote)) == ("q", (), {TWO: 2, THREE: 1})


def test_groups_of_one_name_are_one_group_whatever_their_subjects() -> None:
    merge, views = node(ONE, TWO)
    subscribe(merge, views, ONE, "a.b", queue="q")
    subscribe(merge, views, TWO, "a.*", pattern=True, queue="q")
    (group,) = views[ONE].subscribers("a.b").groups
    assert (group.members, dict(group.remote)) == ((f"{ONE}/s",), {TWO: 1})


def test_plain_subscriber_and_member_are_both_served() -> None:
    view: Interests[str] = Interests(ONE)
    view.subscribe("ann", "a", pattern=False)
    view.subscribe("ann", "a", pattern=False, queue="q")
    route = view.subscribers("a")
    assert route.sessions == ("ann",)
    assert route.group("q") is route.groups[0]


def test_lost_gateway_leaves_the_interest_of_the_others() -> None:
    merge, views = node(ONE, TWO, THREE)
    for gateway in (TWO, THREE):
        subscribe(merge, views, gateway, "a")
    publish(views, merge.owner_lost(TWO))
    assert views[ONE].subscribers("a").gateways == (THREE,)
    publish(views, merge.owner_lost(THREE))
    assert views[ONE].subscribers("a").is_empty()


def test_version_grows_with_every_change_of_a_route() -> None:
    merge, views = node(ONE, TWO)
    versions = [views[ONE].version]
    subscribe(merge, views, ONE, "a")
    versions.append(views[ONE].version)
    subscribe(merge, views, TWO, "a")
    versions.append(views[ONE].version)
    assert versions == sorted(set(versions))


def test_entry_that_cannot_be_read_counts_as_removed() -> None:
    merge = InterestMerge()
    merge.apply(ONE, {"=a": msgspec.msgpack.encode(GatewayInterest(True, {}))}, ())
    assert merge.apply(ONE, {"=a": b"\xc1"}, ()) == {"=a": None}
    no_utf8 = msgspec.msgpack.encode(GatewayInterest(True, {"q": 1})).replace(b"q", b"\xff")
    assert merge.apply(ONE, {"=b": no_utf8}, ()) == {}
    assert merge.unreadable == 2


def from_mesh(merge: InterestMerge, views: dict[str, Interests[str]], node: str, key: str, wanted: NodeInterest | None) -> None:
    """Another node wants this of a subject; None: nothing any more."""
    where = mesh_key(node, key)
    publish(views, merge.apply_mesh({where: msgspec.msgpack.encode(wanted)} if wanted else {}, () if wanted else (where,)))


def said_to_others(merge: InterestMerge, key: str) -> NodeInterest | None:
    value = merge.for_mesh(key)
    return None if value is None else msgspec.msgpack.decode(value, type=NodeInterest)


def test_plain_subscribers_of_another_node_are_one_node_whatever_their_number_of_subjects() -> None:
    merge, views = node(ONE, TWO)
    from_mesh(merge, views, "n2", "=a.b", NodeInterest(True, {}))
    from_mesh(merge, views, "n2", "~a.*", NodeInterest(True, {}))
    from_mesh(merge, views, "n3", "~a.*", NodeInterest(True, {}))
    for view in views.values():
        assert sorted(view.subscribers("a.b").nodes) == ["n2", "n3"]
        assert view.subscribers("a.b").gateways == view.subscribers("a.b").sessions == ()
        assert not view.subscribers("a.b").is_empty()


def test_node_that_wants_nothing_any_more_leaves_no_trace() -> None:
    merge, views = node(ONE)
    from_mesh(merge, views, "n2", "=a", NodeInterest(True, {"q": {ONE: 1}}))
    from_mesh(merge, views, "n2", "=a", None)
    assert views[ONE].subscribers("a").is_empty()
    assert not merge.is_wanted("=a")


def test_members_at_another_node_stand_beside_those_of_this_one() -> None:
    merge, views = node(ONE, TWO)
    subscribe(merge, views, TWO, "a", queue="q")
    from_mesh(merge, views, "n2", "=a", NodeInterest(False, {"q": {ONE: 3, TWO: 1}}))
    (group,) = views[ONE].subscribers("a").groups
    assert (group.members, group.remote) == ((), ((TWO, 1),))
    assert dict(group.far) == {f"n2/{ONE}": 3, f"n2/{TWO}": 1}
    assert views[ONE].subscribers("a").nodes == ()


def test_group_that_only_another_node_has_is_a_group_here() -> None:
    merge, views = node(ONE)
    from_mesh(merge, views, "n2", "=a", NodeInterest(False, {"q": {ONE: 1}}))
    (group,) = views[ONE].subscribers("a").groups
    assert (group.name, group.members, group.remote, group.far) == ("q", (), (), ((f"n2/{ONE}", 1),))


def test_thousand_subscribers_of_a_subject_are_one_entry_for_other_nodes() -> None:
    merge, views = node(ONE, TWO)
    changes = set()
    for at in (ONE, TWO):
        for n in range(500):
            entry = views[at].subscribe(f"s{n}", "a", pattern=False)
            if entry is not None:
                merge.apply(at, {entry[0]: entry[1]}, ())
                changes.add(merge.for_mesh("=a"))
    assert len(changes) == 1
    assert said_to_others(merge, "=a") == NodeInterest(True, {})


def test_other_nodes_hear_of_members_by_gateway_and_of_nothing_that_others_want() -> None:
    merge, views = node(ONE, TWO)
    subscribe(merge, views, ONE, "a", queue="q")
    subscribe(merge, views, TWO, "a", queue="q")
    from_mesh(merge, views, "n2", "=a", NodeInterest(True, {"q": {ONE: 5}}))
    from_mesh(merge, views, "n2", "=b", NodeInterest(True, {}))
    assert said_to_others(merge, "=a") == NodeInterest(False, {"q": {ONE: 1, TWO: 1}})
    assert said_to_others(merge, "=b") is None


def test_lost_gateway_takes_nothing_of_another_node_along() -> None:
    merge, views = node(ONE, TWO)
    subscribe(merge, views, TWO, "a")
    from_mesh(merge, views, "n2", "=a", NodeInterest(True, {}))
    publish(views, merge.owner_lost(TWO))
    assert views[ONE].subscribers("a").nodes == ("n2",)
    assert said_to_others(merge, "=a") is None


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("=a", b"\xc1"),
        ("=a", b""),
        ("a", msgspec.msgpack.encode(NodeInterest(True, {}))),
        ("", msgspec.msgpack.encode(NodeInterest(True, {}))),
        ("~a.>.b", msgspec.msgpack.encode(NodeInterest(True, {}))),
        ("~a", msgspec.msgpack.encode(NodeInterest(True, {}))),
        ("=" + "a" * 300, msgspec.msgpack.encode(NodeInterest(True, {}))),
        ("=a", msgspec.msgpack.encode(NodeInterest(False, {"q": {ONE: 0}}))),
        ("=a", msgspec.msgpack.encode(NodeInterest(False, {"q": {ONE: 1 << 40}}))),
        ("=a", msgspec.msgpack.encode(NodeInterest(False, {"q": {"router": 1}}))),
        ("=a", msgspec.msgpack.encode(NodeInterest(False, {"q": {"n3/gateway:1": 1}}))),
        ("=a", msgspec.msgpack.encode(NodeInterest(False, {"": {ONE: 1}}))),
        ("=a", msgspec.msgpack.encode(NodeInterest(False, {"q" * 70_000: {ONE: 1}}))),
        ("=a", msgspec.msgpack.encode(NodeInterest(False, {f"q{number}": {ONE: 1} for number in range(2_000)}))),
    ],
)
def test_wish_that_no_node_would_have_is_counted_and_stands_nowhere(key: str, value: bytes) -> None:
    merge = InterestMerge()
    assert merge.apply_mesh({f"n2\n{key}": value}, ()) == {}
    assert merge.unreadable == 1


STEP = st.tuples(
    st.sampled_from([ONE, TWO, THREE]),
    st.booleans(),
    st.sampled_from(["ann", "bob"]),
    st.sampled_from([("a", False), ("a.b", False), ("a.*", True), (">", True)]),
    st.sampled_from(["", "q", "r"]),
)


@given(st.lists(STEP, max_size=40))
def test_routes_of_all_gateways_agree_with_all_subscriptions(
    steps: list[tuple[str, bool, str, tuple[str, bool], str]],
) -> None:
    merge, views = node(ONE, TWO, THREE)
    held: set[tuple[str, str, str, bool, str]] = set()
    for gateway, is_on, session, (subject, pattern), queue in steps:
        verb = views[gateway].subscribe if is_on else views[gateway].unsubscribe
        change = verb(session, subject, pattern=pattern, queue=queue)
        if is_on:
            held.add((gateway, session, subject, pattern, queue))
        else:
            held.discard((gateway, session, subject, pattern, queue))
        if change is not None:
            key, value = change
            publish(views, merge.apply(gateway, {} if value is None else {key: value}, [key] if value is None else []))
    for topic in ("a", "a.b", "c"):
        fit = {(g, s, q) for g, s, sub, p, q in held if (matches(sub, topic) if p else sub == topic)}
        for gateway, view in views.items():
            route = view.subscribers(topic)
            assert set(route.sessions) == {s for g, s, q in fit if g == gateway and not q}
            assert set(route.gateways) == {g for g, _, q in fit if g != gateway and not q}
            assert {group.name for group in route.groups} == {q for _, _, q in fit if q}
            for group in route.groups:
                assert set(group.members) == {s for g, s, q in fit if g == gateway and q == group.name}
                assert {g for g, _ in group.remote} == {g for g, _, q in fit if g != gateway and q == group.name}


def test_merged_value_names_gateways_in_the_same_order_whoever_came_first() -> None:
    wanted = msgspec.msgpack.encode(GatewayInterest(True, {"q": 1}))
    first, second = InterestMerge(), InterestMerge()
    for gateway in (ONE, TWO):
        one = first.apply(gateway, {"=a": wanted}, ())
    for gateway in (TWO, ONE):
        two = second.apply(gateway, {"=a": wanted}, ())
    assert one == two
    value = one["=a"]
    assert value is not None
    assert msgspec.msgpack.decode(value, type=Interest) == Interest((ONE, TWO), {"q": {ONE: 1, TWO: 1}})


@given(st.lists(st.tuples(st.booleans(), st.sampled_from("ab"), st.sampled_from("xy"), st.sampled_from(["", "q"])), max_size=30))
def test_count_of_subscriptions_is_that_of_those_that_stand(steps: list[tuple[bool, str, str, str]]) -> None:
    view: Interests[str] = Interests(ONE)
    standing: set[tuple[str, str, str]] = set()
    for is_new, session, topic, queue in steps:
        if is_new:
            view.subscribe(session, topic, pattern=False, queue=queue)
            standing.add((session, topic, queue))
        else:
            view.unsubscribe(session, topic, pattern=False, queue=queue)
            standing.discard((session, topic, queue))
    assert view.statistics()["subscriptions"] == len(standing)
