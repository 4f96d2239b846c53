"""What a follower does with the entries of a leader, and what it answers."""

import pytest

from majula.raft.core import MAX_APPLIED, Entry, Stored
from majula.raft.messages import COMMAND, MEMBERS, Append, AppendAnswer, VoteRequest
from tests.unit.raft.scripted import (
    ELECTION_S,
    GROUP,
    IDS,
    OTHER_GROUP,
    RESTORED,
    Scripted,
    following,
    listing,
    members_of,
    on_disk,
    only,
)

COMPACTED = Stored(term=1, applied=5, members=members_of("abc"), before_index=5, before_term=1)


def matches(sent):
    return [answer.match for _, answer in only(AppendAnswer, sent)]


def rejection(sent):
    ((_, answer),) = sent
    return answer.rejected, answer.last


def written(member):
    """The index and term of each entry that the disk has got."""
    return [(entry.index, entry.term) for write in member.writes for entry in write.entries]


# --- the consistency check


@pytest.mark.parametrize(
    ("applied", "previous", "last"),
    [(2, 9, 6), (2, 6, 3), (5, 6, 5)],
    ids=["log is too short", "term conflicts", "part of that term is committed"],
)
def test_rejection_says_up_to_which_entry_the_logs_may_be_equal(applied, previous, last):
    follower = Scripted(on_disk(terms=(1, 1, 1, 2, 2, 2), applied=applied))
    assert rejection(follower.append((previous, 3), [3], term=3)) == (previous, last)
    assert (written(follower), follower.core.has_diverged) == ([], False)


def test_conflict_replaces_the_rest_of_the_log_but_not_the_entries_before_it():
    follower = Scripted(on_disk(terms=(1, 1, 1, 1, 1)))
    assert matches(follower.append(terms=[1, 2], term=2)) == [4]
    assert written(follower) == [(4, 2)]
    assert rejection(follower.append((5, 1))) == (5, 4)


def test_late_message_removes_nothing_and_is_acknowledged_without_a_write():
    follower = Scripted(on_disk(terms=(1, 1, 1, 1, 1)))
    assert matches(follower.append(terms=[1])) == [3]
    assert matches(follower.append((5, 1))) == [5]
    assert follower.writes == []


def test_entries_that_have_left_the_log_are_skipped():
    follower = Scripted(COMPACTED)
    assert matches(follower.append((3, 1), [1, 1, 1])) == [6]
    assert written(follower) == [(6, 1)]


def test_state_from_a_backup_is_not_taken_for_the_start_of_the_leaders_log():
    follower = Scripted(RESTORED)
    assert rejection(follower.append((40, 1), commit=60)) == (40, 50)
    assert not follower.core.has_diverged


@pytest.mark.parametrize("entries", [[(3, 1), (4, 2)], [(4, 1)], [(3, 1), (5, 1)]], ids=["future term", "late start", "gap"])
def test_entries_that_no_leader_sends_are_neither_stored_nor_acknowledged(entries):
    follower = following()
    assert follower.append(entries=tuple(Entry(index, term, COMMAND, b"") for index, term in entries)) == []
    assert written(follower) == []


def test_deposed_leader_is_told_the_present_term_and_its_entries_are_not_taken():
    follower = following(on_disk(terms=(1, 2)))
    ((node, answer),) = follower.append((2, 2), [1], node="c", term=1)
    assert (node, answer.term, answer.match) == ("c", 2, 0)
    assert (written(follower), follower.core.leader) == ([], "b")


@pytest.mark.parametrize(("previous", "terms"), [((3, 2), []), ((2, 1), [2])], ids=["as previous entry", "as new entry"])
def test_member_has_diverged_while_the_leader_contradicts_a_committed_entry(previous, terms):
    follower = Scripted(on_disk(terms=(1, 1, 1), applied=3))
    follower.append(previous, terms, term=2)
    assert (follower.problem(), written(follower)) == ("diverged", [])
    follower.append((2, 1))
    assert follower.problem() == "diverged"
    follower.append((3, 1), node="c", term=3)
    assert follower.problem() is None


def test_entries_of_an_abandoned_founding_are_dropped_even_if_their_terms_fit():
    follower = Scripted(on_disk(terms=[1], applied=0))
    assert rejection(follower.append((1, 1), [1], group=OTHER_GROUP)) == (1, 0)


# --- commits


def test_follower_commits_only_entries_that_it_knows_to_be_the_leaders():
    follower = Scripted(on_disk(terms=(1, 1, 1, 1, 1)))
    follower.append((3, 1), commit=9, term=2)
    assert follower.applied == [3]
    follower.append((5, 1), commit=4)
    assert follower.applied == [3, 4]


def test_late_message_does_not_take_a_commit_back():
    follower = Scripted(on_disk(terms=(1, 1, 1, 1), applied=4))
    follower.append((2, 1), commit=9)
    follower.append((2, 1), [2], term=2)
    assert (written(follower), follower.core.has_diverged) == ([], True)


def test_committed_entry_is_applied_only_when_the_disk_has_been_given_it():
    follower = following()
    follower.holds_writes = True
    follower.append(terms=[1])
    follower.append((3, 1), [1], commit=4)
    assert follower.applied == [3]
    follower.finish_write()
    assert follower.applied == [3, 4]


def test_long_backlog_is_applied_in_parts_without_further_events():
    follower = Scripted(on_disk(terms=[1] * (MAX_APPLIED + 12)))
    follower.core.receive("b", Append(GROUP, IDS["b"], 1, MAX_APPLIED + 12, 1, MAX_APPLIED + 12, 0), follower.now)
    assert [len(ready.committed) for ready in iter(follower.core.take, None)] == [MAX_APPLIED, 10]


def test_list_of_members_applies_at_once_and_is_reported_as_committed_later():
    follower = following()
    follower.append(entries=(listing(3, 1, members_of("abcd")),))
    core = follower.core
    assert (core.peers, core.committed_peers, core.is_changing_members) == (tuple("abcd"), tuple("abc"), True)
    follower.append((3, 1), commit=3)
    assert (core.committed_peers, core.is_changing_members) == (tuple("abcd"), False)


@pytest.mark.parametrize(
    "entry", [Entry(3, 1, COMMAND, listing(3, 1, members_of("b")).data), Entry(3, 1, MEMBERS, b"\xc1")], ids=["command", "junk"]
)
def test_only_a_well_formed_list_of_members_changes_the_voters(entry):
    follower = following()
    assert matches(follower.append(entries=(entry,))) == [3]
    assert follower.core.peers == tuple("abc")


# --- the disk


def test_each_entry_is_acknowledged_when_its_own_write_has_finished():
    follower = following()
    follower.holds_writes = True
    assert follower.append(terms=[1]) == follower.append((3, 1), [1]) == []
    assert written(follower) == [(3, 1)]
    assert matches(follower.finish_write()) == [3]
    assert matches(follower.finish_write()) == [4]


def test_retransmission_of_written_entries_does_not_wait_for_the_write_of_later_ones():
    follower = following()
    follower.append(terms=[1])
    follower.holds_writes = True
    follower.append((3, 1), [1])
    assert matches(follower.append(terms=[1])) == [3]


def test_heartbeats_and_new_rounds_are_answered_at_once_with_what_is_on_disk():
    follower = following()
    follower.holds_writes = True
    ((_, answer),) = follower.append(terms=[1], round=1)
    assert (answer.match, answer.round) == (2, 1)
    assert follower.append((3, 1), [1], round=1) == []
    assert matches(follower.append((4, 1), round=1)) == [2]
    assert matches(follower.finish_write() + follower.finish_write()) == [3, 4]


def test_acknowledgement_that_waits_for_the_disk_is_dropped_when_a_new_term_begins():
    follower = following()
    follower.holds_writes = True
    follower.append(terms=[1])
    follower.append((3, 1), [1])
    follower.receive("c", VoteRequest, 2, 1, term=2, is_handed_over=True)
    assert matches(follower.finish_write() + follower.finish_write()) == []


def test_entry_that_is_replaced_during_its_write_does_not_count_as_written():
    follower = following()
    follower.holds_writes = True
    follower.append(terms=[1])
    follower.append(terms=[2], node="c", term=2)
    follower.finish_write()
    assert matches(follower.append((3, 2), node="c")) == [2]
    assert matches(follower.finish_write()) == [3]


def test_report_of_an_earlier_write_does_not_finish_the_present_one():
    follower = following()
    follower.append(terms=[1])
    assert follower.finish_write() == []
    follower.holds_writes = True
    follower.append((3, 1), [1])
    follower.core.written(follower.writes[0].number, follower.now)
    assert follower.turn() == []


def test_answer_tells_the_leader_how_slow_the_disk_is():
    follower = following()
    follower.holds_writes = True
    follower.append(terms=[1])
    follower.run(1.25 * ELECTION_S)
    ((_, stalled),) = follower.append()
    follower.finish_write()
    ((_, recovered),) = follower.append()
    assert [(answer.sync_ms, answer.is_stalled) for answer in (stalled, recovered)] == [(1_250, True), (1_250, False)]


def test_event_without_consequences_gives_the_actor_nothing_to_do():
    follower = following()
    follower.core.path_changed("c", 1, follower.now)
    assert follower.core.take() is None


def test_messages_that_are_taken_early_are_not_sent_again():
    follower = following()
    follower.core.receive("b", Append(GROUP, IDS["b"], 1, 2, 1, 2, 0), follower.now)
    assert matches(follower.core.take_messages()) == [2]
    assert (follower.core.take_readable(), follower.turn()) == ([], [])
