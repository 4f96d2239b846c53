"""The judging of retained values, from invented records."""

from benchmarks.retained import OWN, PEER, RetainedRun, Round, render
from benchmarks.tests.unit.tables import MACHINE, lines_of


def lines(*own_cpu_us, is_complete=True):
    rounds = [Round(PEER, "new", 20, True), *(Round(OWN, "new", cpu_us, is_complete) for cpu_us in own_cpu_us)]
    return lines_of(render(RetainedRun(machine=MACHINE, began="now", rounds=rounds, written_bytes=98_304)))


def test_median_is_compared_with_the_peer_and_the_bytes_are_stated():
    *_, row, written = filter(None, lines(30, 40, 900))
    assert row == "new 20 40 2.00 goal reached"
    assert "98,304 bytes in a minute" in written


def test_missing_value_replaces_the_verdict():
    assert "new 20 10 0.50 VALUES ARE MISSING" in lines(10, is_complete=False)
