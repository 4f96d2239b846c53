"""The leadership of a founder, from the founding entry until every member has it."""

import pytest

from majula.raft.core import NotLeader
from majula.raft.messages import Append, Hello
from tests.unit.raft.scripted import (
    EMPTY,
    HEARTBEAT_S,
    NEW_DISK,
    RESTORED,
    Scripted,
    founding,
    leading,
    on_disk,
    only,
    receivers,
)


def test_founder_adds_nothing_until_all_members_have_the_founding_entry():
    founder = founding()
    founder.acknowledge("b", 1, group=0)
    founder.acknowledge("c", 0, group=0)
    with pytest.raises(NotLeader):
        founder.propose()
    assert founder.applied == []
    founder.acknowledge("c", 1, group=0)
    assert founder.core.propose(b"x", founder.now) == 3


def test_founder_sends_the_founding_entry_with_its_first_message():
    founder = Scripted(RESTORED)
    founder.answer_hello("b", group=0)
    sent = only(Append, founder.answer_hello("c", group=0))
    assert [(node, [entry.index for entry in message.entries]) for node, message in sent] == [("b", [51]), ("c", [51])]


def test_founding_entry_replaces_that_of_an_abandoned_founding():
    founder = founding(on_disk(terms=[1], applied=0))
    assert [(entry.index, entry.term) for entry in founder.writes[0].entries] == [(1, 2)]
    for node in "bc":
        founder.acknowledge(node, 1, group=0)
    assert founder.core.propose(b"x", founder.now) == 3


@pytest.mark.parametrize(("changes", "leader"), [({}, "a"), ({"member": NEW_DISK}, "")])
def test_founder_gives_up_if_a_member_answers_with_another_disk(changes, leader):
    founder = founding()
    founder.acknowledge("b", 1, group=0, **changes)
    founder.run(HEARTBEAT_S)
    assert founder.core.leader == leader


def test_founding_entry_on_another_disk_does_not_end_the_founding():
    founder = founding()
    founder.acknowledge("b", 1, group=0)
    founder.acknowledge("c", 1, group=0, member=NEW_DISK)
    assert founder.core.role == "founding"


def test_founder_whose_peers_change_gives_up_and_fails_its_reads():
    founder = founding()
    founder.read("x")
    founder.core.configure(tuple("abd"), founder.now)
    founder.turn()
    assert (founder.core.leader, founder.lost) == ("", ["x"])


def test_founding_that_waits_for_the_disk_ends_when_the_peers_change():
    founder = Scripted(EMPTY)
    founder.holds_writes = True
    for node in "bc":
        founder.answer_hello(node, group=0)
    founder.core.configure(tuple("abd"), founder.now)
    assert (founder.finish_write(), founder.core.leader) == ([], "")


def test_leader_of_a_founded_group_stays_when_its_peers_change():
    leader = leading()
    leader.core.configure(tuple("abd"), leader.now)
    assert (leader.core.is_leader, leader.core.peers) == (True, tuple("abc"))


@pytest.mark.parametrize(("stored", "life", "greeted"), [(EMPTY, 1, "bc"), (EMPTY, 0, ""), (on_disk(), 1, "")])
def test_member_that_waits_for_the_founding_says_hello_as_soon_as_another_one_starts(stored, life, greeted):
    member = Scripted(stored)
    member.run(0.1)
    member.path_changed("c", life)
    assert receivers(Hello, member.run(0)) == greeted
