"""Temporary tunnels. Part of the config actor; the rules are in `majula.config.changes.temporary`."""

from __future__ import annotations

import asyncio
import random
from contextlib import suppress
from dataclasses import dataclass, field

from msgspec import to_builtins

from majula import roles
from majula.actors.config.disk import ConfigDisk
from majula.actors.config.rollout import CHANGING, SettingsRollout
from majula.actors.config.service_check import service_warning
from majula.actors.config.tokens import TokenWriter
from majula.actors.config.withdrawals import WithdrawalSender
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.serving import serves
from majula.auth.registry import AuditNote
from majula.config.changes.live import LiveConfiguration
from majula.config.changes.outcome import confirmed_except
from majula.config.changes.temporary import TemporaryTunnels, temporary_name
from majula.errors import Conflict, MajulaError, PermissionDenied
from majula.messages.base import Role
from majula.messages.operations import Caller, SessionRenewed
from majula.operations import ConfigChangeAnswer, ConfigItem
from majula.rates import EventThrottle
from majula.system import clock
from majula.tunnel.operations import OPEN, START, TunnelOpenAnswer, TunnelOpenRequest, TunnelRemoveRequest, TunnelStartRequest

# How long other ports are tried for a request that names none. Other changes of the configuration wait meanwhile.
_SEARCH_S = 2.0


@dataclass
class TemporaryPorts:
    """Opens and closes the ports of temporary tunnels. The lock `changing` is held during each change of the configuration."""

    actor: MajulaActor
    live: LiveConfiguration
    changing: asyncio.Lock
    disk: ConfigDisk
    tokens: TokenWriter
    rollout: SettingsRollout
    withdrawals: WithdrawalSender
    _refusals: EventThrottle = field(default_factory=EventThrottle, init=False)

    @serves(OPEN, bound=CHANGING)
    async def open(self, request: TunnelOpenRequest, caller: Caller) -> TunnelOpenAnswer:
        """Open a tunnel, or move its end."""
        try:
            return await self._open(request, caller)
        except MajulaError as error:
            is_remote = caller.address.startswith("node:")  # a local client says itself what it was told
            if is_remote and self._refusals.occurred((caller.who, request.name, error.message), clock.now()):
                found = {"rule": request.name, "listen": request.listen, "node": request.to, "who": caller.who}
                self.actor.event("tunnel.refused", **found, reason=error.message)
            raise

    @serves(START, bound=CHANGING)
    async def start(self, request: TunnelStartRequest, caller: Caller) -> TunnelOpenAnswer:
        """Open a tunnel that was registered."""
        async with self.changing:
            rule, wanted = self.live.temporary.started(request, caller)
            self._check_right(caller, rule.node)
            await self._set(wanted, caller.who, by=caller.client_id)
        return await self._answer(rule.listen, rule.name, request.check)

    async def remove(self, request: TunnelRemoveRequest, caller: Caller) -> ConfigChangeAnswer | None:
        """Close a tunnel. None: no temporary tunnel has this name."""
        held = self.live.temporary.held.get(request.name)
        if held is None:
            return None
        silent: set[Role] = set()
        async with self.changing:
            if not request.dry_run:
                silent = await self._set(self.live.temporary.without(request.name), caller.who, by=caller.client_id)
        item = ConfigItem(f"temporary tunnel {request.name}", to_builtins(held.rule), None, "applied")
        return confirmed_except(ConfigChangeAnswer(self.live.revision, (item,), dry_run=request.dry_run), silent)

    async def close_ended(self) -> None:
        """Close the tunnels that no client holds open any more, and those that a withdrawal has left."""
        if self.live.temporary.held:
            async with self.changing:
                await self.close_withdrawn()
                with suppress(MajulaError):  # the main process did not answer; the next call tries again
                    await self._set(self.live.temporary.at(clock.now()), "", reason="its time is over")

    async def close_withdrawn(self) -> set[Role]:
        """Close the tunnels of callers that have lost their right. Call it with `changing` held.

        Returns the roles that have not confirmed it.
        """
        try:
            return await self._set(
                self.live.temporary.permitted(self.withdrawals.current()), "", reason="the right to it was withdrawn"
            )
        except MajulaError:
            return {roles.RUNNER}  # `close_ended` tries again

    async def session_renewed(self, renewed: SessionRenewed) -> None:
        """Pass the tunnels of a session on to its new token."""
        async with self.changing:
            with suppress(MajulaError):  # the main process did not answer; the client's next request has the new token
                await self._set(self.live.temporary.after_renewal(renewed), renewed.who, reason="its token was renewed")

    def report_since(self, before: TemporaryTunnels) -> None:
        """Emit an event for each tunnel that was opened or closed."""
        now = self.live.temporary
        for event, changed in (("tunnel.closed", before.other_than(now)), ("tunnel.opened", now.other_than(before))):
            for held in changed:
                self.actor.event(event, rule=held.rule.name, listen=held.rule.listen, node=held.rule.node, who=held.who)

    async def _open(self, request: TunnelOpenRequest, caller: Caller) -> TunnelOpenAnswer:
        async with self.changing:
            self._check_right(caller, request.to)
            present = self.live.temporary
            section = self.live.tunnel
            now = clock.now()
            addresses = present.addresses(request, section, random.sample)
            for listen in addresses:
                wanted = present.changed(request, listen, section, caller=caller, now=now)
                try:
                    await self._set(wanted, caller.who, by=caller.client_id)
                    break
                except Conflict:  # another program has the port
                    if listen == addresses[-1] or clock.now() > now + _SEARCH_S:
                        raise
        return await self._answer(listen, temporary_name(request, listen), request.check)

    async def _answer(self, listen: str, name: str, check: bool | None) -> TunnelOpenAnswer:
        held = self.live.temporary.held.get(name)  # None: the request has closed it
        warning = await service_warning(self.actor, held.rule) if check and held is not None else ""
        return TunnelOpenAnswer(listen, name, warning)

    def _check_right(self, caller: Caller, node: str) -> None:
        """Raise PermissionDenied without the right to the tunnel. The right may have been withdrawn while the request waited."""
        if reason := self.withdrawals.current().reason(caller.who, [(OPEN.scope, node)]):
            raise PermissionDenied(reason)

    async def _set(self, tunnels: TemporaryTunnels, who: str, **detail: str) -> set[Role]:
        before = self.live.temporary
        if tunnels.stored() == before.stored():  # most requests are repeated ones, which change only the end
            self.live.temporary = tunnels
            return set()
        children = self.rollout.varying_children()
        settings = await asyncio.to_thread(self.live.set_temporary, tunnels)
        await asyncio.gather(self.disk.changed(), self.tokens.write_audit(*audit_notes(before, tunnels, who, **detail)))
        silent = await self.rollout.apply(settings, children, awaits_absent=False)  # or a quarantine would delay each login
        self.report_since(before)
        return silent


def audit_notes(before: TemporaryTunnels, after: TemporaryTunnels, who: str, **detail: str) -> list[AuditNote]:
    """An entry for each tunnel that has changed."""
    notes = []
    for what, held in after.changes_since(before):
        rule = held.rule
        named = {"name": rule.name, "listen": rule.listen, "node": rule.node, "target": rule.target, "owner": held.who}
        notes.append(AuditNote(who, what, named | detail))
    return notes
