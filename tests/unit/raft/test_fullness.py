"""When a member says that its group is full."""

import pytest

from majula.raft.commands import Command, Delete, Put, encode_command
from majula.raft.fullness import Fullness
from majula.raft.messages import COMMAND, Entry
from majula.raft.state import FULL, State

LIMIT = 100_000


class Group:
    def __init__(self, keys, value_bytes):
        self.state, self.fullness = State(), Fullness()
        for number in range(keys):
            assert self.write(Put(f"k{number}", bytes(value_bytes)))

    def write(self, change):
        """Whether a write at the time 0 has fitted."""
        index = self.state.revision + 1
        command = Command(str(index).encode(), (change,), LIMIT)
        outcome = self.state.apply(Entry(term=1, index=index, kind=COMMAND, data=encode_command(command)))
        if outcome.result == FULL:
            self.fullness.refused(0)
        return outcome.result != FULL

    def is_full(self, now, limit_bytes=LIMIT):
        return "raft_full" in self.codes(now, limit_bytes)

    def codes(self, now, limit_bytes=LIMIT):
        return [one.code for one in self.fullness.findings(self.state, now, group="results", limit_bytes=limit_bytes)]


@pytest.mark.parametrize(
    ("keys", "value_bytes", "is_full"), [(0, 0, False), (1, 60_000, False), (19, 4_800, False), (19, 5_100, True)]
)
def test_group_without_room_for_a_usual_key_is_full_before_it_refuses_one(keys, value_bytes, is_full):
    assert Group(keys, value_bytes).is_full(0) == is_full


@pytest.mark.parametrize(("keys", "codes"), [(89, []), (90, ["raft_nearly_full"]), (99, ["raft_full"])])
def test_warning_at_nine_tenths_comes_before_the_problem(keys, codes):
    assert Group(keys, 1_000).codes(0) == codes


def test_one_huge_write_makes_a_roomy_group_full_only_for_a_moment():
    group = Group(1, 10)
    assert not group.write(Put("huge", bytes(LIMIT)))
    assert (group.is_full(2), group.is_full(3)) == (True, False)
    (finding,) = group.fullness.findings(group.state, 0, group="results", limit_bytes=LIMIT)
    assert finding.text.startswith("the group results had no room for a write, with 12 of 100,000 bytes")


@pytest.fixture
def refusing():
    group = Group(8, 10_000)
    assert not group.write(Put("large", bytes(25_000)))
    return group


def test_refusal_that_would_come_again_is_shown_for_two_minutes(refusing):
    assert (refusing.is_full(119), refusing.is_full(120)) == (True, False)


@pytest.mark.parametrize("change", [Delete("k0"), Put("small", b"")])
def test_room_or_an_accepted_key_ends_the_finding(refusing, change):
    assert refusing.write(change)
    assert not refusing.is_full(3)


def test_higher_limit_ends_the_finding(refusing):
    assert not refusing.is_full(3, 2 * LIMIT)
