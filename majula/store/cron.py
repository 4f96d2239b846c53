"""The due times of a cron expression in a time zone. Import this module only for a schedule: it loads `cronsim`.

The rules are those of Debian's cron, also where summer time begins and ends. Times are whole seconds since 1970.
"""

from __future__ import annotations

import re
import zoneinfo
from contextlib import suppress
from datetime import UTC, datetime, timedelta, tzinfo
from functools import cache, lru_cache
from typing import Final
from zlib import crc32

from cronsim import CronSim, CronSimError

from majula.operations import datetime_at
from majula.store.schedules import CLOCK_IS_SET, NEVER

_MAX_CHARACTERS: Final = 256
_DAY_S: Final = 86_400
_SEARCHED_YEARS: Final = 50  # as in `cronsim`
_EXAMPLE: Final = "as in '30 4 * * MON-FRI'"
_NICKNAMES: Final = {
    "@HOURLY": "0 * * * *",
    "@DAILY": "0 0 * * *",
    "@MIDNIGHT": "0 0 * * *",
    "@WEEKLY": "0 0 * * 0",
    "@MONTHLY": "0 0 1 * *",
    "@YEARLY": "0 0 1 1 *",
    "@ANNUALLY": "0 0 1 1 *",
}
_FIELDS: Final = (
    ("minute", "0 to 59", 60),
    ("hour", "0 to 23", 24),
    ("day of the month", "1 to 31, or L for the last", 31),
    ("month", "1 to 12, or JAN to DEC", 12),
    ("day of the week", "0 to 7, or SUN to SAT", 7),
)
"""The name, the values and the longest step of each field."""
_ZONE: Final = re.compile(r"[A-Za-z0-9_+-]{1,32}(?:/[A-Za-z0-9_+-]{1,32}){0,2}")
_CITY: Final = re.compile(
    r"(africa|america|antarctica|arctic|asia|atlantic|australia|europe|indian|pacific)/(?:.+/)?"
    r"(?!(?:act|center|north|south|victoria|west)$)([^/]+)"
)
"""The area and the city of a zone, in lower case. The end of `US/Central` or `Australia/West` would fit other places too."""


class Cron:
    """The `DueTimes` of an expression. It reads the file of the zone.

    Raises:
        ValueError: the expression or the zone is invalid, or no time matches.
    """

    def __init__(self, expression: str, timezone: str) -> None:
        self._expression = five_fields(expression)
        self._zone = find_zone(timezone)
        self.checksum = crc32(f"{self._expression} {self._zone}".encode())
        if self.next_after(CLOCK_IS_SET) == NEVER:
            raise ValueError("this time never comes: no date of the calendar matches all fields")

    def next_after(self, time: int) -> int:
        return _next_after(self._expression, self._zone, time)

    def as_text(self, time: int) -> str:
        """A time by RFC 3339, with the offset of the zone."""
        return datetime_at(time, self._zone).isoformat().replace("+00:00", "Z")


@lru_cache(maxsize=4_096)  # a store asks the same each second
def _next_after(expression: str, zone: tzinfo, time: int) -> int:
    minute, hour, *_ = expression.split()
    search = _next_by_the_clock if minute.startswith("*") or hour.startswith("*") else _next_fixed
    try:
        return search(expression, zone, time)
    except CronSimError:  # the fields are valid, so it is a day such as 30 February
        return NEVER


def _next_fixed(expression: str, zone: tzinfo, time: int) -> int:
    """A skipped time is due after the gap. A repeated one is due at its first pass, which may be over."""
    dues = (int(due.timestamp()) for due in CronSim(expression, datetime_at(time, zone)))
    return next((due for due in dues if due > time), NEVER)


def _next_by_the_clock(expression: str, zone: tzinfo, time: int) -> int:
    """A time is due whenever the clocks of the zone show it.

    `cronsim` gets no zone here: where summer time does not change at a full hour, it would skip times or search for ever.
    """
    start = min(_shown(time, zone), _shown(time + _DAY_S, zone) - timedelta(days=1))  # the clocks may soon go back
    earliest = NEVER
    for shown in CronSim(expression, start):
        passes = [int(shown.replace(tzinfo=zone, fold=fold).timestamp()) for fold in (0, 1)]
        coming = [due for due in passes if due > time and _shown(due, zone) == shown]
        earliest = min([earliest, *coming])
        if passes[0] in coming or shown.year > start.year + _SEARCHED_YEARS:
            break
    return earliest


def _shown(time: int, zone: tzinfo) -> datetime:
    return datetime_at(time, zone).replace(tzinfo=None)


def five_fields(expression: str) -> str:
    """The expression as `cronsim` reads it. Raises ValueError with the text of the problem."""
    if len(expression) > _MAX_CHARACTERS:
        raise ValueError(f"a cron expression has at most {_MAX_CHARACTERS} characters")
    text = expression.strip().upper()
    fields = _NICKNAMES.get(text, text).split()
    if text.startswith(("CRON_TZ=", "TZ=")):
        raise ValueError("write the time zone under 'timezone', not into the expression")
    if text.startswith("@") and text not in _NICKNAMES:
        raise ValueError(f"expected five fields, {_EXAMPLE}, or one of {', '.join(_NICKNAMES).lower()}")
    if len(fields) != len(_FIELDS):
        # Programs disagree about a sixth field: it is the second at the start or at the end, or the year.
        advice = ": leave out seconds, years and commands" if len(fields) > len(_FIELDS) else ""
        raise ValueError(f"expected five fields (minute, hour, day, month, weekday), {_EXAMPLE}, not {len(fields)}{advice}")
    minute, hour, day, month, weekday = fields
    weekday = re.sub(r"(?<!SUN)(?<!0)-SUN", "-7", weekday)  # else `SAT-SUN` would run backwards
    fields = [minute, hour, "*" if day == "?" else day, month, "*" if weekday == "?" else weekday]
    for at, field in enumerate(fields):
        _check_field(at, field)
    return " ".join(fields)


def _check_field(at: int, field: str) -> None:
    name, values, max_step = _FIELDS[at]
    alone = " ".join(field if other == at else "*" for other in range(len(_FIELDS)))
    try:
        CronSim(alone, datetime_at(CLOCK_IS_SET))
    except CronSimError:
        raise ValueError(f"the {name} is invalid: it takes {values}, *, lists, rising ranges and steps") from None
    if any(int(step) > max_step for step in re.findall(r"/([0-9]+)", field)):  # `*/90` would silently be each hour
        raise ValueError(f"a step of the {name} is at most {max_step}, because it counts within its field")


def find_zone(name: str) -> tzinfo:
    """The zone of this name, in any case: from the system, or else from `tzdata`. Raises ValueError with the problem."""
    if name.upper() == "UTC":
        return UTC
    if _ZONE.fullmatch(name):
        with suppress(zoneinfo.ZoneInfoNotFoundError, OSError, ValueError):  # it may name a folder, or another file
            return zoneinfo.ZoneInfo(name)
    zones = _zones_by_lower_case()
    wanted = name[:64].strip().lower()
    if wanted in zones:
        return zoneinfo.ZoneInfo(zones[wanted])
    if re.fullmatch(r"(gmt|utc)? ?[+-][0-9:]+", wanted):  # the sign of Etc/GMT+2 is the opposite
        raise ValueError("expected a time zone by the name of a place, such as Europe/Oslo, which also knows its summer time")
    if meant := _surely_meant(wanted):
        raise ValueError(f"expected a time zone such as Europe/Oslo or UTC (did you mean '{meant}'?)")
    if re.fullmatch(r"[a-z]{1,3}t|msk", wanted):
        raise ValueError(
            "expected a time zone by the name of a place, such as Europe/Berlin or America/New_York: "
            "an abbreviation may stand for several zones, or for only a part of the year"
        )
    raise ValueError("expected a time zone such as Europe/Oslo or UTC: a zone is named after an area and its largest city")


def _surely_meant(wanted: str) -> str:
    """The zone of this very city, or none. A name that only looks alike is hours off: Mumbai and Dubai, CEST and EST."""
    zones = _zones_by_lower_case()
    name = "/".join("_".join(part.split()) for part in wanted.split("/"))
    if name in zones:
        return zones[name]
    for lower, zone in zones.items():
        if (city := _CITY.fullmatch(lower)) and name in (city[2], f"{city[1]}/{city[2]}"):
            return zone
    return ""


@cache
def _zones_by_lower_case() -> dict[str, str]:
    return {name.lower(): name for name in sorted(zoneinfo.available_timezones())}
