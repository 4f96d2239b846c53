"""A command that changes a group fails if the group is not as wanted afterwards."""

import asyncio
from types import SimpleNamespace

import pytest

from majula.api.sdk.raft_destroy import GroupDestruction
from majula.api.sdk.raft_members import MemberChange
from majula.errors import DeadlineExceeded, NoSuchNode, NotFound, PermissionDenied, Unavailable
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


@pytest.mark.slow
async def test_change_goes_on_at_the_next_leader_if_the_first_has_just_died_behind_a_stalled_link():
    leaders = ["dead"]
    abandoned = asyncio.Event()

    async def ask(operation, request, *, node, timeout_s):
        if operation is raft.LIST:
            return raft.GroupsAnswer((raft.GroupLine("g", leaders[-1], ("a", "dead")),))
        if node == "dead":
            leaders.append("a")
            try:
                await asyncio.sleep(timeout_s)
            finally:
                abandoned.set()
            raise DeadlineExceeded("the group 'g' did not answer in time")
        if operation is raft.STATUS:
            members = (raft.MemberLine("a", "leader"),)
            return raft.StatusAnswer("g", node, "leader", "a", 1, 0, 0, 0, 0, "", members, voters=("a", "dead"))
        return MembersAnswer("a", ("a", "dead"))

    assert (await MemberChange("g", ask, timeout_s=60).lead("a")).leader == "a"
    await abandoned.wait()


def join(answers, *, listed=("g",), node="b", timeout_s=3_600):
    """A join at a node that gives these answers in turn. listed: the groups of the client's node; None: it may not ask."""

    async def ask(operation, request, *, node, timeout_s):
        if operation is raft.LIST:
            if listed is None:
                raise PermissionDenied("no right to list")
            return raft.GroupsAnswer(tuple(raft.GroupLine(group, "a", ("a",)) for group in listed))
        if isinstance(answer := answers.pop(0), Exception):
            raise answer
        return answer

    return MemberChange("g", ask, timeout_s).join(raft.JoinRequest("g"), node, timeout_s=timeout_s)


UNKNOWN_GROUP = NotFound("there is no Raft group 'g'", group="g", groups=[])


async def test_join_waits_until_another_node_has_heard_of_a_new_group():
    assert await join([UNKNOWN_GROUP, "written"]) == "written"


@pytest.mark.parametrize(
    ("error", "case"),
    [
        (UNKNOWN_GROUP, {"listed": ("other",)}),
        (UNKNOWN_GROUP, {"listed": None}),
        (UNKNOWN_GROUP, {"node": ""}),
        (UNKNOWN_GROUP, {"timeout_s": 0.01}),
        (NoSuchNode("b is away"), {}),
    ],
)
async def test_join_fails_at_once_if_waiting_cannot_help(error, case):
    with pytest.raises(NotFound) as raised:
        await join([error, "written"], **case)
    assert raised.value is error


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
