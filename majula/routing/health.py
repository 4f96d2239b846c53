"""The health of a node, judged by the report that travels with its load. Listing a fleet therefore needs to ask no node.

Only a recent report without a problem makes a node `healthy`. Ages are measured by this node's monotonic clock. An idle node
reports seldom, so a listing may ping it: without an answer, its report counts only as long as that of a busy node.

Only changes of health cross a metered link, and seldom a report of the metered node itself. So the report of a node behind such a
link counts for far longer, and an answer to a ping renews it.
"""

from __future__ import annotations

from typing import Final

from majula.routing.announcements import LINKS, LOAD
from majula.routing.link_state import METERED_REPEAT_S, MISSED_REPORTS, Load, idle_repeat_s, load_recent_s
from majula.routing.node import RouterCore
from majula.routing.operations import Health

# A report that arrives together with the path to its node comes from a neighbour's database, and may have any age.
SYNCHRONIZE_S: Final = 0.5
# An open console lists the nodes every few seconds, and each ping costs a metered line some 400 bytes.
METERED_PING_S: Final = 60.0

_NO_REPORT: Final[tuple[Health, str]] = ("unknown", "it has not reported yet")


def health_of(core: RouterCore, node: str, now: float, *, has_missed_ping: bool = False) -> tuple[Health, str]:
    """The health of a node, and the reason unless it is `healthy`."""
    silence_s = _silence_s(core)
    if node == core.node_id:
        return _judge(core.announcer.load, now - core.announcer.load_measured_at, silence_s)
    origin = core.origins.get(node)
    if origin is None or node not in core.reach.rows:
        return "unreachable", "no path leads to it"
    if node in core.reach.stalled:
        return "silent", "a link on each path to it is stalled"
    if origin.position(LOAD)[0] != origin.position(LINKS)[0]:  # the report is of an earlier start
        waited_s = now - max(origin.load_at, core.reach.since[node])
        if has_missed_ping and waited_s > silence_s:  # as when its router ends again after each start
            return "silent", f"its router does not answer, and has not reported for {waited_s:.0f} s"
        return _NO_REPORT
    if core.reach.is_behind_meter(node):
        if has_missed_ping:
            return "silent", "it has not answered a ping"
        is_recent = now < max(origin.load_at, origin.answered_at) + MISSED_REPORTS * METERED_REPEAT_S
        return _judge(origin.load, 0.0, silence_s) if is_recent else ("unknown", "no recent report has crossed a metered link")
    if not has_missed_ping:
        silence_s = MISSED_REPORTS * idle_repeat_s(nodes=len(core.reach.rows))
    health, reason = _judge(origin.load, now - origin.load_at, silence_s)
    if health == "healthy" and origin.load_at < core.reach.since[node] + SYNCHRONIZE_S:
        return _NO_REPORT
    return health, reason


def worth_a_ping(core: RouterCore, now: float) -> list[str]:
    """The nodes behind others, whose round trip is not known, and the neighbours whose report is old."""
    return [node for node, hop in core.reach.rows.items() if not hop.is_stalled and _is_worth_a_ping(core, node, hop.hops, now)]


def _is_worth_a_ping(core: RouterCore, node: str, hops: int, now: float) -> bool:
    origin = core.origins.get(node)
    if origin is not None and core.reach.is_behind_meter(node):
        return not origin.answered_at or now >= origin.answered_at + METERED_PING_S
    return hops > 1 or (origin is not None and origin.load_at < now - _silence_s(core))


def _silence_s(core: RouterCore) -> float:
    return MISSED_REPORTS * load_recent_s(nodes=len(core.reach.rows))


def _judge(report: Load | None, age_s: float, silence_s: float) -> tuple[Health, str]:
    if report is None:
        return _NO_REPORT
    if report.problem is None:
        return "unknown", "its version reports no health"
    if age_s > silence_s:
        return "silent", f"it has not reported for {age_s:.0f} s"
    if report.is_overdue:
        return "silent", report.problem
    return ("degraded", report.problem) if report.problem else ("healthy", "")
