"""The duties of one node share their writes and their heartbeats, but not their fate."""

import asyncio
from functools import partial
from math import inf
from unittest.mock import AsyncMock, Mock, PropertyMock

import msgspec
import pytest
from msgspec.structs import replace

from majula.actors.election_group import ElectionGroupActor
from majula.election.candidates import Group
from majula.election.core import Elections, ElectionSettings
from majula.election.effects import Announce, Ask, Confirm, Wake
from majula.election.operations import ElectionEndRequest, ElectionJoinRequest, HeldDuty, HoldRequest
from majula.election.rows import Row, encode
from majula.messages.operations import Caller
from majula.raft.operations import DELETE, GET, PUT, WRITE, WriteAnswer
from majula.tables.mesh import mesh_key

CALLER = Caller("", "ann", "", "gateway:1", "s1")


def asks(node, now):
    return [effect for effect in node.take_effects(now) if isinstance(effect, Ask)]


def confirm(node, ask, now, revision):
    node.answered(ask.number, msgspec.msgpack.encode(WriteAnswer(revision, "2/3")), now)


def holding(*raft_groups, caller=CALLER):
    """A node with a duty for each name, taken at different moments of its first second; and the request that holds them."""
    node = Elections("n", ElectionSettings(), wall_clock=lambda: 1.0, rows={}, started_at=-inf, now=0.0)
    for number, raft_group in enumerate(raft_groups, 1):
        now = 0.9 * number / len(raft_groups)
        node.join(ElectionJoinRequest(f"g{number}", "x", backed_by=raft_group), caller, now)
        confirm(node, *asks(node, now), now, number)
    assert not asks(node, 0.99)
    return node, HoldRequest("g1", tuple(HeldDuty(line.group, "x", line.token) for line in node.lines()), 5.0)


def valid_s(node, request, now):
    node.hold(request, CALLER, now)
    return [round(seconds, 1) for seconds in node.describe_held(request, CALLER, now).valid_s]


def test_duties_are_renewed_by_one_write_that_expects_the_revision_of_each():
    node, request = holding("r", "r", "r")
    expected = [1, 2, 3]
    for now in range(1, 6):
        (write,) = asks(node, now)
        assert sorted((change.expected, change.ttl_s) for change in write.request.changes) == [(one, 3) for one in expected]
        confirm(node, write, now, 10 + now)
        expected = 3 * [10 + now]
        assert valid_s(node, request, now) == [2.9] * 3


def test_write_has_a_hundred_keys_of_one_group_at_most():
    node, _ = holding(*"r" * 102, "other")
    sizes = [(ask.request.group, len(ask.request.changes) if ask.operation is WRITE else 1) for ask in asks(node, 1)]
    assert sorted(sizes) == [("other", 1), ("r", 2), ("r", 100)]


@pytest.mark.parametrize("code", ["conflict", "invalid_request", "limit_reached", "too_large"])
def test_refused_write_is_repeated_key_by_key(code):
    node, request = holding("r", "r", "r")
    node.answered(asks(node, 1)[0].number, None, 1, code=code)
    lost, *kept = sorted(asks(node, 1), key=lambda ask: ask.request.key)
    node.answered(lost.number, None, 1, code=code)
    for put in kept:
        assert put.operation is PUT
        confirm(node, put, 1, 9)
    assert valid_s(node, request, 1) == [2.2, 2.9, 2.9]


def test_write_with_an_unknown_outcome_prolongs_nothing_and_each_key_is_read():
    node, request = holding("r", "r", "r")
    node.answered(asks(node, 1)[0].number, None, 1, code="unavailable")
    assert valid_s(node, request, 1) == [2.2, 2.5, 2.8]
    assert [ask.operation for ask in asks(node, 1.2)] == [GET] * 3


def test_holder_that_leaves_during_the_write_frees_its_key_afterwards():
    node, request = holding("r", "r")
    (write,) = asks(node, 1)
    node.leave(ElectionEndRequest("g1", "x", request.duties[0].token), CALLER)
    confirm(node, write, 1, 9)
    assert [(ask.operation, ask.request.key, ask.request.expected) for ask in asks(node, 1)] == [(DELETE, "elect/g1", 9)]


@pytest.mark.parametrize("wrong", [{"token": "old"}, {"candidate": "y"}, {"group": "other"}])
def test_heartbeat_waits_only_if_it_has_all_its_duties(wrong):
    node, request = holding("r", "r", "r")
    assert node.hold(request, CALLER, 1) == 1.0
    request = replace(request, duties=(replace(request.duties[0], **wrong), *request.duties[1:]))
    assert (node.hold(request, CALLER, 1), valid_s(node, request, 1)) == (0.0, [0.0, 2.5, 2.8])


@pytest.mark.parametrize(("joined_by", "held_by"), [("s1", "s2"), ("s1", ""), ("", ""), ("", "s1")])
def test_only_the_connection_that_has_joined_can_hold_a_duty(joined_by, held_by):
    node, request = holding("r", caller=replace(CALLER, session=joined_by))
    other = replace(CALLER, session=held_by)
    assert (node.hold(request, other, 1), node.describe_held(request, other, 1).valid_s) == (0.0, (0.0,))
    assert node.describe("g1", "x", None, 1).heartbeats == 0


def test_first_writes_are_not_shared():
    node, _ = holding()
    for group in ("g1", "g2"):
        node.join(ElectionJoinRequest(group, "x", backed_by="r"), CALLER, 1)
    assert [ask.operation for ask in asks(node, 1)] == [PUT, PUT]


def test_oldest_of_too_many_unanswered_writes_is_forgotten(monkeypatch):
    monkeypatch.setattr("majula.election.renewals.MAX_GROUPS", 1)
    node, _ = holding("r", "r", "s", "s")
    oldest, newest = asks(node, 1)
    for write in (oldest, newest):
        node.answered(write.number, None, 1, code="conflict")
    assert [ask.request.group for ask in asks(node, 1)] == 2 * [newest.request.group]


async def test_actor_lets_a_heartbeat_wait_only_if_it_has_answered_for_each_duty(monkeypatch):
    node, both = holding("r", "r")
    first = replace(both, duties=both.duties[:1])
    actor, wait = Mock(_wait_for_core=AsyncMock(return_value=node), _unchanged_duties={}), AsyncMock()
    monkeypatch.setattr("majula.system.clock.now", lambda: 1.0)
    monkeypatch.setattr("majula.actors.election_group.until_set", wait)
    for request, waits in ((first, 0), (both, 0), (both, 1)):
        await ElectionGroupActor.hold(actor, request, CALLER)
        assert wait.await_count == waits


@pytest.mark.parametrize("is_stale", [False, True])
async def test_holder_that_leaves_is_spared_the_news_only_if_it_names_its_present_duty(is_stale):
    node, request = holding("r", "r")
    node.is_releasing = Mock(return_value=False)
    has_changed = asyncio.Event()
    watched = {("g1", "x"): has_changed, ("g2", "x"): has_changed}
    actor = Mock(_wait_for_core=AsyncMock(return_value=node), _unchanged_duties=watched, _candidate_changed={}, _audited_locks={})
    actor._stop_holding = partial(ElectionGroupActor._stop_holding, actor)
    token = "former" if is_stale else request.duties[0].token
    await ElectionGroupActor.leave(actor, ElectionEndRequest("g1", "x", token), CALLER)
    for effect in node.take_effects(0.99):
        if isinstance(effect, Wake):
            ElectionGroupActor._carry_out(actor, effect, 0.99)
    assert has_changed.is_set() == is_stale


def release(node, duty):
    node.leave(ElectionEndRequest(duty.group, duty.candidate, duty.token), CALLER)
    return node.take_effects(0.99)


def after_many_releases():
    """A node that has released all its locks but the last, which is returned too; and the effects of that."""
    node, request = holding(*"r" * 100)
    *released, last = request.duties
    return node, last, [effect for duty in released for effect in release(node, duty)]


def wait_at_another_node(node, group):
    node.mesh_changed([(mesh_key("m", f"{group}\ny"), encode(Row("standby", 10**6, 0, 3_000, "r")))], 0.99)
    return node.take_effects(0.99)


def test_few_releases_are_announced_at_once():
    node, request = holding("r", "r", "r")
    assert all(Announce() in release(node, duty) for duty in request.duties)


def test_many_releases_are_announced_together_but_each_key_is_deleted_at_once():
    node, _, effects = after_many_releases()
    assert [effect.operation for effect in effects if isinstance(effect, Ask)] == [DELETE] * 99
    assert effects.count(Announce()) <= 1
    assert Announce() in node.take_effects(1.2)


def test_release_is_announced_as_soon_as_another_node_wants_the_lock():
    node, _, _ = after_many_releases()
    assert Announce() in wait_at_another_node(node, "g98")


def test_release_for_which_another_node_waits_is_announced_at_once():
    node, last, _ = after_many_releases()
    wait_at_another_node(node, last.group)
    assert Announce() in release(node, last)


def test_node_that_stops_announces_its_releases_at_once():
    node, _, _ = after_many_releases()
    node.stop()
    assert Announce() in node.take_effects(0.99)


def test_release_is_found_without_looking_at_the_others(monkeypatch):
    node, last, _ = after_many_releases()
    name = PropertyMock()
    monkeypatch.setattr(Group, "name", name, raising=False)
    assert (node.is_releasing("g98", "x"), node.is_releasing(last.group, "x"), name.call_count) == (True, False, 0)


def test_plain_candidate_is_announced_at_once_beside_many_releases():
    node, _, _ = after_many_releases()
    node.join(ElectionJoinRequest("plain", "x"), CALLER, 0.99)
    kinds = [type(effect) for effect in node.take_effects(0.99)]
    assert Announce in kinds[: kinds.index(Confirm)]


def test_name_with_two_releases_is_releasing_until_both_have_ended():
    node, request = holding("r")
    (delete,) = [effect for effect in release(node, *request.duties) if isinstance(effect, Ask)]
    node.join(ElectionJoinRequest("g1", "x", backed_by="r"), CALLER, 0.99)
    (write,) = asks(node, 0.99)
    node.leave(ElectionEndRequest("g1", "x", not_begun=True), CALLER)
    for ask in (delete, write):
        assert node.is_releasing("g1", "x")
        node.answered(ask.number, None, 0.99, code="conflict")
    assert not node.is_releasing("g1", "x")
