"""The record of a run, its musts and its tables."""

from __future__ import annotations

import statistics
from collections.abc import Iterator

import msgspec

from benchmarks import machine, report, targets
from benchmarks.crowd.counts import Tally
from benchmarks.peers.table import QUIET_CORES

NATS = "nats"
UNBATCHED = "unbatched"
"""The default layout, with clients that get one package in each message."""
COMPARISONS = (UNBATCHED, NATS)
"""These are shown, and have no musts."""
SCENES = {
    "join": "all connect and subscribe at once",
    "idle": "nothing but pings",
    "broadcast": "40 messages to all, one at a time",
    "burst": "600 messages to all",
    "far": "600 messages to all, published at the other server",
    "topics": "a message on each of 1,000 topics, which all get by their pattern",
    "personal": "50 messages on each of 1,000 personal topics, in turn",
    "restart": "the server restarts, and all return",
    "arrival": "all arrive beside 20 broadcasts a second, while the server has a third of a core",
    "follow": "a crowd of its own follows one room of a log at the other node",
}
FOLLOW_ROUND = {
    "rest": "2 s without messages",
    "publish_singly": "40 publications, one at a time",
    "append_singly": "40 appends, one at a time",
    "publish_burst": "600 publications at once",
    "append_burst": "600 appends at once",
    "append_many": "600 messages at once, in three calls",
}
"""The steps that the scene `follow` repeats between its `join` and its `restart`."""
_BESIDE_PUBLICATIONS = (
    ("append_singly", "publish_singly", targets.FOLLOW_SINGLE),
    ("append_burst", "publish_burst", targets.FOLLOW_BURST),
    ("append_many", "publish_burst", targets.FOLLOW_MANY),
)
_EVENTS = ["scene", "role restarts", "in", "cut off", "delivered", "told as dropped", "missing", "s", "slowest health, s"]
_DELIVERY_SCENES = ("broadcast", "burst", "far", "topics", "personal")
_BESIDE_NATS = {"burst": targets.CROWD_BURST, "broadcast": targets.CROWD_BROADCAST}


class Outcome(msgspec.Struct, frozen=True, kw_only=True):
    """The figures of one scene. None: not measured.

    Attributes:
        duration_s: until the last client got in, or got its last message.
        cpu_s: of all processes of the crowd's server. far_cpu_s: of the other server.
        crowd_cpu_s: of the clients. others_cores: of the rest of the machine.
        deaths: the log's line for each role of both nodes that has ended unexpectedly.
        shed: connections and requests that both nodes have shed for lack of memory, by their metrics.
        health_s: the slowest health check. health_failures: those that were not answered with 200.
        kb_each: growth of the server's memory (PSS) for each client.
        idle_percent: CPU above that of a node without clients, in percent of a core.
        failure: why the scene did not reach its end.
    """

    tally: Tally
    duration_s: float = 0.0
    cpu_s: float | None = None
    far_cpu_s: float = 0.0
    crowd_cpu_s: float = 0.0
    others_cores: float = 0.0
    deaths: list[str] = []
    shed: int = 0
    health_s: float | None = None
    health_failures: int = 0
    kb_each: float | None = None
    idle_percent: float | None = None
    failure: str = ""

    @property
    def delivery_us(self) -> float | None:
        """The server's CPU for one delivery."""
        if self.cpu_s is None or not self.tally.delivered:
            return None
        return 1e6 * self.cpu_s / self.tally.delivered

    def pair_delivery_us(self, resting_cores: float) -> float | None:
        """The CPU of both servers for one delivery, above what they use at rest."""
        if self.cpu_s is None or not self.tally.delivered:
            return None
        spent_s = self.cpu_s + self.far_cpu_s - resting_cores * self.duration_s
        return 1e6 * spent_s / self.tally.delivered if spent_s > 0 else None

    def harms(self, clients: int) -> list[str]:
        """What has gone wrong, in words. A drop that the client is told of is allowed."""
        counted = {
            "clients are not in": clients - self.tally.subscribed,
            "connections were cut off": self.tally.cut_off,
            "messages are missing": self.tally.missing,
            "messages are surplus": self.tally.surplus,
            "messages are out of sequence": self.tally.out_of_sequence,
            "gaps were told": self.tally.gaps,
            "connections or requests were shed": self.shed,
        }
        found = [self.failure] if self.failure else []
        found += [f"{number:,} {what}" for what, number in counted.items() if number]
        return found + [f"a role has died: {line}" for line in self.deaths]


class Played(msgspec.Struct, frozen=True):
    """One scene at one server, which is a layout of Majula or one of `COMPARISONS`."""

    server: str
    scene: str
    outcome: Outcome


class CrowdRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks crowd`."""

    benchmark: str = "crowd"
    machine: machine.Machine
    began: str
    clients: int
    is_javascript: bool = False
    played: list[Played] = []
    followers: int = 0
    follow_steps: list[Played] = []

    def outcomes(self, server: str, scene: str) -> list[Outcome]:
        return [one.outcome for one in self.played if (one.server, one.scene) == (server, scene)]


def misses(record: CrowdRun) -> list[str]:
    """Each must that Majula has missed. A figure that the run should have, but lacks, is a miss too."""
    found = []
    for one in record.played:
        if one.server not in COMPARISONS:
            problems = [*one.outcome.harms(record.clients), *_health_problems(one.outcome)]
            found += [f"{one.server}, {one.scene}: {problem}" for problem in problems]
    for one in record.follow_steps:
        problems = [*one.outcome.harms(record.followers), *_health_problems(one.outcome)]
        found += [f"{one.server}, follow, {one.scene}: {problem}" for problem in problems]
    for server, target, figure in [*_cpu_figures(record), *_follow_figures(record)]:
        if figure is None or (target.must is not None and figure > target.must):
            found.append(f"{server}, {target.title}: {target.verdict(figure)}")
    return found


def _health_problems(outcome: Outcome) -> Iterator[str]:
    if outcome.health_failures:
        yield f"{outcome.health_failures} health checks have failed"
    if outcome.health_s is not None and outcome.health_s > targets.CROWD_HEALTH_S:
        yield f"a health check took {outcome.health_s:.2f} s"


def _cpu_figures(record: CrowdRun) -> Iterator[tuple[str, targets.Target, float | None]]:
    if record.is_javascript:
        return  # the targets are those of plain clients
    for server in dict.fromkeys(one.server for one in record.played if one.server not in COMPARISONS):
        for scene, target in _BESIDE_NATS.items():
            if record.outcomes(server, scene) and record.outcomes(NATS, scene):
                ours = _delivery_us(record, server, scene)
                theirs = _delivery_us(record, NATS, scene)
                yield server, target, ours / theirs if ours and theirs else None
        for outcome in record.outcomes(server, "idle"):
            yield server, targets.CROWD_IDLE, outcome.idle_percent


def _delivery_us(record: CrowdRun, server: str, scene: str) -> float | None:
    """The median of the rounds without harm."""
    figures = [one.delivery_us for one in record.outcomes(server, scene) if one.delivery_us and not one.harms(record.clients)]
    return statistics.median(figures) if figures else None


def _follow_figures(record: CrowdRun) -> Iterator[tuple[str, targets.Target, float | None]]:
    if not record.follow_steps:
        return
    for append, publish, target in _BESIDE_PUBLICATIONS:
        appended_us = _pair_delivery_us(record, append)
        published_us = _pair_delivery_us(record, publish)
        yield record.follow_steps[0].server, target, appended_us / published_us if appended_us and published_us else None


def _pair_delivery_us(record: CrowdRun, step: str) -> float | None:
    """The median of the rounds without harm."""
    outcomes = [one.outcome for one in record.follow_steps if one.scene == step and not one.outcome.harms(record.followers)]
    resting_cores = _resting_cores(record)
    figures = [figure for one in outcomes if (figure := one.pair_delivery_us(resting_cores))]
    return statistics.median(figures) if figures else None


def _resting_cores(record: CrowdRun) -> float:
    """What both nodes use without messages, which would pull each ratio towards 1. The lowest counts, as pings come in waves."""
    rests = [one.outcome for one in record.follow_steps if one.scene == "rest"]
    return min(((one.cpu_s + one.far_cpu_s) / one.duration_s for one in rests if one.cpu_s is not None), default=0.0)


def render(record: CrowdRun) -> str:
    """What has happened in each scene, what it has cost, the targets, and the musts that were missed."""
    parts = _scene_tables(record) if record.played else []
    if record.follow_steps:
        parts += _follow_tables(record)
    return "\n".join([*parts, *(f"MISSED {miss}" for miss in misses(record))])


def _scene_tables(record: CrowdRun) -> list[str]:
    played = [one for scene in SCENES for one in record.played if one.scene == scene]
    kind = "JavaScript clients with signed tokens" if record.is_javascript else "plain JSON clients, with BATCH unless unbatched"
    costs = ["scene", "server CPU, s", "crowd CPU, s", "us a delivery", "deliveries/s", "kB a client", "idle, % above empty"]
    parts = [
        "".join(f"{scene}: {SCENES[scene]}\n" for scene in dict.fromkeys(one.scene for one in played)),
        report.table(f"{record.clients:,} {kind}; ~: the machine was busy", _EVENTS, [_events(one) for one in played]),
        report.table("Costs", costs, [_costs(one) for one in played]),
    ]
    if rows := [[server, *target.row(figure)] for server, target, figure in _cpu_figures(record)]:
        parts.append(report.table("CPU of the server: medians", ["layout", *targets.HEAD], rows))
    return parts


def _follow_tables(record: CrowdRun) -> list[str]:
    title = f"{record.followers:,} followers of one room, with the log at the other node; ~: the machine was busy"
    events = [
        [*_events(one), f"{one.outcome.tally.out_of_sequence:,}", f"{one.outcome.tally.gaps:,}"] for one in record.follow_steps
    ]
    resting_cores = _resting_cores(record)
    costs = [_follow_costs(one, resting_cores) for step in FOLLOW_ROUND for one in record.follow_steps if one.scene == step]
    verdicts = [[server, *target.row(figure)] for server, target, figure in _follow_figures(record)]
    return [
        "".join(f"{step}: {meaning}\n" for step, meaning in FOLLOW_ROUND.items()),
        report.table(title, [*_EVENTS, "out of sequence", "gaps"], events),
        report.table("CPU", ["scene", "followers' node, s", "log's node, s", "crowd, s", "us a delivery, above rest"], costs),
        report.table("CPU of both nodes above rest: medians", ["layout", *targets.HEAD], verdicts),
    ]


def _follow_costs(played: Played, resting_cores: float) -> list[str]:
    outcome = played.outcome
    figures = (outcome.cpu_s, outcome.far_cpu_s, outcome.crowd_cpu_s, outcome.pair_delivery_us(resting_cores))
    return [_title(played), *map(report.number, figures)]


def _title(played: Played) -> str:
    # After a restart, the server's new processes count as others.
    is_busy = played.outcome.cpu_s is not None and played.outcome.others_cores >= QUIET_CORES
    return f"{'~' if is_busy else ''}{played.scene}, {played.server}"


def _events(played: Played) -> list[str]:
    outcome = played.outcome
    tally = played.outcome.tally
    counted = (len(outcome.deaths), tally.subscribed, tally.cut_off, tally.delivered, tally.dropped, tally.missing)
    duration = "failed" if outcome.failure else report.number(outcome.duration_s)
    health = "failed" if outcome.health_failures else report.number(outcome.health_s)
    return [_title(played), *(f"{number:,}" for number in counted), duration, health]


def _costs(played: Played) -> list[str]:
    outcome = played.outcome
    delivery_us = rate = None
    if played.scene in _DELIVERY_SCENES and not outcome.failure and not outcome.tally.cut_off:
        delivery_us = outcome.delivery_us
        rate = outcome.tally.delivered / outcome.duration_s
    figures = (outcome.cpu_s, outcome.crowd_cpu_s, delivery_us, rate, outcome.kb_each, outcome.idle_percent)
    return [_title(played), *map(report.number, figures)]
