"""A command that changes a group fails if the group is not as wanted afterwards."""

from types import SimpleNamespace

import pytest

from majula.api.sdk.raft_destroy import GroupDestruction
from majula.api.sdk.raft_members import MemberChange
from majula.errors import NoSuchNode, Unavailable
from majula.raft import operations as raft
from majula.raft.member_operations import DestroyAnswer, MembersAnswer
from majula.routing import operations as routing


def change(state_of_b):
    """A change of a group that a leads, and that stays as it is."""

    async def ask(operation, request, *, node, timeout_s):
        if operation is raft.LIST:
            return raft.GroupsAnswer((raft.GroupLine("g", "a", ("a", "b")),))
        if operation is raft.STATUS:
            members = (raft.MemberLine("a", "leader"), raft.MemberLine("b", state_of_b))
            return raft.StatusAnswer(
                "g", node, "leader", "a", 1, 0, 0, 0, 0, "", members, voters=("a", "b"), configured=("a", "b")
            )
        return MembersAnswer("a", ("a", "b"))

    return MemberChange("g", ask, timeout_s=0.01)


async def test_create_fails_if_the_leader_misses_a_member():
    assert (await change("follower").create(["a", "b"])).members == ("a", "b")
    with pytest.raises(Unavailable, match="b is missing"):
        await change("missing").create(["a", "b"])


@pytest.mark.parametrize(("method", "state"), [("add", "missing"), ("remove", "follower"), ("lead", "follower")])
async def test_change_fails_if_the_node_has_another_state_afterwards(method, state):
    with pytest.raises(Unavailable, match=f"b is {state}"):
        await getattr(change(state), method)("b")


async def test_destroy_fails_while_a_member_is_away_and_says_what_to_run_there():
    missing = ["b"]

    async def ask(operation, request, *, node, timeout_s):
        if operation is raft.LIST:
            return raft.GroupsAnswer((raft.GroupLine("g", "", ("a", "b"), missing=tuple(missing)),))
        if operation is routing.NODES:
            return SimpleNamespace(nodes=[SimpleNamespace(node="a", is_self=True)])
        if node == "b":
            raise NoSuchNode("b is away")
        if not request.dry_run:
            missing.append(node)
        return DestroyAnswer(node, has_entry=True)

    with pytest.raises(Unavailable, match="not destroyed everywhere") as raised:
        await GroupDestruction("g", ask, timeout_s=0.01).destroy("", is_dry=False)
    assert raised.value.detail["commands"] == {"b": "majula raft destroy g --node b --yes"}
