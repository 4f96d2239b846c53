"""What a member without a leader tells the operator. It is at a, and node names are single letters."""

import pytest

from majula.raft.problems import problem_without_leader
from tests.unit.raft.leaderless import NEW_FILE, OTHER_GROUP, bound, empty, restored, uncommitted, with_copy, without_group


def problem(member, answers):
    """The kind and the text; empty: there is no problem."""
    found = problem_without_leader(member, answers, name="g", path="db")
    return f"{found.kind}: {found.text}" if found else ""


def foreign(nodes, peers="abc", **more):
    return with_copy(nodes, peers, group=OTHER_GROUP, **more)


@pytest.mark.parametrize(
    ("member", "answers"),
    [
        pytest.param(empty(), without_group("bc"), id="founding"),
        pytest.param(restored(), without_group("bc"), id="founding from a backup"),
        pytest.param(bound(), with_copy("bc"), id="election"),
        pytest.param(bound(), with_copy("b"), id="election without one voter"),
        pytest.param(bound(), with_copy("b") | without_group("c"), id="election beside a lost disk"),
        pytest.param(empty(), with_copy("bc"), id="own disk lost"),
        pytest.param(empty("abcde"), with_copy("bcd", "abcde"), id="own disk lost, and one voter away"),
    ],
)
def test_founding_or_election_that_can_succeed_is_no_problem(member, answers):
    assert problem(member, answers) == ""


# --- another group of this name


def test_backup_that_was_restored_beside_the_living_group_names_its_nodes():
    text = problem(restored(), with_copy("c") | without_group("b"))
    assert text.startswith("restored_beside: db was restored from a backup, but the group still exists at c.")


@pytest.mark.parametrize(
    ("member", "answers"),
    [
        pytest.param(bound(), foreign("cb"), id="voter"),
        pytest.param(bound("bcd"), foreign("b") | without_group("c"), id="learner"),
    ],
)
def test_member_whose_group_cannot_go_on_beside_another_names_both(member, answers):
    assert problem(member, answers).startswith(
        "mismatch: b is a member of a group that was restored or founded anew (0000000000000008), and a of another one"
        " (0000000000000007)."
    )


@pytest.mark.parametrize(
    ("member", "answers"),
    [
        pytest.param(bound(), foreign("b") | with_copy("c"), id="the other voters are a majority"),
        pytest.param(bound("bcd"), foreign("bc") | with_copy("d", "bcd"), id="a learner still sees its group"),
        pytest.param(uncommitted(last=2), foreign("bc"), id="it knows of no commit"),
    ],
)
def test_member_is_not_told_to_give_up_its_copy_without_need(member, answers):
    assert not problem(member, answers).startswith("mismatch")


def test_log_of_another_group_counts_neither_as_a_vote_nor_as_a_copy():
    text = problem(bound(), foreign("b", last=99))
    assert text.startswith("no_majority: no majority of a, b, c is here; missing: b, c.")
    assert "The copy at a ends in term 1 with entry 5" in text


# --- other peers


def test_founding_names_the_first_node_whose_file_has_other_peers():
    assert problem(empty(), without_group("d", "ad") | without_group("b", "cba") | without_group("c", "ac")) == (
        "mismatch: the peers at a are a, b, c, but those at c are a, c: the group begins when `peers` is the same in all their"
        " files"
    )


def test_new_member_that_the_group_does_not_list_is_told_how_to_join():
    assert problem(empty(), with_copy("bc", "bc")).endswith("but those at b are b, c: run `majula raft members add g a`")


@pytest.mark.parametrize(
    ("member", "answers"),
    [
        pytest.param(empty(), with_copy("bc", "abcd"), id="the group lists it"),
        pytest.param(empty(), without_group("bc", ""), id="version 1 names no peers"),
        pytest.param(empty("bc"), with_copy("bc", "bcd"), id="learner"),
        pytest.param(bound(), with_copy("b") | without_group("c", "cd"), id="its log decides"),
    ],
)
def test_other_peers_matter_only_to_a_voter_that_waits_for_its_group(member, answers):
    assert problem(member, answers) == ""


# --- lost disks


@pytest.mark.parametrize(
    ("member", "answers", "lost", "newest"),
    [
        pytest.param(bound(), without_group("bc"), "b, c", "a", id="at the last copy"),
        pytest.param(empty(), with_copy("c") | without_group("b"), "a, b", "c", id="at an empty member"),
        pytest.param(empty(), with_copy("c") | without_group("b", restored=50), "a, b", "c", id="a backup is no log"),
        pytest.param(bound("ab"), without_group("b", "ab"), "b", "a", id="half of the voters"),
        pytest.param(bound(file=NEW_FILE), with_copy("b") | without_group("c"), "a, c", "a", id="own file not readmitted"),
        pytest.param(bound(), with_copy("bc", file=NEW_FILE), "b, c", "a", id="other files not readmitted"),
        pytest.param(empty("abc"), with_copy("c", "ac") | without_group("b", last=1), "a", "c", id="voters of the newest log"),
        pytest.param(empty(), with_copy("c", "") | without_group("b"), "a, b", "c", id="version 1 names no voters"),
        pytest.param(
            bound("abcd", last=9),
            with_copy("b", "abcd", last=6, term=2) | without_group("cd", "abcd"),
            "c, d",
            "b",
            id="later term before longer log",
        ),
    ],
)
def test_lost_majority_names_the_lost_disks_and_the_newest_copy(member, answers, lost, newest):
    text = problem(member, answers)
    assert text.startswith(f"majority_lost: the data of {lost} is lost, so no majority is left. {newest} has the newest copy: ")
    assert text.endswith(f"`majula raft restore g OLD CONFIG` at {newest}")


def test_lost_majority_warns_that_a_silent_voter_may_have_later_writes():
    text = problem(bound("abcde"), without_group("bcd", "abcde"))
    assert text.startswith("majority_lost: the data of b, c, d is lost")
    assert "The copy at a ends in term 1 with entry 5; e may have later writes" in text


@pytest.mark.parametrize(
    ("member", "answers"),
    [
        pytest.param(bound(), with_copy("bc", last=9, file=NEW_FILE), id="an older log may lack readmissions"),
        pytest.param(empty(), with_copy("b") | without_group("c", last=1), id="the first entry gives another a vote"),
        pytest.param(uncommitted(last=1), with_copy("b") | without_group("c"), id="the first entry gives it a vote"),
        pytest.param(empty(), with_copy("b"), id="a silent voter may have its disk"),
    ],
)
def test_disk_is_not_called_lost_without_proof(member, answers):
    assert not problem(member, answers).startswith("majority_lost")


def test_members_that_all_return_from_archives_are_told_where_the_backup_is():
    text = problem(empty(is_returning=True), without_group("bc"))
    assert text.startswith("majority_lost: this machine was restored, and no member has the keys of the group.")
    assert "has BACKUP as raft/g" in text


@pytest.mark.parametrize(
    ("member", "answers"),
    [
        pytest.param(restored(is_returning=True), without_group("bc"), id="own backup"),
        pytest.param(uncommitted(last=1, is_returning=True), without_group("bc"), id="own entry"),
        pytest.param(empty(is_returning=True), without_group("b") | without_group("c", restored=50), id="backup of another"),
        pytest.param(empty(is_returning=True), with_copy("bc"), id="copies of others"),
        pytest.param(empty(is_returning=True), without_group("b"), id="silent member"),
    ],
)
def test_returning_member_does_not_give_the_keys_up_while_one_may_have_them(member, answers):
    assert not problem(member, answers).startswith("majority_lost")


# --- absent members


def test_founding_names_the_missing_members():
    text = problem(empty("abcd"), without_group("c", "abcd"))
    assert text == "founding: the group begins when all members are here; missing: b, d"


@pytest.mark.parametrize(
    ("member", "answers", "missing"),
    [
        pytest.param(bound(), {}, "b, c", id="alone"),
        pytest.param(bound(), without_group("b"), "c", id="an empty member has no vote"),
        pytest.param(bound(), with_copy("x"), "b, c", id="a learner has no vote"),
        pytest.param(empty(), with_copy("b"), "c", id="it is empty itself"),
        pytest.param(bound(file=NEW_FILE), with_copy("b"), "c", id="it is not readmitted"),
    ],
)
def test_missing_majority_names_the_absent_voters(member, answers, missing):
    text = problem(member, answers)
    assert text.startswith(f"no_majority: no majority of a, b, c is here; missing: {missing}. Only if they are lost for good")
    assert f"; {missing} may have later writes" in text
