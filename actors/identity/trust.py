"""Tells the running roles whom this node trusts, and which certificate it shows. Part of the identity actor.

Each message has the whole state, and a role gets it again whenever the role or this actor starts. So no change is missed. Until
its first message a role goes by the files.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from msgspec.structs import replace

from majula import roles
from majula.actorsystem.actor import MajulaActor
from majula.identity.trust import Trust
from majula.messages.base import Address, Role
from majula.messages.link import TrustApplied, TrustChanged


class TrustSender:
    """Sends `TrustChanged`. trust: the state as it was read from the files."""

    def __init__(self, actor: MajulaActor, trust: Trust) -> None:
        self._actor = actor
        self._state = TrustChanged(
            0, trust.certificate, dict(trust.pins), trust.removed, dict(trust.forgotten), authority=trust.authority
        )
        self._awaited: set[Address] = set()
        self.is_applied = asyncio.Event()
        """Set while all running roles go by the newest state."""

    def set_certificates(self, certificate: bytes, authority: bytes) -> None:
        """This node has new certificates, DER. Open links stay, and the router announces its own."""
        self._change(replace(self._state, certificate=certificate, authority=authority))

    def set_removed(self, keys: frozenset[bytes], names: frozenset[str]) -> None:
        self._change(replace(self._state, removed=keys, removed_names=names))

    def set_forgotten(self, forgotten: Mapping[bytes, float]) -> None:
        self._change(replace(self._state, forgotten=dict(forgotten)))

    def role_changed(self, role: Role, address: Address | None) -> None:
        if address is not None:
            self._send(role, address)
        self._settle()

    def applied(self, message: TrustApplied, sender: Address) -> None:
        if message.number == self._state.number:
            self._awaited.discard(sender)
            self._settle()

    def _change(self, state: TrustChanged) -> None:
        if state == self._state:
            return
        self._state = replace(state, number=state.number + 1)
        for role, address in self._actor.roles().items():
            self._send(role, address)
        self._settle()

    def _send(self, role: Role, address: Address) -> None:
        if role in (roles.ROUTER, roles.SIGNALING, roles.CONFIG) or role.startswith(roles.LINKS):
            self._awaited.add(address)
            self._actor.send(address, self._state)

    def _settle(self) -> None:
        self._awaited.intersection_update(self._actor.roles().values())
        if self._awaited:
            self.is_applied.clear()
        else:
            self.is_applied.set()
