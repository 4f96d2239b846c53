"""What does the bridge cost? `python -m benchmarks nats`: two sites beside plain nats-py, through the same three servers.

The cost is the CPU time of all processes: servers, nodes, and this one, which holds the clients at both ends. The two sides use
different servers. Then one node calls 2,000 simulated sites, each a connection with its own subject, and its memory is compared.
At last the server and the bridge of the exporting site fail, and the time until a new message arrives is measured.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import resource
import signal
import statistics
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from typing import Any

import msgspec

import majula
from benchmarks import machine, node, report, targets
from benchmarks.scope import Scope
from majula.api.cli.control import ask
from majula.errors import MajulaError

_PAYLOAD = bytes(128)
_MESSAGES = 40_000
_BURST = 2_000
_CALLS = 12_800
_IN_FLIGHT = 64
_SITES = 2_000
ONE = "1 topic"
MANY = "16 topics"
CALLS = "64 calls in flight"
_TARGETS = {
    case: targets.Target(title=f"{case}: CPU time beside nats-py", must=must, is_ceiling=True, unit=" x")
    for case, must in ((ONE, 4), (MANY, 5), (CALLS, 5))
}
FROZEN = "server frozen"
KILLED = "server killed"
BRIDGE = "bridge killed"
_RECOVERY = {
    fault: targets.Target(title=f"{fault}: until topics flow", must=must, is_ceiling=True, unit=" s")
    for fault, must in ((FROZEN, 4), (KILLED, 1), (BRIDGE, 1))
}
_GROWTH = targets.Target(title=f"growth of a node that calls {_SITES:,} sites", must=20, is_ceiling=True, unit=" MB")


class NatsRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks nats`. plain_us, bridged_us: CPU time of a message or call in each round, by case."""

    benchmark: str = "nats"
    machine: machine.Machine
    began: str
    plain_us: dict[str, list[float]] = {}
    bridged_us: dict[str, list[float]] = {}
    growth_mb: float = 0.0
    recovery_s: dict[str, float] = {}


class _Arrivals:
    """Counts messages, so that the publisher stays one burst ahead at most."""

    def __init__(self) -> None:
        self.missing = 0
        self.are_complete = asyncio.Event()

    def take(self, _: object) -> None:
        self.missing -= 1
        if not self.missing:
            self.are_complete.set()

    async def take_async(self, message: object) -> None:
        self.take(message)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=3, help="of each case (default 3)")


def run(arguments: argparse.Namespace) -> None:
    from tests.nats_servers import NatsServers  # noqa: PLC0415 - only this benchmark needs it

    max_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))
    record = NatsRun(machine=machine.describe(), began=report.now())
    with Scope(pinned_cores=arguments.pin) as scope, NatsServers(scope.directory, 3) as servers:
        sections = {
            "a": {"servers": servers.urls[::2], "export": ["bench.>"]},
            "b": {"servers": servers.urls[1:2], "import": ["bench.>"], "functions": ["same"]},
        }
        nodes = [
            node.start(scope, name=site, more="nats: " + json.dumps({"site": site, **keys})) for site, keys in sections.items()
        ]
        majula.run(asyncio.wait_for(_measure(record, nodes, servers.urls, arguments.rounds), 60 * arguments.rounds))
        record.recovery_s = majula.run(asyncio.wait_for(_recovery_s(scope, nodes, servers), 60))
    path = arguments.out or report.RESULTS / f"nats-{record.began}.json"
    report.write(record, path)
    print(f"{render(record)}\nRecord: {path}")


def render(record: NatsRun) -> str:
    """The medians of each case, and their targets."""
    medians = {case: (statistics.median(record.plain_us[case]), statistics.median(record.bridged_us[case])) for case in _TARGETS}
    rows = [[case, f"{plain:.1f}", f"{bridged:.1f}"] for case, (plain, bridged) in medians.items()]
    verdicts = [_TARGETS[case].row(bridged / plain) for case, (plain, bridged) in medians.items()]
    verdicts += [_RECOVERY[fault].row(seconds) for fault, seconds in record.recovery_s.items()]
    costs = report.table("CPU time of a message or call, us", ["case", "nats-py", "site to site"], rows)
    return "\n".join([costs, report.table("targets", targets.HEAD, [*verdicts, _GROWTH.row(record.growth_mb)])])


async def _measure(record: NatsRun, nodes: list[node.Node], urls: list[str], rounds: int) -> None:
    import nats  # noqa: PLC0415 - an extra

    async with AsyncExitStack() as stack:
        a, b = [await stack.enter_async_context(majula.connect(one.unix)) for one in nodes]
        near, far = [await stack.enter_async_context(await nats.connect(url)) for url in urls[:2]]
        arrivals = _Arrivals()
        await b.subscribe("bench.>", arrivals.take)
        await b.register("same", lambda data: data)
        await far.subscribe("plain.>", cb=arrivals.take_async)
        await far.subscribe("same", cb=_respond)
        for client in (a, b):
            while not await _is_on_duty(client):
                await asyncio.sleep(0.05)
        await asyncio.sleep(0.3)  # the servers tell each other of subscriptions, and confirm nothing
        record.growth_mb = await _growth_mb(a, nodes[0], urls)
        for _ in range(rounds):
            for case, topics in ((ONE, 1), (MANY, 16)):
                record.plain_us.setdefault(case, []).append(await _publish_us(near.publish, "plain", topics, arrivals))
                record.bridged_us.setdefault(case, []).append(await _publish_us(a.publish, "bench", topics, arrivals))
            record.plain_us.setdefault(CALLS, []).append(await _call_us(lambda: near.request("same", _PAYLOAD, 10)))
            record.bridged_us.setdefault(CALLS, []).append(await _call_us(lambda: a.call("@nats.call.b.same", _PAYLOAD)))


async def _recovery_s(scope: Scope, nodes: list[node.Node], servers: Any) -> dict[str, float]:
    found = {}
    async with majula.connect(nodes[0].unix) as a, majula.connect(nodes[1].unix) as b:
        arrived: set[str] = set()
        await b.subscribe("bench.fault", lambda message: arrived.add(message.payload))
        for fault in _RECOVERY:
            url = (await a.nats()).server
            server = next(one for one in servers if one.url == url)
            roles = ask(scope.directory / "a" / "run" / "control.sock", {"command": "status"})["status"]["roles"]
            began = time.perf_counter()
            if fault == FROZEN:
                server.freeze()
            elif fault == KILLED:
                server.kill()
            else:
                os.kill(next(role["pid"] for role in roles if role["role"] == "nats"), signal.SIGKILL)
            while fault not in arrived:
                await a.publish("bench.fault", fault)
                await asyncio.sleep(0.005)
            found[fault] = time.perf_counter() - began
            if fault == FROZEN:
                server.thaw()
    return found


async def _respond(request: Any) -> None:
    await request.respond(request.data)


async def _is_on_duty(client: majula.Client) -> bool:
    with suppress(MajulaError):
        return (await client.nats()).on_duty
    return False


def _cpu_s() -> float:
    return machine.cpu_s([os.getpid(), *machine.descendants(os.getpid())])


async def _publish_us(publish: Callable[[str, bytes], Awaitable[None]], prefix: str, topics: int, arrivals: _Arrivals) -> float:
    names = [f"{prefix}.{number % topics}" for number in range(_BURST)]
    before_s = _cpu_s()
    for _ in range(_MESSAGES // _BURST):
        arrivals.missing = _BURST
        arrivals.are_complete.clear()
        for name in names:
            await publish(name, _PAYLOAD)
        await arrivals.are_complete.wait()
    return (_cpu_s() - before_s) / _MESSAGES * 1e6


async def _call_us(call: Callable[[], Awaitable[object]]) -> float:
    async def one_after_the_other() -> None:
        for _ in range(_CALLS // _IN_FLIGHT):
            await call()

    before_s = _cpu_s()
    await asyncio.gather(*(one_after_the_other() for _ in range(_IN_FLIGHT)))
    return (_cpu_s() - before_s) / _CALLS * 1e6


async def _growth_mb(client: majula.Client, caller: node.Node, urls: list[str]) -> float:
    """From before the sites connect until each has answered three calls."""
    import nats  # noqa: PLC0415 - an extra

    pids = [caller.process.pid, *machine.descendants(caller.process.pid)]
    before_mb = machine.pss_mb(pids)
    async with AsyncExitStack() as stack:
        for number in range(_SITES):
            site = await stack.enter_async_context(await nats.connect(urls[number % len(urls)]))
            await site.subscribe(f"call.site{number}.>", cb=_respond)
        await asyncio.sleep(0.3)  # as above
        numbers = [*range(_SITES)] * 3
        for at in range(0, len(numbers), _IN_FLIGHT):
            calls = [client.call(f"@nats.call.site{number}.same", number) for number in numbers[at : at + _IN_FLIGHT]]
            assert await asyncio.gather(*calls) == numbers[at : at + _IN_FLIGHT]
        return machine.pss_mb(pids) - before_mb
