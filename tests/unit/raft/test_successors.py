"""A group of `majula restore` and the group that has lived on. The archive is of the identity 1, and was restored at a."""

import asyncio
from itertools import count
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from majula.actors.raft.successors import SuccessorSearch
from majula.raft.groups import Member
from majula.raft.member_operations import BEING_READ
from majula.raft.restore import read_member, restore
from majula.raft.store import Store
from majula.raft.successors import LISTEN_S, Survey
from majula.raft.view import GroupView
from majula.routing.operations import NodeLine, NodesAnswer
from majula.telemetry.operations import STATUS, RoleLine, StatusAnswer
from majula.wire.backup import read_backup
from tests import stored
from tests.unit.raft.sight import Sight

RESTORED = Member("g", 1, True, peers=("a",), identity=2, predecessors=(1, 9), unverified=1, restored_at=20)
WAITING = Member("g", peers=("a",), problem="it waits", unverified=1)
STOPPED = {"is_leader": False, "is_split": True, "problem": "it has stopped"}
LEARNER = Member("g", is_learner=True, peers=("a",), identity=1)


# --- the wait


@pytest.fixture
def survey():
    found = Survey("a", "g", now=0.0)
    found.known = {"a", "b"}
    return found


def test_group_waits_for_the_nodes_of_the_archive_and_for_those_that_they_know(survey):
    assert "see b without" in survey.problem({}).text
    survey.seen("b", knows="abc", has_member=False, announced=None)
    assert "see c without" in survey.problem({}).text and not survey.is_complete({}, 1e9)
    survey.seen("c", knows="", has_member=False, announced=None)
    assert survey.is_complete({}, 0.0)


@pytest.mark.parametrize(
    ("announced", "awaited"),
    [
        (None, ["b"]),
        (replace(LEARNER, is_learner=False), ["b"]),
        (replace(LEARNER, problem=BEING_READ), ["b"]),
        (replace(LEARNER, peers=("a", "d")), ["d"]),
        (LEARNER, []),
    ],
)
def test_node_with_a_member_counts_only_as_a_learner_whose_voters_are_seen_too(survey, announced, awaited):
    survey.seen("b", knows="", has_member=True, announced=announced)
    assert survey.awaited({}) == awaited


def test_voter_that_appears_at_a_seen_node_or_at_an_unknown_one_is_awaited(survey):
    survey.seen("b", knows="", has_member=False, announced=None)
    assert survey.awaited({"b": WAITING, "x": WAITING, "y": LEARNER}) == ["b", "x"]
    assert "voters of this name at x." in survey.problem({"x": WAITING, "y": LEARNER}).text


def test_node_that_knows_nobody_listens_first(survey):
    survey.known = None
    assert not survey.is_complete({}, 1e9)
    survey.known = {"a"}
    assert (survey.is_complete({}, LISTEN_S - 0.1), survey.is_complete({}, LISTEN_S)) == (False, True)


def test_node_whose_router_has_not_answered_says_that_it_looks_for_other_nodes():
    assert Survey("a", "g", now=0.0).problem({}).text.endswith("it looks for other nodes")


def test_finding_of_a_large_mesh_stays_short(survey):
    survey.known = {f"node-{number}" for number in range(1_000)}
    assert "and 984 more" in survey.problem({}).text


# --- the stop


def restored(own=RESTORED):
    sight = Sight("".join(own.peers), node="a", identity=own.identity)
    sight.own = own
    return sight


@pytest.mark.parametrize(
    "own", [RESTORED, WAITING, replace(RESTORED, peers=("a", "x", "y"))], ids=["serving", "waiting", "grown"]
)
@pytest.mark.parametrize("voters", ["abc", "bc"], ids=["listed", "removed"])
def test_group_stays_stopped_for_a_successor_until_that_is_gone_and_the_owner_confirms(own, voters):
    sight = restored(own)
    assert sight.sees("bc", voters, leader="b")
    assert ("only in db" in sight.splits.problem("db").text) == bool(own.identity)
    sight.splits.confirm()
    assert sight.sees("bc", voters)
    assert sight.loses("bc")
    sight.splits.confirm()
    assert not sight.is_stopped()


@pytest.mark.parametrize(
    ("other", "stops"),
    [
        ({"identity": 3, "predecessors": (1, 9)}, True),
        ({"identity": 3, "predecessors": (2, 1, 9)}, True),
        ({"identity": 3, "predecessors": (2, 1, 9), "unverified": 1, "restored_at": 30}, False),
        ({"identity": 3, "predecessors": (1, 9), "unverified": 1, "restored_at": 10}, True),
        ({"identity": 9}, False),
        ({"identity": 7}, False),
    ],
    ids=[
        "raft restore of the original",
        "raft restore of this one",
        "majula restore of this one",
        "earlier restore of the archive",
        "given up before",
        "unrelated",
    ],
)
def test_only_a_group_that_continues_the_archive_stops_one_that_serves_but_any_keeps_it_from_beginning(other, stops):
    assert restored().sees("b", "b", leader="b", **other) == stops
    assert restored(WAITING).sees("b", "b", leader="b", **other)


def test_second_restore_stops_for_the_first_and_for_the_original():
    again = replace(RESTORED, identity=3, predecessors=(2, 1, 9), restored_at=30)
    assert restored(again).sees("b", "b", leader="b", identity=2, predecessors=(1, 9), unverified=1, restored_at=20)
    assert restored(again).sees("b", "b", leader="b", identity=1)


def test_successor_without_a_leader_stops_only_a_group_of_one_and_is_not_called_alive():
    sight = restored()
    assert sight.sees("b", "ab") and "has no leader" in sight.splits.problem("db").text
    assert not restored(replace(RESTORED, peers=("a", "x", "y"))).sees("b", "ab")


def test_successor_goes_on_and_misses_the_vote_of_the_restored_node():
    sight = Sight("abc", identity=1)
    assert not sight.sees("a", "a", identity=0, unverified=1)
    assert sight.splits.apart == {"a"}
    assert not sight.sees("axyz", "acxyz", leader="a", identity=2, predecessors=(1,), unverified=1)


def test_confirmation_ends_no_other_stop():
    sight = Sight("c")
    sight.sees("ab", "abc", leader="a")
    sight.loses("ab")
    sight.splits.confirm()
    assert sight.is_stopped()


# --- gateways


def living(nodes, voters, leader=""):
    return {node: Member("g", 5, node == leader, peers=tuple(voters), identity=1, predecessors=(9,)) for node in nodes}


def leader_with(view, **members):
    view.announced = members
    view.update()
    view.is_used = True
    return view.leader[1]


@pytest.mark.parametrize("node", "abn")
@pytest.mark.parametrize("voters", ["abc", "bc"], ids=["listed", "removed"])
@pytest.mark.parametrize("first", [RESTORED, WAITING], ids=["serving", "waiting"])
def test_gateway_leaves_the_restored_group_for_its_successor(node, voters, first):
    view = GroupView(node)
    leader_with(view, a=first)
    assert leader_with(view, a=replace(first, **STOPPED), **living("bc", voters, "b")) == "b"
    assert view.problem() == STOPPED["problem"]


def test_gateway_stays_while_a_voter_is_in_sight_and_returns_to_the_group_that_it_left():
    view = GroupView("n")
    leader_with(view, **living("bc", "abc", "b"))
    assert leader_with(view, a=RESTORED, **living("c", "abc")) == ""
    assert leader_with(view, a=RESTORED) == "a"
    assert leader_with(view, a=replace(RESTORED, **STOPPED), **living("bc", "abc", "b")) == "b"
    assert leader_with(view, a=RESTORED) == "a"  # the owner has confirmed it again


def test_new_gateway_takes_the_successor_even_without_a_leader():
    assert leader_with(GroupView("n"), a=RESTORED, **living("c", "bc")) == ""


# --- the file


def test_archive_of_a_restored_group_keeps_what_may_live_on_until_a_raft_restore(tmp_path):
    clock = count(1.8e9)

    def members_after(parts, name, **options):
        restore(parts, tmp_path / name, group="orders", wall_clock_s=next(clock), **options)
        store = Store(tmp_path / name)
        store.close()
        return store.summary.members

    first = members_after(
        read_backup((Path(stored.__file__).with_name("mesh1") / "orders.backup").read_bytes())[1], "first", may_live_on=True
    )
    second = members_after(read_member(tmp_path / "first")[1], "second", may_live_on=True)
    assert (first.unverified,) == first.predecessors == (second.unverified,) and second.restored_at > first.restored_at
    assert members_after(read_member(tmp_path / "first")[1], "third") == replace(first, unverified=0, restored_at=0)


# --- the questions


@pytest.mark.parametrize(
    ("state", "role", "awaited"),
    [("serving", "router", "c"), ("starting", "router", "b"), ("serving", "raft_group:g", "b, c")],
    ids=["without a member", "starting", "with a member that is not announced"],
)
async def test_node_counts_by_its_own_list_of_roles_once_that_is_whole(state, role, awaited):
    rounds = asyncio.Queue()

    async def ask(node, operation, request):
        if operation is STATUS:
            return StatusAnswer(node, "", state, 0.0, (RoleLine(role, "running", 1, 0),))
        return NodesAnswer(tuple(NodeLine(known, False, "", 0) for known in ("abc" if node else "ab")))

    actor = SimpleNamespace(node_id="a", role="raft_group:g", loop=asyncio.get_running_loop(), spawn=asyncio.create_task)
    search = SuccessorSearch(
        actor, SimpleNamespace(ask=ask), announced=dict, is_reachable="b".__eq__, on_change=lambda: rounds.put_nowait(None)
    )
    for _ in range(2):
        await rounds.get()
    assert f"see {awaited} without" in search.problem().text
    search.end()
    assert search.problem() is None
