"""Which errors and pauses do programs see during restarts, deploys and changes of settings, and on a bad line? Needs nginx."""

from __future__ import annotations

import argparse
import shutil
import time
from collections import defaultdict
from collections.abc import Container, Iterable
from contextlib import closing
from pathlib import Path

import msgspec

from benchmarks import machine, report, targets
from benchmarks.routine.events import EVENTS
from benchmarks.routine.features import FEATURES, MACHINES, MAJULA
from benchmarks.routine.journal import NEVER_EXCUSED, Figures, Journal
from benchmarks.routine.mesh import Mesh, comes_true
from benchmarks.scope import Scope
from tests.netns.long_run.features import STORE
from tests.netns.long_run.records import Broken

_AFTER_S = 10.0
_WAIT_S = 40.0  # longer than the lease of a job


class Outcome(msgspec.Struct, frozen=True):
    """Of one event. lasted_s: from its first command until it was over. ssh: the same visits through `ssh -R`."""

    lasted_s: float
    features: dict[str, Figures]
    ssh: dict[str, Figures] = {}


class RoutineRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks routine`. left_out: why this machine cannot run an event."""

    benchmark: str = "routine"
    machine: machine.Machine
    began: str
    events: dict[str, Outcome] = {}
    left_out: dict[str, str] = {}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--events", nargs="+", choices=EVENTS, default=list(EVENTS), help="only these (default: all)")
    parser.add_argument("--logs", type=Path, metavar="FOLDER", help="keep the logs of the nodes and programs there")


def run(arguments: argparse.Namespace) -> None:
    record = RoutineRun(machine=machine.describe(), began=report.now())
    path = arguments.out or report.RESULTS / f"routine-{record.began}.json"
    events_of: dict[type[Mesh], list[str]] = defaultdict(list)
    for event in dict.fromkeys(arguments.events):
        if reason := EVENTS[event].mesh.missing():
            record.left_out[event] = reason
        else:
            events_of[EVENTS[event].mesh].append(event)
    try:
        for kind, events in events_of.items():
            with Scope(pinned_cores=arguments.pin) as scope, closing(kind(scope)) as mesh:
                try:
                    mesh.set_up()
                    for event in events:
                        print(f"{report.now()}  {event}", flush=True)
                        record.events[event] = measure(mesh, event)
                finally:
                    if arguments.logs:
                        _keep_logs(mesh, arguments.logs / mesh.name)
    finally:
        report.write(record, path)
        print(f"\n{render(record)}\nRecord: {path}", flush=True)


def measure(mesh: Mesh, event: str, after_s: float = _AFTER_S) -> Outcome:
    """Start the load, cause the event, go on for `after_s` at least, and let all work finish.

    If one of the waits is in vain, the figures have an error for it.
    """
    journals = {carrier: Journal(features) for carrier, features in mesh.features.items()}

    def current() -> Iterable[Journal]:
        while not mesh.records.empty():
            program, record, at = mesh.records.get()
            journals[program.carrier].add(program.machine, record, at)
        return journals.values()

    def works_since(since: float) -> bool:
        return all(journal.works_since(since) for journal in current())

    for user in mesh.users:
        user.order("start")
    comes_true(lambda: works_since(0.0), _WAIT_S)
    began_at = time.monotonic()
    over_at = EVENTS[event].cause(mesh)
    comes_true(lambda: works_since(over_at + after_s), after_s + _WAIT_S)
    stopped_at = time.monotonic()
    for user in mesh.users:
        user.order("stop")
    for user in mesh.users:
        user.wait_until_idle()
    comes_true(lambda: all(journal.has_all_arrived() for journal in current()), _WAIT_S)
    # A job whose acknowledgement was lost is still in the store, and runs again when its lease ends.
    if not comes_true(lambda: not mesh.run("home", f"store peek {STORE} --json"), _WAIT_S):
        journals[MAJULA].add("home", Broken("jobs: the store does not run empty"), time.monotonic())
    times = {"began_at": began_at, "over_at": over_at, "stopped_at": stopped_at}
    figures = ({name: journal.figures(name, **times) for name in journal.features} for journal in current())
    return Outcome(over_at - began_at, *figures)  # Majula's, then those of ssh


def forbidden_errors(event: str, outcome: Outcome) -> dict[tuple[str, str], int]:
    """The errors that are no known cost of the event, by feature and code."""

    def is_excused(feature: str, code: str) -> bool:
        if (feature, code) == ("jobs", "repeated"):
            return EVENTS[event].outlasts_leases
        if code in NEVER_EXCUSED or (code == "lost" and feature != "publications"):
            return False
        if feature in EVENTS[event].costs:
            return True
        return feature in outcome.ssh and outcome.features[feature].error_count <= outcome.ssh[feature].error_count

    return {
        (feature, code): count
        for feature, figures in outcome.features.items()
        for code, count in figures.errors.items()
        if not is_excused(feature, code)
    }


def render(record: RoutineRun) -> str:
    verdicts = []
    for event, outcome in record.events.items():
        late_s = max(0.0, *(figures.late_s or 0.0 for figures in outcome.features.values()))
        errors = sum(forbidden_errors(event, outcome).values())
        rows = [targets.ROUTINE_ERRORS.row(errors)]
        if not outcome.ssh:  # on a bad line, the backoff of TCP decides when a pause ends
            rows.append(targets.ROUTINE_LATE.row(late_s))
        verdicts += [[f"{event}: {title}", *cells] for title, *cells in rows]
    tables = [render_event(event, outcome) for event, outcome in record.events.items()]
    left_out = [f"{event} is left out: {reason}" for event, reason in record.left_out.items()]
    return "\n".join([*tables, report.table("targets", targets.HEAD, verdicts), *left_out])


def render_event(event: str, outcome: Outcome) -> str:
    """A row for each feature, then a line for each code of its errors. `!` marks errors that the event must not cause."""
    forbidden = forbidden_errors(event, outcome)
    rows, lines = [], []

    def add(title: str, figures: Figures, forbidden_codes: Container[str] = ()) -> None:
        late = "-" if figures.late_s is None else f"{figures.late_s:.1f}"
        rows.append([title, str(figures.done), str(figures.error_count), f"{figures.pause_s:.1f}", late])
        for code, count in figures.errors.items():
            mark = "!" if code in forbidden_codes else " "
            lines.append(f"{mark} {title}: {count} x {code}, first {figures.examples[code]}\n")

    for feature, figures in outcome.features.items():
        title = FEATURES[feature].title
        add(title, figures, [code for code in figures.errors if (feature, code) in forbidden])
        if feature in outcome.ssh:
            add(f"{title}, by ssh -R", outcome.ssh[feature])
    head = ["", "done", "errors", "longest pause s", "ended after ready s"]
    return report.table(f"{event}, {outcome.lasted_s:.1f} s", head, rows) + "".join(lines)


def _keep_logs(mesh: Mesh, folder: Path) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    for log in mesh.scope.directory.glob("*.log"):
        shutil.copy(log, folder)
    for name in MACHINES:
        if mesh.log(name).exists():
            shutil.copy(mesh.log(name), folder / f"node-{name}.log")
