"""Tokens of the configuration, at two replicas that run one file."""

from __future__ import annotations

import asyncio
import base64
import json
import os
import secrets
import signal
from asyncio.subprocess import PIPE
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

import aiohttp
import pytest
import pytest_asyncio

import majula
from majula.election import operations as election
from majula.errors import Conflict, ConnectionLost, PermissionDenied
from majula.testing import Node
from majula.testing.processes import free_ports
from majula.tunnel import operations as tunnel
from tests.forks import MAJULA
from tests.waiting import POLL_S, TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="module")

APP = "+/" + base64.b64encode(secrets.token_bytes(32)).decode()
CARRIED = {"session", "tunnel", "candidate"}


class World(NamedTuple):
    """`owner` and `native` belong to the first node."""

    nodes: list[Node]
    owner: majula.Client
    native: int
    guests: AsyncExitStack

    def file_of(self, name: str, secret: str = "") -> Path:
        """Replace the file with this token's secret, as Kubernetes does."""
        path, new = self.nodes[0].folder / f"{name}.token", self.nodes[0].folder / "new"
        new.touch(0o600)
        new.write_text(f"{secret or secrets.token_hex(32)}\n")
        return new.replace(path)

    async def declare(self, name: str) -> str:
        path = self.file_of(name)
        await self.owner.change_config({"tokens": {name: {"name": name, "secret": f"file:{path}", "scopes": ["*:*"]}}})
        return path.read_text().strip()

    async def start_all(self, name: str, secret: str) -> majula.Client:
        address = f"majula://127.0.0.1:{self.native}"
        guest = await self.guests.enter_async_context(majula.connect(address, token=secret, client_id=name))
        await guest.ask(tunnel.OPEN, tunnel.TunnelOpenRequest("pod-1", "9", for_s=600, name=name))
        await guest.ask(election.JOIN, election.ElectionJoinRequest(name, base_overtime_ms=600_000))
        return guest

    async def alive(self, name: str) -> set[str]:
        candidates = (await self.owner.ask(election.LIST, election.ElectionsRequest())).candidates
        names = {
            "session": [line.client for line in (await self.owner.clients()).clients],
            "tunnel": [line.name for line in await self.owner.tunnels()],
            "candidate": [line.group for line in candidates],
        }
        return {kind for kind, found in names.items() if name in found}

    async def until_alive(self, name: str, wanted: set[str]) -> None:
        async with asyncio.timeout(TIMEOUT_S):
            while await self.alive(name) != wanted:
                await asyncio.sleep(POLL_S)

    async def status(self, secret: str, node: int = 0) -> int:
        async with aiohttp.request("GET", f"{self.nodes[node].url()}/metrics", headers=bearer(secret)) as answer:
            return 401 if answer.status == 429 else answer.status  # from the eleventh wrong token on


def bearer(secret: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {secret}"}


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def world() -> AsyncIterator[World]:
    names, mesh_token = ("pod-0", "pod-1"), secrets.token_hex(32)
    ports = free_ports(4)
    links, natives = dict(zip(names, ports[:2], strict=True)), dict(zip(names, ports[2:], strict=True))
    peers = [{"id": name, "addresses": [f"127.0.0.1:{links[name]}"]} for name in names]
    nodes = []
    for name in names:  # on one machine, the files differ in ports and folders
        extra = (
            f"token: env:MESH_TOKEN\nchannels: [{{type: server, listen_addr: '127.0.0.1:{links[name]}'}}]\n"
            f"mesh: {{auto_connect: listed, peers: {json.dumps(peers)}}}\n"
            "tokens:\n  - {name: app, secret: 'env:APP_TOKEN', scopes: ['*:*', '-publish:secret']}\n"
        )
        environment = {"POD_NAME": name, "MESH_TOKEN": mesh_token, "APP_TOKEN": f"{APP}\n"}
        entry = f"auth: token, native: {{tcp: '127.0.0.1:{natives[name]}'}}"
        layout = "processes: compact\n" if nodes else ""
        nodes.append(Node(node_id="env:POD_NAME", entry=entry, extra=extra + layout, environment=environment))
    async with nodes[0], nodes[1], AsyncExitStack() as guests:
        for node in nodes:
            await node.until_said("node.joined")
        yield World(nodes, await nodes[0].connect(), natives["pod-0"], guests)


async def test_replicas_that_list_themselves_link_and_admit_one_secret_under_one_id(world: World) -> None:
    assert [await world.status(secret, node) for secret in (APP, APP[:-1]) for node in (0, 1)] == [200, 200, 401, 401]
    listed = [(await (await node.connect()).tokens()).tokens[0] for node in world.nodes]
    assert listed[0].id == listed[1].id and listed[0].id.startswith("declared:app@")
    assert [(status["node_id"], status["findings"]) for status in [await node.status() for node in world.nodes]] == [
        ("pod-0", []),
        ("pod-1", []),
    ]


async def test_secret_opens_each_transport_within_its_scopes(world: World) -> None:
    url, token = world.nodes[0].url(), f"file:{world.file_of('client', APP)}"
    for address in (url, url.replace("http", "ws"), f"majula://127.0.0.1:{world.native}"):
        async with majula.connect(address, token=token) as client:
            await client.publish("open", b"", ack=True)
            with pytest.raises(PermissionDenied):
                await client.publish("secret", b"", ack=True)
    protocols = ["majula.v1.json", f"majula.bearer.{quote(APP, safe='')}"]  # as a browser sends it
    async with aiohttp.ClientSession() as web, web.ws_connect(f"{url}/majula/ws", protocols=protocols) as socket:
        assert socket.protocol == "majula.v1.json"


async def test_command_with_the_secret_lists_the_token_and_is_audited_by_its_name(world: World) -> None:
    environment = {**os.environ, "MAJULA_TOKEN": f"{APP}\n", "MAJULA_ADDRESS": world.nodes[0].url()}
    for words in (("token", "list"), ("token", "create", "--scope", "call:a")):
        command = await asyncio.create_subprocess_exec(*MAJULA, *words, env=environment, stdout=PIPE)
        output, _ = await command.communicate()
        assert command.returncode == 0 and (b"declared:app@" in output) == ("list" in words)
    newest = (await world.owner.audit())[0]
    assert (newest.who, newest.what) == ((await world.owner.token("app")).id, "tokens.create")


async def test_revocation_is_refused_and_says_what_to_do(world: World) -> None:
    for token in ("app", (await world.owner.token("app")).id):
        with pytest.raises(Conflict, match="remove 'app' from `tokens` in the file"):
            await world.owner.revoke_token(token)


@pytest.mark.parametrize("way", ["api", "own", "signal", "secret"])
async def test_removal_or_a_new_secret_ends_what_the_token_carried(world: World, way: str) -> None:
    node = world.nodes[0]
    before = node.config.read_text()
    secret = await world.declare(way)
    guest = await world.start_all(way, secret)
    await world.start_all(f"beside-{way}", APP)
    await world.until_alive(way, CARRIED)
    if way in ("api", "own"):
        await (world.owner if way == "api" else guest).change_config({"tokens": {way: None}})
        assert await world.alive(way) <= {"session"}  # the list of clients follows the gateways
        assert f"declared token {way}" in next(one for one in await world.owner.audit() if "keys" in one.detail).detail["removed"]
    elif way == "signal":
        node.config.write_text(before)
        node.process.send_signal(signal.SIGHUP)
    else:
        world.file_of(way, f"new{secret}")
    await world.until_alive(way, set())
    assert (await world.status(secret), await world.status(f"new{secret}")) == (401, 200 if way == "secret" else 401)
    assert await world.alive(f"beside-{way}") == CARRIED


async def test_token_that_removes_itself_does_not_last_until_the_next_sweep(world: World) -> None:
    other, secret = await world.owner.create_token(["call:a"]), await world.declare("self")
    guest = await world.start_all("self", secret)
    await guest.change_config({"tokens": {"self": None}})
    await world.owner.revoke_token(other.token.id)  # answered when the gateways have all earlier changes of the table
    assert await world.status(secret) == 401


async def test_narrower_scopes_end_what_they_no_longer_allow(world: World) -> None:
    guest = await world.start_all("narrow", await world.declare("narrow"))
    await world.owner.change_config({"tokens": {"narrow": {"scopes": ["elect:*"]}}})
    assert await world.alive("narrow") - {"session"} == {"candidate"}
    async with asyncio.timeout(TIMEOUT_S):
        with pytest.raises(PermissionDenied):  # its new session has the new scopes
            while True:
                with suppress(ConnectionLost):
                    await guest.tunnels()
                await asyncio.sleep(POLL_S)


async def test_restart_of_the_config_actor_keeps_the_tokens_and_their_removals(world: World) -> None:
    node, gone = world.nodes[0], await world.declare("gone")
    await world.start_all("kept", APP)
    await world.owner.change_config({"tokens": {"gone": None}})
    lines = len(node.events)
    await node.kill("config")
    await node.until_said("child.started", "config", after=lines)
    late = await world.declare("late")  # the gateways have the table of the new actor
    assert [await world.status(secret) for secret in (APP, late, gone)] == [200, 200, 401]
    assert await world.alive("kept") == CARRIED
