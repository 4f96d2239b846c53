"""`majula up` names no problem that a Raft group has only while it starts."""

from itertools import count
from types import SimpleNamespace

import pytest

from majula import findings
from majula.admin.machine import background
from tests.statuses import node_status


def status(*found):
    return node_status(findings=found)


@pytest.mark.parametrize("last", [status(), status(findings.RAFT_NOT_WORKING("no majority"))], ids=["works", "lasting problem"])
def test_start_waits_briefly_for_the_file_and_the_leader(monkeypatch, last):
    answers = iter([None, status(findings.RAFT_NO_LEADER("no leader"))])
    monkeypatch.setattr(background, "status_of", lambda config: next(answers, last))
    monkeypatch.setattr(background, "time", SimpleNamespace(monotonic=count(step=0.5).__next__, sleep=lambda seconds: None))
    assert background.until_groups_settle(None, status(findings.RAFT_NOT_WORKING("a text", subject=findings.READING))) == last


@pytest.mark.parametrize(("subject", "is_awaited"), [(findings.READING, True), ("", False)])
def test_only_a_member_that_reads_its_file_is_awaited_longer_than_an_election(monkeypatch, subject, is_awaited):
    busy = status(findings.RAFT_NOT_WORKING("a text", subject=subject))
    answers = iter([busy] * 6)
    monkeypatch.setattr(background, "status_of", lambda config: next(answers, status()))
    monkeypatch.setattr(background, "time", SimpleNamespace(monotonic=count().__next__, sleep=lambda seconds: None))
    assert background.until_groups_settle(None, busy) == (status() if is_awaited else busy)
