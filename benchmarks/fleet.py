"""Does a mesh of real nodes recover by itself? `python -m benchmarks fleet`: a public node and members of `join --single`.

All share this machine's processors. After each event, a program at the server calls each member until all answer in one round.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import shutil
import sys
import time
from pathlib import Path

import msgspec

import majula
from benchmarks import machine, report
from benchmarks.routine.mesh import Mesh
from benchmarks.scope import Scope, python
from majula.testing import free_ports

_SERVER = "vps"
_SETTLE_S = 30.0
_IDLE_S = 20.0
_ROUND_S = 5.0
_TIMEOUT_S = 120.0
_FORK_S = 2.0
# They begin together and end by themselves: among them, this process would need minutes to start or end them. Each has a session
# of its own, because Linux may share the processors among sessions.
_BUSY_LOOPS = """
import os, sys, time
loops, fork_s, until = map(float, sys.argv[1:])
begin = time.monotonic() + fork_s
for _ in range(int(loops)):
    if os.fork() == 0:
        os.setsid()
        time.sleep(max(0, begin - time.monotonic()))
        while time.monotonic() < until:
            pass
        os._exit(0)
"""


class Idle(msgspec.Struct, frozen=True, kw_only=True):
    """CPU in percent of one core; that of a member is their mean. The bytes are frames on the server's links, both ways."""

    server_cpu_percent: float
    member_cpu_percent: float
    bytes_per_s: float


class Recovery(msgspec.Struct, frozen=True, kw_only=True):
    """One event. `after_s`: from its end to the end of the last round. The counts are of all logs, from its beginning on."""

    event: str
    answered: int
    after_s: float
    hung: int
    silent_links: int
    idle: Idle


class FleetRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks fleet`. `joins_s`: how long each `majula join` took."""

    benchmark: str = "fleet"
    machine: machine.Machine
    began: str
    joins_s: list[float]
    recoveries: list[Recovery]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--members", type=int, default=50, help="how many (default 50)")
    parser.add_argument("--starve", type=float, default=60.0, help="seconds of starved processors (default 60)")
    parser.add_argument("--loops", type=int, default=100, help="busy loops for each core meanwhile (default 100)")
    parser.add_argument("--logs", type=Path, help="keep the nodes' logs in this directory")


def run(arguments: argparse.Namespace) -> None:
    began = report.now()
    with Scope(pinned_cores=arguments.pin) as scope:
        fleet = _Fleet(scope, arguments.members)
        joins_s = fleet.join()
        recoveries = [fleet.recover("all have joined", time.monotonic())]
        fleet.mesh.run(_SERVER, "restart")
        recoveries.append(fleet.recover("restart of the server", time.monotonic()))
        loops = arguments.loops * len(arguments.pin or os.sched_getaffinity(0))
        starved_until = time.monotonic() + _FORK_S + arguments.starve
        scope.spawn([sys.executable, "-c", _BUSY_LOOPS, str(loops), str(_FORK_S), str(starved_until)], name="loops")
        time.sleep(starved_until - time.monotonic())
        recoveries.append(fleet.recover(f"{arguments.starve:g} s beside {loops} busy loops", starved_until))
        if arguments.logs:
            fleet.copy_logs(arguments.logs)
    record = FleetRun(machine=machine.describe(), began=began, joins_s=joins_s, recoveries=recoveries)
    path = arguments.out or report.RESULTS / f"fleet-{record.began}.json"
    report.write(record, path)
    print(f"\n{render(record)}\nRecord: {path}")


class _Fleet:
    def __init__(self, scope: Scope, members: int) -> None:
        self.mesh = Mesh(scope)
        self._members = [f"d{number}" for number in range(1, members + 1)]
        self._nodes = [_SERVER, *self._members]
        self._log_lines = dict.fromkeys(self._nodes, 0)

    def join(self) -> list[float]:
        from tests.cluster.rigs.homes import public_address  # noqa: PLC0415 - it needs the extra `test`

        for node in self._nodes:
            (self.mesh.scope.directory / node).mkdir(mode=0o700)
        self.mesh.run(_SERVER, f"up --public {public_address()} --name {_SERVER} --port {free_ports(1)[0]}")
        invite = self.mesh.run(_SERVER, f"invite d* --uses {len(self._members)}")
        joins_s = []
        for member in self._members:
            began = time.monotonic()
            self.mesh.run(member, f"join --token - --single --name {member} --port {free_ports(1)[0]}", given=invite)
            joins_s.append(time.monotonic() - began)
        return joins_s

    def recover(self, event: str, ended: float) -> Recovery:
        """ended: the monotonic time at which the event was over."""
        command = self.mesh.at(_SERVER, python("benchmarks.fleet", *self._members))
        answered = int(self.mesh.scope.worker(command, name="caller").line(2 * _TIMEOUT_S))
        after_s = time.monotonic() - ended
        print(f"{event}: {answered} answer after {after_s:.1f} s", flush=True)
        idle = self._watch()
        lines = self._new_log_lines()
        hung = sum('"child.hung"' in line or ('"tree.died"' in line and "hung" in line) for line in lines)
        silent = sum('"link.stalled"' in line for line in lines)
        return Recovery(event=event, answered=answered, after_s=after_s, hung=hung, silent_links=silent, idle=idle)

    def copy_logs(self, directory: Path) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        for node in self._nodes:
            shutil.copy(self.mesh.log(node), directory / f"{node}.log")

    def _watch(self) -> Idle:
        pid = json.loads(self.mesh.run(_SERVER, "status --json"))["pid"]
        server = [pid, *machine.descendants(pid)]
        everything = machine.descendants(os.getpid())
        time.sleep(_SETTLE_S)
        bytes_before = self._link_bytes()
        counted_at = time.monotonic()
        server_before_s = machine.cpu_s(server)
        all_before_s = machine.cpu_s(everything)
        time.sleep(_IDLE_S)
        server_s = machine.cpu_s(server) - server_before_s
        all_s = machine.cpu_s(everything) - all_before_s
        return Idle(
            server_cpu_percent=100 * server_s / _IDLE_S,
            member_cpu_percent=100 * (all_s - server_s) / _IDLE_S / len(self._members),
            bytes_per_s=(self._link_bytes() - bytes_before) / (time.monotonic() - counted_at),
        )

    def _link_bytes(self) -> int:
        links = json.loads(self.mesh.run(_SERVER, "links --json"))["links"]
        return sum(link["sent_bytes"] + link["received_bytes"] for link in links)

    def _new_log_lines(self) -> list[str]:
        found: list[str] = []
        for node, seen in self._log_lines.items():
            lines = self.mesh.log(node).read_text().splitlines()
            self._log_lines[node] = len(lines)
            found += lines[seen:]
        return found


def render(record: FleetRun) -> str:
    head = ["after", "answer", "in s", "killed as hung", "silent links", "then CPU %: server", "member", "kB/s"]
    rows = [
        [
            one.event,
            f"{one.answered}",
            f"{one.after_s:.1f}",
            f"{one.hung}",
            f"{one.silent_links}",
            f"{one.idle.server_cpu_percent:.1f}",
            f"{one.idle.member_cpu_percent:.2f}",
            f"{one.idle.bytes_per_s / 1e3:.1f}",
        ]
        for one in record.recoveries
    ]
    joins_s = record.joins_s
    return report.table(
        f"{len(joins_s)} members; the first join took {joins_s[0]:.1f} s, the last {joins_s[-1]:.1f} s", head, rows
    )


async def _call_all(members: list[str]) -> None:
    """The program at the server. Prints how many have answered in its last round."""
    give_up_at = time.monotonic() + _TIMEOUT_S
    async with majula.connect() as client:
        while True:
            calls = (client.call("add", {"a": 1, "b": 2}, provider="init", node=one, timeout_s=_ROUND_S) for one in members)
            answered = sum(not isinstance(one, Exception) for one in await asyncio.gather(*calls, return_exceptions=True))
            if answered == len(members) or time.monotonic() > give_up_at:
                print(answered, flush=True)
                return
            await asyncio.sleep(0.5)


if __name__ == "__main__":
    majula.run(_call_all(sys.argv[1:]))
