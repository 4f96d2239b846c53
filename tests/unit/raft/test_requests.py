"""What clients get from the state of a group: pages that fit into a message, and whole writes."""

from __future__ import annotations

from contextlib import nullcontext

import msgspec
import pytest

from majula.errors import Compacted, Conflict, InvalidRequest, LimitReached
from majula.raft import operations as raft
from majula.raft import requests
from majula.raft.commands import Check, Command, Delete, DeletePrefix, Put, PutLeased, Renew, Step, encode_command
from majula.raft.messages import COMMAND, Entry, Members
from majula.raft.problems import identity
from majula.raft.rows import ROW_BYTES, Row
from majula.raft.state import CHANGES_KEPT, CLEARED, Outcome, State, Summary
from majula.wire.headers import MSGPACK, RAW

MIB = 1 << 20


class Group:
    """A group of one, without a log."""

    def __init__(self, limit_bytes: int = 100 * MIB) -> None:
        self.state, self.limit_bytes = State(), limit_bytes

    def write(self, *changes: raft.Change) -> Conflict | LimitReached | None:
        index = self.state.revision + 1
        command = Command(b"%d" % index, requests.changes_of(raft.WriteRequest("g", changes)), self.limit_bytes)
        outcome = self.state.apply(Entry(index, 1, COMMAND, encode_command(command)))
        return requests.refusal(outcome, "g", self.limit_bytes)

    def changes(self, after: int, prefix: str = "", limit: int = 1_000) -> raft.ChangesAnswer:
        return requests.changes(self.state, raft.ChangesRequest("g", after, prefix, limit))


@pytest.mark.parametrize("value", [b"\x00\xff", None, 1.5, "text", [1, {"a": [True]}]])
def test_value_comes_back_as_it_was(value: object) -> None:
    group = Group()
    group.write(raft.Change("k", value))
    answer = msgspec.msgpack.decode(msgspec.msgpack.encode(requests.get(group.state, "k", 0.0)))
    assert answer["value"] == value and type(answer["value"]) is type(value)


def test_pages_of_a_scan_have_each_key_once_and_end() -> None:
    group = Group()
    for at in range(7):
        group.write(raft.Change(f"k{at}", bytes(200_000)))
    group.write(raft.Change("l", 1))
    pages, after = [], ""
    while True:
        answer = requests.scan(group.state, raft.ScanRequest("g", "k", after, limit=3), 0.0, 0.0)
        pages.append([line.key for line in answer.keys])
        if not answer.more:
            break
        after = answer.keys[-1].key
    assert pages == [["k0", "k1"], ["k2", "k3"], ["k4", "k5"], ["k6"]]


def test_value_that_is_larger_than_a_page_is_a_page() -> None:
    group = Group()
    for key in "ab":
        group.write(raft.Change(key, bytes(2 * MIB)))
    answer = requests.scan(group.state, raft.ScanRequest("g"), 0.0, 0.0)
    assert [line.key for line in answer.keys] == ["a"] and answer.more
    assert [line.key for line in group.changes(0).changes] == ["a"]


def test_changes_of_one_write_stay_together_and_none_is_left_out() -> None:
    group = Group()
    for at in range(5):
        group.write(*(raft.Change(f"k{at}.{part}", bytes(90_000)) for part in range(4)))
    group.write(raft.Change("k0.0", delete=True))
    found: list[tuple[int, int]] = []
    after = 0
    while after < group.state.revision:
        answer = group.changes(after)
        revisions = [line.revision for line in answer.changes]
        found += [(revision, revisions.count(revision)) for revision in dict.fromkeys(revisions)]
        after = answer.at
    assert found == [(1, 4), (2, 4), (3, 4), (4, 4), (5, 4), (6, 1)]
    assert group.changes(5).changes[0].deleted


def test_changes_without_a_match_go_on_after_the_present_revision() -> None:
    group = Group()
    group.write(raft.Change("a", 1))
    assert group.changes(0, "b") == raft.ChangesAnswer((), 1)


def test_refusals_name_the_key_the_revision_and_the_limit() -> None:
    group = Group(limit_bytes=10)
    group.write(raft.Change("a", 1))
    refused = group.write(raft.Change("a", 2, expected=7))
    assert isinstance(refused, Conflict) and refused.detail == {"key": "a", "revision": 1}
    refused = group.write(raft.Change("b", 1, expected=7))
    assert isinstance(refused, Conflict) and "does not exist" in refused.message
    assert isinstance(group.write(raft.Change("b", bytes(20))), LimitReached)
    assert group.write(raft.Change("a", delete=True)) is None


def test_changes_that_exceed_a_page_continue_on_the_next_one() -> None:
    group = Group()
    for key in "abc":
        group.write(raft.Change(key, bytes(200_000)))
    first = group.changes(0)
    assert [line.key for line in (*first.changes, *group.changes(first.at).changes)] == ["a", "b", "c"]


def test_watch_that_waited_is_not_compacted_by_changes_of_other_keys() -> None:
    group = Group()
    for _ in range(CHANGES_KEPT + 1):
        group.write(raft.Change("busy", 1))
    before = group.state.revision
    group.write(raft.Change("quiet", 1))
    answer = requests.changes(group.state, raft.ChangesRequest("g", 0, "quiet"), unchanged_until=before)
    assert [line.key for line in answer.changes] == ["quiet"]


def test_changes_end_at_their_limit_and_continue_there() -> None:
    group = Group()
    for key in "abc":
        group.write(raft.Change(key, 1))
    assert [group.changes(0, limit=limit).at for limit in (1, 2, 9)] == [1, 2, 3]


def test_write_that_is_larger_than_a_page_is_a_page_of_changes() -> None:
    group = Group()
    group.write(*(raft.Change(key, bytes(200_000)) for key in "abcd"))
    group.write(raft.Change("e", 1))
    answer = group.changes(0)
    assert ([line.key for line in answer.changes], answer.at) == (list("abcd"), 1)


def test_page_of_many_small_keys_leaves_space_for_their_encoding() -> None:
    state = State()
    state.load([Row(f"{number:04}", bytes(96), RAW, 0) for number in range(6_000)])
    answer = requests.scan(state, raft.ScanRequest("g", limit=10_000), 0.0, 0.0)
    assert len(answer.keys) == requests.ANSWER_BYTES // (100 + ROW_BYTES)


TOKEN = f"{12:018}-a"


@pytest.mark.parametrize(
    ("change", "step"),
    [
        (raft.Change("k", b"v", expected=3), Put("k", b"v", RAW, 3)),
        (raft.Change("k", 1, expected=3, ttl_s=0.1001), PutLeased("k", b"\x01", MSGPACK, 3, 101)),
        (raft.Change("k", delete=True, expected=3), Delete("k", 3)),
        (raft.Change("k", delete=True, prefix=True), DeletePrefix("k")),
        (raft.Change("k", renew=True, expected=3), Renew("k", 3)),
        (raft.Change("k", check=True, expected=3), Check("k", 3)),
        (raft.Change("k", check=True, token=TOKEN), Check("k", counter=12)),
    ],
)
def test_each_kind_of_change_gets_into_the_log_with_its_condition(change: raft.Change, step: Step) -> None:
    assert requests.changes_of(raft.WriteRequest("g", (change,))) == (step,)


def test_put_and_delete_are_writes_of_one_change() -> None:
    assert requests.changes_of(raft.PutRequest("g", "k", b"v", 3, ttl_s=2)) == (PutLeased("k", b"v", RAW, 3, 2_000),)
    assert requests.changes_of(raft.DeleteRequest("g", "k", 3)) == (Delete("k", 3),)


@pytest.mark.parametrize(
    ("change", "text"),
    [
        (raft.Change("k", 1, renew=True), "cannot have `value` beside `renew`"),
        (raft.Change("k", 1, token=TOKEN), "cannot have `token` beside `value`"),
        (raft.Change("k", prefix=True), "`prefix` in the change of 'k' needs `delete`"),
        (raft.Change("k", check=True, token="12"), "'12' is no fencing token"),
    ],
)
def test_refused_change_names_the_field(change: raft.Change, text: str) -> None:
    with pytest.raises(InvalidRequest, match=text):
        requests.changes_of(raft.WriteRequest("g", (change,)))


@pytest.mark.parametrize(
    ("change", "text", "revision"),
    [
        (raft.Change("plain", renew=True), "has no TTL", 1),
        (raft.Change("gone", renew=True), "has expired or does not exist", 0),
        (raft.Change("plain", check=True, token=TOKEN), "does not record this duty", 1),
        (raft.Change("gone", check=True, token=TOKEN), "does not record this duty", 0),
    ],
)
def test_write_without_its_lease_or_duty_is_a_conflict(change: raft.Change, text: str, revision: int) -> None:
    group = Group()
    group.write(raft.Change("plain", 1))
    refused = group.write(change)
    assert isinstance(refused, Conflict) and text in refused.message
    assert refused.detail == {"key": change.key, "revision": revision}


@pytest.mark.parametrize(
    ("outcome", "deleted", "more"),
    [(Outcome(4), None, None), (Outcome(4, CLEARED, "", 2), 2, False), (Outcome(4, CLEARED, "left", 2), 2, True)],
)
def test_only_a_delete_by_prefix_is_answered_with_a_count(outcome: Outcome, deleted: int | None, more: bool | None) -> None:
    assert requests.written(outcome, "2/3") == raft.WriteAnswer(4, "2/3", deleted, more)


def test_get_tells_a_missing_key_from_one_with_a_ttl() -> None:
    group = Group()
    group.write(raft.Change("k", b"v", ttl_s=5))
    assert requests.get(group.state, "missing", 0.5) == raft.GetAnswer(None, 0, 1, 0.5)
    assert requests.get(group.state, "k", 0.5, 3.0) == raft.GetAnswer(b"v", 1, 1, 0.5, 5.0, 3.0)


@pytest.mark.parametrize(
    ("members", "fields", "refusal"),
    [
        (Members(7), {"after": 5}, ""),
        (Members(7), {"after": 5, "origin": identity(7)}, ""),
        (Members(9, predecessors=(8, 7)), {"after": 5, "origin": identity(7)}, ""),
        (Members(), {"after": 5, "origin": identity(7)}, ""),
        (Members(8), {"after": 5, "origin": identity(7)}, "was founded anew since revision 5"),
        (Members(7), {"after": 6}, "only at revision 5"),
        (Members(7), {"after": 6, "local": True}, ""),
    ],
)
def test_watch_continues_only_with_a_revision_of_this_group_or_its_predecessors(
    members: Members, fields: dict, refusal: str
) -> None:
    with pytest.raises(Compacted, match=refusal) if refusal else nullcontext():
        requests.check_same_group(State(Summary(revision=5, members=members)), raft.ChangesRequest("g", **fields))


def test_backup_has_more_parts_until_the_last() -> None:
    group = Group()
    group.write(raft.Change("k", 1))
    answers = [requests.backup(group.state.copy(), 3, position) for position in (0, 1)]
    assert [(answer.copy, answer.at, answer.position, answer.more) for answer in answers] == [(3, 1, 1, True), (3, 1, 2, False)]
