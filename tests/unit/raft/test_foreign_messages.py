"""Messages that no correct member sends: they must not end the actor, nor make a node of no member count."""

from __future__ import annotations

from random import Random

import pytest

from majula.errors import ProtocolError
from majula.raft.core import MAX_TERMS_AHEAD
from majula.raft.messages import (
    AnyMessage,
    Append,
    AppendAnswer,
    Campaign,
    Entry,
    Hashes,
    Hello,
    HelloAnswer,
    Members,
    SnapshotHeader,
    Vote,
    VoteRequest,
    decode_message,
    encode_members,
    encode_message,
)
from tests.unit.raft.group import Group
from tests.unit.raft.scripted import OTHER_GROUP, Scripted, leading, on_disk

NUMBERS = (0, 1, 2, 3, 4, 5, 9, 100, 2**31, 2**62)


def any_message(random: Random, group: Group) -> AnyMessage:
    """Any kind, with numbers that are likely to hit something."""

    def number() -> int:
        return random.choice(NUMBERS)

    known = group["a"].core.snapshot()
    members = [number(), *(node.member for node in group.nodes.values())]
    head = random.choice((known.group, known.group, number())), random.choice(members), random.choice((known.term, number()))
    is_true = random.random() < 0.5
    first = number()
    data = random.choice((b"", b"x", encode_members(Members(number(), {"b": number()}))))
    entries = tuple(Entry(min(first + at, 2**62), number(), number(), data) for at in range(random.randrange(4)))
    messages: tuple[AnyMessage, ...] = (
        Hello(*head, is_true),
        HelloAnswer(*head, random.choice(members)),
        VoteRequest(*head, number(), number(), is_true, random.random() < 0.5),
        Vote(*head, random.choice((known.term, number())), is_true, random.random() < 0.5),
        Append(*head, random.choice((first - 1, number())) if first else 0, number(), number(), number(), entries),
        AppendAnswer(*head, number(), number(), number() if is_true else None, number()),
        Campaign(*head),
        SnapshotHeader(*head, number(), number(), Members(number(), {"a": 1})),
    )
    return random.choice(messages)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(30))
def test_no_message_raises(seed: int) -> None:
    random = Random(seed)
    group = Group("a", "b", "c", learners=["d"], seed=seed)
    group.run(random.choice((0.0, 0.002, 0.5)))
    for _ in range(300):
        node = group[random.choice("abcd")]
        message = decode_message(encode_message(any_message(random, group)))
        node.core.receive(random.choice(["a", "b", "c", "d", "stranger"]), message, group.now)
        if random.random() < 0.3:
            group.run(random.choice((0.0, 0.01, 1.0)))


def test_messages_of_strangers_are_ignored_and_counted() -> None:
    group = Group("a", "b", "c")
    group.write(b"1")
    core = group["a"].core
    known = core.snapshot()
    core.receive("stranger", VoteRequest(known.group, 1, known.term + 1, 100, 100, is_handed_over=True), group.now)
    assert core.is_leader
    assert core.ignored == 1


@pytest.mark.parametrize("body", [b"", b"\x90", b"\x93\x05\x01\x02", b"\xff", encode_message(Campaign(-1, 0, 0))])
def test_malformed_message_is_refused(body: bytes) -> None:
    with pytest.raises(ProtocolError):
        decode_message(body)


@pytest.mark.parametrize(
    ("kind", "fields", "changes"),
    [
        (Append, (2, 1, 9, 0), {"group": OTHER_GROUP}),
        (Append, (2, 1, 9, 0), {"term": 2 + MAX_TERMS_AHEAD}),
        (VoteRequest, (9, 9), {"group": OTHER_GROUP}),
        (VoteRequest, (9, 9), {"group": 0}),
        (AppendAnswer, (0, 0), {"group": OTHER_GROUP}),
        (Hashes, ((),), {}),
    ],
)
def test_message_of_another_group_or_with_an_absurd_term_changes_nothing(kind, fields, changes):
    member = Scripted()
    assert member.receive("b", kind, *fields, **{"term": 5} | changes) == []
    assert (member.core.term, member.core.leader, member.core.ignored) == (1, "", 1)


def test_member_follows_no_leader_without_a_group_even_before_its_founding():
    member = Scripted(on_disk(terms=[1], applied=0))
    assert member.append(group=0) == []
    assert (member.core.leader, member.core.ignored) == ("", 1)


def test_answer_to_a_hello_does_not_change_the_term():
    member = Scripted()
    member.answer_hello("b", group=OTHER_GROUP, term=9)
    assert (member.core.term, member.core.ignored) == (1, 0)


def test_leader_ignores_and_counts_a_second_leader_of_its_term():
    leader = leading()
    assert leader.append((3, 2), [2]) == []
    assert (leader.core.leader, leader.core.ignored) == ("a", 1)


def test_configured_peer_that_the_log_does_not_list_is_trusted_only_while_there_is_no_leader():
    member = Scripted(peers="abd")
    assert [node for node in "bcde" if member.core.trusts(node)] == list("bcd")
    member.append()
    assert [node for node in "bcde" if member.core.trusts(node)] == list("bc")


def test_leader_stays_trusted_although_the_entry_that_lists_it_has_not_arrived():
    member = Scripted(peers="abd")
    member.append(node="d")
    member.append(terms=[1], node="d", commit=3)
    assert member.applied == [3]
