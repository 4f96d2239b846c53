"""What one node makes of requests, of sessions that end, and of the rows of other nodes."""

from functools import partial
from math import inf

import msgspec
import pytest

from majula.auth.remote_policy import RemoteRule
from majula.election.core import Elections, ElectionSettings
from majula.election.effects import ReportEvent
from majula.election.operations import ElectionEndRequest, ElectionJoinRequest
from majula.election.rows import CLOCK, LogicalClock, Row, encode, token_of
from majula.errors import Conflict, InvalidRequest, LimitReached, NotFound
from majula.messages.operations import Caller
from majula.tables.mesh import mesh_key

ANN = Caller("", "ann", "", "gateway:1", "first")
HOLDER = encode(Row("on_duty", 1, 10**13, 3_000))
ONLY_MAIL = ElectionSettings(remote_policy=(RemoteRule(("*",), ("elect:mail",)),))


@pytest.fixture
def core():
    """The node `a`, where `ann` has joined `jobs` at the time 0, with a heartbeat at 2."""
    core = Elections("a", ElectionSettings(), wall_clock=lambda: 1.0, rows={}, started_at=-inf, now=0)
    core.mesh_changed((), 0)
    core.join(ElectionJoinRequest("jobs", "ann"), ANN, 0)
    core.heartbeat("jobs", "ann", ANN, 2)
    return core


def ann(core, now=3):
    core.take_effects(now)
    return core.describe("jobs", "ann", ANN, now)


def from_b(core, key, value):
    core.mesh_changed([(mesh_key("b", key), value)], 2)


def test_unconfirmed_candidate_is_busy_until_the_timeout(core):
    assert [ann(core, now).state for now in (2.9, 3)] == ["busy", "on_duty"]


def test_holder_relies_on_less_time_than_its_node_waits(core):
    assert 1.9 < ann(core).valid_s < 2


def test_node_itself_needs_neither_session_nor_heartbeats(core):
    core.join(ElectionJoinRequest("jobs"), ANN, 2)
    core.sessions_ended(ANN.gateway)
    core.take_effects(1_000)
    assert [(line.candidate, line.state) for line in core.lines()] == [("", "on_duty")]


@pytest.mark.parametrize(
    ("ended", "left"), [(("gateway:1", "first"), 0), (("gateway:1",), 0), (("gateway:1", "other"), 1), (("gateway:2",), 1)]
)
def test_candidate_ends_with_its_own_session(core, ended, left):
    core.sessions_ended(*ended)
    assert len([*core.lines()]) == left


def test_client_that_connects_again_replaces_its_candidate(core):
    assert ann(core).token
    core.join(ElectionJoinRequest("jobs", "ann"), msgspec.structs.replace(ANN, session="second"), 3)
    assert [line.state for line in core.lines()] == ["busy"]
    with pytest.raises(NotFound, match="another connection"):
        core.heartbeat("jobs", "ann", ANN, 3)


@pytest.mark.parametrize("name", [("mail", "ann"), ("jobs", "bob")])
def test_candidate_that_has_not_joined_is_not_found(core, name):
    with pytest.raises(NotFound):
        core.heartbeat(*name, ANN, 2)
    for end in (core.give_up, partial(core.leave, caller=ANN)):
        with pytest.raises(NotFound):
            end(ElectionEndRequest(*name))


@pytest.mark.parametrize("fields", [("jobs", "ann"), ("jobs", "bob", 500), ("jobs", "bob", 3_000, "orders"), ("far", "ann", 500)])
def test_second_join_and_other_settings_are_a_conflict_with_the_values_in_force(core, fields):
    from_b(core, "far\nbob", HOLDER)
    with pytest.raises(Conflict) as refused:
        core.join(ElectionJoinRequest(*fields), ANN, 2)
    assert refused.value.detail == {"base_overtime_ms": 3_000, "backed_by": ""}


@pytest.mark.parametrize(("valid", "invalid"), [(100, 99), (3_600_000, 3_600_001)])
def test_timeout_is_between_100_ms_and_an_hour(valid, invalid):
    msgspec.convert({"group": "jobs", "base_overtime_ms": valid}, ElectionJoinRequest)
    with pytest.raises(msgspec.ValidationError):
        msgspec.convert({"group": "jobs", "base_overtime_ms": invalid}, ElectionJoinRequest)


def test_name_of_a_group_cannot_contain_the_separator_of_keys(core):
    with pytest.raises(InvalidRequest):
        core.join(ElectionJoinRequest("jobs\nann"), ANN, 2)


@pytest.mark.parametrize(("group", "name"), [("g{}", "ann"), ("jobs", "c{}")])
def test_groups_and_candidates_are_limited_to_a_thousand(core, group, name):
    *fitting, last = [ElectionJoinRequest(group.format(number), name.format(number)) for number in range(1_000)]
    for request in fitting:
        core.join(request, ANN, 2)
    with pytest.raises(LimitReached):
        core.join(last, ANN, 2)
    core.leave(ElectionEndRequest("jobs", "ann"), ANN)
    core.join(last, ANN, 2)


def test_tokens_sort_by_their_counters():
    assert token_of(9, "z", "z") < token_of(10, "a", "a") < token_of(10, "a", "b")


@pytest.mark.parametrize("name", ["ann", "a/ann"])
def test_a58_node_cannot_announce_the_candidate_or_the_token_of_another(core, name):
    token = ann(core).token
    from_b(core, f"jobs\n{name}", encode(Row("on_duty", 1, int(token[:18]), 3_000)))
    assert [line.token for line in core.lines()] == [f"{token[:18]}-b/{name}", token]
    from_b(core, f"jobs\n{name}", None)
    assert ann(core).token == token


def test_a58_node_without_the_scope_neither_takes_duty_nor_moves_the_counter(core):
    core.apply_settings(ONLY_MAIL, {}, 2)
    from_b(core, "jobs\nbob", HOLDER)
    from_b(core, CLOCK, encode(10**13))
    assert ann(core).token == token_of(1_001, "a", "ann")


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("jobs\nbob", b"\xc1"),
        ("jobs", HOLDER),
        ("jobs\na\nann", HOLDER),
        ("jobs\nbob", encode(Row("standby", 1, 5, 3_000))),
        ("jobs\nbob", encode(Row("on_duty", 1, 10**18 - 1, 3_000))),
        (CLOCK, encode(10**18 - 1)),
        (CLOCK, encode("soon")),
    ],
)
def test_a58_malformed_row_is_refused_and_counted(core, key, value):
    from_b(core, key, value)
    assert (ann(core).token, core.statistics()["rows_refused_total"]) == (token_of(1_001, "a", "ann"), 1)


def test_clock_that_was_pushed_to_its_limit_is_still_believed():
    pushed, other = LogicalClock(lambda: 1.0, 0), LogicalClock(lambda: 0.0, 0)
    assert pushed.witness(10**14 + 1_000)
    assert other.witness(pushed.tick())


def test_candidate_for_the_bridge_needs_the_right_to_provide_it(core):
    rows = {mesh_key("b", "@nats\nbob"): HOLDER}
    core.join(ElectionJoinRequest("@nats", "ann"), ANN, 2)
    core.apply_settings(ElectionSettings(remote_policy=(RemoteRule(("*",), ("elect:*",)),)), rows, 2)
    (warning,) = core.warnings(core.lines())
    assert "register:@nats" in warning
    core.apply_settings(ElectionSettings(), rows, 3)
    assert core.warnings(core.lines()) == ()


def test_new_policy_removes_the_rows_that_it_refuses(core):
    from_b(core, CLOCK, encode(1))
    from_b(core, "jobs\nbob", HOLDER)
    assert ann(core).holder == "b/bob"
    core.apply_settings(ONLY_MAIL, {mesh_key("b", "jobs\nbob"): HOLDER}, 3)
    assert ann(core).holder == "a/ann"


@pytest.mark.parametrize(("name", "hint"), [("a/ann", "a has the candidate 'ann'"), ("bob", "b has the candidate 'bob'")])
def test_full_name_or_name_at_another_node_is_refused_with_a_hint(core, name, hint):
    from_b(core, "jobs\nbob", HOLDER)
    with pytest.raises(NotFound, match=hint):
        core.leave(ElectionEndRequest("jobs", name), ANN)


def test_hidden_candidates_are_reported_once_and_listed_while_they_are_hidden(core):
    rows = {mesh_key("b", "jobs\nbob"): HOLDER}
    core.apply_settings(ONLY_MAIL, rows, 2)
    effects = core.take_effects(2) + core.take_effects(3)
    assert [one.name for one in effects if isinstance(one, ReportEvent)] == ["election.split", "election.won"]
    (warning,) = core.warnings(core.lines())
    assert "candidates of b" in warning
    core.apply_settings(ElectionSettings(), rows, 3)
    assert core.warnings(core.lines()) == ()


def states_after_giving_up(core):
    """The node itself is alone in `solo`, and gives up at the time 10."""

    def states(now):
        core.take_effects(now)
        return [(line.node, line.state) for line in core.lines("solo")]

    core.join(ElectionJoinRequest("solo"), ANN, 2)
    assert states(10) == [("a", "on_duty")]
    core.give_up(ElectionEndRequest("solo"))
    assert states(10) == [("a", "standby")]
    return states


def test_node_that_gives_up_stands_by_for_one_timeout_also_alone(core):
    states = states_after_giving_up(core)
    assert core.next_deadline() == 13
    assert states(12.9) + states(13) == [("a", "standby"), ("a", "on_duty")]


def test_new_candidate_does_not_wait_behind_a_node_that_has_given_up(core):
    states = states_after_giving_up(core)
    from_b(core, "solo\n", encode(Row("standby", 10**6, 0, 3_000)))
    assert states(11) == [("b", "standby"), ("a", "standby")]
