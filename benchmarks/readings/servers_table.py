"""The cases of `servers`, their record, and its tables."""

from __future__ import annotations

from itertools import pairwise

import msgspec

from benchmarks import report, targets
from benchmarks.readings.network import Traffic
from benchmarks.readings.table import MONTH_S, OTHERS_OF_TARGETS

PHASE_ENDS = (0.1, 0.5, 1.0)
"""As shares of the counted time. Of 1,200 s, a metered member dials eagerly in the first phase, and backs off in the second."""
_PHASES = tuple(pairwise((0.0, *PHASE_ENDS)))

_IDLE_HEAD = ["case", "MB in 30 days", "/ one server", "IP bytes", "TCP bytes", "TCP packets", "UDP bytes", "UDP packets"]


class Mesh(msgspec.Struct, frozen=True):
    """One case. is_metered: the device is. is_silent: all servers drop every packet."""

    servers: int
    is_metered: bool = False
    is_silent: bool = False

    @property
    def name(self) -> str:
        member = "metered" if self.is_metered else "ordinary"
        return f"{member}-{self.servers}-silent" if self.is_silent else f"{member}-{self.servers}"


MESHES = (
    Mesh(1),
    Mesh(2),
    Mesh(1, is_metered=True),
    Mesh(2, is_metered=True),
    Mesh(1, is_metered=True, is_silent=True),
    Mesh(2, is_metered=True, is_silent=True),
)


class MeshUsage(msgspec.Struct, frozen=True):
    """What the device of one case has sent and received.

    Attributes:
        counts: from the start of the counting to each of `PHASE_ENDS`.
        back_s: from the end of the silence until the device reaches a server; None: there was no silence, or no return.
        problems: why the figures do not count.
    """

    mesh: Mesh
    counts: tuple[Traffic, ...]
    back_s: float | None = None
    problems: tuple[str, ...] = ()


class Servers(msgspec.Struct, kw_only=True):
    """others: ordinary members of each mesh, beside the servers and the device."""

    seconds: float
    others: int
    usages: list[MeshUsage]

    def bytes_per_s(self, mesh: Mesh) -> float | None:
        """None: the case has failed, or its window was too short for any packet."""
        for usage in self.usages:
            if usage.mesh == mesh and not usage.problems:
                return usage.counts[-1].total.bytes / self.seconds or None
        return None

    def to_one_server(self, mesh: Mesh) -> float | None:
        """The traffic of a case, as a ratio to that of the same case with one server."""
        own = self.bytes_per_s(mesh)
        base = self.bytes_per_s(msgspec.structs.replace(mesh, servers=1))
        return own / base if own and base else None


def problems(record: Servers) -> list[str]:
    return [f"{usage.mesh.name}: {problem}" for usage in record.usages for problem in usage.problems]


def render(record: Servers) -> str:
    tables = [_render_idle(record), _render_silence(record)]
    if record.others == OTHERS_OF_TARGETS:
        ordinary = targets.SPARE_ORDINARY.row(record.to_one_server(Mesh(2)))
        metered = targets.SPARE_METERED.row(record.to_one_server(Mesh(2, is_metered=True)))
        tables.append(report.table("Targets", targets.HEAD, [ordinary, metered]))
    return "\n".join(tables)


def _render_idle(record: Servers) -> str:
    rows = []
    for usage in record.usages:
        if usage.mesh.is_silent:
            continue
        traffic = usage.counts[-1]
        mb = "FAILED" if usage.problems else f"{traffic.total.bytes / record.seconds * MONTH_S / 1e6:.1f}"
        ratio = record.to_one_server(usage.mesh)
        counts = (traffic.total.bytes, traffic.tcp.bytes, traffic.tcp.packets, traffic.udp.bytes, traffic.udp.packets)
        rows.append([usage.mesh.name, mb, "-" if ratio is None else f"{ratio:.2f}", *map(str, counts)])
    title = (
        f"An idle member with one server and with two, in a mesh of {record.others + 1} members: counted for {record.seconds:g} s"
    )
    return report.table(title, _IDLE_HEAD, rows)


def _render_silence(record: Servers) -> str:
    phases = [f"{start * record.seconds:g} to {end * record.seconds:g} s" for start, end in _PHASES]
    rows = []
    for usage in record.usages:
        if usage.mesh.is_silent:
            back = "-" if usage.back_s is None else f"{usage.back_s:.0f} s"
            rows.append([usage.mesh.name, *_ratios_to_idle(record, usage), str(usage.counts[-1].total.bytes), back])
    title = "A metered member while all its servers are silent, as a ratio to its idle traffic"
    return report.table(title, ["case", *phases, "IP bytes", "back after"], rows)


def _ratios_to_idle(record: Servers, usage: MeshUsage) -> list[str]:
    """A cell for each phase."""
    if usage.problems:
        return ["FAILED"] * len(_PHASES)
    idle_bytes_per_s = record.bytes_per_s(msgspec.structs.replace(usage.mesh, is_silent=False))
    if idle_bytes_per_s is None:
        return ["-"] * len(_PHASES)
    totals = [0, *(traffic.total.bytes for traffic in usage.counts)]
    cells = []
    for (start, end), (before, after) in zip(_PHASES, pairwise(totals), strict=True):
        idle_bytes = idle_bytes_per_s * (end - start) * record.seconds
        cells.append(f"{(after - before) / idle_bytes:.2f}")
    return cells
