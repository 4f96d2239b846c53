"""Two ends of a KCP conversation, on a path that loses, doubles and reorders, while the path fails and the ends stall.

An end runs only when a datagram arrives, its program writes, or its own deadline is reached, so a missing deadline shows as a
stall. The seed chooses the path; of the plan, `loss` is the mean over all seeds.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from random import Random

from msgspec.structs import replace

from majula.kcp.conversation import Conversation
from majula.kcp.segments import DATAGRAM_BYTES, MASK
from tests.clocks import Progress
from tests.netns.path import Impairment, Path
from tests.simulation.network import SimulationFailure
from tests.simulation.node import Outcome, Plan

_EPISODES = 12
_TIMEOUT_S = 120.0


class End:
    """A conversation with its program. path: of what it sends. pause_s: how long it waits for a processor after each turn."""

    def __init__(self, name: str, now: float, first: int) -> None:
        self.name = name
        self.conversation = Conversation(1, now, first=first)
        self.path = Path(name)
        self.written, self.received = bytearray(), bytearray()
        self.stalled_until = now
        self.pause_s: Callable[[], float] = lambda: 0.0
        self.buffer_datagrams: int | None = None  # of its socket: more do not wait for one turn
        self.sent_bytes = self._taken = 0

    def next_at(self, incoming: Path) -> float:
        can_write = self._taken < len(self.written) and self.conversation.room_bytes > 0
        due_at = -inf if can_write else min(self.conversation.next_deadline(), incoming.next_deadline())
        return max(due_at, self.stalled_until)

    def step(self, incoming: Path, now: float) -> None:
        conversation = self.conversation
        for datagram in incoming.due(now)[: self.buffer_datagrams]:
            assert conversation.receive(datagram), "a datagram of the peer counts as invalid"
        self.received += conversation.read()
        data = bytes(self.written[self._taken : self._taken + max(0, conversation.room_bytes)])
        self._taken += len(data)
        conversation.write(data)
        for datagram in conversation.datagrams_to_send(now):
            assert len(datagram) <= DATAGRAM_BYTES, "a datagram is too long"
            self.sent_bytes += len(datagram)
            self.path.offer(datagram, now)
        if self._taken == len(self.written):
            conversation.sender.note_idle()
        assert conversation.next_deadline() > now, "a deadline in the past would spin"
        self.stalled_until = now + self.pause_s()


class Pair:
    """The ends `a` and `b` in virtual time. Add to an end's `written`, then `run` or `finish`."""

    def __init__(self, impairment: Impairment, *, seed: int = 0, now: float = 0.0, first: int = 0, trace: bool = False) -> None:
        self.now, self.steps, self._trace = now, 0, trace
        self.last_step: int | None = None
        self.a, self.b = End(f"a{seed}", now, first), End(f"b{seed}", now, first)
        self.impair(impairment)

    def impair(self, impairment: Impairment) -> None:
        self.a.path.impair(impairment)
        self.b.path.impair(impairment)

    def run(self, seconds: float) -> None:
        until = self.now + seconds
        self._run_until(until)
        self.now = until

    def finish(self) -> None:
        """Run until nothing more happens; then everything must have arrived."""
        self._run_until(self.now + _TIMEOUT_S)
        if self.steps == self.last_step:
            return
        for source, target in ((self.a, self.b), (self.b, self.a)):
            assert source.written.startswith(target.received), f"{target.name} has received other bytes than were sent"
            assert len(source.written) == len(target.received), f"{source.name} stalls after {len(target.received)} bytes"
            assert source.conversation.sender.is_done, f"{source.name} still waits for acknowledgements"

    def _run_until(self, until: float) -> None:
        progress = Progress()
        while self.steps != self.last_step:
            progress.check(self.now)
            a_at, b_at = self.a.next_at(self.b.path), self.b.next_at(self.a.path)
            at, end, other = (a_at, self.a, self.b) if a_at <= b_at else (b_at, self.b, self.a)
            if at > until:
                return
            self.now, self.steps = max(self.now, at), self.steps + 1
            end.step(other.path, self.now)
            if self._trace:
                pace = end.conversation.sender.rate.pace
                print(f"{self.now:10.4f} {end.name} sent {end.sent_bytes} received {len(end.received)} pace {pace:.0f}")


def run(plan: Plan, *, until: int | None = None, trace: bool = False) -> Outcome:
    """One run. Its score is the number of bytes that arrived."""
    random = Random(plan.seed)
    impairment = Impairment(
        delay_ms=random.choice((0.1, 5, 25, 150, 1_500)),
        jitter_ms=random.choice((0, 2, 30)),
        loss=random.uniform(0, 2 * plan.loss),
        duplicate=random.uniform(0, 0.1),
        reorder=random.uniform(0, 0.2),
        reorder_ms=random.choice((1, 10, 300)),
        rate_bit_s=random.choice((0, 64e3, 1e6, 50e6)),
        queue_bytes=random.choice((8_000, 256_000)),
    )
    # Sequence numbers and time stamps wrap around in most runs.
    began = MASK / 1e3 - random.random()
    pair = Pair(impairment, seed=plan.seed, now=began, first=MASK - random.randrange(100), trace=trace)
    pair.last_step = until
    try:
        for _ in range(_EPISODES):
            for end in (pair.a, pair.b):
                end.written += random.randbytes(random.randrange(random.choice((1, 200, 5_000, 100_000))))
                end.path.impair(replace(impairment, loss=1.0) if random.random() < 0.1 else impairment)
                if random.random() < 0.1:
                    end.stalled_until = pair.now + random.uniform(0, 3)
            pair.run(random.uniform(0, random.choice((0.01, 0.3, 5.0, 20.0))))
        pair.impair(impairment)
        pair.finish()
    except AssertionError as failure:
        replay = f"python -m tests.simulation kcp --seed {plan.seed:#x} --loss {plan.loss} --trace"
        raise SimulationFailure(f"{failure}\nreplay:  {replay}") from failure
    return Outcome(pair.steps, pair.now - began, len(pair.a.received) + len(pair.b.received), lives=2)


def carry(pair, size):
    """The bits a second at which so many bytes arrive."""
    began = pair.now
    pair.a.written += Random(size).randbytes(size)
    pair.finish()
    return 8 * size / (pair.now - began)
