"""The main path between a laptop of another system and an ordinary server.

The tests of a system are the steps of one story, since each command under Wine takes seconds.
"""

from __future__ import annotations

import asyncio
import json
import random
import sys
import tarfile
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress

import pytest

import majula
from majula.testing import free_ports
from tests.crashes import unwatch_log, watch_log
from tests.systems.machines import HERE, PATIENCE_S, REPOSITORY, SYSTEMS, Machine, running
from tests.systems.program import HOUR_MS

CONTENT = b"\r\n\n\x1a" + random.randbytes(300_000)  # text mode would change these, or end at them


@pytest.fixture(scope="module", params=SYSTEMS)
def system(request: pytest.FixtureRequest) -> Iterator[str]:
    with running(request.param):
        yield request.param


@pytest.fixture(scope="module")
def server(system: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machine]:
    machine = Machine("native", tmp_path_factory.mktemp("s"))
    (public_port,) = free_ports(1)
    yield from serving(machine, f"up --public 127.0.0.1:{public_port} --name server")


@pytest.fixture(scope="module")
def laptop(system: str, server: Machine, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machine]:
    invite = json.loads(server.majula("invite laptop --json"))["invitation"]
    yield from serving(Machine(system, tmp_path_factory.mktemp("l")), "join --token -", invite)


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
    return next(line["address"] for line in server.status()["addresses"] if line["address"].startswith("unix:"))


@pytest.fixture
async def client(address: str, program: None) -> AsyncIterator[majula.Client]:
    """At the server."""
    async with majula.connect(address, timeout_s=PATIENCE_S) as connected:
        await connected.register("double", lambda number: number * 2, sync=True)
        yield connected


async def until_program_answers(client: majula.Client) -> None:
    """It connects again by itself."""
    async with asyncio.timeout(PATIENCE_S):
        while True:
            with suppress(majula.MajulaError):
                assert await client.call("ask", "double") == 42
                return
            await asyncio.sleep(0.1)


def test_python_is_of_that_system(system: str, tmp_path) -> None:
    code = "import majula.system as s; print(s.NAME, os.path.exists('/proc/self'), hasattr(os, 'O_PATH'), s.__file__)"
    name, has_proc, has_calls, file = Machine(system, tmp_path).python(code).split(maxsplit=3)
    assert name == {"macos": "macOS", "windows": "Windows"}.get(system, majula.system.NAME)
    assert has_calls == "False"
    assert "site-packages" in file if system == "windows" else has_proc == "False"


def test_unit_tests_of_the_system_pass(system: str, tmp_path) -> None:
    """Without `pythonpath`, they import the installed package."""
    options = ["-n0", "-q", "-rs", "-pno:cacheprovider", "-opythonpath=", "tests/unit/system"]
    check = "" if system == "native" else "test"  # see tests/skips.py
    code = f"import pytest; os.environ['CHECK_SKIPS'] = {check!r}; raise SystemExit(pytest.main())"
    print(Machine(system, tmp_path).python(code, *options, folder=REPOSITORY))


def test_demo_runs(system: str, tmp_path_factory: pytest.TempPathFactory) -> None:
    machine = Machine(system, tmp_path_factory.mktemp("d"))
    shown = machine.majula("demo")
    assert "convert(celsius=28) -> {'fahrenheit': 82.4}" in shown and "stopped (exit code 0)" in shown
    assert list((machine.folder / "t").iterdir()) == []


def test_laptop_joins_as_one_process_with_its_files_in_the_usual_folder(system: str, laptop: Machine) -> None:
    status = laptop.status()
    assert status["state"] == "serving"
    assert len({role["pid"] for role in status["roles"]}) == 1
    is_windows = system == "windows" or sys.platform == "win32"
    (file,) = laptop.folder.rglob("majula.yaml")
    assert file.is_relative_to(laptop.folder / ("local" if is_windows else "Library"))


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


def test_down_leaves_no_process(laptop: Machine) -> None:
    status = laptop.status()
    pids = {status["pid"], *(role["pid"] for role in status["roles"])}
    assert " is down" in laptop.majula("down")
    assert laptop.python(f"from majula.testing.processes import is_alive; print(any(map(is_alive, {pids})))") == "False\n"
