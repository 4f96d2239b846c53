"""A sick copy of a program beside a healthy one, on two nodes with default settings. The cases of a test run side by side."""

import asyncio
import contextlib
import signal
import sys
from collections import Counter

import aiohttp
import pytest
import pytest_asyncio

import majula
from majula.errors import MajulaError
from tests.cluster.rigs.mesh_rig import PAIR, PATIENT, MeshRig
from tests.cluster.rigs.terminal import run_majula
from tests.cluster.rigs.transports import WAYS, address_of
from tests.releases import release_tree
from tests.waiting import until

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.compact]

# A healthy copy must meet it also on a busy machine.
TIMEOUT_S = 5
SILENT = "it does not answer pings"

PROVIDER = """
import sys, majula

async def main(address, encoding, function, group=""):
    async with majula.connect(address, encoding=encoding, client_id=f"sick-{function}") as client:
        if group:
            await client.election(group).__aenter__()
        await client.register(function, lambda: "sick", sync=True)
        print("ready", flush=True)
        await client.run_until_stopped()

majula.run(main(*sys.argv[1:]))
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh(tmp_path_factory):
    async with MeshRig(tmp_path_factory.mktemp("mesh"), PAIR, more={"*": PATIENT}) as rig:
        yield rig


async def side_by_side(cases):
    async with asyncio.TaskGroup() as group:
        for case in cases:
            group.create_task(case)


@contextlib.asynccontextmanager
async def program(node, function, *, way="native", group=""):
    """A provider in a process of its own, which a test can freeze."""
    encoding = "json" if way == "json" else "msgpack"
    words = ["-c", PROVIDER, address_of(node, way, 0), encoding, function, group]
    process = await asyncio.create_subprocess_exec(sys.executable, *words, stdout=asyncio.subprocess.PIPE)
    try:
        assert await process.stdout.readline() == b"ready\n"
        yield process
    finally:
        process.kill()
        await process.wait()


async def offer_healthy(client, function):
    async def healthy():
        await asyncio.sleep(0.3)
        return "healthy"

    await client.register(function, healthy, sync=True)


async def held_back(client, function):
    return {service.provider: service.held_back for service in await client.services(function=function) if service.held_back}


async def outcome_of(call):
    try:
        return await call
    except MajulaError:
        return "failed"


class Traffic:
    """Ten calls a second, for as long as its block lasts."""

    def __init__(self, caller, function):
        self.outcomes = Counter()
        self.after_fifth_failure = []  # the calls that began after it
        self._caller = caller
        self._function = function

    async def __aenter__(self):
        self._running = asyncio.create_task(self._run())
        return self

    async def __aexit__(self, *_):
        self._running.cancel()
        await asyncio.wait([self._running])

    async def _run(self):
        async with asyncio.TaskGroup() as calls:
            while True:
                call = calls.create_task(self._call())
                if self.outcomes["failed"] >= 5:
                    self.after_fifth_failure.append(call)
                await asyncio.sleep(0.1)

    async def _call(self):
        outcome = await outcome_of(self._caller.call(self._function, timeout_s=TIMEOUT_S))
        self.outcomes[outcome] += 1
        return outcome

    async def check_that_few_fail(self):
        await until(lambda: len(self.after_fifth_failure) >= 100 or self.outcomes["healthy"] >= 250)
        later = await asyncio.gather(*self.after_fifth_failure)
        assert self.outcomes["failed"] > 0
        assert later.count("failed") <= 0.05 * max(len(later) - 1, 0), (self._function, self.outcomes)

    async def until_shared(self):
        await until(lambda: self.outcomes["sick"] >= 10)


async def provider_is_sick(mesh, sickness, healthy_node, reason):
    function = f"{sickness}-{healthy_node}"
    caller = await mesh.client("a")
    await offer_healthy(await mesh.client(healthy_node), function)
    recovered = asyncio.Event()

    async def sick():
        if sickness == "raises" and not recovered.is_set():
            raise ConnectionRefusedError("the database is gone")
        await recovered.wait()
        return "sick"

    provider = await mesh.client("a")
    await provider.register(function, sick, sync=True)
    async with Traffic(caller, function) as traffic:
        await traffic.check_that_few_fail()
        assert await held_back(await mesh.client("b"), function) == {provider.client_id: f"{reason}, all of them from one caller"}
        recovered.set()
        await traffic.until_shared()
        await until(lambda: held_back(caller, function), lambda found: not found)


async def provider_is_frozen(mesh, healthy_node):
    function = f"frozen-{healthy_node}"
    caller = await mesh.client("a")
    await offer_healthy(await mesh.client(healthy_node), function)
    async with program(mesh.nodes["a"], function) as process:
        process.send_signal(signal.SIGSTOP)
        async with Traffic(caller, function) as traffic:
            await until(lambda: held_back(caller, function), lambda found: SILENT in found.values())
            await traffic.check_that_few_fail()
            process.send_signal(signal.SIGCONT)
            await traffic.until_shared()


async def worker_fails(mesh, healthy_node):
    name = f"jobs-{healthy_node}"
    client = await mesh.client("a")
    jobs = await client.create_store(name)
    done = set()

    async def healthy(job):
        await asyncio.sleep(3)
        done.add(job.payload)

    async def sick(job):
        raise OSError("no space left on device")

    for node, handler in ((healthy_node, healthy), ("a", sick)):
        worker = await mesh.client(node)
        await until(lambda: worker.services(function=f"@store.{name}.fetch"))  # noqa: B023 - it is awaited at once
        await worker.store(name).consume("workers", handler, concurrency=4)
    await jobs.append_many(majula.NewMessage("work", number) for number in range(40))

    async def is_over():
        letters = await client.store(f"{name}-dead").peek()
        assert not letters
        return len(done) == 40

    await until(is_over, poll_s=0.5)


async def test_sick_worker_or_provider_harms_no_healthy_one_and_is_used_again_when_it_recovers(mesh):
    cases = []
    for node in "ab":
        cases += [
            worker_fails(mesh, node),
            provider_is_sick(mesh, "raises", node, "its calls fail with ConnectionRefusedError"),
            provider_is_sick(mesh, "hangs", node, "its calls get no answer in time"),
            provider_is_frozen(mesh, node),
        ]
    await side_by_side(cases)


async def test_frozen_provider_at_another_node_gets_no_calls_until_it_thaws_on_each_transport(mesh):
    async def case(way):
        function = f"frozen-{way}"
        caller = await mesh.client("a")
        await offer_healthy(await mesh.client("b"), function)
        async with program(mesh.nodes["b"], function, way=way) as process:
            process.send_signal(signal.SIGSTOP)
            assert await outcome_of(caller.call(function, provider=f"sick-{function}", timeout_s=0.2)) == "failed"
            await until(lambda: held_back(caller, function), lambda found: found == {f"sick-{function}": SILENT})
            assert await asyncio.gather(*(caller.call(function) for _ in range(20))) == 20 * ["healthy"]
            process.send_signal(signal.SIGCONT)
            await until(lambda: outcome_of(caller.call(function)), lambda outcome: outcome == "sick")

    await side_by_side(map(case, WAYS))


async def test_frozen_holder_of_a_duty_loses_its_calls_to_the_backup(mesh):
    caller = await mesh.client("a")
    backup = await mesh.client("b")
    async with program(mesh.nodes["a"], "door.open", group="door") as holder:
        await until(lambda: backup.services(function="door.open"))
        holder.send_signal(signal.SIGSTOP)
        async with backup.election("door", base_overtime_ms=3_000):
            await backup.register("door.open", lambda: "backup", sync=True)
            outcomes = Counter([await outcome_of(caller.call("door.open", timeout_s=2.5)) for _ in range(50)])
    assert outcomes["failed"] <= 3
    assert outcomes["backup"] == 50 - outcomes["failed"]


async def test_streams_leave_a_provider_that_fails_after_its_first_items(mesh):
    async def rows(*, fails):
        for number in range(3):
            yield number
            await asyncio.sleep(0.01)
        if fails:
            raise OSError("the disk is gone")

    async def read():
        return len([row async for row in caller.stream("rows")])

    caller = await mesh.client("a")
    await (await mesh.client("a")).register("rows", lambda: rows(fails=True), sync=True)
    await (await mesh.client("b")).register("rows", lambda: rows(fails=False), sync=True)
    outcomes = [await outcome_of(read()) for _ in range(11)]
    assert outcomes[:4] == ["failed", "failed", "failed", 3]
    assert outcomes.count("failed") <= 5


async def offer_pair(mesh, function, node):
    """Offer a function twice at a node, and return the copy that raises."""
    sick = await mesh.client(node)
    await sick.register(function, lambda: 1 / 0, sync=True)
    await (await mesh.client(node)).register(function, lambda: "healthy", sync=True)
    return sick


async def test_plain_websocket_provider_and_http_callers(mesh):
    async def refuse_all(socket):
        async for message in socket:
            package = message.json()
            error = {"type": "KeyError", "message": "lost"}
            await socket.send_json({"method": "RETURN_RESULT", "invokeid": package["invokeid"], "ok": False, "error": error})

    await (await mesh.client("b")).register("plain", lambda: "healthy", sync=True)
    async with aiohttp.ClientSession(mesh.nodes["a"].url()) as web:
        socket = await web.ws_connect("/majula/ws/plain", protocols=["majula.v1.json"])
        await socket.send_json({"method": "REGISTER_RPC", "fun": "plain", "id": 1, "sync": True})
        await socket.receive_json()
        serving = asyncio.create_task(refuse_all(socket))
        are_ok = []
        for _ in range(11):
            async with web.post("/majula/v1/calls", json={"function": "plain"}) as response:
                are_ok.append(response.ok)
        await socket.close()
        await serving
    assert are_ok[:4] == [False, False, False, True]
    assert are_ok.count(False) <= 5


async def test_command_line_and_metrics_name_the_copy(mesh):
    sick = await offer_pair(mesh, "named", "b")
    caller = await mesh.client("a")
    async with Traffic(caller, "named"), aiohttp.ClientSession(mesh.nodes["b"].url()) as web:
        await until(lambda: held_back(caller, "named"))
        _, printed, _ = await run_majula("services", "named", "--address", mesh.nodes["a"].address())

        async def metrics():
            async with web.get("/metrics") as response:
                return await response.text()

        page = await until(metrics, lambda page: f'provider="{sick.client_id}"' in page)
    head, *lines = printed.splitlines()
    assert head.lower().endswith("held back")
    assert [sick.client_id in line for line in lines] == ["fail with ZeroDivisionError" in line for line in lines]
    assert "\nmajula_gateway_provider_failures_total{" in page


async def test_key_turns_it_off_while_the_node_runs(tmp_path):
    async with MeshRig(tmp_path, PAIR, more={"*": PATIENT}) as mesh:
        await offer_pair(mesh, "f", "b")
        caller = await mesh.client("a")
        async with Traffic(caller, "f"):
            await until(lambda: held_back(caller, "f"))
        await (await mesh.client("b")).change_config({"limits": {"provider_failures": 0}})
        await until(lambda: held_back(caller, "f"), lambda found: not found)
        fresh = await mesh.client("a")
        assert Counter([await outcome_of(fresh.call("f")) for _ in range(20)]) == {"failed": 10, "healthy": 10}


async def test_callers_at_a_node_of_the_last_release_are_spared_too(tmp_path):
    places = {"a": (("env", "-C", "/", f"PYTHONPATH={release_tree('0.5.0')}"), "127.0.0.1")}
    async with MeshRig(tmp_path, PAIR, more={"*": PATIENT}, places=places) as mesh:
        await offer_pair(mesh, "f", "b")
        caller = await mesh.client("a")
        observer = await mesh.client("b")
        async with Traffic(caller, "f") as traffic:
            await until(lambda: held_back(observer, "f"))
            await until(lambda: traffic.outcomes["healthy"] >= 40)
            assert len(await caller.services(function="f")) == 2
        assert traffic.outcomes["failed"] <= 8
