"""What Majula has to reach, and how a figure compares with it. A miss is printed; some benchmarks also fail by it."""

from __future__ import annotations

import msgspec


class Target(msgspec.Struct, frozen=True, kw_only=True):
    """One figure's target.

    Attributes:
        must: what it has to reach; None where `better_by` says that.
        goal: what is aimed at beyond; None where nothing is.
        better_by: how many times better than in release 0.3.0-2 it has to be; `before --rows` shows that.
        goal_better_by: how many times better than in that release it is meant to be.
        is_ceiling: smaller is better.
    """

    title: str
    must: float | None = None
    goal: float | None = None
    better_by: float | None = None
    goal_better_by: float | None = None
    is_ceiling: bool = False
    unit: str = ""

    def shortfall(self, measured: float, bound: float) -> float:
        """How far `measured` is on the wrong side of `bound`, as a share of `bound`; at most 0 where it is reached."""
        return (measured - bound if self.is_ceiling else bound - measured) / (bound or 1.0)

    def gain(self, earlier: float, now: float) -> float:
        """How many times better `now` is."""
        return earlier / now if self.is_ceiling else now / earlier

    def verdict(self, measured: float | None) -> str:
        """`reached`, `goal reached` or `MISSED by 12 %`, in one phrase."""
        if measured is None:
            return "not measured"
        if self.must is not None and (missed := self.shortfall(measured, self.must)) > 0:
            return f"MISSED by {missed:.0%}"
        if self.goal is None:
            return "reached"
        below_goal = self.shortfall(measured, self.goal)
        if below_goal <= 0:
            return "goal reached"
        return f"{'' if self.must is None else 'reached, '}goal missed by {below_goal:.0%}"

    def row(self, measured: float | None, *, is_quiet: bool = True) -> list[str]:
        """Title, measured, must, goal, verdict: one line of a table headed by `HEAD`; ~ where others disturbed the run."""
        sign = "at most" if self.is_ceiling else "at least"
        return [
            self.title,
            "-" if measured is None else f"{'' if is_quiet else '~'}{measured:.2f}{self.unit}",
            "-" if self.must is None else f"{sign} {self.must:g}{self.unit}",
            "-" if self.goal is None else f"{self.goal:g}{self.unit}",
            self.verdict(measured),
        ]


HEAD = ["figure", "measured", "must reach", "goal", "verdict"]


class RatioTarget(Target, frozen=True, kw_only=True):
    """A target for the ratio of two medians of one run: `variant` to `base`, both in the figure `case`.`figure`."""

    variant: str
    base: str
    case: str
    figure: str


MANY_OBJECTS = Target(title="CPU for JSON with 1,900 objects", better_by=3.0, goal_better_by=8.0, is_ceiling=True)
FEW_OBJECTS = Target(title="CPU for JSON with 1 KiB of objects", better_by=1.5, goal_better_by=3.0, is_ceiling=True)
RELEASE = Target(title="CPU to release 900 locks", better_by=3.0, is_ceiling=True)
RELEASE_GROWTH = Target(title="CPU to release a lock: one of 900 / one of 90", must=1.5, is_ceiling=True)
LINE_CPU = Target(title="CPU at 20 Mbit/s: a tunnel / ssh -L", better_by=1.0, goal=2.0, is_ceiling=True)

KEPT = 0.9
"""The share of its earlier speed that each row of `before --rows kept` must keep."""


def _kept(variant: str, base: str, case: str, figure: str, title: str, *, goal: float) -> RatioTarget:
    return RatioTarget(
        title=f"{variant} / {base}: {title}",
        variant=variant,
        base=base,
        case=case,
        figure=figure,
        goal=goal,
        better_by=KEPT,
        is_ceiling=figure.endswith("_us"),
    )


# These ratios to the peers depend much on the processor, so they are only goals.
JSON_64K = _kept("majula-ws-plain", "nats-json", "topic64k", "mb_per_s", "topic 64 KiB, MB/s", goal=1.0)
JSON_CALLS = _kept("majula-ws-plain", "nats-json", "rpc", "calls_per_s", "RPC, 64 in flight, calls/s", goal=1.5)
JSON_TOPICS = _kept("majula-ws-plain", "nats-json", "topics16", "deliveries_per_s", "16 topics, messages/s", goal=1.5)
JSON_1K = _kept("majula-ws-plain", "nats-json", "topic1k", "deliveries_per_s", "topic 1 KiB, messages/s", goal=1.5)
RAFT_GET = _kept("majula", "etcd", "raft", "get_us", "one linearizable get, p50", goal=1.0)
RAFT_PUT = _kept("majula", "etcd", "raft", "put_us", "one put, p50", goal=1.0)
TUNNEL_ECHO = _kept("tunnel", "ssh -L", "tunnel", "echo_us", "echo of one byte, p50", goal=1.5)
MESH_CALL = _kept("majula-2", "nats-2", "rpc", "p50_us", "RPC p50, one at a time", goal=0.8)
PROXY_LINKED = Target(title="requests/s: ours at a linked node / nginx before ssh -L", better_by=KEPT, goal=1.0)
PROXY_LINKED_P99 = Target(title="p99: ours at a linked node / nginx before ssh -L", better_by=KEPT, goal=1.5, is_ceiling=True)
TRANSFER_FOLDER_RSYNC = Target(title="majula / rsync: time for small files", better_by=KEPT, goal=0.8, is_ceiling=True)

LINE_CPU_BBR = Target(title="CPU for each MB at 20 Mbit/s with BBR: tunnel / ssh -L", better_by=KEPT, goal=2.0, is_ceiling=True)
HELD_LOCKS = Target(title="CPU for 100 held locks", better_by=KEPT, goal=1.0, is_ceiling=True, unit=" %")
RATE_KEPT = Target(title="a rate", better_by=KEPT)
TIME_KEPT = Target(title="a time", better_by=KEPT, is_ceiling=True)


def _beside_nats(variant: str, case: str, figure: str, title: str, *, must: float, goal: float | None = None) -> RatioTarget:
    return RatioTarget(
        title=f"{variant} / nats: {title}",
        variant=variant,
        base="nats",
        case=case,
        figure=figure,
        must=must,
        goal=goal,
        is_ceiling=figure == "p50_us",
    )


def _beside_unix(case: str, figure: str, title: str, *, must: float) -> RatioTarget:
    return RatioTarget(
        title=f"majula-tcp / majula-unix: {title}",
        variant="majula-tcp",
        base="majula-unix",
        case=case,
        figure=figure,
        must=must,
        is_ceiling=figure == "p50_us",
    )


PEERS: tuple[RatioTarget, ...] = (
    _beside_nats("majula-unix", "topic128", "deliveries_per_s", "topic 128 B, messages/s", must=2.0, goal=4.0),
    _beside_nats("majula-unix", "topic64k", "mb_per_s", "topic 64 KiB, MB/s", must=1.5, goal=2.0),
    _beside_nats("majula-unix", "fan100", "deliveries_per_s", "fan-out 100, deliveries/s", must=2.0, goal=6.5),
    _beside_nats("majula-unix", "rpc", "p50_us", "RPC p50, one at a time", must=0.8, goal=0.45),
    _beside_nats("majula-unix", "rpc", "calls_per_s", "RPC, 64 in flight, calls/s", must=1.5, goal=3.0),
    _beside_unix("topic16", "deliveries_per_s", "topic 16 B", must=0.8),
    _beside_unix("topic128", "deliveries_per_s", "topic 128 B", must=0.8),
    _beside_unix("topic1k", "deliveries_per_s", "topic 1 KiB", must=0.8),
    _beside_unix("topic64k", "mb_per_s", "topic 64 KiB", must=0.8),
    _beside_unix("fan10", "deliveries_per_s", "fan-out 10", must=0.8),
    _beside_unix("fan100", "deliveries_per_s", "fan-out 100", must=0.8),
    _beside_unix("rpc", "calls_per_s", "RPC, 64 in flight", must=0.8),
    _beside_unix("rpc", "p50_us", "RPC p50", must=1.3),
    _beside_nats("majula-ws-msgpack", "topic128", "deliveries_per_s", "topic 128 B, messages/s", must=0.5),
    _beside_nats("majula-ws-json", "topic128", "deliveries_per_s", "topic 128 B, messages/s", must=0.3),
    JSON_TOPICS,
    JSON_1K,
    JSON_64K,
    JSON_CALLS,
    _beside_nats("majula-ws-msgpack", "rpc", "p50_us", "RPC p50", must=1.0),
    _beside_nats("majula-ws-json", "rpc", "p50_us", "RPC p50", must=1.0),
)

JAVASCRIPT = tuple(
    RatioTarget(title=title, variant="majula", base="nats", case=case, figure=figure, must=1.0, is_ceiling=figure == "p50_us")
    for case, figure, title in (
        ("topic128", "deliveries_per_s", "topic 128 B, messages/s"),
        ("topics16", "deliveries_per_s", "16 topics in turn, messages/s"),
        ("objects", "deliveries_per_s", "topic of small objects, messages/s"),
        ("topic64k", "mb_per_s", "topic 64 KiB, MB/s"),
        ("rpc", "p50_us", "one call, p50 us"),
        ("rpc", "calls_per_s", "64 calls in flight, calls/s"),
    )
)


def _in_a_mesh(
    variant: str, base: str, case: str, figure: str, title: str, *, must: float, goal: float | None = None
) -> RatioTarget:
    return RatioTarget(
        title=f"{variant} / {base}: {title}",
        variant=variant,
        base=base,
        case=case,
        figure=figure,
        must=must,
        goal=goal,
        is_ceiling=figure == "p50_us",
    )


MESH: tuple[RatioTarget, ...] = (
    _in_a_mesh("majula-2", "nats-2", "topic128", "deliveries_per_s", "topic 128 B, messages/s", must=1.2, goal=3.0),
    MESH_CALL,
    _in_a_mesh("majula-2", "nats-2", "rpc", "calls_per_s", "RPC, 64 in flight, calls/s", must=1.2, goal=2.0),
    _in_a_mesh("majula-2-shared", "nats-2", "rpc", "calls_per_s", "RPC, 64 in flight, calls/s", must=1.2, goal=2.0),
)


def _beside_ssh(variant: str, figure: str, title: str, *, must: float, goal: float | None = None) -> RatioTarget:
    return RatioTarget(
        title=f"{variant} / ssh -L: {title}",
        variant=variant,
        base="ssh -L",
        case="tunnel",
        figure=figure,
        must=must,
        goal=goal,
        is_ceiling=figure != "mb_per_s",
    )


TUNNEL: tuple[RatioTarget, ...] = (
    _beside_ssh("tunnel", "mb_per_s", "throughput of one stream", must=0.6, goal=1.0),
    _beside_ssh("tunnel", "cpu_s_per_gb", "CPU for each GB", must=2.0, goal=1.2),
    TUNNEL_ECHO,
    _beside_ssh("tunnel with the links", "mb_per_s", "throughput of one stream", must=0.7),
    _beside_ssh("tunnel with the links", "cpu_s_per_gb", "CPU for each GB", must=1.4),
    _beside_ssh("tunnel, compact", "mb_per_s", "throughput of one stream", must=0.8, goal=1.2),
)

CALLS_UNANSWERED = Target(title="bursts: calls without their result", must=0.0, is_ceiling=True)
CALLS_RECONNECTS = Target(title="bursts: lost connections", must=0.0, is_ceiling=True)
STREAM_GROWTH = Target(title="stream to a slow reader: growth of any process", must=50.0, is_ceiling=True, unit=" MB")
STREAM_RATE = Target(title="small items: stream / topic", must=0.5)

ARRAY_CPU = Target(title="CPU for an array of 6 MB: now / at 6bcd231e", must=0.5, goal=0.25, is_ceiling=True)
ARRAY_PAGES = Target(title="bytes of new pages in the nodes for each byte", must=3.0, is_ceiling=True)

CROWD_BURST = Target(title="a delivery in a burst, to NATS", must=1.0, goal=0.3, is_ceiling=True)
CROWD_BROADCAST = Target(title="a delivery of a single broadcast, to NATS", must=1.8, goal=1.0, is_ceiling=True)
CROWD_IDLE = Target(title="idle, above a node without clients", must=2.0, goal=0.5, is_ceiling=True, unit=" %")
CROWD_HEALTH_S = 1.0
FOLLOW_SINGLE = Target(title="a delivery of a single append, to a publication", must=1.5, is_ceiling=True)
# These two include the storing of each message, which alone can cost as much as its 2,000 deliveries in a burst.
FOLLOW_BURST = Target(title="a delivery in a burst of appends, to publications", goal=1.5, is_ceiling=True)
FOLLOW_MANY = Target(title="a delivery in a burst by append_many, to publications", goal=1.5, is_ceiling=True)

PATH_CALL = Target(title="beside bulk, p50: a call / an echo on its own connection", must=2.0, goal=1.2, is_ceiling=True)
PATH_RAFT = Target(title="beside bulk: elections and refusals", must=0.0, is_ceiling=True)
PATH_TUNNEL = Target(title="at 100 ms: one connection of a tunnel / ssh -L", must=1.2, goal=2.0)
PATH_COPY = Target(title="at 100 ms: one copy / rsync", must=1.2, goal=2.0)

TRANSFER_SCP = Target(title="majula / scp: rate of one large file", must=0.3, goal=0.8)
TRANSFER_RSYNC = Target(title="majula / rsync: rate of one large file", must=1.0)
TRANSFER_FOLDER = Target(title="majula / scp -r: time for small files", must=2.0, is_ceiling=True)


def _beside_raft(base: str, figure: str, title: str, *, must: float, goal: float | None = None) -> RatioTarget:
    return RatioTarget(
        title=f"majula / {base}: {title}",
        variant="majula",
        base=base,
        case="raft",
        figure=figure,
        must=must,
        goal=goal,
        is_ceiling=figure != "puts_per_s",
    )


RAFT: tuple[RatioTarget, ...] = (
    _beside_raft("etcd", "puts_per_s", "puts/s, 64 in flight", must=1.5),
    RAFT_PUT,
    _beside_raft("etcd", "get_us", "one linearizable get, p50", must=1.5, goal=1.0),
)

IDLE_CPU = Target(title="idle node, share of one core", must=2.0, is_ceiling=True, unit=" %")
IDLE_PSS = Target(title="idle node, all processes", must=200.0, is_ceiling=True, unit=" MB")
COMPACT_PSS = Target(title="compact / the earlier default: memory", must=0.6, goal=0.4, is_ceiling=True)
COMPACT_CPU = Target(title="compact / the earlier default: CPU", must=0.5, goal=0.2, is_ceiling=True)
SINGLE_PSS = Target(title="single / default: memory", must=0.4, goal=0.3, is_ceiling=True)
SINGLE_CPU = Target(title="single / compact: CPU", must=1.0, is_ceiling=True)
SINGLE_SPEED = {
    "calls/s": Target(title="single / compact: calls, 64 in flight", must=0.9),
    "call us": Target(title="single / compact: one call, p50", must=1.1, is_ceiling=True),
    "tunnel MB/s": Target(title="single / compact: throughput of a tunnel", must=0.9),
    "echo us": Target(title="single / compact: echo through a tunnel, p50", must=1.1, is_ceiling=True),
}
FAILOVER = Target(title="from a cut to traffic by another way", must=1.5, is_ceiling=True, unit=" s")
RAFT_FAILOVER = Target(title="from the death of the leader to the next write", must=0.6, is_ceiling=True, unit=" s")
RAFT_HANGING_DISK = Target(title="from a hanging disk at the leader to the next write", must=5.0, is_ceiling=True, unit=" s")
IDLE_LINK = Target(title="idle link, a month", must=1.0, goal=0.3, is_ceiling=True, unit=" GB")
READINGS_DEFAULT = Target(title="default: a month", must=600.0, is_ceiling=True, unit=" MB")
READINGS_METERED = Target(title="metered / mosquitto", must=3.0, goal=1.5, is_ceiling=True)
SPARE_ORDINARY = Target(title="idle ordinary member: two servers / one", must=1.3, is_ceiling=True)
# It sends no more. The edges of a window of 1,200 s can add one to its 24 rounds of heartbeats and pings.
SPARE_METERED = Target(title="idle metered member: two servers / one", must=1.05, is_ceiling=True)
FAILOVER_FAST = Target(title="the same with fast heartbeats", must=0.5, is_ceiling=True, unit=" s")
STORE_APPEND = Target(title="CPU time of an append, to a server that syncs", must=0.5, is_ceiling=True, unit=" x")
STORE_BACKLOG_TIME = Target(title="time of a fetch, large to small backlog", must=1.25, is_ceiling=True, unit=" x")
STORE_DELAYED_TIME = Target(
    title="time of an append or fetch, many delayed messages to none", must=1.5, is_ceiling=True, unit=" x"
)
STORE_HISTORY_TIME = Target(title="time of a history, large to small log", must=2.0, is_ceiling=True, unit=" x")
STORE_PATTERN_TIME = Target(title="time of a history by a pattern, large to small log", must=2.0, is_ceiling=True, unit=" x")
FOLLOWED_APPEND = Target(title="CPU for an append to a followed log", better_by=round(1 / 1.15, 2), is_ceiling=True)
STORE_FOLLOW_TIME = Target(title="time of a follow with `last`, large to small log", must=2.0, is_ceiling=True, unit=" x")
STORE_BACKLOG_MEMORY = Target(title="memory, large to small backlog", must=1.05, is_ceiling=True, unit=" x")
JOB_START = Target(title="from an append to its job's start, slowest case", must=1.5, goal=1.0, is_ceiling=True, unit=" syncs")
JOBS_IN_CHILDREN = Target(title="short jobs a second, to Celery's prefork pool", must=1.0, goal=3.0, unit=" x")
CELERY_TO_SYNCED_REDIS = Target(title="Celery on Majula, to a Redis that syncs", must=1.0, unit=" x")
CELERY_TO_REDIS = Target(title="Celery on Majula, to a Redis that does not", must=None, goal=1.0, unit=" x")
JOBS_HARMED = Target(title="jobs lost, repeated or alone", must=0, is_ceiling=True)
JOBS_RATE_BACK = Target(title="rate back after an orderly event", must=5, is_ceiling=True, unit=" s")
ROUTINE_ERRORS = Target(title="errors that the event must not cause", must=0, is_ceiling=True)
ROUTINE_LATE = Target(title="last pause ends after ready and linked", must=2, is_ceiling=True, unit=" s")
JETSTREAM_APPEND = Target(title="CPU time of an append, to plain nats-py", must=3, is_ceiling=True, unit=" x")
JETSTREAM_CONSUME = Target(title="CPU time of fetch and settle, to plain nats-py", must=1.5, is_ceiling=True, unit=" x")
JETSTREAM_TAKEOVER = Target(title="appends go on after the leader's death", must=10, is_ceiling=True, unit=" s")
ELECTION = Target(title="p99", must=0.5, is_ceiling=True, unit=" s")
ELECTION_BESIDE_ETCD = Target(title="p99 / median of etcd", must=0.25, is_ceiling=True)
ELECTION_NODE_LOST = Target(title="p99", must=4.5, is_ceiling=True, unit=" s")
HAND_OVERS = Target(title="hand-overs of a lock (half the single puts, if that is less)", must=100.0, unit="/s")
FAIR_TURNS = Target(title="fewest turns of a waiter / most", must=0.9)
SLOW = Target(title="p99 of the others beside one slow subscriber, ratio", must=1.5, is_ceiling=True)
SLOW_NODE = Target(title="p99 of the others beside a node that does not read, ratio", must=1.5, is_ceiling=True)
GROWTH = Target(title="growth under load, late over early", must=5.0, is_ceiling=True, unit=" %")

LOSSY_ONE = Target(title="one download with BBR: tunnel / plain TCP", must=0.8, goal=0.95)
LOSSY_SIX_BBR = Target(title="six downloads, cured by BBR: tunnel / six CUBIC connections", must=0.7, goal=1.0)
LOSSY_SIX_KCP = Target(title="six downloads, cured by KCP: tunnel / six CUBIC connections", must=0.7, goal=1.0)
LOSSY_ADVICE = Target(title="ends at which `majula links` names the cures", must=2)
LOSSY_LATE_ADVICE = Target(title="times that it names them after a cure", must=0, is_ceiling=True)

KCP_SMALL = Target(title="p99 / the better TCP's", must=0.7, is_ceiling=True)
KCP_BESIDE_CUBIC = Target(title="throughput / CUBIC's", must=10.0)
KCP_BESIDE_BBR = Target(title="throughput / BBR's", must=0.6)
KCP_SENT = Target(title="bytes sent for each byte", must=1.2, is_ceiling=True)
KCP_NO_LOSS = Target(title="throughput / the better TCP's", must=0.8)
KCP_HEARTBEAT = Target(title="longest round trip in the control lane", must=150.0, is_ceiling=True, unit=" ms")
KCP_SHARED = Target(title="CUBIC's share of the bottleneck", must=0.25)
KCP_CPU = Target(title="bytes per CPU second / the better TCP's", must=0.2)

BLOCKING_CPU = Target(title="CPU of a blocking publication / paho-mqtt's", must=1.0, goal=0.33, is_ceiling=True)

RETAINED_CPU = Target(title="CPU of the servers for a retained value / Mosquitto's", goal=2.0, is_ceiling=True)

HTTP_PUBLICATION = Target(title="requests/s: a publication / a bare aiohttp handler", must=0.5)

PROXY = (
    Target(title="requests/s: ours / plain nginx", must=0.85),
    PROXY_LINKED,
    Target(title="ours: slowest change, s", must=1.0, is_ceiling=True),
    Target(title="least_connections: slow target / its equal", must=0.4, is_ceiling=True),
    *(Target(title=f"target killed: {what} after, s", must=4.0, is_ceiling=True) for what in ("out", "back")),
    *(
        Target(title=f"{who} killed: longest time without an answer, s", must=2.0, is_ceiling=True)
        for who in ("proxy_manager", "nginx master", "tunnel")
    ),
)

UPLOAD = Target(title="rate of an upload: HTTP/2 / HTTP/1.1", must=0.7)

BALANCE_IDLE = Target(title="during the other work: answers of the idle service / of the busy one", must=2.0)
BALANCE_LEVEL = Target(title="after it: the smaller share / the larger", must=0.8)
BALANCE_RELOADS = Target(title="new workers of nginx", must=0.0, is_ceiling=True)
