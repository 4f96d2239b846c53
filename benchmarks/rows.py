"""The rows of `before --rows`: where each figure comes from, and their table."""

from __future__ import annotations

import statistics
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from benchmarks import report, targets
from benchmarks.targets import Target

EARLIER = "earlier"
NOW = "now"
PEER = "peer"


class Source(NamedTuple):
    """A module that takes turns, with its names for Majula and for the peer. The rows of one source share a turn."""

    question: str
    ours: str = "majula"
    peer: str = ""


class Row(NamedTuple):
    """One figure of one part of a source's work.

    The target's `must` bounds the figure itself. Its `goal` is a ratio to the source's peer; without a peer, the figure itself.
    """

    title: str
    source: Source
    part: str
    figure: str
    target: Target


_PROXY = Source("proxy", "ours at a linked node", "nginx before ssh -L")
_TUNNEL = Source("tunnel", "tunnel", "ssh -L")
_MESH = Source("mesh", "majula-2", "nats-2")
_RAFT = Source("raft", peer="etcd")
_JSON = Source("peers.command", "majula-ws-plain", "nats-json")
_HTTP = Source("peers.command", "majula-http-plain")
_NATIVE = Source("peers.command", "majula-tcp")
_TRANSFER = Source("transfer", peer="rsync")
_PATHS = Source("tunnelpath", peer="ssh -L")
_ELECTION = Source("election")
_KCP = Source("kcp", "kcp")
_STORE = Source("store")
_RATE = targets.RATE_KEPT
_TIME = targets.TIME_KEPT

GAINS = {
    "objects": Row("1,900 objects by WebSocket", _JSON, "list1900", "server CPU us", targets.MANY_OBJECTS),
    "objectshttp": Row("1,900 objects by HTTP", _HTTP, "list1900", "server CPU us", targets.MANY_OBJECTS),
    "list1k": Row("1 KiB of objects by WebSocket", _JSON, "topic1k", "server CPU us", targets.FEW_OBJECTS),
    "list1khttp": Row("1 KiB of objects by HTTP", _HTTP, "topic1k", "server CPU us", targets.FEW_OBJECTS),
    "release": Row("releasing 900 locks", _ELECTION, "release", "node CPU s", targets.RELEASE),
    "linear": Row("releasing a lock, of 900 / of 90", _ELECTION, "release", "growth", targets.RELEASE_GROWTH),
    "leave": Row("ending 900 duties without Raft", _ELECTION, "leave", "node CPU s", targets.RELEASE),
    "line": Row("20 Mbit/s, one download", _PATHS, "line", "CPU ms/MB", targets.LINE_CPU),
}
"""What has to be faster than before."""

KEPT = {
    "json64k": Row("JSON, 64 KiB", _JSON, "topic64k", "deliveries/s", targets.JSON_64K),
    "jsoncalls": Row("JSON, 64 in flight", _JSON, "rpc", "calls/s", targets.JSON_CALLS),
    "get": Row("Raft, one get", _RAFT, "get", "p50 us", targets.RAFT_GET),
    "put": Row("Raft, one put", _RAFT, "put", "p50 us", targets.RAFT_PUT),
    "proxy": Row("proxy to a linked node", _PROXY, "requests", "requests/s", targets.PROXY_LINKED),
    "proxy99": Row("proxy to a linked node", _PROXY, "requests", "p99, ms", targets.PROXY_LINKED_P99),
    "fetch": Row("store, fetch and settle 100", _STORE, "fetch", "p50 ms", _TIME),
    "locks": Row("100 held locks", _ELECTION, "held", "% of a core", targets.HELD_LOCKS),
    "echo": Row("tunnel, echo of one byte", _TUNNEL, "echo", "p50 us", targets.TUNNEL_ECHO),
    "call": Row("two nodes, one call", _MESH, "rpc", "p50 us", targets.MESH_CALL),
    "json16": Row("JSON, 16 topics", _JSON, "topics16", "deliveries/s", targets.JSON_TOPICS),
    "json1k": Row("JSON, 1 KiB", _JSON, "topic1k", "deliveries/s", targets.JSON_1K),
    "files": Row("10,000 small files", _TRANSFER, "folder", "s", targets.TRANSFER_FOLDER_RSYNC),
    "download": Row("tunnel, one download", _TUNNEL, "download", "MB/s", _RATE),
    "large": Row("one large file", _TRANSFER, "large", "MB/s", _RATE),
    "puts": Row("Raft, 64 in flight", _RAFT, "puts", "puts/s", _RATE),
    "calls": Row("two nodes, 64 in flight", _MESH, "rpc", "calls/s", _RATE),
    "mesh128": Row("two nodes, topic 128 B", _MESH, "topic128", "deliveries/s", _RATE),
    "mesh64k": Row("two nodes, topic 64 KiB", _MESH, "topic64k", "deliveries/s", _RATE),
    "meshfan": Row("two nodes, fan-out 100", _MESH, "fan100", "deliveries/s", _RATE),
    "node128": Row("one node, topic 128 B", _NATIVE, "topic128", "deliveries/s", _RATE),
    "nodecall": Row("one node, one call", _NATIVE, "rpc", "p50 us", _TIME),
    "slowcall": Row("2 Mbit/s, a call beside a copy", _PATHS, "slow", "call ms", _TIME),
    "slowput": Row("2 Mbit/s, a put beside a copy", _PATHS, "slow", "put ms", _TIME),
    "linecall": Row("20 Mbit/s, a call beside a copy", _PATHS, "beside20", "call ms", _TIME),
    "linebbr": Row("20 Mbit/s with BBR, one download", _PATHS, "linebbr", "CPU ms/MB", targets.LINE_CPU_BBR),
    "fartunnel": Row("100 ms, one download", _PATHS, "tunnel", "MB/s", _RATE),
    "farcopy": Row("100 ms, one copy", _PATHS, "copy", "MB/s", _RATE),
    "kcp": Row("KCP on loopback", _KCP, "loopback", "Mbit/s", _RATE),
    "kcploss": Row("KCP at 5 % loss", _KCP, "loss5", "Mbit/s", _RATE),
    "append": Row("store, 64 appends in flight", _STORE, "append", "appends/s", _RATE),
    "followed": Row("followed log, 64 appends in flight", _STORE, "followed", "node CPU us", targets.FOLLOWED_APPEND),
    "followedmany": Row("followed log, appends of 256", _STORE, "followed_many", "node CPU us", targets.FOLLOWED_APPEND),
}
"""What must not be slower than before."""

ROWS = GAINS | KEPT
GROUPS = {"gains": list(GAINS), "kept": list(KEPT)}

Samples = Mapping[str, Mapping[int, float]]
"""The figures of one row, by side and round."""


def render(revision: str, samples: Mapping[str, Samples], busy: Sequence[str]) -> str:
    """Medians of each side and of the rounds' ratios, with the targets. busy: rows that others have disturbed."""
    head = ["row", revision, "now", "better by", "in rounds", "must", "verdict", "peer", "its figure", "ratio", "goal", "verdict"]
    lines = []
    for name, found in samples.items():
        row = ROWS[name]
        title = f"{'~' if name in busy else ''}{name}: {row.title}, {row.figure}"
        lines.append([title, *_beside_earlier(row.target, found), *_beside_goal(row, found)])
    return report.table(f"This checkout beside {revision} and the peers: medians; ~: the machine was busy", head, lines)


def _gains(target: Target, found: Samples) -> dict[int, float]:
    """How many times better this checkout is, in each round that both sides have finished."""
    rounds = found[EARLIER].keys() & found[NOW].keys()
    return {number: target.gain(found[EARLIER][number], found[NOW][number]) for number in rounds}


def _beside_earlier(target: Target, found: Samples) -> list[str]:
    earlier = _median(found[EARLIER])
    now = _median(found[NOW])
    gains = _gains(target, found)
    gain = _median(gains)
    spread = f"{min(gains.values()):.2f}-{max(gains.values()):.2f} ({len(gains)})" if gains else "-"
    cells = [report.number(earlier), report.number(now), _ratio(gain), spread]
    if target.better_by is None:
        return [*cells, f"now {'<=' if target.is_ceiling else '>='} {target.must:g}", target.verdict(now)]
    must = Target(title=target.title, must=target.better_by)
    return [*cells, f"{must.must:g}", must.verdict(gain)]


def _beside_goal(row: Row, found: Samples) -> list[str]:
    if row.target.goal_better_by is not None:
        goal = Target(title=row.target.title, goal=row.target.goal_better_by)
        return ["", "", "", f"better by {goal.goal:g}", goal.verdict(_median(_gains(row.target, found)))]
    if row.target.goal is None:
        return [""] * 5
    if not row.source.peer:
        return ["", "", "", f"{row.target.goal:g}{row.target.unit}", row.target.verdict(_median(found[NOW]))]
    ratios = [found[NOW][number] / found[PEER][number] for number in found[NOW].keys() & found[PEER].keys()]
    peer = _median(found[PEER])
    ratio = statistics.median(ratios) if ratios else None
    return [row.source.peer, report.number(peer), _ratio(ratio), f"{row.target.goal:g}", row.target.verdict(ratio)]


def _median(figures: Mapping[int, float]) -> float | None:
    return statistics.median(figures.values()) if figures else None


def _ratio(value: float | None) -> str:
    return "-" if value is None else f"{value:.2f}"
