"""Revoked tokens and removed nodes: end all that depended on them. Part of the config actor."""

from __future__ import annotations

from msgspec.structs import asdict
from thespian.actors import ActorAddress

from majula.actors.config.temporary import TemporaryPorts
from majula.actors.config.tokens import TokenWriter
from majula.actors.config.withdrawals import WithdrawalSender
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.serving import serves
from majula.auth import operations as auth
from majula.auth.registry import Revoke
from majula.messages.base import Role
from majula.messages.link import TrustApplied, TrustChanged
from majula.messages.operations import Caller


class Revocations:
    """Ends the sessions, the work of other roles and the temporary tunnels of a caller that has lost its rights."""

    def __init__(self, actor: MajulaActor, tokens: TokenWriter, withdrawals: WithdrawalSender, temporary: TemporaryPorts) -> None:
        self._actor = actor
        self._tokens = tokens
        self._withdrawals = withdrawals
        self._temporary = temporary

    @serves(auth.REVOKE)
    async def revoke_token(self, request: auth.TokenRequest, caller: Caller) -> auth.RevokedToken:
        if Revoke(request.token, caller.who).is_of_its_own():  # the answer must leave before the caller's session closes
            kept = await self._tokens.left_by(request.token)
            line, not_stored = await self._tokens.revoke(request.token, caller.who)
            self._actor.spawn(self._end_revoked(), name="tokens.revoke")
            return auth.RevokedToken(**asdict(line), kept=kept, not_stored=not_stored)
        line, not_stored = await self._tokens.revoke(request.token, caller.who)
        unconfirmed = await self._end_revoked()
        kept = await self._tokens.left_by(request.token)
        return auth.RevokedToken(**asdict(line), kept=kept, unconfirmed=unconfirmed, not_stored=not_stored)

    async def _end_revoked(self) -> tuple[Role, ...]:
        silent_gateways = await self._tokens.end_sessions()
        return (*sorted(silent_gateways), *await self._end_withdrawn())

    async def trust_changed(self, change: TrustChanged, sender: ActorAddress) -> None:
        """End what removed nodes have started, and confirm it."""
        if change.removed_names != self._withdrawals.removed_nodes:
            self._withdrawals.removed_nodes = change.removed_names
            await self._end_withdrawn()  # a role that stays silent is restarted, and told again
        self._actor.send(sender, TrustApplied(change.number))

    async def _end_withdrawn(self) -> tuple[Role, ...]:
        """End what depended on withdrawn rights. Returns the roles that have not confirmed it."""
        silent = await self._withdrawals.send()
        async with self._temporary.changing:
            silent |= await self._temporary.close_withdrawn()
        return tuple(sorted(silent))
