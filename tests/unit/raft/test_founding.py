"""Who founds a group, when, and with what. The member is at a unless a test says otherwise; node names are single letters."""

from random import Random

import pytest

from majula.raft.effects import Timing
from majula.raft.founding import ANSWER_S, Founding
from majula.raft.messages import NOOP, VERSION, Entry, Hello, HelloAnswer, Members
from tests.unit.raft.leaderless import (
    GROUP,
    NEW_FILE,
    OTHER_GROUP,
    bound,
    empty,
    restored,
    uncommitted,
    with_copy,
    without_group,
)


class Founder:
    """A member that takes part in a founding. It stands in for the elections, and records each founding that they get."""

    def __init__(self, member, answers=None):
        self.member = member
        self.foundings = []
        self.founding = Founding(member, self, Timing(), Random(1))
        self.hears(answers or {})

    def found(self, members, term, now):
        self.foundings.append((members, term))

    def hears(self, answers, now=0.0):
        for node, answer in answers.items():
            self.founding.answered(node, answer, now)

    def greeted(self, now=0.0):
        """The nodes to which the next round of `Hello` goes."""
        self.member.outbox.clear()
        self.founding.begin(now)
        return "".join(node for node, _ in self.member.outbox)


def test_founding_lists_the_files_of_all_members_and_begins_above_all_their_terms():
    founder = Founder(empty(term=2), without_group("b", file=20, term=6) | without_group("c", file=30, term=4))
    ((members, term),) = founder.foundings
    assert (members.ids, members.version, term) == ({"a": ord("a"), "b": 20, "c": 30}, VERSION, 7)
    assert 0 < members.group <= 1 << 60


def test_answers_count_for_one_founding_only():
    founder = Founder(empty(), without_group("bc"))
    founder.hears(without_group("b"))
    assert len(founder.foundings) == 1


def test_group_of_one_is_founded_without_an_answer():
    founder = Founder(empty("a"))
    assert (founder.greeted(), len(founder.foundings)) == ("", 1)


def test_restored_member_founds_a_group_with_the_predecessors_of_its_backup():
    lineage = Members(predecessors=(5, 4), unverified=5, restored_at=50)
    ((members, _),) = Founder(restored(lineage=lineage), without_group("bc")).foundings
    assert (members.predecessors, members.unverified, members.restored_at) == ((5, 4), 5, 50)


@pytest.mark.parametrize(
    ("member", "answers", "founds"),
    [
        pytest.param(empty("cba"), without_group("bc"), True, id="first name"),
        pytest.param(empty("bac", me="b"), without_group("ac", to="b"), False, id="second name"),
        pytest.param(restored(me="b"), without_group("ac", to="b", restored=49), True, id="newest backup"),
        pytest.param(restored(), without_group("bc", restored=51), False, id="older backup"),
        pytest.param(empty("bac", me="b"), without_group("ac", "", to="b", version=1), True, id="first in a file of version 1"),
        pytest.param(empty("bac"), without_group("bc", "", version=1), False, id="second in a file of version 1"),
    ],
)
def test_founder_is_the_member_with_the_newest_backup_or_else_the_first(member, answers, founds):
    assert bool(Founder(member, answers).foundings) == founds


def test_group_has_the_version_of_its_oldest_member():
    ((members, _),) = Founder(empty(), without_group("b") | without_group("c", "", version=1)).foundings
    assert members.version == 1


@pytest.mark.parametrize(
    "of_c",
    [
        pytest.param({}, id="silent"),
        pytest.param(with_copy("c"), id="belongs to a group"),
        pytest.param(without_group("c", "ac"), id="other peers"),
        pytest.param(without_group("c", to="z"), id="answers a former file"),
    ],
)
def test_founding_needs_the_consent_of_each_member(of_c):
    founder = Founder(empty(), without_group("b") | of_c)
    assert not founder.foundings
    founder.hears(without_group("c"))
    assert founder.foundings


@pytest.mark.parametrize(
    ("member", "founds"),
    [
        pytest.param(bound(), False, id="has a group"),
        pytest.param(uncommitted(last=2), False, id="may have a group"),
        pytest.param(uncommitted(last=1), True, id="has an abandoned founding"),
        pytest.param(empty(is_returning=True), False, id="returns from an archive"),
        pytest.param(restored(is_returning=True), True, id="returns with a backup"),
    ],
)
def test_member_founds_no_group_in_the_place_of_one_that_may_have_keys(member, founds):
    assert bool(Founder(member, without_group("bc")).foundings) == founds


def test_learner_founds_nothing():
    assert not Founder(restored("bc"), without_group("bc", "bc")).foundings


def test_founding_waits_until_the_log_is_on_disk():
    member = empty()
    member.append((Entry(1, 1, NOOP, b""),))
    founder = Founder(member, without_group("bc"))
    assert not founder.foundings
    member.written(member.take_write().number)
    founder.greeted()
    assert founder.foundings


def test_member_that_follows_a_leader_founds_nothing():
    founder = Founder(empty("a"))
    founder.member.leader = "b"
    founder.greeted()
    assert not founder.foundings


def test_answers_end_with_the_first_leader_and_later_ones_are_ignored():
    founder = Founder(empty(), without_group("b"))
    founder.member.leader = "c"
    founder.founding.end()
    founder.hears(without_group("c"))
    assert founder.founding.answers == {}


@pytest.mark.parametrize(("age_s", "founds"), [(ANSWER_S - 0.1, True), (ANSWER_S + 0.1, False)])
def test_old_consent_does_not_count(age_s, founds):
    founder = Founder(empty(), without_group("b"))
    founder.greeted(now=age_s)
    founder.hears(without_group("c"), now=age_s)
    assert bool(founder.foundings) == founds


@pytest.mark.parametrize(
    ("member", "answers", "greeted"),
    [
        pytest.param(bound(), with_copy("b", "abd"), "bcd", id="voters of its group"),
        pytest.param(bound(), with_copy("b", "abd", group=OTHER_GROUP), "bc", id="voters of another group"),
        pytest.param(empty(), with_copy("b", "abd"), "bcd", id="voters of a group that it may join"),
        pytest.param(empty(), without_group("b", "abd"), "bc", id="peers in a file"),
    ],
)
def test_member_also_greets_the_voters_that_its_group_names(member, answers, greeted):
    assert Founder(member, answers).greeted() == greeted


@pytest.mark.parametrize(
    ("member", "group", "backup", "last"),
    [(bound(), GROUP, 0, 5), (uncommitted(last=1), 0, 0, 1), (restored(), 0, 50, 50)],
    ids=["founded", "only the first entry", "restored"],
)
def test_answer_to_a_hello_names_the_group_the_backup_and_the_end_of_the_log(member, group, backup, last):
    Founder(member).founding.answer("b", Hello(0, NEW_FILE, 0))
    assert member.outbox == [("b", HelloAnswer(group, ord("a"), 1, NEW_FILE, backup, VERSION, tuple("abc"), last, 1))]
