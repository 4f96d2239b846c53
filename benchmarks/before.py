"""Has it become slower? `python -m benchmarks before REVISION`: an earlier commit beside this checkout, in turns, in one run.

The earlier commit is unpacked into a private directory. There this checkout's benchmarks measure its SDK and nodes, so both sides
get the same work and the same settings. In each round all sides start anew, and then take turns in short slices, in a random
order, so that all find the machine in one mood. A round's figure is the mean of its slices. What counts is the median of the
rounds' ratios.

With `--rows`, both sides have default settings, and the peers take turns too. `gains` are the rows that must be faster than in
release 0.3.0-2, `kept` those that must not be slower. Rows on a limited line need root.

Without it, cases of `peers` are measured: the earlier commit without accounts, and this checkout with what an operator turns on:
a token with scopes, rates, metrics, logs. By TCP, because on the Unix socket the node's own user may do everything, and nothing
would be checked. Everything that is started keeps its freed memory: a process that moves 64 KiB messages otherwise takes each
from the kernel anew, or none of them, by the layout of its heap, which is a matter of luck, and costs up to four times as much.
"""

from __future__ import annotations

import argparse
import random
import shutil
import statistics
from collections import defaultdict
from collections.abc import Mapping
from typing import NamedTuple

import msgspec

from benchmarks import machine, report, rows, targets
from benchmarks.peers.cases import CASES
from benchmarks.peers.command import names
from benchmarks.peers.table import FEWEST_QUIET, QUIET_CORES
from benchmarks.peers.variants import VARIANTS
from benchmarks.rows import EARLIER, NOW, PEER, ROWS
from benchmarks.scope import ROOT, Scope, StartFailed, Worker, python
from benchmarks.turn import SLICE_S, Part, TurnOrder
from tests.releases import find_commit, unpack

_USUAL = ("topic128", "topic64k", "fan100", "rpc")
_OWN = ("link.py", "link_players.py")
"""The earlier commit keeps these modules: they start link actors without a node, by names that are not public."""
_SIDES = 2
_TURN_S = 600.0
# mallopt(3)
_KEEP_FREED_MEMORY = {"MALLOC_TRIM_THRESHOLD_": str(64 << 20), "MALLOC_MMAP_THRESHOLD_": str(32 << 20)}


class Turn(msgspec.Struct, frozen=True):
    """One case or row of one side in one round; the rest is as in `Part`."""

    side: str
    case: str
    round: int
    figures: dict[str, float]
    cpu_us: dict[str, float]
    others_cores: float


class BeforeRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks before`. rows: empty where cases were measured."""

    benchmark: str = "before"
    machine: machine.Machine
    began: str
    revision: str
    earlier: str = ""
    now: str = ""
    rows: list[str] = []
    turns: list[Turn] = []
    failures: list[str] = []


class Side(NamedTuple):
    """One of those that take turns at a question. parts: which part of its work each case or row needs."""

    name: str
    question: str
    way: str
    parts: Mapping[str, str]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("revision", help="a version of tests/releases.py, or a commit")
    parser.add_argument("--rows", type=_rows, default=[], metavar="A,B", help=f"of {', '.join([*rows.GROUPS, *ROWS])}")
    parser.add_argument("--rounds", type=int, help="how often each side gets its turn (default 3 with --rows, else 5)")
    parser.add_argument("--secs", type=float, default=1.0, help="seconds of each case (default 1)")
    parser.add_argument(
        "--cases", type=lambda text: names(list(CASES), text), default=list(_USUAL), metavar="A,B", help=f"of {', '.join(CASES)}"
    )
    parser.add_argument("--earlier", default="majula-tcp", help="variant of the earlier commit (default majula-tcp)")
    parser.add_argument(
        "--now",
        default="majula-tcp-token",
        choices=list(VARIANTS),
        help="variant of this checkout (default majula-tcp-token: a token with scopes, rates, metrics and logs on)",
    )
    parser.add_argument(
        "--patience", type=float, default=4.0, help="seconds to wait before a round for a quiet machine (default 4)"
    )


def _rows(text: str) -> list[str]:
    chosen = [row for name in names([*rows.GROUPS, *ROWS], text) for row in rows.GROUPS.get(name, [name])]
    return [row for row in ROWS if row in chosen]


def run(arguments: argparse.Namespace) -> None:
    revision = find_commit(arguments.revision)
    record = BeforeRun(machine=machine.describe(), began=report.now(), revision=revision, rows=arguments.rows)
    path = arguments.out or report.RESULTS / f"before-{record.began}.json"
    rounds = arguments.rounds or (3 if record.rows else 5)
    if record.rows:
        contests = contests_of(record.rows)
    else:
        record.earlier = arguments.earlier
        record.now = arguments.now
        ways = {EARLIER: record.earlier, NOW: record.now}
        contests = [[Side(name, "peers.command", way, {case: case}) for name, way in ways.items()] for case in arguments.cases]
    with Scope(pinned_cores=arguments.pin) as scope:
        earlier = scope.directory / EARLIER
        unpack(revision, earlier)
        own = shutil.ignore_patterns(*_OWN, report.RESULTS.name, "__pycache__")
        shutil.copytree(ROOT / "benchmarks", earlier / "benchmarks", ignore=own, dirs_exist_ok=True)
        if not (rigs := earlier / "tests/cluster/rigs").exists():
            rigs.symlink_to(".")  # up to 0.3.0 the rigs lie beside the tests
        try:
            for number in range(rounds):
                for sides in contests:
                    _hold_contest(scope, record, sides, number, arguments)
        finally:  # what was measured until Ctrl-C is kept and shown
            report.write(record, path)
            print(f"\n{render(record)}\nRecord: {path}", flush=True)


def contests_of(chosen: list[str]) -> list[list[Side]]:
    """The sides that take turns at each source of these rows."""
    contests = []
    for source in dict.fromkeys(ROWS[name].source for name in chosen):
        parts = {name: ROWS[name].part for name in chosen if ROWS[name].source == source}
        sides = [Side(name, source.question, source.ours, parts) for name in (EARLIER, NOW)]
        if with_goal := {name: part for name, part in parts.items() if source.peer and ROWS[name].target.goal is not None}:
            sides.append(Side(PEER, source.question, source.peer, with_goal))
        contests.append(sides)
    return contests


def _hold_contest(scope: Scope, record: BeforeRun, sides: list[Side], number: int, arguments: argparse.Namespace) -> None:
    """One round of these sides."""
    busy_cores = machine.wait_until_quiet(timeout_s=arguments.patience)
    workers = {side.name: _start(scope, side, number, arguments) for side in sides}
    slices: dict[str, list[Part]] = {side.name: [] for side in sides}
    try:
        while workers:
            for name in random.sample(list(workers), len(workers)):
                try:
                    parts = msgspec.json.decode(workers[name].next_line(_TURN_S), type=list[Part])
                except StartFailed as failure:
                    record.failures.append(str(failure))
                    print(f"{number + 1}  {name:8} failed: {str(failure)[-300:]}", flush=True)
                    parts = slices[name] = []
                slices[name] += parts
                if not parts:
                    scope.end([workers.pop(name).process])
    finally:
        scope.end([worker.process for worker in workers.values()])
    for side in sides:
        for turn in turns_of(side, number, slices[side.name], busy_cores):
            record.turns.append(turn)
            print(_in_words(turn), flush=True)


def _start(scope: Scope, side: Side, number: int, arguments: argparse.Namespace) -> Worker:
    order = TurnOrder(
        question=side.question,
        way=side.way,
        parts=list(dict.fromkeys(side.parts.values())),
        slices=max(1, round(arguments.secs / SLICE_S)),
        lasting=str(scope.directory),
    )
    return scope.worker(
        python("benchmarks.turn", msgspec.json.encode(order).decode()),
        name=f"{side.name}-{next(iter(side.parts))}-{number}",
        directory=scope.directory / EARLIER if side.name == EARLIER else ROOT,
        environment=None if arguments.rows else _KEEP_FREED_MEMORY,
    )


def turns_of(side: Side, number: int, slices: list[Part], busy_cores: float) -> list[Turn]:
    """The means of a side's slices in one round. busy_cores: in use before it, for parts that do not measure that."""
    turns = []
    for case, name in side.parts.items():
        if parts := [part for part in slices if part.name == name]:
            figures = _means([part.figures for part in parts])
            cpu_us = _means([part.cpu_us for part in parts])
            others_cores = statistics.mean(part.others_cores for part in parts) if cpu_us else busy_cores
            turns.append(Turn(side.name, case, number, figures, cpu_us, others_cores))
    return turns


def _means(slices: list[dict[str, float]]) -> dict[str, float]:
    return {name: statistics.mean(figures[name] for figures in slices) for name in slices[0]}


def _in_words(turn: Turn) -> str:
    told = "  ".join(f"{value:,.2f} {figure}" for figure, value in turn.figures.items())
    cpu = " + ".join(f"{us:.2f}" for us in turn.cpu_us.values())
    return f"{turn.round + 1}  {turn.side:8} {turn.case:10} {told}{cpu and ' = '}{cpu}  (others {turn.others_cores:.2f} cores)"


def render(record: BeforeRun) -> str:
    """The turns that have failed, and the table of the rows or cases."""
    failed = "".join(f"FAILED {failure}\n" for failure in record.failures)
    return failed + (_render_rows(record) if record.rows else _render_cases(record))


def _render_rows(record: BeforeRun) -> str:
    samples: dict[str, dict[str, dict[int, float]]] = {name: {EARLIER: {}, NOW: {}, PEER: {}} for name in record.rows}
    others_cores = defaultdict(list)
    for turn in record.turns:
        samples[turn.case][turn.side][turn.round] = turn.figures[ROWS[turn.case].figure]
        others_cores[turn.case].append(turn.others_cores)
    busy = [name for name, cores in others_cores.items() if statistics.median(cores) >= QUIET_CORES]
    return rows.render(record.revision, samples, busy)


def _render_cases(record: BeforeRun) -> str:
    """Medians of both sides, and the median of their ratios."""
    lines: list[list[str]] = []
    must = targets.KEPT
    kinds = dict.fromkeys((turn.case, figure) for turn in record.turns for figure in turn.figures)
    for case, figure in kinds:
        pairs, is_sure = _pairs(record, case, figure)
        what = f"{CASES[case].title}, {figure}"
        if not pairs:
            lines.append([what, "-", "-", "-", "not measured"])
            continue
        earlier, now = (statistics.median(pair[side] for pair in pairs) for side in (0, 1))
        ratio = statistics.median(after / before for before, after in pairs)
        is_reached = ratio <= 1 / must if figure.endswith(" us") else ratio >= must
        verdict = ("reached" if is_reached else "MISSED") + ("" if is_sure else "?")
        lines.append([what, report.number(earlier), report.number(now), f"{'' if is_sure else '~'}{ratio:.2f}", verdict])
    head = ["figure", f"{record.earlier} at {record.revision}", f"{record.now} now", "ratio", f"must reach {must:g}"]
    return report.table(f"This checkout beside {record.revision}; ~: the machine was busy meanwhile", head, lines)


def _pairs(record: BeforeRun, case: str, figure: str) -> tuple[list[tuple[float, float]], bool]:
    """What both sides showed in each round in which the machine was quiet; where those are too few, in the quieter half."""
    found: list[tuple[float, float, float]] = []  # the cores of others, earlier, now
    for number in sorted({turn.round for turn in record.turns}):
        sides = {turn.side: turn for turn in record.turns if turn.case == case and turn.round == number}
        if len(sides) == _SIDES:
            earlier = sides[EARLIER]
            now = sides[NOW]
            found.append((max(earlier.others_cores, now.others_cores), earlier.figures[figure], now.figures[figure]))
    quiet = [pair for pair in found if pair[0] < QUIET_CORES]
    is_quiet = len(quiet) >= FEWEST_QUIET
    if not is_quiet:
        quiet = sorted(found)[: max(3, (len(found) + 1) // 2)]
    return [(earlier, now) for _, earlier, now in quiet], is_quiet
