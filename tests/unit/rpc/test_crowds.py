"""A function that many clients provide."""

from __future__ import annotations

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from majula.rpc.choice import COMPARED, Choice, Distance
from majula.rpc.services import Providers, Service, provider_key
from tests.unit.executed_lines import executed_lines

HERE = "gateway:1"


@pytest.mark.parametrize(("node", "named_node"), [("", ""), ("", "a"), ("b", ""), ("b", "b")])
def test_change_and_the_next_call_cost_the_same_for_any_number_of_providers(node: str, named_node: str) -> None:
    def cost(count: int) -> int:
        choice = Choice(HERE, node_id="a", distance=lambda _: Distance(1.0, 0.0))
        providers = Providers(HERE)
        for number in range(count):
            providers.put(Service("f", f"c{number}", HERE, number, node=node))
        choice.pick(providers, node=named_node)

        def change_and_call() -> None:
            providers.put(Service("f", "new", HERE, count, node=node))
            providers.drop(provider_key("c0", node))
            assert choice.pick(providers, node=named_node).provider == "c1"

        return executed_lines(change_and_call)

    assert cost(10 * COMPARED) == cost(2 * COMPARED)


@given(st.lists(st.tuples(st.sampled_from("xyz"), st.sampled_from(["", "b", "c"]), st.sampled_from([HERE, "gateway:2", None]))))
def test_candidates_follow_providers_that_come_move_and_go(changes: list[tuple[str, str, str | None]]) -> None:
    providers = Providers(HERE)
    for name, node, gateway in changes:
        if gateway is not None:
            providers.put(Service("f", name, gateway, 0, node=node))
        elif provider_key(name, node) in providers:
            providers.drop(provider_key(name, node))
        near, far, gateways_between = providers.near_and_far()
        assert Counter(near) == Counter(service for service in providers.values() if not service.node)
        assert Counter(far) == Counter(service for service in providers.values() if service.node)
        assert Counter(providers.at_other_node("b")) == Counter(service for service in far if service.node == "b")
        assert (gateways_between == 0) == any(service.gateway == HERE for service in near)
