"""What do the users of a web application cost? `python -m benchmarks users`: 5,000 JavaScript clients with signed tokens.

All connect at once, and subscribe to a topic of their own. Then the node restarts. Each gets a message before and after that.
"""

from __future__ import annotations

import argparse
import asyncio
import secrets
import statistics
import time
from pathlib import Path

import msgspec

import majula
from benchmarks import machine, node, report
from benchmarks.javascript import find_node
from benchmarks.scope import ROOT, Scope, StartFailed, Worker, wait_until

_ISSUER = 'token_issuers: [{name: shop, algorithm: HS256, key: "file:%s", scopes: ["subscribe:user.{sub}.>"]}]\n'
_WAIT_S = 180.0
_IDLE_S = 35.0  # longer than the time after which a gateway reports used tokens, so that a write would show


class Round(msgspec.Struct, frozen=True):
    """The figures of one fresh node; `_ROWS` explains them."""

    connect_s: float
    kb_each: float
    idle_percent: float
    restart_s: float
    back_s: float
    grown_bytes: int


_ROWS = {
    "connect_s": "until all are connected and subscribed, s",
    "kb_each": "memory of the node for each user (PSS), kB",
    "idle_percent": "CPU of the node while all are idle, % of a core",
    "restart_s": "from the stop until the node is ready, s",
    "back_s": "from the stop until all are back and subscribed, s",
    "grown_bytes": "growth of the data directory, restart included, bytes",
}


class UsersRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks users`."""

    benchmark: str = "users"
    machine: machine.Machine
    began: str
    users: int
    rounds: list[Round] = []


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--users", type=int, default=5_000, help="default 5,000")
    parser.add_argument("--rounds", type=int, default=3, help="default 3")


def run(arguments: argparse.Namespace) -> None:
    record = UsersRun(machine=machine.describe(), began=report.now(), users=arguments.users)
    for _ in range(arguments.rounds):
        with Scope(pinned_cores=arguments.pin, grace_s=30.0) as scope:
            record.rounds.append(_measure(scope, arguments.users))
    path = arguments.out or report.RESULTS / f"users-{record.began}.json"
    report.write(record, path)
    print(f"{render(record)}\nRecord: {path}")


def _measure(scope: Scope, users: int) -> Round:
    program, _ = find_node()
    secret = scope.directory / "shop.secret"
    secret.touch(mode=0o600)
    secret.write_text(secrets.token_hex(32))
    started = node.start(scope, more=_ISSUER % secret, auth="token")
    pids = scope.tree(started.process.pid)
    data_dir = scope.directory / "bench/data"
    empty_mb = machine.pss_mb(pids)
    empty_bytes = _size(data_dir)

    began = time.perf_counter()
    command = [program, str(ROOT / "benchmarks/users_player.mjs"), started.websocket, str(secret), str(users)]
    player = scope.worker(command, name="users")
    _expect(player, b"subscribed")
    connect_s = time.perf_counter() - began
    asyncio.run(_greet_each(started.unix, users))
    _expect(player, b"received")

    cpu_s = machine.cpu_s(pids)
    time.sleep(_IDLE_S)
    idle_percent = 100 * (machine.cpu_s(pids) - cpu_s) / _IDLE_S
    kb_each = 1_000 * (machine.pss_mb(pids) - empty_mb) / users

    began = time.perf_counter()
    scope.end([started.process])
    process = scope.spawn(started.process.args, name="restarted")
    wait_until(lambda: node.is_ready(started.port), process, scope.log("restarted"), timeout_s=_WAIT_S, poll_s=0.02)
    restart_s = time.perf_counter() - began
    _expect(player, b"back")
    back_s = time.perf_counter() - began
    asyncio.run(_greet_each(started.unix, users))
    _expect(player, b"received")
    return Round(connect_s, kb_each, idle_percent, restart_s, back_s, _size(data_dir) - empty_bytes)


def _expect(player: Worker, word: bytes) -> None:
    if (said := player.line(_WAIT_S).strip()) != word:
        raise StartFailed(f"the users said {said!r} instead of {word!r}: some have lost their connection")


async def _greet_each(address: str, users: int) -> None:
    async with majula.connect(address) as client:
        for number in range(users):
            await client.publish(f"user.u{number}.news", f"u{number}")
        await client.flush()


def _size(folder: Path) -> int:
    return sum(path.stat().st_size for path in folder.rglob("*") if path.is_file())


def render(record: UsersRun) -> str:
    """The median and the range of each figure."""
    rows = []
    for field, title in _ROWS.items():
        values = [getattr(one, field) for one in record.rounds]
        rows.append([title, *(report.number(pick(values)) for pick in (statistics.median, min, max))])
    return report.table(f"{record.users:,} users with signed tokens", ["what", "median", "least", "most"], rows)
