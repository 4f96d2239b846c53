"""The record of the cases, and its tables."""

from __future__ import annotations

import msgspec

from benchmarks import report, targets
from benchmarks.readings.cases import CASES, PERIOD_S
from benchmarks.readings.network import Traffic

MONTH_S = 30 * 86_400
OTHERS_OF_TARGETS = 1
"""The targets are for a mesh of three."""

_HEAD = ["case", "MB in 30 days", "/ Mosquitto", "IP bytes", "TCP bytes", "TCP packets", "UDP bytes", "UDP packets"]


class Usage(msgspec.Struct, frozen=True):
    """What the device of one case has sent and received. problems: why the figures do not count."""

    case: str
    traffic: Traffic
    problems: tuple[str, ...] = ()


class Readings(msgspec.Struct, kw_only=True):
    """others: ordinary members of each mesh, beside the server and the device."""

    seconds: float
    others: int
    usages: list[Usage]


def problems(record: Readings) -> list[str]:
    return [f"{usage.case}: {problem}" for usage in record.usages for problem in usage.problems]


def render(record: Readings) -> str:
    mb = {usage.case: usage.traffic.total.bytes / record.seconds * MONTH_S / 1e6 for usage in record.usages if not usage.problems}
    ratios = {name: mb[name] / mb[CASES[name].base] for name in mb if CASES[name].base in mb}
    rows = [_row(usage, mb.get(usage.case), ratios.get(usage.case)) for usage in record.usages]
    title = f"A device with one reading each {PERIOD_S} s, in a mesh of {record.others + 2}: counted for {record.seconds:g} s"
    tables = [report.table(title, _HEAD, rows)]
    if record.others == OTHERS_OF_TARGETS:
        verdicts = [targets.READINGS_DEFAULT.row(mb.get("default")), targets.READINGS_METERED.row(ratios.get("metered"))]
        tables.append(report.table("Targets", targets.HEAD, verdicts))
    return "\n".join(tables)


def _row(usage: Usage, mb: float | None, ratio: float | None) -> list[str]:
    traffic = usage.traffic
    counts = (traffic.total.bytes, traffic.tcp.bytes, traffic.tcp.packets, traffic.udp.bytes, traffic.udp.packets)
    return [usage.case, "FAILED" if mb is None else f"{mb:.1f}", "-" if ratio is None else f"{ratio:.2f}", *map(str, counts)]
