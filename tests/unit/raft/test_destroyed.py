"""Gateways forget a group that was destroyed, and its files are put aside. Node names are single letters."""

from contextlib import closing

import pytest

from majula import roles
from majula.raft.copies import Copy, find_copy, folders_aside, put_aside
from majula.raft.effects import Write
from majula.raft.groups import TOMBSTONE, GroupMerge, Member, member_entry
from majula.raft.messages import MEMBERS, NOOP, Entry, Members, encode_members
from majula.raft.store import FILE, Store
from majula.raft.view import Groups
from tests.unit.raft.states import synced_folders

ROLE = roles.RAFT_GROUPS + "g"


class Nodes:
    """The brokers of some nodes, and a gateway at another one."""

    def __init__(self):
        self.brokers = {node: GroupMerge() for node in "abcx"}
        self.gateway, self._own = Groups("n"), GroupMerge()
        self._unsent = set()

    def found(self, nodes, identity):
        for node in nodes:
            entry = member_entry(Member("g", 1, node == nodes[0], peers=tuple(nodes), identity=identity))
            self._note(node, self.brokers[node].apply(ROLE, dict([entry]), ()))

    def stop(self, nodes):
        for node in nodes:
            self._note(node, self.brokers[node].owner_lost(ROLE))

    def destroy(self, nodes, *identities):
        self.stop(nodes)
        for node in nodes:
            self._note(node, self.brokers[node].destroy("g", identities))

    def _note(self, node, changes):
        self._unsent |= {(node, key) for key in changes}

    def leader(self):
        """As the gateway sees it, after it has got the latest value of each entry."""
        for node, key in sorted(self._unsent):
            value, key = self.brokers[node].for_mesh(key), f"{node}\n{key}"
            if value:
                self.gateway.apply(self._own.apply_mesh({key: value}, ()), ())
            else:
                self.gateway.apply({}, self._own.apply_mesh({}, [key]))
        self._unsent.clear()
        return self.gateway.leader("g")[1]


@pytest.fixture
def nodes():
    nodes = Nodes()
    nodes.found("abc", 1)
    assert nodes.leader() == "a"
    return nodes


@pytest.mark.parametrize("identities", [(1,), ()], ids=["copies", "lost disks"])
def test_group_is_forgotten_only_when_no_majority_of_its_copies_is_left(nodes, identities):
    nodes.destroy("a", *identities)
    nodes.destroy("x", 1)  # it does not vote
    nodes.stop("bc")
    nodes.found("x", 2)
    assert nodes.leader() == ""
    nodes.destroy("b", *identities)
    assert nodes.leader() == "x"


def test_destroyed_group_is_unknown(nodes):
    nodes.destroy("abc", 1)
    assert (nodes.leader(), nodes.gateway.is_known("g")) == ("", False)


def test_gateway_that_was_cut_off_until_the_new_founding_goes_over(nodes):
    nodes.destroy("abc", 1)
    nodes.found("bac", 2)
    assert nodes.leader() == "b"


def test_members_that_got_new_copies_one_by_one_do_not_count_as_destroyed(nodes):
    for node in "bc":
        nodes.destroy(node, 1)
        nodes.leader()
        nodes.found("abc", 1)
    nodes.stop("abc")
    nodes.found("x", 2)
    assert nodes.leader() == ""


def test_only_the_closed_files_of_the_group_are_put_aside(tmp_path):
    (tmp_path / "notes").touch()
    with closing(Store(tmp_path, group="g")):
        assert "in use" in find_copy(tmp_path, "g").obstacle
    assert find_copy(tmp_path, "other") is None
    first = put_aside(find_copy(tmp_path, "g").directory, "noon")
    (tmp_path / FILE).write_text("damaged" * 100)
    second = put_aside(find_copy(tmp_path, "g").directory, "noon")
    assert {*tmp_path.iterdir()} == {tmp_path / "notes", first, second} == {tmp_path / "notes", *folders_aside(tmp_path)}


def test_directory_without_a_file_has_no_copy_and_gets_none(tmp_path):
    assert (find_copy(tmp_path, "g"), list(tmp_path.iterdir())) == (None, [])


@pytest.mark.parametrize(
    ("kind", "data", "voters"),
    [
        (MEMBERS, encode_members(Members(7, {"c": 3, "a": 1})), "ac"),
        (MEMBERS, b"?", "ab"),
        (NOOP, encode_members(Members(7, {"c": 3, "a": 1})), "ab"),
    ],
    ids=["list", "malformed list", "other entry"],
)
def test_copy_has_the_voters_of_the_last_list_in_its_log(tmp_path, kind, data, voters):
    entries = Entry(1, 1, MEMBERS, encode_members(Members(7, {"a": 1, "b": 2}))), Entry(2, 1, kind, data)
    with closing(Store(tmp_path, group="g")) as store:
        store.commit(Write(1, 1, "", entries))
    assert find_copy(tmp_path, "g") == Copy(tmp_path, 7, tuple(voters))


def test_files_stay_aside_after_a_power_cut(tmp_path, monkeypatch):
    Store(tmp_path, group="g").close()
    synced = synced_folders(monkeypatch)
    aside = put_aside(tmp_path, "noon")
    assert synced == {tmp_path: {aside.name}, aside: {FILE}}


def test_tombstone_counts_only_while_its_node_announces_it(nodes):
    nodes.destroy("a", 1)
    nodes.leader()
    nodes.gateway.apply({}, ["a\ng" + TOMBSTONE])
    nodes.destroy("b", 1)
    nodes.stop("c")
    nodes.found("x", 2)
    assert nodes.leader() == ""
