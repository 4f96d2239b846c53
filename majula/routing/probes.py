"""Questions to other nodes that take time: PING (does it answer?) and TRACE (which path leads to it?).

A probe ends when it is answered, when its node becomes unreachable, or after its timeout. So every caller gets exactly one
answer.
"""

from __future__ import annotations

from math import inf
from typing import Final

from msgspec import Struct

from majula.errors import DeadlineExceeded, NoSuchNode, Unavailable
from majula.routing.effects import Answer
from majula.routing.forwarding import Hop
from majula.routing.operations import PingAnswer, TraceAnswer, TraceHop
from majula.routing.router_messages import Ping
from majula.wire.mesh import HOPS, Trace

# Open probes of each kind.
PROBES: Final = 256


class _Probe(Struct, frozen=True):
    """A question that waits for its answer."""

    asker: object
    target: str
    began_at: float
    deadline: float


class Probes:
    """The open probes of this node. The caller sends the messages."""

    def __init__(self, node_id: str) -> None:
        self._node_id = node_id
        self._pings: dict[int, _Probe] = {}
        self._traces: dict[int, _Probe] = {}
        self._count = 0

    def ping(self, asker: object, target: str, hop: Hop | None, wait_s: float, now: float) -> Ping | Answer:
        """Begin a PING. Returns the message to send to the target, or the answer if it is known already. hop: how the target
        is reached; None: it is not."""
        if target == self._node_id:
            return Answer(asker, PingAnswer(target, 0.0))
        refusal = _refusal(asker, target, hop, self._pings)
        return refusal if refusal is not None else Ping(self._begin(self._pings, asker, target, wait_s, now))

    def trace(self, asker: object, target: str, hop: Hop | None, wait_s: float, now: float) -> Trace | Answer:
        """Begin a TRACE. Returns the message to send, or the answer if it is known already."""
        if target == self._node_id:
            return Answer(asker, TraceAnswer(target, 0.0, (TraceHop(target, 0.0),)))
        refusal = _refusal(asker, target, hop, self._traces)
        if refusal is not None:
            return refusal
        return Trace(self._begin(self._traces, asker, target, wait_s, now), HOPS, self._node_id, target)

    def ponged(self, origin: str, number: int, hop: Hop | None, now: float) -> list[Answer]:
        """A node has answered a PING."""
        probe = self._pings.get(number)
        if probe is None or probe.target != origin:
            return []
        del self._pings[number]
        rtt_ms = 1_000 * (now - probe.began_at)
        return [Answer(probe.asker, PingAnswer(origin, round(rtt_ms, 3), hop.hops if hop is not None else 0))]

    def traced(self, trace: Trace) -> list[Answer]:
        """A TRACE has come back."""
        probe = self._traces.get(trace.number)
        if probe is None or not trace.is_reply or trace.destination != probe.target:
            return []
        del self._traces[trace.number]
        return [Answer(probe.asker, trace_answer(trace))]

    def unreached(self, node: str) -> list[Answer]:
        """A node has become unreachable."""
        return [
            Answer(probes.pop(at).asker, NoSuchNode(f"{node} cannot be reached any more", node=node))
            for probes in (self._pings, self._traces)
            for at in [at for at, probe in probes.items() if probe.target == node]
        ]

    def next_deadline(self) -> float:
        return min((probe.deadline for probe in (*self._pings.values(), *self._traces.values())), default=inf)

    def timer(self, now: float) -> list[Answer]:
        """The answers for probes that have timed out."""
        answers: list[Answer] = []
        for probes, what in ((self._pings, "no sign of life"), (self._traces, "the trace has not come back")):
            for at in [at for at, probe in probes.items() if now >= probe.deadline]:
                probe = probes.pop(at)
                error = DeadlineExceeded(f"{what} of {probe.target} in {probe.deadline - probe.began_at:g} s")
                answers.append(Answer(probe.asker, error))
        return answers

    def _begin(self, probes: dict[int, _Probe], asker: object, target: str, wait_s: float, now: float) -> int:
        self._count += 1
        probes[self._count] = _Probe(asker, target, now, now + wait_s)
        return self._count


def _refusal(asker: object, target: str, hop: Hop | None, probes: dict[int, _Probe]) -> Answer | None:
    if hop is None:
        return Answer(asker, NoSuchNode(f"no path leads to a node {target[:128]!r}", node=target[:128]))
    if len(probes) >= PROBES:
        return Answer(asker, Unavailable("too many of these questions are under way", retry_after_s=1.0))
    return None


def trace_answer(trace: Trace) -> TraceAnswer:
    """The nodes on the way out with their round-trip times, and the way back if it was another one.

    The first and the last timestamp are of the node that asked. A node that is on both ways has two timestamps of the same
    clock. The time between them was spent behind it, and the rest is the round trip to it. So the clocks of different nodes
    need not agree.
    """
    stamps = trace.stamps
    names = [node for node, _ in stamps]
    total_ms = stamps[-1][1] - stamps[0][1] if len(stamps) > 1 else 0.0
    turn = names.index(trace.destination) if trace.destination in names else len(names) - 1
    out = names[: turn + 1]
    back = names[turn + 1 :]
    last_ms = dict(stamps[turn + 1 :])
    hops: list[TraceHop] = []
    for node, at_ms in stamps[: turn + 1]:
        if node == trace.destination:
            rtt_ms = total_ms
        elif node == trace.origin:
            rtt_ms = 0.0
        elif node in last_ms:
            rtt_ms = total_ms - (last_ms[node] - at_ms)
        else:
            rtt_ms = -1.0
        hops.append(TraceHop(node, round(rtt_ms, 3)))
    is_other_way = back != out[-2::-1] if len(out) > 1 else False
    return TraceAnswer(trace.destination, round(total_ms, 3), tuple(hops), tuple(back) if is_other_way else ())
