"""The config actor: it owns the node's tokens, the audit and the configuration.

Delivering a message never waits for it: gateways use their copy of the table `tokens`. After a restart it reads its files and
publishes the table again. `tokens` has the part for tokens and the audit.

The configuration changes by its file (checked once a second, and at SIGHUP) and by operations. `majula.config.changes.live` makes
one transaction of each change. Then this actor sends the new settings to each role whose settings differ, and to its supervisor
for the next start. A role that starts after a change gets the newest settings at once.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Literal

from msgspec import Struct, msgpack
from msgspec.structs import asdict, replace

from majula import findings, roles
from majula.actors.config.disk import ConfigDisk
from majula.actors.config.losses import Losses
from majula.actors.config.temporary import TemporaryPorts, audit_notes
from majula.actors.config.tokens import TokenWriter
from majula.actors.config.withdrawals import WithdrawalSender
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.serving import Bound, serves
from majula.auth import operations as auth
from majula.auth.registry import AuditNote, Revoke
from majula.auth.store import TokenStore
from majula.config import operations
from majula.config.actor import ConfigActorSettings
from majula.config.changes.entries import changed_entries, named_entries
from majula.config.changes.live import LiveConfiguration, UnstoredRevision, open_live
from majula.config.changes.outcome import Outcome, confirmed_except
from majula.config.changes.temporary import TemporaryTunnels
from majula.config.children import remote_policy
from majula.config.derive import VARYING, ChildChange, child_changes
from majula.config.offers import offers_of
from majula.errors import ConfigError, MajulaError, NotNow
from majula.findings import Finding
from majula.inbound.certificates import why_unusable
from majula.messages.auth import Unstored, Withdrawn
from majula.messages.base import Address, Message, Role
from majula.messages.config import (
    Attach,
    ClosedListeners,
    CountWaiting,
    Listening,
    Prepare,
    Prepared,
    Reload,
    Settings,
    SettingsApplied,
    Voters,
    WaitingCounted,
)
from majula.messages.link import TrustApplied, TrustChanged
from majula.messages.operations import Caller, SessionEnded, SessionRenewed
from majula.operations import ConfigChangeAnswer, Operation
from majula.raft import operations as raft
from majula.raft.member_operations import CONFIGURE, DESTROY, ConfigureRequest, DestroyAnswer, DestroyRequest
from majula.system import clock
from majula.tunnel import operations as tunnel

_log = logging.getLogger(__name__)


# How long a change waits for roles and for the runner. A role that hangs is ended by its supervisor within 4 s, so one that is
# only slow has answered by then.
APPLY_S = 5.0

# The same if a process must start or stop. A first channel starts several, and an operation has 10 s.
START_S = 8.0

# How often the configuration file is checked for changes: an operator who saves it expects no faster answer.
CHECK_FILE_S = 1.0

_COUNT_S = 4.0  # a store gives its engine less

# Changes run one at a time; these are the ones that may wait.
CHANGING = Bound(64, "too many changes of the configuration wait")


Awaited = Literal["applied"] | ChildChange
"""What a change waits for, by role: the role has applied its new settings, or was started, stopped or restarted."""


class _Settings(ConfigActorSettings, frozen=True):
    """The settings, and what a former config actor could not store."""

    unstored: bytes = b""
    """A `_Unstored`, from the supervisor."""


class _Unstored(Struct, frozen=True):
    """What is in force, but not on disk."""

    revocations: tuple[Revoke, ...] = ()
    revision: UnstoredRevision | None = None


class ConfigActor(MajulaActor):
    """Role `config`."""

    config_type = _Settings
    ends_its_host = True

    async def on_start(self, config: _Settings) -> None:
        self._unstored = msgpack.decode(config.unstored, type=_Unstored) if config.unstored else _Unstored()
        token_store = await asyncio.to_thread(TokenStore, Path(config.data_dir), secrets.token_bytes)
        self._runner: Address = ""
        self._attached = asyncio.Event()
        self._changing, self._reloads = asyncio.Lock(), asyncio.Queue[str](1)
        self._awaited: dict[Role, Awaited] = {}
        self._all_applied = asyncio.Event()
        self._live = await asyncio.to_thread(self._open, config)
        self._losses = Losses(Path(config.data_dir))
        await self._losses.follow(self._live.config)
        self._tokens = TokenWriter(self, token_store, self._unstored.revocations, self._hand_over_unstored)
        folders = [Path(config.data_dir), *([Path(config.file).parent] if config.file else [])]
        self._disk = ConfigDisk(self, self._live, folders=folders, changing=self._changing, on_stored=self._hand_over_unstored)
        self._hand_over_unstored()
        self._withdrawals = WithdrawalSender(self, self._tokens.revoked, lambda: remote_policy(self._live.config))
        self._temporary = TemporaryPorts(
            self, self._live, changing=self._changing, apply=self._apply_temporary, withdrawals=self._withdrawals.current
        )
        self.spawn(self._follow_file(), name="config file")

    def on_role(self, role: Role, address: Address | None, incarnation: int) -> None:
        self._tokens.role_changed(role, address, incarnation)
        self._role_changed(role, is_here=address is not None)
        if address is None and role.startswith(roles.RAFT_GROUPS):
            self._live.voters.pop(role.removeprefix(roles.RAFT_GROUPS), None)
        if address is not None:
            self._withdrawals.role_started(role)
            changed = self._live.changed()
            # A supervisor keeps the settings of its children, with which it restarts them.
            names = changed.keys() if role.startswith(roles.SUPERVISORS) else changed.keys() & {role}
            for name in names:
                self.send(address, Settings(name, changed[name], self._live.revision))

    def on_message(self, message: Message, sender: Address) -> None:
        match message:
            case SettingsApplied():
                self._settings_applied(message, sender)
            case Withdrawn():
                pass  # nobody waits for that of a role that has just started
            case TrustChanged():
                self.spawn(self._end_removed(message, sender), name="config.removed_nodes")
            case SessionRenewed():
                self.spawn(self._temporary.session_renewed(message), name="config.session_renewed")
            case SessionEnded():
                pass  # its tunnels wait for the client to come back
            case Voters():
                self._live.voters[message.group] = message
            case ClosedListeners():
                self._live.closed_roles = message.roles
            case Attach():
                self._runner = sender
                self._attached.set()
                self._send_settings(self._live.changed())
            case Reload():
                with suppress(asyncio.QueueFull):  # the reload that waits reads the same file
                    self._reloads.put_nowait(message.source)
            case _:
                self._tokens.receive(message, sender)

    def on_writable(self, target: Address) -> None:
        self._tokens.writable(target)

    def on_deadline(self, deadline: float) -> None:
        self._tokens.on_deadline(deadline)

    async def on_stop(self) -> None:
        await self._tokens.close()

    def statistics(self) -> dict[str, int | float | str]:
        return {
            **self._tokens.statistics(),
            "config_revision": self._live.revision,
            "config_refused": len(self._live.condition().refused),
        }

    def findings(self) -> Iterator[Finding]:
        condition = self._live.condition()
        for error in condition.refused:
            effect = "the file's edits, denials included, are not in force"
            yield findings.CONFIG_REFUSED(f"configuration refused, revision {condition.revision} stays: {error}; {effect}")
        if self._live.not_noted:
            yield findings.CONFIG_REFUSED(f"correct the file, as the next start cannot do without it: {self._live.not_noted}")
        if condition.restart:
            yield findings.RESTART_NEEDED(f"waits for a restart: {', '.join(condition.restart)}")
        if problem := "; ".join(filter(None, (self._disk.problem(), self._tokens.problem()))):
            is_revocation = self._disk.problem() or self._tokens.unstored()
            yield findings.AUDIT_NOT_STORED(problem, subject=findings.REVOCATIONS if is_revocation else "")
        for name in dict.fromkeys(entry.name for entry in self._live.config.token_issuers if not entry.key):
            yield findings.ISSUER_NO_KEY(
                f"an entry of the token issuer {name} has no usable key, and admits nobody", subject=name
            )
        yield from self._tokens.findings()

    def _hand_over_unstored(self) -> None:
        """A restart of this actor must not undo a revocation."""
        unstored = _Unstored(self._tokens.unstored(), self._live.unstored)
        if unstored != self._unstored:
            self._unstored = unstored
            self.send(self.parent, Unstored(msgpack.encode(unstored)))
            self.findings_changed()

    # --- operations on tokens and the audit

    @serves(auth.CREATE)
    async def create_token(self, request: auth.TokenCreateRequest, caller: Caller) -> auth.TokenCreateAnswer:
        return await self._tokens.create(request, caller.who)

    @serves(auth.REVOKE)
    async def revoke_token(self, request: auth.TokenRequest, caller: Caller) -> auth.RevokedToken:
        if Revoke(request.token, caller.who).is_of_its_own():  # the answer must leave before the caller's session closes
            kept = await self._tokens.left_by(request.token)
            line, not_stored = await self._tokens.revoke(request.token, caller.who)
            self.spawn(self._end_revoked(), name="tokens.revoke")
            return auth.RevokedToken(**asdict(line), kept=kept, not_stored=not_stored)
        line, not_stored = await self._tokens.revoke(request.token, caller.who)
        unconfirmed = await self._end_revoked()
        kept = await self._tokens.left_by(request.token)
        return auth.RevokedToken(**asdict(line), kept=kept, unconfirmed=unconfirmed, not_stored=not_stored)

    async def _end_revoked(self) -> tuple[Role, ...]:
        await self._tokens.end_sessions()
        return await self._end_withdrawn()

    async def _end_removed(self, change: TrustChanged, sender: Address) -> None:
        if change.removed_names != self._withdrawals.removed_nodes:
            self._withdrawals.removed_nodes = change.removed_names
            await self._end_withdrawn()  # a role that stays silent is restarted, and told again
        self.send(sender, TrustApplied(change.number))

    async def _end_withdrawn(self) -> tuple[Role, ...]:
        """End what depended on withdrawn rights. Returns the roles that have not confirmed it."""
        silent = await self._withdrawals.send()
        async with self._changing:
            silent |= await self._temporary.close_withdrawn()
        return tuple(sorted(silent))

    @serves(auth.LIST)
    def list_tokens(self, request: auth.TokensRequest, caller: Caller) -> auth.TokensAnswer:
        return self._tokens.registry.lines(request, time.time())

    @serves(auth.SHOW)
    def show_token(self, request: auth.TokenRequest, caller: Caller) -> auth.TokenLine:
        return self._tokens.registry.get(request.token).line(time.time())

    @serves(auth.AUDIT)
    async def list_audit(self, request: auth.AuditRequest, caller: Caller) -> auth.AuditAnswer:
        return await self._tokens.read_audit(request)

    # --- the configuration

    def _open(self, settings: ConfigActorSettings) -> LiveConfiguration:
        live = open_live(settings, self.node_id, why_unusable, self._prepare, self._count_waiting)
        error = live.begin(is_first=self.incarnation == 1, at=time.time(), now=clock.now(), unstored=self._unstored.revision)
        if error is not None:
            _log.warning("config.not_kept", extra={"reason": error.message})
        return live

    def _prepare(self, listening: tuple[Listening, ...]) -> str:
        """In the thread that changes the configuration: have the runner bind these sockets. Why it cannot; empty: it has."""
        return asyncio.run_coroutine_threadsafe(self._ask_runner(listening), self.loop).result()

    def _count_waiting(self, names: Sequence[str]) -> list[WaitingCounted]:
        """In the thread that changes the configuration."""
        counts = [asyncio.run_coroutine_threadsafe(self._ask_store(name), self.loop) for name in names]
        return [count.result() for count in counts]

    async def _ask_store(self, name: str) -> WaitingCounted:
        try:
            return await self.ask(roles.STORES + name, CountWaiting, WaitingCounted, _COUNT_S)
        except NotNow as error:
            return WaitingCounted(0, problem=error.message)

    async def _ask_runner(self, listening: tuple[Listening, ...]) -> str:
        request = partial(Prepare, listening=listening)
        try:
            async with asyncio.timeout(APPLY_S):
                await self._attached.wait()  # this actor may have just restarted
                return (await self.ask(roles.RUNNER, request, Prepared, APPLY_S, address=self._runner)).problem
        except (TimeoutError, NotNow):
            return f"the node's main process did not confirm the listening sockets within {APPLY_S:g} s"

    @serves(operations.SHOW, bound=CHANGING)
    async def show_config(self, request: operations.ConfigShowRequest, caller: Caller) -> operations.ConfigDocument:
        async with self._changing:
            return await asyncio.to_thread(self._live.show, request)

    @serves(operations.REVISIONS, bound=CHANGING)
    async def list_revisions(self, request: operations.RevisionsRequest, caller: Caller) -> operations.RevisionsAnswer:
        async with self._changing:
            return await asyncio.to_thread(self._live.revisions)

    @serves(operations.CHANNELS, bound=CHANGING)
    async def list_channels(self, request: operations.ChannelsRequest, caller: Caller) -> operations.ChannelsAnswer:
        async with self._changing:
            return self._live.channels()

    @serves(operations.OFFERS, bound=CHANGING)
    async def list_offers(self, request: operations.OffersRequest, caller: Caller) -> operations.OffersAnswer:
        async with self._changing:
            return offers_of(self._live.config, caller.who)

    @serves(operations.CHANGE, bound=CHANGING)
    async def change_config(self, request: operations.ConfigChangeRequest, caller: Caller) -> ConfigChangeAnswer:
        return await self._change(operations.CHANGE, caller.who, partial(self._live.change, request), is_dry=request.dry_run)

    @serves(operations.ADD_CHANNEL, bound=CHANGING)
    async def add_channel(self, request: operations.ChannelAddRequest, caller: Caller) -> ConfigChangeAnswer:
        return await self._change(
            operations.ADD_CHANNEL, caller.who, partial(self._live.change_channel, request), is_dry=request.dry_run
        )

    @serves(operations.CHANGE_CHANNEL, bound=CHANGING)
    async def change_channel(self, request: operations.ChannelChangeRequest, caller: Caller) -> ConfigChangeAnswer:
        return await self._change(
            operations.CHANGE_CHANNEL, caller.who, partial(self._live.change_channel, request), is_dry=request.dry_run
        )

    @serves(operations.REMOVE_CHANNEL, bound=CHANGING)
    async def remove_channel(self, request: operations.ChannelRemoveRequest, caller: Caller) -> ConfigChangeAnswer:
        return await self._change(
            operations.REMOVE_CHANNEL, caller.who, partial(self._live.change_channel, request), is_dry=request.dry_run
        )

    @serves(tunnel.ADD, bound=CHANGING)
    async def add_tunnel(self, request: tunnel.TunnelAddRequest, caller: Caller) -> ConfigChangeAnswer:
        return await self._change(tunnel.ADD, caller.who, partial(self._live.change_tunnel, request), is_dry=request.dry_run)

    @serves(tunnel.REMOVE, bound=CHANGING)
    async def remove_tunnel(self, request: tunnel.TunnelRemoveRequest, caller: Caller) -> ConfigChangeAnswer:
        if (answer := await self._temporary.remove(request, caller)) is not None:
            return answer
        return await self._change(tunnel.REMOVE, caller.who, partial(self._live.change_tunnel, request), is_dry=request.dry_run)

    @serves(tunnel.EXPOSE, bound=CHANGING)
    async def expose(self, request: tunnel.ExposeRequest, caller: Caller) -> ConfigChangeAnswer:
        return await self._change(tunnel.EXPOSE, caller.who, partial(self._live.change_tunnel, request), is_dry=request.dry_run)

    @serves(operations.SHARE, bound=CHANGING)
    async def share(self, request: operations.ShareRequest, caller: Caller) -> ConfigChangeAnswer:
        change = partial(self._live.change_access, request)
        return await self._change(operations.SHARE, caller.who, change, is_dry=request.dry_run)

    @serves(operations.ALLOW, bound=CHANGING)
    async def allow(self, request: operations.AllowRequest, caller: Caller) -> ConfigChangeAnswer:
        change = partial(self._live.change_access, request)
        return await self._change(operations.ALLOW, caller.who, change, is_dry=request.dry_run)

    @serves(operations.DENY, bound=CHANGING)
    async def deny(self, request: operations.DenyRequest, caller: Caller) -> ConfigChangeAnswer:
        change = partial(self._live.change_access, request)
        return await self._change(operations.DENY, caller.who, change, is_dry=request.dry_run)

    @serves(raft.JOIN, bound=CHANGING)
    async def join_raft_group(self, request: raft.JoinRequest, caller: Caller) -> ConfigChangeAnswer:
        return await self._change(raft.JOIN, caller.who, partial(self._live.change_learner, request), is_dry=request.dry_run)

    @serves(raft.LEAVE, bound=CHANGING)
    async def leave_raft_group(self, request: raft.LeaveRequest, caller: Caller) -> ConfigChangeAnswer:
        return await self._change(raft.LEAVE, caller.who, partial(self._live.change_learner, request), is_dry=request.dry_run)

    @serves(CONFIGURE, bound=CHANGING)
    async def configure_raft_group(self, request: ConfigureRequest, caller: Caller) -> ConfigChangeAnswer:
        return await self._change(CONFIGURE, caller.who, partial(self._live.configure_group, request), is_dry=request.dry_run)

    @serves(DESTROY, bound=CHANGING)
    async def destroy_raft_group(self, request: DestroyRequest, caller: Caller) -> DestroyAnswer:
        from majula.actors.config.raft_groups import GroupDestroyer  # noqa: PLC0415 - only this operation needs SQLite

        groups = GroupDestroyer(self, self._live, changing=self._changing, change=self._change, audit=self._tokens.write_audit)
        return await groups.destroy(request, caller.who)

    @serves(tunnel.OPEN, bound=CHANGING)
    async def open_tunnel(self, request: tunnel.TunnelOpenRequest, caller: Caller) -> tunnel.TunnelOpenAnswer:
        return await self._temporary.open(request, caller)

    @serves(tunnel.START, bound=CHANGING)
    async def start_tunnel(self, request: tunnel.TunnelStartRequest, caller: Caller) -> tunnel.TunnelOpenAnswer:
        return await self._temporary.start(request, caller)

    @serves(operations.ROLLBACK, bound=CHANGING)
    async def roll_back(self, request: operations.RollbackRequest, caller: Caller) -> ConfigChangeAnswer:
        change = partial(self._live.rollback, request.revision, is_dry=request.dry_run)
        return await self._change(operations.ROLLBACK, caller.who, change, is_dry=request.dry_run)

    @serves(operations.ACCEPT_FILE_LOSS, bound=CHANGING)
    async def accept_loss(self, request: operations.AcceptFileLossRequest, caller: Caller) -> operations.AcceptFileLossAnswer:
        return operations.AcceptFileLossAnswer(await self._losses.accept(request.file))

    @serves(operations.RELOAD, bound=CHANGING)
    async def reload(self, request: operations.ReloadRequest, caller: Caller) -> ConfigChangeAnswer:
        return await self._reload(caller.who, "api", is_dry=request.dry_run)

    async def _reload(self, who: str, source: str, *, is_dry: bool = False) -> ConfigChangeAnswer:
        try:
            return await self._change(operations.RELOAD, who, partial(self._live.reload, is_dry=is_dry), is_dry=is_dry)
        except ConfigError as error:
            if error.problems and not is_dry:
                self.event("config.refused", reason="; ".join(error.problems), source=source)
                self._send_settings({})
                self._disk.refused()
            raise

    async def _change(
        self, operation: Operation, who: str, change: Callable[..., Outcome], *, is_dry: bool
    ) -> ConfigChangeAnswer:
        """Carry out one change at a time. Answer when the roles have applied it and the audit has its entry."""
        stall = None if is_dry else await self._disk.stall()
        async with self._changing:
            self._live.stall = stall
            before, temporary = self._varying_children(), self._live.temporary
            entries = self._named_entries()
            policy = self._live.config.mesh.remote_policy
            outcome = await asyncio.to_thread(change, who=who, at=time.time())
            if outcome.is_new:
                self._hand_over_unstored()
                await self._disk.changed()
                detail = {**outcome.audit_detail(), **changed_entries(entries, self._named_entries())}
                closed = audit_notes(temporary, self._live.temporary, who, reason="the configuration has changed")
                await self._tokens.write_audit(*closed, AuditNote(who, operation.name, detail))
            silent: set[Role] = set()
            has_new_policy = policy != self._live.config.mesh.remote_policy
            if has_new_policy:
                silent |= await self._withdrawals.send()  # before the gateways admit requests by it
            if not is_dry:
                silent |= await self._apply(outcome.settings, before)
                await self._losses.follow(self._live.config)
                self._temporary.report_since(temporary)
                if outcome.is_new:
                    self.event("config.changed", **outcome.event_fields(who))
            if has_new_policy:
                silent |= await self._temporary.close_withdrawn()
            answer = confirmed_except(outcome.answer, silent)
            if outcome.is_new and (problem := self._disk.problem()):
                answer = replace(answer, warnings=(*answer.warnings, f"the change is in force, but not on disk yet; {problem}"))
        return answer

    def _named_entries(self) -> dict[str, object]:
        return named_entries(self._live.config, self._live.tunnel)

    def _varying_children(self) -> dict[Role, bytes | None]:
        """The children that depend on the configuration, by supervisor."""
        return {supervisor: self._live.settings(supervisor) for supervisor in VARYING}

    async def _apply(self, settings: Mapping[Role, bytes], before: Mapping[Role, bytes | None]) -> set[Role]:
        """Send roles their new settings, and return those that have not confirmed them in time.

        before: `_varying_children` before the change.
        """
        awaited: dict[Role, Awaited] = dict.fromkeys(self._send_settings(settings), "applied")
        for supervisor, encoded in before.items():
            awaited |= child_changes(encoded, self._live.settings(supervisor))
        silent = await self._wait_until_applied(awaited)
        if roles.RUNNER in settings:
            # A channel or tunnel may be gone. The runner answers after it has applied the settings above, so its sockets are
            # closed.
            problem = await self._ask_runner(())
            if problem:
                silent.add(roles.RUNNER)
        return silent

    async def _apply_temporary(self, tunnels: TemporaryTunnels, notes: list[AuditNote]) -> set[Role]:
        before = self._varying_children()
        settings = await asyncio.to_thread(self._live.set_temporary, tunnels)
        await asyncio.gather(self._disk.changed(), self._tokens.write_audit(*notes))
        return await self._apply(settings, before)

    async def _follow_file(self) -> None:
        """Read the file again when the runner requests it, and when the file has changed. Not every file system reports changes,
        so this checks by one stat() a second."""
        while True:
            self._tokens.follow_clock()
            await self._temporary.close_ended()
            try:
                async with asyncio.timeout(CHECK_FILE_S):
                    source = await self._reloads.get()
            except TimeoutError:
                if self._changing.locked() or not self._live.has_file_changed():
                    continue
                source = "file"
            with suppress(MajulaError):  # reported by an event
                await self._reload(source, source)

    async def _wait_until_applied(self, changed: dict[Role, Awaited]) -> set[Role]:
        """Wait for these roles, and return the late ones. A supervisor restarts a role that hangs, with the new settings."""
        self._awaited = {role: what for role, what in changed.items() if what != "stopped" or role in self.roles()}
        self._all_applied.clear()
        if self._awaited:
            wait_s = APPLY_S if set(self._awaited.values()) == {"applied"} else START_S
            with suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    await self._all_applied.wait()
        silent = set(self._awaited)
        self._awaited = {}
        return silent

    def _settings_applied(self, message: SettingsApplied, sender: Address) -> None:
        """A role reports to us directly, and through its supervisor. The supervisor's copy may overtake other messages of the
        role (such as its log level), so it counts only for an incarnation of the role that we do not know yet."""
        is_known = message.address == self.roles().get(message.role)
        counts = message.revision == self._live.revision and (sender == message.address or not is_known)
        if counts and self._awaited.get(message.role) == "applied":
            self._finished(message.role)

    def _role_changed(self, role: Role, *, is_here: bool) -> None:
        """A role that was only to apply settings gets them at its next start, so it is not waited for either."""
        awaited = self._awaited.get(role)
        if awaited == "applied" or (awaited == "stopped" and not is_here) or (awaited in ("started", "restarted") and is_here):
            self._finished(role)

    def _finished(self, role: Role) -> None:
        del self._awaited[role]
        if not self._awaited:
            self._all_applied.set()

    def _send_settings(self, settings: Mapping[Role, bytes]) -> set[Role]:
        """Send roles their new settings; return the roles that are to confirm them.

        Supervisors come first: a role that crashes on its new settings must not restart with the old ones. The runner gets all of
        them, for the case that it restarts the whole tree.
        """
        condition = self._live.condition()
        running = set()
        for role, encoded in settings.items():
            message = Settings(role, encoded, condition.revision)
            for supervisor in [name for name in self.roles() if name.startswith(roles.SUPERVISORS)]:
                self.send_role(supervisor, message)
            if role in self.roles() and not role.startswith(roles.SUPERVISORS):
                self.send_role(role, message)
                running.add(role)  # also if it has just died: its supervisor may have started it again with the old settings
            self._send_runner(message)
        self._send_runner(condition)
        self.findings_changed()
        return running

    def _send_runner(self, message: Message) -> None:
        if self._runner:
            self.send(self._runner, message)
