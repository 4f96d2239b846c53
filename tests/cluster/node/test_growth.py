"""Nothing grows with names that have gone.

The measure (`tests/sizes.py`) finds every table by itself. A new feature needs a use in `passing_names`, and a new cache a lower
bound in `measured_node`.
"""

import asyncio
import json
import secrets
import time
from collections import Counter
from contextlib import AsyncExitStack, closing
from fnmatch import fnmatchcase
from itertools import count, product

import aiohttp
import pytest

from majula.admin.joining import fetch_certificates
from majula.api.cli.control import ask
from majula.identity.files import init_authority, store_certificates
from majula.identity.invites import read_invitation
from majula.testing import Node, free_ports
from tests.cluster.rigs.identity_rig import until_event
from tests.cluster.rigs.passing_names import (
    GROUPS,
    STORES,
    USES,
    Pair,
    configured_roles,
    native_clients,
    raft_keys,
    retained_values,
    store_consumers,
    topics,
    transfers,
    tunnels,
)
from tests.cluster.rigs.proxy_rig import Service
from tests.nats_servers import NatsServers
from tests.signing import SECRET
from tests.sizes import grown
from tests.waiting import TIMEOUT_S, until

HOST = "127.0.38.1"  # of this test alone, so that the port after the joining port is free too
SETTLED_S = 5.0
VISITORS = 2
"""Nodes that are there at the same time."""
NOISE = 8
"""A table that keeps anything of each name grows by ten or more."""

BOUNDED = (
    "anti_entropy.Session._recent_numbers",  # 256 of a neighbour
    "log.ChangeLog._keys",  # twice the entries and tombstones of its table, and 64
    "log.ChangeLog._versions",
    "neighbours.Neighbours.ends",  # `CHANNELS`, which also limits the channels
    "pending.PendingCalls._heap",  # twice the open calls, as of the last timer
    "replicas.StateLog._parts",  # twice the bytes of its live entries; `tests/unit/routing/test_growth.py` shows that
    "origins.Origin.log",  # the same parts, as each router holds them
    "supervision.ChildStatus.queues",  # copies of the endpoints' tables, as of the last status
    "withdrawal.Withdrawals._tokens",  # the revoked ones in `TokenRegistry._records`, as of the last change
    "settings.OwnPort",  # three roles hold `TunnelSettings`, and share them at times
    "settings.TunnelSettings.own_ports",
    # Of one session, which may linger. `sessions.HttpSession` and `packages.Packages` count the sessions.
    "sessions.HttpSession._kept",  # `_KEPT_EVENTS`
    "majula.actors.nats.topics._check_subject",  # 4,096
    "majula.*.is_shut_out",  # 1,024
    # A machine that is switched off stays a member: `register.NODES`, `register.INVITES`, `mesh.max_nodes`.
    "register.*",
    "last_seen.*",
    # One number for each role that was configured since the start. A role that comes back must count on from it.
    "*incarnations",
    "readiness.Readiness._least",
)
"""What may grow in this test, each with its bound. Better lower a bound in `measured_node`, which shows that it holds."""
FAST = {"max_connections_per_sec": 1_000}


class Echo(asyncio.DatagramProtocol):
    def connection_made(self, transport):
        self._transport = transport

    def datagram_received(self, data, address):
        self._transport.sendto(data, address)


class Machine(Node):
    """With two gateways, of which the second needs tokens. settings: of its file."""

    def __init__(self, folder, name, **settings):
        self._settings = settings
        super().__init__(folder / name, node_id=name, module="tests.cluster.rigs.measured_node")
        self.data_dir.mkdir(mode=0o700)
        (self.folder / "files").mkdir()

    def _choose_ports(self):
        *self.ports, self.link_port, self.proxy_port, https_port = free_ports(5)
        settings = {
            "node_id": self.node_id,
            "data_dir": str(self.data_dir),
            "run_dir": str(self.run_dir),
            "log": {"format": "json"},
            "majula_servers": [{"port": self.ports[0]}, {"port": self.ports[1], "auth": "token"}],
            "token_issuers": [{"name": "shop", "algorithm": "HS256", "key": SECRET, "scopes": ["subscribe:user.{sub}"]}],
            "mesh": {"auth": "authority", "dead_after_s": 600, "catch_up_s": 0.5},
            "tunnel": {"expose": [{"address": "127.0.0.1", "ports": ["1024-65535"]}]},
            "files": [{"path": str(self.folder / "files"), "write": True}],
            **self._settings,
        }
        settings.setdefault("channels", [{"type": "server", "listen_addr": f"127.0.0.1:{self.link_port}", "tcp": FAST}])
        if "proxy" in settings:
            settings["proxy"] = {"http": f"127.0.0.1:{self.proxy_port}", "https": f"127.0.0.1:{https_port}"}
        self.config.write_text(json.dumps(settings))

    async def sizes(self):
        """Of all its processes together."""
        roles = {line["pid"]: role for role, line in (await self.roles()).items()}
        answer = await asyncio.to_thread(ask, self.run_dir / "control.sock", {"command": "sizes"}, timeout_s=TIMEOUT_S)
        sizes = Counter(answer["sizes"])
        for role in roles.values():
            sizes.update(json.loads((await self.client.debug_stacks(role, timeout_s=TIMEOUT_S)).threads[0]))
        return sizes


class Scene:
    """`hub` is the authority, and has every role."""

    def __init__(self, stack, folder, processes):
        self._stack, self._folder, self._processes = stack, folder, processes
        self._numbers = count()
        self.hub = self.member = None
        (self._joining_port,) = free_ports(1)
        self._address = f"{HOST}:{self._joining_port}"

    async def start(self):
        enter = self._stack.enter_async_context
        nats = self._stack.enter_context(NatsServers(self._folder / "nats"))
        self._web = await enter(aiohttp.ClientSession(connector=aiohttp.TCPConnector(force_close=True)))
        self._service = await enter(Service())
        echo, _ = await asyncio.get_running_loop().create_datagram_endpoint(Echo, local_addr=("127.0.0.1", 0))
        self._udp_port = self._stack.enter_context(closing(echo)).get_extra_info("sockname")[1]
        self.hub = Machine(
            self._folder,
            "hub",
            processes=self._processes,
            public={"address": self._address},
            proxy={},
            raft=GROUPS,
            stores=STORES,
            nats={"servers": nats.urls, "site": "here", "export": ["up.>"], "import": ["down.>"]},
        )
        self.hub.joining_address = (HOST, self._joining_port)
        init_authority(self.hub.data_dir, "hub", secrets.token_bytes, time.time())
        await self._run(self._stack, self.hub)
        self.member = await self._join(self._stack, "member", processes=self._processes)

    async def _run(self, stack, machine):
        await stack.enter_async_context(machine)
        machine.client = await machine.connect(client_id=f"at-{machine.node_id}")
        machine.client.on_message(lambda message: None)

    async def _join(self, stack, name, **settings):
        machine = Machine(
            self._folder,
            name,
            channels=[{"type": "client", "remote_addr": f"127.0.0.1:{self.hub.link_port}"}],
            signaling_server={"enabled": True, "url": f"ws://{self._address}/ws", "udp_port": self._joining_port + 1},
            **settings,
        )
        invitation = read_invitation((await self.hub.client.invite(node_id=name)).invitation)
        store_certificates(
            machine.data_dir, *await asyncio.to_thread(fetch_certificates, self._address, invitation, name, machine.data_dir)
        )
        await self._run(stack, machine)
        await until_reached(machine, self.member or self.hub)
        return machine

    def _pair(self, near, far):
        return Pair(near, near.client, far, far.client, self._web, self._service, self._udp_port)

    async def _use(self, near, far, uses):
        for use in uses:
            async with asyncio.timeout(TIMEOUT_S):
                await use(self._pair(near, far), f"name{next(self._numbers)}")

    async def pass_names(self, far, times):
        """All features side by side. far: the node that answers the hub."""
        uses = USES if far is self.hub else (*USES, transfers)
        await together(self._use(self.hub, far, [use] * times) for use in uses)

    async def pass_roles(self, times):
        """Apart from the other names, because a change of the configuration can end a transfer."""
        await self._use(self.hub, self.hub, [configured_roles] * times)

    async def pass_nodes(self, number):
        """New nodes join, use the others and are used by them, and end for good."""
        names = [f"visitor{next(self._numbers)}" for _ in range(number)]
        for first in range(0, number, VISITORS):
            async with AsyncExitStack() as stack:
                visitors = await together(
                    self._join(stack, name, processes="compact") for name in names[first : first + VISITORS]
                )
                await together(map(self._visit, visitors))
        for machine, name in product((self.hub, self.member), names):
            await until_event(machine, "node.left", id=name)

    async def _visit(self, visitor):
        await self._use(visitor, self.member, (topics, native_clients, tunnels, transfers))
        await self._use(self.hub, visitor, (native_clients, tunnels))
        await self._use(visitor, self.hub, (retained_values, raft_keys, store_consumers))
        await visitor.client.connect_to_node("member")
        await visitor.client.disconnect_link("member")  # over UDP, the end of a process would go unnoticed for long


async def together(coroutines):
    async with asyncio.TaskGroup() as running:
        tasks = [running.create_task(coroutine) for coroutine in coroutines]
    return [task.result() for task in tasks]


async def until_reached(one, other):
    async def is_reached():
        return await one.client.routes(other.node_id) and await other.client.routes(one.node_id)

    await until(is_reached)


async def sizes_of_nodes(machines):
    measured = zip(machines, await together(machine.sizes() for machine in machines), strict=True)
    return Counter({(one.node_id, name): size for one, sizes in measured for name, size in sizes.items() if not is_bounded(name)})


def is_bounded(name):
    return any(fnmatchcase(name, pattern) for pattern in BOUNDED)


async def leaks(machines, play):
    """The tables that are larger after ten times the usual number, with both sizes. A single step, as by the first use of
    something, is no leak: a table that has grown must do so again."""
    await play(1)
    before, suspects = await sizes_of_nodes(machines), None
    for timeout_s in (SETTLED_S, TIMEOUT_S):
        await play(10)
        deadline = time.monotonic() + timeout_s  # no event says that all timers have fired
        while True:
            after = await sizes_of_nodes(machines)
            found = {name: sizes for name, sizes in grown(before, after, by=NOISE).items() if not suspects or name in suspects}
            if not found:
                return {}
            if time.monotonic() > deadline:
                break
            await asyncio.sleep(1)  # each measure walks through the heaps of all processes
        print(f"grown: {found}")
        before, suspects = after, found
    return suspects


@pytest.mark.parametrize("processes", ["compact", pytest.param("separate", marks=pytest.mark.long)])
async def test_ten_times_the_names_clients_nodes_and_connections_leave_no_table_larger(tmp_path, processes):
    async def linked(times):
        await scene.pass_nodes(times)
        await scene.pass_roles(times)
        await scene.pass_names(scene.member, times)

    async def alone(times):
        await scene.pass_names(scene.hub, times)

    async with AsyncExitStack() as stack:
        scene = Scene(stack, tmp_path, processes)
        await scene.start()
        assert await leaks([scene.hub, scene.member], linked) == {}
        await scene.member.stop()
        await until_event(scene.hub, "node.left", id="member")
        assert await leaks([scene.hub], alone) == {}
