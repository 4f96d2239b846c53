"""Tokens and audit: a part of the config actor, in a module of its own.

A thread writes the changes to disk; all that wait are one batch. A change is answered when it is on disk and the gateways have
acknowledged the new table `tokens`. The rules are in `majula.auth` and `majula.tables`.

If the disk is full or stalls, revocations hold all the same. They and the audit entries wait in memory until it takes them.
"""

from __future__ import annotations

import asyncio
import logging
import os
import secrets
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import islice
from typing import NamedTuple

import msgspec

from majula import roles
from majula.actors.io.late_write import WRITE_TIMEOUT_S, LateWrite
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.serving import serves
from majula.auth import operations as auth
from majula.auth.audit import is_routine
from majula.auth.book import TOKENS, decode_entry, encode_entry
from majula.auth.declared import DECLARED, Declared, find_declared
from majula.auth.registry import AuditNote, Change, ChangeResult, Create, MarkUsed, Revoke, TokenClaim, TokenRegistry
from majula.auth.store import TokenStore
from majula.errors import Conflict, MajulaError, NotFound, Overloaded
from majula.findings import TOKENS_FULL, Finding
from majula.messages.auth import Audit, Audited, Noted, Spend, Spent, Used
from majula.messages.base import Address, Message, Role
from majula.messages.operations import Caller
from majula.storage import reason_of
from majula.tables import Acknowledged, Effect, TableExchange, Unacknowledged

_log = logging.getLogger(__name__)


# Requests that wait for the disk. A write takes milliseconds and takes all of them, so a queue of this length means an attack or
# a disk that hangs.
WAITING = 1_024

# A gateway that does not acknowledge in this time hangs or is held up.
ACKNOWLEDGE_S = 2.0

# How often expired tokens leave the table. Gateways check the time themselves.
SWEEP_S = 30.0
_STEP_S = 5.0  # a smaller step of the wall clock waits for the sweep

# Entries whose ids are remembered, so that their copies are not written too; also the most that wait for the disk.
_RECENT_ENTRIES = 16_384

# Entries that stay in memory after the disk has refused them. Fewer than a supervisor keeps, so that one place counts the others.
REFUSED_ENTRIES = 2_048
_PORTION = 32  # in one write after that, so that an attempt is cheap, and a little room is enough

# After this time, entries that wait for a disk that does not answer are a finding.
STALLED_S = 5.0

# How long a stop waits for the disk. The supervisor waits 5 s.
CLOSE_S = 3.0

_Result = msgspec.Struct | MajulaError | None
_Answers = list[tuple[asyncio.Future[_Result] | None, _Result]]


class _Request(NamedTuple):
    """A request that waits for the disk."""

    wanted: Change | auth.AuditRequest
    answer: asyncio.Future[_Result] | None = None
    """The future of the result; None if nobody waits for it."""


class _Entry(NamedTuple):
    """An entry that waits for the disk."""

    note: AuditNote
    settled: asyncio.Future[None]
    """A future that is done when the entry is written, or counted as lost."""


class TokenWriter:
    """Writes changes of tokens and entries of the audit, and publishes the table `tokens`.

    Args:
        actor: the config actor. This part uses its deadline (`arm`) alone.
        token_store: the files of both.
        declared: the tokens of the configuration.
        unstored: what `unstored` of the former config actor was.
        on_unstored: called when that may have changed.
    """

    def __init__(
        self,
        actor: MajulaActor,
        token_store: TokenStore,
        declared: Iterable[Declared],
        unstored: Iterable[Revoke],
        on_unstored: Callable[[], None],
    ) -> None:
        now = actor.loop.time()
        self._actor = actor
        self._files = token_store
        self._on_unstored = on_unstored
        self._tables = TableExchange(role=actor.role, incarnation=actor.incarnation, random32=secrets.randbits(32), now=now)
        self._table = self._tables.publish(TOKENS, to=roles.GATEWAYS)
        self._declared = {token.digest: token for token in declared}
        self._declared_uses = {token.id: 0.0 for token in self._declared.values()}  # the last one of each; they are not stored
        self._undeclared: set[str] = set()  # digests that the table may still have
        self._waiting: deque[_Request] = deque()
        self._entries: list[_Entry] = []
        self._revocations = {revocation.token: revocation for revocation in unstored}
        self._disk = LateWrite(actor, self._write_waiting, name="token_store")
        self._reading = asyncio.Lock()  # held against the rotation of the audit's files
        self._unacknowledged: dict[int, _Answers] = {}
        self._recent: dict[str, asyncio.Future[None]] = {}
        self._batches = self._refused = self._audit_lost = 0
        self._sweep_at = now + SWEEP_S
        self._is_sweep_due = False
        self._clock_offset_s = self._least_offset_s = _clock_offset_s()
        self._publish(_entries(token_store, time.time()))
        if self._revocations:
            self._disk.begin()

    @property
    def registry(self) -> TokenRegistry:
        """All tokens, as they are on disk, but with all revocations."""
        if not self._revocations:
            return self._files.registry
        registry = self._files.registry.copy()
        for revocation in self._revocations.values():
            with suppress(NotFound):  # it had expired, and is forgotten by now
                registry.apply(revocation, revocation.at, secrets.token_bytes)
        return registry

    def revoked(self) -> tuple[str, ...]:
        """The ids of the revoked tokens."""
        return self.registry.revoked()

    def declared_scopes(self) -> dict[str, tuple[str, ...]]:
        """The scopes of the declared tokens, by id."""
        return {token.id: token.scopes for token in self._declared.values()}

    def unstored(self) -> tuple[Revoke, ...]:
        """The revocations that are not on disk."""
        return tuple(self._revocations.values())

    def problem(self) -> str:
        """What a restart would lose, and why; empty: nothing."""
        reason = self._disk.problem(after_s=0.0 if self._revocations else STALLED_S)
        if not reason:
            return ""
        if self._revocations:
            return f"a restart would undo the revocation of {', '.join(islice(self._revocations, 5))}: {reason}"
        return f"a restart would lose entries of the audit: {reason}" if self._entries or self._audit_lost else ""

    def findings(self) -> Iterator[Finding]:
        """The finding of a full list of tokens."""
        registry = self.registry
        if registry.is_full(time.time()):
            yield TOKENS_FULL(f"the list of tokens is full: {len(registry):,} are active, and new ones are refused")

    def statistics(self) -> dict[str, int | float | str]:
        return {
            **self._tables.statistics(),
            "tokens": len(self.registry),
            "changes_waiting": len(self._waiting),
            "changes_refused": self._refused,
            "audit_lost": self._audit_lost,
        }

    # --- operations; each raises a MajulaError if nothing was changed

    @serves(auth.LIST)
    def list_tokens(self, request: auth.TokensRequest, caller: Caller) -> auth.TokensAnswer:
        declared = [token.line(self._declared_uses[token.id]) for token in self._declared.values()]
        return self.registry.lines(request, time.time(), declared)

    @serves(auth.SHOW)
    def show_token(self, request: auth.TokenRequest, caller: Caller) -> auth.TokenLine:
        if declared := find_declared(self._declared.values(), request.token):
            return declared.line(self._declared_uses[declared.id])
        return self.registry.get(request.token).line(time.time())

    @serves(auth.CREATE)
    async def create(self, request: auth.TokenCreateRequest, caller: Caller) -> auth.TokenCreateAnswer:
        return await self._queue(Create(request, caller.who), auth.TokenCreateAnswer)

    async def revoke(self, token: str, who: str) -> tuple[auth.TokenLine, str]:
        """Revoke a token, also if that cannot be stored. Call `end_sessions` next.

        Returns:
            its line, and why the revocation is not on disk; empty: it is.
        Raises:
            Conflict: the configuration declares it.
        """
        if declared := find_declared(self._declared.values(), token):
            raise Conflict(
                f"the configuration declares this token: remove {declared.name!r} from `tokens` in the file of each node,"
                " or replace its secret"
            )
        record = self.registry.get(token)
        if not record.revoked_at:
            self._revocations[token] = Revoke(token, who, time.time())
        line = self.registry.get(token).line(time.time())
        failure = await self._disk.wait() if token in self._revocations else None
        if not record.revoked_at:
            self._actor.event("token.revoked", token=token, who=who)
        if failure is None or token not in self._revocations:
            return line, ""
        self._on_unstored()
        return line, reason_of(failure)

    async def end_sessions(self) -> set[Role]:
        """Wait until no gateway has a revoked token any more. Return those that did not confirm that in time."""
        for record in self.registry:
            if record.revoked_at and self._table.get(record.digest) is not None:
                self._table.remove(record.digest, self._actor.loop.time())
        version = self._table.version
        await self._until_acknowledged()
        behind = self._table.holders_behind(version)
        return {role for role, address in self._actor.roles().items() if address in behind}

    def declare(self, tokens: Iterable[Declared]) -> bool:
        """Take the tokens of the configuration. Returns whether they differ; then call `publish_declared`."""
        before = self._declared
        self._declared = {token.digest: token for token in tokens}
        self._declared_uses = {token.id: self._declared_uses.get(token.id, 0.0) for token in self._declared.values()}
        self._undeclared |= before.keys() - self._declared.keys()
        return before != self._declared

    def ends_sessions_of(self, who: str) -> bool:
        """Whether `publish_declared` may end the sessions of this caller."""
        declared = find_declared(self._declared.values(), who)
        row = None if declared is None else self._table.get(declared.digest)
        is_kept = declared is not None and row is not None and declared.entry().continues(decode_entry(row))
        return who.startswith(DECLARED) and not is_kept

    async def publish_declared(self) -> None:
        """Return when every gateway has the declared tokens, and none that was removed."""
        now = self._actor.loop.time()
        for digest in self._undeclared - self._declared.keys():
            if self._table.get(digest) is not None:
                self._table.remove(digest, now)
        self._undeclared.clear()
        for digest, row in self._declared_rows().items():
            self._table.put(digest, row, now)
        await self._until_acknowledged()

    def _declared_rows(self) -> dict[str, bytes]:
        return {digest: encode_entry(token.entry()) for digest, token in self._declared.items()}

    async def _until_acknowledged(self) -> None:
        acknowledged: asyncio.Future[_Result] = self._actor.loop.create_future()
        self._confirm([(acknowledged, None)])
        await acknowledged

    @serves(auth.AUDIT)
    async def read_audit(self, request: auth.AuditRequest, caller: Caller) -> auth.AuditAnswer:
        """A page of the audit, with all entries that were requested before."""
        return await self._queue(request, auth.AuditAnswer)

    async def write_audit(self, *notes: AuditNote) -> None:
        """Return when the entries are on disk, or wait for a disk that has failed."""
        entries = [Audit(note.who, note.what, note.detail, os.urandom(12).hex()) for note in notes]
        for entry in entries:
            self._settled(entry)
        if entries and await self._disk.wait() is not None:
            for entry in entries:
                self._actor.send(self._actor.parent, entry)  # for a successor

    async def left_by(self, token: str) -> tuple[str, ...]:
        """What stays when this token is revoked."""
        await self._disk.wait()
        with suppress(TimeoutError):
            async with asyncio.timeout(0 if self._disk.is_stalled else WRITE_TIMEOUT_S):
                await self._reading.acquire()
            try:
                return await asyncio.to_thread(self._files.left_by, token, time.time())
            finally:
                self._reading.release()
        return ("perhaps more, as the disk of the audit does not answer",)

    # --- events of the actor

    def receive(self, message: Message, sender: Address) -> None:
        """Handle a message of a gateway or another actor about tokens or the audit."""
        effects = self._tables.receive(message, sender, self._actor.loop.time())
        if effects is not None:
            self._carry_out(effects)
        elif isinstance(message, Spend):
            self._actor.spawn(self._spend(message, sender), name="tokens.spend")
        elif isinstance(message, Used):
            self._note_uses(message.at)
        elif isinstance(message, Audit):
            self._note(message, sender)
        else:
            _log.warning("config.unknown_message", extra={"kind": type(message).__name__, "sender": sender})

    def role_changed(self, role: Role, address: Address | None, incarnation: int) -> None:
        if address is not None and role.startswith(roles.SUPERVISORS):
            self._actor.send(address, Audited())
        self._carry_out(self._tables.role_changed(role, address, incarnation, self._actor.loop.time()))

    def writable(self, target: Address) -> None:
        self._carry_out(self._tables.writable(target, self._actor.loop.time()))

    def on_timer(self, now: float) -> None:
        if now >= self._sweep_at:
            self._sweep_at = now + SWEEP_S
            self._is_sweep_due = True
            self._disk.begin()
        self._carry_out(self._tables.timer(now))

    def follow_clock(self) -> None:
        """Publish the table anew if the wall clock has stepped: tokens have expired, or are valid again. Call it each second."""
        if self._note_step():
            self._disk.begin()

    def _note_step(self) -> bool:
        offset_s = _clock_offset_s()
        if abs(offset_s - self._clock_offset_s) <= _STEP_S:
            return False
        self._clock_offset_s = offset_s
        self._least_offset_s = min(offset_s, self._least_offset_s)
        self._is_sweep_due = True
        return True

    async def close(self) -> None:
        """Write what waits, unless the disk fails."""
        if await self._disk.wait(CLOSE_S) is None:
            await LateWrite(self._actor, lambda: asyncio.to_thread(self._files.close, time.time()), name="token_store").wait()
        elif problem := self.problem():
            _log.error("audit.not_stored", extra={"reason": problem, "entries": len(self._entries) + self._audit_lost})

    # --- the queue

    def _note_uses(self, uses: dict[str, float]) -> None:
        for token in uses.keys() & self._declared_uses.keys():
            self._declared_uses[token] = max(self._declared_uses[token], min(uses[token], time.time()))
        if stored := {token: at for token, at in uses.items() if not token.startswith(DECLARED)}:
            self._enqueue(_Request(MarkUsed(stored)))

    def _note(self, entry: Audit, sender: Address) -> None:
        """Tell a supervisor when it can drop its copy, and any other sender when it can answer."""
        settled = self._settled(entry)
        if any(address == sender and role.startswith(roles.SUPERVISORS) for role, address in self._actor.roles().items()):
            settled.add_done_callback(lambda _: self._actor.send(sender, Audited(entry.id)))
        elif entry.id:
            self._actor.spawn(self._confirm_entry(entry.id, sender), name="audit.confirm")

    async def _confirm_entry(self, id: str, sender: Address) -> None:
        await self._disk.wait()
        self._actor.send(sender, Noted(id))

    def _settled(self, entry: Audit) -> asyncio.Future[None]:
        """Queue the first copy of an entry. Returns its `_Entry.settled`."""
        if entry.id and entry.id in self._recent:
            return self._recent[entry.id]
        settled = self._recent[entry.id] = self._actor.loop.create_future()
        if len(self._recent) > _RECENT_ENTRIES:
            del self._recent[next(iter(self._recent))]
        if len(self._entries) < _RECENT_ENTRIES:
            self._entries.append(_Entry(AuditNote(entry.who, entry.what, entry.detail, time.time()), settled))
        else:
            self._audit_lost += 1
            settled.set_result(None)
        self._disk.begin()
        return settled

    async def _spend(self, message: Spend, sender: Address) -> None:
        try:
            await self._queue(TokenClaim(message.token, message.claimant, message.client_id), type(None))
        except MajulaError as error:
            self._actor.send(sender, Spent(message.number, error.code, error.message))
        else:
            self._actor.send(sender, Spent(message.number))

    async def _queue[Answer: msgspec.Struct | None](self, wanted: Change | auth.AuditRequest, answer: type[Answer]) -> Answer:
        """Queue a request and wait for its answer, which is of the type `answer`.

        Raises:
            MajulaError: nothing was changed, and why.
        """
        future: asyncio.Future[_Result] = self._actor.loop.create_future()
        self._enqueue(_Request(wanted, future))
        result = await future
        if isinstance(result, MajulaError):
            raise result
        assert isinstance(result, answer)
        return result

    def _enqueue(self, request: _Request) -> None:
        if len(self._waiting) < WAITING:
            self._waiting.append(request)
            self._disk.begin()
        else:
            self._answer(request.answer, Overloaded("too many changes wait for the disk", retry_after_s=1.0))

    def _answer(self, answer: asyncio.Future[_Result] | None, result: _Result) -> None:
        if isinstance(result, MajulaError):
            self._refused += 1
        if answer is not None and not answer.done():
            answer.set_result(result)

    # --- the disk

    async def _write_waiting(self) -> None:
        """Write the entries of the audit, then all changes at once; then answer the requests to read the audit.

        Raises:
            MajulaError: entries or revocations still wait.
        """
        self._note_step()
        batch = list(self._waiting)
        wall = time.time()
        self._waiting.clear()
        async with self._reading:
            if self._disk.has_failed:  # the first room is for revocations
                failures = [await self._write_changes(batch, wall), await self._write_entries(wall)]
            else:
                failures = [await self._write_entries(wall), await self._write_changes(batch, wall)]
        for request in batch:
            if isinstance(request.wanted, auth.AuditRequest):
                self._answer(request.answer, await asyncio.to_thread(_read_audit, self._files, request.wanted))
        for failure in filter(None, failures):
            raise failure

    async def _write_entries(self, wall: float) -> MajulaError | None:
        """Write the waiting entries of the audit.

        Entries beyond the bound are counted. The count itself becomes an entry as soon as the disk takes one again.
        """
        portion = _PORTION if self._disk.has_failed else _RECENT_ENTRIES
        due = len(self._entries)
        if self._audit_lost:
            due += 1
        for _ in range(0, due, portion):
            entries = self._entries[:portion]
            lost = self._audit_lost if len(entries) < portion else 0  # the count follows the last entry
            notes = [entry.note for entry in entries]
            if lost:
                notes.append(AuditNote("", "audit.lost", {"entries": lost}))
            try:
                await asyncio.to_thread(self._files.note, notes, wall)
            except MajulaError as error:
                self._drop_surplus()
                return error
            self._audit_lost -= lost
            del self._entries[: len(entries)]
            for entry in entries:
                entry.settled.set_result(None)
        return None

    def _drop_surplus(self) -> None:
        """Drop the entries beyond the bound. Routine entries go first, then the newest."""
        for entry in sorted(self._entries, key=lambda one: is_routine(one.note.what, one.note.detail))[REFUSED_ENTRIES:]:
            self._audit_lost += 1
            entry.settled.set_result(None)
        self._entries = [entry for entry in self._entries if not entry.settled.done()]

    async def _write_changes(self, batch: list[_Request], wall: float) -> MajulaError | None:
        """Write the changes of tokens.

        Returns why revocations are not stored. The sweep publishes the table without expired tokens.
        """
        revocations = self.unstored()
        requests = [(request.wanted, request.answer) for request in batch if isinstance(request.wanted, Change)]
        is_sweep = self._is_sweep_due
        self._is_sweep_due = False
        if not (revocations or requests or is_sweep):
            return None
        changes = [*revocations, *(change for change, _ in requests)]
        stepped_s = max(0.0, wall - time.monotonic() - self._least_offset_s)
        results, entries = await asyncio.to_thread(_commit, self._files, changes, wall, stepped_s)
        failure = None
        for revocation, result in zip(revocations, results, strict=False):
            if isinstance(result, ChangeResult | NotFound):
                del self._revocations[revocation.token]
            else:
                failure = result
        if revocations:
            self._on_unstored()
        if requests or is_sweep:
            self._publish(entries)
            self._finish(zip((answer for _, answer in requests), results[len(revocations) :], strict=True))
        return failure

    def _finish(self, results: Iterable[tuple[asyncio.Future[_Result] | None, ChangeResult | MajulaError]]) -> None:
        """Answer at once what did not change the table. Answer the rest when every gateway has acknowledged the new table: then a
        new token opens sessions."""
        changed: _Answers = []
        for answer, result in results:
            if isinstance(result, MajulaError):
                self._answer(answer, result)
            elif (event := result.event()) is None:
                self._answer(answer, result.answer)
            else:
                self._actor.event(event[0], **event[1])
                changed.append((answer, result.answer))
        if changed:
            self._confirm(changed)

    # --- the table

    def _confirm(self, answers: _Answers) -> None:
        self._batches += 1
        self._unacknowledged[self._batches] = answers
        self._carry_out(self._tables.confirm(TOKENS, self._batches, self._actor.loop.time(), timeout_s=ACKNOWLEDGE_S))

    def _publish(self, entries: dict[str, bytes]) -> None:
        now = self._actor.loop.time()
        if self._revocations:
            for record in self._files.registry:
                if record.id in self._revocations:
                    entries.pop(record.digest, None)
        entries |= self._declared_rows()
        for digest in [digest for digest, _ in self._table.items() if digest not in entries]:
            self._table.remove(digest, now)
        for digest, entry in entries.items():
            self._table.put(digest, entry, now)
        self._arm()

    def _carry_out(self, effects: list[Effect]) -> None:
        for news in self._tables.carry_out(effects, self._actor.send, self._actor.loop.time()):
            if isinstance(news, Acknowledged | Unacknowledged):
                # Unacknowledged: a gateway is silent. It gets the new table when it is back, or its successor does.
                for answer, result in self._unacknowledged.pop(news.token):
                    self._answer(answer, result)
        self._arm()

    def _arm(self) -> None:
        self._actor.arm(min(self._tables.next_deadline(), self._sweep_at))


def _clock_offset_s() -> float:
    return time.time() - time.monotonic()


def _commit(
    token_store: TokenStore, changes: list[Change], wall: float, stepped_s: float
) -> tuple[list[ChangeResult | MajulaError], dict[str, bytes]]:
    """Store the changes. Returns the result of each, and the table after them. It blocks."""
    return token_store.commit(changes, wall, stepped_s=stepped_s), _entries(token_store, wall)


def _read_audit(token_store: TokenStore, request: auth.AuditRequest) -> auth.AuditAnswer | MajulaError:
    """A page of the audit, or why it cannot be read. It blocks."""
    try:
        return token_store.audited(request)
    except MajulaError as error:
        return error


def _entries(token_store: TokenStore, wall: float) -> dict[str, bytes]:
    """The rows of the table `tokens`. 10,000 tokens take 20 ms, so a thread calls this."""
    return {digest: encode_entry(entry) for digest, entry in token_store.registry.entries(wall).items()}
