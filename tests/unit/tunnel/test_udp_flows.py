"""Flows of UDP tunnels: which are kept, for how long, and in which lane they send."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from majula.tunnel.udp_flows import IDLE_S, INTERACTIVE_BYTES, MAX_FLOWS, Flow, Flows
from majula.wire.mesh import BULK, INTERACTIVE


def added(flows: Flows[Flow], group: str, key: int, now: float = 0.0) -> Flow:
    flow = Flow(group, key)
    flows.add(flow, now)
    return flow


def test_flow_is_over_when_it_was_idle_for_a_minute() -> None:
    flows: Flows[Flow] = Flows()
    idle, used = added(flows, "dns", 1), added(flows, "dns", 2)
    flows.used(used, 1.0)
    assert flows.remove_idle(IDLE_S - 0.1) == []
    assert flows.remove_idle(IDLE_S) == [idle]
    assert (flows.find("dns", 1), flows.find("dns", 2)) == (None, used)


def test_new_client_takes_the_place_of_the_one_that_was_idle_for_longest_in_its_rule() -> None:
    flows: Flows[Flow] = Flows()
    other = added(flows, "other", 0)
    first, second = [added(flows, "dns", key) for key in range(MAX_FLOWS)][:2]
    flows.used(first, 1.0)
    assert flows.add(Flow("dns", MAX_FLOWS), 2.0) is second
    assert flows.find("dns", 0) is first and flows.find("other", 0) is other
    assert len(flows) == MAX_FLOWS + 1


def test_large_transfer_no_longer_overtakes_others_until_it_pauses() -> None:
    flow = Flow("", 0)
    lanes = [flow.lane(INTERACTIVE_BYTES // 2, now) for now in (0.0, 0.1, 0.2, 0.9, 1.0)]
    assert lanes == [INTERACTIVE, INTERACTIVE, BULK, BULK, INTERACTIVE]


@given(st.lists(st.tuples(st.sampled_from(["add", "use", "remove", "idle"]), st.integers(0, 5), st.integers(0, 40))))
def test_count_and_order_hold_after_any_changes(steps: list[tuple[str, int, int]]) -> None:
    flows: Flows[Flow] = Flows()
    known: dict[int, Flow] = {}
    now = 0.0
    for what, key, later in steps:
        now += later
        flow = known.get(key)
        if what == "idle":
            gone = flows.remove_idle(now)
            assert {one.key for one in gone} == {key for key, one in known.items() if one.used_at + IDLE_S <= now}
            known = {key: one for key, one in known.items() if one not in gone}
        elif flow is None:
            known[key] = added(flows, str(key % 2), key, now)
        elif what == "remove":
            flows.remove(known.pop(key))
        else:
            flows.used(flow, now)
        assert set(flows) == set(known.values()) and len(flows) == len(known)
