"""Which group of a name a gateway uses, and who leads it. Node names are single letters."""

import pytest
from msgspec.structs import replace

from majula.raft.groups import Member, member_entry
from majula.raft.view import Groups, GroupView


def announce(view, nodes, identity, *predecessors, leader="", peers="", term=1, problem=""):
    """Returns the leader that the gateway uses then."""
    voters = tuple(peers or nodes)
    for node in nodes:
        state = (term, node == leader, node not in voters, voters, problem)
        view.announced[node] = Member("g", *state, identity=identity, predecessors=predecessors)
    view.update()
    return view.leader[1]


def lose(view, nodes):
    for node in nodes:
        del view.announced[node]
    view.update()
    return view.leader[1]


@pytest.fixture
def view():
    return GroupView("n")


@pytest.mark.parametrize(("known", "other"), [(1, (2,)), (1, (2, 3)), (1, (0,)), (0, (2,)), (0, (0,))])
def test_unrelated_group_is_named_and_never_used(view, known, other):
    announce(view, "abc", known, leader="a")
    assert announce(view, "x", *other, leader="x", term=9) == "a"
    assert (lose(view, "abc"), view.voters) == ("", tuple("abc"))
    assert "uses that of a, b, c" in view.problem() and "not that of x" in view.problem()


def test_group_that_was_founded_anew_on_the_same_nodes_needs_a_restart(view):
    announce(view, "abc", 1, leader="a")
    assert announce(view, "abc", 2, leader="a") == ""
    assert "restart node n" in view.problem()


@pytest.mark.parametrize("known", [(1,), (2, 1), (0,)], ids=["original", "first restore", "version 1"])
def test_restored_group_is_used_once_the_former_cannot_lead_and_for_good(view, known):
    announce(view, "abc", *known, leader="a", term=9)
    assert announce(view, "x", 3, 1, leader="x") == "a"
    assert lose(view, "a") == ""  # b and c elect one
    assert lose(view, "b") == "x"
    lose(view, "x")
    assert announce(view, "abc", *known, leader="a", term=10) == ""


def test_group_of_version_1_gets_its_identity_node_by_node(view):
    announce(view, "abc", 0, leader="a")
    assert announce(view, "b", 1, peers="cba") == "a"
    assert announce(view, "c", 0, peers="abc", leader="c", term=2) == "c"
    assert (view.problem(), view.switches) == ("", 0)
    assert announce(view, "abc", 2, leader="a", term=3) == ""


def test_gateway_that_finds_two_groups_uses_neither_until_one_is_gone(view):
    view.announced["x"] = Member("g", 1, True, peers=("x",), identity=2)
    assert announce(view, "abc", 1, leader="a") == ""
    assert "several groups" in view.problem()
    assert lose(view, "x") == "a"


@pytest.mark.parametrize(("is_used", "leader"), [(False, "n"), (True, "x")])
def test_own_member_decides_unless_another_group_was_used(view, is_used, leader):
    announce(view, "x", 2, leader="x")
    view.is_used = is_used
    assert announce(view, "n", 1, leader="n") == leader


def test_removed_members_count_neither_with_a_leader_nor_without(view):
    announce(view, "abc", 1, leader="a")
    assert announce(view, "def", 1, leader="d", term=2) == "d"
    announce(view, "abc", 1)
    assert (lose(view, "d"), view.voters) == ("", tuple("def"))


@pytest.mark.parametrize("news", [{"nodes": "a", "peers": "abnd"}, {"nodes": "n", "peers": "abn", "problem": "no majority"}])
def test_own_member_that_lags_does_not_hide_a_new_voter_that_leads(view, news):
    announce(view, "abn", 1)
    assert announce(view, "d", 1, peers="abnd", leader="d", term=2) == ""
    assert announce(view, identity=1, **news) == "d"


def table(nodes, identity, leader):
    members = (
        Member("g", 1, node == leader, False, tuple(nodes), node="" if node == "n" else node, identity=identity) for node in nodes
    )
    return {member.node: member_entry(member)[1] for member in members}


def test_denial_frees_the_name_from_the_group_that_came_first():
    groups = Groups("n")
    groups.apply(table("x", 2, leader="x"), ())
    groups.apply(table("abc", 1, leader="a"), ())
    assert groups.leader("g")[1] == "x"
    assert groups.admit(lambda node, _: node != "x") == ["g"]
    assert (groups.leader("g")[1], groups.describe("g").problems) == ("a", {})
    groups.apply(table("x", 2, leader="x"), ())
    groups.apply({}, ["x\ng"])
    assert groups.admit(lambda *_: True) == []


def test_voters_use_each_other_whatever_is_denied():
    groups = Groups("n")
    groups.admit(lambda *_: False)
    groups.apply({"x": table("nx", 1, leader="x")["x"]}, ())
    assert not groups.names()
    groups.apply({"": table("nx", 1, leader="x")[""]}, ())
    assert groups.leader("g")[1] == "x"


def stop(view, node):
    view.announced[node] = replace(view.announced[node], is_leader=False, is_split=True, problem="split")
    view.update()
    return view.leader[1]


@pytest.mark.parametrize(("is_used", "leader"), [(False, "a"), (True, "")])
def test_group_that_has_stopped_for_another_is_forgotten_but_not_under_its_users(view, is_used, leader):
    announce(view, "c", 2, leader="c")
    view.is_used = is_used
    announce(view, "ab", 1, peers="abc", leader="a")
    assert stop(view, "c") == leader
    assert lose(view, "c") == "a"


def test_gateway_beside_a_stopped_member_does_not_use_the_rest_of_its_group(view):
    assert announce(view, "nde", 2, leader="d") == "d"
    assert stop(view, "n") == ""


def test_lagging_member_does_not_bring_former_voters_back(view):
    announce(view, "c", 1, peers="abc", term=1)
    announce(view, "a", 1, peers="abd", leader="a", term=2)
    lose(view, "a")
    assert view.voters == tuple("abd")


@pytest.mark.parametrize(
    ("of_a", "of_b", "named"),
    [(("hub",), ("hub",), "depends on hub: "), (("relay",), ("hub",), "depends on each of hub, relay: ")],
)
def test_description_of_a_group_names_each_bottleneck_of_its_members_once(of_a, of_b, named):
    groups = Groups("n")
    members = {"a\ng": Member("g", node="a", bottlenecks=of_a), "b\ng": Member("g", node="b", bottlenecks=of_b)}
    groups.apply({key: member_entry(member)[1] for key, member in members.items()}, ())
    assert named in groups.describe("g").warning
