"""A right that is withdrawn ends what it carried, and nothing else."""

from __future__ import annotations

import asyncio
import os
import signal
from asyncio.subprocess import PIPE
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, suppress
from typing import NamedTuple

import pytest
import pytest_asyncio

import majula
from majula.election import operations as election
from majula.errors import PermissionDenied
from majula.gateway.operations import RENEW, SessionRenewRequest
from majula.proxy import operations as proxy
from majula.testing import Node
from majula.testing.processes import free_ports, send
from majula.transfer import operations as transfer
from majula.tunnel import operations as tunnel
from tests.cluster.rigs.pair import linked
from tests.forks import MAJULA
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="module")

ALL = {"tunnel", "transfer", "path", "candidate"}
ROLES = ("transfer", "proxy_manager", "election_group")


class World(NamedTuple):
    """Each of `tokens`, and a client of the node `far`, has started `ALL` at `node`, under its own name."""

    node: Node
    owner: majula.Client
    tokens: dict[str, str]
    port: str
    guests: AsyncExitStack

    async def guest(self, *scopes: str) -> tuple[str, majula.Client]:
        made = await self.owner.create_token(scopes)
        url = self.node.url(1).replace("http", "ws")  # on the Unix socket, the user counts
        return made.token.id, await self.guests.enter_async_context(majula.connect(url, token=made.secret))

    async def start_all(self, client: majula.Client, name: str) -> None:
        for operation, request in (
            (tunnel.OPEN, tunnel.TunnelOpenRequest("here", self.port, for_s=None, name=name)),
            (proxy.MAP, proxy.MappedPath(path=f"/{name}", to="here", url=f"http://127.0.0.1:{self.port}")),
            (election.JOIN, election.ElectionJoinRequest(name)),
        ):
            await client.ask(operation, request, node="here")

    async def alive(self, name: str) -> set[str]:
        owner = self.owner
        names = {
            "tunnel": [line.name for line in await owner.tunnels()],
            "transfer": [line.local_path for line in (await owner.transfers()).transfers if line.state != "cancelled"],
            "path": [line.path[1:] for line in (await owner.ask(proxy.MAPPINGS, proxy.ProxiesRequest())).mappings],
            "candidate": [line.group for line in (await owner.ask(election.LIST, election.ElectionsRequest())).candidates],
        }
        return {kind for kind, found in names.items() if name in found}

    async def until_ended(self, name: str) -> None:
        async with asyncio.timeout(TIMEOUT_S):
            while await self.alive(name):
                await asyncio.sleep(0.05)
        # `_LEFT_S` after the end of its session, a path is unmapped anyway.
        ends = [(entry.detail.get("name"), entry.detail.get("reason")) for entry in await self.owner.audit()]
        assert (f"/{name}", "its client has left") not in ends

    async def deny(self, *scopes: str) -> None:
        await self.owner.change_config({"mesh": {"remote_policy": [{"nodes": ["*"], "allow": ["*:*"], "deny": scopes}]}})


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def world() -> AsyncIterator[World]:
    here = Node(node_id="here", gateways=3, entry="auth: token")
    far = Node(node_id="far", module="tests.cluster.rigs.bad_disk_node")
    here.config.write_text(here.config.read_text().replace("auth: token", "auth: none", 1))  # for mapped paths
    async with linked(here, far), AsyncExitStack() as guests:
        world = World(here, await here.connect(), {}, str(free_ports(1)[0]), guests)
        await world.owner.expose(world.port)
        await world.deny()
        clients = {"far": await far.connect()}
        for name in ("plain", "own", "away", "bystander"):
            world.tokens[name], clients[name] = await world.guest("*:*")
        for name, client in clients.items():
            await world.start_all(client, name)
        world.tokens["traveller"], traveller = await world.guest("elect:*")
        await traveller.ask(election.JOIN, election.ElectionJoinRequest("abroad"), node="far")
        for name, client in clients.items():
            (here.folder / "share" / name).write_text(name)
            (far.folder / "share" / f"{name}.hangs").touch()  # the transfer never finishes
            await client.ask(transfer.START, transfer.TransferStartRequest("upload", "far", name, name, wait_s=0), node="here")
        await far.stop()
        assert (await clients["own"].revoke_token(world.tokens["own"])).state == "revoked"
        yield world


async def test_revoked_token_has_nothing_left_at_the_answer_and_the_audit_names_each_end(world: World) -> None:
    await world.until_ended("own")
    assert await world.alive("plain") == ALL
    last = (await world.owner.audit())[0].number
    await world.owner.revoke_token(world.tokens["plain"])
    assert (await world.alive("plain"), await world.alive("bystander")) == (set(), ALL)
    ends = [entry.what for entry in await world.owner.audit() if entry.number > last and "reason" in entry.detail]
    assert sorted(ends) == ["elections.leave", "mappings.stop", "transfers.cancel", "tunnels.remove"]


async def test_node_loses_what_each_grant_carried(world: World) -> None:
    await world.deny("tunnel:here", "elect:far", "file:other")
    assert await world.alive("far") == {"transfer", "path"}
    await world.deny("*:*")
    assert (await world.alive("far"), await world.alive("bystander")) == (set(), ALL)


async def test_revocation_lists_what_the_token_has_stored_and_leaves_it(world: World) -> None:
    token, guest = await world.guest("admin:*")
    for name, port in zip(("stays", "gone"), free_ports(2), strict=True):
        await guest.ask(tunnel.ADD, tunnel.TunnelAddRequest(str(port), f"far:{world.port}", name))
    child = await guest.create_token(["publish:a"])
    await world.owner.remove_tunnel("gone")
    assert (await world.owner.revoke_token(token)).kept == ("tunnel stays", f"token {child.token.id}")
    assert await world.alive("stays") == {"tunnel"}


async def test_revocation_names_what_the_token_has_started_at_another_node(world: World) -> None:
    (kept,) = (await world.owner.revoke_token(world.tokens["traveller"])).kept
    assert kept.startswith("may still run at node far, end it there: elections.join group=abroad")


@pytest.mark.parametrize("end", ["revoked", "forbidden"])
async def test_what_a_session_holds_passes_to_its_new_token(world: World, end: str) -> None:
    old, guest = await world.guest("*:*")
    new = await world.owner.create_token(["*:*"])
    accepted: asyncio.Queue[asyncio.StreamWriter] = asyncio.Queue()
    await guest.ask(proxy.MAP, proxy.MappedPath(path=f"/{end}", to="here", url=f"http://127.0.0.1:{world.port}"))
    await guest.ask(election.JOIN, election.ElectionJoinRequest(end, candidate="c", base_overtime_ms=600_000))
    opened = await guest.ask(tunnel.OPEN, tunnel.TunnelOpenRequest("here", world.port, for_s=600, name=end))
    async with AsyncExitStack() as stack, asyncio.timeout(TIMEOUT_S):
        server = await asyncio.start_server(lambda _, writer: accepted.put_nowait(writer), "127.0.0.1", world.port)
        stack.callback(server.close)
        program, request = await asyncio.open_connection(*opened.listen.split(":"))
        stack.callback(request.close)
        service = await accepted.get()
        stack.callback(service.close)

        await guest.ask(RENEW, SessionRenewRequest(new.secret))
        # The answer does not wait for the roles. Each answers the session's next request after it has the news.
        await world._replace(owner=guest).alive(end)
        await guest.ask(tunnel.OPEN, tunnel.TunnelOpenRequest("here", world.port, for_s=0, name="none"))
        await world.owner.revoke_token(old)
        service.write(b"x")
        assert (await world.alive(end), await program.read(1)) == (ALL - {"transfer"}, b"x")

        if end == "revoked":
            await world.owner.revoke_token(new.token.id)
            with pytest.raises(ConnectionResetError):
                await program.read(1)
        else:
            await guest.ask(RENEW, SessionRenewRequest((await world.owner.create_token(["call:*"])).secret))
        await world.until_ended(end)


@pytest.mark.parametrize("is_removed", [False, True])
@pytest.mark.parametrize("kind", ["tunnel", "path"])
async def test_revocation_ends_the_open_connections_of_that_token_only(world: World, kind: str, is_removed: bool) -> None:
    accepted: asyncio.Queue[asyncio.StreamWriter] = asyncio.Queue()

    async def connect(name: str) -> tuple[str, asyncio.StreamReader, asyncio.StreamWriter]:
        token, guest = await world.guest("*:*")
        path = proxy.MappedPath(path=f"/{name}", to="here", url=f"http://127.0.0.1:{world.port}")
        await guest.ask(proxy.MAP, path)
        opened = await guest.ask(tunnel.OPEN, tunnel.TunnelOpenRequest("here", world.port, for_s=None, name=name))
        address = opened.listen if kind == "tunnel" else world.node.url()
        async with asyncio.timeout(TIMEOUT_S):
            server = await asyncio.start_server(lambda _, writer: accepted.put_nowait(writer), "127.0.0.1", world.port)
            stack.callback(server.close)
            program, request = await asyncio.open_connection("127.0.0.1", address.rpartition(":")[2])
            stack.callback(request.close)
            request.write(f"GET /{name} HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n".encode())
            service = await accepted.get()
            stack.callback(service.close)
            server.close()
            service.write(b"HTTP/1.1 200 OK\r\n\r\n")
            await program.readuntil(b"\r\n\r\n")
        if is_removed:
            await guest.ask(proxy.UNMAP, path)
            await guest.remove_tunnel(name)
        return token, program, service

    async def passes(program: asyncio.StreamReader, service: asyncio.StreamWriter) -> bool:
        service.write(b"x")
        with suppress(ConnectionResetError):
            return await asyncio.wait_for(program.read(1), TIMEOUT_S) == b"x"
        return False

    async with AsyncExitStack() as stack:
        for token, program, service in [await connect("first"), await connect("second")]:
            assert await passes(program, service)
            await world.owner.revoke_token(token)
            assert not await passes(program, service)


@pytest.mark.parametrize(
    "command", ["tunnels open here:{port}", "elect join night", "sub ready --retained", "receive --client-id reader"]
)
async def test_waiting_command_blames_its_revoked_token(world: World, command: str) -> None:
    made = await world.owner.create_token(["*:*"])
    # Not the guests' gateway: after ten invalid tokens it says only "try later", and refuses one token in 6 s.
    words = [*command.format(port=world.port).split(), "--address", world.node.url(2).replace("http", "ws")]
    environment = os.environ | {"MAJULA_TOKEN": made.secret}
    process = await asyncio.create_subprocess_exec(*MAJULA, *words, env=environment, stdout=PIPE, stderr=PIPE)
    try:
        async with asyncio.timeout(TIMEOUT_S):
            await world.owner.publish("ready", 1, retain=True)
            if "reader" in words:
                while not (await world.owner.clients("reader")).clients:
                    await asyncio.sleep(0.05)
                await world.owner.send("reader", 1)
            assert process.stdout is not None
            while await process.stdout.readline() == b"waiting\n":
                pass
            await world.owner.revoke_token(made.token.id)
            _, said = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
    assert (process.returncode, b"may be revoked" in said) == (4, True)


async def test_registered_tunnel_is_open_only_by_a_right_to_its_node(world: World) -> None:
    (port,) = free_ports(1)  # one of the system's choice may go to an outgoing connection while the tunnel is stopped
    await world.owner.open_tunnel("here", world.port, str(port), name="db", for_s=None, starts=False)
    start = tunnel.TunnelStartRequest("db")
    for scopes in (("tunnel:*", "-tunnel:here"), ("tunnel:far",), ("publish:*",)):
        _, guest = await world.guest(*scopes)
        for node in ("", "far"):
            with pytest.raises(PermissionDenied, match="the token"):
                await guest.ask(tunnel.START, start, node=node)
    token, guest = await world.guest("tunnel:here")
    await guest.ask(tunnel.START, start)
    assert (await world.owner.ask(tunnel.REMOVE, tunnel.TunnelRemoveRequest("db", dry_run=True))).dry_run
    assert await world.alive("db") == {"tunnel"}
    await world.owner.revoke_token(token)
    assert await world.alive("db") == set()
    await world.owner.ask(tunnel.START, start)


async def test_roles_that_hang_at_a_revocation_carry_it_out_after_their_restart_and_that_of_config(world: World) -> None:
    node = world.node
    for pid in [await node.pid(role) for role in ROLES]:  # at once, so that none is replaced before the revocation
        send(pid, signal.SIGSTOP)
    answer = await world.owner.revoke_token(world.tokens["away"])
    assert set(answer.unconfirmed) == set(ROLES)
    await node.kill("config")
    for role in ROLES:
        await node.until_said("child.died", role)
    await node.wait_ready()
    await world.until_ended("away")
    assert await world.alive("bystander") == ALL
