"""The table of takeovers, from a record made by hand."""

from benchmarks.election import ETCD, GATEWAY, NODE, PROGRAM, SILENT, ElectionRun, render
from tests.unit.benchmarks.test_tunnel import MACHINE, lines_of


def test_slowest_takeovers_are_compared_with_the_median_of_etcd():
    seconds = {PROGRAM: [0.2] + [0.01] * 49, GATEWAY: [0.6], NODE: [3.0], SILENT: [4.0], ETCD: [1.0, 2.0, 9.0]}
    lines = lines_of(render(ElectionRun(machine=MACHINE, began="now", seconds=seconds)))
    assert "program killed, p99 / median of etcd 0.10 at most 0.25 - reached" in lines
    assert "gateway killed, p99 0.60 s at most 0.5 s - MISSED by 20%" in lines
