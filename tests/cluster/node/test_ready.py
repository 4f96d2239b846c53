"""`/majula/ready`: 200 once the node can do its work, and from then on until it drains."""

import asyncio
import secrets

import aiohttp
import pytest

from majula.testing import Node
from tests.cluster.rigs.node_rig import free_ports
from tests.waiting import POLL_S, TIMEOUT_S

SECRET = secrets.token_hex(32)
LINK, GROUP = "a link to another node", "a current copy of the Raft group main"


def pair(processes, *, extra="", secret_of_b=SECRET, extra_of_b=None):
    """`a` only listens, and `b` dials it."""
    (port,) = free_ports(1)
    return [
        Node(
            node_id=name,
            entry="auth: token",
            extra=f"processes: {processes}\ntoken: '{secret}'\nchannels: [{{type: {channel}: '127.0.0.1:{port}'}}]\n{rest}",
        )
        for name, secret, channel, rest in (
            ("a", SECRET, "server, listen_addr", extra),
            ("b", secret_of_b, "client, remote_addr", extra_of_b or extra),
        )
    ]


async def get(node, path, **headers):
    async with aiohttp.request("GET", f"{node.url()}/majula/{path}", headers=headers) as response:
        return response.status, await response.json()


async def until_it_waits_for(node, *expected):
    client = await node.connect()
    token = await client.create_token(scopes=["observe:status"])
    async with asyncio.timeout(TIMEOUT_S):
        while (answer := await get(node, "ready", Authorization=f"Bearer {token.secret}"))[1]["waits_for"] != list(expected):
            await asyncio.sleep(POLL_S)
    assert answer[0] == (503 if expected else 200)


async def test_node_with_a_wrong_secret_is_healthy_but_not_ready_and_one_that_only_listens_is_ready():
    a, b = pair("single", secret_of_b=secrets.token_hex(32))
    async with a, b:
        await a.until_said("link.refused")
        await until_it_waits_for(a)
        await until_it_waits_for(b, LINK)
        assert await get(b, "health") == (200, {"live": True, "ready": True})


async def test_node_that_dials_listed_peers_waits_for_a_link():
    own, other = free_ports(2)
    mesh = f"mesh: {{auto_connect: listed, peers: [{{id: n2, addresses: ['127.0.0.1:{other}']}}]}}"
    channels = f"channels: [{{type: server, listen_addr: '127.0.0.1:{own}'}}]"
    async with Node(entry="auth: token", extra=f"processes: single\ntoken: '{SECRET}'\n{channels}\n{mesh}") as node:
        await until_it_waits_for(node, LINK)


async def test_linked_node_waits_for_its_group():
    a, b = pair("single", extra="raft: [{group: main, peers: [a, b, c]}]")
    async with a, b:
        await until_it_waits_for(b, GROUP)


async def test_sole_voter_and_its_learner_become_ready():
    a, b = pair(
        "single", extra="raft: [{group: main, peers: [a]}]", extra_of_b="raft: [{group: main, peers: [a], learner: true}]"
    )
    async with a:
        await until_it_waits_for(a)
        async with b:
            await until_it_waits_for(b)


@pytest.mark.parametrize(
    ("processes", "victims"), [("separate", ("telemetry", "gateway", "supervisor:data")), ("single", ("gateway",))]
)
async def test_ready_node_stays_ready_without_link_and_leader_until_it_starts_again(processes, victims):
    a, b = pair(processes, extra="raft: [{group: main, peers: [a, b]}]")
    async with b:
        await until_it_waits_for(b, LINK, GROUP)
        async with a:
            await until_it_waits_for(b)
        await b.until_said("link.down")
        for victim in victims:
            await b.kill(f"gateway:{b.ports[0]}" if victim == "gateway" else victim)
            await b.wait_ready()
            await (await b.connect()).status()  # telemetry has judged the node anew
            assert await get(b, "ready") == (200, {"ready": True})
        await b.stop()
        await b.start()
        await b.wait_ready()
        await until_it_waits_for(b, LINK, GROUP)  # its copy on disk does not count
