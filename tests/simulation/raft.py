"""One to seven members of a group, and learners, under everything that can happen to them.

Messages are lost, doubled, delayed and overtaken; pairs are cut off, also in one direction; processes die with unsynced
writes, are stopped, and come back; disks are slow, stall, are lost, and are replaced by an older one; members are added and
removed. Clients write with ids, repeat what was not answered, read and watch. `raft_history` and `raft_watchers` say what must
hold at every step; in the end the network heals, and

- requests are answered again, and no term ends;
- a leader whose disk stalls says so, and is replaced if the other disks are a majority;
- every key with a TTL expires, and every watcher has all changes;
- all members and learners have the same state, none reports a problem, and every disk counts.
"""

from __future__ import annotations

from dataclasses import dataclass, fields
from functools import partial
from typing import NoReturn
from unittest.mock import patch

from majula.raft import forgotten, log, spares, state
from majula.raft.commands import Command, Put, encode_command
from majula.raft.messages import AnyMessage, decode_message, encode_message
from tests.clocks import Progress
from tests.simulation.network import Faults, Network, SimulationFailure
from tests.simulation.node import Plan
from tests.simulation.raft_clients import KEYS, Client
from tests.simulation.raft_disk import Disk
from tests.simulation.raft_history import History, majority
from tests.simulation.raft_member import Member, Request
from tests.simulation.raft_operator import Operator
from tests.simulation.raft_watchers import Watcher

FAULT_S = 12.0
"""The longest fault."""
HEAL_S = 20.0
"""Until everything is in order again: elections, snapshots and readmissions, one after the other."""
REST_S = 5.0
"""Nothing may happen in this time."""
ALONE_S = 5.0
"""A member that is cut off this long must know that it does not lead, and must not have begun terms of its own."""
STALL_S = 5.0
"""Writes go on within this time after the leader's disk has stalled."""
LATE_S = 2.0
CLIENTS = 6


def describe(message: AnyMessage) -> str:
    """A message for people: short ids, and entries as `index@term`."""
    told = [f"term {message.term}", f"of {message.member % 10_000}"]
    for name in message.__struct_fields__[3:]:
        value = getattr(message, name)
        if name == "entries":
            told += [f"{entry.index}@{entry.term}" + ("", " members", "")[entry.kind] for entry in value]
        elif value not in (None, False):
            told.append(name if value is True else f"{name} {value}")
    return f"{type(message).__name__}({', '.join(told)})"


class World:
    """All nodes, the paths between them, and their disks."""

    def __init__(self, plan: Plan, net: Network) -> None:
        self.plan, self.net = plan, net
        random = net.random
        self.is_quiet = self.is_resting = False
        self.nodes = tuple(f"n{number}" for number in range(random.choice((3, 4, 5)) + random.choice((0, 1, 2))))
        self.founders = self.nodes[: random.choice((1, 3, 3, 4, 4, 5, 5))]
        self.files = dict.fromkeys(self.nodes, self.founders)
        """The `peers` in each node's configuration."""
        self.history = History(self.fail)
        self.operator = Operator(self)
        self._progress = Progress()
        self.stalls = 0
        self.snapshots = 0
        self.lives = dict.fromkeys(self.nodes, 0)
        self.members: dict[str, Member] = {}
        self.disks = {name: self.new_disk() for name in self.nodes}
        self.old_disks: dict[str, list[Disk]] = {name: [] for name in self.nodes}
        self.slow: set[str] = set()
        self.stalled_until = dict.fromkeys(self.nodes, 0.0)
        self._replaced_at: dict[str, float] = {}
        self.cuts: dict[tuple[str, str], int] = {}
        """Pairs of sender and receiver between which nothing passes, and how many faults cut them."""
        for name in self.nodes:
            net.at(random.uniform(0.0, 3.0), lambda name=name: self.start(name))  # type: ignore[misc] # a default binds the loop's value
        kinds = (self.crash, self.crash_all, self.stop, self.cut, self.isolate, self.split)
        kinds += (self.slow_disk, self.lose_disk, self.lose_disks, self.bring_old_disk, self.hand_over)
        kinds += (self.stall_disk, self.operator.update_file)
        # Each run has a mixture of its own: some bugs show only where one fault is frequent and another one rare.
        self.delay_s = random.choice((0.001, 0.01, 0.1))
        self.late = random.choice((0.0, 0.03, 0.3))
        """Share of the messages that come so late that others overtake them."""
        self.deaths_at_sync = random.choice((0.0, 0.0, 0.01, 0.05))
        """Share of the writes to disk after which the process dies."""
        self.cuts_at_list = random.choice((0.05, 0.3))
        """Share of the lists of members whose leader is cut off at once."""
        self.faults = {kind: random.choice((0, 1, 1, 5)) for kind in kinds} | {
            self.crash: 1,
            self.isolate: random.choice((1, 10)),
        }
        if not self.operator.changes_members:
            self.faults[self.lose_disks] = 10
        self.clients = [Client(self, number) for number in range(CLIENTS)]
        self.watchers = [Watcher(self, ""), Watcher(self, random.choice(KEYS), is_local=random.random() < 0.3)]

    @property
    def voters(self) -> tuple[str, ...]:
        """As committed."""
        return tuple(sorted(self.history.members)) or self.founders

    def leaders(self) -> list[str]:
        """The members that believe that they lead."""
        return [name for name, member in self.members.items() if member.core.leader == name]

    def has_new_disk(self, name: str) -> bool:
        """Whether a leader may still take this node for the one with the disk before."""
        return name in self._replaced_at and self.net.now < self._replaced_at[name] + FAULT_S

    def new_disk(self) -> Disk:
        return Disk(member=self.net.random.getrandbits(60) + 1)

    # --- lives

    def start(self, name: str) -> None:
        if name in self.members:
            return
        self.lives[name] += 1
        member = self.members[name] = Member(self, name, self.disks[name], self.lives[name])
        self.net.trace(f"START   {member.title} with {member.disk}")
        for other in self.nodes:
            if other in self.members and other != name:
                member.core.path_changed(other, self.lives[other], member.now())
        member.turn()
        self.tell([(other, name) for other in self.nodes if other != name])

    def kill(self, name: str, away_s: float) -> None:
        member = self.members.pop(name, None)
        if member is None:
            return
        self.net.trace(f"KILL    {member.title}")
        member.die()
        self.tell([(other, name) for other in self.nodes if other != name])
        self.net.at(self.net.now + away_s, lambda: self.start(name))

    def tell(self, pairs: list[tuple[str, str]]) -> None:
        """The mesh notices, sooner or later, what has become of the ways to other nodes. pairs: who hears about whom."""
        random = self.net.random
        max_s = random.choice((0.01, 0.1, 2.0))
        for listener, name in pairs:
            self.net.at(self.net.now + random.uniform(0.0, max_s), lambda pair=(listener, name): self._hear(*pair))  # type: ignore[misc] # as above

    def _hear(self, listener: str, name: str) -> None:
        member = self.members.get(listener)
        if member is None:
            return
        is_there = name in self.members and not self.is_cut(name, listener) and not self.is_cut(listener, name)
        life = self.lives[name] if is_there else 0
        member.at(self.net.now, lambda: member.core.path_changed(name, life, member.now()))

    # --- the network

    def is_cut(self, sender: str, receiver: str) -> bool:
        return self.cuts.get((sender, receiver), 0) > 0

    def carry(self, sender: Member, node: str, message: AnyMessage) -> None:
        net, random = self.net, self.net.random
        data = encode_message(message)
        while True:
            if self.is_cut(sender.name, node) or random.random() < net.faults.loss:
                if net.log is not None:
                    net.trace(f"LOST    {sender.title} -> {node} {describe(message)}")
            else:
                delay_s = LATE_S if not self.is_quiet and random.random() < self.late else self.delay_s
                net.at(net.now + random.uniform(0.0001, delay_s), lambda: self._arrive(sender, node, data))
            if random.random() >= net.faults.loss:
                return

    def _arrive(self, sender: Member, node: str, data: bytes) -> None:
        member = self.members.get(node)
        if member is None:
            return

        def receive() -> None:
            message = decode_message(data)
            if self.net.log is not None:
                self.net.trace(f"        {sender.title} -> {member.title} {describe(message)}")
            core = member.core
            leader = core.leader
            core.receive(sender.name, message, member.now())
            if leader != core.leader == sender.name and message.term < core.term:
                self.fail(f"{member.title} is in term {core.term} and follows the leader of term {message.term}")

        member.at(self.net.now, receive)

    # --- faults

    def fault(self) -> None:
        if self.is_quiet:
            return
        random = self.net.random
        leaders = self.leaders()
        if leaders or random.random() < 0.2:  # a group without a leader has little to lose
            name = random.choice(leaders if leaders and random.random() < 0.5 else self.nodes)
            random.choices(list(self.faults), list(self.faults.values()))[0](name)
        self.net.at(self.net.now + random.expovariate(1 / (2 * self.plan.kills)), self.fault)

    def crash(self, name: str) -> None:
        self.kill(name, self.net.random.choice((0.0, 1.0, 10.0)) * self.net.random.random())

    def crash_all(self, _: str) -> None:
        for name in self.nodes:
            self.crash(name)

    def stop(self, name: str) -> None:
        member = self.members.get(name)
        if member is not None:
            member.paused_until = self.net.now + self.net.random.choice((0.2, 3.0, 8.0)) * self.net.random.random()
            self.net.trace(f"STOP    {member.title} until {member.paused_until:.4f}")

    def cut(self, name: str) -> None:
        """Nothing passes from one node to another."""
        other = self.net.random.choice([other for other in self.nodes if other != name])
        self.cut_pairs([(name, other)], self.duration_s())

    def split(self, _: str) -> None:
        """Two parts that do not see each other."""
        one = set(self.net.random.sample(self.nodes, self.net.random.randrange(1, len(self.nodes))))
        self.cut_pairs([(a, b) for a in self.nodes for b in self.nodes if (a in one) != (b in one)], self.duration_s())

    def isolate(self, name: str) -> None:
        member = self.members.get(name)
        duration_s = self.duration_s()
        self.cut_pairs([pair for a in self.nodes if a != name for pair in ((a, name), (name, a))], duration_s)
        if self.net.random.random() < 0.5:  # the others elect a new leader at once, while the old one still believes in itself
            for other in self.nodes:
                if other != name:
                    self._hear(other, name)
        if member is not None and duration_s > 2 * ALONE_S:
            self.net.at(self.net.now + ALONE_S, lambda: self.check_alone(member, None))

    def duration_s(self) -> float:
        return self.net.random.uniform(0.1, self.net.random.choice((2.0, FAULT_S)))

    def cut_pairs(self, pairs: list[tuple[str, str]], duration_s: float) -> None:
        self.net.trace(f"CUT     {' '.join(f'{a}->{b}' for a, b in pairs)} for {duration_s:.4f} s")
        for pair in pairs:
            self.cuts[pair] = self.cuts.get(pair, 0) + 1

        def mend() -> None:
            for pair in pairs:
                self.cuts[pair] -= 1
            self.tell_cut(pairs)

        self.net.at(self.net.now + duration_s, mend)
        if self.net.random.random() < 0.5:  # else the mesh does not notice
            self.tell_cut(pairs)

    def tell_cut(self, pairs: list[tuple[str, str]]) -> None:
        self.net.trace(f"PATHS   {' '.join(f'{a}->{b}' for a, b in pairs)} are looked at")
        self.tell(sorted({*pairs, *((b, a) for a, b in pairs)}))

    def slow_disk(self, name: str) -> None:
        self.net.trace(f"SLOW    disk of {name}")
        self.slow.add(name)
        self.net.at(self.net.now + self.net.random.uniform(1.0, FAULT_S), lambda: self.slow.discard(name))

    def stall_disk(self, name: str, duration_s: float | None = None) -> None:
        self.stalls += 1
        self.stalled_until[name] = self.net.now + (duration_s or self.duration_s())
        self.net.trace(f"STALL   disk of {name} until {self.stalled_until[name]:.4f}")

    def lose_disk(self, name: str) -> None:
        if self.operator.can_lose(name):
            self.replace_disk(name, self.new_disk())

    def lose_disks(self, _: str) -> None:
        """As many followers as the group can spare come back at the same moment, with new disks."""
        for name in self.voters:
            if name in self.members and self.members[name].core.role == "follower" and self.operator.can_lose(name):
                self.kill(name, 0.0)
                self.replace_disk(name, self.new_disk())

    def bring_old_disk(self, _: str) -> None:
        name = self.net.random.choice([name for name in self.nodes if self.old_disks[name]] or self.nodes)
        if self.old_disks[name] and self.operator.can_lose(name):
            self.replace_disk(name, self.old_disks[name].pop(self.net.random.randrange(len(self.old_disks[name]))))

    def replace_disk(self, name: str, disk: Disk) -> None:
        self.kill(name, self.net.random.uniform(0.0, 5.0))
        self.net.trace(f"DISK    {name} had {self.disks[name]}, has {disk}")
        self.old_disks[name].append(self.disks[name])
        self.disks[name] = disk
        self._replaced_at[name] = self.net.now
        self.operator.prepare_empty_node(name)

    def hand_over(self, name: str) -> None:
        """The node drains, or its disk is full."""
        member = self.members.get(name)
        if member is not None:
            self.net.trace(f"HANDS   {member.title} over")
            member.at(self.net.now, lambda: member.core.hand_over(member.now()))

    # --- what must hold

    def count(self) -> Count:
        history = self.history
        return Count(
            steps=self.net.steps,
            seconds=self.net.now,
            terms=len(history.leaders),
            entries=len(history.committed),
            answers=sum(client.answered for client in self.clients),
            crashes=sum(self.lives.values()) - len(self.nodes),
            disks=sum(map(len, self.old_disks.values())),
            snapshots=self.snapshots,
            changes=history.changes,
            stalls=self.stalls,
            expired=history.model.expired,
            watched=sum(watcher.watched for watcher in self.watchers),
        )

    def check_clock(self) -> None:
        """Count a round of a loop, and fail if too many have passed at one instant."""
        try:
            self._progress.check(self.net.now)
        except AssertionError as error:
            self.fail(str(error))

    def check_alone(self, member: Member, term: int | None) -> None:
        """A member that nobody hears does not lead, and begins no terms. term: as it was when this was looked at before."""
        if member.is_dead or member.paused_until > self.net.now - ALONE_S or member.core.peers == (member.name,):
            return
        if member.core.leader == member.name:
            self.fail(f"{member.title} still leads though it has heard nobody for {ALONE_S} s")
        if term is None:
            now_term = member.core.term
            self.net.at(self.net.now + ALONE_S - 0.01, lambda: self.check_alone(member, now_term))
        elif member.core.term != term:
            self.fail(f"{member.title} is alone and has begun term {member.core.term}: it will disturb the others")

    def check_caught_up(self, leader: Member) -> None:
        """A leader has added a list of members. A disk that is new in it has the list before."""
        needed = self.history.list_index(leader.state.revision)
        for name, id in sorted(leader.core.founding.ids.items() - leader.state.members.ids.items()):
            disk = next(disk for disk in (self.disks[name], *self.old_disks[name]) if disk.member == id)
            if disk.log.last_index < needed:
                self.fail(f"{leader.title} lists {name} with {disk}, which lacks entry {needed}")

    def has_healed(self) -> bool:
        """Whether all follow one leader, every disk counts, and no client waits for long."""
        views = {(member.core.leader, member.core.term, member.core.peers) for member in self.members.values()}
        all_count = self.history.members == {name: self.disks[name].member for name in self.voters}
        waits = any(client.is_waiting and client.began_at < self.net.now - 1.0 for client in self.clients)
        return len(views) == len(self.leaders()) == 1 and all_count and not waits

    def check_progress(self) -> None:
        for client in self.clients:
            if client.is_waiting and client.began_at < self.net.now - 5.0:
                self.fail(f"the network has healed, but client {client.number} waits since {client.began_at:.4f} to {client}")

    def check_stall(self) -> None:
        """In a sound group the disk of the leader stalls, and perhaps those of others."""
        random = self.net.random
        leader = self.members[self.leaders()[0]]
        term = leader.core.term
        stalled = sorted({leader.name, *random.sample(self.voters, random.randrange(len(self.voters)))})
        can_go_on = len(self.voters) - len(stalled) >= majority(self.voters)
        for name in stalled:
            self.stall_disk(name, STALL_S + 0.1)
        for number in range(4):  # members judge their disks by their last writes
            command = encode_command(Command(b"stall %d" % number, (Put("stall", b""),), 1 << 20))
            request = Request(lambda *_: None, lambda: None, "", command)
            leader.at(self.net.now + 0.3 * number, partial(leader.request, request))

        def check() -> None:
            if leader.problem() != "disk_stalled":
                self.fail(f"{leader.title} does not report its stalled disk")
            if can_go_on and self.history.committed[-1].term == term:
                self.fail(f"{leader.title} has no successor, though only the disks of {stalled} stall")
            if not can_go_on and any(member.core.term != term for member in self.members.values()):
                self.fail(f"{leader.title} has handed over, though the disks of {stalled} leave no majority")

        self.net.at(self.net.now + STALL_S, check)

    def check_equal(self) -> None:
        """All is quiet."""
        history = self.history
        for name in self.nodes:
            member = self.members[name]
            if member.state.revision != len(history.committed):
                self.fail(f"{member.title} has applied {member.state.revision} of {len(history.committed)} entries")
            if member.core.peers != self.voters:
                self.fail(f"{member.title} takes {member.core.peers} for the members, but they are {self.voters}")
            if member.problem():
                self.fail(f"{member.title} reports {member.problem()}, though nothing is wrong")
            if name in self.voters and history.members[name] != member.disk.member:
                self.fail(f"{member.title} has not been readmitted")
        for watcher in self.watchers:
            watcher.check_complete()
        if history.model.leases:
            self.fail(f"the keys {sorted(history.model.leases)} do not expire")
        if len({member.state.hash for member in self.members.values()}) > 1 or len(member.state) != len(history.model):
            self.fail("the members have different states")

    def fail(self, what: str) -> NoReturn:
        plan = self.plan
        raise SimulationFailure(
            f"FAILED raft: {what} at step {self.net.steps:,}, t = {self.net.now:.3f} s\n"
            f"replay:  python -m tests.simulation raft --seed {plan.seed:#x} --loss {plan.loss} --steps {plan.steps} "
            f"--until {self.net.steps} --trace"
        )


@dataclass
class Count:
    """What was simulated."""

    steps: int = 0
    seconds: float = 0.0
    terms: int = 0
    entries: int = 0
    answers: int = 0
    crashes: int = 0
    disks: int = 0
    snapshots: int = 0
    changes: int = 0
    stalls: int = 0
    expired: int = 0
    watched: int = 0

    def __add__(self, other: Count) -> Count:
        return Count(*(getattr(self, field.name) + getattr(other, field.name) for field in fields(self)))

    def __str__(self) -> str:
        return (
            f"{self.steps:,} steps in {self.seconds / 60:,.0f} simulated minutes, {self.answers:,} requests answered, "
            f"{self.entries:,} entries committed by {self.terms:,} leaders, {self.crashes:,} crashes, "
            f"{self.disks:,} disks replaced, {self.snapshots:,} snapshots, {self.changes:,} changes of members, "
            f"{self.stalls:,} stalled disks, {self.expired:,} keys expired, {self.watched:,} changes watched"
        )


def run(plan: Plan, *, until: int | None = None, trace: bool = False) -> Count:
    """One run: faults for `plan.steps` events, then the network heals.

    Raises:
        SimulationFailure: an invariant does not hold.
    """
    net = Network(seed=plan.seed, faults=Faults(loss=plan.loss), trace=print if trace else None)
    hold_s = 0.2 if plan.seed % 2 else spares.HOLD_S  # so long that groups on slow paths have spares too
    # So few that members that are behind need snapshots, and that watchers are behind the kept changes.
    with (
        patch.object(log, "KEEP_ENTRIES", net.random.choice((5, 50, 50_000))),
        patch.multiple(state, CHANGES_KEPT=net.random.choice((2, 10, 10_000)), _SEARCHED=3),
        patch.multiple(forgotten, BATCHES=2, BATCH_BYTES=net.random.choice((200, 1_000)), RANGES=3),
        patch.multiple(spares, HOLD_S=hold_s, _QUICK_S=hold_s / 2),
    ):
        world = World(plan, net)
        _go_through(world, until)
    return world.count()


def _go_through(world: World, until: int | None) -> None:
    net = world.net

    def is_cut_short(duration_s: float) -> bool:
        end = net.now + duration_s
        while net.next_at() <= end and net.steps != until:
            net.step()
            world.check_clock()
            if net.steps > world.plan.steps + 200_000:
                world.fail("the members do not come to rest")
        return net.steps == until

    net.at(0.5, world.fault)
    while net.steps < world.plan.steps and net.steps != until:
        net.step()
        world.check_clock()
    net.trace("no more faults")
    world.is_quiet = True
    net.faults.loss = 0.0
    world.operator.update_needed_files()
    if is_cut_short(FAULT_S + REST_S):
        return
    world.operator.update_needed_files()  # a change may have been committed since
    if not world.has_healed() and is_cut_short(HEAL_S - REST_S):
        return
    world.check_progress()
    terms = [member.core.term for member in world.members.values()]
    if is_cut_short(REST_S):
        return
    world.check_progress()
    if terms != [member.core.term for member in world.members.values()]:
        world.fail("a term has ended though nothing was wrong")
    world.is_resting = True
    world.check_stall()
    if not is_cut_short(STALL_S + REST_S):
        world.check_equal()
