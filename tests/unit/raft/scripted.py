"""The member `a` alone. The test plays the other nodes, so it decides exactly which message arrives when.

`group.Group` is the rig for what whole groups do.
"""

from random import Random

from msgspec.structs import replace

from majula.raft.core import Entry, RaftCore, Stored, Timing
from majula.raft.messages import (
    COMMAND,
    MEMBERS,
    VERSION,
    Append,
    AppendAnswer,
    Campaign,
    Hello,
    HelloAnswer,
    Members,
    SnapshotHeader,
    Vote,
    VoteRequest,
    encode_members,
)
from tests.clocks import Progress

GROUP = 7
OTHER_GROUP = 8
IDS = {node: number for number, node in enumerate("abcdefg", start=101)}
NEW_DISK = 999
"""The id of a member that has lost its disk."""

HEARTBEAT_S = Timing().heartbeat_s
ELECTION_S = Timing().election_s
TIMEOUT_S = 1.5 * ELECTION_S
"""The election timeout that `Middle` draws."""

EMPTY = Stored()
RESTORED = Stored(term=1, applied=50, members=Members(predecessors=(OTHER_GROUP,)), before_index=50, before_term=1)


class Middle(Random):
    """Every random time is the middle of its range."""

    def random(self):
        return 0.5


def members_of(voters, version=VERSION, **ids):
    return Members(GROUP, {node: IDS[node] for node in voters} | ids, version)


def listing(index, term, members):
    """The entry that lists these members."""
    return Entry(index, term, MEMBERS, encode_members(members))


def on_disk(voters="abc", *, terms=(1, 1), applied=2, version=VERSION):
    """A log with entries of these terms. The first one founds the group, and the others are commands."""
    members = members_of(voters, version)
    commands = [Entry(index, term, COMMAND, b"x") for index, term in enumerate(terms[1:], start=2)]
    return Stored(terms[-1], "", applied, members if applied else Members(), 0, 0, (listing(1, terms[0], members), *commands))


def only(kind, sent):
    """The messages of one kind, each with its receiver."""
    return [(node, message) for node, message in sent if isinstance(message, kind)]


def receivers(kind, sent):
    """The receivers of the messages of one kind, as a string."""
    return "".join(node for node, _ in only(kind, sent))


class Scripted:
    """A core and its actor. Each method that causes an event returns the messages that the member sends in that turn."""

    def __init__(self, stored=None, *, peers="abc", member=IDS["a"]):
        self.now = 0.0
        self.core = RaftCore(
            me="a", member=member, peers=tuple(peers), stored=stored or on_disk(), timing=Timing(), random=Middle(1), now=0.0
        )
        self.holds_writes = False
        """Whether a write waits for `finish_write`. Otherwise it takes no time."""
        self.writes = []
        self.applied = []
        self.readable = []
        self.lost = []
        self.superseded = []
        self.snapshot_for = []
        self._progress = Progress()

    def problem(self):
        problem = self.core.problem(self.now, name="g", path="db")
        return problem and problem.kind

    # --- the actor

    def turn(self):
        sent = []
        while (ready := self.core.take()) is not None:
            self._progress.check(self.now)
            sent += ready.send
            self.applied += [entry.index for entry in ready.committed]
            self.readable += ready.readable
            self.lost += ready.lost
            self.superseded += ready.superseded
            self.snapshot_for += ready.snapshot_for
            if ready.write is not None:
                self.writes.append(ready.write)
                if not self.holds_writes:
                    self.core.written(ready.write.number, self.now)
        return sent

    def finish_write(self):
        self.core.written(self.writes[-1].number, self.now)
        return self.turn()

    def run(self, seconds):
        """Let time pass, and fire each timer on time."""
        end = self.now + seconds
        sent = []
        while self.core.next_deadline() <= end:
            sent += self.fire_at(max(self.now, self.core.next_deadline()))
        self.now = end
        return sent

    def fire_at(self, now):
        self.now = self._progress.check(now)
        self.core.on_timer(now)
        return self.turn()

    def next_pre_vote_s(self):
        """Let time pass until the member begins a pre-vote, and return how long that took."""
        began = self.now
        while not only(VoteRequest, self.fire_at(max(self.now, self.core.next_deadline()))):
            assert self.now < began + 10, "the member does not campaign"
        return round(self.now - began, 6)

    def propose(self, data=b"x"):
        self.core.propose(data, self.now)
        return self.turn()

    def read(self, token):
        self.core.read(token, self.now)
        return self.turn()

    def path_changed(self, node, life):
        self.core.path_changed(node, life, self.now)
        return self.turn()

    # --- the other nodes

    def receive(self, node, kind, *fields, **changes):
        """Deliver a message. Unless `changes` say otherwise, it is of this group and term, and from the node's first disk."""
        message = replace(kind(GROUP, IDS.get(node, 1), self.core.term, *fields), **changes)
        self.core.receive(node, message, self.now)
        return self.turn()

    def append(self, previous=(2, 1), terms=(), *, node="b", commit=2, **changes):
        """Deliver commands of these terms, which follow the entry with the index and term `previous`."""
        entries = tuple(Entry(index, term, COMMAND, b"x") for index, term in enumerate(terms, start=previous[0] + 1))
        return self.receive(node, Append, *previous, commit, 0, entries, **changes)

    def acknowledge(self, node, match, **changes):
        return self.receive(node, AppendAnswer, match, 0, None, 0, VERSION, **changes)

    def reject(self, node, previous, *, last, **changes):
        return self.acknowledge(node, 0, rejected=previous, last=last, **changes)

    def grant(self, node, **changes):
        return self.receive(node, Vote, self.core.term, True, **changes)

    def grant_pre_vote(self, node, **changes):
        return self.receive(node, Vote, self.core.term + 1, True, True, **changes)

    def hello(self, node, **changes):
        return self.receive(node, Hello, term=0, **changes)

    def answer_hello(self, node, peers="abc", **changes):
        return self.receive(node, HelloAnswer, IDS["a"], 0, VERSION, tuple(peers), **changes)

    def run_answered(self, seconds, nodes, match, **changes):
        """Let time pass while these nodes keep answering the leader."""
        sent = []
        for _ in range(round(seconds * 10)):
            sent += self.run(0.1)
            for node in nodes:
                sent += self.acknowledge(node, match, **changes)
        return sent


def snapshot_at(index, term=1, *, group=GROUP):
    """The header of a snapshot from `b`."""
    return SnapshotHeader(group, IDS["b"], term, index, term, replace(members_of("abc"), group=group))


def following(stored=None, **options):
    """A member that has just heard its leader `b`."""
    stored = stored or on_disk()
    member = Scripted(stored, **options)
    member.append((0, 0), commit=stored.applied)
    return member


def campaigning(stored=None):
    """A candidate to which `b` has handed over. With the default log, it is in term 2."""
    member = following(stored)
    member.receive("b", Campaign)
    return member


def elected(stored=None):
    """A leader that has no answer to its first entry yet. With the default log, that entry has the index 3."""
    member = campaigning(stored)
    for node in member.core.peers[1:]:
        member.grant(node)
    assert member.core.role == "leader"
    return member


def leading(voters="abc", *, learners="", version=VERSION):
    """The leader of term 2 at time 0. Every node has its three entries."""
    member = elected(on_disk(voters, version=version))
    for node in learners:
        member.hello(node)
    for node in voters[1:] + learners:
        member.acknowledge(node, 3)
    return member


def founding(stored=EMPTY):
    """A founder that has just sent the founding entry."""
    member = Scripted(stored)
    for node in "bc":
        member.answer_hello(node, group=0)
    assert member.core.leader == "a"
    return member
