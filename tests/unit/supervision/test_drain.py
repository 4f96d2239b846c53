"""The order in which a node drains, with the stages of a real node and `drain_s` of 100."""

import pytest

from majula.runner.plan import DATA_DRAIN
from majula.supervision.drain import DrainStage, StagedDrain
from majula.supervision.events import DrainChild

CHILDREN = ("gateway:1", "link:a", "tunnel", "transfer", "raft_group:a", "store:a", "nats", "proxy_manager")


def steps_of(*endless: str) -> dict[str, tuple[float, float]]:
    """Begin and deadline of each step, in order. A step takes a second, unless it is endless."""
    drain = StagedDrain(DATA_DRAIN, 100.0, 0.0)
    steps = {}
    now = 0.0
    while not drain.is_over:
        for effect in drain.advance(CHILDREN, now):
            step = f"quiesce {effect.role}" if effect.only_quiesces else effect.role
            assert step not in steps
            steps[step] = (now, now + effect.deadline_s)
            if step not in endless:
                drain.take_answer(effect.role)
        now += 1
        assert now < 200, "the drain does not end"
    return steps


def test_node_drains_from_the_outside_in() -> None:
    assert {step: begin for step, (begin, _) in steps_of().items()} == {
        "proxy_manager": 0,
        "quiesce nats": 0,
        "quiesce tunnel": 0,
        "nats": 1,
        "quiesce store:a": 1,
        "gateway:1": 2,
        "election_group": 2,
        "raft_group:a": 3,
        "tunnel": 4,
        "transfer": 4,
        "store:a": 5,
        "link:a": 5,
    }


@pytest.mark.parametrize("endless", ["proxy_manager", "quiesce tunnel", "quiesce nats", "nats", "gateway:1", "raft_group:a"])
def test_endless_work_gets_most_of_the_time_and_each_later_step_gets_some(endless: str) -> None:
    steps = steps_of(endless)
    assert steps.keys() == steps_of().keys()
    assert 95 == steps[endless][1] < steps["link:a"][0]
    assert all(deadline - begin >= 3 for begin, deadline in steps.values())


def test_child_that_still_quiesces_has_drained_only_with_its_second_answer() -> None:
    drain = StagedDrain(DATA_DRAIN, 100.0, 0.0)
    assert len(drain.advance(["nats"], 0.0)) == 1
    drain.advance(["nats"], 50.0)
    assert [drain.take_answer("nats") for _ in range(3)] == [False, True, False]


def test_child_that_has_only_quiesced_has_not_drained():
    drain = StagedDrain((DrainStage(0.0, quiesces=("nats",)),), 100.0, 0.0)
    assert drain.advance(["nats"], 0.0) == [DrainChild("nats", 95.0, only_quiesces=True)]
    assert not drain.take_answer("nats")
    assert drain.advance(["nats"], 1.0) == [DrainChild("nats", 99.0)]
    assert drain.take_answer("nats")


def test_stage_may_name_one_role_of_a_kind():
    drain = StagedDrain((DrainStage(0.0, drains=("link:b",)),), 100.0, 0.0)
    assert drain.advance(["link:a", "link:b"], 0.0) == [DrainChild("link:b", 95.0)]


def test_answer_of_a_child_that_drains_until_the_deadline_still_counts():
    drain = StagedDrain((), 100.0, 0.0)
    drain.advance(["nats"], 0.0)
    drain.advance(["nats"], 100.1)
    assert drain.take_answer("nats")
