"""The settings of a supervisor, and their validation. An invalid one is a programming error, and the exception names the
value."""

from __future__ import annotations

import re
from typing import get_args

import msgspec

from majula import roles
from majula.hangs import HangTimeout
from majula.messages.base import Address, Role
from majula.messages.supervision import Children, ChildSpec, Restart, Strategy
from majula.rates import next_tick
from majula.supervision.budget import BudgetLimits
from majula.supervision.drain import DrainStage

_ROLE = re.compile(r"[a-z][a-z0-9_]*(:[A-Za-z0-9._-]{1,128})?")
_DOTTED = re.compile(r"[A-Za-z_][A-Za-z0-9_]*(\.[A-Za-z_][A-Za-z0-9_]*)+")
_HOST = re.compile(r"process|host:[A-Za-z0-9._-]{1,64}")
_MAX_DURATION_S = 3_600.0
"""Maximum for starts and shutdowns. A larger number has the wrong unit."""


class SpecError(ValueError):
    """Invalid settings; the message has the role, the field and the value."""


class PingSettings(msgspec.Struct, frozen=True):
    """How a supervisor detects children that hang."""

    # 0.5 s and 4: a child that hangs right after an answer is found 2.5 s later, within the promised 3 s, and a slow one has more
    # than 2 s to answer. Unanswered pings count, not seconds: a supervisor that was frozen for a minute finds only one unanswered
    # ping then, and kills no child.
    interval_s: float = 0.5
    """Seconds between two pings."""
    misses: int = 4
    """A child with this number of unanswered pings in a row hangs, unless `majula.hangs` excuses it."""
    is_aligned: bool = False
    """Ping at multiples of the interval; see `next_tick`."""

    def hang_timeout(self) -> HangTimeout:
        """A new count of unanswered pings."""
        return HangTimeout(self.misses * self.interval_s, self.interval_s)

    def next_at(self, now: float) -> float:
        """The time of the next ping. From now, not from the last time: after a pause of the whole machine, no pings are sent for
        the missed intervals."""
        return next_tick(now, self.interval_s) if self.is_aligned else now + self.interval_s


class SupervisorSettings(msgspec.Struct, frozen=True):
    """The typed configuration of a supervisor."""

    children: tuple[ChildSpec, ...]
    """The children in start order; they stop in reverse order."""
    strategy: Strategy = "one_for_one"
    """Which children restart when one dies."""
    is_root: bool = False
    """Whether it publishes the role registry. The others send their subtree to their parent."""
    watcher: Address = ""
    """The address of the main process, which gets all reports; empty: none."""
    incarnations: dict[Role, int] = msgspec.field(default_factory=dict)
    """The highest known one of each role below, from earlier starts of this supervisor."""
    varying: tuple[str, ...] = ()
    """Kinds of children that depend on the configuration, and so start and stop while it runs; see `kind_of`."""
    drain_stages: tuple[DrainStage, ...] = ()
    """The order of a drain; empty: all children drain side by side."""
    optional_host: str = ""
    """An isolation that only serves speed, so that a child leaves it if it keeps failing; empty: none."""
    pings: PingSettings = PingSettings()
    budget: BudgetLimits = BudgetLimits()
    unstored: dict[Role, bytes] = msgspec.field(default_factory=dict)
    """What each role enforces but could not store (`Unstored`), from earlier starts of this supervisor."""


def with_settings(children: tuple[ChildSpec, ...], role: Role, config: bytes) -> tuple[ChildSpec, ...]:
    """The children with another `config` for this role, also if it is a child of a supervisor among them. The `config` of a
    supervisor has its `Children` of varying kinds."""
    found = []
    for spec in children:
        if spec.role == role and role.startswith(roles.SUPERVISORS):
            found.append(_with_children(spec, msgspec.msgpack.decode(config, type=Children)))
        elif spec.role == role:
            found.append(msgspec.structs.replace(spec, config=config))
        elif spec.role.startswith(roles.SUPERVISORS):
            below = msgspec.msgpack.decode(spec.config, type=SupervisorSettings)
            changed = msgspec.structs.replace(below, children=with_settings(below.children, role, config))
            found.append(msgspec.structs.replace(spec, config=msgspec.msgpack.encode(changed)))
        else:
            found.append(spec)
    return tuple(found)


def shutdown_s(children: tuple[ChildSpec, ...]) -> float:
    """Time limit for stopping a supervisor of these children: it stops them one after the other, and needs a second itself."""
    return sum(child.shutdown_s for child in children) + 1.0


def _with_children(spec: ChildSpec, new: Children) -> ChildSpec:
    settings = msgspec.msgpack.decode(spec.config, type=SupervisorSettings)
    stays = tuple(
        msgspec.structs.replace(child, version=new.versions.get(child.role, child.version))
        for child in settings.children
        if roles.kind_of(child.role) not in settings.varying
    )
    children = (*stays, *new.children)
    config = msgspec.msgpack.encode(msgspec.structs.replace(settings, children=children))
    return msgspec.structs.replace(spec, config=config, shutdown_s=shutdown_s(children))


def validate(settings: SupervisorSettings) -> None:
    """Check the settings of a supervisor and its children.

    Raises:
        SpecError: a value is invalid.
    """
    if settings.strategy not in get_args(Strategy):
        raise SpecError(f"strategy {settings.strategy!r} must be one of {', '.join(get_args(Strategy))}")
    if not 0 < settings.pings.interval_s <= _MAX_DURATION_S:
        raise SpecError(f"pings.interval_s {settings.pings.interval_s!r} is not in (0, {_MAX_DURATION_S:g}]")
    if settings.pings.misses < 1:
        raise SpecError(f"pings.misses {settings.pings.misses!r} is less than 1")
    if settings.budget.deaths < 1:
        raise SpecError(f"budget.deaths {settings.budget.deaths!r} is less than 1")
    seen: set[Role] = set()
    for child in settings.children:
        _validate_child(child)
        if child.role in seen:
            raise SpecError(f"role {child.role!r} is given twice")
        seen.add(child.role)


def _validate_child(child: ChildSpec) -> None:
    if not _ROLE.fullmatch(child.role):
        raise SpecError(f"role {child.role!r} is not `name` or `name:instance`")
    if not _DOTTED.fullmatch(child.actor):
        raise SpecError(f"{child.role}: actor {child.actor!r} is not a dotted class path")
    if not _HOST.fullmatch(child.isolation):
        raise SpecError(f"{child.role}: isolation {child.isolation!r} is neither `process` nor `host:NAME`")
    if child.restart not in get_args(Restart):
        raise SpecError(f"{child.role}: restart {child.restart!r} must be one of {', '.join(get_args(Restart))}")
    # `not a <= x <= b` refuses NaN too.
    if not 0.0 <= child.shutdown_s <= _MAX_DURATION_S:
        raise SpecError(f"{child.role}: shutdown_s {child.shutdown_s!r} is not in [0, {_MAX_DURATION_S:g}]")
    if not 0.0 < child.start_s <= _MAX_DURATION_S:
        raise SpecError(f"{child.role}: start_s {child.start_s!r} is not in (0, {_MAX_DURATION_S:g}]")
    if child.vital_group and child.vital:
        raise SpecError(f"{child.role}: vital_group {child.vital_group!r} makes no sense beside `vital`")
    if child.restart != "permanent" and (child.vital or child.vital_group):
        raise SpecError(f"{child.role}: a vital child must be permanent, not {child.restart!r}")
