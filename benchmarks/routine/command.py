"""Which errors and pauses do programs see during restarts, deploys and changes of settings, and on a bad line? Needs nginx."""

from __future__ import annotations

import argparse
import shutil
import time
from collections.abc import Container, Iterable, Iterator
from contextlib import closing
from math import inf
from pathlib import Path

import msgspec

from benchmarks import machine, report, targets
from benchmarks.routine.events import EVENTS, MESHES
from benchmarks.routine.features import FEATURES, HELD_BACK, MACHINES, MAJULA, NATS, OF_COPIES, OTHER_COPY, SSH
from benchmarks.routine.journal import NEVER_EXCUSED, Figures, Journal
from benchmarks.routine.mesh import Mesh, comes_true
from benchmarks.scope import Scope, StartFailed
from majula.errors import DeadlineExceeded, Unavailable
from tests.netns.long_run.features import STORE
from tests.netns.long_run.records import Broken

_AFTER_S = 10.0
_WAIT_S = 40.0  # longer than the lease of a job
_RESUMES_S = 15.0
_NOT_RESUMED = targets.Target(title=f"features that do not work everywhere within {_RESUMES_S:g} s", must=0, is_ceiling=True)
_UNTOLD = targets.Target(title="lost publications that were not told", must=0, is_ceiling=True)
_COPIES_BACK = targets.Target(title="both copies are in use, and none is reported", must=30, is_ceiling=True, unit=" s")
# A busy machine can miss the short deadline at any time. These errors are judged only by how soon they end.
_OF_A_HELD_COPY = (("copies", DeadlineExceeded.code), ("copies", OTHER_COPY), ("status", HELD_BACK))
_WITH_DEADLINE = ("retried", "calls", "streams", "jobs", "keys")
_OF_A_CUT_OFF_VOTER = (("keys", Unavailable.code), ("lock", Unavailable.code), ("lock", "lock_lost"))


class Outcome(msgspec.Struct, frozen=True):
    """Of one event. lasted_s: from its first command until it was over.

    ssh: the same visits through `ssh -R`. nats: the same publications through a leaf node.
    links: those over the home line when the event began. route_changes: from then until the load stopped.
    """

    lasted_s: float
    features: dict[str, Figures]
    ssh: dict[str, Figures] = {}
    nats: dict[str, Figures] = {}
    links: list[str] = []
    route_changes: dict[str, int] = {}


class RoutineRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks routine`. events: by `EVENT on MESH`. left_out: why this machine cannot have a mesh."""

    benchmark: str = "routine"
    machine: machine.Machine
    began: str
    events: dict[str, Outcome] = {}
    left_out: dict[str, str] = {}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--events", nargs="+", choices=EVENTS, default=list(EVENTS), help="only these (default: all)")
    parser.add_argument("--meshes", nargs="+", choices=MESHES, default=list(MESHES), help="only on these (default: all)")
    parser.add_argument("--logs", type=Path, metavar="FOLDER", help="keep the logs of the nodes and programs there")


def run(arguments: argparse.Namespace) -> int:
    """Returns 1 if a must is missed or this machine can have none of the meshes, else 0."""
    record = RoutineRun(machine=machine.describe(), began=report.now())
    path = arguments.out or report.RESULTS / f"routine-{record.began}.json"
    events_of: dict[type[Mesh], list[str]] = {}
    for name in arguments.meshes:
        if events := [event for event in dict.fromkeys(arguments.events) if MESHES[name] in EVENTS[event].meshes]:
            events_of[MESHES[name]] = events
    if not events_of:
        raise StartFailed("none of these events meets one of these meshes: leave out --meshes")
    try:
        for kind, events in events_of.items():
            if reason := kind.missing():
                record.left_out[kind.name] = reason
                continue
            with Scope(pinned_cores=arguments.pin) as scope, closing(kind(scope)) as mesh:
                try:
                    mesh.set_up()
                    for event in events:
                        title = f"{event} on {mesh.name}"
                        print(f"{report.now()}  {title}", flush=True)
                        record.events[title] = measure(mesh, event)
                finally:
                    if arguments.logs:
                        _keep_logs(mesh, arguments.logs / mesh.name)
    finally:
        report.write(record, path)
        print(f"\n{render(record)}\nRecord: {path}", flush=True)
    return 1 if misses(record) or not record.events else 0


def measure(mesh: Mesh, event: str, after_s: float = _AFTER_S) -> Outcome:
    """Start the load, cause the event, go on for `after_s` at least, and let all work finish.

    If one of the waits is in vain, the figures have an error for it.
    """
    if EVENTS[event].is_outage:
        after_s += _RESUMES_S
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
    links = mesh.wait_for_links()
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
    times = {"began_at": began_at, "over_at": over_at, "stopped_at": stopped_at, "after_s": after_s}
    current()
    figures = {
        carrier: {name: journal.figures(name, **times) for name in journal.features} for carrier, journal in journals.items()
    }
    return Outcome(
        lasted_s=over_at - began_at,
        features=figures[MAJULA],
        ssh=figures.get(SSH, {}),
        nats=figures.get(NATS, {}),
        links=links,
        route_changes=journals[MAJULA].route_changes(began_at, stopped_at) if links else {},
    )


def forbidden_errors(event: str, outcome: Outcome) -> dict[tuple[str, str], int]:
    """The errors that are no known cost of the event, by feature and code."""

    def is_excused(feature: str, code: str) -> bool:
        if (feature, code) == ("jobs", "repeated"):
            return EVENTS[event].outlasts_leases
        if code in NEVER_EXCUSED or (code == "lost" and feature != "publications"):
            return False
        if feature in EVENTS[event].costs or (feature, code) in _OF_A_HELD_COPY:
            return True
        if feature in _WITH_DEADLINE and code == DeadlineExceeded.code:
            return EVENTS[event].only_delays
        return feature in outcome.ssh and outcome.features[feature].error_count <= outcome.ssh[feature].error_count

    forbidden = {}
    for feature, figures in outcome.features.items():
        for code, count in figures.errors.items():
            is_excused_at_home = EVENTS[event].only_delays and (feature, code) in _OF_A_CUT_OFF_VOTER
            excused = figures.errors_at_home.get(code, 0) if is_excused_at_home else 0
            if count > excused and not is_excused(feature, code):
                forbidden[feature, code] = count - excused
    return forbidden


def not_resumed(outcome: Outcome) -> list[str]:
    """The features that did not work everywhere soon enough after an outage."""
    return [name for name, figures in _without_copies(outcome).items() if _resumed_s(figures) > _RESUMES_S]


def _without_copies(outcome: Outcome) -> dict[str, Figures]:
    """The copies have a target of their own, because one that is held back waits for its trial."""
    return {name: figures for name, figures in outcome.features.items() if name not in OF_COPIES}


def _resumed_s(figures: Figures) -> float:
    return inf if figures.resumed_s is None else figures.resumed_s


def misses(record: RoutineRun) -> list[str]:
    """Each must that Majula has missed."""
    return [
        f"{title}: {target.title}"
        for title, target, measured in _judged(record)
        if target.must is not None and target.shortfall(measured, target.must) > 0
    ]


def _judged(record: RoutineRun) -> Iterator[tuple[str, targets.Target, float]]:
    """Each figure that has a target, with the title of its event."""
    for title, outcome in record.events.items():
        event = _event_of(title)
        yield title, targets.ROUTINE_ERRORS, sum(forbidden_errors(event, outcome).values())
        if not outcome.ssh:  # on a bad line, the backoff of TCP decides when a pause ends
            late_s = [figures.late_s or 0.0 for figures in _without_copies(outcome).values()]
            yield title, targets.ROUTINE_LATE, max([0.0, *late_s])
        if back_s := [_resumed_s(figures) for name, figures in outcome.features.items() if name in OF_COPIES]:
            yield title, _COPIES_BACK, max(back_s)
        if EVENTS[event].is_outage:
            yield title, _NOT_RESUMED, len(not_resumed(outcome))
            yield title, _UNTOLD, outcome.features["publications"].untold


def _event_of(title: str) -> str:
    return title.partition(" on ")[0]


def render(record: RoutineRun) -> str:
    tables = [render_event(_event_of(title), outcome) for title, outcome in record.events.items()]
    verdicts = []
    for title, target, measured in _judged(record):
        figure, *cells = target.row(measured)
        verdicts.append([f"{title}: {figure}", *cells])
    left_out = [f"{mesh} is left out: {reason}" for mesh, reason in record.left_out.items()]
    return "\n".join([*tables, report.table("targets", targets.HEAD, verdicts), *left_out])


def render_event(event: str, outcome: Outcome) -> str:
    """A row for each feature, then a line for each code of its errors. `!` marks errors that the event must not cause."""
    forbidden = forbidden_errors(event, outcome)
    rows = []
    lines = []

    def add(title: str, figures: Figures, forbidden_codes: Container[str] = ()) -> None:
        late = "-" if figures.late_s is None else f"{figures.late_s:.1f}"
        resumed = "never" if figures.resumed_s is None else f"{figures.resumed_s:.1f}"
        rows.append([title, str(figures.done), str(figures.error_count), f"{figures.pause_s:.1f}", late, resumed])
        for code, count in figures.errors.items():
            mark = "!" if code in forbidden_codes else " "
            lines.append(f"{mark} {title}: {count} x {code}, first {figures.examples[code]}\n")

    for feature, figures in outcome.features.items():
        title = FEATURES[feature].title
        add(title, figures, [code for code in figures.errors if (feature, code) in forbidden])
        if figures.notices or figures.untold:
            lines.append(f"  {title}: {figures.notices} notices of a loss, {figures.untold} lost without one\n")
        if feature in outcome.ssh:
            add(f"{title}, by ssh -R", outcome.ssh[feature])
        if feature in outcome.nats:
            add(f"{title}, by a NATS leaf", outcome.nats[feature])
    heading = f"{event}, {outcome.lasted_s:.1f} s"
    if outcome.links:
        heading += f", home is linked to {' and '.join(outcome.links)}"
        changes = ", ".join(f"{route} {count}" for route, count in outcome.route_changes.items())
        lines.append(f"  route changes: {changes}\n")
    head = ["", "done", "errors", "longest pause s", "ended after ready s", "works again s"]
    return report.table(heading, head, rows) + "".join(lines)


def _keep_logs(mesh: Mesh, folder: Path) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    for log in mesh.scope.directory.glob("*.log"):
        shutil.copy(log, folder)
    for name in MACHINES:
        if mesh.log(name).exists():
            shutil.copy(mesh.log(name), folder / f"node-{name}.log")
