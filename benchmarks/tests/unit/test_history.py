"""The table of `store --only history`."""

import msgspec

from benchmarks.history import LogFigures
from benchmarks.store import StoreRun, render
from benchmarks.tests.unit.tables import MACHINE, lines_of


def test_each_kind_of_read_is_judged_by_its_ratio_of_the_large_log_to_the_small_one():
    logs = [LogFigures(10_000, history_ms=2, pattern_ms=4, follow_ms=3), LogFigures(1_000_000, 3, 5, 9, 12, 40, 5)]
    run = StoreRun(machine=MACHINE, began="", syncs=False, logs=logs)
    lines = lines_of(render(msgspec.json.decode(msgspec.json.encode(run), type=StoreRun)))
    assert "1,000,000 3.00 5.00 9.00 12 40 5.00" in lines
    assert "time of a history, large to small log 1.50 x at most 2 x - reached" in lines
    assert "time of a follow with `last`, large to small log 3.00 x at most 2 x - MISSED by 50%" in lines
    assert "time of a history by a pattern, large to small log 1.25 x at most 2 x - reached" in lines
