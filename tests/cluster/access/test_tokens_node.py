"""A whole node whose gateways ask for tokens: who gets in, who is put out, what goes on while the owner of the tokens is away."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import psutil
import pytest
import pytest_asyncio

import majula
from majula.auth.operations import CREATE, TokenCreateRequest
from majula.election.operations import JOIN, ElectionJoinRequest
from majula.errors import PermissionDenied, Unauthorized
from majula.testing.node import Node

pytestmark = pytest.mark.asyncio(loop_scope="module")


class GuardedNode(Node):
    """Two gateways with `auth: token`."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, gateways=2, entry="auth: token")

    def with_token(self, token: str, gateway: int = 0, **options: object) -> majula.Client:
        """A client by WebSocket, where a user id says nothing."""
        return majula.connect(f"ws://127.0.0.1:{self.ports[gateway]}/majula/ws", token=token, **options)  # type: ignore[arg-type]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def node(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[GuardedNode]:
    async with GuardedNode(tmp_path_factory.mktemp("n")) as found:
        yield found


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def admin(node: GuardedNode) -> majula.Client:
    """By the Unix socket: the node's own user."""
    return await node.connect()


async def test_a01_default_node_listens_on_loopback_only(node: GuardedNode) -> None:
    pids = [node.process.pid, *(role["pid"] for role in (await node.roles()).values())]
    assert {address for pid in pids for address in listening(pid)} == {"127.0.0.1"}


def listening(pid: int) -> set[str]:
    """Addresses on which the process listens by TCP."""
    return {one.laddr.ip for one in psutil.Process(pid).net_connections("tcp") if one.status == psutil.CONN_LISTEN}


async def test_a49_of_fifty_joins_by_one_single_use_token_at_two_gateways_exactly_one_wins(
    node: GuardedNode, admin: majula.Client
) -> None:
    made = await admin.create_token(["publish:a"], single_use=True)
    joined = await asyncio.gather(*(node.with_token(made.secret, number % 2) for number in range(50)), return_exceptions=True)
    winners = [found for found in joined if isinstance(found, majula.Client)]
    assert {type(found) for found in joined} == {majula.Client, Unauthorized}
    assert len(winners) == 1
    assert (await admin.token(made.token.id)).state == "used"
    await winners[0].publish("a", 1, ack=True)
    await winners[0].close()


async def test_token_opens_sessions_within_its_scopes_at_every_gateway_as_soon_as_it_is_answered(
    node: GuardedNode, admin: majula.Client
) -> None:
    for number in range(20):
        made = await admin.create_token(["publish:a"])
        async with node.with_token(made.secret, number % 2) as client:
            await client.publish("a", 1, ack=True)
            with pytest.raises(PermissionDenied) as caught:
                await client.publish("b", 1, ack=True)
            assert caught.value.detail["scope"] == "publish:b"


async def test_a21_sessions_of_a_revoked_token_end_at_every_gateway_also_after_its_owner_was_killed(
    node: GuardedNode, admin: majula.Client
) -> None:
    made = await admin.create_token(["publish:a"])
    ends = [asyncio.Event(), asyncio.Event()]

    def tells(end: asyncio.Event) -> object:
        return lambda state: end.set() if state.name in ("disconnected", "closed") else None

    clients = [await node.with_token(made.secret, gateway, on_state=tells(end)) for gateway, end in enumerate(ends)]
    await node.kill("config")  # who is there goes on, who comes is let in by the gateway's copy
    async with node.with_token(made.secret) as another:
        await another.publish("a", 1, ack=True)
    await node.wait_ready()
    assert (await admin.token(made.token.id)).state == "active"
    for client in clients:
        await client.publish("a", 2, ack=True)
        assert client.statistics().connections == 1
    await admin.revoke_token(made.token.id)
    for end in ends:
        await end.wait()
    with pytest.raises(Unauthorized):
        await node.with_token(made.secret)
    for client in clients:
        await client.close()


async def test_clients_with_tokens_come_and_go_while_the_owner_of_the_tokens_hangs(
    node: GuardedNode, admin: majula.Client
) -> None:
    made = await admin.create_token(["publish:a"])
    revoked = await admin.create_token(["publish:a"])
    await admin.revoke_token(revoked.token.id)
    await node.pause("config")
    async with node.with_token(made.secret) as client:
        await client.publish("a", 1, ack=True)
    with pytest.raises(Unauthorized):
        await node.with_token(revoked.secret)
    await node.resume("config")


async def test_candidate_needs_the_scopes_of_its_group_and_of_the_raft_group(node: GuardedNode, admin: majula.Client) -> None:
    made = await admin.ask(CREATE, TokenCreateRequest(scopes=("elect:jobs", "raft:orders")))
    async with node.with_token(made.secret) as client:
        for group, backed_by, scope in (("mail", "", "elect:mail"), ("jobs", "wages", "raft:wages")):
            with pytest.raises(PermissionDenied, match=scope):
                await client.ask(JOIN, ElectionJoinRequest(group, "ann", backed_by=backed_by))
        assert (await admin.elections()).candidates == ()
        assert (await client.ask(JOIN, ElectionJoinRequest("jobs", "ann", backed_by="orders"))).backed_by == "orders"
