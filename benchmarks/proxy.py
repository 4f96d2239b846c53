"""What does the reverse proxy cost beside an nginx with a hand-written file, and what do changes and faults cost its clients?

Without options: requests a second by wrk, before a service that is itself an nginx with a fixed answer. CPU is that of the
proxy: nginx, and the nodes or SSH on the way. Each option asks another question instead. Needs the packages nginx-light, wrk and
openssh-server.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import math
import os
import random
import shutil
import signal
import statistics
import sys
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Sequence
from itertools import pairwise
from typing import Any

import aiohttp
import msgspec
import psutil
from aiohttp import web

import majula
from benchmarks import linked_nodes, machine, node, report, targets, tunnel, wrk
from benchmarks.scope import Scope, StartFailed, python, wait_until
from benchmarks.turn import SLICE_S, Part, Slices, TurnOrder
from benchmarks.wrk import Figures
from majula.proxy import operations
from majula.proxy.operations import Proxy, ProxySetRequest, ProxyTarget, ProxyTargetLine
from majula.testing.processes import is_alive

_BY_SSH = "nginx before ssh -L"
_TIMEOUT_S = 30.0
_NGINX = """{user} daemon off; pid nginx.pid; worker_processes auto; events {{ worker_connections 8192; }}
http {{ access_log off; client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
    map $http_upgrade $upgrading {{ websocket upgrade; }}
    {upstream}
    server {{ listen 127.0.0.1:{port}; location / {{ {location} }} }}
}}"""
_PASS = """proxy_pass http://service; proxy_http_version 1.1; proxy_set_header Host $host;
    proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection $upgrading;
    proxy_set_header X-Forwarded-For $remote_addr; proxy_set_header X-Forwarded-Proto $scheme;"""


class ProxyRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks proxy`. figures: by their titles."""

    benchmark: str = "proxy"
    machine: machine.Machine
    began: str
    figures: Figures = {}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=5, help="how often each way is measured (default 5)")
    parser.add_argument("--secs", type=int, default=2, help="of one measurement (default 2)")
    parser.add_argument("--changes", type=int, default=0, help="make so many changes under load, with 100 WebSockets")
    parser.add_argument("--shares", action="store_true", help="how each strategy divides requests")
    parser.add_argument("--faults", action="store_true", help="kill a target, the manager, nginx and the tunnel actor under load")


def run(arguments: argparse.Namespace) -> None:
    _check_programs()
    record = ProxyRun(machine=machine.describe(), began=report.now())
    with Scope(pinned_cores=arguments.pin) as scope:
        record.figures = asyncio.run(_measure(Rig(scope), arguments))
    path = arguments.out or report.RESULTS / f"proxy-{record.began}.json"
    report.write(record, path)
    print(f"{render(record)}\nRecord: {path}")


def take_turn(order: TurnOrder) -> Slices:
    """The part `requests`: to a service at a linked node, or behind SSH."""
    _check_programs()
    with Scope() as scope:
        service, _ = _start_nginx(scope)
        if order.way == _BY_SSH:
            forwarded, ssh = tunnel.start_forwarding(scope, service)
            port, nginx = _start_nginx(scope, f"127.0.0.1:{forwarded}")
            processes = [nginx, *ssh]
        else:
            rig = Rig(scope)
            asyncio.run(_publish_at_linked_node(rig, service))
            port = rig.port
            processes = [one.process.pid for one in rig.nodes]
        pids = {pid for process in processes for pid in scope.tree(process)}
        for _ in range(math.ceil(3 * order.slices * SLICE_S)):  # wrk counts whole seconds
            yield [Part("requests", wrk.measure(f"http://127.0.0.1:{port}/", 1, pids))]


def _check_programs() -> None:
    if not (shutil.which("nginx") and shutil.which("wrk")):
        raise StartFailed("nginx and wrk must be in PATH: install the packages nginx-light and wrk")


def render(record: ProxyRun) -> str:
    """The figures without a target, then those with one."""
    others = dict(record.figures)
    compared = [target.row(others.pop(target.title)) for target in targets.PROXY if target.title in others]
    rows = [[title, f"{round(value, 2):g}"] for title, value in others.items()]
    return report.table("proxy", ["figure", "measured"], rows) + "\n" + report.table("targets", targets.HEAD, compared)


class Rig:
    """Nodes that are linked with the first. That one has the proxy, at `port`."""

    client: majula.Client

    def __init__(self, scope: Scope, nodes: int = 2) -> None:
        self.scope, self.port, self.run_dir = scope, node.free_port(), scope.directory / "n0/run"
        expose = "tunnel: {expose: [{address: 127.0.0.1, ports: ['1024-65535']}]}\n"
        own = {0: f"proxy: {{http: '127.0.0.1:{self.port}'}}\n"}
        dials = [linked_nodes.Dial(number, 0) for number in range(1, nodes)]
        self.nodes = linked_nodes.start(scope, nodes, dials, more=expose, own=own)

    async def publish(self, weights: dict[int, int], at: str = "n0", **options: Any) -> Proxy:
        """Replace the one proxy. weights: by the port of the service."""
        services = tuple(ProxyTarget(f"http://127.0.0.1:{port}", at, weight) for port, weight in weights.items())
        return (await self.client.ask(operations.SET, ProxySetRequest("bench", ("127.0.0.1",), services, **options))).entry

    async def until_first_target_is(self, state: str) -> float:
        """Returns the seconds that it took."""
        began = time.monotonic()
        await self._until(lambda lines: lines[0].state == state)
        return time.monotonic() - began

    async def until_targets_have_passed(self) -> None:
        await self._until(lambda lines: all(line.has_passed and line.state == "up" for line in lines))

    async def _until(self, is_true: Callable[[Sequence[ProxyTargetLine]], bool]) -> None:
        async with asyncio.timeout(_TIMEOUT_S):
            while not is_true((await self.client.ask(operations.LIST, operations.ProxiesRequest())).proxies[0].targets):
                await asyncio.sleep(0.01)

    def service(self, delay_s: float = 0.0, port: int = 0, compute_s: float = 0.0) -> tuple[int, int]:
        """Port and pid of a service in Python. It answers with its port, and echoes on WebSockets."""
        port = port or node.free_port()
        worker = self.scope.worker(python("benchmarks.proxy", str(port), str(delay_s), str(compute_s)), name="service")
        worker.line(_TIMEOUT_S)
        return port, worker.pid


def _start_nginx(scope: Scope, before: str = "") -> tuple[int, int]:
    """Port and pid of a plain nginx before this address; without one it answers by itself."""
    port = node.free_port()
    (folder := scope.directory / str(port)).mkdir()
    upstream = before and f"upstream service {{ server {before}; keepalive 64; }}"
    location = _PASS if before else f"return 200 {'x' * 128};"
    user = "" if os.geteuid() else "user root;"
    (folder / "conf").write_text(_NGINX.format(user=user, upstream=upstream, port=port, location=location))
    process = scope.spawn(["nginx", "-e", "stderr", "-p", str(folder), "-c", "conf"], name="nginx")
    wait_until((folder / "nginx.pid").exists, process, scope.log("nginx"), timeout_s=_TIMEOUT_S)
    return port, process.pid


async def _measure(rig: Rig, arguments: argparse.Namespace) -> Figures:
    figures: Figures = {}
    async with majula.connect(rig.nodes[0].unix) as rig.client:
        if arguments.changes:
            figures |= await _changes(rig, arguments.changes)
        if arguments.shares:
            figures |= await _shares(rig, arguments.secs)
        if arguments.faults:
            figures |= await _killed_target(rig) | await _killed_processes(rig)
        return figures or await _speed(rig, arguments.rounds, arguments.secs)


# --- speed


async def _speed(rig: Rig, rounds: int, seconds: int) -> Figures:
    service, _ = _start_nginx(rig.scope)
    here, there = (one.process.pid for one in rig.nodes)
    forwarded, ssh = await asyncio.to_thread(tunnel.start_forwarding, rig.scope, service)
    ways = {  # node of the service, port, processes
        "plain nginx": ("n0", *_start_nginx(rig.scope, f"127.0.0.1:{service}")),
        "ours": ("n0", rig.port, here),
        _BY_SSH: ("n0", *_start_nginx(rig.scope, f"127.0.0.1:{forwarded}"), *ssh),
        "ours at a linked node": ("n1", rig.port, here, there),
    }
    samples: dict[str, list[Figures]] = {way: [] for way in ways}
    for _ in range(rounds):
        for way, (at, port, *processes) in random.sample(list(ways.items()), len(ways)):
            await rig.publish({service: 1}, at)
            pids = {pid for process in processes for pid in rig.scope.tree(process)}
            samples[way].append(await asyncio.to_thread(wrk.measure, f"http://127.0.0.1:{port}/", seconds, pids))
    figures = {
        f"{name}: {way}": statistics.median(one[name] for one in samples[way]) for name in samples["ours"][0] for way in ways
    }
    for ours, base in (("ours", "plain nginx"), ("ours at a linked node", _BY_SSH)):
        figures[f"requests/s: {ours} / {base}"] = figures[f"requests/s: {ours}"] / figures[f"requests/s: {base}"]
    return figures


async def _publish_at_linked_node(rig: Rig, service: int) -> None:
    """Returns once the service answers at the proxy."""
    async with majula.connect(rig.nodes[0].unix) as rig.client, aiohttp.ClientSession() as session:
        await rig.publish({service: 1}, "n1")
        async with asyncio.timeout(_TIMEOUT_S):
            while not (await session.head(f"http://127.0.0.1:{rig.port}/")).ok:
                await asyncio.sleep(0.05)


# --- changes, shares and faults


class Load(msgspec.Struct):
    """answers: by the port of the service. failed: the refused ones too. times: begin, each answer, end."""

    answers: Counter[int] = msgspec.field(default_factory=Counter)
    failed: int = 0
    refused: int = 0
    times: list[float] = []


@contextlib.asynccontextmanager
async def loaded(port: int, clients: int, *, keeps: bool = False, method: str = "GET") -> AsyncIterator[Load]:
    """Each client has its own address. No HTTP library: it would repeat a failed request by itself."""
    load = Load(times=[time.monotonic()])
    is_over = False
    request = f"{method} / HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: {'keep-alive' if keeps else 'close'}\r\n\r\n".encode()

    async def use_connection(source: str) -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", port, local_addr=(source, 0))
        with contextlib.closing(writer):
            head = b""
            while not is_over and b"Connection: close" not in head:
                writer.write(request)
                head = await reader.readuntil(b"\r\n\r\n")
                if not head.startswith(b"HTTP/1.1 200"):
                    raise ConnectionError
                load.answers[int(await reader.readuntil(b"\n"))] += 1
                load.times.append(time.monotonic())

    async def client(source: str) -> None:
        while not is_over:
            try:
                await use_connection(source)
            except (OSError, EOFError) as error:
                load.failed += 1
                if isinstance(error, ConnectionRefusedError):
                    load.refused += 1

    running = asyncio.gather(*(client(f"127.0.0.{number + 1}") for number in range(clients)))
    try:
        yield load
    finally:
        is_over = True
        await asyncio.wait_for(running, _TIMEOUT_S)
        load.times.append(time.monotonic())


async def _changes(rig: Rig, changes: int) -> Figures:
    services = [rig.service()[0] for _ in range(2)]
    await rig.publish({services[1]: 1})
    plain_port, plain_pid = _start_nginx(rig.scope, f"127.0.0.1:{services[0]}")
    figures: Figures = {}
    took_s = []
    stale = 0
    for way, port in (("ours", rig.port), ("plain nginx", plain_port)):
        url = f"http://127.0.0.1:{port}/"
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0, force_close=True)) as session:
            sockets = [await session.ws_connect(url) for _ in range(100)]
            async with loaded(port, 8) as new, loaded(port, 8, keeps=True) as kept:
                for number in range(changes):
                    if way == "ours":
                        began = time.monotonic()
                        await rig.publish({services[number % 2]: 1})
                        took_s.append(time.monotonic() - began)
                        if await (await session.get(url)).text() != f"{services[number % 2]}\n":
                            stale += 1
                    else:
                        os.kill(plain_pid, signal.SIGHUP)
                        await asyncio.sleep(took_s[number])
            figures[f"{way}: WebSockets lost"] = sum([not await _echoes(one) for one in sockets])
        for kind, load in (("new", new), ("kept", kept)):
            figures[f"{way}: answered on {kind} connections"] = load.answers.total()
            figures[f"{way}: failed on {kind} connections"] = load.failed
    times = {"ours: median change, s": statistics.median(took_s), "ours: slowest change, s": max(took_s)}
    return {**figures, **times, "ours: changes not in force when answered": stale}


async def _echoes(socket: aiohttp.ClientWebSocketResponse) -> bool:
    try:
        await socket.send_str("x")
        return bool((await socket.receive(_TIMEOUT_S)).data == "x")
    except OSError:
        return False


async def _shares(rig: Rig, seconds: int) -> Figures:
    first, equal, slow = (rig.service(delay_s)[0] for delay_s in (0.02, 0.02, 0.08))
    cases = {"equal targets": (equal, 1), "weight 3 / weight 1": (equal, 3), "slow target / its equal": (slow, 1)}
    figures = {}
    for strategy in ("least_connections", "round_robin", "client"):
        for case, (other, weight) in cases.items():
            await rig.publish({first: 1, other: weight}, strategy=strategy)
            async with loaded(rig.port, 64, keeps=True) as load:
                await asyncio.sleep(seconds)
            figures[f"{strategy}: {case}"] = load.answers[other] / load.answers[first]
    return figures


async def _killed_target(rig: Rig) -> Figures:
    (port, pid), (other, _) = rig.service(0.02), rig.service(0.02)
    await rig.publish({port: 1, other: 1})
    async with loaded(rig.port, 8) as gets, loaded(rig.port, 8, method="POST") as posts:
        await asyncio.sleep(0.5)
        os.kill(pid, signal.SIGKILL)
        found = {"out after, s": await rig.until_first_target_is("down")}
        rig.service(0.02, port)
        found["back after, s"] = await rig.until_first_target_is("up")
    found |= {"GETs failed, of 8 clients": gets.failed, "POSTs failed, of 8 clients": posts.failed}
    return {f"target killed: {title}": value for title, value in found.items()}


async def _killed_processes(rig: Rig) -> Figures:
    figures: Figures = {}
    await rig.publish({rig.service()[0]: 1}, "n1")  # nginx would dial one at its own node without the tunnel actor
    pids = {line.role: line.pid for line in (await rig.client.status()).roles}
    for who in ("proxy_manager", "nginx master", "tunnel"):
        pids["nginx master"] = int((rig.run_dir / "nginx/nginx.pid").read_text())
        workers = psutil.Process(pids["nginx master"]).children()
        async with loaded(rig.port, 8) as load:
            os.kill(pids[who], signal.SIGKILL)
            await asyncio.sleep(3.0)
        figures[f"{who} killed: longest time without an answer, s"] = max(later - at for at, later in pairwise(load.times))
        figures[f"{who} killed: connections refused"] = load.refused
        if who != "tunnel":
            figures[f"{who} killed: old workers left"] = sum(is_alive(worker.pid) for worker in workers)
    return figures


# --- the service, in a process of its own


async def _serve(port: int, delay_s: float, compute_s: float) -> None:
    async def answer(request: web.BaseRequest) -> web.StreamResponse:
        if "Upgrade" not in request.headers:
            await asyncio.sleep(delay_s)
            computed_at = time.process_time() + compute_s
            while time.process_time() < computed_at:
                pass
            return web.Response(text=f"{port}\n")
        socket = web.WebSocketResponse()
        await socket.prepare(request)
        async for message in socket:
            await socket.send_str(message.data)
        return socket

    server = await asyncio.get_running_loop().create_server(web.Server(answer), "127.0.0.1", port)
    print("listening", flush=True)
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(_serve(int(sys.argv[1]), float(sys.argv[2]), float(sys.argv[3])))
