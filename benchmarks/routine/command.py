"""Which errors and pauses do programs see while nodes restart, workers are replaced and settings change? Needs nginx."""

from __future__ import annotations

import argparse
import shutil
import time
from pathlib import Path

import msgspec

from benchmarks import machine, report, targets
from benchmarks.routine.events import EVENTS
from benchmarks.routine.features import FEATURES, MACHINES
from benchmarks.routine.journal import NEVER_EXCUSED, Figures, Journal
from benchmarks.routine.mesh import Mesh, comes_true
from benchmarks.scope import Scope
from tests.netns.long_run.features import STORE
from tests.netns.long_run.records import Broken

_AFTER_S = 10.0
_WAIT_S = 40.0  # longer than the lease of a job


class Outcome(msgspec.Struct, frozen=True):
    """Of one event. lasted_s: from its first command until it was over."""

    lasted_s: float
    features: dict[str, Figures]


class RoutineRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks routine`."""

    benchmark: str = "routine"
    machine: machine.Machine
    began: str
    events: dict[str, Outcome] = {}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--events", nargs="+", choices=EVENTS, default=list(EVENTS), help="only these (default: all)")
    parser.add_argument("--logs", type=Path, metavar="FOLDER", help="keep the logs of the nodes and programs there")


def run(arguments: argparse.Namespace) -> None:
    record = RoutineRun(machine=machine.describe(), began=report.now())
    path = arguments.out or report.RESULTS / f"routine-{record.began}.json"
    with Scope(pinned_cores=arguments.pin) as scope:
        mesh = Mesh(scope)
        try:
            mesh.set_up()
            for event in dict.fromkeys(arguments.events):
                print(f"{report.now()}  {event}", flush=True)
                record.events[event] = measure(mesh, event)
        finally:
            report.write(record, path)
            print(f"\n{render(record)}\nRecord: {path}", flush=True)
            if arguments.logs:
                _keep_logs(mesh, arguments.logs)


def measure(mesh: Mesh, event: str, after_s: float = _AFTER_S) -> Outcome:
    """Start the load, cause the event, go on for `after_s` at least, and let all work finish.

    If one of the waits is in vain, the figures have an error for it.
    """
    journal = Journal()

    def current() -> Journal:
        while not mesh.records.empty():
            journal.add(*mesh.records.get())
        return journal

    for user in mesh.users:
        user.order("start")
    comes_true(lambda: current().works_since(0.0), _WAIT_S)
    began_at = time.monotonic()
    over_at = EVENTS[event].cause(mesh)
    comes_true(lambda: current().works_since(over_at + after_s), after_s + _WAIT_S)
    stopped_at = time.monotonic()
    for user in mesh.users:
        user.order("stop")
    for user in mesh.users:
        user.wait_until_idle()
    comes_true(lambda: current().has_all_arrived(), _WAIT_S)
    # A job whose acknowledgement was lost is still in the store, and runs again when its lease ends.
    if not comes_true(lambda: not mesh.run("home", f"store peek {STORE} --json"), _WAIT_S):
        journal.add("home", Broken("jobs: the store does not run empty"), time.monotonic())
    features = {name: current().figures(name, began_at=began_at, over_at=over_at, stopped_at=stopped_at) for name in FEATURES}
    return Outcome(over_at - began_at, features)


def forbidden_errors(event: str, outcome: Outcome) -> dict[tuple[str, str], int]:
    """The errors that are no known cost of the event, by feature and code."""
    return {
        (feature, code): count
        for feature, figures in outcome.features.items()
        for code, count in figures.errors.items()
        if feature not in EVENTS[event].costs or code in NEVER_EXCUSED
    }


def render(record: RoutineRun) -> str:
    verdicts = []
    for event, outcome in record.events.items():
        late_s = max(0.0, *(figures.late_s or 0.0 for figures in outcome.features.values()))
        errors = sum(forbidden_errors(event, outcome).values())
        for title, *cells in (targets.ROUTINE_ERRORS.row(errors), targets.ROUTINE_LATE.row(late_s)):
            verdicts.append([f"{event}: {title}", *cells])
    tables = [render_event(event, outcome) for event, outcome in record.events.items()]
    return "\n".join([*tables, report.table("targets", targets.HEAD, verdicts)])


def render_event(event: str, outcome: Outcome) -> str:
    """A row for each feature, then a line for each code of its errors. `!` marks errors that the event must not cause."""
    forbidden = forbidden_errors(event, outcome)
    rows, lines = [], []
    for feature, figures in outcome.features.items():
        title = FEATURES[feature].title
        late = "-" if figures.late_s is None else f"{figures.late_s:.1f}"
        rows.append([title, str(figures.done), str(sum(figures.errors.values())), f"{figures.pause_s:.1f}", late])
        for code, count in figures.errors.items():
            mark = "!" if (feature, code) in forbidden else " "
            lines.append(f"{mark} {title}: {count} x {code}, first {figures.examples[code]}\n")
    head = ["", "done", "errors", "longest pause s", "ended after ready s"]
    return report.table(f"{event}, {outcome.lasted_s:.1f} s", head, rows) + "".join(lines)


def _keep_logs(mesh: Mesh, folder: Path) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    for log in mesh.scope.directory.glob("*.log"):
        shutil.copy(log, folder)
    for name in MACHINES:
        if mesh.log(name).exists():
            shutil.copy(mesh.log(name), folder / f"node-{name}.log")
