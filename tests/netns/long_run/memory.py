"""The resident memory and the descriptors of all processes level off under the faults. `counts` has the finer check.

The life of a process, after its warm-up, is cut into thirds. It leaks if the median rises from each third to the next. So a
single step, as from a lazy import, and the peak of a fault do not count.
"""

from __future__ import annotations

from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass
from itertools import pairwise
from statistics import median

import psutil

WARM_UP_S, JUDGED_S = 60.0, 180.0
"""A process is judged if it has lived for both."""
_RISE = {"KiB": 3_072, "descriptors": 3}
"""What one third may add. Telemetry takes up to 3 MiB at once when it writes the recording of a crash."""
_GROUPS, _GROUPS_KIB_PER_S = "host:groups", 3
"""A Raft member keeps its keys. The run writes up to three a second, and each may take 1 KiB."""


@dataclass(frozen=True)
class Trend:
    """thirds: by unit, the three medians."""

    name: str
    life_s: float
    thirds: dict[str, tuple[float, ...]]

    def leaks(self) -> list[str]:
        stored_kib = _GROUPS_KIB_PER_S * (self.life_s - WARM_UP_S) / 3 if self.name.endswith(_GROUPS) else 0
        allowed = _RISE | {"KiB": _RISE["KiB"] + stored_kib}
        return [
            f"{self.name} grows for {self.life_s:.0f} s: {' -> '.join(f'{value:.0f}' for value in values)} {unit}"
            for unit, values in self.thirds.items()
            if all(later - earlier > allowed[unit] for earlier, later in pairwise(values))
        ]


def title_of(machine: str, process: psutil.Process) -> str:
    return f"{machine}: {' '.join(process.cmdline()).strip()[-50:]}"


class Memory:
    def __init__(self) -> None:
        self._samples: defaultdict[object, list[tuple[float, int, int]]] = defaultdict(list)
        self._names: dict[object, str] = {}

    def measure(self, machine: str, process: psutil.Process, now: float) -> None:
        with suppress(psutil.NoSuchProcess):
            memory = process.memory_info()
            self.add(process, title_of(machine, process), now, (memory.rss - memory.shared) >> 10, process.num_fds())

    def add(self, process: object, name: str, now: float, kib: int, descriptors: int) -> None:
        self._names[process] = name
        self._samples[process].append((now, kib, descriptors))

    def trends(self) -> list[Trend]:
        found = []
        for process, samples in self._samples.items():
            first_at, last_at = samples[0][0], samples[-1][0]
            if last_at - first_at < WARM_UP_S + JUDGED_S:
                continue
            warm = [sample[1:] for sample in samples if sample[0] >= first_at + WARM_UP_S]
            parts = [warm[len(warm) * third // 3 : len(warm) * (third + 1) // 3] for third in range(3)]
            thirds = {unit: tuple(median(sample[at] for sample in part) for part in parts) for at, unit in enumerate(_RISE)}
            found.append(Trend(self._names[process], last_at - first_at, thirds))
        return found
