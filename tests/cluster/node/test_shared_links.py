"""The default layout, in which the links and the tunnel actor share a process."""

from __future__ import annotations

import asyncio
import resource
import signal
from contextlib import ExitStack, closing, suppress

import psutil
import pytest
import pytest_asyncio

from majula.testing.processes import free_ports, send
from tests.cluster.rigs import faulty_node
from tests.cluster.rigs.mesh_load import Stream
from tests.cluster.rigs.mesh_rig import PATIENT, MeshRig
from tests.crashes import provokes
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.asyncio(loop_scope="module")


async def repeat(reader, writer):
    with closing(writer), suppress(ConnectionError):  # reset by the tunnel
        async for line in reader:
            writer.write(line)


@pytest.fixture(scope="module")
def port():
    """Of the tunnel from `a` to a service behind `b`."""
    return free_ports(1)[0]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh(tmp_path_factory, port):
    shared = tmp_path_factory.mktemp("shared")
    async with await asyncio.start_server(repeat, "127.0.0.1", 0) as server:
        target = server.sockets[0].getsockname()[1]
        rule = f"{{name: lines, listen: '127.0.0.1:{port}', node: b, target: '127.0.0.1:{target}'}}"
        more = {
            "*": PATIENT,
            "a": f"tunnel: {{no_path_s: 600, rules: [{rule}]}}",
            "b": f"tunnel: {{expose: [{{address: 127.0.0.1, ports: [{target}]}}]}}\nfiles: [{{path: '{shared}', write: true}}]",
        }
        async with MeshRig(tmp_path_factory.mktemp("mesh"), more=more, module=faulty_node.MODULE) as started:
            yield started


async def echoes(reader, writer):
    writer.write(b"line\n")
    async with asyncio.timeout(TIMEOUT_S):
        return await reader.readline() == b"line\n"


async def pids_of(node):
    return {role: line["pid"] for role, line in (await node.roles()).items()}


async def until_restarted(node, roles, *, after):
    for role in roles:
        await node.until_said("child.started", role, after=after)
    await node.wait_ready()


async def test_links_and_tunnel_actor_share_a_process_with_no_gateway_or_other_role(mesh):
    pids = await pids_of(mesh.nodes["b"])
    sharing = {role for role, pid in pids.items() if pid == pids["tunnel"]}
    assert sharing == {"tunnel", f"link:server-{mesh.ports['b']}", f"link:client-127.0.0.1-{mesh.ports['a']}"}


async def test_channel_that_comes_changes_and_goes_ends_no_connection_and_leaves_no_socket(mesh, port):
    node, client, (old, new, served) = mesh.nodes["a"], await mesh.client("a"), free_ports(3)
    process, lines = psutil.Process(await node.pid("tunnel")), len(node.events)
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    with closing(writer):
        assert await echoes(reader, writer)
        before = set(process.net_connections("inet"))
        await client.add_channel("server", f"127.0.0.1:{old}", name="east")
        await client.change_channel("east", {"listen_addr": f"127.0.0.1:{new}"})
        await client.add_channel("server", f"127.0.0.1:{served}", name="udp", options={"protocol": "kcp"})
        assert await node.pid("link:east") == await node.pid("link:udp") == process.pid
        for name in ("east", "udp"):
            await client.remove_channel(name)
        assert await echoes(reader, writer)
        assert set(process.net_connections("inet")) == before
    assert not node.said("link.down", after=lines) and not node.said("child.died", after=lines)


@pytest.mark.parametrize(
    ("name", "fault"),
    [("a", "SIGKILL"), ("a", "tunnel raises"), ("b", "link raises"), pytest.param("b", "SIGSTOP", marks=pytest.mark.long)],
)
async def test_end_of_the_process_resets_tunnel_connections_and_loses_nothing_else(mesh, port, tmp_path, name, fault):
    node, client = mesh.nodes[name], await mesh.client("a")
    before, lines = await pids_of(node), len(node.events)
    sharing = {role for role, pid in before.items() if pid == before["tunnel"]}
    (tmp_path / "note").write_text(fault)
    old, old_writer = await asyncio.open_connection("127.0.0.1", port)
    assert await echoes(old, old_writer)
    async with asyncio.timeout(TIMEOUT_S), Stream(mesh, "b", "a") as stream:
        if fault.startswith("SIG"):
            send(before["tunnel"], signal.Signals[fault])
        else:
            provokes(faulty_node.REASON)
            faulty_node.order_fault(node.run_dir, next(role for role in sharing if role.startswith(fault.split()[0])), "raise")
            await node.until_said("child.died", after=lines)
        new, new_writer = await asyncio.open_connection("127.0.0.1", port)  # the port refuses nobody meanwhile
        with closing(old_writer), pytest.raises(ConnectionResetError):
            await old.read()
        with closing(new_writer):
            assert await echoes(new, new_writer)
        await stream.goes_on()
        assert (await client.upload("b", tmp_path / "note", fault)).state == "done"
    assert (stream.received, stream.outcomes) == (list(range(stream.sent)), {"delivered": stream.sent})
    await until_restarted(node, sharing, after=lines)
    after = await pids_of(node)
    assert {role for role in before if after[role] != before[role]} == sharing
    assert {after[role] for role in sharing} == {after["tunnel"]}


async def test_flood_of_a_tunnel_port_leaves_descriptors_for_links(mesh, port):
    node, client = mesh.nodes["a"], await mesh.client("a")
    resource.prlimit(await node.pid("tunnel"), resource.RLIMIT_NOFILE, (400, 400))
    await client.change_config({"tunnel": {"connect_s": 11}})  # it reads the limit with its settings
    with ExitStack() as flood:
        for _ in range(420):
            with suppress(ConnectionResetError):
                flood.enter_context(closing((await asyncio.open_connection("127.0.0.1", port))[1]))
        await node.until(lambda: any("200 connections already" in event["reason"] for event in node.said("tunnel.failed")))
        lines = len(node.events)
        await client.disconnect_link("b")
        await node.until_said("link.up", after=lines)


async def test_after_three_deaths_of_the_process_each_role_has_its_own(mesh):
    """The last test here, because it changes the layout."""
    node = mesh.nodes["a"]
    roles = ("tunnel", f"link:server-{mesh.ports['a']}")
    for _ in range(3):
        if len({await node.pid(role) for role in roles}) == 1:
            lines = len(node.events)
            await node.kill("tunnel")
            await until_restarted(node, roles, after=lines)
    assert len({await node.pid(role) for role in roles}) == 2
    assert not node.said("child.quarantined")  # after `retry_s`, roles return from a quarantine too
    await mesh.until_linked()
