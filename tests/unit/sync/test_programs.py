"""Whole programs: signals, gevent, forks, and the end of the main thread. Each checks itself, and must end without a word."""

from __future__ import annotations

import asyncio
import signal
import ssl
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trustme

import majula
from majula.wire.headers import Hello, Publish, Register, Unregister
from tests.local_gateway import serve_http
from tests.named import REPOSITORY
from tests.unit.sdk.gateway import FakeGateway
from tests.waiting import until

pytestmark = pytest.mark.slow

HEAD = "import os, queue, signal, sys, threading\naddress, *more = sys.argv[1:]\n"
PATCH = "from gevent import monkey; monkey.patch_all()\nimport gevent\n"
IMPORT = "import majula.sync\n"
GEVENT = PATCH + IMPORT


@pytest.fixture
async def gateway(tmp_path: Path) -> AsyncIterator[FakeGateway]:
    fake = await FakeGateway(tmp_path / "g.sock").start()
    yield fake
    await fake.stop()


@asynccontextmanager
async def running(program: str, *arguments: str) -> AsyncIterator[asyncio.subprocess.Process]:
    """At the end of the block the program must end well."""
    pipe = asyncio.subprocess.PIPE
    command = (sys.executable, "-W", "ignore::DeprecationWarning", "-c", HEAD + program, *arguments)  # of forks beside threads
    process = await asyncio.create_subprocess_exec(*command, cwd=REPOSITORY, stdin=pipe, stdout=pipe, stderr=pipe)
    try:
        async with asyncio.timeout(25):  # less than a program waits for its callbacks
            yield process
            _, errors = await process.communicate(b"\n")
        assert (process.returncode, errors) == (0, b""), errors.decode()
    finally:
        if process.returncode is None:
            process.kill()
            print((await process.communicate())[1].decode())


async def run(program: str, *arguments: str) -> None:
    async with running(program, *arguments):
        pass


async def said(process: asyncio.subprocess.Process) -> str:
    assert process.stdout is not None
    return (await process.stdout.readline()).decode().strip()


def topics(gateway: FakeGateway) -> list[str]:
    return [header.topic for header in gateway.heard if isinstance(header, Publish)]


# --- signals

WORK = """
import logging
logging.disable(logging.WARNING)
go_on = threading.Event()
def work():
    while signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
        go_on.wait(0.001)
    print("begun", flush=True)
    go_on.wait()
    return "done"
majula.sync.connect(address).subscribe("go", lambda _: go_on.set())
"""

SYNC_WORKER = """
client = majula.sync.connect(address)
client.rpc(work)
try:
    client.run_until_stopped()
except majula.errors.Cancelled:
    print("cut off", flush=True)
assert signal.getsignal(signal.SIGTERM) == signal.SIG_DFL
"""

ASYNC_WORKER = """
import asyncio
async def main():
    async with majula.connect(address) as client:
        await client.register("work", lambda: asyncio.to_thread(work))
        await client.run_until_stopped()
"""
AS_ON_WINDOWS = "del asyncio.SelectorEventLoop.add_signal_handler\n"

WORKERS = {
    "sync": (IMPORT + WORK + SYNC_WORKER, signal.SIGINT),
    "gevent": (GEVENT + WORK + SYNC_WORKER, signal.SIGTERM),
    "majula.run": (IMPORT + WORK + ASYNC_WORKER + "majula.run(main())", signal.SIGTERM),
    "asyncio.run": (IMPORT + WORK + ASYNC_WORKER + AS_ON_WINDOWS + "asyncio.run(main())", signal.SIGINT),
}


async def signalled_call(
    process: asyncio.subprocess.Process, number: int, gateway: FakeGateway, client: majula.Client
) -> majula.Call:
    """A call that was running when the signal came."""
    await gateway.until(lambda: bool(gateway.of(Register)) and any(one.subscriptions for one in gateway.sessions))
    call = client.start_call("work")
    assert await said(process) == "begun"
    process.send_signal(number)
    await gateway.until(lambda: bool(gateway.of(Unregister)))
    return call


@pytest.mark.parametrize("kind", ["sync", "majula.run", "asyncio.run", pytest.param("gevent", marks=pytest.mark.long)])
async def test_a_worker_answers_its_running_call_after_a_signal_and_ends_well(gateway: FakeGateway, kind: str) -> None:
    program, number = WORKERS[kind]
    async with majula.connect(gateway.address) as client, running(program, gateway.address) as process:
        call = await signalled_call(process, number, gateway, client)
        await client.publish("go")
        assert await call == "done"


async def test_a_second_signal_ends_a_worker_whose_function_never_returns(gateway: FakeGateway) -> None:
    program, number = WORKERS["sync"]
    async with majula.connect(gateway.address) as client, running(program, gateway.address) as process:
        call = await signalled_call(process, number, gateway, client)
        process.send_signal(number)
        assert await said(process) == "cut off"
        call.cancel()


async def test_signal_that_does_not_wake_the_main_thread_stops_the_worker(gateway: FakeGateway) -> None:
    program = """
client = majula.sync.connect(address)
def stop():
    while signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
        client.flush()
    client.flush()
    signal.pthread_kill(threading.get_ident(), signal.SIGTERM)
threading.Thread(target=stop).start()
client.run_until_stopped()
"""
    await run(IMPORT + program, gateway.address)


async def test_sigterm_ends_a_child_that_a_worker_has_forked(gateway: FakeGateway) -> None:
    program = """
client = majula.sync.connect(address)
def fork():
    while signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
        client.flush()
    if not (child := os.fork()):
        signal.raise_signal(signal.SIGTERM)
        os._exit(0)
    assert os.waitpid(child, 0)[1] == signal.SIGTERM
threading.Thread(target=lambda: [fork(), client.close()]).start()
client.run_until_stopped()
"""
    await run(IMPORT + program, gateway.address)


# --- the end of the main thread, and of the program

AFTER_MAIN = """
def go_on():
    threading.main_thread().join()
    import majula.sync
    heard, states = queue.Queue(), queue.Queue()
    client = early or majula.sync.connect(address, on_state=states.put)
    client.register("hello", lambda: "hi")
    client.subscribe("t", heard.put)
    client.publish("t", 1)
    assert (client.call("hello"), heard.get().payload) == ("hi", 1)
    assert early or states.get().name == "connecting"
    majula.sync.connect(address).publish("last")
threading.Thread(target=go_on).start()
"""


async def test_functions_and_callbacks_outlast_the_main_thread(gateway: FakeGateway) -> None:
    await run(IMPORT + "early = majula.sync.connect(address)" + AFTER_MAIN, gateway.address)
    await gateway.until(lambda: "last" in topics(gateway))


async def test_a_thread_imports_and_connects_after_the_main_thread_has_ended() -> None:
    async with serve_http() as served:
        await run("early = None" + AFTER_MAIN, f"ws://localhost:{served.port}")


async def test_the_end_of_a_program_lets_running_work_finish_and_writes_its_messages(gateway: FakeGateway) -> None:
    program = """
import atexit
begun, ending = threading.Semaphore(0), threading.Event()
def work(topic):
    begun.release()
    ending.wait()
    for _ in range(20):
        client.flush()
    client.publish(topic)
    return "done"
majula.sync.connect(address).publish("of a dropped client")
client = majula.sync.connect(address)
client.subscribe("t", lambda _: work("of the callback"))
client.publish("t")
client.rpc(work)
begun.acquire(), begun.acquire()
atexit.register(ending.set)
"""
    async with majula.connect(gateway.address) as client, running(IMPORT + program, gateway.address):
        await gateway.until(lambda: bool(gateway.of(Register)))
        assert await client.call("work", "of the function") == "done"
    assert sorted(topics(gateway)) == ["of a dropped client", "of the callback", "of the function", "t"]


# --- gevent

GREENLETS = """
import asyncio, concurrent.futures
trust = majula.Trust(ca_file=more[0]) if more else None
provider, client = majula.sync.connect(address, trust=trust, threads=50), majula.sync.connect(address, trust=trust)
all_there = threading.Barrier(50)

@provider.rpc
def meet(number):
    assert asyncio._get_running_loop() is None  # else Django refuses queries
    all_there.wait()
    return number

provider.flush()
calls = [gevent.spawn(client.call, "meet", number) for number in range(50)]
assert [call.get() for call in calls] == list(range(50))
assert asyncio.run(asyncio.sleep(0.001, "own loop")) == "own loop"

heard = queue.Queue()
provider.subscribe("t", heard.put)
with client.subscribe("t") as messages:
    with gevent.Timeout(0.01, False):
        messages.receive()
    client.publish("t", 1)
    assert (heard.get().payload, messages.receive().payload) == (1, 1)
(done,) = concurrent.futures.as_completed([client.start_call("nothing")])
assert done.exception().code == "no_provider"
provider.close()
client.publish("last")
"""


async def test_greenlets_call_and_serve_side_by_side(gateway: FakeGateway) -> None:
    await run(GEVENT + GREENLETS, gateway.address)
    await gateway.until(lambda: "last" in topics(gateway))


async def test_greenlet_that_publishes_in_a_loop_lets_the_others_run(gateway: FakeGateway) -> None:
    program = """
client = majula.sync.connect(address)
client.publish("t")
other = gevent.spawn(int)
client.publish("t")
assert other.dead
"""
    await run(GEVENT + program, gateway.address)


async def test_gevent_may_patch_after_the_import_also_with_tls(tmp_path: Path) -> None:
    authority, context = trustme.CA(), ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    authority.issue_cert("127.0.0.1").configure_cert(context)
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    gateway = await FakeGateway(tmp_path / "unused").start_tcp(context)
    try:
        await run(IMPORT + PATCH + GREENLETS, gateway.address, str(tmp_path / "ca.pem"))
    finally:
        await gateway.stop()


@pytest.mark.long
@pytest.mark.parametrize("scheme", ["ws", "http"])
async def test_greenlets_use_the_transports_of_aiohttp(scheme: str) -> None:
    async with serve_http() as served:
        await run(GEVENT + GREENLETS, f"{scheme}://localhost:{served.port}")


async def test_ctrl_c_in_the_greenlet_of_the_loop_reaches_the_program_and_spares_the_client(gateway: FakeGateway) -> None:
    program = """
signal.signal(signal.SIGINT, signal.default_int_handler)
client = majula.sync.connect(address)
try:
    client._thread.call(lambda: __import__("asyncio").get_running_loop().call_soon(signal.raise_signal, signal.SIGINT))
    threading.Event().wait()
except KeyboardInterrupt:
    client.flush()
"""
    await run(GEVENT + program, gateway.address)


@pytest.mark.long
async def test_a_client_from_before_the_patch_says_so(gateway: FakeGateway) -> None:
    program = f"""
client = majula.sync.connect(address)
{PATCH}
try:
    client.flush()
except majula.MajulaError as error:
    print(error, flush=True)
os._exit(0)  # `threading` complains when a thread from before the patch ends
"""
    async with running(IMPORT + program, gateway.address) as process:
        assert "before gevent patched" in await said(process)


# --- one client for each process

FORKS = """
client = majula.sync.connect(address, per_process=True)
client.register("pid", os.getpid)
parent = client.client_id
if not (child := os.fork()):
    IN_CHILD
    ids = []
    threads = [threading.Thread(target=lambda: ids.append(client.client_id)) for _ in range(8)]
    [thread.start() for thread in threads], [thread.join() for thread in threads]
    assert len(ids) == 8 and parent not in ids
    assert all(client.call("pid") == os.getppid() for _ in range(50))
    client.publish("of the child")
    sys.exit()
assert os.waitpid(child, 0)[1] == 0
assert client.call("pid") == os.getpid()
"""


@pytest.mark.parametrize(
    "program",
    [
        GEVENT + FORKS.replace("IN_CHILD", "pass"),
        pytest.param(IMPORT + FORKS.replace("IN_CHILD", PATCH.splitlines()[0]), marks=pytest.mark.long),
    ],
    ids=["patched before the fork", "patched in the child"],
)
async def test_each_process_gets_one_session_and_leaves_its_parent_alone(gateway: FakeGateway, program: str) -> None:
    await run(program, gateway.address)
    assert (len(gateway.of(Hello)), topics(gateway)) == (2, ["of the child"])


async def test_children_that_are_forked_amid_publications_keep_their_messages(gateway: FakeGateway) -> None:
    program = """
import multiprocessing
def work():
    try:
        client.publish("of the parent's client")
    except majula.errors.InvalidRequest:
        own.publish("through the loop")
        own.publish("direct")
def publish():
    while not is_over.is_set():
        client.publish("t")
client, own = majula.sync.connect(address), majula.sync.connect(address, per_process=True)
is_over = threading.Event()
publisher = threading.Thread(target=publish)
publisher.start()
for _ in range(5):
    child = multiprocessing.get_context("fork").Process(target=work)
    child.start()
    child.join()
is_over.set()
publisher.join()
assert client.statistics().connections == 1
"""
    await run(IMPORT + program, gateway.address)
    await until(lambda: not gateway.sessions)
    assert sorted(topic for topic in topics(gateway) if topic != "t") == 5 * ["direct"] + 5 * ["through the loop"]


async def test_forked_child_that_only_returns_sends_more_than_its_socket_takes_at_once(gateway: FakeGateway) -> None:
    program = """
import multiprocessing
def work():
    for _ in range(5):
        client.publish("long", bytes(700_000))
client = majula.sync.connect(address, per_process=True)
for _ in range(3):
    child = multiprocessing.get_context("fork").Process(target=work)
    child.start()
    child.join()
"""
    await run(IMPORT + program, gateway.address)
    await until(lambda: not gateway.sessions)
    assert topics(gateway) == 15 * ["long"]


async def test_process_without_a_free_descriptor_publishes_through_the_loop(gateway: FakeGateway) -> None:
    program = """
import resource
client = majula.sync.connect(address)
client.flush()
resource.setrlimit(resource.RLIMIT_NOFILE, (3, 3))
client.publish("a")
client.publish("b")
client.close()
"""
    await run(IMPORT + program, gateway.address)
    await gateway.until(lambda: topics(gateway) == ["a", "b"])


async def test_child_does_not_keep_the_connection_of_its_dead_parent_open(gateway: FakeGateway) -> None:
    program = """
client = majula.sync.connect(address)
client.publish("t")
if not os.fork():
    sys.stdin.readline()
os._exit(0)
"""
    async with running(IMPORT + program, gateway.address):
        await gateway.until(lambda: topics(gateway) == ["t"] and not gateway.sessions)


async def test_a_client_per_process_connects_at_its_first_use_and_again_after_a_failure(gateway: FakeGateway) -> None:
    await gateway.stop()
    unused, client = (majula.sync.connect(gateway.address, per_process=True, wait=False) for _ in range(2))
    with pytest.raises(majula.errors.ConnectionLost, match="no connection"):
        await asyncio.to_thread(client.flush)
    await gateway.start()
    await asyncio.to_thread(client.flush)
    for one in (unused, client):
        await asyncio.to_thread(one.drain)
        with pytest.raises(majula.errors.ConnectionLost, match="closed"):
            await asyncio.to_thread(one.flush)
    assert gateway.connections == 1
