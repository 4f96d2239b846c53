"""Who is woken by a change of a key, and which watches may go on when the changes since their revision are not kept."""

from __future__ import annotations

from unittest.mock import patch

import pytest
from hypothesis import given
from hypothesis import strategies as st

from majula.errors import Compacted, MajulaError, Unavailable
from majula.raft import forgotten
from majula.raft.commands import Command, Delete, DeletePrefix, Put, Step, encode_command
from majula.raft.forgotten import ForgottenChanges
from majula.raft.messages import COMMAND, Entry
from majula.raft.operations import ChangesAnswer, ChangesRequest
from majula.raft.state import Outcome, State, Summary
from majula.raft.watching import Watch, Watchers, Watches

from .states import burst, filled, write


def test_change_wakes_those_that_wait_for_a_prefix_of_its_key_and_each_once() -> None:
    watchers: Watchers[str] = Watchers()
    for prefix in ("", "a", "a/b", "a/c", "b"):
        watchers.add(prefix, prefix or "all")
    assert sorted(watchers.take(["a/b/c", "a/b/d"])) == ["a", "a/b", "all"]
    assert watchers.take(["a/b/c"]) == []
    assert len(watchers) == 2


def test_who_has_ended_to_wait_is_not_woken() -> None:
    watchers: Watchers[int] = Watchers()
    watchers.add("a", 1)
    watchers.add("a", 2)
    watchers.remove("a", 1)
    assert watchers.take(["abc"]) == [2]
    watchers.remove("a", 2)
    watchers.add("ab", 3)
    assert watchers.take_all() == [3] and not len(watchers)


def test_longer_prefix_than_the_key_is_no_match() -> None:
    watchers: Watchers[int] = Watchers()
    watchers.add("abc", 1)
    assert watchers.take(["ab", "x"]) == [] and len(watchers) == 1


def waiting(watches: Watches, state: State, prefix: str) -> list[ChangesAnswer | MajulaError]:
    """The answers that a request for the next changes gets."""
    answers: list[ChangesAnswer | MajulaError] = []
    assert watches.begin(state, Watch(ChangesRequest("g", state.revision, prefix, wait_s=30), answers.append))
    return answers


@pytest.mark.slow
@pytest.mark.parametrize(("prefix", "count"), [("job/500-quiet/", 30_000), ("settings/", 90_000)])
def test_any_member_knows_that_a_prefix_was_quiet_while_many_other_keys_changed(prefix: str, count: int) -> None:
    state = State()
    write(state, Put(prefix + "x", b""), Put("a", b""))
    write(state, Delete("a"), Put("z", b""))
    burst(state, "job/{}/", count)
    last = write(state, Delete(prefix + "x")).revision
    assert [change.revision for change in state.changes(1, prefix)] == [last]
    for after, missed in ((0, prefix), (1, "a"), (1, "job/1/"), (1, "")):
        with pytest.raises(Compacted):
            state.changes(after, missed)


@given(st.lists(st.text("ab/é", min_size=1, max_size=4), max_size=40), st.text("ab/é", max_size=3), st.integers(0, 40))
def test_changed_key_never_counts_as_unchanged(keys: list[str], prefix: str, after: int) -> None:
    changes = ForgottenChanges(0)
    with patch.multiple(forgotten, BATCHES=2, BATCH_BYTES=250, RANGES=3):
        for revision, key in enumerate(keys, 1):
            changes.add(key, revision)
    assert changes.may_have_change(prefix, after) or not any(key.startswith(prefix) for key in keys[after:])


def reopened(*steps: Step, remembered: int) -> State:
    """A state from a disk that has all entries, and the outcomes of the last ones."""
    entries = [Entry(at, 1, COMMAND, encode_command(Command(b"%d" % at, (step,), 99))) for at, step in enumerate(steps, 1)]
    state = State()
    ids = [(b"%d" % entry.index, state.apply(entry)) for entry in entries]
    state = State(state.summary, ids[-remembered:])
    state.load_changes(entries)
    return state


def test_deleted_prefix_ends_only_the_watches_of_its_keys_after_a_restart() -> None:
    state = reopened(Put("a/b/c", b""), Put("quiet", b""), DeletePrefix("a/b"), remembered=3)
    assert [change.key for change in state.changes(0, "quiet")] == ["quiet"]
    for prefix in ("a", "a/b/c"):
        with pytest.raises(Compacted):
            state.changes(1, prefix)


def test_entry_whose_outcome_is_forgotten_leaves_no_hole_after_a_restart() -> None:
    state = reopened(Put("a", b""), Put("b", b""), remembered=1)
    assert len(state.changes(1)) == 1
    with pytest.raises(Compacted):
        state.changes(0)


def test_more_changes_in_one_turn_than_are_kept_end_only_the_watches_that_miss_some() -> None:
    state, watches = State(), Watches()
    quiet, busy = waiting(watches, state, "quiet"), waiting(watches, state, "busy")
    burst(state)
    watches.on_applied(state, 0)
    assert (quiet, [type(answer) for answer in busy], len(watches)) == ([], [Compacted], 1)


def test_leader_that_steps_down_says_how_far_a_watch_has_come() -> None:
    state, watches = State(), Watches()
    answers = waiting(watches, state, "quiet")
    write(state, Put("busy", b""))
    watches.on_applied(state, 0)
    watches.on_step_down()
    assert [error.detail for error in answers] == [{"unchanged_until": 1}]


def test_writes_without_effect_are_no_changes_after_a_restart() -> None:
    state = reopened(Put("a", b""), Put("a", b"", expected=9), DeletePrefix("b"), Put("c", b""), remembered=4)
    assert [change.revision for change in state.changes(0)] == [1, 4]


def test_scan_continues_after_a_restart_if_the_log_shows_that_its_prefix_has_not_changed() -> None:
    state = reopened(Put("a", b""), Put("b", b""), remembered=2)
    assert state.scan_at(1, "a", "", 9) == state.scan("a")
    with pytest.raises(Compacted):
        state.scan_at(1, "b", "", 9)


@pytest.mark.parametrize(("effective", "after"), [(1, 0), (2, 1)], ids=["repeated", "applied again after it was forgotten"])
def test_write_that_is_twice_in_the_log_counts_only_where_its_outcome_is_known(effective: int, after: int) -> None:
    data = encode_command(Command(b"x", (Put("a", b""),), 99))
    state = State(Summary(revision=2), [(b"x", Outcome(effective))])
    state.load_changes([Entry(index, 1, COMMAND, data) for index in (1, 2)])
    assert [change.revision for change in state.changes(after)] == [effective]
    if after:
        with pytest.raises(Compacted):
            state.changes(0)


@pytest.mark.parametrize(("prefix", "wait_s", "keys"), [("a", 30, ["a"]), ("b", 0, [])], ids=["has changes", "does not wait"])
def test_request_that_need_not_wait_is_answered_at_once(prefix: str, wait_s: float, keys: list[str]) -> None:
    answers: list[ChangesAnswer] = []
    assert not Watches().begin(filled("a"), Watch(ChangesRequest("g", 0, prefix, wait_s=wait_s), answers.append))
    assert [[line.key for line in answer.changes] for answer in answers] == [keys]


@pytest.mark.parametrize(("after", "at"), [(0, 2), (9, 9)], ids=["member is ahead", "member is behind"])
def test_request_that_has_waited_in_vain_is_told_where_to_continue_and_waits_no_more(after: int, at: int) -> None:
    state, watches, answers = filled("a", "b"), Watches(), []
    watch = Watch(ChangesRequest("g", after, "quiet", wait_s=30), answers.append)
    assert watches.begin(state, watch)
    watches.expire(state, watch)
    assert (answers, len(watches)) == ([ChangesAnswer((), at)], 0)


def test_local_request_goes_on_waiting_when_the_leader_steps_down() -> None:
    state, watches, answers = State(), Watches(), []
    watches.begin(state, Watch(ChangesRequest("g", 0, wait_s=30, local=True), answers.append))
    watches.on_step_down()
    write(state, Put("a", b""))
    watches.on_applied(state, 0)
    assert [[line.key for line in answer.changes] for answer in answers] == [["a"]]


def test_member_without_a_valid_copy_ends_all_requests() -> None:
    state, watches, error = State(), Watches(), Unavailable("no copy")
    answers = [waiting(watches, state, prefix) for prefix in "ab"]
    watches.end_all(error)
    assert (answers, len(watches)) == ([[error], [error]], 0)


def test_nobody_waits_when_the_last_watcher_is_removed() -> None:
    watchers: Watchers[int] = Watchers()
    watchers.add("a", 1)
    watchers.remove("a", 2)
    assert watchers
    watchers.remove("a", 1)
    assert not watchers
