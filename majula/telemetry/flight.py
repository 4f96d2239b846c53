"""The flight recorder: events and statistics of the last minutes, limited in time, number and bytes, and its files.

Once a second it keeps the statistics that have changed, on top of the state before the first sample. A node of twelve roles costs
some 2 KB a second under load and almost nothing when idle. Texts among the statistics are left out: the files are meant to be
passed on, so they hold numbers, roles and reasons, and of clients nothing but their ids.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, Final

import msgspec

from majula.datadir import copy_of, store_file
from majula.messages.base import Role
from majula.messages.supervision import Figure
from majula.messages.telemetry import Event
from majula.system import files
from majula.telemetry.clients import wall_time
from majula.telemetry.events import is_selected
from majula.telemetry.operations import EventLine, EventsAnswer, EventsRequest, RoleLine, is_about_command

_LISTED: Final = 1_024
_NAMES: Final = 128
_FIELDS: Final = 24
KEPT_FILES: Final = 8

_pack = msgspec.msgpack.Encoder().encode
_unpack = msgspec.msgpack.Decoder(dict[str, dict[str, int | float]]).decode


class EventRing:
    """The last events. The limit for each name keeps rare events: thousands of connecting clients displace no death of a role.

    Args:
        first: number of the first event. It must exceed the numbers before a restart, so that `after` still works.
        each: limit of events of one name.
        limit_bytes: limit of all events together.
    """

    def __init__(self, *, first: int, each: int = 512, limit_bytes: int = 4 << 20) -> None:
        self._next = first
        self._each = each
        self._limit_bytes = limit_bytes
        self._by_name: dict[str, deque[tuple[EventLine, int]]] = {}
        self._bytes = 0
        self._bytes_by_name: Counter[str] = Counter()
        self.counts: dict[str, int] = {}
        """Events by name since telemetry has started."""
        self.refused = 0
        """Events that were not kept because there were too many names."""

    def add(self, event: Event) -> EventLine | None:
        """Number and count an event, and keep it unless it is about a command. None: there are too many names."""
        ring = self._by_name.get(event.name)
        if ring is None:
            if len(self._by_name) >= _NAMES:
                self.refused += 1
                return None
            ring = self._by_name[event.name] = deque()
        fields = dict(list(event.fields.items())[:_FIELDS])
        line = EventLine(number=self._next, at=wall_time(event.at), name=event.name, role=event.role, fields=fields)
        self._next += 1
        self.counts[event.name] = self.counts.get(event.name, 0) + 1
        if is_about_command(line.name, fields):
            return line
        size = len(_pack(line))
        ring.append((line, size))
        self._bytes += size
        self._bytes_by_name[event.name] += size
        if len(ring) > self._each:
            self._drop_oldest(event.name)
        while self._bytes > self._limit_bytes:
            ((largest_name, _),) = self._bytes_by_name.most_common(1)
            self._drop_oldest(largest_name)
        return line

    def _drop_oldest(self, name: str) -> None:
        _, size = self._by_name[name].popleft()
        self._bytes -= size
        self._bytes_by_name[name] -= size

    def lines(self) -> list[EventLine]:
        """All kept events, oldest first."""
        return sorted((line for ring in self._by_name.values() for line, _ in ring), key=lambda line: line.number)

    def answer(self, request: EventsRequest) -> EventsAnswer:
        """The newest `limit` events, oldest first; with `after` the first ones that follow that number."""
        limit = min(max(request.limit, 0), _LISTED)
        found = [line for line in self.lines() if line.number > request.after and is_selected(line.name, request.name)]
        if not limit:
            return EventsAnswer(())
        return EventsAnswer(tuple(found[:limit] if request.after else found[-limit:]))


class StatisticsHistory:
    """The statistics of the last minutes, as changes from second to second.

    Args:
        seconds: limit of samples, one a second.
        limit_bytes: limit of all samples together.
    """

    def __init__(self, *, seconds: int = 300, limit_bytes: int = 2 << 20) -> None:
        self._seconds = seconds
        self._limit_bytes = limit_bytes
        self._base: dict[Role, dict[str, int | float]] = {}
        self._last: dict[Role, dict[str, int | float]] = {}
        self._listed_in: dict[Role, dict[str, int]] = {}  # of each figure, the number of the last sample at which it existed
        self._added = 0
        self._samples: deque[tuple[float, bytes]] = deque()
        self._bytes = 0

    def add(self, roles: Iterable[RoleLine], at: float) -> None:
        """Add a sample. at: seconds since 1970."""
        changed: dict[str, dict[str, int | float]] = {}
        self._added += 1
        for role in roles:
            figures = numbers({**role.statistics, "restarts": role.restarts, "pid": role.pid})
            before = self._last.get(role.role, {})
            if different := {name: value for name, value in figures.items() if before.get(name) != value}:
                changed[role.role] = different
            self._last[role.role] = figures
            self._listed_in.setdefault(role.role, {}).update(dict.fromkeys(figures, self._added))
        sample = _pack(changed) if changed else b""
        self._samples.append((at, sample))
        self._bytes += len(sample)
        while len(self._samples) > self._seconds or self._bytes > self._limit_bytes:
            _, oldest = self._samples.popleft()
            self._bytes -= len(oldest)
            if oldest:
                for name, figures in _unpack(oldest).items():
                    self._base.setdefault(name, {}).update(figures)
        self._forget_gone(self._added - max(len(self._samples), 1))

    def begins_at(self) -> float | None:
        """Time of the oldest sample."""
        return self._samples[0][0] if self._samples else None

    def to_builtins(self) -> dict[str, Any]:
        """The recording as plain values. `base`: statistics before the first sample. `samples`: the changes, by second."""
        samples = [{"at": wall_time(at), "changed": _unpack(sample)} for at, sample in self._samples if sample]
        return {"base": self._base, "samples": samples}

    def _forget_gone(self, dropped: int) -> None:
        """Forget the roles and figures, such as those of a proxy, that existed only up to this sample."""
        for role, listed in list(self._listed_in.items()):
            for name in [name for name, number in listed.items() if number <= dropped]:
                del listed[name], self._base[role][name]
            if not listed:
                del self._listed_in[role], self._base[role], self._last[role]


def numbers(figures: Mapping[str, Figure]) -> dict[str, int | float]:
    """The statistics without texts."""
    return {name: value for name, value in figures.items() if not isinstance(value, str)}


def recording(
    *, node: str, version: str, reason: str, at: float, roles: Iterable[RoleLine], events: EventRing, history: StatisticsHistory
) -> bytes:
    """The content of a file of the flight recorder, as JSON."""
    role_states = [
        {
            "role": line.role,
            "state": line.state,
            "pid": line.pid,
            "restarts": line.restarts,
            "incarnation": line.incarnation,
            "deaths": msgspec.to_builtins(line.deaths),
            "queues": line.queues,
            "figures": numbers(line.statistics),
        }
        for line in roles
    ]
    content = {
        "node": node,
        "version": version,
        "at": wall_time(at),
        "reason": reason,
        "roles": role_states,
        "events": events.lines(),
        "figures": history.to_builtins(),
    }
    return msgspec.json.format(msgspec.json.encode(content), indent=1)


def write_recording(directory: Path, stamp: str, content: bytes) -> Path:
    """Write a new file, readable by its owner only, and keep the last 8. Blocks, so call it in a thread.

    Args:
        stamp: time in the name of the file, in a format that sorts as text: `20260102T150405Z`.
    Raises:
        OSError: it cannot be written. Nothing of it is left then.
    """
    # Numbered after those of the same second, even if the first of them were deleted: names sort by time.
    earlier = sorted(directory.glob(f"flight-{stamp}-*.json"))
    number = int(earlier[-1].stem.rpartition("-")[2]) + 1 if earlier else 0
    path = directory / f"flight-{stamp}-{number:03d}.json"
    store_file(path, content)
    for old in sorted(directory.glob("flight-*.json"))[:-KEPT_FILES]:
        files.remove(old)
        files.remove(copy_of(old))
    return path
