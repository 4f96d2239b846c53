"""A simulation of the pacer: senders return from a stall, and go on publishing."""

from __future__ import annotations

import heapq
from dataclasses import dataclass
from math import inf
from random import Random

from majula.gateway.mesh.kept import MAX_KEPT_BYTES
from majula.gateway.mesh.pacing import Pacer
from majula.wire.frames import encode_frame, encode_run
from majula.wire.headers import Publish

STEPS_PER_S = 50


@dataclass(frozen=True)
class Flow:
    """The publications of one program. It sends `bunch` bodies at once, each with `frames` frames of `run` messages."""

    sender: str
    size: int
    bunches_per_s: float
    bunch: int = 1
    frames: int = 1
    run: int = 1

    def body(self):
        return encode_frame(Publish("t"), encode_run([bytes(self.size)] * self.run)) * self.frames


class CatchUp:
    """One finished run. The publications of `stall_s` come at 0, and the new ones follow.

    Attributes:
        paced_s: how long the pace alone takes for those that were held up.
        ended_at: when no publication waited any more, or `inf` if they still did after twice that time.
    """

    def __init__(self, flows, pace, *, stall_s, seed):
        self._pacer = Pacer()
        self._pace = pace
        self._bodies = {flow: flow.body() for flow in flows}
        self._now = 0.0
        chance = Random(seed)

        messages = 0
        for _, flow in _arrivals(flows, stall_s, chance):
            self._pacer.add(flow.sender, self._bodies[flow], pace)
            messages += flow.frames * flow.run
        self._deliver(0.0)
        self.paced_s = self._pacer.bytes / pace.bytes_per_s + messages / (STEPS_PER_S * pace.burst_messages)
        self.ended_at = self._run(_arrivals(flows, 2 * self.paced_s + 3, chance))

    def _run(self, arrivals):
        for at, flow in arrivals:
            while self._pacer.due_at <= at:
                self._deliver(self._pacer.due_at)
            if not self._pacer.backlogs:
                return self._now
            # A sender without a backlog does not use the pacer.
            if flow.sender in self._pacer.backlogs:
                self._pacer.add(flow.sender, self._bodies[flow], self._pace, is_new=True)
                self._deliver(at)
        return inf

    def _deliver(self, now):
        self._now = now
        list(self._pacer.take_due(self._pace, MAX_KEPT_BYTES, now))


def _arrivals(flows, length_s, chance):
    """Yield the time and the flow of each body, in the order of time."""

    def arrivals_of(flow):
        at = 0.0
        while at < length_s:
            yield from [(at, flow)] * flow.bunch
            at += chance.uniform(0.8, 1.2) / flow.bunches_per_s

    return heapq.merge(*map(arrivals_of, flows), key=lambda arrival: arrival[0])
