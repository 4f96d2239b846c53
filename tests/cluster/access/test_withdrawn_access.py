"""Changes of what `n2` shares and exposes apply to what `n1` has open."""

import asyncio
import contextlib

import pytest
import pytest_asyncio
from click.testing import CliRunner

from majula.api.cli.main import main
from majula.election import operations as election
from majula.errors import InvalidRequest, PermissionDenied
from majula.testing import Mesh
from tests.cluster.rigs.udp_rig import Program, serving
from tests.waiting import TIMEOUT_S

pytestmark = [pytest.mark.compact, pytest.mark.asyncio(loop_scope="module")]

DENIAL = {"mesh": {"remote_policy": [{"nodes": ["*"], "deny": ["*:*"]}]}}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh():
    async with Mesh(2, extra="mesh: {dead_after_s: 600}\ntunnel: {connections: 4}") as found:
        yield found


@pytest_asyncio.fixture(loop_scope="module")
async def clients(mesh):
    far = await mesh.connect("n2")
    yield await mesh.connect("n1"), far
    await far.change_config({"mesh": {"remote_policy": []}})


@pytest_asyncio.fixture(loop_scope="module")
async def service(clients):
    async def repeat(reader, writer):
        with contextlib.suppress(ConnectionError), contextlib.closing(writer):
            async for line in reader:
                writer.write(line)

    with contextlib.closing(await asyncio.start_server(repeat, "127.0.0.1", 0)) as server:
        port = str(server.sockets[0].getsockname()[1])
        await clients[1].expose(port)
        yield port


@contextlib.asynccontextmanager
async def connection(client, service):
    """Yields a function that tells whether the service still answers."""

    async def answers():
        writer.write(b"x\n")
        with contextlib.suppress(ConnectionError):
            return await reader.readline() == b"x\n"
        return False

    async with asyncio.timeout(TIMEOUT_S), client.tunnel("n2", service) as address:
        reader, writer = await asyncio.open_connection(*address.split(":"))
        with contextlib.closing(writer):
            assert await answers()
            yield answers


@pytest.mark.parametrize("by", ["denial", "expose"])
async def test_open_connection_of_a_node_ends_with_its_right_and_others_stay(clients, service, by):
    near, far = clients
    narrowed = {"tunnel": {"expose": [{"address": "127.0.0.1", "ports": [service], "nodes": ["n2"]}]}}
    async with connection(near, service) as theirs, connection(far, service) as own:
        await far.change_config(DENIAL if by == "denial" else narrowed)
        assert (await theirs(), await own()) == (False, True)
        (line,) = await near.tunnels()
        assert "does not expose" in line.error
        assert await near.check_tunnel(line.name) == line.error


async def test_udp_flow_ends_with_a_denial(clients):
    near, far = clients
    got = []
    with serving(lambda data: got.append(data) or data) as port:
        await far.expose(str(port))
        async with near.tunnel("n2", str(port), protocol="udp") as address:
            program = Program(int(address.rpartition(":")[2]))
            with program.socket:
                await program.ask(b"before")
                await far.change_config(DENIAL)
                program.socket.send(b"after")
                (line,) = await near.tunnels()
                assert "remote_policy" in await near.check_tunnel(line.name)
    assert b"after" not in got


async def test_raised_limit_of_connections_applies_at_once(clients, service):
    for client in clients:
        await client.change_config({"tunnel": {"connections": 100}})
    async with contextlib.AsyncExitStack() as stack:
        opened = [await stack.enter_async_context(connection(clients[0], service)) for _ in range(5)]
        assert all([await answers() for answers in opened])


async def test_share_keeps_a_file_that_the_node_names_and_all_from_a_denied_node(clients, tmp_path):
    near, far = clients
    for name in ("key", "notes"):
        (tmp_path / name).write_text("x" * 32)
        (tmp_path / name).chmod(0o600)
    for client in clients:
        await client.change_config({"files": [{"path": str(tmp_path), "write": True}]})
    await far.change_config({"token": f"file:{tmp_path}/key"})  # for its next start
    with pytest.raises(InvalidRequest, match="own configuration"):
        await near.upload("n2", "notes", "key", overwrite=True)
    await near.upload("n2", "notes", "first")
    await far.change_config(DENIAL)
    with pytest.raises(PermissionDenied, match="remote_policy"):
        await near.upload("n2", "notes", "second")


async def test_policy_that_hides_a_candidate_warns_at_the_change_and_in_elect_status(mesh, clients):
    _, far = clients
    for client in clients:
        await client.ask(election.JOIN, election.ElectionJoinRequest("door"))
    async with asyncio.timeout(TIMEOUT_S):
        while len((await far.elections()).candidates) < 2:
            await asyncio.sleep(0.05)
    changed = await far.change_config({"mesh": {"remote_policy": [{"nodes": ["n1"]}]}})
    assert any("elect:" in warning for warning in changed.warnings)
    shown = await asyncio.to_thread(CliRunner().invoke, main, ["elect", "status", "--address", mesh.nodes["n2"].address()])
    assert "warning:" in shown.stdout and "candidates of n1" in shown.stdout


async def command(mesh, *words):
    return await asyncio.to_thread(CliRunner().invoke, main, [*words, "--address", mesh.nodes["n2"].address()])


@pytest.mark.parametrize(("words", "cause"), [(("call:*",), "NODE is missing"), (("n2", "call:*"), "n2 is this node")])
async def test_denial_that_names_no_other_node_fails(mesh, clients, words, cause):
    shown = await command(mesh, "deny", *words)
    assert shown.exit_code == 2 and cause in shown.stderr


async def test_scopes_that_a_file_joins_by_a_comma_get_a_warning(clients):
    changed = await clients[1].change_config({"mesh": {"remote_policy": [{"nodes": ["*"], "deny": ["call:a, call:b"]}]}})
    assert any("write each scope by itself" in warning for warning in changed.warnings)


@pytest.mark.parametrize("choice", [(), ("--node", "n1")])
async def test_send_names_the_denial_of_its_own_node(mesh, clients, choice):
    near, far = clients
    await far.deny("n1", ["send:*"])
    shown = await command(mesh, "send", near.client_id, "hello", "--ttl", "0.3s", *choice)
    assert shown.exit_code and "of this node denies send:* to n1" in shown.stderr
