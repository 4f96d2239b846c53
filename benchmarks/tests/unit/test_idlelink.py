"""The tables of idle links, of a device's readings and of a second server, from records made by hand."""

from __future__ import annotations

import msgspec

from benchmarks.idlelink import IdleLinkRun, Sample, render
from benchmarks.readings import servers_table
from benchmarks.readings.network import Count, Traffic
from benchmarks.readings.servers_table import Mesh, MeshUsage, Servers
from benchmarks.readings.table import Readings, Usage
from benchmarks.tests.unit.tables import MACHINE, lines_of


def usage(case: str, size_bytes: int, *problems: str) -> Usage:
    return Usage(case, Traffic(Count(size_bytes, 9), Count(size_bytes - 100, 7), Count(100, 2)), problems)


def rendered(*usages: Usage, others: int = 1) -> list[str]:
    readings = Readings(seconds=300, others=others, usages=list(usages))
    return lines_of(render(IdleLinkRun(machine=MACHINE, began="now", seconds=60, samples=[], readings=readings)))


def test_record_without_readings_has_only_the_table_of_links() -> None:
    record = IdleLinkRun(machine=MACHINE, began="now", seconds=60, samples=[Sample("tcp", "nothing", 100)])
    assert lines_of(render(record))[3:] == ["tcp, nothing: 100 B/s 0.26 GB at most 1 GB 0.3 GB goal reached"]


def test_default_is_judged_by_its_month_and_metered_by_mosquitto() -> None:
    assert rendered(usage("default", 100_000), usage("metered", 10_000), usage("mosquitto", 5_000))[-2:] == [
        "default: a month 864.00 MB at most 600 MB - MISSED by 44%",
        "metered / mosquitto 2.00 at most 3 1.5 reached, goal missed by 33%",
    ]


def test_stored_readings_are_compared_with_qos_1() -> None:
    lines = rendered(usage("mosquitto", 5_000), usage("metered-stored", 30_000), usage("mosquitto-qos1", 10_000))
    assert "metered-stored 259.2 3.00 30000 29900 7 100 2" in lines


def test_case_with_a_problem_reaches_no_target() -> None:
    lines = rendered(usage("metered", 1_000, "device is silent"), usage("mosquitto", 5_000))
    assert "metered FAILED - 1000 900 7 100 2" in lines
    assert lines[-1].endswith("not measured")


def test_larger_mesh_has_no_targets() -> None:
    lines = rendered(usage("default", 100_000), others=8)
    assert "in a mesh of 10" in lines[0]
    assert "Targets" not in lines


METERED_1 = Mesh(1, is_metered=True)
METERED_2 = Mesh(2, is_metered=True)
SILENT_2 = Mesh(2, is_metered=True, is_silent=True)


def counts(*totals_bytes: int) -> tuple[Traffic, ...]:
    return tuple(Traffic(Count(total, 9), Count(total, 9), Count(0, 0)) for total in totals_bytes)


def idle(mesh: Mesh, size_bytes: int, *problems: str) -> MeshUsage:
    return MeshUsage(mesh, counts(0, 0, size_bytes), problems=problems)


def rendered_servers(*usages: MeshUsage, others: int = 1) -> list[str]:
    """By way of the stored record, as `python -m benchmarks table` prints it."""
    servers = Servers(seconds=1_200, others=others, usages=list(usages))
    stored = msgspec.json.encode(IdleLinkRun(machine=MACHINE, began="now", seconds=60, samples=[], servers=servers))
    return lines_of(render(msgspec.json.decode(stored, type=IdleLinkRun)))


def test_member_with_two_servers_is_judged_by_the_same_member_with_one() -> None:
    lines = rendered_servers(idle(Mesh(1), 100_000), idle(Mesh(2), 176_000), idle(METERED_1, 12_000), idle(METERED_2, 12_000))
    assert "ordinary-2 380.2 1.76 176000 176000 9 0 0" in lines
    assert lines[-2:] == [
        "idle ordinary member: two servers / one 1.76 at most 1.3 - MISSED by 35%",
        "idle metered member: two servers / one 1.00 at most 1.05 - reached",
    ]


def test_each_phase_of_a_silence_is_compared_with_as_long_an_idle_time() -> None:
    silent = MeshUsage(SILENT_2, counts(14_400, 24_000, 27_000), back_s=31.2)
    lines = rendered_servers(idle(METERED_1, 6_000), idle(METERED_2, 12_000), silent)
    assert "case 0 to 120 s 120 to 600 s 600 to 1200 s IP bytes back after" in lines
    assert "metered-2-silent 12.00 2.00 0.50 27000 31 s" in lines


def test_mesh_with_a_problem_is_the_base_of_no_ratio() -> None:
    silent = MeshUsage(SILENT_2, counts(1, 2, 3), back_s=1.0)
    lines = rendered_servers(idle(METERED_1, 12_000), idle(METERED_2, 12_000, "spare is not listed"), silent)
    assert "metered-2 FAILED - 12000 12000 9 0 0" in lines
    assert "metered-2-silent - - - 3 1 s" in lines
    assert lines[-1].endswith("not measured")


def test_member_that_does_not_return_fails_its_case() -> None:
    silent = MeshUsage(SILENT_2, counts(1, 2, 3), problems=("the device is not back",))
    assert "metered-2-silent FAILED FAILED FAILED 3 -" in rendered_servers(idle(METERED_2, 12_000), silent)
    assert servers_table.problems(Servers(seconds=1, others=1, usages=[silent])) == ["metered-2-silent: the device is not back"]


def test_window_without_a_packet_gives_no_ratio() -> None:
    assert rendered_servers(idle(METERED_1, 0), idle(METERED_2, 500))[-1].endswith("not measured")


def test_larger_mesh_has_no_targets_for_its_second_server() -> None:
    assert "Targets" not in rendered_servers(idle(Mesh(1), 100_000), idle(Mesh(2), 110_000), others=8)
