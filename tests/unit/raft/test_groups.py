"""The tables that say where the members of each group run, as the broker of one node merges them."""

import msgspec
import pytest
from msgspec.msgpack import encode

from majula import roles
from majula.raft.groups import TOMBSTONE, GroupMerge, Member, Tombstone, decode_tombstone

ROLE = roles.RAFT_GROUPS + "g"
MEMBER = encode(Member("g", identity=1))
DESTROYED = "g" + TOMBSTONE
MALFORMED = [
    pytest.param(b"\xc1", id="no msgpack"),
    pytest.param(encode(Member("other")), id="another group"),
    pytest.param(encode(Member("g", node="x")), id="speaks for another node"),
    pytest.param(encode(Member("g", problem="x" * 16_384)), id="too long"),
]


@pytest.fixture
def merge():
    return GroupMerge()


def identities(changes):
    return decode_tombstone(changes[DESTROYED]).identities


# --- members at this node


@pytest.mark.parametrize("end", [lambda merge: merge.apply(ROLE, {}, ["g"]), lambda merge: merge.owner_lost(ROLE)])
def test_member_is_announced_until_its_actor_removes_it_or_ends(merge, end):
    assert merge.apply(ROLE, {"g": MEMBER}, ()) == {"g": MEMBER}
    assert merge.for_mesh("g") == MEMBER
    assert (end(merge), merge.for_mesh("g")) == ({"g": None}, None)
    assert end(merge) == {}


def test_actor_speaks_only_for_its_own_group(merge):
    merge.apply(ROLE, {"g": MEMBER}, ())
    assert merge.apply(ROLE, {"other": encode(Member("other"))}, ["third"]) == {}
    assert merge.apply(roles.RAFT_GROUPS + "other", {}, ["g"]) == {}
    assert (merge.for_mesh("g"), merge.for_mesh("other"), merge.unreadable) == (MEMBER, None, 0)


@pytest.mark.parametrize("value", MALFORMED)
def test_malformed_entry_of_an_actor_is_counted_and_ignored(merge, value):
    assert merge.apply(ROLE, {"g": value}, ()) == {}
    assert (merge.for_mesh("g"), merge.unreadable) == (None, 1)


# --- members at other nodes


def test_member_of_another_node_gets_the_name_of_that_node_until_it_is_removed(merge):
    named = encode(Member("g", identity=1, node="a"))
    assert merge.apply_mesh({"a\ng": MEMBER}, ()) == {"a\ng": named}
    assert (merge.others("g"), merge.for_mesh("g")) == ({"a": named}, None)
    assert merge.apply_mesh({}, ["a\ng"]) == {"a\ng": None}
    assert merge.apply_mesh({}, ["a\ng"]) == {}


@pytest.mark.parametrize("value", MALFORMED)
def test_malformed_entry_of_another_node_is_counted_and_removes_its_former_one(merge, value):
    merge.apply_mesh({"a\ng": MEMBER, "b\ng": MEMBER}, ())
    assert merge.apply_mesh({"a\ng": value}, ()) == {"a\ng": None}
    assert (list(merge.others("g")), merge.unreadable) == (["b"], 1)


def test_voters_are_the_other_nodes_whose_members_are_not_learners(merge):
    merge.apply_mesh({"l\ng": encode(Member("g", is_learner=True))}, ())
    assert merge.voters_entry("g") is None
    merge.apply_mesh({"b\ng": MEMBER, "a\ng": MEMBER}, ())
    assert msgspec.msgpack.decode(merge.voters_entry("g")) == ["a", "b"]


# --- tombstones


def test_tombstone_names_the_latest_destroyed_copies_each_once(merge):
    merge.destroy("g", [1, 2])
    assert identities(merge.destroy("g", [3, 1])) == (0, 3, 1, 2)
    assert identities(merge.destroy("g", range(100, 200))) == (0, *range(100, 131))


def test_new_member_limits_the_tombstone_to_other_identities(merge):
    merge.destroy("g", [1, 2])
    assert identities(merge.apply(ROLE, {"g": MEMBER}, ())) == (2,)
    assert merge.apply(ROLE, {"g": MEMBER}, ()) == {"g": MEMBER}


def test_node_forgets_its_oldest_tombstone_beyond_32(merge):
    for group in ("g", *map(str, range(31))):
        assert list(merge.destroy(group, [1])) == [group + TOMBSTONE]
    assert merge.destroy("last", [1])[DESTROYED] is None
    assert merge.for_mesh(DESTROYED) is None


def test_tombstone_of_another_node_is_passed_on_but_is_no_member(merge):
    key = "a\n" + DESTROYED
    value = encode(Tombstone((0, 1)))
    assert merge.apply_mesh({key: value}, ()) == {key: value}
    assert merge.apply_mesh({}, [key]) == {key: None}
    assert (merge.take_changed(), merge.unreadable) == (set(), 0)


@pytest.mark.parametrize(
    ("key", "value"),
    [
        pytest.param(DESTROYED, b"\xc1", id="no msgpack"),
        pytest.param(DESTROYED, encode(Tombstone(tuple(range(33)))), id="too many identities"),
        pytest.param(DESTROYED, encode({"identities": [1], "more": bytes(16_384)}), id="too long"),
        pytest.param(DESTROYED, encode(Member(DESTROYED)), id="member in the place of a tombstone"),
        pytest.param("g", encode(Tombstone((1,))), id="tombstone in the place of a member"),
    ],
)
def test_malformed_tombstone_of_another_node_is_counted_and_ignored(merge, key, value):
    assert merge.apply_mesh({f"a\n{key}": value}, ()) == {}
    assert merge.unreadable == 1


# --- restored groups


@pytest.mark.parametrize(
    ("member", "outranks"),
    [
        pytest.param(Member("g", identity=1), True, id="the original"),
        pytest.param(Member("g", identity=3, predecessors=(1,)), True, id="a restore by the operator"),
        pytest.param(Member("g", identity=3, unverified=1, restored_at=49), True, id="an earlier restore of a machine"),
        pytest.param(Member("g", identity=3, predecessors=(1,), unverified=1, restored_at=51), False, id="a later one"),
        pytest.param(Member("g", identity=0, predecessors=(1,)), False, id="not founded"),
        pytest.param(Member("g", identity=2, predecessors=(1,)), False, id="the same group"),
        pytest.param(Member("g", identity=3), False, id="an unrelated group"),
    ],
)
def test_restore_of_a_machine_is_outranked_only_by_a_group_that_continues_its_archive(member, outranks):
    assert member.outranks(Member("g", identity=2, predecessors=(1,), unverified=1, restored_at=50)) == outranks


def test_restore_by_the_operator_is_never_outranked():
    assert not Member("g", identity=1).outranks(Member("g", identity=2, predecessors=(1,), restored_at=50))
