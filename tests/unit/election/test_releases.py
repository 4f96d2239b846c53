"""The key of a candidate that has ended: to whom it goes, and that the node does not keep it without end."""

from itertools import product

import pytest

from majula.election import releases
from majula.election.effects import Ask
from majula.election.handover import line_now
from majula.election.operations import ElectionEndRequest, ElectionJoinRequest, Line, PassRequest
from majula.election.rows import decode_row
from majula.errors import NotFound
from majula.raft.operations import PUT, PutRequest
from tests.simulation.election import CALLER, GROUP, World
from tests.unit.election.candidates import holders, leave, lined_up, release


def test_late_row_of_a_candidate_that_has_had_its_turn_is_not_in_the_line():
    line = line_now(Line(served={"b": 5}), [("b", 5), ("c", 7)], own_node="a", reachable="bc", clock=9)
    assert line == Line({"c": 7}, {"a": 9, "b": 5})


def test_waiter_that_is_removed_while_it_writes_leaves_the_lock_free():
    world = World(dict.fromkeys("abc", 0.0), backed_by="orders")
    node = world.nodes["a"]
    node.join("x")
    node.core.stop()
    node.step()
    world.run_for(0.05)
    assert world.duties == {} and world.key.value is None


def test_release_whose_request_is_lost_with_the_gateway_ends():
    world = lined_up(["a/x"])
    release(world, "a")
    elections = world.nodes["a"].core
    assert elections.is_releasing(GROUP, "x")
    elections.requests_lost(world.net.now)
    assert not elections.is_releasing(GROUP, "x")


def test_oldest_release_is_dropped_when_too_many_have_no_answer(monkeypatch):
    monkeypatch.setattr(releases, "_MAX_RELEASES", 2)
    world = World(dict.fromkeys("abc", 0.0), backed_by="orders")
    for name in "xyz":
        world.nodes["a"].join(name)
        leave(world, "a", name, not_begun=True)
    assert [world.nodes["a"].core.is_releasing(GROUP, name) for name in "xyz"] == [False, True, True]


def test_write_that_a_hand_over_has_replaced_does_not_free_the_duty_that_came_of_it():
    world = World(dict.fromkeys("abc", 0.0), backed_by="orders")
    elections = world.nodes["a"].core

    def requests(now):
        return [effect for effect in elections.take_effects(now) if isinstance(effect, Ask)]

    def carry_out(asked, now):
        answer, code = world.key.answer(asked.operation, asked.request)
        elections.answered(asked.number, answer, now, code=code)

    world.key.answer(PUT, PutRequest("orders", "elect/jobs", "of the former holder"))
    for name in "xy":
        elections.join(ElectionJoinRequest(GROUP, name, backed_by="orders"), CALLER, 0.0)
    (replaced,) = requests(0.0)
    elections.take_over(PassRequest(GROUP, "orders", world.key.revision, Line({"a": replaced.request.value.place})))
    (write,) = requests(0.0)
    carry_out(write, 0.0)
    elections.answered(replaced.number, None, 0.0, code="unavailable")
    while asks := requests(0.5):
        for asked in asks:
            carry_out(asked, 0.5)
    assert [line.candidate for line in elections.lines() if line.token] == ["x"]
    assert world.key.value.holder == "a/x"


@pytest.mark.parametrize("has_ttls", [True, False])
@pytest.mark.parametrize("is_deleted", [True, False])
@pytest.mark.parametrize("revisions", [(1,), (2,), *product((1, 2), repeat=2), (1, 2, 2)], ids=str)
def test_late_and_repeated_hand_overs_to_a_writing_candidate_end_in_one_duty(revisions, is_deleted, has_ttls):
    world = World(dict.fromkeys("abc", 0.0), backed_by="orders")
    world.soon = lambda action, within_s=0: world.net.at(world.net.now + 0.005, action)  # in order, as on a link
    world.key.has_ttls = has_ttls
    for _ in range(2):
        world.key.answer(PUT, PutRequest("orders", "elect/jobs", "of a former holder"))
    if is_deleted:
        world.key.expire(2)
    node = world.nodes["a"]
    node.join("x")
    line = Line({"a": decode_row(node.table[f"{GROUP}\nx"]).place})
    for revision in revisions:
        node.core.take_over(PassRequest(GROUP, "orders", revision, line))
        node.step()
    assert holders(world, 4) == "a"
    assert len(world.duties) == 1 and world.key.asked.count(PUT) < 20


def test_holder_refuses_a_repeated_hand_over_and_keeps_its_duty():
    world = lined_up(["a/x"])
    node = world.nodes["a"]
    line = Line({"a": decode_row(node.table[f"{GROUP}\nx"]).place})
    with pytest.raises(NotFound, match="no longer waits"):
        node.core.take_over(PassRequest(GROUP, "orders", 1, line))
    node.step()
    assert holders(world, 4) == "a" and len(world.duties) == 1


@pytest.mark.parametrize(("code", "repeats"), [("conflict", 0), ("unavailable", 1)])
def test_delete_is_repeated_unless_it_was_refused(code, repeats):
    world = lined_up(["a/x"])
    elections, now = world.nodes["a"].core, world.net.now

    def requests(at):
        return [effect for effect in elections.take_effects(at) if isinstance(effect, Ask)]

    (token,) = world.duties
    elections.leave(ElectionEndRequest(GROUP, "x", token=token), CALLER)
    (delete,) = requests(now)
    elections.answered(delete.number, None, now, code=code)
    assert len(requests(now + 1)) == repeats
