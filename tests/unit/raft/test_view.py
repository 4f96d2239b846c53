"""Which group of a name a gateway uses, and who leads it. Node names are single letters."""

import pytest
from msgspec.structs import replace

from majula.raft.groups import Member, member_entry
from majula.raft.view import Groups, GroupView


def entries(nodes, identity, *predecessors, leader="", peers="", term=1, problem=""):
    voters = tuple(peers or nodes)
    common = Member("g", term, peers=voters, problem=problem, identity=identity, predecessors=predecessors)
    return {node: replace(common, is_leader=node == leader, is_learner=node not in voters) for node in nodes}


def announce(view, *group, **more):
    """Takes the arguments of `entries`. Returns the leader that the gateway uses then."""
    view.announced |= entries(*group, **more)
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


# --- the first choice


def at_once(view, *groups):
    """The gateway gets the members of all these groups in one update. Returns the leader that it uses then."""
    for group in groups:
        view.announced |= group
    view.update()
    return view.leader[1]


def test_own_member_decides_between_two_groups_that_list_its_node(view):
    assert at_once(view, entries("ab", 2, peers="abn", leader="a"), entries("n", 1, peers="abn")) == ""
    assert list(view.members) == ["n"]


def test_own_member_without_a_copy_decides_by_its_peers(view):
    assert at_once(view, entries("x", 2, leader="x"), entries("ab", 1, leader="a"), entries("n", 0, peers="abn")) == "a"


def test_new_gateway_takes_the_related_group_that_has_a_leader(view):
    assert at_once(view, entries("ab", 1), entries("x", 3, 1, leader="x")) == "x"


@pytest.mark.parametrize(("of_a", "of_b"), [(0, 1), (1, 0)])
def test_new_gateway_takes_members_of_both_versions_with_common_peers_for_one_group(view, of_a, of_b):
    groups = entries("a", of_a, peers="ab", leader="a", term=2), entries("b", of_b, peers="ab", leader="b")
    assert at_once(view, *groups) == "a"


def test_no_member_of_a_founded_group_is_used_while_the_choice_is_open(view):
    at_once(view, entries("ab", 1), entries("x", 0, leader="x"), entries("e", 0))
    assert list(view.members) == ["e"]


def test_voters_of_a_group_that_was_never_founded_are_remembered(view):
    announce(view, "ab", 0)
    lose(view, "ab")
    assert view.voters == tuple("ab")


def test_gateway_of_a_voter_stays_with_its_group_also_before_it_has_used_it(view):
    announce(view, "abn", 1, leader="a")
    assert announce(view, "abn", 2, leader="a") == ""


# --- members of version 1


@pytest.mark.parametrize(
    ("identity", "leader", "belongs"), [(2, "", False), (0, "x", False), (0, "", True)], ids=["founded", "leader", "neither"]
)
def test_group_of_version_1_has_no_founded_member_with_other_voters(view, identity, leader, belongs):
    announce(view, "abc", 0, leader="a")
    announce(view, "x", identity, peers="cx", leader=leader)
    assert ("x" in view.members) == belongs


@pytest.mark.parametrize(("node", "peers"), [("x", "abc"), ("c", "c")], ids=["learner", "voter of another group"])
def test_group_of_version_1_takes_its_identity_only_from_a_voter_of_its_own(view, node, peers):
    announce(view, "abc", 0, leader="a")
    announce(view, node, 2, peers=peers)
    assert announce(view, "b", 1, peers="abc", leader="b", term=2) == "b"


def test_group_of_version_1_that_is_restored_on_the_same_nodes_counts_as_one_switch(view):
    announce(view, "abc", 0, leader="a")
    for term in (1, 2):
        assert announce(view, "abc", 2, 1, leader="b", term=term) == "b"
    assert view.switches == 1


def test_stopped_member_that_was_never_founded_does_not_stop_a_group_of_version_1(view):
    announce(view, "abc", 0, leader="a")
    view.announced["x"] = Member("g", peers=("x",), is_split=True, unverified=5)
    lose(view, "abc")
    assert view.voters == tuple("abc")


# --- going over to another group


def test_gateway_stays_with_a_leader_whose_followers_it_cannot_see(view):
    announce(view, "a", 1, peers="abc", leader="a")
    assert announce(view, "x", 3, 1, leader="x") == "a"


def test_gateway_goes_over_only_when_the_restored_group_leads_and_only_once(view):
    announce(view, "n", 1, peers="abn")
    announce(view, "x", 3, 1)
    assert view.switches == 0
    for term in (1, 2):
        assert announce(view, "x", 3, 1, leader="x", term=term) == "x"
    assert view.switches == 1


@pytest.mark.parametrize(
    ("node", "more", "leader"),
    [("b", {}, ""), ("l", {}, "x"), ("b", {"term": 0}, "x"), ("b", {"problem": "disk"}, "x")],
    ids=["voter", "learner", "empty voter", "voter with a problem"],
)
def test_only_working_voters_can_still_elect_a_leader(view, node, more, leader):
    announce(view, "a", 1, peers="abc")
    announce(view, node, 1, peers="abc", **more)
    assert announce(view, "x", 3, 1, leader="x") == leader


@pytest.mark.parametrize(
    ("node", "identity", "leader"), [("b", 1, ""), ("l", 1, "x"), ("b", 0, "x")], ids=["voter", "learner", "empty voter"]
)
def test_only_a_voter_with_a_copy_keeps_the_gateway_from_a_restored_machine(view, node, identity, leader):
    announce(view, "a", 1, peers="abc", leader="a")
    lose(view, "a")
    view.announced["x"] = Member("g", 1, True, peers=("x",), identity=3, predecessors=(1,), unverified=1)
    view.announced[node] = Member("g", 1, False, node == "l", tuple("abc"), identity=identity)
    view.update()
    assert view.leader[1] == leader


def test_terms_of_a_destroyed_group_do_not_count_in_the_next_one(view):
    announce(view, "ab", 1, leader="a", term=9)
    view.tombstones = {"a": (1,), "b": (1,)}
    assert (announce(view, "ab", 2), view.switches) == ("", 1)
    announce(view, "b", 2, peers="abc", term=2)
    assert view.voters == tuple("abc")


def test_group_that_has_stopped_another_is_remembered_while_it_is_away(view):
    announce(view, "c", 2, leader="c")
    announce(view, "ab", 1, peers="abc", leader="a")
    assert stop(view, "c") == "a"
    assert (lose(view, "ab"), view.voters) == ("", tuple("abc"))


@pytest.mark.parametrize(
    ("marks", "text"),
    [({"unverified": 1}, "two groups"), ({"is_split": True}, "two groups"), ({"unverified": 1, "is_split": True}, "its own")],
)
def test_only_a_restored_member_that_has_stopped_explains_the_second_group_itself(view, marks, text):
    announce(view, "abc", 1, leader="a")
    view.announced["x"] = Member("g", peers=("x",), problem="its own words", identity=2, **marks)
    view.update()
    assert view.problem().startswith(text)


# --- the leader and the voters


def test_leader_that_a_member_has_named_counts_until_the_table_has_a_later_one(view):
    announce(view, "abc", 1, leader="a")
    view.learn((2, "b"))
    assert announce(view, "c", 1, peers="abc") == "b"
    assert announce(view, "c", 1, peers="abc", leader="c", term=3) == "c"


@pytest.mark.parametrize("named", [(1, "b"), (3, "z"), (3, "l")], ids=["earlier term", "not in sight", "no voter"])
def test_named_leader_is_ignored_unless_it_is_credible(view, named):
    announce(view, "abnl", 1, peers="abn", leader="a", term=2)
    view.learn(named)
    assert view.leader == (2, "a")


def test_leader_that_removes_itself_leads_until_it_steps_down(view):
    announce(view, "abn", 1, leader="a")
    assert announce(view, "abn", 1, peers="bn", leader="a") == "a"


@pytest.mark.parametrize(("identity", "leader"), [(1, "d"), (0, "")])
def test_gateway_of_a_learner_believes_an_unlisted_leader_only_if_that_names_the_group(view, identity, leader):
    announce(view, "n", 1, peers="ab")
    assert announce(view, "d", identity, peers="ab", leader="d", term=2) == leader


def test_voters_are_those_of_the_leader_or_else_of_the_member_with_the_latest_term(view):
    announce(view, "abc", 1, leader="a")
    announce(view, "b", 1, peers="abd", term=2)
    assert view.voters == tuple("abc")
    lose(view, "a")
    assert view.voters == tuple("abd")


# --- all groups of a gateway


def announce_to(groups, node, group="g", **fields):
    member = Member(group, node="" if node == "n" else node, **fields)
    groups.apply({f"{node}\n{group}": member_entry(member)[1]}, ())


@pytest.mark.parametrize(
    ("nodes", "with_problem", "nearest"),
    [("abn", "", "n"), ("abn", "n", "b"), ("abn", "bn", "a"), ("abn", "abn", "n"), ("ac", "ac", "a"), ("", "", "")],
)
def test_local_read_goes_to_the_own_member_or_the_leader_and_prefers_one_that_works(nodes, with_problem, nearest):
    groups = Groups("n")
    for node in nodes:
        problem = "disk" if node in with_problem else ""
        announce_to(groups, node, term=1, is_leader=node == "b", peers=tuple("abcn"), identity=1, problem=problem)
    assert groups.nearest("g")[1] == nearest


def test_local_read_beside_a_stopped_member_goes_to_no_other():
    groups = Groups("n")
    announce_to(groups, "n", peers=("a", "n"), identity=1, is_split=True, problem="split")
    announce_to(groups, "a", peers=("a", "n"), identity=1)
    assert groups.nearest("g")[1] == "n"


def test_group_is_known_while_it_is_announced_refused_or_away():
    groups = Groups("n")
    groups.admit(lambda _, group: group != "refused")
    announce_to(groups, "a", "announced")
    announce_to(groups, "a", "refused")
    announce_to(groups, "a", "away", peers=("a",), identity=1)
    groups.apply({}, ["a\naway"])
    assert [groups.is_known(name) for name in ("announced", "refused", "away", "other")] == [True, True, True, False]


def test_gateway_remembers_only_the_last_1024_groups_that_are_away():
    groups = Groups("n")
    groups.admit(lambda _, group: group != "refused")
    names = ["announced", "refused", *map(str, range(1_025))]
    groups.apply({f"a\n{name}": member_entry(Member(name, peers=("a",), node="a", identity=1))[1] for name in names}, ())
    groups.apply({}, [f"a\n{name}" for name in names[2:]])
    assert [name for name in names if not groups.is_known(name)] == ["0"]


def test_refused_member_stays_unused_and_its_latest_entry_counts_once_it_is_admitted():
    groups = Groups("n")
    groups.admit(lambda *_: False)
    for term in (1, 2):
        announce_to(groups, "x", term=term, is_leader=True, peers=("x",), identity=1)
    assert (groups.names(), groups.view("g").switches) == ([], 0)
    groups.admit(lambda *_: True)
    assert groups.leader("g") == (2, "x")


def test_own_learner_is_never_refused():
    groups = Groups("n")
    groups.admit(lambda *_: False)
    announce_to(groups, "n", is_learner=True, peers=("a",), identity=1)
    assert list(groups.members("g")) == ["n"]


def test_denial_of_some_voters_does_not_free_the_name():
    groups = Groups("n")
    groups.apply(table("abc", 1, leader="a"), ())
    groups.apply(table("x", 2, leader="x"), ())
    groups.admit(lambda node, _: node != "c")
    assert groups.leader("g")[1] == "a"
