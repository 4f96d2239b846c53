"""What happens to the nodes of `mesh`: single changes, each with its time and its messages, and storms; seed after seed."""

from __future__ import annotations

import gc
import os
import traceback
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import lru_cache, partial
from statistics import fmean, median
from typing import NoReturn
from unittest.mock import patch

import msgspec

from majula.routing.announcements import read
from majula.routing.link_state import decode_links
from majula.routing.replicas import decode_part
from majula.tables.mesh import mesh_key

from .correspondence import Stream
from .mesh import RoutingPlan, World, ends
from .network import SimulationFailure

SETTLE_S = 5.0
MESSAGES_A_LINK = 4


@dataclass
class RoutingOutcome:
    """What a run measured. joined_s: until all nodes knew all, from nothing. settled_s, messages: of each single change, the
    seconds until the last table changed, and the most that crossed one link; session: over a link that came up; received: private
    messages between clients."""

    nodes: int = 0
    steps: int = 0
    joined_s: float = 0.0
    settled_s: list[float] = field(default_factory=list)
    messages: list[int] = field(default_factory=list)
    mean: list[float] = field(default_factory=list)
    session: int = 0
    received: int = 0

    def __str__(self) -> str:
        settled = max(self.settled_s, default=0.0)
        mean = sum(self.mean) / max(len(self.mean), 1)
        return (
            f"{self.nodes} nodes: all joined in {self.joined_s:.2f} s; {len(self.settled_s)} changes settled in {settled:.2f} s"
            f" at most; messages a link and change: {max(self.messages, default=0)} at most, {mean:.2f} on average;"
            f" {self.session} over a link that joins; {self.received:,} private messages"
        )


class _Run:
    def __init__(self, plan: RoutingPlan, trace: Callable[[str], None] | None) -> None:
        self.plan = plan
        self.world = World(plan, trace)
        self.outcome = RoutingOutcome(nodes=plan.nodes)
        self.seed: int | None = None

    def play(self) -> RoutingOutcome:
        """All of it, from one seed."""
        self.join()
        return self.go_on()

    def join(self) -> None:
        """From nothing until all know all."""
        world, plan = self.world, self.plan
        self._build()
        world.run(2.0 + SETTLE_S + plan.nodes / 200)
        self._check("the first join")
        self.outcome.joined_s = world.changed_at

    def go_on(self, seed: int | None = None) -> RoutingOutcome:
        """Changes and storms; by another seed than the mesh was made from, where one is given."""
        if seed is not None:
            self.seed = seed
            self.world.random.seed(seed)
        try:
            return self._go_on()
        except SimulationFailure:
            raise
        except Exception as error:
            self._fail(f"{type(error).__name__}: {error}", error)

    def _go_on(self) -> RoutingOutcome:
        world, plan = self.world, self.plan
        names = sorted(world.nodes)
        for _ in range(plan.streams):
            stream = Stream(world, *world.random.sample(names, 2))
            world.streams.append(stream)
            for name in (stream.source, stream.target):
                if world.nodes[name].gateway is None:
                    world.nodes[name].serve()
        world.run(world.now + 1.0)
        for number in range(plan.changes):
            self._single(number)
        for number in range(plan.storms):
            self._storm(number)
        self.outcome.steps = world.steps
        self.outcome.received = sum(stream.received for stream in world.streams)
        return self.outcome

    def _build(self) -> None:
        world, chance = self.world, self.world.random
        names = list(world.nodes)
        for name in names:
            node = world.nodes[name]
            for key in range(self.plan.keys):
                node.wants[f"topic.{chance.randrange(1_000)}.{key}"] = b"\x92\xc3\x80"
            node.start(is_new_boot=True)
        pairs: set[tuple[str, str]] = set()
        for number, name in enumerate(names[1:], start=1):
            pairs.add(ends(name, names[chance.randrange(max(0, number // 3), number)] if number > 3 else names[0]))
        while len(pairs) < min(2 * len(names), len(names) * (len(names) - 1) // 2):
            one, other = chance.sample(names, 2)
            pairs.add(ends(one, other))
        for one, other in sorted(pairs):
            delay_s = chance.uniform(0.001, 0.004)
            world.links[one, other] = delay_s
            world.at(chance.uniform(0.0, self.plan.join_s), partial(world.join, one, other))

    def _single(self, number: int) -> None:
        """One change in a network without faults: how long, and how many messages."""
        world, chance = self.world, self.world.random
        began = world.now
        world.sent.clear()
        world.changed_at = began
        what = chance.choice(("cut", "join", "want", "unwant", "sync"))
        alive = sorted(world.alive)
        down = sorted(pair for pair in world.links if pair not in world.alive)
        self._talk(2.0)
        extra_s = 0.0
        joined: tuple[str, str] | None = None
        if what == "join" and down:
            joined = chance.choice(down)
            world.join(*joined)
        elif what in ("cut", "join"):
            world.cut(*chance.choice(alive))
            extra_s = 1.0  # until both ends have found out
        else:
            self._want(what)
        world.run(began + SETTLE_S + extra_s)
        self._check(f"change {number} ({what})")
        if joined is not None:
            # It carries the beginning of a session besides: greetings, and what each side holds.
            self.outcome.session = max(self.outcome.session, world.sent.pop(joined))
        busiest = max(world.sent.values(), default=0)
        self.outcome.settled_s.append(world.changed_at - began)
        self.outcome.messages.append(busiest)
        self.outcome.mean.append(sum(world.sent.values()) / max(len(world.alive), 1))
        if busiest > MESSAGES_A_LINK:
            pair = max(world.sent, key=lambda pair: world.sent[pair])
            self._fail(f"{busiest} messages over the link {pair} for one change ({what})")

    def _talk(self, seconds: float) -> None:
        for stream in self.world.streams:
            stream.talk(self.world.now + seconds)

    def _want(self, what: str) -> None:
        world, chance = self.world, self.world.random
        names = sorted(name for name, node in world.nodes.items() if node.core is not None)
        node = world.nodes[chance.choice(names)]
        if what == "unwant" and node.wants:
            node.want(chance.choice(sorted(node.wants)), None)
            return
        subject = f"topic.{chance.randrange(1_000)}.{chance.randrange(9)}"
        is_urgent = what == "sync"
        value = msgspec.msgpack.encode((True, chance.randrange(1 << 30)))
        node.numbers[subject] = node.version + 1
        node.waiting[node.version + 1] = world.now
        node.want(subject, value, is_urgent=is_urgent)
        if not is_urgent:
            node.waiting.pop(node.version, None)

    def _storm(self, number: int) -> None:
        """Many changes at once, in a network that loses, doubles and reorders."""
        world, chance = self.world, self.world.random
        world.loss, world.duplicates, world.reorder = self.plan.loss, 0.05, 0.1
        for _ in range(12):
            what = chance.choice(("cut", "cut", "join", "join", "kill", "start", "router", "want", "sync", "unwant", "split"))
            self._talk(2.0)
            names = sorted(name for name, node in world.nodes.items() if node.core is not None)
            dead = sorted(name for name, node in world.nodes.items() if node.core is None)
            down = sorted(pair for pair in world.links if pair not in world.alive)
            if what == "cut" and world.alive:
                world.cut(*chance.choice(sorted(world.alive)))
            elif what == "join" and down:
                world.join(*chance.choice(down))
            elif what == "kill" and len(names) > 2:
                world.kill(chance.choice(names))
            elif what == "start" and dead:
                world.start(chance.choice(dead))
            elif what == "router":
                world.restart_router(chance.choice(names))
            elif what == "split":
                half = set(chance.sample(names, len(names) // 2))
                for one, other in sorted(world.alive):
                    if (one in half) != (other in half):
                        world.cut(one, other)
            elif what in ("want", "sync", "unwant"):
                self._want(what)
            world.run(world.now + chance.uniform(0.0, 1.5))
            for problem in world.bounds():
                self._fail(problem)
        world.loss = world.duplicates = world.reorder = 0.0
        for name in sorted(name for name, node in world.nodes.items() if node.core is None):
            world.start(name)
        for pair in sorted(world.links):
            if chance.random() < 0.8:
                world.join(*pair)
        # What was resent for the last time before the storm ended may wait for its turn; flapping links for theirs.
        world.run(world.now + 3 * SETTLE_S)
        self._check(f"storm {number}")

    def _check(self, what: str) -> None:
        for problem in self.world.problems():
            self._fail(f"after {what}: {problem}")
        if self.world.missed:
            self._fail(f"after {what}: interest was said to be in force everywhere and was not, {self.world.missed} times")

    def _fail(self, text: str, cause: Exception | None = None) -> NoReturn:
        plan, world = self.plan, self.world
        seeds = f"--seed {plan.seed:#x}" if self.seed is None else f"--mesh {plan.seed:#x} --seed {self.seed:#x}"
        raise SimulationFailure(
            f"FAILED routing: {text}, at step {world.steps:,}, t = {world.now:.3f} s\n"
            f"replay:  python -m tests.simulation routing {seeds} --nodes {plan.nodes} --changes {plan.changes}"
            f" --storms {plan.storms} --trace"
        ) from cause


def run(plan: RoutingPlan, *, trace: bool = False) -> RoutingOutcome:
    """One run.

    Raises:
        SimulationFailure: something does not hold; the text says how to see it again.
    """
    with _shared():
        return _Run(plan, print if trace else None).play()


def run_from(plan: RoutingPlan, seeds: Sequence[int], *, trace: bool = False) -> tuple[list[RoutingOutcome], int]:
    """Make one mesh, and let each seed go on from it in a process of its own: joining is most of the work where nodes are many.

    Returns:
        What each seed measured, and how many failed; each has said so.
    """
    with _shared():
        made = _Run(plan, print if trace else None)
        made.join()
        print(f"mesh {plan.seed:#x}: {plan.nodes} nodes, all joined in {made.outcome.joined_s:.2f} s", flush=True)
        outcomes: list[RoutingOutcome] = []
        for seed in seeds:
            reader, writer = os.pipe()
            child = os.fork()
            if child == 0:
                try:
                    outcome = made.go_on(seed)
                    print(f"seed {seed:#x}: {outcome}", flush=True)
                    os.write(writer, msgspec.msgpack.encode(outcome))
                except SimulationFailure as failure:
                    print(failure, flush=True)
                    if failure.__cause__ is not None:
                        traceback.print_exception(failure.__cause__)
                finally:
                    os._exit(0)
            os.close(writer)
            with open(reader, "rb") as pipe:
                said = pipe.read()
            os.waitpid(child, 0)
            if said:
                outcomes.append(msgspec.msgpack.decode(said, type=RoutingOutcome))
        return outcomes, len(seeds) - len(outcomes)


def row(outcomes: Sequence[RoutingOutcome]) -> str:
    """The row of the printed table that these runs give."""
    settled = sorted(seconds for outcome in outcomes for seconds in outcome.settled_s)
    mean = [share for outcome in outcomes for share in outcome.mean]
    if not settled:
        return ""
    return (
        f"| {outcomes[0].nodes:,} | {len(outcomes)} | {len(settled)} | {median(settled):.2f} s | {settled[-1]:.2f} s"
        f" | {fmean(mean):.1f} | {max(max(outcome.messages) for outcome in outcomes if outcome.messages)} |"
    )


@contextmanager
def _shared() -> Iterator[None]:
    """What a thousand nodes read alike is read once, and shared as what it is: never changed. And nothing is looked through for
    cycles: there are none worth it among a thousand routers, and a forked process would copy all of them."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        with (
            patch("majula.routing.origins.read", lru_cache(maxsize=100_000)(read)),
            patch("majula.routing.origins.decode_links", lru_cache(maxsize=100_000)(decode_links)),
            patch("majula.routing.mesh_tables.decode_part", lru_cache(maxsize=100_000)(decode_part)),
            patch("majula.routing.mesh_tables.mesh_key", lru_cache(maxsize=100_000)(mesh_key)),
        ):
            yield
    finally:
        if was_enabled:
            gc.enable()
