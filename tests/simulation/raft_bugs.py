"""Bugs that the simulation of groups must find: each changes one place of the running classes.

`python -m tests.simulation raft --bugs` tells for each which seed finds it, and by what.
"""

from __future__ import annotations
import __future__

import inspect
import textwrap
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any

from majula.raft import requests
from majula.raft.core import RaftCore
from majula.raft.elections import Elections
from majula.raft.expiry import Expiry
from majula.raft.follower import Follower
from majula.raft.forgotten import ForgottenChanges
from majula.raft.leader import Leader
from majula.raft.member import Member
from majula.raft.members import Roster
from majula.raft.membership import with_member
from majula.raft.progress import Progress, reached
from majula.raft.reads import Reads
from majula.raft.state import State, Summary, _unmet
from majula.raft.syncs import Syncs
from majula.raft.watching import Watches
from tests.simulation import raft
from tests.simulation.network import SimulationFailure
from tests.simulation.node import Plan


@dataclass
class Bug:
    """In the source of a function, `right` becomes `wrong`."""

    function: Callable[..., Any]
    right: str
    wrong: str


BUGS = {
    # Votes
    "vote is sent before it is stored": Bug(
        Elections._answer_vote, "member.send_when_written(node, Vote(", "member.send(node, Vote("
    ),
    "own vote is not stored": Bug(Elections._vote_for_itself, "member.vote = member.me", "pass"),
    "vote is forgotten at a restart": Bug(Member.__init__, "stored.term, stored.vote", "stored.term, ''"),
    "two votes in one term": Bug(Elections._answer_vote, " and has_free_vote", ""),
    "vote for an incomplete log": Bug(Elections.answer, "is_up_to_date = (", "is_up_to_date = True or ("),
    "pre-vote is missing": Bug(Elections.begin, "if member.quorum == 1:", "if True:"),
    "check-quorum is missing": Bug(Leader._hears_majority, "if self._listening_since > silent_since:", "if True:"),
    "half of 4 members is a majority": Bug(Member.quorum.fget, "// 2 + 1", "- len(self.peers) // 2"),
    # Replication
    "entries are acknowledged before they are stored": Bug(Follower.append, "if last <= log.written:", "if True:"),
    "own entries count before they are stored": Bug(Leader.advance, "member.log.written", "member.log.last_index"),
    "entries of earlier terms are committed alone": Bug(Leader.advance, "if not 0 < self.first <= index:", "if False:"),
    "log is not truncated": Bug(Follower._take, "if log.term_at(entry.index) != entry.term:", "if False:"),
    "log is truncated too much": Bug(Follower._take, "if log.term_at(entry.index) != entry.term:", "if True:"),
    "previous entry is not compared": Bug(
        Follower.append, "elif log.term_at(previous) != message.previous_term:", "elif log.last_index < previous:"
    ),
    "entries are committed that the leader did not send": Bug(Follower.append, "min(message.commit, last)", "message.commit"),
    "messages of earlier terms are obeyed": Bug(RaftCore.receive, "if message.term < member.term and", "if False and"),
    # Reads
    "reads do not ask a majority": Bug(Reads.take, "reached(self._member, self._members, _round, inf) < self.round", "False"),
    "reads do not wait for the first entry of a leader": Bug(
        Leader.send, "self.is_ready and self.reads.begin()", "self.reads.begin()"
    ),
    "reads share a round that began before them": Bug(Reads.begin, "self.round += 1", "pass"),
    # Lost disks
    "new id counts before it is committed": Bug(Roster._settle, "self.counted = {", "self.counted = self.last.ids or {"),
    "newcomer counts as the member it was": Bug(reached, "if counted.get(node) == progress.id", "if node in counted"),
    "vote of a newcomer counts": Bug(Elections._count, "if self._member.roster.counted.get(node) != member_id:", "if False:"),
    "newcomer has what the lost disk had": Bug(
        Progress.answered, "self.id, self.match, self.round = message.member, 0, 0", "self.id = message.member"
    ),
    "two members are readmitted at once": Bug(Leader._readmit, "if member.roster.is_changing:", "if False:"),
    # Changes of members
    "majority is that of the file": Bug(Member.quorum.fget, "self.roster.voters or self.configured", "self.configured"),
    "two changes are under way at once": Bug(Leader.change_members, "if member.roster.is_changing:", "if False:"),
    "members change before the first entry of a leader": Bug(RaftCore.change_members, " or not self._leader.is_ready", ""),
    "list of members outlives its entry": Bug(Member.cut, "self.roster.cut(first)", "pass"),
    "learner is added before it has caught up": Bug(with_member, "if learner.match < caught_up_at:", "if False:"),
    "removed member is not told": Bug(RaftCore._hello, "if message.group:", "if False:"),
    # Stalled disks
    "leader with a stalled disk stays": Bug(Leader.on_timer, "self._leave_slow_disk(now)", "pass"),
    "leader hands over without a faster majority": Bug(Leader._leave_slow_disk, "len(faster) >= member.quorum", "faster"),
    "disk counts as stalled after its write": Bug(Syncs.ended, "self._began_at = None", "pass"),
    # Leases
    "key expires after half its TTL": Bug(Expiry._start_timers, "/ 1_000", "/ 2_000"),
    "renewal does not restart the timer": Bug(State._renew, "self.untimed[old.key] = ", ""),
    "expiry ends a lease that was renewed meanwhile": Bug(_unmet, " or lease.renewed != change.renewed", ""),
    "new leader leaves no time for renewals": Bug(Expiry._expired, "if now < spared_until:", "if False:"),
    "keys from the disk have no timer": Bug(State.load, "self.untimed[row.key] = row.form", "pass"),
    # Watches
    "page of changes ends within a write": Bug(State.changes, " and change.revision != changes[-1].revision", ""),
    "full page of changes skips the rest": Bug(requests.changes, " if is_all else page[-1].revision", ""),
    "dropped changes leave no trace": Bug(State._keep, "self._forgotten.add(oldest.key, oldest.revision)", "pass"),
    "snapshot counts as no change": Bug(ForgottenChanges.may_have_change, "after < self.unknown_until", "False"),
    "other keys end a watch": Bug(State.changes, " and self._forgotten.may_have_change(prefix, after)", ""),
    "many changes at once wake no watch": Bug(Watches.on_applied, "self._waiting.take_all()", "[]"),
    # State and snapshots
    "repeated write is applied twice": Bug(State.apply, "if outcome is None:", "if True:"),
    "snapshot lacks the ids of writes": Bug(Summary.length.fget, "self.rows + self.ids", "self.rows"),
    "snapshot lacks the term": Bug(RaftCore.snapshot, "member.log.term_at(member.applied) or 0", "0"),
    "snapshot lacks the members": Bug(RaftCore.snapshot, "member.roster.settled", "Members()"),
}


@contextmanager
def seeded(name: str | None) -> Iterator[None]:
    """Run with a bug; None: without one."""
    if name is None:
        yield
        return
    bug = BUGS[name]
    source = textwrap.dedent(inspect.getsource(bug.function))
    if bug.right not in source:
        raise LookupError(f"{bug.function.__qualname__} has changed, so the bug {name!r} does not fit any more")
    changed = compile(source.replace(bug.right, bug.wrong), f"<{name}>", "exec", __future__.annotations.compiler_flag)
    found: dict[str, Any] = {}
    exec(changed, bug.function.__globals__, found)
    function = found[bug.function.__name__]
    right = bug.function.__code__
    # Whoever has imported or bound the function runs the other code too.
    bug.function.__code__ = getattr(function, "fget", function).__code__
    try:
        yield
    except SimulationFailure as failure:
        raise SimulationFailure(str(failure).replace("simulation raft", f"simulation raft --bug '{name}'")) from None
    finally:
        bug.function.__code__ = right


def find(name: str, plan: Plan, seeds: int) -> tuple[int, str] | None:
    """Which seed finds a bug, from the plan's on, and what is violated. None: none of so many does."""
    for seed in range(plan.seed, plan.seed + seeds):
        try:
            with seeded(name):
                raft.run(replace(plan, seed=seed))
        except SimulationFailure as failure:
            return seed, str(failure).partition("\n")[0].removeprefix("FAILED raft: ")
    return None
