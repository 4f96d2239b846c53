"""Who is on duty. Every node applies these rules to the same rows, and changes only its own candidates.

    busy     -> standby   all reachable nodes have its row, or the timeout is over
    standby  -> on duty   nobody is on duty, and no candidate has a lower place
    on duty  -> standby   it gives up, or another one is on duty with a higher token; it gets the last place
    any      -> busy      its machine has slept for the timeout
    any      -> removed   it leaves, its session ends, or it sends no heartbeat for the timeout

Places and the counters of tokens come from one logical clock, which is ahead of every number that the node has seen, and of the
time in milliseconds. A candidate is on standby only when the other nodes have its row, so those who join later get a higher
place. The rows of those who joined earlier were sent before the acknowledgements. So two who join at the same moment both take
duty only if an acknowledgement overtakes a row; then the higher token stays.

If the holder's node becomes unreachable, the others wait for the timeout, as the path may come back. With `backed_by`, the rows
only say who tries first, and a `Lease` decides; so its candidates begin on standby.

A node that is itself the candidate, as in the Go API, pauses for one timeout after it gives up, also if it is alone.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import count
from math import inf
from typing import Final

from msgspec import Struct
from msgspec.structs import replace
from sortedcontainers import SortedList

from majula.auth import grants_of
from majula.auth.remote_policy import RemotePolicy, RemoteRule
from majula.auth.withdrawal import Withdrawals
from majula.election.admission import RowAdmission
from majula.election.announcements import Announcements
from majula.election.candidate_nodes import CandidateNodesTable
from majula.election.candidates import Candidate, Group, Name, Pause
from majula.election.effects import Ask, Confirm, Effect, Put, ReportEvent, Wake
from majula.election.handover import line_now
from majula.election.lease import Lease
from majula.election.operations import (
    JOIN,
    MAX_CANDIDATES,
    MAX_GROUPS,
    CandidateAnswer,
    CandidateLine,
    ElectionEndRequest,
    ElectionJoinRequest,
    HeldDuty,
    HoldAnswer,
    HoldRequest,
    Line,
    PassRequest,
    State,
)
from majula.election.releases import Releases
from majula.election.renewals import Renewals
from majula.election.rows import CLOCK, LogicalClock, Row, decode_clock, decode_row, encode, full_name, token_of
from majula.election.vacancy import Vacancy
from majula.errors import Conflict, LimitReached, NotFound
from majula.messages.operations import Caller, SessionRenewed
from majula.raft.operations import PutRequest
from majula.tables.mesh import split_mesh_key
from majula.wire.headers import check_name

# A node that has just started does not know the holders yet. Its peers dial again within 10 s.
LINKING_S: Final = 10.0


class ElectionSettings(Struct, frozen=True):
    """What the configuration says of elections."""

    has_channels: bool = False
    """There may be other nodes."""
    remote_policy: tuple[RemoteRule, ...] = ()
    """The rules of `mesh.remote_policy`."""


class Elections:
    """The election groups of one node. After each event, call `take_effects`.

    Args:
        wall_clock: seconds since 1970.
        rows: the table of the actor's predecessor.
        started_at: when the node has started; -inf: long ago.
        now: this and all other times go on while the machine sleeps.
    """

    def __init__(
        self,
        node_id: str,
        settings: ElectionSettings,
        *,
        wall_clock: Callable[[], float],
        rows: Mapping[str, bytes],
        started_at: float,
        now: float,
    ) -> None:
        self._node_id = node_id
        self._has_channels = settings.has_channels
        self._started_at = started_at if settings.has_channels else -inf
        self._groups: dict[str, Group] = {}
        self._joined: dict[str, Group] = {}  # those with candidates here
        self._changed: dict[str, Group] = {}  # those to which the rules have to be applied
        self._vacancies: dict[str, Vacancy] = {}  # of those with candidates here, and without a holder
        self._timers: SortedList[tuple[float, str]] = SortedList()
        self._awaited: dict[int, Candidate] = {}  # by the number of their `Confirm` or `Ask`
        self._numbers = count(1)
        self._reachable: set[str] = set()  # nodes whose row `CLOCK` is here
        self._removed_nodes: frozenset[str] = frozenset()
        self._is_mesh_known = False
        self._effects: list[Effect] = [Put(key, value) for key, value in rows.items()]
        self._clock = LogicalClock(wall_clock, decode_clock(rows[CLOCK]) if CLOCK in rows else 0)
        self._announcements = Announcements(has_news=bool(rows), emit=self._effects.append)
        policy = RemotePolicy(settings.remote_policy)
        self._admission = RowAdmission(policy, self._clock)
        self.candidate_nodes = CandidateNodesTable(node_id, policy)
        self._renewals = Renewals(numbers=self._numbers, emit=self._effects.append)
        self._releases = Releases(
            node_id,
            numbers=self._numbers,
            emit=self._effects.append,
            announce=self._announce_for,
            line_after=self._line_after,
            take_over=self.take_over,
        )
        for key, value in rows.items():
            if key != CLOCK:
                group, _, name = key.partition("\n")
                self._add(group, name, decode_row(value), now)
        self._announcements.send()

    # --- requests of clients

    def join(self, request: ElectionJoinRequest, caller: Caller, now: float) -> None:
        """Add a candidate. A named one ends with the caller's session.

        Raises:
            Conflict: it has joined already, or the group has other settings.
            LimitReached: there are too many groups or candidates.
        """
        name = check_name(request.candidate, what="candidate", may_be_empty=True)
        group = self._groups.get(check_name(request.group, what="group")) or Group(request.group)
        former = group.own.get(name)
        if former and caller.session and former.row.client == caller.client_id and former.row.session != caller.session:
            self._remove(former, "its client has connected again")
        if group.rows:
            first = min(group.rows.values(), key=lambda row: row.place)
            in_force = {"base_overtime_ms": first.overtime_ms, "backed_by": first.backed_by}
            if name in group.own:
                raise Conflict(f"{full_name(self._node_id, name)} has joined {group.name!r} already", **in_force)
            if (request.base_overtime_ms, request.backed_by) != (first.overtime_ms, first.backed_by):
                backing = f"backed_by {first.backed_by!r}" if first.backed_by else "no backed_by"
                raise Conflict(f"the group {group.name!r} has base_overtime_ms {first.overtime_ms} and {backing}", **in_force)
        if len(group.rows) >= MAX_CANDIDATES:
            raise LimitReached(f"an election group has at most {MAX_CANDIDATES:,} candidates", limit="candidates")
        if not group.own and len(self._joined) >= MAX_GROUPS:
            raise LimitReached(f"a node has candidates in at most {MAX_GROUPS:,} election groups", limit="election_groups")
        state: State = "standby" if request.backed_by else "busy"
        row = Row(state, self._tick(), 0, request.base_overtime_ms, request.backed_by, who=caller.who)
        if name and caller.session:
            row = replace(row, gateway=caller.gateway, client=caller.client_id, session=caller.session)
        self._add(group.name, name, row, now)

    def heartbeat(self, group: str, name: str, caller: Caller, now: float) -> None:
        """A candidate is alive. Raises NotFound if it has not joined, or by another session."""
        candidate = self._find(group, name, caller)
        candidate.heard_at = now
        candidate.heartbeats += 1

    def describe(self, group: str, name: str, caller: Caller | None, asked_at: float) -> CandidateAnswer:
        """The state of a candidate, for a request that came at `asked_at`. Raises as `heartbeat`."""
        candidate = self._find(group, name, caller)
        row = candidate.row
        return CandidateAnswer(
            group=group,
            candidate=full_name(self._node_id, name),
            state=row.state,
            token=self._token(candidate),
            valid_s=candidate.valid_s(asked_at),
            holder=candidate.group.holder,
            base_overtime_ms=row.overtime_ms,
            backed_by=row.backed_by,
            heartbeats=candidate.heartbeats,
            state_changes=candidate.state_changes,
            problem=candidate.problem,
        )

    def hold(self, request: HoldRequest, caller: Caller, now: float) -> float:
        """The holders of these duties are alive. Returns how long the answer may wait; 0 if the caller lacks one of them."""
        wait_s = request.wait_s if request.duties else 0.0
        for duty in request.duties:
            if holder := self._holder(duty, caller):
                holder.heard_at = now
                holder.heartbeats += 1
            wait_s = min(wait_s, holder.row.overtime_s / 3 if holder else 0.0)
        return wait_s

    def describe_held(self, request: HoldRequest, caller: Caller, asked_at: float) -> HoldAnswer:
        """How long these duties last, for a request that came at `asked_at`."""
        holders = [self._holder(duty, caller) for duty in request.duties]
        return HoldAnswer(tuple(holder.valid_s(asked_at) if holder else 0.0 for holder in holders))

    def give_up(self, request: ElectionEndRequest) -> None:
        """End a candidate's duty, if it has one, and if that is the one of the request's token. Raises NotFound."""
        candidate = self._find(request.group, request.candidate, None)
        if candidate.row.counter and request.token in ("", self._token(candidate)):
            self._set(candidate, "standby", reason="it has given up")
            if not candidate.name:
                candidate.pause = Pause(set(candidate.group.rows))
            self._end_lease(candidate, has_stopped=bool(request.token))

    def leave(self, request: ElectionEndRequest, caller: Caller) -> bool:
        """Remove a candidate. Returns whether it was one of the caller's connection. Raises NotFound."""
        candidate = self._find(request.group, request.candidate, None)
        is_own = candidate.row.session in ("", caller.session)
        # Only its own connection can know that; another one may mean a former candidate of this name.
        has_not_begun = request.not_begun and is_own
        self._remove(candidate, "it has left", has_stopped=has_not_begun or request.token == self._token(candidate))
        return is_own and bool(candidate.row.session)

    def is_holder(self, duty: HeldDuty, caller: Caller) -> bool:
        """Whether the caller's connection has this duty."""
        return self._holder(duty, caller) is not None

    def is_releasing(self, group: str, name: str) -> bool:
        """Whether the key of a duty of this candidate is still being freed. A `Wake` follows when that is over."""
        return self._releases.is_under_way(group, name)

    def take_over(self, request: PassRequest) -> None:
        """Let the first candidate of this node overwrite the key of a holder that has stopped. Raises NotFound."""
        candidate = self._addressee(request)
        if candidate is None or not candidate.row.backed_by or candidate.row.counter or candidate.pause is not None:
            raise NotFound(f"that candidate of {self._node_id} no longer waits in {request.group!r}", group=request.group)
        if candidate.problem:  # the key would stay until it expires
            raise NotFound(f"{self._node_id} cannot use the Raft group {request.backed_by!r}", group=request.group)
        self._awaited.pop(candidate.awaited, None)
        if candidate.lease is not None and candidate.lease.is_writing:  # that write may yet get the key, for nobody
            candidate.lease.note_replaced()
            self._releases.begin(candidate, candidate.lease)
        candidate.line = request.line
        candidate.lease = self._new_lease(candidate, -inf)
        candidate.lease.give(request.revision)
        self._touch(request.group)

    def lines(self, only: str = "") -> Iterator[CandidateLine]:
        """The candidates of all groups, or of one."""
        for group_name in sorted(self._groups.keys() & {only} if only else self._groups):
            group = self._groups[group_name]
            for name in group.in_line():
                row = group.rows[name]
                yield CandidateLine(group_name, *name, row.state, token_of(row.counter, *name), row.overtime_ms, row.backed_by)

    def warnings(self, lines: Iterable[CandidateLine]) -> tuple[str, ...]:
        """A warning for each group of these lines in which the policy hides candidates."""
        groups = dict.fromkeys(line.group for line in lines)
        warnings = (self._admission.hidden.warning(group, self._node_id) for group in groups)
        return tuple(warning for warning in warnings if warning)

    def overdue_vacancies(self, now: float) -> Iterator[tuple[str, str]]:
        """The groups in which candidates of this node have waited too long for any holder, each with the reason."""
        return ((group, vacancy.reason) for group, vacancy in self._vacancies.items() if vacancy.is_overdue(now))

    # --- events

    def sessions_ended(self, gateway: str, session: str = "") -> None:
        """One session of a gateway has ended; empty: all."""
        for candidate in self._candidates():
            if candidate.row.gateway == gateway and session in ("", candidate.row.session):
                self._remove(candidate, "its connection has ended")

    def session_renewed(self, renewed: SessionRenewed) -> None:
        """The candidates of a session belong to its new token, or are removed if that does not allow them."""
        grants = grants_of(renewed.scopes)
        for candidate in self._candidates():
            if candidate.row.session != renewed.session:
                continue
            request = ElectionJoinRequest(candidate.group.name, backed_by=candidate.row.backed_by)
            if all(grants.allows(verb, what) for verb, what in JOIN.permissions(request)):
                candidate.row = replace(candidate.row, who=renewed.who)
                self._publish(candidate, candidate.row)
            else:
                self._remove(candidate, "its new token does not allow it")

    def withdraw(self, withdrawals: Withdrawals) -> list[dict[str, str]]:
        """Remove the candidates of callers that have lost their right. Returns the details of each for the audit."""
        self._removed_nodes = withdrawals.nodes
        self._changed |= {name: group for name, group in self._groups.items() if group.vanished}
        removed = []
        for candidate in self._candidates():
            request = ElectionJoinRequest(candidate.group.name, backed_by=candidate.row.backed_by)
            if reason := withdrawals.reason(candidate.row.who, JOIN.permissions(request)):
                self._remove(candidate, reason)
                removed.append({"group": request.group, "candidate": candidate.name, "reason": reason})
        return removed

    def stop(self) -> None:
        """The node stops. Its candidates leave, so that the others need not wait for the timeout."""
        for candidate in self._candidates():
            self._remove(candidate, "its node stops")
        self._announcements.send()

    def woke(self, slept_s: float, now: float) -> None:
        """The machine has slept. Its rows of other nodes are old, so it waits for its links as after a start."""
        self._vacancies.clear()  # the sleep does not count
        self._changed |= self._joined
        if not self._has_channels:
            return
        self._started_at = now
        for candidate in self._candidates():
            row = candidate.row
            if not row.backed_by and slept_s >= row.overtime_s:  # the others may have given it up
                self._awaited.pop(candidate.awaited, None)
                candidate.busy_until = now + row.overtime_s
                self._set(candidate, "busy", reason="its machine has slept")

    def mesh_changed(self, changes: Iterable[tuple[str, bytes | None]], now: float) -> None:
        """Rows of `mesh.candidates` have changed, and the table is complete. Before the first call nobody takes duty."""
        if not self._is_mesh_known:
            self._is_mesh_known = True
            self._changed |= self._joined
        for mesh_key, value in sorted(changes, reverse=True):  # the clock of a node after its candidates
            node, key = split_mesh_key(mesh_key)
            if key == CLOCK:
                self._put_remote_clock(node, value)
            else:
                self._put_remote(node, key, value, now)

    def apply_settings(self, settings: ElectionSettings, mesh: Mapping[str, bytes], now: float) -> None:
        """Judge the rows of `mesh.candidates` by another policy."""
        policy = RemotePolicy(settings.remote_policy)
        self._admission.policy = policy
        self.candidate_nodes.set_policy(policy)
        self._has_channels = settings.has_channels
        if self._is_mesh_known:
            self.mesh_changed(mesh.items(), now)

    def confirmed(self, number: int) -> None:
        """A `Confirm` has succeeded. On a node that has just started, the candidate stays busy until links can be up."""
        if candidate := self._take_awaited(number):
            candidate.busy_until = min(candidate.busy_until, self._started_at + min(candidate.row.overtime_s, LINKING_S))

    def answered(self, number: int, answer: bytes | None, now: float, *, code: str = "", message: str = "") -> None:
        """The answer to an `Ask`; None: it has failed, with this error."""
        for awaited in self._renewals.answered(number, code):
            self._take_answer(awaited, answer, now, code, message)

    def _take_answer(self, number: int, answer: bytes | None, now: float, code: str, message: str) -> None:
        self._releases.answered(number, answer, code, now)
        candidate = self._take_awaited(number)
        if candidate is None or candidate.lease is None:
            return
        problem = "" if candidate.lease.answered(answer, now, code=code) else message
        if problem and not candidate.problem:
            self._report("election.stalled", candidate, reason=problem)
        if candidate.row.counter or problem != candidate.problem:
            self._effects.append(Wake(candidate.group.name, candidate.name))
        candidate.problem = problem

    def requests_lost(self, now: float) -> None:
        """No `Ask` that is under way will be answered."""
        numbers = [number for number, candidate in self._awaited.items() if candidate.lease is not None]
        for number in numbers + self._releases.awaited():
            self.answered(number, None, now)

    def take_effects(self, now: float) -> list[Effect]:
        """Apply the rules to the groups that have changed or are due, and return what to do, in order."""
        while self._timers and self._timers[0][0] <= now:
            self._touch(self._timers.pop(0)[1])
        self._releases.on_timer(now)
        while self._changed:
            _, group = self._changed.popitem()
            self._timers.discard((group.due, group.name))
            group.due = self._decide(group, now)
            if group.due < inf:
                self._timers.add((group.due, group.name))
            elif not group.rows and group.name not in self._changed:
                del self._groups[group.name]
        self._renewals.send()
        self._announcements.send_if_due(now)
        effects = self._effects.copy()
        self._effects.clear()  # its parts append to this very list
        return effects

    def next_deadline(self) -> float:
        """When to call `take_effects` at the latest; inf: not needed."""
        rules_at = self._timers[0][0] if self._timers else inf
        return min(self._announcements.deadline, rules_at, self._releases.next_deadline())

    @property
    def has_candidates(self) -> bool:
        """Whether this node has any candidate."""
        return bool(self._joined)

    def statistics(self) -> dict[str, int]:
        own = sum(len(group.own) for group in self._joined.values())
        return {"groups": len(self._joined), "candidates": own, "rows_refused_total": self._admission.refused}

    # --- the rules

    def _decide(self, group: Group, now: float) -> float:
        """Change the candidates of this node. Returns when to look again. Each change marks the group for another round."""
        for candidate in list(group.own.values()):
            self._apply_timeouts(candidate, now)
        self._report_hidden(group)
        self._end_waits_for_vanished(group, now)
        due = min(group.vanished.values(), default=inf)
        if not group.own:
            group.holder = ""
            self._vacancies.pop(group.name, None)
            return due

        line = group.in_line()
        first = line[0]
        group.holder = full_name(*first) if group.rows[first].counter else ""
        own_line = [group.own[name] for node, name in line if node == self._node_id]
        for candidate in own_line:
            is_first = first == (self._node_id, candidate.name)
            due = min(due, candidate.expires_at, candidate.busy_until)
            if candidate.pause is not None:
                due = min(due, candidate.pause.until)
            elif not candidate.row.backed_by:
                self._follow_line(candidate, is_first=is_first)
            elif candidate is own_line[0] or candidate.lease is not None:  # one lease for the node is enough
                due = min(due, self._follow_lease(candidate, now, is_next=is_first))
        self._follow_vacancy(own_line[0], first, now)
        return due

    def _follow_vacancy(self, candidate: Candidate, first: Name, now: float) -> None:
        group = candidate.group
        if group.holder:
            self._vacancies.pop(group.name, None)
            return
        vacancy = self._vacancies.setdefault(group.name, Vacancy(now))
        is_first = first == (self._node_id, candidate.name)
        vacancy.update(candidate, first, now, is_first=is_first, is_unconfirmed=candidate.awaited in self._awaited)

    def _apply_timeouts(self, candidate: Candidate, now: float) -> None:
        if now >= candidate.expires_at:
            # No answer has promised it a duty beyond this time.
            self._remove(candidate, "it has sent no heartbeat", has_stopped=True)
        elif now >= candidate.busy_until:
            candidate.busy_until = inf
            self._awaited.pop(candidate.awaited, None)
            self._set(candidate, "standby")
        elif candidate.pause is not None:
            self._follow_pause(candidate, candidate.pause, now)

    def _end_waits_for_vanished(self, group: Group, now: float) -> None:
        for node, until in list(group.vanished.items()):
            # The rows of a reachable node say who is on duty there. To a removed node no path comes back.
            if now >= until or node in self._reachable or node in self._removed_nodes:
                del group.vanished[node]

    def _follow_line(self, candidate: Candidate, *, is_first: bool) -> None:
        """Apply the rule of a group without `backed_by`: the first in line is on duty."""
        group = candidate.group
        may_miss_holder = not self._is_mesh_known or bool(group.vanished)
        if candidate.row.counter and not is_first:
            self._set(candidate, "standby", reason=f"{group.holder} is on duty with a higher token")
        elif candidate.row.state == "standby" and is_first and not may_miss_holder:
            self._set(candidate, "on_duty", counter=self._tick())

    def _follow_pause(self, candidate: Candidate, pause: Pause, now: float) -> None:
        pause.until = min(pause.until, now + candidate.row.overtime_s)
        if now >= pause.until:
            candidate.pause = None
        elif not pause.ahead.issuperset(candidate.group.rows):  # a new candidate must not wait behind this one
            pause.ahead = set(candidate.group.rows)
            candidate.row = replace(candidate.row, place=self._tick())
            self._publish(candidate, candidate.row)

    def _report_hidden(self, group: Group) -> None:
        warning = self._admission.hidden.warning(group.name, self._node_id) if group.own else ""
        if warning and warning != group.warning:
            self._effects.append(ReportEvent("election.split", {"group": group.name, "reason": warning}))
        group.warning = warning

    def _follow_lease(self, candidate: Candidate, now: float, *, is_next: bool) -> float:
        row = candidate.row
        lease = candidate.lease = candidate.lease or self._new_lease(candidate, now)
        if request := lease.take_request(now, is_next=is_next):
            ask = Ask(self._await(candidate), *request)
            if lease.counter and isinstance(ask.request, PutRequest):
                self._renewals.add(ask.number, ask.request)
            else:
                self._effects.append(ask)
        if lease.counter != row.counter:
            reason = f"the Raft group {row.backed_by!r} has not renewed it"
            self._set(candidate, "on_duty" if lease.counter else "standby", counter=lease.counter, reason=reason)
        return lease.next_deadline()

    def _new_lease(self, candidate: Candidate, now: float) -> Lease:
        row = candidate.row
        return Lease(
            raft_group=row.backed_by,
            group=candidate.group.name,
            holder=full_name(self._node_id, candidate.name),
            place=row.place,
            overtime_ms=row.overtime_ms,
            counter=row.counter,
            now=now,
        )

    # --- candidates of this node

    def _candidates(self) -> list[Candidate]:
        return [candidate for group in self._joined.values() for candidate in group.own.values()]

    def _find(self, group: str, name: str, caller: Caller | None) -> Candidate:
        candidate = self._joined[group].own.get(name) if group in self._joined else None
        if candidate is None:
            raise self._not_joined(group, name)
        if caller is not None and candidate.row.session not in ("", caller.session):
            who = full_name(self._node_id, name)
            raise NotFound(f"{who} has joined the election group {group!r} by another connection", group=group)
        return candidate

    def _holder(self, duty: HeldDuty, caller: Caller) -> Candidate | None:
        """The candidate that has this duty, if it has joined by the caller's connection."""
        candidate = self._joined[duty.group].own.get(duty.candidate) if duty.group in self._joined else None
        if candidate is None or not caller.session or candidate.row.session != caller.session:
            return None
        return candidate if candidate.row.counter and self._token(candidate) == duty.token else None

    def _not_joined(self, group: str, name: str) -> NotFound:
        message = f"{full_name(self._node_id, name)} has not joined the election group {group!r}"
        if name:
            message += ", or was silent for too long"
        if group in self._groups:
            for node, other in self._groups[group].rows:  # the caller may have asked the wrong node
                if other and name in (other, full_name(node, other)):
                    message += f"; the node {node} has the candidate {other!r}"
                    break
        return NotFound(message, group=group)

    def _addressee(self, request: PassRequest) -> Candidate | None:
        """The candidate that the line of the request has as the first of this node."""
        if request.group not in self._joined:
            return None
        place = request.line.firsts.get(self._node_id)
        for candidate in self._joined[request.group].own.values():
            if candidate.row.place == place and candidate.row.backed_by == request.backed_by:
                return candidate
        return None

    def _add(self, group_name: str, name: str, row: Row, now: float) -> None:
        group = self._joined[group_name] = self._touch(group_name)
        candidate = group.own[name] = Candidate(group, name, row, now, inf)
        self._publish(candidate, row, may_wait=True)
        if row.state == "busy":
            candidate.busy_until = now + row.overtime_s
            self._effects.append(Confirm(self._await(candidate), row.overtime_s))

    def _set(self, candidate: Candidate, state: State, *, counter: int = 0, reason: str = "") -> None:
        """Change a candidate's state and publish its row. reason: why its present duty ends."""
        row = replace(candidate.row, state=state, counter=counter)
        if candidate.row.counter:
            self._report("election.lost", candidate, token=self._token(candidate), reason=reason)
            row = replace(row, place=self._tick())
        candidate.row = row
        candidate.state_changes += 1
        self._publish(candidate, row, may_wait=bool(counter))
        if counter:
            self._report("election.won", candidate, token=self._token(candidate))

    def _remove(self, candidate: Candidate, reason: str, *, has_stopped: bool = False) -> None:
        group = candidate.group
        if candidate.row.counter:
            self._report("election.lost", candidate, token=self._token(candidate), reason=reason)
        del group.own[candidate.name]
        if not group.own:
            del self._joined[group.name]
        self._publish(candidate, None, may_wait=has_stopped and bool(candidate.row.counter))
        self._end_lease(candidate, has_stopped=has_stopped or not candidate.row.counter)

    def _publish(self, candidate: Candidate, row: Row | None, *, may_wait: bool = False) -> None:
        """Set a candidate's row; None removes it.

        may_wait: the other nodes need not know at once, if the line of a lock has another candidate of this node.
        """
        group = self._touch(candidate.group.name)
        self.candidate_nodes.row_changed(group.name, self._node_id, group.rows.get((self._node_id, candidate.name)), row)
        if row is None:
            del group.rows[self._node_id, candidate.name]
        else:
            group.rows[self._node_id, candidate.name] = row
        value = None if row is None else encode(row)
        self._effects += (Put(f"{group.name}\n{candidate.name}", value), Wake(group.name, candidate.name))
        self._announcements.has_news = True
        if may_wait and candidate.row.backed_by and _has_other_waiter(group, candidate):
            return
        self._announce_for(candidate)

    def _announce_for(self, candidate: Candidate) -> None:
        """Announce the news of a candidate. They can wait if a Raft group decides, and no other node has a candidate."""
        group = self._groups.get(candidate.group.name, candidate.group)  # a release can outlast its `Group`
        if not candidate.row.backed_by or len(group.rows) > len(group.own):
            self._announcements.send()
        else:
            self._announcements.note_uncontested(group.name)

    def _await(self, candidate: Candidate) -> int:
        self._awaited.pop(candidate.awaited, None)
        candidate.awaited = next(self._numbers)
        self._awaited[candidate.awaited] = candidate
        return candidate.awaited

    def _take_awaited(self, number: int) -> Candidate | None:
        candidate = self._awaited.pop(number, None)
        if candidate is not None:
            self._touch(candidate.group.name)
        return candidate

    def _token(self, candidate: Candidate) -> str:
        return token_of(candidate.row.counter, self._node_id, candidate.name)

    def _report(self, event: str, candidate: Candidate, **fields: str) -> None:
        named = {"group": candidate.group.name, "candidate": full_name(self._node_id, candidate.name)}
        self._effects.append(ReportEvent(event, named | fields))

    # --- the key of a duty that is over

    def _end_lease(self, candidate: Candidate, *, has_stopped: bool) -> None:
        """Stop renewing. The key is freed only if the holder relies on it no more, or never has."""
        lease = candidate.lease
        candidate.lease = None
        self._awaited.pop(candidate.awaited, None)
        if lease is not None and has_stopped:
            self._releases.begin(candidate, lease)
        else:
            self._announce_for(candidate)

    def _line_after(self, candidate: Candidate) -> Line:
        group = self._touch(candidate.group.name)
        waiting = ((node, row.place) for (node, _), row in group.rows.items() if not row.counter)
        return line_now(candidate.line, waiting, own_node=self._node_id, reachable=self._reachable, clock=self._clock.highest)

    # --- groups, and rows of other nodes

    def _touch(self, group_name: str) -> Group:
        """The group, marked for the rules."""
        if group_name not in self._groups:
            self._groups[group_name] = Group(group_name)
        group = self._changed[group_name] = self._groups[group_name]
        return group

    def _put_remote(self, node: str, key: str, value: bytes | None, now: float) -> None:
        group_name, _, name = key.partition("\n")
        row = self._admission.admit_candidate(node, key, value)
        group = self._touch(group_name)
        old = group.rows.pop((node, name), None)
        self.candidate_nodes.row_changed(group_name, node, old, row)
        if row is not None:
            group.rows[node, name] = row
            self._announcements.note_contested(group_name)
        elif old is not None and old.counter:
            group.vanished[node] = now + old.overtime_s  # `_decide` drops this if the node is still reachable

    def _put_remote_clock(self, node: str, value: bytes | None) -> None:
        if value is None:
            self._reachable.discard(node)
            for candidate in self._candidates():
                candidate.line = Line()  # if that node restarts, its places may begin below those that count as served
            if self._clock.has_ticked:
                self._tick()  # if that node restarts, this row keeps it from using its counters again
            return
        if node not in self._reachable:
            self._reachable.add(node)
            self._changed |= {name: group for name, group in self._groups.items() if node in group.vanished}
        self._admission.admit_clock(node, value, self._groups)

    def _tick(self) -> int:
        number = self._clock.tick()
        self._effects.append(Put(CLOCK, encode(number)))
        self._announcements.has_news = True
        return number


def _has_other_waiter(group: Group, candidate: Candidate) -> bool:
    """Whether another candidate of this node is not on duty."""
    return any(other is not candidate and not other.row.counter for other in group.own.values())
