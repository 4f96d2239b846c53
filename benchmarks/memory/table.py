"""The record of a run, its musts and its tables."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

import msgspec

from benchmarks import machine, report

RECOVERY_S = 30.0
MARGIN_MIB = 100
VALUES = 20_000
COPY = "copy"
COPY_MB = 2_000


class Script(NamedTuple):
    clients: int
    text: str


SCENES = {
    "uploads": Script(400, "HTTP uploads of 900 kB stall shortly before their end, and then end"),
    "pages": Script(300, "pages stop reading, and each is sent three messages of 900 kB"),
    "dashboards": Script(180, f"slow dashboards subscribe to {VALUES:,} retained values of 100 bytes"),
    "calls": Script(830, "HTTP calls of 900 kB come at once, and their provider answers slowly with as much"),
    "downloads": Script(1_000, "slow downloads pass a tunnel whose port is at the node"),
    "source": Script(1_000, "slow downloads pass a tunnel whose source is behind the node"),
    COPY: Script(1, "file of 2 GB is copied from the node and back, by `majula cp`"),
}


class Health(msgspec.Struct, kw_only=True):
    """The healthy programs. cut_off: those that have lost a connection. has_ssh_survived: None without a tunnel."""

    cut_off: list[str] = []
    small_calls: int = 0
    small_calls_failed: int = 0
    large_calls: int = 0
    large_calls_failed: int = 0
    messages: int = 0
    messages_lost: int = 0
    has_ssh_survived: bool | None = None


class Outcome(msgspec.Struct, kw_only=True):
    """The figures of one scene at one limit.

    Attributes:
        is_enforced: whether the node ran in a cgroup.
        before_mib, peak_mib, after_mib: PSS of all its processes. "After" is when it had recovered, or the wait had ended.
        group_peak_mib: the peak of the cgroup's memory without the page cache.
        processes: how many it had before. processes_gone: how many of these have ended. restarts: of its roles.
        admitted_s, returned_s: from the end of the event until a new client got in, and until the node was within
            `MARGIN_MIB` of its size before. None: not within `RECOVERY_S`.
        fates: how many clients of the event have met each fate.
        findings: the codes that `majula status` has shown.
        shed: by metric, since the last start of each role. None: the metrics could not be read.
        failure: why the scene did not reach its end.
    """

    scene: str
    limit_mib: int
    is_enforced: bool
    before_mib: float = 0.0
    peak_mib: float = 0.0
    after_mib: float = 0.0
    group_peak_mib: float | None = None
    oom_kills: int = 0
    processes: int = 0
    processes_gone: int = 0
    restarts: int = 0
    event_s: float = 0.0
    admitted_s: float | None = None
    returned_s: float | None = None
    health: Health = msgspec.field(default_factory=Health)
    fates: dict[str, int] = {}
    status_asked: int = 0
    status_answered: int = 0
    findings: list[str] = []
    shed: dict[str, int] | None = None
    failure: str = ""

    @property
    def title(self) -> str:
        return f"{self.scene}, {self.limit_mib} MiB"

    def harms(self) -> Iterator[str]:
        """Each must that the scene has missed, in words."""
        if self.oom_kills:
            yield f"the kernel has killed {self.oom_kills} of the node's processes"
        elif self.processes_gone or self.restarts:
            yield f"{self.processes_gone} processes have ended, and {self.restarts} roles were restarted"
        if self.health.cut_off:
            yield f"healthy programs were cut off: {', '.join(self.health.cut_off)}"
        if self.health.has_ssh_survived is False:
            yield "a paused ssh has not survived"
        if self.failure:
            yield self.failure
            return
        if self.admitted_s is None:
            yield f"no new client was admitted within {RECOVERY_S:g} s"
        if self.returned_s is None:
            yield f"after {RECOVERY_S:g} s the node has {self.after_mib:.0f} MiB, and had {self.before_mib:.0f} before"
        if self.scene == COPY and self.shed != {}:
            yield f"nothing may be shed: {_counts(self.shed)}"
        if not self.is_enforced and self.peak_mib > self.limit_mib:
            yield f"the peak of {self.peak_mib:.0f} MiB is above the limit"


class MemoryRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks memory`."""

    benchmark: str = "memory"
    machine: machine.Machine
    began: str
    scale: float = 1.0
    outcomes: list[Outcome] = []


def misses(record: MemoryRun) -> list[str]:
    return [f"{outcome.title}: {harm}" for outcome in record.outcomes for harm in outcome.harms()]


def render(record: MemoryRun) -> str:
    """The node's memory, the healthy programs, the clients of each event, and the musts that were missed."""
    outcomes = record.outcomes
    scenes = dict.fromkeys(outcome.scene for outcome in outcomes)
    sizes = ["scene", "processes", "before", "peak", "after", "cgroup's peak", "kills", "gone", "restarts", "event, s"]
    sizes += ["admitted, s", "returned, s"]
    programs = ["scene", "cut off", "small calls failed", "messages lost", "large calls failed", "paused ssh", "status answered"]
    parts = [
        "".join(f"{scene}: {SCENES[scene].clients:,} {SCENES[scene].text}\n" for scene in scenes),
        report.table("The node; sizes are MiB of PSS", sizes, [_sizes(outcome) for outcome in outcomes]),
        report.table("Beside the event", programs, [_programs(outcome) for outcome in outcomes]),
        *map(_happenings, outcomes),
    ]
    if record.scale != 1:
        parts.append(f"The numbers of clients, values and bytes were multiplied by {record.scale:g}.")
    if not all(outcome.is_enforced for outcome in outcomes):
        parts.append("There was no cgroup: MAJULA_MEMORY_MIB told the node its limit, and nothing enforced it.")
    return "\n".join([*parts, *(f"MISSED {miss}" for miss in misses(record))])


def _sizes(outcome: Outcome) -> list[str]:
    sizes = (outcome.before_mib, outcome.peak_mib, outcome.after_mib, outcome.group_peak_mib)
    deaths = (outcome.oom_kills, outcome.processes_gone, outcome.restarts)
    times = (outcome.event_s, outcome.admitted_s, outcome.returned_s)
    cells = ["-" if size is None else f"{size:.0f}" for size in sizes]
    return [outcome.title, str(outcome.processes), *cells, *map(str, deaths), *map(report.number, times)]


def _programs(outcome: Outcome) -> list[str]:
    health = outcome.health
    return [
        outcome.title,
        str(len(health.cut_off)),
        f"{health.small_calls_failed} of {health.small_calls}",
        f"{health.messages_lost} of {health.messages}",
        f"{health.large_calls_failed} of {health.large_calls}",
        {None: "-", True: "survived", False: "lost"}[health.has_ssh_survived],
        f"{outcome.status_answered} of {outcome.status_asked}",
    ]


def _happenings(outcome: Outcome) -> str:
    findings = ", ".join(outcome.findings) or "none"
    return f"{outcome.title}\n  clients: {_counts(outcome.fates)}\n  shed: {_counts(outcome.shed)}\n  findings: {findings}"


def _counts(counts: dict[str, int] | None) -> str:
    if counts is None:
        return "unknown, as the node gave no metrics"
    return ", ".join(f"{number:,} {what}" for what, number in sorted(counts.items())) or "nothing"
