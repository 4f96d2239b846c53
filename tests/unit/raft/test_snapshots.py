"""Snapshots in parts, over a network that loses some."""

from __future__ import annotations

from collections import deque
from itertools import count

import pytest

from majula.raft.snapshots import REPEAT_S, SnapshotWanted
from majula.raft.state import decode_part
from tests.unit.raft.snapshot_transfer import World, answer, filled


def test_member_gets_every_part_once_and_the_last_one_is_marked() -> None:
    world = World()
    part = world.sender.needed("b", 100, 0.0)
    parts = []
    while part is not None:
        parts.append(part)
        part = world.sender.wanted("b", answer(part), 0.0)
    rows = [row.key for part in parts for row in decode_part(part.part).rows]
    assert rows == [f"key-{index:04}" for index in range(1, 13)]
    assert [part.is_last for part in parts] == [False] * (len(parts) - 1) + [True]
    assert not len(world.sender) and world.made == 1


def test_lost_part_is_sent_again_after_a_while() -> None:
    world = World()
    first = world.sender.needed("b", 1, 0.0)
    assert first is not None
    second = world.sender.wanted("b", answer(first), 0.0)
    assert world.sender.needed("b", 1, REPEAT_S / 2) is None
    assert world.sender.needed("b", 1, REPEAT_S) == second


@pytest.mark.parametrize("part_s", [2.5, 5.0, 20.0])
def test_slow_path_carries_only_the_first_part_more_than_once(part_s: float) -> None:
    world, on_path, carried = World(), deque(), []
    world.state = filled(40)
    for tick in count():
        now, sent = tick / 2, []
        if tick and now % part_s == 0:
            part = on_path.popleft()
            carried.append(decode_part(part.part).position)
            if part.is_last:
                break
            sent.append(world.sender.wanted("b", answer(part), now))
        sent.append(world.sender.needed("b", 1, now))
        on_path.extend(filter(None, sent))
    later = [position for position in carried if position]
    assert later == sorted(set(later)) and carried.count(0) <= 3


def test_snapshot_that_the_log_cannot_continue_begins_anew() -> None:
    world = World()
    world.sender.needed("b", 1, 0.0)
    assert world.sender.needed("b", world.state.revision + 1, 0.1) is None
    assert world.sender.needed("b", world.state.revision + 2, 0.1) is not None and world.made == 2


def test_answer_to_another_snapshot_is_ignored() -> None:
    world = World()
    world.sender.needed("b", 1, 0.0)
    assert world.sender.wanted("b", SnapshotWanted(5, 1), 0.0) is None
    assert world.sender.wanted("c", SnapshotWanted(12, 1), 0.0) is None


def test_snapshot_for_a_member_that_stays_away_is_released() -> None:
    world = World()
    world.sender.needed("b", 1, 0.0)
    world.sender.needed("c", 1, 3_599.0)
    world.sender.expire(3_600.0)
    assert len(world.sender) == 1


def test_wait_for_an_answer_triples_up_to_a_minute():
    world = World()
    sent_at = [now for now in range(201) if world.sender.needed("b", 1, now) is not None]
    assert sent_at == [0, 2, 8, 26, 80, 140, 200]


def test_snapshot_that_was_sent_lately_can_be_resumed():
    world = World()
    part = world.sender.needed("b", 1, 1_000.0)
    world.sender.expire(1_060.0)
    assert world.sender.wanted("b", answer(part), 1_060.0) is not None


def test_member_that_leads_no_more_releases_its_snapshots():
    world = World()
    part = world.sender.needed("b", 1, 0.0)
    world.sender.end()
    assert (len(world.sender), world.sender.wanted("b", answer(part), 0.0)) == (0, None)
