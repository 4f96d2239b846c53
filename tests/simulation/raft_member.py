"""One life of a group's actor on one node: the real cores, a simulated disk, and the requests of clients."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from random import Random
from typing import TYPE_CHECKING

from majula.errors import Unavailable
from majula.raft.commands import encode_command
from majula.raft.core import NotLeader, RaftCore, Ready, Timing, Write
from majula.raft.expiry import Expiry
from majula.raft.messages import MEMBERS, SnapshotHeader
from majula.raft.state import Outcome, Part, Row
from majula.raft.watching import Watch, Watches
from tests.simulation.network import SimulationFailure
from tests.simulation.raft_disk import Disk, Log

if TYPE_CHECKING:
    from tests.simulation.raft import World


@dataclass
class Request:
    """One attempt of a client: to propose a command, or to read a key.

    answer: called with what the state says, and the entry up to which it is applied.
    refuse: called if this member cannot answer.
    """

    answer: Callable[[Outcome | Row | None, int], None]
    refuse: Callable[[], None]
    key: str
    command: bytes


class Member:
    """One life."""

    def __init__(self, world: World, name: str, disk: Disk, life: int) -> None:
        self.world, self.name, self.disk, self.life = world, name, disk, life
        self.title = f"{name}@{life}"
        self.is_dead = False
        self.paused_until = 0.0
        random = world.net.random
        self._clock = random.uniform(0.0, 1e6)  # nobody can compare its time with another's
        self.log = disk.log.copy()
        """As the core has it; the disk may be behind."""
        stored, self.state = disk.load()
        self.core = RaftCore(
            me=name,
            member=disk.member,
            peers=world.files[name],
            stored=stored,
            timing=Timing(),
            random=Random(random.getrandbits(32)),
            now=self.now(),
        )
        self._expiry = Expiry()
        self.watches = Watches()
        self.knows_after = self.log.first_index - 1
        """It has seen all entries after this one."""
        self._led_term = 0
        self._elected_at = inf
        self._requests: dict[int, Request] = {}
        self._copying_to: set[str] = set()
        self._write: Write | None = None
        self._copied: tuple[SnapshotHeader, list[Part]] | None = None
        self._syncing: Callable[[], None] | None = None
        self._armed = inf

    def now(self) -> float:
        return self.world.net.now + self._clock

    def at(self, when: float, action: Callable[[], None]) -> None:
        """Do this in a turn of its own, unless the process has died. If it is stopped: when it continues."""
        net = self.world.net

        def act() -> None:
            if self.is_dead:
                return
            if self.paused_until > net.now:
                net.at(self.paused_until, act)
                return
            try:
                action()
                if not self.is_dead:
                    self.turn()
            except Exception as error:
                if isinstance(error, SimulationFailure):
                    raise
                self.world.fail(f"{self.title} raises {error!r}")

        net.at(when, act)

    def problem(self) -> str:
        """The kind of what it reports; empty: nothing."""
        problem = self.core.problem(self.now(), name="group", path="db")
        return problem.kind if problem else ""

    def die(self) -> None:
        """What is on its way to the disk may still reach it."""
        self.is_dead = True
        if self._syncing is not None and self.world.net.random.random() < 0.5:
            self._syncing()

    # --- events

    def request(self, request: Request) -> None:
        try:
            if request.command:
                self._requests[self.core.propose(request.command, self.now())] = request
            else:
                self.core.read(request, self.now())
        except NotLeader:
            request.refuse()

    def watch(self, watch: Watch) -> None:
        """A request for changes. It waits without a timer, so that a watch that is not woken shows."""
        if watch.request.local:
            self.watches.begin(self.state, watch)
        else:
            self.request(Request(lambda *_: self.watches.begin(self.state, watch), lambda: watch.end(Unavailable()), "", b""))

    def turn(self) -> None:
        before = self.state.revision
        while (ready := self.core.take()) is not None:
            self.world.check_clock()
            self._carry_out(ready)
        if self.state.revision != before:
            self.watches.on_applied(self.state, before)
        if not self.core.is_leader:
            self.watches.on_step_down()
        if self._expire():
            self.turn()
        if self.core.has_diverged:
            self.world.fail(f"{self.title} says that it has diverged")
        self._sync()
        deadline = min(self.core.next_deadline(), self._expiry.next_deadline()) - self._clock
        if deadline < self._armed:
            self._armed = deadline
            self.at(deadline + 1e-6, self._on_timer)  # so that no rounding makes it too early

    def _expire(self) -> bool:
        """Propose the end of the keys whose TTL is over. Returns whether there are any."""
        command = self._expiry.take(self.state, self.now(), term=self.core.term if self.core.is_leader else 0)
        if command is None:
            is_idle = self.core.is_leader and self._expiry.next_deadline() == inf
            if is_idle and self.world.history.model.leases and any(row.lease for row in self.state.scan()):
                self.world.fail(f"{self.title} leads, and has no timer for its keys with a TTL")
            return False
        for change in command.changes:
            if self.now() < self._elected_at + self.state.get(change.key).lease.ttl_ms / 1_000:
                self.world.fail(f"{self.title} ends the key {change.key} before its holder could renew it at this leader")
        with suppress(NotLeader):  # it hands over
            self.core.propose(encode_command(command), self.now())
        return True

    def _on_timer(self) -> None:
        if self._armed > self.world.net.now:
            return  # another one, armed later for an earlier time, has done it
        self._armed = inf
        for _ in range(3):
            self.core.on_timer(self.now())
            if self.core.next_deadline() > self.now():
                break
        else:
            self.world.fail(f"the timer of {self.title} stands still")

    # --- what the core asks for

    def _carry_out(self, ready: Ready) -> None:
        """A replaced entry must not answer the request of the one that was in its place."""
        world, history = self.world, self.world.history
        leads = self.core.leader == self.name
        if ready.write is not None:
            history.log_changed(self.title, self.log, ready.write.entries, leads=leads and self.core.term == self._led_term)
            self.log.replace(ready.write.entries)
            self._write = ready.write
        if leads and self.core.term != self._led_term:
            self._led_term = self.core.term
            self._elected_at = self.now()
            history.elected(self.title, self.name, self._led_term, self.log)
            world.operator.hurry()
        lists_members = leads and ready.write is not None and any(entry.kind == MEMBERS for entry in ready.write.entries)
        if lists_members and not world.is_quiet and world.net.random.random() < world.cuts_at_list:
            world.isolate(self.name)  # so that the next leader may replace this entry
        for node, message in ready.send:
            world.carry(self, node, message)
        for index in ready.superseded:
            if index in self._requests:
                self._requests.pop(index).refuse()
        if leads and ready.committed:
            history.leader_commits(self.title, self.core.term, ready.committed[-1])
        for entry in ready.committed:
            history.applied(self.title, entry, self.core.term, world.net.now)
            outcome = self.state.apply(entry)
            history.has_outcome(self.title, entry, outcome)
            request = self._requests.pop(entry.index, None)
            if request is not None:
                request.answer(outcome, entry.index)
        if lists_members:
            uncommitted = [entry for entry in self.log if entry.index > self.state.revision]
            history.lists_members(self.title, self.core.term, uncommitted, self.state.term)
            world.check_caught_up(self)
        for request in ready.readable:
            assert isinstance(request, Request)
            request.answer(self.state.get(request.key), self.state.revision)
        for request in ready.lost:
            assert isinstance(request, Request)
            request.refuse()
        for node in ready.snapshot_for:
            if node not in self._copying_to:
                self._copying_to.add(node)
                self._send_snapshot(node)

    # --- the disk

    def _sync(self) -> None:
        """Give the disk what there is for it, unless it is busy."""
        if self._syncing is not None:
            return
        disk, write = self.disk, self._write
        if write is not None or self.state.revision > disk.summary.revision:
            changed, drop_before, self._write = self.state.take_changed(), self.core.first_index, None

            def sync() -> None:
                if write is not None:
                    self.world.history.synced(self.title, disk.member, disk.log, write)
                    disk.write(write)
                disk.save(changed, drop_before)

            def tell() -> None:
                if write is not None:
                    self.core.written(write.number, self.now())

            self._sync_by(sync, tell)
        elif self._copied is not None:
            (snapshot, parts), self._copied = self._copied, None
            self._sync_by(lambda: disk.replace(parts), lambda: self._take_snapshot(snapshot))

    def _sync_by(self, sync: Callable[[], None], then: Callable[[], None]) -> None:
        self._syncing = sync
        net = self.world.net
        takes_s = net.random.uniform(0.2, 3.0) if self.name in self.world.slow else net.random.uniform(0.0001, 0.005)

        def synced() -> None:
            sync()
            self._syncing = None
            if not self.world.is_quiet and net.random.random() < self.world.deaths_at_sync:
                # Just before anybody hears of this write, or just after.
                if net.random.random() < 0.5:
                    self.world.kill(self.name, 0.0)
                    return
                net.at(net.now, lambda: self.is_dead or self.world.kill(self.name, 0.0))
            then()

        self.at(max(net.now, self.world.stalled_until[self.name]) + takes_s, synced)

    # --- snapshots

    def _send_snapshot(self, node: str) -> None:
        """On a stream of its own: complete, or cut off."""
        world, net = self.world, self.world.net
        message, snapshot = self.core.snapshot(node), self.state.copy()
        net.trace(f"SNAPSHOT {self.title} -> {node} {message}")
        if (message.index, message.index_term) != (self.state.revision, self.state.term):
            world.fail(f"{self.title} sends {message} for its state at entry {self.state.revision} of term {self.state.term}")
        receiver = world.members.get(node)
        parts: list[Part] = []

        def go_on() -> None:
            position = parts[-1].end if parts else 0
            if receiver is None or receiver.is_dead or world.is_cut(self.name, node):
                self._copying_to.discard(node)
            elif parts and parts[-1].is_last:
                self._copying_to.discard(node)
                world.snapshots += 1
                receiver.at(net.now, lambda: receiver.take_snapshot(self.name, message, parts))
            else:
                parts.append(snapshot.part_at(position))
                self.at(net.now + net.random.choice((0.001, 1.0)) * net.random.random(), go_on)

        self.at(net.now, go_on)

    def take_snapshot(self, node: str, snapshot: SnapshotHeader, parts: list[Part]) -> None:
        """All parts are here."""
        if self.core.accepts(node, snapshot, self.now()):
            self._copied = snapshot, parts

    def _take_snapshot(self, snapshot: SnapshotHeader) -> None:
        self.log = Log(snapshot.index + 1, snapshot.index_term)
        self.knows_after = snapshot.index
        before = self.state.revision
        _, self.state = self.disk.load()
        self.watches.on_applied(self.state, before)
        self.core.installed(snapshot, self.now())
