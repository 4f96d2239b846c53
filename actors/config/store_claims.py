"""Announces this node's claims to the names of stores, and wins new names for a change. Part of the config actor.

The rules are in `majula.config.changes.rival_stores`. The RPC broker carries the claims between the nodes.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import Final

from majula import roles
from majula.actorsystem.actor import MajulaActor
from majula.config.changes.rival_stores import StoreContest, as_offer, configured_claims
from majula.config.schema.node import NodeConfig
from majula.errors import NotNow
from majula.messages.config import AnnounceClaims, ClaimsAcknowledged, ClaimsFound, FindClaims, StoreClaim
from majula.rpc.operations import Service

_FIND_S: Final = 2.0
# A node that takes longer is left out, so that no stalled node keeps this one from creating a store.
_ACKNOWLEDGE_S: Final = 2.0
# A rival may wait that long for a third node, and must then write its revision. An operation has 10 s.
_CONTEST_S: Final = 5.0


class StoreClaims:
    """The claims of this node. `find_offers` and `win` block the thread that changes the configuration."""

    def __init__(self, actor: MajulaActor) -> None:
        self._actor = actor
        self._configured: tuple[StoreClaim, ...] = ()
        self._wanted: tuple[StoreClaim, ...] = ()

    def follow(self, config: NodeConfig) -> None:
        """Claim just the stores of the active configuration. Call it after each change, also after a failed one."""
        configured = configured_claims(config)
        if self._wanted or configured != self._configured:
            self._configured = configured
            self._wanted = ()
            self.announce()

    def announce(self) -> None:
        """Give the broker all claims. Call it for each broker that starts."""
        self._actor.send_role(roles.RPC_BROKER, self._announcement())

    def find_offers(self, functions: tuple[str, ...]) -> list[Service]:
        """What other nodes offer of these functions. Without an answer of the broker, the stores report a conflict later."""
        try:
            claims = asyncio.run_coroutine_threadsafe(self._find(functions), self._actor.loop).result()
        except NotNow:
            return []
        return [as_offer(claim) for claim in claims if claim.state == "offered"]

    def win(self, contest: StoreContest) -> None:
        """Return when the change may write its revision. Raises the errors of the contest."""
        asyncio.run_coroutine_threadsafe(self._win(contest), self._actor.loop).result()

    async def _win(self, contest: StoreContest) -> None:
        deadline = self._actor.loop.time() + _CONTEST_S
        with suppress(NotNow):  # the broker does not answer, or a rival does not decide
            others = await self._find(contest.functions)
            while (step := contest.next_step(others)) != "proceed":
                self._wanted = contest.claims
                if step == "claim" and contest.needs_acknowledgement:
                    await self._announce_to_all()
                elif step != "wait":
                    self.announce()

                left_s = deadline - self._actor.loop.time()
                if step == "claim":
                    others = await self._find(contest.functions)
                elif left_s > 0:
                    others = await self._find(contest.functions, unlike=others, timeout_s=left_s)
                else:
                    break
        contest.give_up()

    async def _announce_to_all(self) -> None:
        """Announce the claims, and wait until the reachable nodes have them."""
        request = partial(self._announcement, wait_s=_ACKNOWLEDGE_S)
        with suppress(NotNow):
            await self._actor.ask(roles.RPC_BROKER, request, ClaimsAcknowledged, _ACKNOWLEDGE_S, across_restarts=True)

    def _announcement(self, number: int = 0, *, wait_s: float = 0.0) -> AnnounceClaims:
        return AnnounceClaims(number, (*self._configured, *self._wanted), wait_s)

    async def _find(
        self, functions: tuple[str, ...], *, unlike: tuple[StoreClaim, ...] | None = None, timeout_s: float = _FIND_S
    ) -> tuple[StoreClaim, ...]:
        request = partial(FindClaims, functions=functions, unlike=unlike)
        return (await self._actor.ask(roles.RPC_BROKER, request, ClaimsFound, timeout_s, across_restarts=True)).claims
