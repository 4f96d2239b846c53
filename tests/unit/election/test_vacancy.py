"""When a group without a holder is reported, and with which reason. The node `a` has the candidate."""

from math import inf

import pytest

from majula.auth.remote_policy import RemoteRule
from majula.election.core import Elections, ElectionSettings
from majula.election.effects import Ask, Confirm
from majula.election.operations import ElectionEndRequest, ElectionJoinRequest
from majula.election.rows import Row, encode
from majula.messages.operations import Caller
from majula.raft import operations as raft
from majula.tables.mesh import mesh_key
from tests.simulation.election import RaftKey

CALLER = Caller("", "")
MINUTE_MS = 60_000
NO_GROUP = "not_found", "there is no Raft group 'orders'"


class Node:
    """A core on a fake clock. errors: code and message by operation of the Raft group; None: it does not answer."""

    def __init__(self, *, knows_mesh=True, started_at=-inf, policy=()):
        settings = ElectionSettings(has_channels=True, remote_policy=policy)
        self.core = Elections("a", settings, wall_clock=lambda: 1.0, rows={}, started_at=started_at, now=0)
        self.now, self.key, self.errors, self.confirms = 0.0, RaftKey(), {}, True
        if knows_mesh:
            self.core.mesh_changed((), 0)

    def join(self, backed_by="", overtime_ms=MINUTE_MS):
        self.core.join(ElectionJoinRequest("jobs", "", overtime_ms, backed_by), CALLER, self.now)

    def hear(self, node, row):
        self.core.mesh_changed([(mesh_key(node, "jobs\nx"), row and encode(row))], self.now)

    def fail(self, error):
        self.errors = dict.fromkeys((raft.GET.name, raft.PUT.name), error)

    def write_key(self, value):
        self.key.answer(raft.PUT, raft.PutRequest("orders", "elect/jobs", value))

    def reasons(self, until):
        """All that were reported from now until that time."""
        found = set()
        while self.now < until:
            for effect in self.core.take_effects(self.now):
                if isinstance(effect, Ask):
                    self._answer(effect)
                elif isinstance(effect, Confirm) and self.confirms:
                    self.core.confirmed(effect.number)
            found |= {reason for _, reason in self.core.overdue_vacancies(self.now)}
            self.now += 0.25
        return " | ".join(found)

    def _answer(self, ask):
        if ask.operation.name not in self.errors:
            answer, code = self.key.answer(ask.operation, ask.request)
            self.core.answered(ask.number, answer, self.now, code=code)
        elif error := self.errors[ask.operation.name]:
            self.core.answered(ask.number, None, self.now, code=error[0], message=error[1])

    @property
    def holder(self):
        return self.core.describe("jobs", "", None, self.now).holder


@pytest.fixture
def node():
    return Node()


@pytest.fixture
def stuck(node):
    node.fail(NO_GROUP)
    node.join("orders")
    assert node.reasons(11)
    return node


@pytest.mark.parametrize("overtime_ms", [100, 3_000, 3_600_000])
def test_error_of_the_raft_group_is_reported_after_ten_seconds_whatever_the_timeout(node, overtime_ms):
    node.fail(NO_GROUP)
    node.join("orders", overtime_ms)
    assert node.reasons(10) == ""
    assert node.reasons(10.25) == "it is backed_by 'orders', and there is no Raft group 'orders'"


def test_report_ends_with_a_holder(stuck):
    stuck.errors = {}
    stuck.reasons(13)
    assert (stuck.reasons(100), stuck.holder) == ("", "a")


def test_report_ends_with_the_last_candidate_and_the_next_one_begins_anew(stuck):
    stuck.core.leave(ElectionEndRequest("jobs"), CALLER)
    assert stuck.reasons(20) == ""
    stuck.join("orders")
    assert stuck.reasons(30) == ""


def test_report_ends_with_a_holder_at_another_node(stuck):
    stuck.hear("b", Row("on_duty", 1, 7, MINUTE_MS, "orders"))
    assert stuck.reasons(100) == ""


def test_sleep_of_the_machine_does_not_count(node):
    node.fail(NO_GROUP)
    node.join("orders")
    node.reasons(1)
    node.now = 100
    node.core.woke(99, node.now)
    assert node.reasons(110) == ""
    assert node.reasons(111)


def test_reason_stays_while_reads_succeed_and_writes_fail(node):
    node.errors[raft.PUT.name] = "disk_full", "the disks of b are full"
    node.join("orders")
    assert node.reasons(30) == "it is backed_by 'orders', and the disks of b are full"


def test_raft_group_that_is_silent_is_reported(node):
    node.fail(None)
    node.join("orders", 1_000)
    assert node.reasons(11).endswith("does not answer within the timeout of 1 s")


def test_value_that_no_candidate_has_written_is_reported(node):
    node.write_key("by hand")
    node.join("orders")
    assert node.reasons(11).endswith("has written the key 'elect/jobs'")


def test_wait_for_the_key_of_a_killed_holder_does_not_count(node):
    node.write_key({"holder": "b/x", "counter": 1, "overtime_ms": MINUTE_MS})
    node.join("orders", 3_000)
    assert (node.reasons(59), node.holder) == ("", "")
    assert (node.reasons(100), node.holder) == ("", "a")


def test_ten_seconds_begin_when_that_wait_is_over(node):
    node.write_key({"holder": "b/x", "counter": 1, "overtime_ms": MINUTE_MS})
    node.join("orders")
    node.reasons(5)
    node.fail(("unavailable", "the group 'orders' has no leader"))
    assert node.reasons(70) == ""
    assert node.reasons(72).endswith("has no leader")


def test_holder_that_only_the_key_shows_is_a_holder(node):
    node.join("orders", 3_000)
    for second in range(1, 40):
        node.write_key({"holder": "b/x", "counter": 1, "overtime_ms": 3_000})
        assert (node.reasons(second), node.holder) == ("", "")


def test_wait_for_an_unreachable_holder_does_not_count(node):
    node.hear("b", Row("on_duty", 1, 7, MINUTE_MS))
    node.join()
    node.reasons(1)
    node.hear("b", None)
    assert (node.reasons(60), node.holder) == ("", "")
    assert (node.reasons(100), node.holder) == ("", "a")


@pytest.mark.parametrize("backed_by", ["", "orders"])
def test_pause_after_giving_up_does_not_count(node, backed_by):
    node.join(backed_by)
    node.reasons(2)
    node.core.give_up(ElectionEndRequest("jobs"))
    assert (node.reasons(60), node.holder) == ("", "")
    assert (node.reasons(200), node.holder) == ("", "a")


def test_wait_for_links_after_a_start_and_after_a_sleep_does_not_count():
    node = Node(started_at=0)
    node.join()
    assert (node.reasons(20), node.holder) == ("", "a")
    node.now = 100
    node.core.woke(80, node.now)
    assert (node.reasons(159), node.holder) == ("", "")


def test_candidate_that_other_nodes_do_not_acknowledge_is_reported(node):
    node.confirms = False
    node.join()
    assert node.reasons(10) == ""
    assert "stays busy" in node.reasons(11)


def test_router_that_tells_nothing_is_reported():
    node = Node(knows_mesh=False)
    node.join()
    assert "the router" in node.reasons(11)


def test_first_in_line_at_another_node_has_its_timeout_and_is_then_named(node):
    node.hear("b", Row("standby", 1, 0, MINUTE_MS))
    node.join()
    assert node.reasons(70) == ""
    assert node.reasons(71) == "b/x is first in line, and does not take the duty: see the status of b"


def test_first_in_line_with_other_settings_is_reported_with_them(node):
    node.join(overtime_ms=3_000)
    node.hear("b", Row("standby", 1, 0, 3_000, "ordres"))
    assert "It has backed_by 'ordres', and the candidates here have none" in node.reasons(14)


def test_first_in_line_that_may_wait_for_a_hidden_holder_is_reported_with_the_policy():
    node = Node(policy=(RemoteRule(("b",), ("elect:*",)),))
    node.hear("b", Row("standby", 1, 0, 3_000))
    node.hear("c", Row("on_duty", 1, 7, 3_000))
    node.join(overtime_ms=3_000)
    assert "hides the candidates of c" in node.reasons(14)
