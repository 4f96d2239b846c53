"""When is a KCP link better than a TCP link? `python -m benchmarks kcp`: both in turn, over a wire of `tests/netns`; needs root.

The links are real link actors with TLS, between the players of `benchmarks.link`. TCP runs with CUBIC and with BBR, set by the
routes of the benchmark's own namespaces.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager
from math import inf
from pathlib import Path
from typing import NamedTuple

import msgspec

from benchmarks import machine, report, targets
from benchmarks.link import BareNode, settings_of_pair
from benchmarks.link_players import GATEWAY, Order, Result, Tally, Trickle
from benchmarks.scope import Scope, StartFailed
from benchmarks.turn import Part, Slices, TurnOrder
from tests.netns.needs import missing
from tests.netns.network import Network
from tests.netns.path import Impairment
from tests.netns.space import CommandFailed, Space

_WARM_UP_S = 1.5
_TIMEOUT_S = 60.0
_PORT = 7000


class Case(NamedTuple):
    """wire: None is loopback. frame_bytes: of bulk; 0: 200 small messages a second. turns: the links that run at once."""

    wire: Impairment | None
    seconds: float
    frame_bytes: int = 16_384
    turns: tuple[tuple[str, ...], ...] = (("kcp",), ("cubic",), ("bbr",))


def _wire(loss: float, rate_bit_s: float = 50e6) -> Impairment:
    return Impairment(delay_ms=25, loss=loss, rate_bit_s=rate_bit_s)


CASES = {
    "small": Case(_wire(0.05), 10.0, frame_bytes=0),
    **{f"loss{percent}": Case(_wire(percent / 100), 4.0) for percent in (0, 1, 5, 10)},
    "shared": Case(_wire(0.0, 20e6), 20.0, turns=(("kcp", "cubic"),)),
    "loopback": Case(None, 2.0, frame_bytes=65_536),
}


class Sample(msgspec.Struct, frozen=True, kw_only=True):
    """One link in one case; None: not measured there.

    sent_per_byte: of the sender's IP packets, for each byte of payload that arrived. control_ms: the longest round trip.
    mb_per_cpu_s: of both link actors. busy_cores: of the whole machine.
    """

    case: str
    link: str
    mbit_per_s: float | None
    p99_ms: float | None
    sent_per_byte: float | None
    control_ms: float | None
    mb_per_cpu_s: float | None
    busy_cores: float


class KcpRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks kcp`."""

    benchmark: str = "kcp"
    machine: machine.Machine
    began: str
    samples: list[Sample] = []


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--cases", nargs="+", choices=CASES, default=list(CASES), help="default: all, in three minutes")
    parser.add_argument("--secs", type=float, help="of each measurement (default: 2 to 20, by case)")


def run(arguments: argparse.Namespace) -> None:
    if reason := missing():
        raise StartFailed(reason)
    record = KcpRun(machine=machine.describe(), began=report.now())
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, arguments.pin or cores)  # the actors are forked from this process
    try:
        for name in arguments.cases:
            for links in CASES[name].turns:
                print(f"{name}: {' beside '.join(links)}", flush=True)
                with Scope(), Network() as network:
                    record.samples += asyncio.run(_measure(network, name, links, arguments.secs or CASES[name].seconds))
    except CommandFailed as failure:  # a kernel without BBR, for example
        raise StartFailed(str(failure)) from failure
    finally:
        os.sched_setaffinity(0, cores)
    path = arguments.out or report.RESULTS / f"kcp-{record.began}.json"
    report.write(record, path)
    print(f"\n{render(record)}\nRecord: {path}")


def take_turn(order: TurnOrder) -> Slices:
    """Cases with bulk, over one kind of link."""
    if reason := missing():
        raise StartFailed(reason)
    parts = []
    for name in order.parts:
        with Scope(), Network() as network:
            (sample,) = asyncio.run(_measure(network, name, (order.way,), CASES[name].seconds))
        assert sample.mbit_per_s is not None
        parts.append(Part(name, {"Mbit/s": sample.mbit_per_s}))
    yield parts


def render(record: KcpRun) -> str:
    """All samples, and what is compared with its target."""
    head = ["case", "link", "Mbit/s", "p99 ms", "sent / byte", "control ms", "MB / CPU s", "busy cores"]
    rows = [[case, link, *map(report.number, figures)] for case, link, *figures in map(msgspec.structs.astuple, record.samples)]
    compared = [
        [case, *target.row(figure)]
        for case in dict.fromkeys(sample.case for sample in record.samples)
        for target, figure in _compare(case, {sample.link: sample for sample in record.samples if sample.case == case})
    ]
    return "\n".join([report.table("samples", head, rows), report.table("KCP beside TCP", ["case", *targets.HEAD], compared)])


def _compare(case: str, samples: dict[str, Sample]) -> Iterator[tuple[targets.Target, float | None]]:
    kcp = samples["kcp"]
    tcp = [sample for link, sample in samples.items() if link != "kcp"]
    match case:
        case "small":
            yield targets.KCP_SMALL, _ratio(kcp.p99_ms, min(sample.p99_ms or inf for sample in tcp))
        case "loss0":
            yield targets.KCP_NO_LOSS, _ratio(kcp.mbit_per_s, max(sample.mbit_per_s or 0 for sample in tcp))
            yield targets.KCP_HEARTBEAT, kcp.control_ms
        case "shared":
            wire = CASES[case].wire
            assert wire is not None
            yield targets.KCP_SHARED, _ratio(samples["cubic"].mbit_per_s, wire.rate_bit_s / 1e6)
        case "loopback":
            yield targets.KCP_CPU, _ratio(kcp.mb_per_cpu_s, max(sample.mb_per_cpu_s or 0 for sample in tcp))
        case _:
            yield targets.KCP_BESIDE_CUBIC, _ratio(kcp.mbit_per_s, samples["cubic"].mbit_per_s)
            yield targets.KCP_BESIDE_BBR, _ratio(kcp.mbit_per_s, samples["bbr"].mbit_per_s)
            yield targets.KCP_SENT, kcp.sent_per_byte


def _ratio(figure: float | None, base: float | None) -> float | None:
    return figure / base if figure is not None and base else None


async def _measure(network: Network, name: str, links: tuple[str, ...], seconds: float) -> list[Sample]:
    case = CASES[name]
    near = far = network.host("a")
    addresses = ("127.0.0.1", "127.0.0.1")
    if case.wire is not None:
        far = network.host("b")
        addresses = network.wire("a", "b", case.wire).addresses
    for link in set(links) - {"kcp"}:
        _set_congestion_control(near, addresses[1], link)
        _set_congestion_control(far, addresses[0], link)
    async with asyncio.timeout(_TIMEOUT_S + seconds), AsyncExitStack() as stack:
        pairs = [await stack.enter_async_context(_linked(link, near, far, addresses[1])) for link in links]
        for sender, _ in pairs:
            if case.frame_bytes:
                await sender.tell("router", Trickle(10))
                await sender.tell(GATEWAY, Order("b", "link:client", case.frame_bytes, inf, False))
            else:
                await sender.tell(GATEWAY, Trickle(200))
        await asyncio.sleep(_WARM_UP_S)
        before = [await _read(*pair, near) for pair in pairs]
        await asyncio.sleep(seconds)
        return [
            _sample(name, link, first, await _read(*pair, near)) for link, pair, first in zip(links, pairs, before, strict=True)
        ]


def _set_congestion_control(space: Space, to: str, algorithm: str) -> None:
    route = space.run("ip", "route", "show", "table", "all", to).split(" proto ")[0]
    space.run("ip", "route", "replace", *route.split(), "congctl", algorithm)


@asynccontextmanager
async def _linked(link: str, near: Space, far: Space, ip: str) -> AsyncIterator[tuple[BareNode, BareNode]]:
    with tempfile.TemporaryDirectory() as text:
        # TCP under loss can be silent for longer than a link allows by default.
        server, client = settings_of_pair(
            Path(text), address=f"{ip}:{_PORT}", protocol="kcp" if link == "kcp" else "tcp", dead_after_s=10.0
        )
        async with BareNode(Path(text), server, far) as receiver, BareNode(Path(text), client, near) as sender:
            await sender.peered()
            yield sender, receiver


class _Reading(NamedTuple):
    arrived: Result
    control: Result
    sent_bytes: int
    cpu_s: float
    busy_s: float


async def _read(sender: BareNode, receiver: BareNode, near: Space) -> _Reading:
    control = await sender.ask("router", Tally())
    arrived = await receiver.ask(GATEWAY, Tally())
    assert isinstance(control, Result)
    assert isinstance(arrived, Result)
    return _Reading(arrived, control, _sent_bytes(near), machine.cpu_s([sender.link_pid, receiver.link_pid]), machine.busy_s())


def _sent_bytes(space: Space) -> int:
    # psutil counts only in the namespace of its caller.
    return sum(int(line.split(":")[1].split()[8]) for line in Path(f"/proc/{space.pid}/net/dev").read_text().splitlines()[2:])


def _sample(name: str, link: str, first: _Reading, last: _Reading) -> Sample:
    case = CASES[name]
    seconds = last.arrived.seconds - first.arrived.seconds
    size = (last.arrived.frames - first.arrived.frames) * case.frame_bytes
    small_us = sorted(last.arrived.latencies_us[len(first.arrived.latencies_us) :])
    control_us = last.control.latencies_us[len(first.control.latencies_us) :]
    return Sample(
        case=name,
        link=link,
        mbit_per_s=8 * size / seconds / 1e6 if case.frame_bytes else None,
        p99_ms=small_us[len(small_us) * 99 // 100] / 1e3 if small_us else None,
        sent_per_byte=_ratio(last.sent_bytes - first.sent_bytes, size) if (link,) in case.turns else None,
        control_ms=max(control_us) / 1e3 if control_us else None,
        mb_per_cpu_s=_ratio(size / 1e6, last.cpu_s - first.cpu_s) if size else None,
        busy_cores=(last.busy_s - first.busy_s) / seconds,
    )
