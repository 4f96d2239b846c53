"""Each role raises, is killed and hangs, in each layout. Then the node says why, and does all its work again: `make
fault-layouts`."""

import asyncio
from contextlib import closing, suppress

import pytest
import pytest_asyncio

import majula
from majula.errors import MajulaError
from tests.cluster.rigs.faulty_node import MODULE, REASON, order_fault
from tests.cluster.rigs.mesh_rig import MeshRig
from tests.cluster.rigs.node_rig import free_ports
from tests.crashes import provokes
from tests.waiting import TIMEOUT_S

ROLES = (
    *("supervisor:root", "supervisor:control", "supervisor:data", "config", "telemetry"),
    *("router", "topic_manager", "rpc_broker", "election_group", "identity"),
    *("gateway:", "link:", "tunnel", "proxy_manager", "transfer", "raft_group:g", "store:jobs", "stores"),
)
"""Their names, or the beginnings."""

pytestmark = [pytest.mark.asyncio, pytest.mark.long]


async def echo(reader, writer):
    writer.write(await reader.readline())
    writer.close()


@pytest_asyncio.fixture
async def mesh(tmp_path, layout):
    """The node `a` has the layout. A new one for each test, so that no restart budget is spent."""
    (tmp_path / "shared").mkdir()
    async with await asyncio.start_server(echo, "127.0.0.1", 0) as service:
        (entrance,), target = free_ports(1), service.sockets[0].getsockname()[1]
        lines = [
            f"processes: {layout}",
            "raft: [{group: g, peers: [a]}]\nstores: [{name: jobs, attempts: 0}]",
            f"files: [{{path: '{tmp_path}/shared', write: true}}]",
            f"tunnel: {{expose: [{{address: 127.0.0.1, ports: [{target}]}}]}}",
        ]
        rule = f"tunnel: {{rules: [{{name: echo, listen: '127.0.0.1:{entrance}', node: a, target: '127.0.0.1:{target}'}}]}}"
        async with MeshRig(tmp_path, more={"a": "\n".join(lines), "b": rule}, is_encrypted=True, module=MODULE) as rig:
            rig.entrance = entrance
            yield rig


async def work(mesh, folder, number):
    """Use every role of `a` from `b`. Returns what the Raft group and the store had from the time before."""
    async with majula.connect(mesh.nodes["a"].address()) as own, majula.connect(mesh.nodes["b"].address()) as other:
        await own.register("double", lambda value: value * 2, sync=True)
        assert await other.call("double", number) == 2 * number
        async with await own.subscribe("news", sync=True) as news:
            await other.publish("news", number)
            assert (await anext(news)).payload == number
        reader, writer = await asyncio.open_connection("127.0.0.1", mesh.entrance)
        writer.write(b"hello\n")
        with closing(writer):
            assert await reader.readexactly(6) == b"hello\n"
        (folder / "file").write_text(str(number))
        await other.upload("a", folder / "file", f"file{number}")
        assert (folder / "shared" / f"file{number}").read_text() == str(number)
        await asyncio.gather(own.identity(), own.elections(), own.proxies(), own.tokens(), own.events())
        await own.raft("g").put(f"key{number}", number)
        await other.store("jobs").append("t", number, id=str(number))
        return (await own.raft("g").get("key1")).value, [line.messages for line in (await own.stores()).stores]


async def until_it_works(mesh, folder, number):
    """Links and tables return a moment after the roles, and no event says when all are back."""
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            with suppress(MajulaError, OSError, EOFError):
                return await asyncio.wait_for(work(mesh, folder, number), 10)
            await asyncio.sleep(0.1)


@pytest.mark.parametrize("fault", ["raise", "kill", "hang"])
@pytest.mark.parametrize("name", ROLES)
@pytest.mark.parametrize("layout", ["separate", "compact", "single"])
async def test_role_is_replaced_and_the_node_works_again(mesh, tmp_path, name, fault):
    provokes("told to fail")
    node = mesh.nodes["a"]
    assert await until_it_works(mesh, tmp_path, 1) == (1, [1])
    role = next(role for role in await node.roles() if role.startswith(name))
    before, lines = (await node.roles())[role]["incarnation"], len(node.events)
    order_fault(node.run_dir, role, fault)
    await node.until(lambda: any(event["incarnation"] > before for event in started(node, role, lines)))
    await node.wait_ready()
    assert not node.said("child.quarantined", after=lines)  # after `retry_s`, roles return from a quarantine too
    reasons = " ".join(event["reason"] + event.get("traceback", "") for event in node.events[lines:])
    assert any(word in reasons for word in {"raise": [REASON], "kill": ["SIGKILL", "died"], "hang": ["hung"]}[fault])
    assert await until_it_works(mesh, tmp_path, 2) == (1, [2])


def started(node, role, lines):
    """Nobody reports the start of the root supervisor, but it starts `config`."""
    return node.said("child.started", "config" if role == "supervisor:root" else role, after=lines)
