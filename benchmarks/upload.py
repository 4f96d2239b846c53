"""Does an upload by HTTP/2 fill a distant line, and what memory do the stalled uploads of one visitor take in nginx?

The visitor has a line of 100 Mbit/s with a round trip of 50 ms to the node of the proxy. The service is at a linked node.
Needs root, and the packages nginx-light and curl.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import shutil
import socket
import statistics
import subprocess
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import NamedTuple

import msgspec
import trustme
from aiohttp import web

import majula
from benchmarks import far_nodes, machine, report, targets
from benchmarks.far_nodes import Place
from benchmarks.scope import Scope, StartFailed
from majula.proxy.operations import SET, ProxySetRequest, ProxyTarget
from majula.testing import Node
from tests.netns.needs import missing
from tests.netns.space import CommandFailed

_MBIT_PER_S = 100
_ROUND_TRIP_MS = 50
_SERVICE_PORT = 7001
_STALLED_PORT = 7002
_LINK_PORT = 7003
_CONNECTIONS = 4
_STREAMS = 64
_TIMEOUT_S = 120


class Trial(msgspec.Struct):
    """The figures with one size of the buffer."""

    buffer_kib: int
    """0 stands for the default."""
    http1_mbit_per_s: list[float] = []
    http2_mbit_per_s: list[float] = []
    stalled_mb: list[float] = []
    """By how much nginx has grown, after each further connection with stalled uploads."""

    @property
    def ratio(self) -> float:
        return statistics.median(self.http2_mbit_per_s) / statistics.median(self.http1_mbit_per_s)


class UploadRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks upload`."""

    benchmark: str = "upload"
    machine: machine.Machine
    began: str
    trials: list[Trial] = []


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=3, help="how often each protocol is measured (default 3)")
    parser.add_argument("--mb", type=int, default=40, help="size of an upload (default 40)")
    parser.add_argument("--kib", type=int, nargs="+", default=[0], help="sizes of the buffer (default 0: the node's default)")
    parser.add_argument("--congestion", default="cubic", help="congestion control of the line's ends (default cubic)")


def run(arguments: argparse.Namespace) -> None:
    if reason := missing():
        raise StartFailed(reason)
    if not (shutil.which("nginx") and shutil.which("curl")):
        raise StartFailed("nginx and curl must be in PATH: install the packages nginx-light and curl")
    record = UploadRun(machine=machine.describe(), began=report.now())
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, arguments.pin or cores)
    try:
        for buffer_kib in arguments.kib:
            line = far_nodes.long_path(_ROUND_TRIP_MS, arguments.congestion, _MBIT_PER_S)
            with Scope() as scope, line as (visitor, server):
                record.trials.append(asyncio.run(_measure(scope, visitor, server, buffer_kib, arguments)))
    except CommandFailed as failure:
        raise StartFailed(str(failure)) from failure
    finally:
        os.sched_setaffinity(0, cores)
    path = arguments.out or report.RESULTS / f"upload-{record.began}.json"
    report.write(record, path)
    print(f"{render(record)}\nRecord: {path}")


def render(record: UploadRun) -> str:
    """A row for each size of the buffer. Only the default has a target."""
    head = ["buffer, KiB", "HTTP/1.1, Mbit/s", "HTTP/2, Mbit/s", "ratio", f"nginx's growth after each {_STREAMS} stalled, MB"]
    compared = [targets.UPLOAD.row(trial.ratio) for trial in record.trials if not trial.buffer_kib]
    return report.table("uploads", head, list(map(_row, record.trials))) + "\n" + report.table("targets", targets.HEAD, compared)


def _row(trial: Trial) -> list[str]:
    series = (trial.http1_mbit_per_s, trial.http2_mbit_per_s, trial.stalled_mb)
    http1, http2, stalled = (" ".join(map(report.number, figures)) for figures in series)
    return [str(trial.buffer_kib or "default"), http1, http2, f"{trial.ratio:.2f}", stalled]


class _Site(NamedTuple):
    """A proxy whose host is the address of its place."""

    scope: Scope
    place: Place
    node: Node
    client: majula.Client

    async def publish(self, node: str, port: int) -> None:
        target = ProxyTarget(f"http://127.0.0.1:{port}", node)
        await self.client.ask(SET, ProxySetRequest("bench", (self.place.address,), (target,)))

    def curl(self, path: str, *options: str) -> list[str]:
        """The command that uploads the file."""
        files = ["--cacert", f"{self.scope.directory}/ca.pem", "--upload-file", f"{self.scope.directory}/film"]
        url = f"https://{self.place.address}{path}"
        return ["curl", "-fsS", "--noproxy", "*", "--max-time", str(_TIMEOUT_S), *files, *options, url]

    def nginx_mb(self) -> float:
        master = int((self.node.run_dir / "nginx/nginx.pid").read_text())
        return machine.pss_mb([master, *machine.descendants(master)])


async def _measure(scope: Scope, visitor: Place, server: Place, buffer_kib: int, arguments: argparse.Namespace) -> Trial:
    trial = Trial(buffer_kib)
    size = arguments.mb * 1_000_000
    (scope.directory / "film").write_bytes(os.urandom(size))
    async with _running_site(scope, server, buffer_kib) as site:
        for _ in range(arguments.rounds):
            trial.http1_mbit_per_s.append(await _upload(site, visitor, "1.1", size))
            trial.http2_mbit_per_s.append(await _upload(site, visitor, "2", size))
        trial.stalled_mb = await _stall(site)
    return trial


@asynccontextmanager
async def _running_site(scope: Scope, place: Place, buffer_kib: int) -> AsyncIterator[_Site]:
    """The node `vps` with the proxy, and the node `home` with its service."""
    folder = scope.directory
    authority = trustme.CA()
    authority.cert_pem.write_to_path(folder / "ca.pem")
    authority.issue_cert(place.address).private_key_and_cert_chain_pem.write_to_path(folder / "site.pem")
    certificate = dict.fromkeys(("cert_file", "key_file"), f"{folder}/site.pem")
    proxy: dict[str, object] = {"http": "127.0.0.1:80", "https": f"{place.address}:443", "certificates": [certificate]}
    if buffer_kib:
        proxy["upload_buffer_bytes"] = buffer_kib << 10
    expose = {"address": "127.0.0.1", "ports": [_SERVICE_PORT, _STALLED_PORT]}
    shared = f"token: '{os.urandom(32).hex()}'\ntunnel: {{expose: [{expose}]}}\n"
    listens = f"channels: [{{type: server, protocol: tcp, listen_addr: '127.0.0.1:{_LINK_PORT}'}}]\nproxy: {proxy}"
    dials = f"channels: [{{type: client, protocol: tcp, remote_addr: '127.0.0.1:{_LINK_PORT}'}}]"
    async with (
        await asyncio.get_running_loop().create_server(web.Server(_count_body), sock=_listener(place, _SERVICE_PORT)),
        Node(folder / "vps", node_id="vps", extra=shared + listens, prefix=place.space.prefix) as vps,
        Node(folder / "home", node_id="home", extra=shared + dials, prefix=place.space.prefix),
    ):
        site = _Site(scope, place, vps, await vps.connect())
        await site.publish("home", _SERVICE_PORT)
        await asyncio.to_thread(place.space.run, *site.curl("/film", "--retry", "5"))  # until the nodes are linked
        yield site


def _listener(place: Place, port: int) -> socket.socket:
    listener = place.space.socket(socket.AF_INET, socket.SOCK_STREAM)
    listener.bind(("127.0.0.1", port))
    listener.listen(1_024)
    return listener


async def _count_body(request: web.BaseRequest) -> web.Response:
    size = sum([len(piece) async for piece in request.content.iter_any()])
    return web.Response(text=str(size))


async def _upload(site: _Site, visitor: Place, version: str, size: int) -> float:
    """The rate of one upload in Mbit/s, from the end of the handshake to the answer."""
    # Like a browser, it does not wait for `100 Continue`.
    options = (f"--http{version}", "-H", "Expect:", "--write-out", " %{http_version} %{time_appconnect} %{time_total}")
    said = await asyncio.to_thread(visitor.space.run, *site.curl("/film", *options))
    arrived, spoken, began_s, ended_s = said.split()
    if (int(arrived), spoken) != (size, version):
        raise StartFailed(f"expected {size} bytes by HTTP/{version}, but {arrived} have arrived by HTTP/{spoken}")
    return 8 * size / 1e6 / (float(ended_s) - float(began_s))


async def _stall(site: _Site) -> list[float]:
    """The growth of nginx in MB after each connection, whose uploads go to a local service that reads nothing."""
    space = site.place.space
    # With small socket buffers, those of nginx fill before the kernel has taken a gigabyte.
    space.run("sh", "-c", "echo 4096 16384 262144 >/proc/sys/net/ipv4/tcp_wmem")
    uploads = site.curl(f"/[1-{_STREAMS}]", "--http2", "--parallel", "--parallel-max", str(_STREAMS))
    grown_mb = []
    async with AsyncExitStack() as stack:
        stack.enter_context(_listener(site.place, _STALLED_PORT))
        await site.publish("vps", _STALLED_PORT)
        idle_mb = await _settled_mb(site)
        for _ in range(_CONNECTIONS):
            curl = await asyncio.create_subprocess_exec(*space.prefix, *uploads, stderr=subprocess.DEVNULL)
            stack.push_async_callback(curl.wait)
            stack.callback(curl.kill)
            grown_mb.append(await _settled_mb(site) - idle_mb)
    return grown_mb


async def _settled_mb(site: _Site) -> float:
    """The memory of nginx, once it has stayed the same for a second."""
    while True:
        before_mb = site.nginx_mb()
        await asyncio.sleep(1.0)
        if abs(site.nginx_mb() - before_mb) < 0.2:
            return before_mb
