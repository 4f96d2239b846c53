"""The main path between a laptop of another system and an ordinary server.

The tests of a system are the steps of one story, since each command under Wine takes seconds.
"""

from __future__ import annotations

import asyncio
import json
import random
import re
import socket
import sys
import tarfile
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from pathlib import Path
from urllib.parse import urljoin

import aiohttp
import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

import majula
from majula.errors import ProviderLost
from majula.proxy.installation import find_nginx
from majula.testing import free_ports
from tests.crashes import unwatch_log, watch_log
from tests.systems.clones import install, readme_lines
from tests.systems.machines import HERE, MAJULA, REPOSITORY, SYSTEMS, Machine, running
from tests.systems.program import HOUR_MS
from tests.waiting import POLL_S, TIMEOUT_S

HOUR_S = 3_600
CONTENT = b"\r\n\n\x1a" + random.randbytes(300_000)  # text mode would change these, or end at them


@pytest.fixture(scope="module", params=SYSTEMS)
def system(request: pytest.FixtureRequest) -> Iterator[str]:
    with running(request.param):
        yield request.param


@pytest.fixture(scope="module")
def clone(system: str, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Majula is installed from it. On a real Mac or Windows machine, the user has done that."""
    if system == "native":
        return REPOSITORY
    folder = tmp_path_factory.mktemp("c")
    machine = Machine(system, folder, folder / "Zoë Ádám")  # in UTF-8, the Á has a byte that the code page 1252 lacks
    install(machine)
    return machine.clone


@pytest.fixture
def machine(system: str, clone: Path, tmp_path_factory: pytest.TempPathFactory) -> Machine:
    return Machine(system, tmp_path_factory.mktemp("m"), clone)


@pytest.fixture(scope="module")
def server(system: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machine]:
    machine = Machine("native", tmp_path_factory.mktemp("s"))
    (public_port,) = free_ports(1)
    yield from serving(machine, f"up --public 127.0.0.1:{public_port} --name server")


@pytest.fixture(scope="module")
def laptop(system: str, clone: Path, server: Machine, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machine]:
    invite = json.loads(server.majula("invite laptop --json"))["invitation"]
    yield from serving(Machine(system, tmp_path_factory.mktemp("l"), clone), "join --token -", invite)


@pytest.fixture
def desktop(server: Machine, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machine]:
    """Another member. Like the laptop, it has no channel that others could dial."""
    invite = json.loads(server.majula("invite desktop --json"))["invitation"]
    yield from serving(Machine("native", tmp_path_factory.mktemp("o")), "join --single --token -", invite)


def serving(machine: Machine, line: str, given: str = "") -> Iterator[Machine]:
    try:
        machine.majula(f"{line} --port {machine.port}", given)
        (log,) = machine.logs()
        watch_log(log)
        yield machine
    finally:
        if machine.last_line != "down":
            machine.majula("down")
    unwatch_log(log)


@pytest.fixture(scope="module")
def program(laptop: Machine) -> Iterator[None]:
    code = "import runpy; runpy.run_path('program.py', run_name='__main__')"
    (laptop.folder / "program.py").write_bytes((HERE / "program.py").read_bytes())
    with laptop.start(code) as process:
        assert process.stdout.readline() == "ready\n", laptop.last_words()
        yield


@pytest.fixture(scope="module")
def address(server: Machine) -> str:
    return server.address()


@pytest.fixture
async def client(address: str, program: None) -> AsyncIterator[majula.Client]:
    """At the server."""
    async with majula.connect(address, timeout_s=TIMEOUT_S) as connected:
        await connected.register("double", lambda number: number * 2, sync=True)
        yield connected


def is_windows(system: str) -> bool:
    return system == "windows" or sys.platform == "win32"


async def until_program_answers(client: majula.Client) -> None:
    """It connects again by itself."""
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            with suppress(majula.MajulaError):
                assert await client.call("ask", "double") == 42
                return
            await asyncio.sleep(0.1)


async def until_linked(client: majula.Client, way: str) -> None:
    """Until the only link of this client's node to the laptop is one of KCP."""
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            links = await client.links()
            if [(one.protocol, one.way) for one in links if (one.peer, one.state) == ("laptop", "up")] == [("kcp", way)]:
                return
            await asyncio.sleep(0.1)


def test_python_is_of_that_system_and_imports_a_clone_without_links(system: str, machine: Machine) -> None:
    facts = "s.NAME, os.path.exists('/proc/self'), hasattr(os, 'O_PATH'), a.__path__[0].replace(os.sep, '/')"
    printed = machine.python(f"import json, os, majula.api as a, majula.system as s; print(json.dumps([{facts}]))")
    name, has_proc, has_calls, folder = json.loads(printed)
    assert (name.lower(), has_calls) == (system, False)
    assert system == "windows" or not has_proc
    assert folder.endswith(str(machine.clone / "api"))
    assert (machine.clone / "majula/api").read_text() == "../api"
    assert b"\r" not in (machine.clone / "run_node.py").read_bytes()


def test_bare_pytest_collects_what_applies_and_the_unit_tests_of_the_system_pass(system: str, clone: Path, tmp_path, monkeypatch):
    monkeypatch.setenv("CHECK_SKIPS", "1")  # see tests/skips.py
    _, (_, _, command) = readme_lines(is_windows=is_windows(system))
    others = [f"tests/unit/{path.name}" for path in (clone / "tests/unit").iterdir() if path.name != "system"]
    only_system = [f"--deselect={name}" for name in ("tests/systems", *others)]
    # Rewriting the assertions of all files is dear, so a failure shows its variables instead.
    options = ["-n0", "-rfEs", "-mslow or not long", "--assert=plain", "--showlocals"]
    shown = Machine(system, tmp_path, clone).run(*command, *options, *only_system)
    print(shown)
    assert "\nleft out: tests/cluster, and the unit tests that need Linux" in shown


@pytest.mark.long
@pytest.mark.timeout(HOUR_S)
def test_bare_pytest_passes(system: str, machine: Machine) -> None:
    _, (_, _, command) = readme_lines(is_windows=is_windows(system))
    print(machine.run(*command, timeout_s=HOUR_S))


async def test_run_node_serves_until_it_is_stopped(machine: Machine) -> None:
    (machine.folder / "node.yaml").write_text(f"node_id: first\nmajula_servers: [{{port: {machine.port}}}]")
    with machine.start_script("run_node.py", "node.yaml") as process:
        try:
            async with asyncio.timeout(TIMEOUT_S), aiohttp.ClientSession(raise_for_status=True) as browser:
                while True:
                    assert process.poll() is None, machine.last_words()
                    with suppress(aiohttp.ClientError):
                        await browser.head(f"http://127.0.0.1:{machine.port}/majula/health")
                        break
                    await asyncio.sleep(POLL_S)
            machine.majula("node stop")
            assert process.wait(TIMEOUT_S) == 0, machine.last_words()
        finally:
            process.kill()


def test_demo_runs(system: str, machine: Machine) -> None:
    (_, _, command), _ = readme_lines(is_windows=is_windows(system))
    shown = machine.majula("demo") if system == "native" else machine.run(*command)
    assert "convert(celsius=28) -> {'fahrenheit': 82.4}" in shown and "stopped (exit code 0)" in shown
    assert list((machine.folder / "t").iterdir()) == []


def test_laptop_joins_as_one_process_with_its_files_in_the_usual_folder(system: str, laptop: Machine) -> None:
    status = laptop.status()
    assert status["state"] == "serving"
    assert len({role["pid"] for role in status["roles"]}) == 1
    (file,) = laptop.folder.rglob("majula.yaml")
    assert file.is_relative_to(laptop.folder / ("local" if is_windows(system) else "Library"))


async def test_publications_pass_in_each_direction(client: majula.Client) -> None:
    async with await client.subscribe("answers", sync=True) as answers:
        await client.publish("questions", {"celsius": 21.5})
        assert (await anext(answers)).payload == {"celsius": 21.5}


async def test_calls_pass_in_each_direction(client: majula.Client) -> None:
    assert await client.call("ask", "double") == 42


async def test_tunnels_carry_bytes_in_each_direction(client: majula.Client, laptop: Machine) -> None:
    async def reverse(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write((await reader.read())[::-1])
        writer.close()

    async with await asyncio.start_server(reverse, "127.0.0.1", 0) as listening:
        service = listening.sockets[0].getsockname()[1]
        at_server, at_laptop = free_ports(2)
        await client.expose(str(service))
        await asyncio.to_thread(laptop.majula, f"expose {service} --to server")
        await client.add_tunnel(str(at_server), f"laptop:{service}", "reverse")
        await asyncio.to_thread(laptop.majula, f"tunnels add {at_laptop} server:{service}")
        for port in (at_server, at_laptop):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(CONTENT)
            writer.write_eof()
            assert await reader.read() == CONTENT[::-1]
            writer.close()


async def test_link_to_another_member_becomes_direct_and_carries_a_call(client: majula.Client, desktop: Machine) -> None:
    async with majula.connect(await asyncio.to_thread(desktop.address), timeout_s=TIMEOUT_S) as other:
        await until_program_answers(other)  # by the server; a new member learns of functions a moment after its link
        assert await client.call("link_to", {"node": "desktop", "timeout_s": TIMEOUT_S}, timeout_s=TIMEOUT_S) == "kcp"
        await until_linked(other, "direct")
        carried_bytes = 0
        async with asyncio.timeout(TIMEOUT_S):
            while carried_bytes < len(CONTENT):  # the path and the link's figures follow a moment later
                assert await other.call("reverse", CONTENT, timeout_s=TIMEOUT_S) == CONTENT[::-1]
                await asyncio.sleep(0.2)
                (link,) = (one for one in await other.links() if one.peer == "laptop")
                carried_bytes = min(link.sent_bytes, link.received_bytes)


async def test_proxy_command_connects_ssh_to_a_port_of_the_server(system: str, client: majula.Client, laptop: Machine) -> None:
    async def greet_and_reverse(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"SSH-2.0-test\r\n")
        writer.write((await reader.read())[::-1])
        writer.close()

    def talk_by_pipes(*words: str) -> bytes:
        with laptop.start(MAJULA, *words, errors=None) as proxy:
            answer, _ = proxy.communicate(CONTENT, timeout=TIMEOUT_S)
        assert proxy.returncode == 0, laptop.last_words()
        return answer

    def talk_by_passed_socket(*words: str) -> bytes:
        ssh, output = socket.socketpair()
        with ssh, output, laptop.start(MAJULA, *words, stdout=output) as proxy:
            assert proxy.wait(TIMEOUT_S) == 0, laptop.last_words()
            _, (descriptor,), _, _ = socket.recv_fds(ssh, 1, 1)
        with socket.socket(fileno=descriptor) as connection, connection.makefile("rb") as answer:
            connection.settimeout(TIMEOUT_S)
            connection.sendall(CONTENT)
            connection.shutdown(socket.SHUT_WR)
            return answer.read()

    async with await asyncio.start_server(greet_and_reverse, "127.0.0.1", 0) as listening:
        port = listening.sockets[0].getsockname()[1]
        await client.expose(str(port))
        talk = talk_by_pipes if is_windows(system) else talk_by_passed_socket
        assert await asyncio.to_thread(talk, "ssh", "--proxy", f"server:{port}") == b"SSH-2.0-test\r\n" + CONTENT[::-1]


@pytest.mark.skipif(sys.platform != "linux" or not find_nginx(), reason="needs nginx, at a server on Linux")
async def test_visitor_of_the_server_reaches_a_web_service_of_the_laptop(server: Machine, laptop: Machine) -> None:
    async def page(_: web.Request) -> web.Response:
        return web.Response(body=CONTENT)

    http, https = free_ports(2)
    await asyncio.to_thread(server.majula, f"proxies enable --http 127.0.0.1:{http} --https 127.0.0.1:{https}")
    await asyncio.to_thread(server.majula, "allow laptop serve:photos.test")
    async with RawTestServer(page, host="127.0.0.1") as service, aiohttp.ClientSession() as visitor:
        url = await asyncio.to_thread(laptop.majula, f"serve {service.port} --at server --host photos.test")
        assert url == f"http://photos.test:{http}/\n"
        async with visitor.get(f"http://127.0.0.1:{http}/", headers={"Host": "photos.test"}) as answer:
            assert await answer.read() == CONTENT


async def test_console_has_its_page_and_scripts_and_its_address_signs_in(laptop: Machine) -> None:
    url, _, secret = (await asyncio.to_thread(laptop.majula, "console --no-browser")).strip().partition("#sign-in=")
    async with aiohttp.ClientSession(raise_for_status=True) as browser:
        async with browser.get(url) as page:
            assert page.content_type == "text/html"
            (source,) = re.findall(r'src="(\S*app\.js)"', await page.text())
        async with browser.get(urljoin(str(page.url), source)) as script:  # a browser runs no module of another type
            assert script.content_type == "text/javascript"
    async with majula.connect(f"ws://127.0.0.1:{laptop.port}", token=secret, timeout_s=TIMEOUT_S) as signed_in:
        assert (await signed_in.info()).node == "laptop"


async def test_store_of_the_laptop_takes_a_job_of_the_server(client: majula.Client, laptop: Machine) -> None:
    await asyncio.to_thread(laptop.majula, "store create jobs")
    assert await client.store("jobs").append("resize", {"photo": 7}) == 1


async def test_key_is_on_the_disks_of_both(client: majula.Client, server: Machine, laptop: Machine) -> None:
    await asyncio.to_thread(server.majula, "allow laptop admin:raft")
    await asyncio.to_thread(laptop.majula, "raft create orders laptop server")
    await client.raft("orders").put("nuts", 7)
    assert json.loads(await asyncio.to_thread(laptop.majula, "raft get orders nuts")) == 7


def test_files_are_copied_in_each_direction(server: Machine, laptop: Machine) -> None:
    (server.folder / "shelf").mkdir()
    server.majula("share shelf --to laptop --write")
    (laptop.folder / "film").write_bytes(CONTENT)
    laptop.majula("cp film server:films/")
    assert (server.folder / "shelf/films/film").read_bytes() == CONTENT
    laptop.majula("cp server:films .")
    assert (laptop.folder / "films/film").read_bytes() == CONTENT


async def test_candidate_of_the_laptop_takes_over_when_the_holder_leaves(client: majula.Client) -> None:
    async with client.election("door", base_overtime_ms=HOUR_MS) as first:
        second = asyncio.ensure_future(client.call("take_over", "door"))
        while len((await client.elections()).candidates) < 2 and not second.done():
            await asyncio.sleep(0.05)
        assert not second.done()
    assert await second > first.token


def test_backup_holds_the_key_the_store_and_the_group(laptop: Machine) -> None:
    laptop.majula("backup laptop.tar.gz")
    with tarfile.open(laptop.folder / "laptop.tar.gz") as archive:
        names = " ".join(archive.getnames())
    assert all(part in names for part in ("identity.key", "jobs", "orders")) and "\\" not in names, names


async def test_watchdog_starts_the_killed_process_again(client: majula.Client, laptop: Machine) -> None:
    before = await asyncio.to_thread(laptop.status)
    (pid,) = {role["pid"] for role in before["roles"]}
    await asyncio.to_thread(laptop.python, f"import psutil; p = psutil.Process({pid}); p.kill()")
    await until_program_answers(client)
    after = await asyncio.to_thread(laptop.status)
    assert after["pid"] == before["pid"] != pid
    assert pid not in {role["pid"] for role in after["roles"]}


async def test_restarted_node_has_its_job_and_its_key(client: majula.Client, laptop: Machine) -> None:
    await asyncio.to_thread(laptop.majula, "restart")
    await until_program_answers(client)
    jobs = asyncio.Queue()
    worker = await client.store("jobs").consume("workers", jobs.put)
    assert (await jobs.get()).payload == {"photo": 7}
    await worker.drain()
    assert (await client.raft("orders").get("nuts")).value == 7


async def test_relay_carries_a_call_when_the_channel_fails(client: majula.Client, laptop: Machine) -> None:
    (closed,) = free_ports(1)
    await asyncio.to_thread(laptop.majula, f"config apply --set channels.public.remote_addr=127.0.0.1:{closed}")
    await until_linked(client, "relayed")
    await until_program_answers(client)
    try:
        answer = await client.call("reverse", CONTENT, timeout_s=TIMEOUT_S)
    except ProviderLost:  # once: the loss of the old link counts again when the laptop announces it (majula/routing/paths.py)
        answer = await client.call("reverse", CONTENT, timeout_s=TIMEOUT_S)
    assert answer == CONTENT[::-1]


def test_down_leaves_no_process(laptop: Machine) -> None:
    status = laptop.status()
    pids = {status["pid"], *(role["pid"] for role in status["roles"])}
    assert " is down" in laptop.majula("down")
    assert laptop.python(f"from majula.testing.processes import is_alive; print(any(map(is_alive, {pids})))") == "False\n"
