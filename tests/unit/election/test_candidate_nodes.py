"""What the elections of the node `m` tell its router about the nodes that must stay connected."""

from math import inf

import msgspec

from majula.auth.remote_policy import RemoteRule
from majula.election.candidate_nodes import SETTLED_S
from majula.election.core import Elections, ElectionSettings
from majula.election.operations import ElectionEndRequest, ElectionJoinRequest
from majula.election.rows import Row, encode
from majula.raft.groups import GroupMerge, Member, member_entry
from majula.routing.partners import CandidateNodes
from majula.tables.mesh import mesh_key
from tests.simulation.election import CALLER


def elections(*rules):
    settings = ElectionSettings(has_channels=True, remote_policy=rules)
    return Elections("m", settings, wall_clock=lambda: 0.0, rows={}, started_at=-inf, now=0.0)


def join(core, group, backed_by=""):
    core.join(ElectionJoinRequest(group, "x", backed_by=backed_by), CALLER, 0.0)


def announce(core, node, group, backed_by="", *, is_here=True):
    row = encode(Row("standby", 1, 0, 3_000, backed_by)) if is_here else None
    core.mesh_changed([(mesh_key(node, f"{group}\nx"), row)], 0.0)


def set_members(core, *members):
    """Pass these members of other nodes through the RPC broker's merge."""
    merge = GroupMerge()
    merge.apply_mesh({mesh_key(node, member.group): member_entry(member)[1] for node, member in members}, ())
    core.candidate_nodes.voters_changed({group: merge.voters_entry(group) for group in merge.take_changed()}, ())


def settled(core, now=0.0):
    """The entries that change from now until all candidates have settled."""
    changes = core.candidate_nodes.take_changes(now) | core.candidate_nodes.take_changes(now + SETTLED_S)
    return [value and msgspec.msgpack.decode(value, type=CandidateNodes) for value in changes.values()]


def test_entry_has_the_nodes_of_a_group_while_this_node_is_among_them():
    core = elections()
    announce(core, "a", "reports")
    announce(core, "b", "other")
    assert settled(core) == []
    join(core, "reports")
    assert settled(core, 10) == [CandidateNodes(("a", "m"))]
    announce(core, "a", "reports", is_here=False)
    assert settled(core, 20) == [CandidateNodes(("m",))]
    core.leave(ElectionEndRequest("reports", "x"), CALLER)
    assert settled(core, 30) == [None]


def test_change_of_the_holder_changes_no_entry():
    core = elections()
    join(core, "reports")
    announce(core, "a", "reports")
    settled(core)
    core.mesh_changed([(mesh_key("a", "reports\nx"), encode(Row("on_duty", 1, 2, 3_000)))], 10.0)
    assert settled(core, 10) == []


def test_thousand_locks_make_one_entry_with_the_voters_of_their_raft_group_only():
    core = elections()
    set_members(core, ("v", Member("state")), ("learner", Member("state", is_learner=True)), ("w", Member("other")))
    for at in range(1_000):
        join(core, f"lock{at}", "state")
    announce(core, "a", "another", "state")
    assert settled(core) == [CandidateNodes(("a", "m"), voters=("v",))]
    core.leave(ElectionEndRequest("lock0", "x"), CALLER)
    assert settled(core, 10) == []
    set_members(core, ("v", Member("state")), ("learner", Member("state")))
    assert settled(core, 20) == [CandidateNodes(("a", "m"), voters=("learner", "v"))]


def test_short_locks_make_no_entry_and_leave_no_timer():
    core = elections()
    for second in range(10):
        join(core, "lock", "state")
        assert core.candidate_nodes.take_changes(second) == {}
        core.leave(ElectionEndRequest("lock", "x"), CALLER)
        assert core.candidate_nodes.take_changes(second + 0.5) == {}
    assert core.candidate_nodes.next_deadline() == inf


def test_candidates_and_voters_that_the_policy_keeps_out_are_in_no_entry():
    core = elections(RemoteRule(("a",), (), ("elect:*", "raft:*")), RemoteRule(("*",), ("elect:*",), ()))
    set_members(core, ("a", Member("state")), ("b", Member("state")))
    join(core, "reports", "state")
    for node in "ab":
        announce(core, node, "reports", "state")
    assert settled(core) == [CandidateNodes(("b", "m"), voters=("b",))]


def test_node_that_returns_to_a_group_is_in_its_entry_again():
    core = elections()
    join(core, "reports")
    announce(core, "a", "reports")
    settled(core)
    announce(core, "a", "reports", is_here=False)
    settled(core, 10)
    announce(core, "a", "reports")
    assert settled(core, 20) == [CandidateNodes(("a", "m"))]


def test_node_that_joins_and_leaves_within_one_step_is_in_no_entry():
    core = elections()
    join(core, "reports")
    announce(core, "a", "reports")
    announce(core, "a", "reports", is_here=False)
    assert settled(core) == [CandidateNodes(("m",))]


def test_entry_is_removed_only_once():
    core = elections()
    join(core, "reports")
    settled(core)
    core.leave(ElectionEndRequest("reports", "x"), CALLER)
    assert settled(core, 10) == [None]
    announce(core, "a", "reports")
    assert settled(core, 20) == []


def test_entry_loses_the_voters_of_a_raft_group_that_is_gone():
    core = elections()
    set_members(core, ("v", Member("state")))
    join(core, "lock", "state")
    settled(core)
    core.candidate_nodes.voters_changed({}, ["state"])
    assert settled(core, 10) == [CandidateNodes(("m",))]


def test_new_policy_takes_a_voter_out_of_the_entry():
    core = elections()
    set_members(core, ("a", Member("state")), ("b", Member("state")))
    join(core, "lock", "state")
    settled(core)
    rules = (RemoteRule(("a",), (), ("raft:*",)), RemoteRule(("*",), ("raft:*",), ()))
    core.apply_settings(ElectionSettings(has_channels=True, remote_policy=rules), {}, 10.0)
    assert settled(core, 10) == [CandidateNodes(("m",), voters=("b",))]
