"""Programs on three nodes stream bytes to each other while frames are lost, doubled and overtaken, paths change, and roles die.

What must hold:

- what a program reads is what the other one wrote, in order, from the first byte on;
- an end of a stream comes after its last byte, and a stream is closed without a reason only if everything has arrived; then the
  other end gives no reason either, unless it was cut off;
- when all is quiet, every stream is closed at both ends, and nothing of it is kept;
- what is held stays within the limits, and a timer that has fired has moved.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import count
from math import inf
from random import Random

from majula.errors import LimitReached
from majula.stream import Closed, Event, Opened, PeerEnded, Received, Requested, Stream, StreamLimits, Streams, Writable
from majula.stream.flight import SHORT_BYTES
from majula.stream.limits import TURN_BYTES
from tests.simulation.network import Faults, Network, SimulationFailure
from tests.simulation.node import Outcome, Plan

NODES = ("a", "b", "c")
QUIET_S = 300.0
"""Long enough for every timeout, and until a finished stream is forgotten."""
_CUT_OFF = ("there was no path to ", "the process at ")
"""Reasons for which one end alone may lose a stream that is whole: it cannot hear of that."""
MAX_STREAM_BYTES = 300_000
"""Bytes of one write."""
_PERIOD = 65_521  # no multiple of it is a size at which frames are cut
_TEXT = Random(0).randbytes(_PERIOD) * (MAX_STREAM_BYTES // _PERIOD + 2)


def _text(at: int, size: int) -> bytes:
    """What every program writes from its byte `at` on."""
    at %= _PERIOD
    return _TEXT[at : at + size]


@dataclass
class _Side:
    """One program at one end of a stream. to_write: how many bytes it still wants to write. sizes: of its writes."""

    end: _End
    to_write: int
    sizes: tuple[int, ...]
    written: int = 0
    read: int = 0
    has_room: bool = True
    has_ended: bool = False
    has_heard_end: bool = False
    outcome: str | None = None


@dataclass
class _Talk:
    """Both sides of a stream, by the number in its request. `accepted`: by each life that was asked."""

    number: int
    opener: _Side
    accepted: list[_Side] = field(default_factory=list)


class _End:
    """One life of the role on one node, and its programs."""

    def __init__(self, world: _World, name: str, epoch: int) -> None:
        self.world, self.name, self.address = world, name, f"{name}@{epoch}"
        random = world.net.random
        self.limits = StreamLimits(
            streams=random.choice((3, 40)),
            window_bytes=random.choice((TURN_BYTES, 1 << 20)),
            total_bytes=random.choice((200_000, 1 << 28)),
            hop_bytes=random.choice((4 * TURN_BYTES, 4 << 20)),
        )
        self.streams = Streams(epoch=epoch, limits=self.limits)
        self.sides: dict[Stream, _Side] = {}
        self.talks: dict[Stream, _Talk] = {}
        self.is_dead = False
        self._armed = inf
        for node, path in world.paths_of(name):
            self.streams.path_changed(node, path.hop if path.is_up else None, path.losses, 0, world.net.now)
        world.net.at(world.net.now + 0.01, self.talk)

    # --- programs

    def talk(self) -> None:
        """Open a stream now and then."""
        net = self.world.net
        if self.is_dead or self.world.is_quiet:
            return
        node = net.random.choice([name for name in NODES if name != self.name])
        number = next(self.world.numbers)
        try:
            stream = self.streams.open(node, str(number).encode(), net.now)
        except LimitReached:
            pass
        else:
            side = self.new_side()
            self.sides[stream] = side
            self.talks[stream] = self.world.talks[number] = _Talk(number, side)
            self.write(stream)
        self.flush()
        net.at(net.now + net.random.expovariate(1 / (50 * self.world.plan.changes)), self.talk)

    def new_side(self) -> _Side:
        random = self.world.net.random
        if random.random() < 0.3:  # requests or answers, far beyond the change of lanes
            return _Side(self, random.choice((5_000, 200_000)), (1, 700, 1_024, SHORT_BYTES))
        return _Side(self, random.choice((0, 1, 5_000, TURN_BYTES, 300_000, 3_000_000)), (1, 700, 40_000, MAX_STREAM_BYTES))

    def write(self, stream: Stream) -> None:
        """Write as much as there is room for, then end; or give up."""
        side, net = self.sides[stream], self.world.net
        while side.has_room and side.to_write and side.outcome is None:
            size = min(side.to_write, net.random.choice(side.sizes))
            side.to_write -= size
            data = _text(side.written, size)
            side.written += size
            side.has_room = stream.write(data, net.now)
            if net.random.random() < 0.3:
                net.at(net.now + net.random.choice((0.001, 0.5)), lambda: self.go_on(stream))
                return
        if not side.to_write and side.outcome is None and not side.has_ended:
            if net.random.random() < 0.03:
                stream.reset("the program has died", net.now)
            else:
                side.has_ended = True
                stream.end(net.now)

    def go_on(self, stream: Stream) -> None:
        if not self.is_dead:
            self.write(stream)
            self.flush()

    def consume(self, stream: Stream, size: int) -> None:
        if not self.is_dead:
            stream.consume(size, self.world.net.now)
            self.flush()

    def take(self, event: Event) -> None:
        world, net = self.world, self.world.net
        stream = event.stream
        match event:
            case Requested(request=request):
                talk = world.talks[int(request)]
                self.talks[stream] = talk
                side = self.sides[stream] = self.new_side()
                talk.accepted.append(side)
                net.at(net.now + net.random.choice((0.0, 0.01, 2.0)), lambda: self.answer(stream))
            case Opened():
                pass
            case Writable():
                self.sides[stream].has_room = True
                net.at(net.now, lambda: self.go_on(stream))
            case Received(data=data):
                side = self.sides[stream]
                if side.has_heard_end or bytes(data) != _text(side.read, len(data)):
                    world.fail(f"{self.address} reads wrong bytes at {side.read} of {stream}")
                side.read += len(data)
                if side.read > max((other.written for other in self.others(stream)), default=0):
                    world.fail(f"{self.address} reads more than was written to {stream}")
                world.score += len(data)
                late_s = net.random.choice((0.0, 0.0, 0.001, 0.2, 3.0))
                net.at(net.now + late_s, lambda: self.consume(stream, len(data)))
            case PeerEnded():
                side = self.sides[stream]
                side.has_heard_end = True
                if not any(other.has_ended and other.written == side.read for other in self.others(stream)):
                    world.fail(f"{self.address} hears an end of {stream} after {side.read} bytes")
            case Closed(reason=reason):
                side = self.sides[stream]
                if side.outcome is not None:
                    world.fail(f"{self.address} hears twice that {stream} is closed")
                side.outcome = reason
                net.trace(f"CLOSED  {self.address} {stream}: {reason}")
                if not reason:
                    others = [other for other in self.others(stream) if other.read == side.written and other.written == side.read]
                    if not (side.has_ended and side.has_heard_end and any(other.has_heard_end for other in others)):
                        world.fail(f"{self.address} is told that {stream} is whole")

    def others(self, stream: Stream) -> list[_Side]:
        talk = self.talks[stream]
        return talk.accepted if talk.opener is self.sides[stream] else [talk.opener]

    def answer(self, stream: Stream) -> None:
        if self.is_dead:
            return
        net = self.world.net
        if net.random.random() < 0.1:
            stream.reset("connection refused", net.now)
        else:
            stream.accept(net.now)
            self.write(stream)
        self.flush()

    # --- the loop

    def flush(self) -> None:
        """What a turn of the loop ends with."""
        now = self.world.net.now
        while events := self.streams.take_events():
            for event in events:
                self.take(event)
        for body in self.streams.take_frames(now):
            if body.size != len(body.frames):
                self.world.fail("a body has another length than it says")
            self.world.carry(self, body.node, body.lane, body.frames)
        self.arm()

    def receive(self, node: str, frames: bytes) -> None:
        if not self.is_dead:
            self.streams.receive(node, frames, self.world.net.now)
            self.flush()

    def on_timer(self) -> None:
        now = self.world.net.now
        if self.is_dead or self._armed > now:
            return
        self._armed = inf
        self.streams.on_timer(now)
        self.flush()
        if self.streams.next_deadline() <= now:
            self.world.fail(f"the timer of {self.address} stands still")

    def arm(self) -> None:
        deadline = self.streams.next_deadline()
        if deadline < self._armed:
            self._armed = deadline
            self.world.net.at(deadline, self.on_timer)


@dataclass
class _Path:
    """Between two nodes. is_up: frames pass. era: grows when what is under way is lost."""

    hop: str
    losses: int = 0
    is_up: bool = True
    era: int = 0
    last_at: dict[tuple[str, int], float] = field(default_factory=dict)


class _World:
    """All nodes and the paths between them."""

    def __init__(self, plan: Plan, net: Network) -> None:
        self.plan, self.net = plan, net
        self.is_quiet = False
        self.score = 0
        self.numbers: Iterator[int] = count(1)
        self.epochs: Iterator[int] = count(1)
        self.talks: dict[int, _Talk] = {}
        self.paths = {frozenset(pair): _Path(hop=pair[1]) for pair in (("a", "b"), ("a", "c"), ("b", "c"))}
        self.ends: dict[str, _End] = {}
        for name in NODES:
            self.start(name)

    def start(self, name: str) -> None:
        self.ends[name] = _End(self, name, next(self.epochs))
        self.net.trace(f"START   {self.ends[name].address}")

    def paths_of(self, name: str) -> list[tuple[str, _Path]]:
        return [(other, self.paths[frozenset((name, other))]) for other in NODES if other != name]

    def carry(self, source: _End, node: str, lane: int, frames: bytes) -> None:
        """A body on its way: lanes overtake each other, and each keeps its order but for faults."""
        net, random = self.net, self.net.random
        path = self.paths[frozenset((source.name, node))]
        if not path.is_up:
            return
        era = path.era
        while True:
            if random.random() >= net.faults.loss / 5:
                if random.random() < net.faults.loss / 5:
                    arrives = net.now + random.uniform(0.0, 0.5)
                else:
                    way = source.name, lane
                    arrives = path.last_at[way] = max(path.last_at.get(way, 0.0), net.now + random.uniform(0.0001, 0.01))

                def arrive() -> None:
                    if path.era == era and node in self.ends:
                        net.trace(f"        {source.address} -> {self.ends[node].address} lane {lane}, {len(frames)} bytes")
                        self.ends[node].receive(source.name, frames)

                net.at(arrives, arrive)
            if random.random() >= net.faults.loss / 5:
                return

    # --- faults

    def fault(self) -> None:
        if self.is_quiet:
            return
        net = self.net
        choice = net.random.random()
        if choice < 0.15:
            name = net.random.choice(NODES)
            if name in self.ends:
                net.trace(f"KILL    {self.ends[name].address}")
                self.ends.pop(name).is_dead = True
                net.at(net.now + net.random.uniform(0.0, 3.0), lambda: self.start(name))
        else:
            pair = net.random.choice(sorted(self.paths, key=sorted))
            path = self.paths[pair]
            if path.is_up and choice < 0.6:
                path.is_up, path.era = False, path.era + 1
                path.losses += 1
                net.at(net.now + net.random.choice((0.01, 1.0, 10.0, 60.0)) * net.random.random(), lambda: self.mend(pair))
            elif path.is_up:
                path.hop = net.random.choice(sorted(pair))  # another way; what is under way still arrives
            self.tell(pair)
        net.at(net.now + net.random.expovariate(1 / (2 * self.plan.kills)), self.fault)

    def mend(self, pair: frozenset[str]) -> None:
        self.paths[pair].is_up = True
        self.tell(pair)

    def tell(self, pair: frozenset[str]) -> None:
        """Both ends hear of the path, each in its own time."""
        path = self.paths[pair]
        self.net.trace(f"PATH    {sorted(pair)}: {'up' if path.is_up else 'down'}, {path.losses} losses")
        for name in sorted(pair):
            (other,) = pair - {name}

            def hear(name: str = name, other: str = other) -> None:
                end = self.ends.get(name)
                if end is not None:
                    end.streams.path_changed(other, path.hop if path.is_up else None, path.losses, 0, self.net.now)
                    end.flush()

            self.net.at(self.net.now + self.net.random.uniform(0.0, 0.05), hear)

    # --- what must hold

    def check_often(self) -> None:
        for end in self.ends.values():
            streams, limits = end.streams, end.limits
            if not 0 <= streams.unread_bytes <= limits.total_bytes + (streams.count + 1) * 2 * TURN_BYTES:
                self.fail(f"{end.address} holds {streams.unread_bytes} bytes that nobody reads")
            if not 0 <= streams.kept_bytes <= limits.total_bytes + streams.count * (TURN_BYTES + MAX_STREAM_BYTES):
                self.fail(f"{end.address} keeps {streams.kept_bytes} bytes")
            if not 0 <= streams.count <= limits.streams:
                self.fail(f"{end.address} has {streams.count} streams")

    def check_quiet(self) -> None:
        for end in self.ends.values():
            for stream, side in end.sides.items():
                if side.outcome is None:
                    self.fail(f"{end.address} has heard no end of {stream}")
                if not side.outcome:
                    for other in end.others(stream):
                        is_whole = other.has_ended and other.has_heard_end
                        if is_whole and other.outcome and not other.outcome.startswith(_CUT_OFF):
                            self.fail(f"{stream} is whole at {end.address}, and at {other.end.address}: {other.outcome}")
            if end.streams.count or end.streams.kept_bytes or end.streams.unread_bytes or end.streams.next_deadline() < inf:
                self.fail(f"{end.address} holds something when all is quiet")

    def fail(self, what: str) -> None:
        plan = self.plan
        raise SimulationFailure(
            f"FAILED streams: {what} at step {self.net.steps:,}, t = {self.net.now:.3f} s\n"
            f"replay:  python -m tests.simulation streams --seed {plan.seed:#x} --loss {plan.loss} --steps {plan.steps} "
            f"--until {self.net.steps} --trace"
        )


def run(plan: Plan, *, until: int | None = None, trace: bool = False) -> Outcome:
    """One run: faults for `plan.steps` events, then quiet, in which every stream comes to its end.

    Raises:
        SimulationFailure: an invariant does not hold.
    """
    net = Network(seed=plan.seed, faults=Faults(loss=plan.loss), trace=print if trace else None)
    world = _World(plan, net)
    net.at(0.5, world.fault)
    while net.steps < plan.steps and net.step():
        if net.steps % 16 == 0:
            world.check_often()
        if net.steps == until:
            return Outcome(net.steps, net.now, world.score, next(world.epochs) - 1)
    world.is_quiet = True
    net.faults.loss = 0.0
    end = net.now + QUIET_S
    while net.next_at() <= end:
        net.step()
        if net.steps == until:
            break
        if net.steps > plan.steps + 1_000_000:
            world.fail("the streams do not come to rest")
    else:
        world.check_quiet()
    return Outcome(net.steps, net.now, world.score, next(world.epochs) - 1)
