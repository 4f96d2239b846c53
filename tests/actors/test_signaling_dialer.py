"""A node with two signaling servers on loopback: the race between them, the return to the first, and the sessions that are left.

The rules are in `tests/unit/signaling/test_choice.py`.
"""

import asyncio
import os
from contextlib import AsyncExitStack, suppress
from functools import partialmethod
from types import SimpleNamespace

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from majula.actors.signaling import dialer as dialing
from majula.actors.signaling.client import SignalingClient
from majula.actors.signaling.dialer import ServerDialer
from majula.actors.signaling.websocket import SignalingSocket
from majula.identity.verdicts import DUPLICATE_KEY
from majula.link.dialing import Backoff
from majula.link.settings import KnownServer, SignalingClientSettings
from majula.messages.link import ServersReached
from majula.signaling import choice
from majula.signaling.protocol import Refusal, Welcome, encode
from tests.actors.resolver_rig import machine
from tests.unit.link.pair import trust
from tests.waiting import TIMEOUT_S, until

__all__ = ["machine"]  # a fixture

NEVER_S = 10.0 * TIMEOUT_S


class Server:
    """A signaling server that only registers. It is silent while `is_answering` is clear, and broken with a `status`."""

    def __init__(self, name):
        self.name = name
        self.is_answering = asyncio.Event()
        self.is_answering.set()
        self.status = 0
        self.answer = Welcome(1_000, 1)
        self.requests = []
        app = web.Application()
        app.router.add_get("/{path:.*}", self._serve)
        self.http = TestServer(app, host="127.0.0.1")

    @property
    def address(self):
        return f"127.0.0.1:{self.http.port}"

    @property
    def paths(self):
        return [request.path for request in self.requests]

    @property
    def connections(self):
        return sum(request.transport is not None for request in self.requests)

    def hang_up(self):
        for request in self.requests:
            if request.transport is not None:
                request.transport.abort()

    async def _serve(self, request):
        self.requests.append(request)
        await self.is_answering.wait()
        if self.status:
            return web.Response(status=self.status)
        if request.path == "/api/health":
            return web.json_response({"online_nodes": 0})
        websocket = web.WebSocketResponse(autoping=False)
        await websocket.prepare(request)
        sock = SignalingSocket(websocket)
        with suppress(OSError):
            await sock.handshake(trust(self.name), is_node=False)
            await websocket.send_bytes(encode(self.answer))
            while True:
                await sock.receive()
        return websocket


class Mesh:
    """The servers `vps` and `vps2`, and what the node needs to dial them."""

    def __init__(self, machine, stack):
        self._stack = stack
        self._machine = machine
        self.first = Server("vps")
        self.second = Server("vps2")

    def news(self, *reached):
        return ServersReached({server.name: server.address for server in (self.first, self.second)}, reached)

    def _settings(self):
        url = f"ws://{self.first.address}/ws"
        folder = str(self._machine.folder)
        return SignalingClientSettings(url=url, udp_port=1, is_loopback=True, server=KnownServer("vps"), data_dir=folder)

    def dialer(self, *reached):
        made = ServerDialer(self._machine.actor(), self._settings(), tries_443=False)
        made.set_servers(self.news(*reached))
        return made

    def client(self):
        """A client that stays registered. The mesh reaches no server so far."""
        actor = SimpleNamespace(**vars(self._machine.actor()), node_id="home", roles=dict, event=ignore, send_role=ignore)
        made = SignalingClient(actor, self._settings(), trust("home"), on_message=ignore, on_datagrams=ignore, on_change=ignore)
        made.send = ignore  # these servers have no UDP ports
        self._stack.callback(made.close)
        made.set_servers(self.news())
        return made

    def winner(self, dialer):
        """The name of the server whose connection the dialer has opened."""
        opened = dialer.take()
        self._stack.push_async_callback(opened.session.close)
        return opened.server.node


def ignore(*_, **__):
    pass


@pytest.fixture
async def mesh(machine, monkeypatch):
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    monkeypatch.setattr(dialing, "HANDSHAKE_S", NEVER_S)
    monkeypatch.setattr(ServerDialer, "dial_any", partialmethod(ServerDialer.dial_any, head_start_s=NEVER_S))
    async with AsyncExitStack() as stack:
        made = Mesh(machine, stack)
        for server in (made.first, made.second):
            await stack.enter_async_context(server.http)
        yield made
        for task in machine.tasks:
            task.cancel()
        await asyncio.gather(*machine.tasks, return_exceptions=True)
        for server in (made.first, made.second):
            server.hang_up()


async def until_registered(client, server):
    await until(lambda: (client.problem, client.address) == ("", f"ws://{server.address}/ws"), poll_s=0.005)


# --- the race


async def test_second_server_is_not_dialed_if_the_first_answers(mesh):
    dialer = mesh.dialer()
    await dialer.dial_any()
    assert (mesh.winner(dialer), mesh.second.paths) == ("vps", [])


async def test_failure_ends_the_head_start(mesh):
    mesh.first.status = 502
    dialer = mesh.dialer()
    await dialer.dial_any()
    assert (mesh.winner(dialer), dialer.choice.first.problem) == ("vps2", "HTTP status 502")


async def test_silent_server_loses_the_race_and_its_connection(mesh):
    mesh.first.is_answering.clear()
    mesh.second.is_answering.clear()
    dialer = mesh.dialer()
    race = asyncio.create_task(dialer.dial_any(head_start_s=0.01))
    await until(lambda: mesh.first.connections and mesh.second.connections)
    mesh.second.is_answering.set()
    await race
    assert (mesh.winner(dialer), dialer.choice.first.failures) == ("vps2", 0)
    await until(lambda: mesh.first.connections == 0)


async def test_second_connection_that_opens_is_closed(mesh):
    mesh.first.is_answering.clear()
    dialer = mesh.dialer()
    late = asyncio.create_task(dialer.dial_any())
    await until(lambda: mesh.first.connections)
    await dialer.dial_any(first=dialer.choice.servers[1])
    mesh.first.is_answering.set()
    await late
    assert mesh.winner(dialer) == "vps2"
    await until(lambda: (mesh.first.connections, mesh.second.connections) == (0, 1))


async def test_each_server_is_tried_once_if_all_fail(mesh):
    mesh.first.status = 502
    mesh.second.status = 503
    dialer = mesh.dialer()
    await dialer.dial_any(first=dialer.choice.first)
    assert (dialer.opened, mesh.first.paths, mesh.second.paths) == (None, ["/ws"], ["/ws"])
    assert dialer.choice.problem(is_network_known=True) == "at vps: HTTP status 502; at vps2: HTTP status 503"


async def test_list_that_comes_during_the_first_attempt_is_used(mesh):
    mesh.first.is_answering.clear()
    dialer = mesh.dialer()
    dialer.set_servers(ServersReached({}, ()))
    race = asyncio.create_task(dialer.dial_any(head_start_s=0.01))
    await until(lambda: mesh.first.connections)
    dialer.set_servers(mesh.news())
    await race
    assert mesh.winner(dialer) == "vps2"


# --- a registered node


async def test_node_returns_when_the_mesh_reaches_the_first_server_again(mesh):
    mesh.first.status = 502
    client = mesh.client()
    await until_registered(client, mesh.second)
    mesh.first.status = 0
    client.set_servers(mesh.news("vps", "vps2"))
    await until_registered(client, mesh.first)
    await until(lambda: (mesh.first.connections, mesh.second.connections) == (1, 0))


async def test_failing_return_warns_and_keeps_the_registration(mesh, monkeypatch):
    monkeypatch.setattr(choice, "FIRST_PAUSE_S", 0.001)
    mesh.first.status = 502
    client = mesh.client()
    await until_registered(client, mesh.second)
    client.set_servers(mesh.news("vps", "vps2"))
    (warning,) = await until(lambda: list(client.findings()))
    assert (warning.code, warning.subject, mesh.second.paths) == ("server_unreachable", "vps", ["/ws"])


async def test_spare_is_asked_for_its_health_until_it_answers(mesh, monkeypatch):
    monkeypatch.setattr(choice, "FIRST_PAUSE_S", 0.001)
    mesh.second.status = 502
    client = mesh.client()
    await until_registered(client, mesh.first)
    client.set_servers(mesh.news("vps", "vps2"))
    await until(lambda: [one.subject for one in client.findings()] == ["vps2"])
    mesh.second.status = 0
    await until(lambda: not list(client.findings()))
    assert (mesh.first.paths, set(mesh.second.paths)) == (["/ws"], {"/api/health"})


async def test_node_leaves_a_server_that_is_taken_off_the_list(mesh):
    mesh.first.status = 502
    client = mesh.client()
    await until_registered(client, mesh.second)
    mesh.first.status = 0
    client.set_servers(ServersReached({}, ()))
    await until_registered(client, mesh.first)
    await until(lambda: mesh.second.connections == 0)


async def test_server_that_opens_but_does_not_admit_is_passed_over(mesh):
    mesh.first.answer = Refusal("it is full")
    await until_registered(mesh.client(), mesh.second)


async def test_copy_of_a_machine_does_not_try_the_next_server(mesh, monkeypatch):
    monkeypatch.setattr(Backoff, "slow", lambda backoff: 0.0)
    mesh.first.answer = Refusal("another machine was there first", DUPLICATE_KEY)
    client = mesh.client()
    await until(lambda: len(mesh.first.paths) > 2 or mesh.second.paths)
    assert (client.problem_code, mesh.second.paths) == (DUPLICATE_KEY, [])


async def test_link_that_came_up_during_the_registration_does_not_end_the_pause_of_a_copy(mesh, monkeypatch):
    monkeypatch.setattr(Backoff, "slow", lambda backoff: NEVER_S)
    client = mesh.client()
    await until_registered(client, mesh.first)
    client.hurry()
    client.leave()
    await until(lambda: client.problem_code or len(mesh.first.paths) > 1, poll_s=0)
    await until_registered(mesh.client(), mesh.first)  # this takes as long as a further attempt would
    assert (client.problem_code, len(mesh.first.paths)) == (DUPLICATE_KEY, 2)
