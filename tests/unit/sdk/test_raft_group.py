"""`client.raft`: watching a group goes on after its history was lost."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from majula.api.sdk.raft_group import RaftGroup
from majula.errors import Compacted, ConnectionLost, NotFound
from majula.operations import Operation
from majula.raft import operations as raft


async def test_watcher_sees_what_a_restored_group_has_again() -> None:
    scans = [
        raft.ScanAnswer((raft.KeyLine("changed", "new", 9), raft.KeyLine("made", 1, 8), raft.KeyLine("same", 1, 2)), False, 9),
        raft.ScanAnswer((raft.KeyLine("changed", "old", 3), raft.KeyLine("same", 1, 2)), False, 1_000),
    ]

    async def ask(operation: Operation, request: msgspec.Struct, *, node: str = "", timeout_s: float) -> Any:
        if operation is raft.SCAN:
            return scans.pop(0)
        raise Compacted("the group was restored from a backup")

    changes = RaftGroup("orders", ask).watch()
    seen = [await anext(changes) for _ in range(5)]
    await changes.aclose()
    assert [(change.key, change.value, change.deleted) for change in seen[3:]] == [
        ("made", None, True),
        ("changed", "old", False),
    ]


def answering(*answers: object) -> RaftGroup:
    left = list(answers)

    async def ask(operation: Operation, request: msgspec.Struct, *, node: str = "", timeout_s: float) -> Any:
        if isinstance(answer := left.pop(0), Exception):
            raise answer
        return answer

    return RaftGroup("orders", ask)


async def test_watch_waits_for_a_group_that_is_away_but_not_for_an_unknown_one() -> None:
    change, away = raft.ChangeLine("k", 1, 5), NotFound("there is no Raft group")
    assert await anext(answering(raft.ScanAnswer((), False, 4), away, raft.ChangesAnswer((change,), 5)).watch()) == change
    with pytest.raises(NotFound):
        await anext(answering(away).watch())


async def test_watch_outlasts_a_long_loss_of_its_connection_but_not_the_end_of_its_client() -> None:
    change, closed = raft.ChangeLine("k", 1, 5), ConnectionLost("the client is closed", cause="")
    answers = raft.ChangesAnswer((), 4), ConnectionLost("the connection broke"), raft.ChangesAnswer((change,), 5), closed
    changes = answering(*answers).watch(after=3)
    assert await anext(changes) == change
    with pytest.raises(ConnectionLost, match="closed"):
        await anext(changes)


async def test_watch_waits_briefly_after_changes_and_longer_while_there_are_none() -> None:
    waits = []

    async def ask(operation: Operation, request: raft.ChangesRequest, *, node: str = "", timeout_s: float) -> Any:
        waits.append(request.wait_s)
        return raft.ChangesAnswer((raft.ChangeLine("k", 1, 5),) if len(waits) > 5 else (), 5)

    changes = RaftGroup("orders", ask).watch(after=3)
    await anext(changes)
    await anext(changes)
    await changes.aclose()
    assert waits == [0, 2, 4, 8, 10, 10, 1]


async def test_watch_from_a_revision_fails_rather_than_leave_changes_out() -> None:
    with pytest.raises(Compacted):
        await anext(answering(Compacted("not kept")).watch(after=3))


async def test_scan_fails_if_an_older_member_answers_with_another_revision() -> None:
    lines = answering(*(raft.ScanAnswer((raft.KeyLine(f"{at}", 1, 1),), True, at) for at in (4, 5))).scan()
    await anext(lines)
    with pytest.raises(Compacted):
        await anext(lines)
