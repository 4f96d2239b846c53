"""Quiet meshes whose parts are cut off for a second to an hour, often until just when a router's timer is due.

No cost, load or certificate changes here, so no new announcement hides one that is missing. After each absence every node must
hold the LINKS, LOAD and STATE of every other one. In the end some nodes die, and all must forget them although links flap.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial

from majula.routing.announcements import LINKS, LOAD, STATE
from majula.routing.anti_entropy import COALESCE_LOAD_S, MAX_RESEND_S
from majula.routing.flooding import HOLE_S, WANT_S
from majula.routing.link_state import Load
from majula.routing.node import CHECK_S
from majula.routing.reach import AWAY_S, COMPUTE_S

from .mesh import RoutingPlan, World, ends
from .network import SimulationFailure

ABSENCES = 4
RETURN_S = 10.0
HOUR_S = 3_600.0
TIMERS_S = (CHECK_S, WANT_S, MAX_RESEND_S, HOLE_S, AWAY_S, 2 * AWAY_S)
VALUE = b"\x92\xc3\x80"


def missing_announcements(world: World) -> Iterator[str]:
    """What a node lacks of the announcements of the nodes that it is connected with."""
    for component in world.components():
        held = {name: core.origins for name in sorted(component) if (core := world.nodes[name].core) is not None}
        for origin, own in held.items():
            for stream, title in ((LINKS, "LINKS"), (LOAD, "LOAD"), (STATE, "STATE")):
                for name, origins in held.items():
                    if origins.position((origin, stream)) != own.position((origin, stream)):
                        yield f"{name} lacks {title} of {origin}"


def announce_once(world: World) -> None:
    """Each node announces a subscription and a load, and then has nothing more to say."""
    for name, node in world.nodes.items():
        assert node.core is not None
        node.core.load_changed(Load(0.0, is_overdue=True), world.now)  # an overdue load is not repeated
        node.want(f"of.{name}", VALUE)
    world.run(world.now + RETURN_S)


class _History:
    def __init__(self, seed: int, *, trace: bool) -> None:
        self._seed = seed
        self._world = World(RoutingPlan(seed=seed, nodes=3 + seed % 8), print if trace else None)
        self._chance = self._world.random
        self._names = list(self._world.nodes)

    def play(self) -> None:
        self._build()
        for _ in range(ABSENCES):
            self._absence()
        self._deaths()

    def _build(self) -> None:
        """A chain, a star or a tree, some with further links."""
        world, chance, names = self._world, self._chance, self._names
        for node in world.nodes.values():
            node.start(is_new_boot=True)
            self._wait(chance.uniform(0.0, CHECK_S))  # so the routers' timers are not in step
        parents = chance.choice((slice(-1, None), slice(1), slice(None)))
        pairs = {ends(name, chance.choice(names[:number][parents])) for number, name in enumerate(names) if number}
        for _ in range(chance.choice((0, 0, 1, len(names)))):
            pairs.add(ends(*chance.sample(names, 2)))
        for pair in sorted(pairs):
            world.join(*pair, chance.choice((0.001, 0.025, 0.1)))
        announce_once(world)
        self._check_views("the first join")

    def _absence(self) -> None:
        world, chance = self._world, self._chance
        began = world.now
        is_lossy = chance.random() < 0.25
        world.loss = 0.3 if is_lossy else 0.0
        pairs = self._partition()
        if chance.random() < 0.3:
            self._wait(chance.choice((CHECK_S, AWAY_S)) * chance.random())
            pairs += self._partition()
        if chance.random() < 0.3:
            world.nodes[chance.choice(self._names)].want(f"since.{world.steps}", VALUE)
        self._stay_away()
        away_s = world.now - began
        world.loss = 0.0
        spread_s = chance.choice((0.0, 0.0, CHECK_S))
        for pair in pairs:
            world.at(world.now + chance.uniform(0.0, spread_s), partial(world.join, *pair))
        self._wait(2 * RETURN_S if is_lossy else RETURN_S)
        self._check_views(f"an absence of {away_s:.3f} s")

    def _partition(self) -> list[tuple[str, str]]:
        """Cut off one node, or the last ones. Returns the links that have ended."""
        first = self._chance.randrange(1, len(self._names))
        part = self._chance.choice(([self._chance.choice(self._names)], self._names[first:]))
        pairs = [pair for pair in sorted(self._world.alive) if (pair[0] in part) != (pair[1] in part)]
        for pair in pairs:
            self._world.cut(*pair)
        return pairs

    def _stay_away(self) -> None:
        chance = self._chance
        match chance.choice(("any", "timer", "expiry", "expiry")):
            case "any":
                self._wait(min(HOUR_S ** chance.uniform(0.0, 1.05), HOUR_S))
            case "timer":
                self._wait(chance.choice(TIMERS_S) + chance.uniform(0.0, 2 * CHECK_S))
            case _:
                self._until_expiry()

    def _until_expiry(self) -> None:
        """Wait until a router is about to forget a node, so that the news of the return race with its timer."""
        world, chance = self._world, self._chance
        self._wait(2 * CHECK_S)
        core = world.nodes[chance.choice(self._names)].core
        assert core is not None
        due_at = max(core.reach.away.values(), default=world.now) + AWAY_S
        world.run(max(world.now, due_at - CHECK_S))
        expires_at = core.next_deadline() + CHECK_S
        lead_s = chance.choice((3 * COMPUTE_S, COALESCE_LOAD_S, CHECK_S)) * chance.random()
        world.run(max(world.now, min(expires_at, due_at + CHECK_S) - lead_s))

    def _deaths(self) -> None:
        """Nodes die together, so their last LINKS name each other. Each new session offers them to a router again."""
        world, chance = self._world, self._chance
        dead = self._names[chance.randrange(2, len(self._names)) :]
        for name in dead:
            world.kill(name)
        self._wait(AWAY_S / 2)
        world.restart_router(self._names[0])  # it learns of the dead now, and holds them for longer than the others
        until = world.now + 1.5 * AWAY_S
        while world.now < until:
            pair = chance.choice(sorted(world.alive))
            world.cut(*pair)
            self._wait(CHECK_S)
            world.join(*pair)
            self._wait(RETURN_S)
        self._check("the deaths", world.problems())
        for name, node in world.nodes.items():
            if node.core is not None:
                self._check("the deaths", [f"{name} still holds {other}" for other in dead if node.core.origins.get(other)])

    def _wait(self, seconds: float) -> None:
        self._world.run(self._world.now + seconds)

    def _check_views(self, what: str) -> None:
        self._check(what, missing_announcements(self._world))
        self._check(what, self._world.problems())

    def _check(self, what: str, problems: Iterable[str]) -> None:
        for problem in problems:
            raise SimulationFailure(
                f"FAILED absences: after {what}: {problem}, at t = {self._world.now:.3f} s\n"
                f"replay:  python -m tests.simulation absences --seed {self._seed:#x} --trace"
            )


def run(seed: int, *, trace: bool = False) -> None:
    """One history.

    Raises:
        SimulationFailure: something does not hold; the text says how to see it again.
    """
    _History(seed, trace=trace).play()
