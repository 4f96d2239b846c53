"""Which provider gets a call."""

from __future__ import annotations

from collections import Counter
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from majula.rpc.choice import NODE_CALLS, TURNS_LIMIT, Choice, Distance
from majula.rpc.services import Providers, Service, ServiceMerge, Services, provider_key


def providers(*names: str, function: str = "add") -> Providers:
    services = Services("gateway:1")
    for name in names:
        services.register(function, name)
    return services.providers(function)


def name_of(service: Service | None) -> str | None:
    return None if service is None else service.provider


def test_nobody_is_picked_where_nobody_offers() -> None:
    assert Choice().pick(Providers()) is None


def test_named_provider_is_picked_however_busy_it_is() -> None:
    choice = Choice()
    for _ in range(10):
        choice.started("bob")
    assert name_of(choice.pick(providers("ann", "bob"), provider="bob")) == "bob"


def test_named_provider_that_does_not_offer_is_nobody() -> None:
    assert Choice().pick(providers("ann"), provider="bob") is None


def test_equals_take_turns() -> None:
    choice, offered = Choice(), providers("a", "b", "c")
    assert [name_of(choice.pick(offered)) for _ in range(6)] == ["a", "b", "c", "a", "b", "c"]


@pytest.mark.parametrize("node", ["", "far"])
def test_calls_that_name_a_provider_and_its_node_do_not_disturb_the_turns(node) -> None:
    choice = Choice("gateway:1", node_id="here", distance=lambda node: Distance(1.0, 0.0))
    offered = Providers("gateway:1")
    for name in "ab":
        offered.put(Service("add", name, "gateway:1", 0, node=node))
    picked = []
    for _ in range(4):
        picked.append(name_of(choice.pick(offered)))
        choice.pick(offered, provider=picked[-1], node=node or "here")
    assert picked == ["a", "b", "a", "b"]


def test_provider_with_the_least_outstanding_calls_is_picked() -> None:
    choice, offered = Choice(), providers("a", "b", "c")
    for name in ("a", "a", "b", "c", "c"):
        choice.started(name)
    assert [name_of(choice.pick(offered)) for _ in range(3)] == ["b", "b", "b"]
    choice.ended("a")
    choice.ended("a")
    assert name_of(choice.pick(offered)) == "a"


def test_provider_that_has_just_failed_is_left_out() -> None:
    choice = Choice()
    assert {name_of(choice.pick(providers("a", "b"), is_usable=lambda one: one.provider != "a")) for _ in range(4)} == {"b"}
    assert choice.pick(providers("a"), is_usable=lambda one: one.provider != "a") is None


def test_provider_that_cannot_be_reached_is_left_out() -> None:
    choice = Choice()
    assert name_of(choice.pick(providers("a", "b"), is_usable=lambda service: service.provider == "b")) == "b"
    assert choice.pick(providers("a"), is_usable=lambda service: False) is None
    assert choice.pick(providers("a", "b"), provider="a", is_usable=lambda service: False) is None


@given(st.lists(st.integers(0, 4), min_size=2, max_size=100))
def test_calls_under_way_differ_by_one_at_most_while_none_ends(names: list[int]) -> None:
    choice, offered = Choice(), providers(*"abcde")
    for _ in names:
        picked = choice.pick(offered)
        assert picked is not None
        choice.started(picked.provider)
    counts = [choice.outstanding(name) for name in "abcde"]
    assert max(counts) - min(counts) <= 1


def test_count_of_calls_under_way_never_goes_below_none() -> None:
    choice = Choice()
    choice.ended("a")
    choice.started("a")
    assert choice.outstanding("a") == 1


def test_every_one_of_many_providers_gets_its_turn() -> None:
    choice, offered = Choice(), providers(*(f"p{n}" for n in range(200)))
    assert set(Counter(name_of(choice.pick(offered)) for _ in range(200)).values()) == {1}


def test_turns_of_many_functions_are_bounded_and_picking_goes_on() -> None:
    choice = Choice()
    for n in range(TURNS_LIMIT + 10):
        assert choice.pick(providers("a", "b", function=f"f{n}")) is not None


HERE, BESIDE = "gateway:1", "gateway:2"


def offered(here: str = "", beside: str = "", **far: str) -> Providers:
    """Who offers `add` at this gateway, at another one of this node, and at other nodes, seen from `HERE`."""
    view, merge = Services(HERE), ServiceMerge()
    for name in here.split():
        view.register("add", name)
    for name in beside.split():
        key, value = Services(BESIDE).register("add", name)
        view.apply({key: value for key, value in merge.apply(BESIDE, {key: value}, ()).items() if value is not None}, ())
    for node, names in far.items():
        for name in names.split():
            key, value = Services(HERE).register("add", name)
            changes = merge.apply_mesh({f"{node}\n{key}": value}, ())
            view.apply({key: value for key, value in changes.items() if value is not None}, ())
    return view.providers("add")


def choosing(busy: dict[str, int] | None = None, **nodes: tuple[float, float]) -> Choice:
    """`nodes`: cost in milliseconds and load. `busy`: calls outstanding."""
    distances = {node: Distance(*how) for node, how in nodes.items()}
    choice = Choice(HERE, node_id="n1", distance=distances.get)
    for key, calls in (busy or {}).items():
        for _ in range(calls):
            choice.started(key)
    return choice


def picked(choice: Choice, providers: Providers, **how: Any) -> str | None:
    service = choice.pick(providers, **how)
    return None if service is None else provider_key(service.provider, service.node).replace("\n", "@")


def test_provider_at_this_gateway_is_taken_before_one_at_another() -> None:
    assert {picked(choosing(), offered("ann", "bob")) for _ in range(3)} == {"ann"}


def test_provider_at_another_gateway_is_taken_when_the_one_here_has_two_calls_more() -> None:
    assert picked(choosing({"ann": 2}), offered("ann", "bob")) == "bob"


def test_providers_at_other_gateways_take_turns() -> None:
    choice, providers = choosing(), offered("", "ann bob")
    assert [picked(choice, providers) for _ in range(4)] == ["ann", "bob", "ann", "bob"]


def test_provider_on_this_node_is_taken_while_it_keeps_up() -> None:
    choice = choosing({"ann": NODE_CALLS}, n2=(0.4, 0.0))
    assert picked(choice, offered("ann", n2="far")) == "ann"


def test_provider_on_another_node_is_taken_once_a_queue_stands_here() -> None:
    choice = choosing({"ann": NODE_CALLS + 1}, n2=(0.4, 0.0))
    assert picked(choice, offered("ann", n2="far")) == "far@n2"


def test_longer_way_needs_a_longer_queue() -> None:
    providers = offered("ann", n2="far")
    assert picked(choosing({"ann": NODE_CALLS + 40}, n2=(40.0, 0.0)), providers) == "ann"
    assert picked(choosing({"ann": NODE_CALLS + 41}, n2=(40.0, 0.0)), providers) == "far@n2"


def test_nearer_node_is_taken_before_a_farther_one_and_an_idle_one_before_a_busy_one() -> None:
    assert picked(choosing(n2=(30.0, 0.0), n3=(2.0, 0.0)), offered(n2="a", n3="b")) == "b@n3"
    assert picked(choosing(n2=(1.0, 0.9), n3=(1.0, 0.1)), offered(n2="a", n3="b")) == "b@n3"


def test_nodes_that_differ_by_less_than_a_call_take_turns() -> None:
    choice, providers = choosing(n2=(0.3, 0.01), n3=(0.4, 0.02)), offered(n2="a", n3="b")
    assert [picked(choice, providers) for _ in range(4)] == ["a@n2", "b@n3", "a@n2", "b@n3"]


def test_own_calls_under_way_turn_to_the_next_node() -> None:
    assert picked(choosing({"a\nn2": 5}, n2=(1.0, 0.0), n3=(3.0, 0.0)), offered(n2="a", n3="a")) == "a@n3"


def test_providers_of_one_name_on_two_nodes_are_two() -> None:
    providers = offered("ann", n2="ann")
    choice = choosing(n2=(1.0, 0.0))
    assert len(providers) == 2
    assert picked(choice, providers, node="n2") == "ann@n2"
    assert picked(choice, providers, node="n1") == "ann"
    assert picked(choice, providers, provider="ann", node="n2") == "ann@n2"
    assert picked(choice, providers, provider="ann") == "ann", "the nearer one"
    assert picked(choice, providers, is_usable=lambda one: one.node == "n2") == "ann@n2"
    assert picked(choice, providers, is_usable=lambda one: not one.node) == "ann"


def test_named_node_without_a_provider_is_nobody() -> None:
    assert picked(choosing(n2=(1.0, 0.0)), offered("ann"), node="n2") is None
    assert picked(choosing(n2=(1.0, 0.0)), offered(n2="ann"), node="n1") is None
    assert picked(choosing(n2=(1.0, 0.0)), offered(n2="ann"), provider="ann", node="n1") is None


def test_node_that_cannot_be_reached_is_nobody_among_several() -> None:
    assert picked(choosing(), offered(n2="a b")) is None
    assert picked(choosing({"ann": 99}), offered("ann bob", n2="a")) == "bob"


@pytest.mark.slow
def test_provider_here_is_found_among_ten_thousand_elsewhere() -> None:
    providers = offered("", n2=" ".join(f"p{n}" for n in range(10_000)))
    providers.put(Service("add", "ann", HERE, 0))
    assert picked(choosing(n2=(1.0, 0.0)), providers) == "ann"
