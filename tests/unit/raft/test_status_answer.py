"""The warnings and problems in the answer to `raft.status`."""

import msgspec
import pytest

from majula.raft.operations import MemberLine, StatusAnswer
from majula.raft.status import bottleneck_warning, peers_warning, with_problems


def test_file_whose_peers_are_not_the_voters_gets_a_warning_with_the_command_that_corrects_it():
    assert peers_warning("g", "a", "ab", "abc") == (
        "the members are a, b, c, but the file of a lists a, b: run `majula raft configure g` at a"
    )


@pytest.mark.parametrize("voters", ["ba", ""], ids=["another order", "no log"])
def test_file_gets_no_warning_unless_a_log_contradicts_it(voters):
    assert peers_warning("g", "a", "ab", voters) == ""


def test_bottleneck_warning_names_each_machine():
    assert bottleneck_warning("g", []) == ""
    assert "depends on x: " in bottleneck_warning("g", ["x"])
    assert "depends on each of x, y: " in bottleneck_warning("g", ["x", "y"])


def test_gateway_adds_the_problems_of_the_other_members_also_of_those_that_the_answer_lacks():
    lines = (MemberLine("c", "follower", 2), MemberLine("d", "learner", 0))
    answer = StatusAnswer("g", "a", "leader", "a", 1, 5, 0, 0, 0, "", lines)
    merged = with_problems(msgspec.msgpack.encode(answer), {"a": "own", "b": "no file", "c": "full"})
    assert msgspec.msgpack.decode(merged, type=StatusAnswer).members == (
        MemberLine("b", "unknown", None, "no file"),
        MemberLine("c", "follower", 2, "full"),
        MemberLine("d", "learner", 0),
    )
