"""One member of a Raft group: its core, its state, its disk and its messages. Part of the actor of a group.

A turn has this order: committed entries are applied, messages and results go out, and then the disk begins to write. Meanwhile
the next entries gather.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from math import inf
from random import Random

from majula.actors.raft.disk import RaftDisk, load_state
from majula.actors.raft.transport import RaftTransport
from majula.actorsystem.actor import MajulaActor
from majula.errors import DiskFull, MajulaError, Overloaded
from majula.raft import messages
from majula.raft.commands import Command, encode_command
from majula.raft.comparison import CHECKPOINT, INTERVAL_S, Comparison
from majula.raft.core import NotLeader, RaftCore, Timing, Write
from majula.raft.expiry import Expiry
from majula.raft.freshness import Freshness
from majula.raft.fullness import Fullness
from majula.raft.lanes import Lanes
from majula.raft.messages import decode_message, encode_message
from majula.raft.problems import Problem
from majula.raft.settings import RaftGroupSettings
from majula.raft.snapshots import SnapshotPart, SnapshotSender, SnapshotWanted, decode_transfer, encode_transfer
from majula.raft.splits import VoterClaim
from majula.raft.state import FULL, Outcome, Snapshot, State, StateWrite
from majula.raft.store import Store
from majula.system import clock
from majula.system.memory import budget
from majula.wire.mesh import RAFT_TYPE, SNAPSHOT_TYPE

_BUFFERED_S = 1.0  # after a sleep, what has waited in sockets is read within this time
# What entries have changed in the state goes to disk together: after this time, or so many entries or bytes of them.
# The next start has all entries since then in memory at once.
_SAVE_S = 1.0
_SAVE_ENTRIES = 1_024
_SAVE_BYTES = budget(128 << 20)
# While most rows in the file are outdated, the sweep passes so many more bytes at this interval.
_SWEEP_BYTES = 1 << 20
_SWEEP_S = 0.1
# After so many entries other groups, which share this loop, have their turn.
_TURN_ENTRIES = 4_096
# How long to wait when the disk is full.
_FULL_S = 1.0

OnRead = Callable[[MajulaError | None], None]
"""The callback of a read. It is called when the state has all that was committed before the request, or with the error."""
OnWrite = Callable[[Outcome | MajulaError], None]


class RaftMember:
    """A member whose file is open.

    Args:
        on_applied: called when the state has changed, with its revision before.
    """

    def __init__(
        self,
        actor: MajulaActor,
        settings: RaftGroupSettings,
        *,
        store: Store,
        state: State,
        disk: RaftDisk,
        transport: RaftTransport,
        on_applied: Callable[[int], None],
    ) -> None:
        self._actor = actor
        self.settings = settings
        self._disk = disk
        self._transport = transport
        self._on_applied = on_applied
        self.state = state
        self.fullness = Fullness()
        self.core = RaftCore(
            me=actor.node_id,
            member=store.file.member,
            peers=settings.peers,
            stored=store.take_stored(),
            timing=Timing(settings.heartbeat_s, settings.election_s),
            random=Random(secrets.randbits(64)),  # noqa: S311 - spreads elections, no secret
            now=transport.now,
            is_returning=store.is_returning,
        )
        self.core.is_outvoted = store.was_outvoted
        self._stored_verdict: bool | None = store.was_outvoted
        """`is_outvoted` as the disk was told it. None: that write has failed."""
        self._claim = store.claim
        self._is_claim_stored = True
        """Whether the disk has or is getting `_claim`; False: that write has failed."""
        self.disk_is_full = False
        is_of_group = bool(self.core.founding.group) and self.core.role != "joining"
        self.freshness = Freshness(has_copy=is_of_group and state.revision > 0)
        self._writes: dict[int, OnWrite] = {}
        self._is_busy = False
        """Whether the disk writes. One write is under way at a time."""
        self._write: Write | None = None
        self._store = store
        """The open file. Read it only while the disk is not busy."""
        self._unsaved = self._unsaved_bytes = 0
        self._save_at = transport.now + _SAVE_S if state.revision else inf  # the file may have room to give back
        self._expiry = Expiry()  # like `freshness`, it runs on `clock.now`
        self._stale_until = -inf  # messages may be from before a sleep
        self._has_slept = False  # and no majority has confirmed it as the leader since
        self._confirmation: object | None = None  # the pending read for that; answers to earlier ones may be stale
        self._lanes = Lanes()
        self._snapshots = SnapshotSender(self._make_snapshot)
        self._comparison = Comparison()
        self._compare_at = transport.now
        self._storing_part = False
        self._last_part: tuple[str, SnapshotPart] | None = None

    # --- clients

    def read(self, on_read: OnRead) -> None:
        """Wait until the state has everything that is committed now.

        Raises:
            NotLeader: nothing was done.
        """
        self.core.read(on_read, self._transport.now)
        self._send_messages(self.core.take_messages())
        self._transport.wake()

    def write(self, command: Command, on_write: OnWrite) -> int:
        """Propose a checked command. Returns the index of its entry.

        Raises:
            NotLeader, Overloaded: nothing was done.
        """
        index = self.core.propose(encode_command(command), self._transport.wake())
        self._writes[index] = on_write
        return index

    def left_s(self, key: str) -> float | None:
        """What is left of a key's TTL. None: it has none."""
        return self._expiry.left_s(self.state, key, clock.now())

    def age_s(self) -> float:
        """How old its state may be."""
        self._actor.notice_wake()
        return 0.0 if self._is_current else self.freshness.age_s(clock.now())

    def is_caught_up(self) -> bool:
        """Whether it has what a leader has committed lately and, unless it is a learner, votes: another member may then stop."""
        return self.core.role in ("leader", "follower", "learner") and self.age_s() <= self.settings.election_s

    @property
    def _is_current(self) -> bool:
        return self.core.is_leader and not self._has_slept

    def woke(self) -> None:
        """The machine has slept: keys may have expired, and another member may lead."""
        self._stale_until = self._transport.wake() + _BUFFERED_S
        self._has_slept = True
        self._confirmation = None

    def _confirm_leadership(self) -> None:
        def answered(error: object) -> None:
            if self._confirmation is answered:
                self._has_slept = error is not None
                self._confirmation = None

        self._confirmation = answered
        self.core.read(answered, self._transport.now)

    def change_members(self, node: str, on_commit: Callable[[object], None], *, is_voter: bool) -> None:
        """Add or remove a voter. `on_commit` gets an error if the leadership ends first. Raises as `RaftCore.change_members`."""
        index = self.core.change_members(node, self._transport.wake(), is_voter=is_voter)
        if index:
            self._writes[index] = on_commit
        else:
            on_commit(None)

    def hand_over(self, node: str) -> bool:
        """Let this node lead. False: it cannot."""
        return self.core.hand_over(self._transport.wake(), node)

    def problem(self) -> Problem | None:
        """What keeps this member from working."""
        if self.disk_is_full and not self.core.has_diverged:
            return Problem("disk_full", "its disk is full")
        problem = self.core.problem(self._transport.now, name=self.settings.group, path=self.settings.path)
        if problem is None and not self.freshness.has_copy:
            return Problem("no_copy", "it has no complete copy of the group yet")
        return problem

    def standing(self) -> tuple[object, ...] | None:
        """A value that stays equal while problem, role and members do; see `RaftCore.standing`."""
        standing = self.core.standing(self._transport.now)
        return standing and (standing, self.disk_is_full, self.freshness.has_copy)

    @property
    def file_bytes(self) -> int:
        return self._disk.file_bytes

    @property
    def sync_s(self) -> float:
        """The longest of the last writes to disk."""
        return self.core.syncs.longest_s(self._actor.loop.time())

    def missing_voters(self) -> list[str]:
        return [node for node, (role, _) in self.core.members().items() if role == "missing" and node in self.core.peers]

    def statistics(self) -> dict[str, int | float | str]:
        missing = self.missing_voters()
        return {
            "has_leader": int(bool(self.core.leader)),
            "members": len(self.core.peers),
            "members_missing": len(missing),
            "missing_names": " ".join(missing),
            "sync_seconds": self.sync_s,
            "file_bytes": self.file_bytes,
            "keys": len(self.state),
            "bytes": self.state.size_bytes,
            "revision": self.state.revision,
            "term": self.core.term,
            "is_leader": int(self.core.is_leader),
            "writes_waiting": len(self._writes),
            "messages_ignored_total": self.core.ignored,
        }

    # --- other members

    def receive(self, node: str, kind: int, data: bytes) -> None:
        """A message of another member.

        Raises:
            ProtocolError: it is malformed.
        """
        now = self._transport.now
        if kind == RAFT_TYPE:
            message = decode_message(data)
            if type(message) is messages.Hashes:
                self._compare(node, message)
                return
            if type(message) is messages.AppendAnswer:
                self._lanes.answered(node, message)
            self.core.receive(node, message, now)
            if type(message) is messages.AppendAnswer:
                self._answer_reads(self.core.take_readable())
            elif node == self.core.leader and type(message) is messages.Append:
                self._send_messages(self.core.take_messages())
                self._actor.notice_wake()
                if now >= self._stale_until:
                    self.freshness.committed(message.commit, clock.now())
        elif kind == SNAPSHOT_TYPE:
            transfer = decode_transfer(data)
            if isinstance(transfer, SnapshotWanted):
                self._send_part(node, self._snapshots.wanted(node, transfer, now))
            elif self.core.trusts(node):
                self._receive_part(node, transfer)

    def _compare(self, node: str, message: messages.Hashes) -> None:
        core = self.core
        if node in core.peers and message.group == core.founding.group:
            self._comparison.compare(node, message.hashes, (self.state.revision, self.state.hash))
            core.is_outvoted = self._comparison.is_outvoted(
                self._actor.node_id, core.leader, core.peers, was_outvoted=core.is_outvoted
            )
            if core.is_outvoted:
                core.hand_over(self._transport.now)
            self._store_verdict(core.is_outvoted)

    def _store_verdict(self, is_outvoted: bool) -> None:
        """Store whether this copy is outvoted.

        After a restart, a wrong copy would otherwise serve, lead or be added until the next comparison.
        """
        if is_outvoted != self._stored_verdict:
            self._stored_verdict = is_outvoted
            self._disk.run(lambda store: store.set_outvoted(is_outvoted), self._verdict_stored)

    def _verdict_stored(self, error: Exception | None) -> None:
        if isinstance(error, DiskFull):
            self._stored_verdict = None  # the next comparison tries again
        elif error is not None:
            self._actor.crash(error)

    def store_claim(self, claim: VoterClaim | None) -> None:
        """Store the claim if it is not on disk.

        After a restart, this member would otherwise serve until it sees the other group again.
        """
        if claim != self._claim or not self._is_claim_stored:
            self._claim = claim
            self._is_claim_stored = True
            self._disk.run(lambda store: store.set_claim(claim), self._claim_stored)

    def _claim_stored(self, error: Exception | None) -> None:
        if isinstance(error, OSError):
            self._is_claim_stored = False  # it holds in memory, and the timer tries again
        elif error is not None:
            self._actor.crash(error)

    def _make_snapshot(self, node: str) -> tuple[messages.SnapshotHeader, Snapshot]:
        return self.core.snapshot(node), self.state.copy()

    def _send_part(self, node: str, part: SnapshotPart | None) -> None:
        if part is not None and not self.core.has_diverged:
            self._transport.send_message(node, encode_transfer(part), SNAPSHOT_TYPE, is_bulk=True)

    def _receive_part(self, node: str, part: SnapshotPart) -> None:
        if self._storing_part:
            return  # it is sent again
        content = part.decode()
        self._storing_part = True
        if part.is_last:
            check = partial(self._check_last_part, node, part, content.position)
            self._disk.run(lambda store: store.position_in(content.summary), check)
        else:
            self._disk.run(lambda store: store.add_part(part.part), partial(self._part_stored, node, part))

    def _check_last_part(self, node: str, part: SnapshotPart, begins_at: int, position: int | Exception) -> None:
        """Check that the last part of a snapshot may be taken.

        The core gives up its log for the last part, so all others must be on disk first.
        """
        if position == begins_at:
            self._last_part = node, part
            self._transport.turn_or_crash()
        else:
            self._part_stored(node, part, position)

    def _part_stored(self, node: str, part: SnapshotPart, position: int | Exception) -> None:
        self._storing_part = False
        if isinstance(position, int):
            self._transport.send_message(node, encode_transfer(SnapshotWanted(part.snapshot.index, position)), SNAPSHOT_TYPE)
        elif not isinstance(position, DiskFull):  # else it is sent again
            self._actor.crash(position)
        self._transport.turn_or_crash()

    def _store_last_part(self, node: str, part: SnapshotPart) -> None:
        """The snapshot takes the place of the log and the state."""
        if self.core.accepts(node, part.snapshot, self._transport.now):
            self._is_busy = True
            self._replace_state(node, part)
        else:
            self._storing_part = False

    def _replace_state(self, node: str, part: SnapshotPart) -> None:
        def store_part(store: Store) -> State:
            store.add_part(part.part)
            return load_state(store, self.state)

        self._disk.run(store_part, partial(self._snapshot_stored, node, part))

    def _snapshot_stored(self, node: str, part: SnapshotPart, state: State | Exception) -> None:
        self._is_busy = False
        if isinstance(state, State):
            revision_before = self.state.revision
            self.state = state
            self._unsaved = self._unsaved_bytes = 0
            self._save_at = self._transport.now + _SAVE_S
            self.core.installed(part.snapshot, self._transport.now)
            self._on_applied(revision_before)
            self._part_stored(node, part, state.summary.length)
        elif isinstance(state, DiskFull):
            self._is_busy = True
            self._actor.loop.call_later(_FULL_S, self._replace_state, node, part)
        else:
            # The log waits for this snapshot, and only a new start can say what is on disk.
            self._actor.crash(state)

    # --- a turn

    def next_deadline(self) -> float:
        """When a turn is due."""
        expiry_at = clock.to_loop_time(self._expiry.next_deadline(), self._actor.loop.time)
        return min(self.core.next_deadline(), expiry_at, self._compare_at, inf if self._is_busy else self._save_at)

    def on_timer(self, now: float) -> None:
        if now >= self.core.next_deadline():
            self.core.on_timer(now)
            self._snapshots.expire(now)
        if now >= self._compare_at:
            self._compare_at = now + INTERVAL_S
            self.state.scans.expire(now)
            self._disk.measure()
            self.store_claim(self._claim)
            for node, message in self.core.hashes(self._comparison.to_tell((self.state.revision, self.state.hash))):
                self._transport.send_message(node, encode_message(message))

    def turn(self) -> None:
        """Do what the core asks for."""
        self._actor.notice_wake()
        core = self.core
        state = self.state
        if self._has_slept and core.is_leader and self._confirmation is None:
            self._confirm_leadership()

        revision_before = state.revision
        last_of_turn = revision_before + _TURN_ENTRIES
        has_sent = False
        while state.revision < last_of_turn and (ready := core.take()) is not None:
            if ready.send:
                self._send_messages(ready.send)
                has_sent = True
            if ready.write is not None:
                self._write = ready.write
            if ready.committed:
                self._apply(ready.committed)
            self._answer_reads(ready.readable)
            if ready.lost or ready.superseded:
                self._refuse(ready.lost, ready.superseded)
            for node in ready.snapshot_for:
                self._send_part(node, self._snapshots.needed(node, core.first_index, self._transport.now))

        self._note_freshness()
        if state.revision >= last_of_turn:  # the core may have more
            self._actor.loop.call_soon(self._transport.turn_or_crash)
        if state.revision != revision_before:
            self._save_at = min(self._save_at, self._transport.now + _SAVE_S)
            self._on_applied(revision_before)
        self._expire_keys()
        if len(self._snapshots) and core.leader != self._actor.node_id:  # a founder with a restored state sends snapshots too
            self._snapshots.end()
        if has_sent and not self._is_busy and self._has_work_for_disk():
            # After the messages of this turn are sent: the thread would take the interpreter's lock, and the others begin later.
            self._actor.loop.call_soon(self._use_disk_or_crash)
        else:
            self._use_disk()

    def _send_messages(self, outgoing: Iterable[tuple[str, messages.AnyMessage]]) -> None:
        transport = self._transport
        encoded: dict[int, bytes] = {}  # by the message's `id`: followers that are equally far get the same object
        for node, message in outgoing:
            data = encoded.get(id(message))
            if data is None:
                data = encoded[id(message)] = encode_message(message)
            if type(message) is messages.Append and self._lanes.is_bulk(node, message, len(data)):
                transport.send_message(node, data, is_bulk=True)
                if not message.entries:  # a heartbeat must not wait behind large entries
                    transport.send_message(node, encode_message(self._lanes.twin(node, message)))
            else:
                transport.send_message(node, data)

    def _apply(self, committed: Sequence[messages.Entry]) -> None:
        """Apply entries to the state, and answer the writes that have proposed them here."""
        state = self.state
        for entry in committed:
            outcome = state.apply(entry)
            self._unsaved_bytes += len(entry.data)
            if outcome.result == FULL:
                self.fullness.refused(self._actor.loop.time())
            if entry.index % CHECKPOINT == 0:
                self._comparison.checkpoint(entry.index, state.hash)
            on_write = self._writes.pop(entry.index, None)
            if on_write is not None:
                on_write(outcome)
        self._unsaved += len(committed)

    def _answer_reads(self, readable: Iterable[object]) -> None:
        for on_read in readable:
            on_read(None)  # type: ignore[operator]
        self._actor.flush()  # also the answers to writes

    def _note_freshness(self) -> None:
        if self._is_current:  # a follower learns what is committed from its leader: see `receive`
            self.freshness.committed(self.state.revision, clock.now())
        self.freshness.applied(self.state.revision)

    def _expire_keys(self) -> None:
        core = self.core
        command = self._expiry.take(self.state, clock.now(), term=core.term if core.is_leader else 0)
        if command is not None:
            with suppress(NotLeader, Overloaded):  # it is proposed again
                core.propose(encode_command(command), self._transport.now)
            self._actor.loop.call_soon(self._transport.turn_or_crash)

    def _refuse(self, reads: tuple[object, ...], writes: tuple[int, ...]) -> None:
        """This member does not lead any more."""
        error = NotLeader("the leader has changed", leader=self.core.leader, term=self.core.term)
        for on_read in reads:
            on_read(error)  # type: ignore[operator]
        for index in writes:
            on_write = self._writes.pop(index, None)
            if on_write is not None:
                on_write(error)

    # --- the disk

    def _has_work_for_disk(self) -> bool:
        return self._write is not None or self._last_part is not None or self._must_save()

    def _must_save(self) -> bool:
        """Whether it is time to store what entries have changed in the state."""
        return self._unsaved >= _SAVE_ENTRIES or self._unsaved_bytes >= _SAVE_BYTES or self._save_at <= self._transport.now

    def _use_disk_or_crash(self) -> None:
        try:
            self._use_disk()
        except Exception as error:  # the loop would only log it
            self._actor.crash(error)

    def _use_disk(self) -> None:
        """Give the disk what waits for it."""
        if self._is_busy:
            return
        changed: StateWrite | None = None
        if self._must_save():
            changed = self.state.take_changed(_SWEEP_BYTES if self._store.has_old_rows else 0)
            self._unsaved = self._unsaved_bytes = 0
            self._save_at = inf
        write = self._write
        self._write = None
        if write is not None or changed is not None:
            self._commit(write, changed)
        elif self._last_part is not None:
            node, part = self._last_part
            self._last_part = None
            self._store_last_part(node, part)

    def _commit(self, write: Write | None, changed: StateWrite | None) -> None:
        self._is_busy = True
        first = self.core.first_index
        self._disk.run(lambda store: store.commit(write, changed, first), partial(self._committed, write, changed))

    def _committed(self, write: Write | None, changed: StateWrite | None, error: Exception | None) -> None:
        now = self._transport.now
        if isinstance(error, DiskFull):
            if not self.disk_is_full:
                self.disk_is_full = True
                self._actor.event("raft.disk_full", group=self.settings.group, reason=error.message)
            self.core.hand_over(now)
            self._actor.loop.call_later(_FULL_S, self._commit, write, changed)
        elif error is not None:
            self._actor.crash(error)
            return
        else:
            self._is_busy = self.disk_is_full = False
            if self._store.has_old_rows:
                self._save_at = min(self._save_at, now + _SWEEP_S)
            elif self._store.has_free_pages:
                self._save_at = min(self._save_at, now + _SAVE_S)
            if write is not None:
                self.core.written(write.number, now)
                self._send_messages(self.core.take_messages())
        self._transport.turn_or_crash()
