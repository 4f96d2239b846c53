"""The config actor: it owns the node's tokens, the audit and the configuration.

Delivering a message never waits for it: gateways use their copy of the table `tokens`. After a restart it reads its files and
publishes the table again.

This module builds the parts, and passes messages to them. The docstring of the package lists them.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import time
from collections.abc import Iterator
from pathlib import Path

from msgspec import Struct, msgpack
from thespian.actors import ActorAddress

from majula import findings, roles
from majula.actors.config.disk import ConfigDisk
from majula.actors.config.handlers import ConfigHandlers
from majula.actors.config.losses import Losses
from majula.actors.config.revocations import Revocations
from majula.actors.config.rollout import RunnerLink, SettingsRollout
from majula.actors.config.store_claims import StoreClaims
from majula.actors.config.stores import StoreQuestions
from majula.actors.config.temporary import TemporaryPorts
from majula.actors.config.tokens import TokenWriter
from majula.actors.config.transactions import Transactions
from majula.actors.config.withdrawals import WithdrawalSender
from majula.actorsystem.actor import MajulaActor
from majula.auth.registry import Revoke
from majula.auth.store import TokenStore
from majula.config.actor import ConfigActorSettings
from majula.config.changes.live import LiveConfiguration, open_live
from majula.config.changes.persistence import UnstoredRevision
from majula.config.role_settings import remote_policy
from majula.config.tokens import declared_of
from majula.config.unusable_keys import key_findings
from majula.findings import Finding
from majula.gateway.capacity import MAX_DESCRIPTORS
from majula.inbound.certificates import why_unusable
from majula.messages.auth import Unstored, Withdrawn
from majula.messages.base import Address, Message, Role
from majula.messages.config import Attach, ClosedListeners, Reload, SettingsApplied, Voters
from majula.messages.link import TrustChanged
from majula.messages.operations import SessionEnded, SessionRenewed
from majula.system import clock
from majula.system.process import raise_descriptor_limit

_log = logging.getLogger(__name__)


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
        self._runner = RunnerLink(self)
        self._stores = StoreQuestions(self)
        self._claims = StoreClaims(self)
        live = self._live = await asyncio.to_thread(self._open, config)
        self._claims.follow(live.config)
        losses = Losses(Path(config.data_dir))
        await losses.follow(live.config)
        declared = declared_of(live.config)
        self._tokens = TokenWriter(self, token_store, declared, self._unstored.revocations, self._hand_over_unstored)
        changing = asyncio.Lock()
        folders = [Path(config.data_dir), *([Path(config.file).parent] if config.file else [])]
        self._disk = ConfigDisk(self, live, folders=folders, changing=changing, on_unstored=self._hand_over_unstored)
        self._hand_over_unstored()
        self._rollout = SettingsRollout(self, live, self._runner)
        self._withdrawals = WithdrawalSender(
            self, self._tokens.revoked, lambda: remote_policy(live.config), self._tokens.declared_scopes
        )
        self._temporary = TemporaryPorts(self, live, changing, self._disk, self._tokens, self._rollout, self._withdrawals)
        self._revocations = Revocations(self, self._tokens, self._withdrawals, self._temporary)
        self._transactions = Transactions(
            self,
            live,
            changing,
            self._disk,
            self._tokens,
            self._rollout,
            self._withdrawals,
            self._temporary,
            losses,
            self._claims,
        )
        self.serve(ConfigHandlers(self._transactions), self._tokens, self._revocations, self._temporary)
        self.spawn(self._transactions.follow_file(), name="config file")

    def on_role(self, role: Role, address: Address | None, incarnation: int) -> None:
        self._tokens.role_changed(role, address, incarnation)
        if address is None and role.startswith(roles.RAFT_GROUPS):
            self._live.validator.voters.pop(role.removeprefix(roles.RAFT_GROUPS), None)
        if address is not None and role == roles.RPC_BROKER:
            self._claims.announce()
        if address is not None:
            self._withdrawals.role_started(role)
        self._rollout.role_changed(role, address)

    def receiveMessage(self, message: Message, sender: ActorAddress) -> None:
        match message:
            case SettingsApplied():
                self._rollout.settings_applied(message, sender.actorAddressString)
            case Withdrawn():
                pass  # nobody waits for that of a role that has just started
            case TrustChanged():
                self.spawn(self._revocations.trust_changed(message, sender), name="config.removed_nodes")
            case SessionRenewed():
                self.spawn(self._temporary.session_renewed(message), name="config.session_renewed")
            case SessionEnded():
                pass  # its tunnels wait for the client to come back
            case Voters():
                self._live.validator.voters[message.group] = message
            case ClosedListeners():
                self._live.validator.closed_roles = message.roles
            case Attach():
                self._runner.attach(sender.actorAddressString)
                self._rollout.send_settings(self._live.changed())
            case Reload():
                self._transactions.reload_soon(message.source)
            case _:
                self._tokens.receive(message, sender.actorAddressString)

    def on_writable(self, target: Address) -> None:
        self._tokens.writable(target)

    def on_timer(self, now: float) -> None:
        self._tokens.on_timer(now)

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
        if self._live.file.not_noted:
            yield findings.CONFIG_REFUSED(
                f"correct the file, as the next start cannot do without it: {self._live.file.not_noted}"
            )
        if condition.restart:
            yield findings.RESTART_NEEDED(f"waits for a restart: {', '.join(condition.restart)}")
        if problem := "; ".join(filter(None, (self._disk.problem(), self._tokens.problem()))):
            is_revocation = self._disk.problem() or self._tokens.unstored()
            yield findings.AUDIT_NOT_STORED(problem, subject=findings.REVOCATIONS if is_revocation else "")
        yield from key_findings(self._live.newest, is_managed_node=self._live.file.is_managed)
        yield from self._tokens.findings()

    def _hand_over_unstored(self) -> None:
        """Give the supervisor what is not on disk. A restart of this actor must not undo a revocation."""
        unstored = _Unstored(self._tokens.unstored(), self._live.writer.unstored)
        if unstored != self._unstored:
            self._unstored = unstored
            self.send(self.parent, Unstored(msgpack.encode(unstored)))
            self.findings_changed()

    def _open(self, settings: ConfigActorSettings) -> LiveConfiguration:
        prepare = self._runner.prepare_from_thread
        descriptors = raise_descriptor_limit(MAX_DESCRIPTORS)  # the gateways have inherited the same limit
        live = open_live(
            settings,
            self.node_id,
            why_unusable,
            prepare,
            self._stores.count,
            find_offers=self._claims.find_offers,
            claim_stores=self._claims.win,
            descriptors=descriptors,
        )
        error = live.begin(is_first=self.incarnation == 1, at=time.time(), now=clock.now(), unstored=self._unstored.revision)
        if error is not None:
            _log.warning("config.not_kept", extra={"reason": error.message})
        return live
