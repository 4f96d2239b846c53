"""The steps of each change of the configuration: store it, audit it, apply it. Part of the config actor.

A change comes from an operation or from the file, which is checked once a second and at SIGHUP. The rules are in
`majula.config.changes.live`.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from msgspec.structs import replace

from majula.actors.config.disk import ConfigDisk
from majula.actors.config.losses import Losses
from majula.actors.config.rollout import SettingsRollout
from majula.actors.config.store_claims import StoreClaims
from majula.actors.config.temporary import TemporaryPorts, audit_notes
from majula.actors.config.tokens import TokenWriter
from majula.actors.config.withdrawals import WithdrawalSender
from majula.actorsystem.actor import MajulaActor
from majula.auth.registry import AuditNote
from majula.config import operations
from majula.config.changes.entries import changed_entries, named_entries
from majula.config.changes.live import LiveConfiguration
from majula.config.changes.outcome import Outcome, confirmed_except
from majula.config.tokens import declared_of
from majula.errors import ConfigError, MajulaError
from majula.messages.base import Role
from majula.operations import ConfigChangeAnswer, Operation

# How often the configuration file is checked for changes: an operator who saves it expects no faster answer.
CHECK_FILE_S = 1.0


@dataclass
class Transactions:
    """Carries out the changes of the configuration, one at a time. It holds the lock `changing` during each."""

    actor: MajulaActor
    live: LiveConfiguration
    changing: asyncio.Lock
    disk: ConfigDisk
    tokens: TokenWriter
    rollout: SettingsRollout
    withdrawals: WithdrawalSender
    temporary: TemporaryPorts
    losses: Losses
    claims: StoreClaims
    _reloads: asyncio.Queue[str] = field(default_factory=lambda: asyncio.Queue(1), init=False)

    async def reload(self, who: str, source: str, *, is_dry: bool = False) -> ConfigChangeAnswer:
        """Apply the file, or report its refusal by an event and raise ConfigError."""
        try:
            return await self.change(operations.RELOAD, who, partial(self.live.reload, is_dry=is_dry), is_dry=is_dry)
        except ConfigError as error:
            if error.problems and not is_dry:
                self.actor.event("config.refused", reason="; ".join(error.problems), source=source)
                self.rollout.send_settings({})
                self.disk.refused()
            raise

    async def change(self, operation: Operation, who: str, change: Callable[..., Outcome], *, is_dry: bool) -> ConfigChangeAnswer:
        """Carry out one change at a time. Answer when the roles have applied it and the audit has its entry."""
        stall = None if is_dry else await self.disk.stall()
        async with self.changing:
            self.live.writer.stall = stall
            before = self.rollout.varying_children()
            temporary = self.live.temporary
            entries = self._named_entries()
            policy = self.live.config.mesh.remote_policy
            outcome = await asyncio.to_thread(self._run, change, who)
            if outcome.is_new:
                await self.disk.changed()
                detail = {**outcome.audit_detail(), **changed_entries(entries, self._named_entries())}
                closed = audit_notes(temporary, self.live.temporary, who, reason="the configuration has changed")
                await self.tokens.write_audit(*closed, AuditNote(who, operation.name, detail))
            silent: set[Role] = set()
            has_new_policy = policy != self.live.config.mesh.remote_policy
            has_new_tokens = self.tokens.declare(declared_of(self.live.config))
            ends_caller = has_new_tokens and self.tokens.ends_sessions_of(who)
            if has_new_tokens and not ends_caller:
                await self.tokens.publish_declared()
            if has_new_policy or has_new_tokens:
                silent |= await self.withdrawals.send()  # before the gateways admit requests by it
            if not is_dry:
                silent |= await self.rollout.apply(outcome.settings, before)
                await self.losses.follow(self.live.config)
                self.temporary.report_since(temporary)
                if outcome.is_new:
                    self.actor.event("config.changed", **outcome.event_fields(who))
            if has_new_policy or has_new_tokens:
                silent |= await self.temporary.close_withdrawn()
            answer = confirmed_except(outcome.answer, silent)
            if outcome.is_new and (problem := self.disk.problem()):
                answer = replace(answer, warnings=(*answer.warnings, f"the change is in force, but not on disk yet; {problem}"))
        if ends_caller:  # the answer must leave before the caller's session closes
            self.actor.spawn(self.tokens.publish_declared(), name="tokens.declared")
        return answer

    def _run(self, change: Callable[..., Outcome], who: str) -> Outcome:
        """Make a change, in its thread. However it ends, other nodes learn at once which stores this one has."""
        try:
            return change(who=who, at=time.time())
        finally:
            self.actor.loop.call_soon_threadsafe(self.claims.follow, self.live.config)

    def _named_entries(self) -> dict[str, object]:
        return named_entries(self.live.config, self.live.tunnel)

    def reload_soon(self, source: str) -> None:
        """Have `follow_file` read the file again."""
        with suppress(asyncio.QueueFull):  # the reload that waits reads the same file
            self._reloads.put_nowait(source)

    async def follow_file(self) -> None:
        """Read the file again when the runner requests it, and when the file or a key file has changed. Not every file system
        reports changes, so this checks each once a second."""
        watcher = self.live.file.watcher
        while True:
            self.tokens.follow_clock()
            await self.temporary.close_ended()
            try:
                async with asyncio.timeout(CHECK_FILE_S):
                    source = await self._reloads.get()
            except TimeoutError:
                if self.changing.locked() or not any((watcher.has_file_changed(), watcher.have_secrets_changed())):
                    continue
                source = "file"
            with suppress(MajulaError):  # reported by an event
                await self.reload(source, source)
