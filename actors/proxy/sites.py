"""The sites of `majula serve`. Part of the proxy manager; the rules are in `majula.proxy.sites`."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Set

from majula.actors.proxy.store import EntryStore
from majula.actorsystem.actor import MajulaActor
from majula.auth.withdrawal import Withdrawals
from majula.errors import MajulaError, PermissionDenied, Unavailable
from majula.messages.operations import Caller
from majula.proxy import operations
from majula.proxy.entries import Entries
from majula.proxy.operations import ProxyLine, ProxySetRequest, ServeRequest, SiteChange
from majula.proxy.sites import check_claim, claimed, own_site, proxy_request, unused_service

_RETRY_S = 5.0

SiteClaim = Callable[[Entries, Entries], Entries]
"""Gets the entries before and after a proxy is set, and returns those to store. It may refuse."""


class Sites:
    """Changes of sites.

    Args:
        set_proxy: carries out `proxies.set`.
        until_removed: gives nginx the stored entries. Raises Unavailable if it still serves one of these proxies.
    """

    def __init__(
        self,
        actor: MajulaActor,
        store: EntryStore,
        set_proxy: Callable[[ProxySetRequest, Caller, SiteClaim], Awaitable[ProxyLine]],
        until_removed: Callable[[Set[str]], Awaitable[None]],
    ) -> None:
        self._actor = actor
        self._store = store
        self._set_proxy = set_proxy
        self._until_removed = until_removed
        self._withdrawals: Withdrawals | None = None

    async def serve(self, request: ServeRequest, caller: Caller) -> SiteChange:
        check_claim(self._store.entries, request.host, caller.who)  # before the caller is told to expose anything
        unused = ""

        def claim(before: Entries, after: Entries) -> Entries:
            nonlocal unused
            if reason := self._why_ended(caller.who, request.host):
                raise PermissionDenied(reason)
            entries = claimed(before, after, request, caller.who)
            unused = unused_service(before, after, request.host)
            return entries

        await self._set_proxy(proxy_request(request, caller.who, self._store.entries), caller, claim)
        return SiteChange(unused)

    async def remove(self, host: str, caller: Caller) -> SiteChange:
        async with self._store.changing:
            before = self._store.entries
            after = before.without(proxy=own_site(before, host, caller.who).name)
            await self._store.save(after)
            self._actor.audit(caller.who, operations.UNSERVE.name, {"name": host, "by": caller.client_id})
        await self._until_removed(before.proxies.keys() - after.proxies)
        return SiteChange(unused_service(before, after, host))

    async def withdraw(self, withdrawals: Withdrawals) -> None:
        """Remove the sites of callers that have lost their right, also if the disk is full.

        Returns only when nginx serves them no more: until then the withdrawal is not confirmed.
        """
        self._withdrawals = withdrawals
        async with self._store.changing:
            before = self._store.entries
            for name, site in before.sites.items():
                host = before.proxies[name].hosts[0]
                if reason := self._why_ended(site.who, host):
                    self._store.entries = self._store.entries.without(proxy=name)
                    self._actor.audit("", operations.UNSERVE.name, {"name": host, "reason": reason})
            ended = before.proxies.keys() - self._store.entries.proxies
            if not ended:
                return
            with contextlib.suppress(MajulaError):  # the store reports it, and the next start is told of the rights again
                await self._store.save(self._store.entries)
        while ended := ended - self._store.entries.proxies.keys():  # a name may be in use again
            with contextlib.suppress(Unavailable):  # the node's status has the reason
                await self._until_removed(ended)
                return
            await asyncio.sleep(_RETRY_S)

    def _why_ended(self, who: str, host: str) -> str:
        return self._withdrawals.reason(who, [(operations.SERVE.scope, host)]) if self._withdrawals else ""
