"""Which member stops when hashes differ."""

from __future__ import annotations

import pytest

from majula.raft.comparison import CHECKPOINT, Comparison


@pytest.mark.parametrize(
    ("leader", "others", "is_outvoted"),
    [
        ("a", {"b": 2, "c": 2}, True),
        ("a", {"b": 2}, False),
        ("b", {"b": 2}, True),
        ("b", {"b": 2, "c": 1}, False),
        ("b", {"b": 1, "c": 2}, False),
        ("a", {"b": 2, "removed": 2}, False),
    ],
)
def test_majority_decides_and_else_the_leader(leader, others, is_outvoted):
    comparison = Comparison()
    for node, hash in 2 * list(others.items()):
        comparison.compare(node, ((7, hash),), (7, 1))
    assert comparison.is_outvoted("a", leader, "abc") == is_outvoted


def test_members_at_other_revisions_compare_their_last_checkpoint():
    mine, theirs = Comparison(), Comparison()
    mine.compare("b", theirs.to_tell((8, 2)), (7, 1))
    assert mine.differing("abc") == []
    mine.checkpoint(CHECKPOINT, 1)
    theirs.checkpoint(CHECKPOINT, 2)
    mine.compare("b", theirs.to_tell((CHECKPOINT + 8, 3)), (CHECKPOINT + 7, 4))
    assert mine.differing("abc") == ["b"]


def test_leader_alone_does_not_decide_before_the_others_had_their_turn():
    comparison = Comparison()
    comparison.compare("b", ((7, 2),), (7, 1))
    assert not comparison.is_outvoted("a", "b", "abc")


@pytest.mark.parametrize(
    ("others", "stays"), [({}, True), ({"b": 2}, True), ({"c": 1}, True), ({"b": 1}, False), ({"c": 1, "d": 1}, False)]
)
def test_verdict_stays_until_the_leader_or_a_majority_agrees(others, stays):
    comparison = Comparison()
    for node, hash in others.items():
        comparison.compare(node, ((7, hash),), (7, 1))
    assert comparison.is_outvoted("a", "b", "abcde", was_outvoted=True) == stays


@pytest.mark.parametrize(("later", "differing"), [(63, ["b"]), (64, [])])
def test_member_remembers_its_last_64_checkpoints(later, differing):
    comparison = Comparison()
    for number in range(1, later + 2):
        comparison.checkpoint(number * CHECKPOINT, 1)
    comparison.compare("b", ((CHECKPOINT, 2),), (99 * CHECKPOINT, 1))
    assert comparison.differing("abc") == differing
