"""Joining and leaving Raft groups as a learner changes the operator's file, and nothing but the learners in it."""

from __future__ import annotations

import pytest

from majula.config.changes.editing import edited
from majula.config.changes.learners import learner_change
from majula.config.plain import given_values
from majula.errors import Conflict, InvalidRequest, MajulaError, NotFound
from majula.raft.operations import JoinRequest, LeaveRequest

VOTERS = ("a", "b", "c")
VOTING = b"node_id: a\nraft:\n  - {group: orders, peers: [a, b, c], dbpath: /data/orders}  # ours\n"


def changed(text: bytes, *requests: JoinRequest | LeaveRequest) -> bytes:
    for request in requests:
        change = learner_change(request, text, data_dir="/data").change
        assert change is not None
        text = edited(text, change)
    return text


def groups(text: bytes) -> dict[str, tuple[bool, str]]:
    found = given_values(text).get("raft", [])
    return {raft["group"]: (raft.get("learner", False), raft["dbpath"]) for raft in found}


@pytest.mark.parametrize("text", [b"node_id: d\n", b"node_id: a\nraft: []\n", VOTING])
def test_learner_is_added_beside_other_groups_and_removed_again(text: bytes) -> None:
    joined = changed(text, JoinRequest("stock", peers=("x", "y")))
    assert groups(joined) == groups(text) | {"stock": (True, "/data/raft/stock")}
    assert groups(changed(joined, LeaveRequest("stock"))) == groups(text)


def test_joining_again_keeps_the_directory_and_takes_the_present_peers() -> None:
    text = changed(b"node_id: d\n", JoinRequest("orders", "./old", ("a",)), JoinRequest("orders", "./new", VOTERS))
    (raft,) = given_values(text)["raft"]
    assert (raft["peers"], raft["dbpath"]) == ([*VOTERS], "/data/old")


@pytest.mark.parametrize(
    ("request_", "error"),
    [
        (JoinRequest("orders", peers=VOTERS), Conflict),
        (LeaveRequest("orders"), Conflict),
        (LeaveRequest("stock"), NotFound),
        (JoinRequest("stock", "/etc", VOTERS), InvalidRequest),
        (JoinRequest("stock", "../other", VOTERS), InvalidRequest),
        (JoinRequest("stock", ".", VOTERS), InvalidRequest),
    ],
)
def test_voting_members_and_other_directories_are_left_alone(
    request_: JoinRequest | LeaveRequest, error: type[MajulaError]
) -> None:
    with pytest.raises(error):
        changed(VOTING, request_)
