"""How many short jobs a second does a worker with `processes=True` finish? A part of `python -m benchmarks store`.

Beside it runs Celery's prefork pool with as many children, on Majula and on redis-server. Each queue is filled first. Then its
worker starts, and the rate counts from the end of the first tenth of the jobs. The systems take turns.
"""

from __future__ import annotations

import statistics
from collections.abc import Callable
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from shutil import which

import majula
from benchmarks import node, report, targets
from benchmarks.prefork_worker import LEDGER, LINE_BYTES, STORE, TASK, celery_app
from benchmarks.scope import Scope, python, wait_until

MAJULA = "Majula"
CELERY = "Celery"
CELERY_SYNCED = "Celery, Redis syncs"
CELERY_ON_MAJULA = "Celery on Majula"
CHILDREN = 4
JOBS = 4_000

_REDIS = {CELERY: [], CELERY_SYNCED: ["--appendonly", "yes", "--appendfsync", "always"]}
_SYNCS = {
    MAJULA: "each append, delivery and verdict",
    CELERY_ON_MAJULA: "each append, delivery and verdict",
    CELERY: "nothing; a snapshot after a minute or more",
    CELERY_SYNCED: "each change",
}
_PAYLOAD = "x" * 128
_BATCH = 250
_TIMEOUT_S = 300.0


def measure(pinned_cores: frozenset[int] | None, rounds: int, jobs: int = JOBS) -> dict[str, list[float]]:
    """Jobs a second in each round, by system. Those that are not installed are left out."""
    systems: dict[str, Callable[[Scope, int], float]] = {MAJULA: _majula_rate}
    if find_spec("celery"):
        systems[CELERY_ON_MAJULA] = _celery_on_majula_rate
        if find_spec("redis") and which("redis-server"):
            systems |= {name: partial(_celery_on_redis_rate, options) for name, options in _REDIS.items()}
    rates: dict[str, list[float]] = {name: [] for name in systems}
    for _ in range(rounds):
        for name, rate in systems.items():
            with Scope(pinned_cores=pinned_cores) as scope:
                rates[name].append(rate(scope, jobs))
    return rates


def _majula_rate(scope: Scope, jobs: int) -> float:
    address = node.start(scope, more=f"stores: [{{name: {STORE}}}]\n").unix
    with majula.sync.connect(address) as client:
        for first in range(0, jobs, _BATCH):
            client.store(STORE).append_many([majula.NewMessage(TASK, _PAYLOAD)] * min(_BATCH, jobs - first))
    return _work_off(scope, "majula", address, jobs)


def _celery_on_majula_rate(scope: Scope, jobs: int) -> float:
    return _celery_rate(scope, f"majula://?address={node.start(scope).unix}", jobs)


def _celery_on_redis_rate(options: list[str], scope: Scope, jobs: int) -> float:
    socket = scope.directory / "redis.sock"
    command = ["redis-server", "--port", "0", "--unixsocket", str(socket), "--dir", str(scope.directory), *options]
    server = scope.spawn(command, name="redis")
    wait_until(socket.exists, server, scope.log("redis"), timeout_s=_TIMEOUT_S)
    return _celery_rate(scope, f"redis+socket://{socket}", jobs)


def _celery_rate(scope: Scope, address: str, jobs: int) -> float:
    with celery_app(address) as app:
        for _ in range(jobs):
            app.send_task(TASK, [_PAYLOAD])
    return _work_off(scope, "celery", address, jobs)


def _work_off(scope: Scope, system: str, address: str, jobs: int) -> float:
    ledger = scope.directory / "ledger"
    ledger.touch()
    command = python("benchmarks.prefork_worker", system, address, str(CHILDREN))
    worker = scope.spawn(command, name="worker", environment={LEDGER: str(ledger)})
    wait_until(lambda: ledger.stat().st_size >= jobs * LINE_BYTES, worker, scope.log("worker"), timeout_s=_TIMEOUT_S, poll_s=0.1)
    scope.end([worker])
    return _rate(ledger)


def _rate(ledger: Path) -> float:
    ends = sorted(map(float, ledger.read_text().split()))
    ends = ends[len(ends) // 10 :]
    return (len(ends) - 1) / (ends[-1] - ends[0])


def render(rates: dict[str, list[float]]) -> str:
    """The rates, and their targets."""
    medians = {name: statistics.median(found) for name, found in rates.items()}
    rows = [
        [name, f"{medians[name]:,.0f}", f"{min(found):,.0f} to {max(found):,.0f}", _SYNCS[name]] for name, found in rates.items()
    ]

    def ratio(ours: str, theirs: str) -> float | None:
        return medians[ours] / medians[theirs] if {ours, theirs} <= medians.keys() else None

    verdicts = [
        targets.JOBS_IN_CHILDREN.row(ratio(MAJULA, CELERY)),
        targets.CELERY_TO_SYNCED_REDIS.row(ratio(CELERY_ON_MAJULA, CELERY_SYNCED)),
        targets.CELERY_TO_REDIS.row(ratio(CELERY_ON_MAJULA, CELERY)),
    ]
    return "\n".join(
        [
            report.table(f"short jobs in {CHILDREN} child processes", ["system", "jobs/s", "rounds", "syncs"], rows),
            report.table("targets", targets.HEAD, verdicts),
        ]
    )
