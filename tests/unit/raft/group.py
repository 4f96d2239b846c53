"""Members of a group on one clock, which the test moves. Messages and writes take a millisecond."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from heapq import heappop, heappush
from itertools import count
from random import Random

from msgspec.structs import replace

from majula.raft.core import Entry, RaftCore, Ready, Stored, Timing
from majula.raft.messages import COMMAND, MEMBERS, Members, SnapshotHeader, decode_members, decode_message, encode_message
from majula.raft.problems import Problem
from tests.clocks import Progress

STEP_S = 0.001


class Node:
    """One member with its disk. A new `core` is a restart."""

    def __init__(self, name: str, member: int) -> None:
        self.name, self.member = name, member
        self.core: RaftCore
        self.stored = Stored()
        self.is_up = True
        self.is_disk_full = False
        self.sync_s = STEP_S
        self.applied: list[Entry] = []
        self.readable: list[object] = []
        self.lost: list[object] = []
        self.superseded: list[int] = []

    @property
    def commands(self) -> list[bytes]:
        """What the state has applied."""
        return [entry.data for entry in self.applied if entry.kind == COMMAND]

    @property
    def members(self) -> Members:
        """As of the last applied entry."""
        return next((m for e in reversed(self.applied) if e.kind == MEMBERS and (m := decode_members(e.data))), Members())

    def save(self, term: int, vote: str, entries: tuple[Entry, ...]) -> None:
        """The end of a write."""
        old = self.stored
        kept = [entry for entry in old.entries if not entries or entry.index < entries[0].index]
        self.stored = Stored(term, vote, old.applied, old.members, old.before_index, old.before_term, (*kept, *entries))


class Group:
    """All members can reach each other until the test changes that."""

    def __init__(self, *peers: str, learners: Iterable[str] = (), seed: int = 1) -> None:
        self.now = 0.0
        self.peers = peers
        self.random = Random(seed)
        self.cut: set[str] = set()
        """Nodes that reach nobody."""
        self.older: set[str] = set()
        """Nodes that say that they are of version 1."""
        self.messages = 0
        self._progress = Progress()
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._numbers, self._ids = count(), count(100)
        self.nodes = {name: Node(name, next(self._ids)) for name in (*peers, *learners)}
        for name in self.nodes:
            self.start(name)

    def __getitem__(self, name: str) -> Node:
        return self.nodes[name]

    def problem(self, name: str) -> Problem | None:
        return self.nodes[name].core.problem(self.now, name="g", path="db")

    # --- what happens to members

    def start(self, name: str, *, is_new_disk: bool = False, is_returning: bool = False) -> None:
        """Start a member, from its disk or with a new one."""
        if is_new_disk:
            self.nodes[name] = Node(name, next(self._ids))
        node = self.nodes[name]
        node.is_up, node.applied = True, []
        node.core = RaftCore(
            me=name,
            member=node.member,
            peers=self.peers,
            stored=node.stored,
            timing=Timing(),
            random=Random(self.random.random()),
            now=self.now,
            is_returning=is_returning,
        )

    def stop(self, name: str, *, is_noticed: bool = False) -> None:
        """A member dies. is_noticed: the others are told at once."""
        self.nodes[name].is_up = False
        for other in self.nodes.values():
            if is_noticed and other.is_up:
                other.core.path_changed(name, 0, self.now)

    # --- time

    def run(self, seconds: float) -> None:
        """Let time pass."""
        end = self.now + seconds
        self.turn()
        while True:
            timer, _, node = min((node.core.next_deadline(), name, node) for name, node in self.nodes.items() if node.is_up)
            at = min(timer, self._events[0][0] if self._events else timer)
            if at > end:
                break
            self.now = max(self.now, at)
            self._progress.check(self.now)
            if self._events and self._events[0][0] <= self.now:
                heappop(self._events)[2]()
            else:
                node.core.on_timer(self.now)
            self.turn()
        self.now = end

    def run_until(self, is_true: Callable[[], bool], within: float = 10.0) -> float:
        """Let time pass until this is true. Returns how long it took."""
        began = self.now
        while not is_true():
            assert self.now < began + within, "it did not become true"
            self.run(STEP_S)
        return self.now - began

    def leader(self) -> Node:
        """The member that leads, as soon as one does."""
        self.run_until(lambda: any(self._leads(node) for node in self.nodes.values()))
        return next(node for node in self.nodes.values() if self._leads(node))

    def _leads(self, node: Node) -> bool:
        return node.is_up and node.name not in self.cut and node.core.is_leader

    def write(self, *commands: bytes) -> None:
        """Write at the leader, until it has applied this."""
        leader = self.leader()
        for command in commands:
            leader.core.propose(command, self.now)
        self.run_until(lambda: leader.commands[-len(commands) :] == list(commands))

    # --- what the actors do

    def turn(self) -> None:
        """Carry out what the cores ask for."""
        for node in list(self.nodes.values()):
            while node.is_up and (ready := node.core.take()) is not None:
                self._progress.check(self.now)
                self._carry_out(node, ready)

    def _soon(self, node: Node, core: RaftCore, action: Callable[[], None], after_s: float = STEP_S) -> None:
        def act() -> None:
            if node.is_up and node.core is core:
                action()

        heappush(self._events, (self.now + after_s, next(self._numbers), act))

    def _carry_out(self, node: Node, ready: Ready) -> None:
        core = node.core
        for to, message in ready.send:
            self.messages += 1
            if node.name in self.older and hasattr(message, "version"):
                message = replace(message, version=1)
            self.send(node.name, to, encode_message(message))
        if (write := ready.write) is not None and not node.is_disk_full:

            def written() -> None:
                node.save(write.term, write.vote, write.entries)
                core.written(write.number, self.now)

            self._soon(node, core, written, node.sync_s)
        node.applied += ready.committed
        node.readable += ready.readable
        node.lost += ready.lost
        node.superseded += ready.superseded
        assert not (ready.superseded and ready.committed), "a client would take another's entry for its own"
        for to in ready.snapshot_for:
            self._snapshot(node, self.nodes[to], core.snapshot())

    def send(self, sender: str, to: str, body: bytes) -> None:
        """Carry a message, unless the node is unknown or the way is cut before it arrives."""
        if to in self.nodes and not {sender, to} & self.cut:
            node = self.nodes[to]

            def arrive() -> None:
                if not {sender, to} & self.cut:
                    node.core.receive(sender, decode_message(body), self.now)

            self._soon(node, node.core, arrive)

    def _snapshot(self, sender: Node, node: Node, snapshot: SnapshotHeader) -> None:
        """Put the sender's state in the place of the receiver's."""
        applied = list(sender.applied)
        if not {sender.name, node.name} & self.cut and node.is_up and node.core.accepts(sender.name, snapshot, self.now):
            node.applied = applied
            node.stored = Stored(
                node.stored.term, node.stored.vote, snapshot.index, snapshot.members, snapshot.index, snapshot.index_term
            )
            self._soon(node, node.core, lambda: node.core.installed(snapshot, self.now))
