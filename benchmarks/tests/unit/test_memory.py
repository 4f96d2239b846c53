"""Each missed must of `memory` is reported, and its clients read truly what a node has told them."""

import msgspec
import pytest

from benchmarks.memory.sockets import http_status, was_told_why
from benchmarks.memory.table import Health, MemoryRun, Outcome, misses, render
from benchmarks.node import shed_counts
from benchmarks.tests.unit.tables import MACHINE

UPGRADED = b"HTTP/1.1 101 Switching Protocols\r\n\r\n"
CLOSE = b"\x88\x02\x03\xf5"
UNHARMED = Outcome(scene="pages", limit_mib=512, is_enforced=True, before_mib=60, admitted_s=0.1, returned_s=2.0, shed={})


def record(**changes):
    return MemoryRun(machine=MACHINE, began="", outcomes=[msgspec.structs.replace(UNHARMED, **changes)])


@pytest.mark.parametrize(
    "changes",
    [
        {},
        {"scene": "copy"},
        {"shed": {"majula_gateway_shed_connections_total": 9}},
        {"health": Health(large_calls=5, large_calls_failed=5, has_ssh_survived=True)},
    ],
)
def test_node_may_shed_and_refuse_large_calls_during_an_event(changes):
    assert misses(record(**changes)) == []


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"oom_kills": 1, "processes_gone": 1}, "the kernel has killed 1"),
        ({"processes_gone": 1}, "1 processes have ended"),
        ({"restarts": 2}, "2 roles were restarted"),
        ({"health": Health(cut_off=["provider"])}, "cut off: provider"),
        ({"health": Health(has_ssh_survived=False)}, "paused ssh"),
        ({"admitted_s": None}, "no new client"),
        ({"returned_s": None, "after_mib": 400}, "has 400 MiB, and had 60"),
        ({"failure": "no answer", "admitted_s": None}, "no answer"),
        ({"scene": "copy", "shed": {"majula_tunnel_shed_connections_total": 1}}, "1 majula_tunnel_shed"),
        ({"scene": "copy", "shed": None}, "no metrics"),
        ({"is_enforced": False, "peak_mib": 600}, "above the limit"),
    ],
)
def test_each_missed_must_is_reported_once(changes, words):
    (miss,) = misses(record(**changes))
    assert words in miss
    assert f"MISSED {miss}" in render(record(**changes))


def test_run_without_a_cgroup_says_so():
    assert "nothing enforced it" in render(record(is_enforced=False))
    assert "nothing enforced it" not in render(record())


def test_shed_metrics_are_summed_over_their_labels():
    metrics = (
        "# TYPE majula_gateway_shed_requests_total counter\n"
        'majula_gateway_shed_requests_total{role="gateway:1"} 2\n'
        'majula_gateway_shed_requests_total{role="gateway 2"} 3.0\n'
        "majula_gateway_shed_connections_total 0\n"
        "majula_tunnel_shed_connections_total 1\n"
        'majula_published_total{topic="a_shed_b"} 7\n'
    )
    assert shed_counts(metrics) == {"majula_gateway_shed_requests_total": 5, "majula_tunnel_shed_connections_total": 1}


@pytest.mark.parametrize(
    ("frames", "was_told"),
    [
        (b"\x81\x02{}" + CLOSE, True),
        (b"\x81\x7e\x01\x00" + bytes(256) + b'\x81\x12{"method":"ERROR"}', True),
        (b"\x81\x02{}", False),
        (b"\x81\x7e\x01\x00" + bytes(100) + CLOSE, False),
    ],
)
def test_page_is_told_only_by_a_whole_frame(frames, was_told):
    assert was_told_why(UPGRADED + frames) is was_told


def test_status_of_a_response_is_read_once_its_first_line_has_come():
    assert http_status(b"HTTP/1.1 503 Service Unavailable\r\n") == 503
    assert http_status(b"HTTP/1.1 5") == 0
