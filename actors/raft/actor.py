"""This actor runs one member of a Raft group, which holds keys and values that several nodes agree on.

It opens the member's file, passes on the messages of other members, and answers clients. It publishes the member's state to the
RPC broker, so that all nodes learn who leads.

The rules are in `majula.raft`. There, `core` decides what the members agree on, `state` holds the keys that follow from it, and
`store` keeps both on disk. The module `member` of this package connects the three.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from math import inf
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace
from thespian.actors import ActorAddress

from majula import findings, roles
from majula.actors.io.node_requests import NodeRequests
from majula.actors.io.waiting import until_set
from majula.actors.raft import membership
from majula.actors.raft.backups import RaftBackups
from majula.actors.raft.disk import RaftDisk
from majula.actors.raft.keys import RaftKeys
from majula.actors.raft.member import RaftMember
from majula.actors.raft.reports import RaftReporter
from majula.actors.raft.status import WRONG_COPY, lost_file_finding, member_status, missing_voter_findings, status_without_file
from majula.actors.raft.successors import SuccessorSearch
from majula.actors.raft.transport import RaftTransport
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.serving import Bound, Later, serves
from majula.auth.remote_policy import RemotePolicy
from majula.errors import ConfigError, Conflict, DiskFull, Unavailable
from majula.findings import Finding
from majula.inventory import group_entry
from majula.messages.base import Address, Message, Role
from majula.messages.config import OtherMembers
from majula.messages.operations import Caller
from majula.messages.routing import Bottlenecks, WatchVoters
from majula.raft import operations as raft
from majula.raft.groups import MEMBERS, Member, NotLeader, member_entry
from majula.raft.member_operations import ADD_MEMBER, BEING_READ, LEAD, REMOVE_MEMBER, MemberRequest, MembersAnswer
from majula.raft.problems import Problem, identity
from majula.raft.settings import RaftGroupSettings, may_have_copy
from majula.raft.splits import Splits
from majula.raft.status import bottleneck_warning, describe_bottlenecks
from majula.raft.store import Damaged

# If a file cannot be opened although it is not damaged, the actor tries again after this time.
_RETRY_S = 5.0

# One client has at most 4,096 requests under way.
_REQUESTS = Bound(65_536, "too many requests to this group are under way")
_WATCHES = Bound(65_536, "too many requests wait for changes of this group")


class _PeerPath(NamedTuple):
    """The path to another member. `epoch` identifies the start of its actor, and `losses` grows when frames may be lost."""

    epoch: int
    losses: int


class RaftGroupActor(MajulaActor):
    """The actor of the role `raft_group:NAME`."""

    config_type = RaftGroupSettings

    settings: RaftGroupSettings

    async def on_start(self, config: RaftGroupSettings) -> None:
        self.settings = config
        self._policy = RemotePolicy(config.remote_policy)

        # The member is None until its file is open. Meanwhile `_file_problem` says why.
        self._member: RaftMember | None = None
        self._file_problem = BEING_READ
        self._has_file_failed = False

        # Other groups of the same name can force this member to stop. If the flag is set, the next turn checks that.
        self._splits = Splits(self.node_id, config.group)
        self._must_check_splits = True
        # A member that founds a group of `majula restore` first waits for the other nodes.
        self._successor_search: SuccessorSearch | None = None

        # This is the state at the last announcement. A standing of None makes the next turn announce again.
        self._announced_standing: tuple[object, ...] | None = None
        self._announced_entry: Member | None = None
        # This is set when the member applies what another leader has committed.
        self._has_new_leader = asyncio.Event()

        # The router watches the paths between these voters, and names the machines on which their majority depends.
        self._watched_voters: tuple[str, ...] | None = None
        self._bottlenecks: tuple[str, ...] = ()

        # These parts answer clients.
        self._keys = RaftKeys(self.loop, settings=lambda: self.settings, active=self._active_member, local=self._readable_member)
        self._backups = RaftBackups()

        # The transport reaches the other members. `_paths` has those that are reachable, by node.
        self._paths: dict[str, _PeerPath] = {}
        self._transport = RaftTransport(
            self,
            boot_epoch=config.boot_epoch,
            is_voter=self._is_voter,
            may_have_copy=self._may_have_copy,
            on_message=self._on_peer_message,
            on_path=self._on_path,
            on_turn=self._on_turn,
            deadline=self._next_deadline,
        )
        self._members_table = self._transport.tables.publish(MEMBERS, to=roles.RPC_BROKER)

        inventory_entry = None
        if config.data_dir:
            inventory_entry = group_entry(Path(config.data_dir), config.group)
        self._disk = RaftDisk(self, config, inventory_entry)
        self._reporter = RaftReporter(self, settings=lambda: self.settings, disk=self._disk)
        self.spawn(self._keep_file_open(), name="raft.file")

    async def _keep_file_open(self) -> None:
        """Open the file, and close it when the end of the actor cancels this task. A shared process would keep it open."""
        try:
            while self._member is None:
                await self._try_start_member()
            await asyncio.Event().wait()
        finally:
            self._disk.close()

    async def _try_start_member(self) -> None:
        """Open the file and start the member. If the file cannot be opened, return when the next attempt is due."""
        is_sole_voter = self.settings.peers == (self.node_id,)
        try:
            store, state = await self._disk.open(is_sole=is_sole_voter)
        except (ConfigError, DiskFull) as error:
            self._report_file_problem(error.message)
            if isinstance(error, Damaged):
                await self._disk.changed()
            else:
                await asyncio.sleep(_RETRY_S)
            return

        member = RaftMember(
            self, self.settings, store=store, state=state, disk=self._disk, transport=self._transport, on_applied=self._on_applied
        )
        self._member = member
        self._splits.lasting = store.claim
        founds_restored_group = member.core.lineage.unverified and not member.core.founding.group
        if founds_restored_group and self.settings.has_links:
            self._begin_successor_search()
        self._check_splits(member)
        for node, path in self._paths.items():
            member.core.path_changed(node, path.epoch, self._transport.now)
        self._transport.wake()

    def _report_file_problem(self, reason: str) -> None:
        self._has_file_failed = True
        if reason != self._file_problem:
            self._file_problem = reason
            self.event("raft.stopped", group=self.settings.group, reason=reason)
            self._transport.wake()

    # --- settings and rights

    def on_settings(self, config: RaftGroupSettings) -> None:
        """Apply a new size limit, new peers, and new rights of nodes. Any other change restarts this actor."""
        if self._member is not None and config.peers != self.settings.peers:
            self._member.core.configure(config.peers, self._transport.wake())
        self.settings = config
        self._policy = RemotePolicy(config.remote_policy)
        self._transport.policy_changed()
        self._check_splits_soon()

    @property
    def _peers(self) -> tuple[str, ...]:
        if self._member is None:
            return self.settings.peers
        return self._member.core.peers

    def _is_voter(self, node: str) -> bool:
        return self._member is not None and self._member.core.trusts(node)

    def _may_have_copy(self, node: str) -> bool:
        return may_have_copy(node, self.settings.group, self._peers, self._policy)

    def _is_denied(self, node: str) -> bool:
        grants = self._policy.rights(node).grants
        return bool(grants.denial("raft", self.settings.group))

    # --- events from other actors

    def on_role(self, role: Role, address: Address | None, incarnation: int) -> None:
        self._transport.role_changed(role, address, incarnation)
        if role == roles.CONFIG and address is not None:
            self._reporter.forget_voters()
            self._announce_soon()
        elif role == roles.ROUTER and address is not None:
            self._watched_voters = None
            self._announce_soon()

    def receiveMessage(self, message: Message, sender: ActorAddress) -> None:
        if isinstance(message, OtherMembers):
            self._splits.see(message.entries)
            self._check_splits_soon()
        elif isinstance(message, Bottlenecks):
            self._bottlenecks = message.machines
            self._announce_soon()
        else:
            self._transport.receive(message, sender.actorAddressString)

    def on_frames(self, frames: bytes, sender: Address) -> None:
        self.gather(lambda: self._transport.receive_frames(frames, sender))

    def on_writable(self, target: Address) -> None:
        self._transport.writable(target)

    def on_timer(self, now: float) -> None:
        if self._member is not None:
            self._member.on_timer(now)
        # The member has sent its messages at later times, and the time of the transport must not go back.
        self._transport.on_timer(max(now, self.loop.time()))

    def on_wake(self, slept_s: float) -> None:
        if self._member is not None:
            self._member.woke()

    async def on_drain(self, deadline: float) -> None:
        """Hand the leadership over, and wait. The new leader may need this member's vote, and its disk for the first commit."""
        if self._member is None or not self._member.core.is_leader:
            return
        core = self._member.core
        if all(state == "missing" for state, _ in core.members().values()):
            return
        self._has_new_leader.clear()
        core.hand_over(self._transport.wake())
        # If this times out, the others elect a leader when this node is gone.
        await until_set(self._has_new_leader, 2.0 * self.settings.election_s)

    # --- callbacks of the transport and the member

    def _on_peer_message(self, node: str, kind: int, data: bytes) -> None:
        if self._member is None:
            return  # The sender repeats the message.
        if not self._may_have_copy(node):
            self._reporter.report_stranger(node)
            return
        core = self._member.core
        ignored_before = core.ignored
        self._member.receive(node, kind, data)
        if core.ignored != ignored_before and node not in core.peers:
            self._reporter.report_stranger(node)

    def _on_path(self, node: str, epoch: int, losses: int) -> None:
        """Pass a changed path on to the member. An epoch of 0 means that the node is unreachable or does not run this group."""
        path = None
        if epoch:
            path = _PeerPath(epoch, losses)
        if path == self._paths.get(node):
            return

        if path is None:
            del self._paths[node]
        else:
            self._paths[node] = path
        if self._member is not None:
            self._member.core.path_changed(node, epoch, self._transport.now)

    def _next_deadline(self) -> float:
        if self._member is None:
            return inf
        return self._member.next_deadline()

    def _on_turn(self) -> None:
        """Let the member work at the end of a turn of the loop, before the transport sends its frames."""
        if self._backups.running:  # This test saves a call in each turn.
            self._backups.drop_idle(self._transport.now)

        member = self._member
        standing = None
        if member is not None:
            if self._must_check_splits:
                self._check_splits(member)
            member.turn()
            standing = member.standing()

        # Each write takes several turns and leaves the standing as it is, so those turns skip the announcement.
        if standing is None or standing != self._announced_standing:
            self._announced_standing = standing
            self._announce()

    def _on_applied(self, previous_revision: int) -> None:
        if self._member is None:
            return
        core = self._member.core
        if core.has_diverged or core.is_split:
            return
        self._keys.on_applied(previous_revision)
        if core.leader not in ("", self.node_id):
            self._has_new_leader.set()

    # --- other groups of this name

    def _check_splits_soon(self) -> None:
        self._must_check_splits = True
        self._announce_soon()

    def _check_splits(self, member: RaftMember) -> None:
        """Stop the member or let it go on, by the rules in `majula.raft.splits`."""
        self._must_check_splits = False
        self._splits.judge(self._table_entry(), has_rights=self._may_have_copy, is_denied=self._is_denied)
        member.core.apart = self._splits.apart
        must_stop = self._splits.claim is not None or self._search_problem() is not None
        if member.core.is_split != must_stop:
            member.core.set_split(must_stop, self._transport.now)
        member.store_claim(self._splits.lasting)

    def _begin_successor_search(self) -> None:
        self._successor_search = SuccessorSearch(
            self,
            NodeRequests(self),
            announced=lambda: self._splits.announced,
            is_reachable=self._transport.has_path,
            on_change=self._check_splits_soon,
        )

    def _search_problem(self) -> Problem | None:
        if self._successor_search is None:
            return None
        return self._successor_search.problem()

    # --- announcing the member's state

    def _announce_soon(self) -> None:
        self._announced_standing = None
        self._transport.wake()

    def _announce(self) -> None:
        """Tell the config actor, the router, operators and other nodes what has changed about this member."""
        if self._member is not None:
            if not self._reporter.try_report_voters(self._member):
                self._announced_standing = None  # The next turn tries again.
            self._reporter.report_peers_warning(self._member)
        if self._peers != self._watched_voters and self.send_role(roles.ROUTER, WatchVoters(self.role, self._peers)):
            self._watched_voters = self._peers

        problem = self._problem()
        entry = self._table_entry(problem)
        self._reporter.report_problem(problem, has_leader=self._has_leader)
        if entry != self._announced_entry:
            self._publish(entry, problem)

    def _publish(self, entry: Member, problem: Problem | None) -> None:
        """Publish a changed entry, and end the requests that the member cannot serve in its new state."""
        was_follower = self._announced_entry is not None and not self._announced_entry.is_leader
        self._announced_entry = entry
        self._check_splits_soon()

        if entry.is_leader and was_follower:
            self.event("raft.leader", group=entry.group, term=entry.term)
        elif not entry.is_leader and not was_follower:
            self._keys.on_step_down()
        if problem is not None and problem.kind in WRONG_COPY:
            self._backups.drop_all()
            self._keys.end_watches(self._invalid_copy_error(problem))

        now = self._transport.now
        key, value = member_entry(entry)
        self._members_table.put(key, value, now)
        effects = self._transport.tables.flush(MEMBERS, now)
        self._transport.carry_out(effects)

    def _table_entry(self, problem: Problem | None = None) -> Member:
        """Return this member's entry for the table of all groups."""
        peers = self._peers
        problem_text = ""
        if problem is not None:
            problem_text = problem.text
        entry = Member(self.settings.group, is_learner=self.node_id not in peers, peers=peers, problem=problem_text)
        if self._member is None:
            return entry
        core = self._member.core
        founding = core.founding
        return replace(
            entry,
            term=core.term,
            is_leader=core.is_leader and not core.has_diverged,
            disk_is_full=self._member.disk_is_full,
            identity=founding.group,
            predecessors=founding.predecessors,
            is_split=self._splits.claim is not None,
            unverified=core.lineage.unverified,
            restored_at=core.lineage.restored_at,
            bottlenecks=self._bottlenecks,
        )

    # --- health

    @property
    def _has_leader(self) -> bool:
        return self._member is not None and bool(self._member.core.leader)

    def _problem(self) -> Problem | None:
        """Return what keeps this member from working, or None if it works."""
        if self._member is None:
            return Problem("file", self._file_problem)
        if problem := self._splits.problem(self.settings.path):
            return problem
        if problem := self._search_problem():
            return problem
        return self._member.problem()

    def statistics(self) -> dict[str, int | float | str]:
        is_working = self._problem() is None
        figures: dict[str, int | float | str] = {
            **self._transport.tables.statistics(),
            **self._keys.statistics(),
            "messages_malformed_total": self._transport.core.malformed,
            "is_working": int(is_working),
            "has_leader": 0,
            "is_caught_up": 0,
        }
        if self._member is not None:
            figures["is_caught_up"] = int(is_working and self._member.is_caught_up())
            figures.update(self._member.statistics())
        return figures

    def findings(self) -> Iterator[Finding]:
        member = self._member
        if member is None and not self._has_file_failed:
            yield findings.RAFT_NOT_WORKING(self._file_problem, subject=findings.READING)
        elif problem := self._problem():
            yield findings.RAFT_NOT_WORKING(problem.text)
        elif not self._has_leader:
            yield findings.RAFT_NO_LEADER(f"{self.role} has no leader")

        if member is not None:
            yield from missing_voter_findings(self.role, member.missing_voters(), apart=self._splits.apart)
        if self._bottlenecks:
            yield findings.RAFT_BOTTLENECK(describe_bottlenecks(self.settings.group, self._bottlenecks))
        # A learner never leads, so its `limit_bytes` refuses nothing.
        if member is not None and not self.settings.is_learner:
            group = self.settings.group
            limit_bytes = self.settings.limit_bytes
            yield from member.fullness.findings(member.state, self.loop.time(), group=group, limit_bytes=limit_bytes)
        if self._disk.is_unlinked:
            yield lost_file_finding(self.role, self.settings)
        yield from self._other_group_findings()
        if warning := self._reporter.peers_warning(member):
            yield findings.RAFT_PEERS_BEHIND(warning)

    def _other_group_findings(self) -> Iterator[Finding]:
        if self._splits.claim is not None:
            return  # The member has stopped, and its problem names the other group.
        own_entry = self._table_entry()
        for other in self._splits.others:
            text = self._splits.describe(other, own_entry)
            subject = identity(other.latest.identity)
            if self._has_leader and other.is_serving:
                yield findings.RAFT_SPLIT(text, subject=subject)
            else:
                yield findings.RAFT_OTHER_GROUP(text, subject=subject)

    # --- operations

    def _active_member(self) -> RaftMember:
        """Return the member. Raise NotLeader if it has not started, or has stopped."""
        if self._member is None:
            raise NotLeader(self._file_problem)
        if self._member.core.has_diverged:
            raise NotLeader(f"the keys at {self.node_id} differ from those of the group")
        if self._member.core.is_split:
            problem = self._problem()
            if problem is not None:
                raise NotLeader(problem.text)
        return self._member

    def _readable_member(self) -> tuple[RaftMember, float]:
        """Return the member for a request that needs no leader, and how many seconds old its keys may be."""
        problem = self._problem()
        has_copy = self._member is not None and self._member.freshness.has_copy
        if problem is not None and (problem.kind in WRONG_COPY or not has_copy):
            raise self._invalid_copy_error(problem)
        member = self._active_member()
        return member, member.age_s()

    def _invalid_copy_error(self, problem: Problem) -> Unavailable:
        return Unavailable(f"the member at {self.node_id} has no valid copy: {problem.text}", retry_after_s=1.0)

    @serves(raft.GET, bound=_REQUESTS)
    def get(self, request: raft.GetRequest, caller: Caller) -> raft.GetAnswer | Later[raft.GetAnswer]:
        return self._keys.get(request)

    @serves(raft.SCAN, bound=_REQUESTS)
    def scan(self, request: raft.ScanRequest, caller: Caller) -> raft.ScanAnswer | Later[raft.ScanAnswer]:
        return self._keys.scan(request)

    @serves(raft.PUT, bound=_REQUESTS)
    def put(self, request: raft.PutRequest, caller: Caller) -> Later[raft.WriteAnswer]:
        return self._keys.write(request)

    @serves(raft.DELETE, bound=_REQUESTS)
    def delete(self, request: raft.DeleteRequest, caller: Caller) -> Later[raft.WriteAnswer]:
        return self._keys.write(request)

    @serves(raft.WRITE, bound=_REQUESTS)
    def write(self, request: raft.WriteRequest, caller: Caller) -> Later[raft.WriteAnswer]:
        return self._keys.write(request)

    @serves(raft.CHANGES, bound=_WATCHES)
    def changes(self, request: raft.ChangesRequest, caller: Caller) -> Later[raft.ChangesAnswer]:
        return self._keys.changes(request)

    @serves(raft.BACKUP, bound=_REQUESTS)
    def backup(self, request: raft.BackupRequest, caller: Caller) -> raft.BackupAnswer | Later[raft.BackupAnswer]:
        now = self._transport.now
        if request.copy:
            return self._backups.read_page(request, now)
        return self._backups.begin(self._active_member(), now)

    @serves(ADD_MEMBER)
    async def add_member(self, request: MemberRequest, caller: Caller) -> MembersAnswer:
        if not self._may_have_copy(request.member):
            scope = f"raft:{request.group}"
            raise Conflict(f"{request.member} gets no copy: allow it {scope} in `mesh.remote_policy` of the members", scope=scope)
        return await membership.change_members(self._active_member(), request.member, is_voter=True)

    @serves(REMOVE_MEMBER)
    async def remove_member(self, request: MemberRequest, caller: Caller) -> MembersAnswer:
        return await membership.change_members(self._active_member(), request.member, is_voter=False)

    @serves(LEAD)
    async def lead(self, request: MemberRequest, caller: Caller) -> MembersAnswer:
        return await membership.lead(self._active_member(), request.member)

    @serves(raft.CONFIRM)
    def confirm(self, request: raft.StatusRequest, caller: Caller) -> raft.StatusAnswer:
        """Let a group of `majula restore` work, on the word of the operator."""
        member = self._member
        if member is None:
            raise NotLeader(self._file_problem)
        if not member.core.lineage.unverified:
            raise Conflict(f"the group at {self.node_id} is not of `majula restore`: run this at the restored machine")
        self._splits.confirm()
        self._check_splits(member)
        if problem := self._splits.problem(self.settings.path):
            raise Conflict(problem.text, group=request.group)
        if self._successor_search is not None:
            self._successor_search.end()
        self._check_splits_soon()
        return self.status(request, caller)

    @serves(raft.STATUS)
    def status(self, request: raft.StatusRequest, caller: Caller) -> raft.StatusAnswer:
        if self._member is None:
            return status_without_file(self.node_id, self.settings, self._file_problem)
        problem = self._problem()
        warnings = [self._reporter.peers_warning(self._member)]
        warnings.extend(finding.text for finding in self._other_group_findings())
        warnings.append(bottleneck_warning(self.settings.group, self._bottlenecks))
        return member_status(self.node_id, self.settings, self._member, problem=problem, warnings=warnings)
