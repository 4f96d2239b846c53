"""The guide to web services and the shop, with real servers."""

from __future__ import annotations

import asyncio
import re
import shlex
import shutil
import signal
import sys
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path

import aiohttp
import psutil
import pytest

import majula
from majula.testing import SyncNode
from tests.cluster.rigs.node_rig import free_ports
from tests.documents.blocks import Block, replaced
from tests.documents.walking import django_project, document, environment_of
from tests.named import REPOSITORY
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.skipif(shutil.which("curl") is None, reason="a command of the guides is curl")

_PORT = re.compile(r"\b800\d\b")

# A worker of gunicorn misses a SIGTERM that comes while it boots. So each leaves a mark when it is ready.
_GUNICORN_CONF = "def post_worker_init(worker): open(f'ready.{worker.ppid}.{worker.pid}', 'w').close()"


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SyncNode]:
    with SyncNode(tmp_path_factory.mktemp("n"), extra="processes: compact") as started:
        yield started


@asynccontextmanager
async def in_background(command: str, folder: Path, node: SyncNode) -> AsyncIterator[asyncio.subprocess.Process]:
    """A program that runs until the block ends. It must then stop well at SIGTERM."""
    program, *arguments = shlex.split(command)
    environment = environment_of(folder, MAJULA_ADDRESS=node.address(), HOME=str(folder), XDG_RUNTIME_DIR=str(folder))
    words = [sys.executable, "-B", *([] if program == "python" else ["-m", program]), *arguments]
    pipe = asyncio.subprocess.PIPE
    if not (folder / "gunicorn.conf.py").exists():
        (folder / "gunicorn.conf.py").write_text(_GUNICORN_CONF)
    process = await asyncio.create_subprocess_exec(*words, cwd=folder, env=environment, stdout=pipe, stderr=pipe)
    try:
        yield process
        while program == "gunicorn" and process.returncode is None and len(list(folder.glob(f"ready.{process.pid}.*"))) < 2:
            await asyncio.sleep(0.05)
        process.terminate()
        _, errors = await asyncio.wait_for(process.communicate(), TIMEOUT_S)
        ends_well = (0, -signal.SIGTERM) if program == "uvicorn" else (0,)  # alone, it raises the signal again after its shutdown
        assert process.returncode in ends_well, errors.decode()
        assert program == "python" or not re.search("Traceback|cut_off|SIGKILL|Warning", errors.decode()), errors.decode()
    finally:
        if process.returncode is None:
            for one in [*psutil.Process(process.pid).children(recursive=True), psutil.Process(process.pid)]:
                with suppress(psutil.NoSuchProcess):
                    one.kill()
            print((await process.communicate())[1].decode())


async def until_listening(port: str, process: asyncio.subprocess.Process) -> None:
    while process.returncode is None:
        with suppress(ConnectionRefusedError):
            (await asyncio.open_connection("127.0.0.1", port))[1].close()
            return
        await asyncio.sleep(0.05)  # a server tells nobody


async def until_offered(node: SyncNode, functions: Sequence[str]) -> None:
    async with majula.connect(node.address()) as client:
        for function in functions:
            while not await client.services(function=function):
                await asyncio.sleep(0.05)


async def follow(blocks: Sequence[Block], folder: Path, node: SyncNode, functions: Sequence[str]) -> None:
    """Save the files, start the commands that end with `&` side by side, and compare what the others print."""
    for block in blocks:
        if block.file_name:
            (folder / block.file_name).write_text(block.text)
    text = "".join(block.text for block in blocks if block.language == "console")
    written = sorted(set(_PORT.findall(text)))
    text = replaced(text, {port: f"<{port}>" for port in written})
    ports = {f"<{port}>": str(free) for port, free in zip(written, free_ports(len(written)), strict=True)}
    steps = [step.partition("\n")[::2] for step in re.split(r"^\$ ", text, flags=re.MULTILINE)[1:]]
    async with asyncio.timeout(TIMEOUT_S), AsyncExitStack() as stack:
        started = {
            command: await stack.enter_async_context(in_background(replaced(command[:-1], ports), folder, node))
            for command, _ in steps
            if command.endswith("&")
        }
        await until_offered(node, functions)
        for command, expected in steps:
            if command in started:
                for port in ports.keys() & re.findall(r"<\d+>", command):
                    await until_listening(ports[port], started[command])
            else:
                curl = await asyncio.create_subprocess_shell(replaced(command, ports), stdout=asyncio.subprocess.PIPE)
                assert (await curl.communicate())[0].decode().strip() == expected.strip(), command


async def test_the_guide_to_web_services_is_true(node: SyncNode, tmp_path: Path) -> None:
    blocks = [block for block in document("docs/guides/web-services.md") if block not in django_project()]
    await follow(blocks, tmp_path, node, ["price"])


async def test_the_shop_works_as_its_readme_says(node: SyncNode, tmp_path: Path) -> None:
    shutil.copytree(REPOSITORY / "examples" / "shop", tmp_path / "shop")
    await follow(document("examples/shop/README.md"), tmp_path / "shop", node, ["quote", "forecast", "advise"])


async def test_the_shop_answers_503_without_a_worker(node: SyncNode, tmp_path: Path) -> None:
    shop = shutil.copytree(REPOSITORY / "examples" / "shop", tmp_path / "shop")
    (port,) = free_ports(1)
    async with in_background(f"uvicorn web:app --port {port}", shop, node) as server, aiohttp.ClientSession() as http:
        await until_listening(str(port), server)
        for route in ("advice", "forecast"):
            async with http.get(f"http://127.0.0.1:{port}/{route}/bolt") as response:
                assert (response.status, (await response.json())["code"]) == (503, "no_provider")


APPLICATION = """
import os, queue, majula
client = majula.sync.connect(per_process=True)

def application(environ, start_response):
    name, heard = f"own.{os.getpid()}.{id(environ)}", queue.Queue()
    client.register(name, lambda: client.call("meet"))
    with client.subscribe(name, heard.put):
        client.publish(name, client.call(name))
        body = heard.get().payload.encode()
    start_response("200 OK", [])
    return [body]
"""
PATCH = "from gevent import monkey; monkey.patch_all()"


@pytest.mark.long
@pytest.mark.parametrize("preload", ["", "--preload"])
@pytest.mark.parametrize(
    ("worker", "at_once", "head"),
    [("sync", 1, ""), ("gthread --threads 8", 8, ""), ("gevent", 12, ""), ("gevent", 12, PATCH)],
    ids=["sync", "gthread", "gevent", "gevent patched by the application"],
)
@pytest.mark.parametrize("is_used_at_import", [False, True])
async def test_requests_call_serve_and_subscribe_side_by_side_in_each_worker_of_gunicorn(
    node: SyncNode, tmp_path: Path, *, worker: str, at_once: int, head: str, preload: str, is_used_at_import: bool
) -> None:
    (tmp_path / "service.py").write_text(head + APPLICATION + ("client.flush()" if is_used_at_import else ""))
    (port,) = free_ports(1)
    all_there = asyncio.Barrier(at_once)

    async def meet() -> str:
        await all_there.wait()
        return "met"

    async def get(http: aiohttp.ClientSession) -> str:
        async with http.get(f"http://127.0.0.1:{port}") as response:
            return await response.text()

    command = f"gunicorn service --workers 2 -k {worker} {preload} -b 127.0.0.1:{port}"
    async with majula.connect(node.address()) as client, in_background(command, tmp_path, node) as server:
        await client.register("meet", meet)
        await until_listening(str(port), server)
        async with aiohttp.ClientSession() as http:
            for _ in range(3):
                assert await asyncio.gather(*(get(http) for _ in range(at_once))) == ["met"] * at_once
