"""A finished run in words."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from math import isfinite

from tests.netns.long_run.census import BLOCKS, HEAP_BYTES
from tests.netns.long_run.ledger import FEATURES
from tests.netns.long_run.outages import TOLERATED_S
from tests.netns.long_run.run import Run

_TRENDS = 6


def summary(run: Run, violations: list[str]) -> str:
    verdict = [f"FAILED: {one}" for one in violations] or ["passed"]
    return "\n".join(
        [*_uses(run), "", *_faults(run), "", *_outages(run), "", *_memory(run), "", *_counts(run), "", *verdict, _repeat(run)]
    )


def _repeat(run: Run) -> str:
    return f"seed {run.seed}; the journal and the logs of the nodes are in {run.folder}"


def _uses(run: Run) -> Iterator[str]:
    yield "feature       worked  failed  confirmed  lost by a restore  lost"
    for feature in sorted({feature for feature, _ in run.attempts}):
        line = f"{feature:12} {run.attempts[feature, True]:7} {run.attempts[feature, False]:7}"
        if feature in FEATURES and run.is_settled:
            missing, lost = len(run.ledger.missing(feature)), len(run.ledger.lost(feature))
            line += f" {len(run.ledger.confirmed[feature]):10} {missing - lost:18} {lost:5}"
        yield line


def _faults(run: Run) -> Iterator[str]:
    yield "faults: " + ", ".join(f"{count} {kind}" for kind, count in sorted(run.faults.items()))
    yield f"without a fault, {run.outages.calm[False]} of {run.outages.calm.total()} attempts have failed"
    yield "certificates seen: " + ", ".join(f"{len(ends)} of {name}" for name, ends in sorted(run.certificates.items()))


def _outages(run: Run) -> Iterator[str]:
    yield f"{len(run.outages.long)} outages of more than {TOLERATED_S:g} s:"
    alike = defaultdict(list)
    for one in run.outages.long:
        alike[one.fault, one.machine, "NOT NAMED" if one.is_violation else one.named or "over while it was asked"].append(one)
    for (fault, machine, named), outages in alike.items():
        longest_s = max(one.ended_at - one.began_at for one in outages)
        features = " ".join(sorted({one.feature for one in outages}))
        yield f"  {fault}; at {machine} {f'up to {longest_s:.0f} s' if isfinite(longest_s) else 'to the end'}: {features}"
        yield f"      {named[:150]}"


def _memory(run: Run) -> Iterator[str]:
    trends = run.memory.trends()
    yield f"{len(trends)} processes lived long enough to be judged. Those that grew most, by thirds of their life:"
    for unit in ("KiB", "descriptors"):
        for trend in sorted(trends, key=lambda trend: trend.thirds[unit][0] - trend.thirds[unit][-1])[:_TRENDS]:
            yield f"  {' '.join(f'{value:6.0f}' for value in trend.thirds[unit])} {unit:11} {trend.life_s:5.0f} s  {trend.name}"


def _counts(run: Run) -> Iterator[str]:
    if len(run.censuses) < 2:
        return
    first, last, rounds = run.censuses[0], run.censuses[-1], len(run.censuses) - 1
    numbers = sum(map(len, last.values()))
    yield f"{numbers} counts of {len(last)} processes were compared over {rounds} equal rounds. Most added, for each round:"
    for name in (BLOCKS, HEAP_BYTES):
        added, process = max((last[process][name] - first[process][name], process) for process in last.keys() & first.keys())
        yield f"  {added / rounds:8.0f} {name:28}  {process}"
