"""Publications between nodes through stalls, resets, cuts of up to an hour, and restarts: late or told, never silently lost.

A run builds a small mesh (`outage_nodes`, `outage_links`) with publishers and subscribers (`outage_clients`), and plays some
episodes. An episode has one to four faults, which may overlap. When they are over and the mesh is calm again, `outage_promise`
judges what each subscriber has got. Some publishers fall silent during the faults, so that no later message reveals a gap.
"""

from __future__ import annotations

import traceback
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from random import Random

from majula import roles
from majula.gateway.settings import CATCH_UP_S
from majula.link.heartbeat import STALL_S
from majula.link.settings import DEAD_AFTER_S
from majula.messages.base import Role
from majula.routing.reach import AWAY_S

from .mesh import RoutingPlan, World
from .network import SimulationFailure
from .outage_clients import Publication, Publisher, Subscriber
from .outage_links import Line
from .outage_nodes import Gateway, Node
from .outage_promise import Crash, Episode

EPISODES = 3
HOUR_S = 3_600.0
TOPICS = ("heat.value", "door.value", "alarm.value")
TOPOLOGIES = {"pair": ("ab",), "line": ("ab", "bc"), "star": ("ab", "ac", "ad"), "triangle": ("ab", "bc", "ac")}
# A link stalls and ends, a starting gateway stops waiting, kept frames age, and a router forgets a node.
TIMERS_S = (DEAD_AFTER_S, STALL_S, 30.0, 2 * STALL_S, AWAY_S, STALL_S + AWAY_S)
# So long after the last fault, every publication and notice must have come. A dialer may pause for 10 s, and a gateway may then
# wait 20 s for a missing frame.
CALM_S = 45.0
# Dense publishers are active for so long before and after each beginning and end of a fault.
BUSY_S = 4.0


@dataclass(frozen=True)
class Profile:
    """What a run may do. is_bounded: an episode ends within `catch_up_s`. has_crashes: gateways and nodes restart."""

    catch_up_s: float = CATCH_UP_S
    is_bounded: bool = False
    has_crashes: bool = False


# Seeds take these in turn.
PROFILES = (
    Profile(is_bounded=True),
    Profile(),
    Profile(is_bounded=True, has_crashes=True),
    Profile(has_crashes=True),
    Profile(catch_up_s=0.0),
    Profile(catch_up_s=0.0, has_crashes=True),
)


@dataclass(frozen=True)
class Outcome:
    steps: int
    published: int
    delivered: int
    notices: int


class _History:
    def __init__(self, seed: int, *, trace: bool) -> None:
        self._profile = PROFILES[seed % len(PROFILES)]
        self._world = World(RoutingPlan(seed=seed, nodes=0), print if trace else None)
        # The plan has a generator of its own, so that a seed has the same faults after a change of the product.
        self._chance = Random(f"plan {seed}")
        self._nodes: dict[str, Node] = {}
        self._lines: list[Line] = []
        self._log: list[Publication] = []
        self._publishers: dict[tuple[str, Role], Publisher] = {}
        self._subscribers: list[Subscriber] = []
        self._episode = Episode(self._log, self._profile.catch_up_s, 0.0)

    def play(self) -> Outcome:
        self._build()
        for _ in range(EPISODES):
            self._play_episode()
        delivered = sum(len(subscriber.received) for subscriber in self._subscribers)
        notices = sum(len(subscriber.notices) for subscriber in self._subscribers)
        return Outcome(self._world.steps, len(self._log), delivered, notices)

    def _build(self) -> None:
        chance = self._chance
        topology = chance.choice(("pair", "pair", *TOPOLOGIES))  # In a pair, the faults meet most often.
        self._world.note(f"PLAN {topology}, {self._profile}")
        for name in sorted(set("".join(TOPOLOGIES[topology]))):
            self._add_node(name)
        for pair in TOPOLOGIES[topology]:
            dialer, listener = chance.sample(pair, 2)
            self._lines.append(Line(self._nodes[dialer], self._nodes[listener]))
        for node in self._nodes.values():
            self._world.at(chance.random(), node.boot)
        self._world.run(chance.choice((10.0, CALM_S)))

    def _add_node(self, name: str) -> None:
        chance = self._chance
        node = Node(self._world, name, lag_s=chance.choice((0.001, 0.02, 0.1)))
        self._nodes[name] = node
        topics = chance.sample(TOPICS, chance.choice((0, 1, 2, 2, 3)))
        self._world.note(f"PLAN {name} subscribes to {topics}")
        for role in ("gateway:1", "gateway:2")[: chance.choice((1, 1, 2))]:
            self._publishers[name, role] = Publisher(self._log)
            on_serving = partial(self._connect_clients, topics)
            node.factories[role] = partial(Gateway, catch_up_s=self._profile.catch_up_s, on_serving=on_serving)

    def _connect_clients(self, topics: list[str], gateway: Gateway) -> None:
        if topics:
            self._subscribers.append(Subscriber(gateway, topics))
        self._publishers[gateway.node.name, gateway.role].connect(gateway)

    def _play_episode(self) -> None:
        world = self._world
        world.note("PLAN an episode begins")
        for subscriber in self._subscribers:
            subscriber.active_at = dict.fromkeys(self._nodes, world.now)
        moments = self._plan_faults(world.now + 2 * BUSY_S)
        self._episode = Episode(self._log, self._profile.catch_up_s, world.now, min(moments), max(moments))
        # Few publishers are active, because a notice about one of them could hide a silent loss of another.
        for publisher in self._chance.sample(list(self._publishers.values()), self._chance.choice((1, 1, 2))):
            self._plan_publications(publisher, moments)
        world.run(max(moments) + CALM_S / 2)
        for publisher in self._publishers.values():
            publisher.racing_topics = []
        world.run(max(moments) + CALM_S)

        for node in self._nodes.values():
            if len(node.answering()) < len(self._nodes) - 1:
                raise SimulationFailure(f"no return: {node.name} reaches only {sorted(node.answering())}")
        for subscriber in self._subscribers:
            for problem in self._episode.problems(subscriber):
                raise SimulationFailure(problem)

    # --- publications

    def _plan_publications(self, publisher: Publisher, moments: list[float]) -> None:
        chance = self._chance
        first_at = min(moments)
        last_at = max(moments)
        match chance.choice(("dense", "dense", "sparse", "once")):
            case "dense":
                times = [moment + chance.uniform(-BUSY_S, BUSY_S) for moment in moments for _ in range(12)]
                times += [moment + chance.uniform(-0.2, 0.2) for moment in moments for _ in range(3)]
                times += [chance.uniform(first_at, last_at + 3 * BUSY_S) for _ in range(10)]
            case "sparse":
                times = [chance.uniform(first_at - BUSY_S, last_at + BUSY_S) for _ in range(6)]
            case _:
                times = [chance.uniform(first_at, last_at)]
        turn_at = chance.uniform(first_at, last_at)
        match chance.choice(("goes on", "goes on", "begins", "ends")):
            case "begins":
                times = [turn_at, *(at for at in times if at > turn_at)]
            case "ends":
                times = [turn_at, *(at for at in times if at < turn_at)]
        topics = chance.sample(TOPICS, chance.randint(1, len(TOPICS)))
        if chance.random() < 0.5:
            publisher.racing_topics = topics
        for at in times:
            self._world.at(at, partial(publisher.publish, chance.choice(topics), chance.choice((1, 1, 3))))

    # --- faults

    def _plan_faults(self, first_at: float) -> list[float]:
        """Schedule the faults of an episode. Return the times at which they begin and end."""
        chance = self._chance
        planners: list[Callable[[float, float], float]] = [self._plan_cut] * 4
        planners += [self._plan_reset, self._plan_flapping, self._plan_control_restart, self._plan_control_restart]
        if self._profile.has_crashes:
            planners += [self._plan_gateway_restart, self._plan_node_restart] * 3
        limit_at = first_at + (self._profile.catch_up_s if self._profile.is_bounded else 2 * HOUR_S)
        moments: list[float] = []
        at = first_at
        for _ in range(chance.randint(1, 4)):
            ends_at = chance.choice(planners)(at, limit_at - at)
            moments += [at, ends_at]
            # The next fault comes during this one, or while the mesh recovers from it.
            soon_s = chance.uniform(0.0, 3.0)
            at = chance.choice((at + soon_s, chance.uniform(at, ends_at), max(at, ends_at - soon_s), ends_at + soon_s))
            if at >= limit_at:
                break
        return moments

    def _duration_s(self) -> float:
        chance = self._chance
        match chance.choice(("short", "short", "any", "timer", "timer", "catch-up", "catch-up")):
            case "short":
                return chance.uniform(0.5, STALL_S)
            case "any":
                return min(HOUR_S ** chance.uniform(0.0, 1.05), HOUR_S)
            case "timer":
                return chance.choice(TIMERS_S) + chance.uniform(-0.9, 3.0)
            case _:
                return CATCH_UP_S + chance.choice(range(7)) * STALL_S + chance.uniform(-3.0, 3.0)

    def _some_lines(self) -> list[Line]:
        """Return one line, or all lines of one node."""
        name = self._chance.choice(list(self._nodes))
        return self._chance.choice(([self._chance.choice(self._lines)], self._lines_of(name)))

    def _lines_of(self, name: str) -> list[Line]:
        return [line for line in self._lines if name in line.ends]

    # Each of these schedules a fault of at most `limit_s` seconds, and returns the time of its end.

    def _plan_cut(self, at: float, limit_s: float) -> float:
        chance = self._chance
        seconds = min(self._duration_s(), limit_s)
        ends_at = at + seconds
        if chance.random() < 0.25:
            ends_at = min(ends_at + self._duration_s(), at + limit_s)
        for line in self._some_lines():
            self._world.at(at + seconds, partial(line.relapse, ends_at))
            for sender in chance.sample(line.ends, chance.choice((1, 2, 2))):
                self._world.at(at, partial(line.cut, sender, seconds))
            if chance.random() < 0.3:
                self._world.at(at + chance.choice((0.0, seconds)), partial(line.break_connection, is_reset=chance.random() < 0.5))
        return ends_at

    def _plan_reset(self, at: float, limit_s: float) -> float:
        for line in self._some_lines():
            self._world.at(at, partial(line.break_connection, is_reset=self._chance.random() < 0.7))
        return at

    def _plan_flapping(self, at: float, limit_s: float) -> float:
        chance = self._chance
        line = chance.choice(self._lines)
        ends_at = at + min(chance.uniform(3.0, AWAY_S), limit_s)
        while at < ends_at:
            seconds = min(chance.choice((0.3, 3.0, 25.0)) * chance.random(), ends_at - at)
            for sender in line.ends:
                self._world.at(at, partial(line.cut, sender, seconds))
            if chance.random() < 0.6:
                self._world.at(at, partial(line.break_connection, is_reset=True))
            at += seconds + chance.uniform(0.1, 2.0)
        return ends_at

    def _plan_control_restart(self, at: float, limit_s: float) -> float:
        choices = ([roles.ROUTER], [roles.ROUTER], [roles.TOPIC_MANAGER], [roles.ROUTER, roles.TOPIC_MANAGER], [roles.LINKS])
        return self._plan_role_restarts(self._chance.choice(choices), at, limit_s)

    def _plan_gateway_restart(self, at: float, limit_s: float) -> float:
        choices = ([roles.GATEWAYS], [roles.GATEWAYS], [roles.GATEWAYS, roles.LINKS])
        return self._plan_role_restarts(self._chance.choice(choices), at, limit_s)

    def _plan_role_restarts(self, prefixes: list[str], at: float, limit_s: float) -> float:
        """The roles share a process, so they end together. They start one by one."""
        chance = self._chance
        node = chance.choice(list(self._nodes.values()))
        seconds = min(chance.uniform(0.1, 2.0), limit_s)
        for prefix in prefixes:
            role = chance.choice([role for role in node.factories if role.startswith(prefix)])
            self._world.at(at, partial(self._restart_role, node, role, seconds * chance.uniform(0.8, 1.0)))
        return at + seconds

    def _plan_node_restart(self, at: float, limit_s: float) -> float:
        chance = self._chance
        node = chance.choice(list(self._nodes.values()))
        seconds = min(chance.choice((chance.uniform(1.0, 5.0), self._duration_s())), limit_s)
        if chance.random() < 0.3:  # The machine loses power, so nothing closes its connections.
            for line in self._lines_of(node.name):
                self._world.at(at, partial(line.break_connection, is_reset=False))
        self._world.at(at, partial(self._restart_node, node, seconds))
        return at + seconds

    def _restart_role(self, node: Node, role: Role, seconds: float) -> None:
        actor = node.actors.get(role)
        if actor is None:
            return
        self._world.note(f"FAULT {node.name} {role} is down for {seconds:.3f} s")
        if isinstance(actor, Gateway):
            self._episode.crashes.append(Crash(actor, self._world.now, self._linked_with(node)))
        node.kill(role)
        node.start_later(role, seconds)

    def _restart_node(self, node: Node, seconds: float) -> None:
        if not node.is_running:
            return
        self._world.note(f"FAULT {node.name} is down for {seconds:.3f} s")
        self._episode.halts.append((node, self._world.now))
        node.halt()
        self._world.at(self._world.now + seconds, node.boot)

    def _linked_with(self, node: Node) -> set[str]:
        linked = {node.name}
        for _ in self._lines:
            for line in self._lines:
                if line.is_working and linked.intersection(line.ends):
                    linked.update(line.ends)
        return linked


def run(seed: int, *, trace: bool = False) -> Outcome:
    """Play one history.

    Raises:
        SimulationFailure: the promise does not hold, or a core has raised. The text says how to see it again.
    """
    try:
        return _History(seed, trace=trace).play()
    except Exception as error:
        problem = str(error) if isinstance(error, SimulationFailure) else traceback.format_exc()
        replay = f"python -m tests.simulation outages --seed {seed:#x} --trace"
        raise SimulationFailure(f"FAILED outages: {problem}\nreplay:  {replay}") from None
