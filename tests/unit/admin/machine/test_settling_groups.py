"""`majula up` names no problem that a Raft group has only while it starts."""

from itertools import count
from types import SimpleNamespace

import pytest

from majula import findings
from majula.admin.machine import background
from majula.raft.member_operations import BEING_READ
from tests.statuses import node_status


def status(*found):
    return node_status(findings=found)


@pytest.mark.parametrize("last", [status(), status(findings.RAFT_NOT_WORKING("no majority"))], ids=["works", "lasting problem"])
def test_start_waits_briefly_for_the_file_and_the_leader(monkeypatch, last):
    answers = iter([None, status(findings.RAFT_NO_LEADER("no leader"))])
    monkeypatch.setattr(background, "status_of", lambda config: next(answers, last))
    monkeypatch.setattr(background, "time", SimpleNamespace(monotonic=count(step=0.5).__next__, sleep=lambda seconds: None))
    assert background.until_groups_settle(None, status(findings.RAFT_NOT_WORKING(BEING_READ))) == last
