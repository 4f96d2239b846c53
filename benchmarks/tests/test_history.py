"""`benchmarks.history` with small logs at a real node. The benchmark itself checks the sequence numbers of each read."""

import msgspec

from benchmarks import history


def test_each_figure_of_both_logs_is_measured():
    logs = history.measure(None, (500, 10_000))
    assert [log.messages for log in logs] == [500, 10_000]
    assert all(figure > 0 for log in logs for figure in msgspec.structs.astuple(log))
