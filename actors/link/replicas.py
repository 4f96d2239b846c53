"""Watches whether the name of a client channel lists replicas of this node (`majula.link.replicas`). Part of the link actor."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from contextlib import suppress

from majula.actors.io.resolving import Addresses, NotResolved, ServerName, look_up
from majula.actorsystem.actor import MajulaActor
from majula.link.replicas import FIRST_PAUSES_S, LOOKUP_EVERY_S, Replicas
from majula.system.sockets import is_own_address


class ReplicaWatch:
    """Looks a name up for as long as it lists replicas, or may soon.

    Args:
        own_hosts: returns `LinkSettings.own_hosts`.
        dial: gets the IP addresses to dial, after each lookup of a name of replicas.
    """

    def __init__(
        self, actor: MajulaActor, name: ServerName, own_hosts: Callable[[], Collection[str]], dial: Callable[[list[str]], None]
    ) -> None:
        self._actor = actor
        self._name = name
        self._own_hosts = own_hosts
        self._dial = dial
        self._replicas = Replicas(is_own_address)
        if own_hosts():
            actor.spawn(self._await_own_address(), name="link.await_own_address")

    async def resolve(self, host: str) -> Addresses:
        """As `ServerName.resolve`. But a name of replicas has no address to dial, as each replica is a target of its own."""
        found = await self._name.resolve(host)
        is_answer = host == self._name.host and self._name.has_answer  # a remembered address may be the own one by now
        return () if is_answer and self._take(found) else found

    def _take(self, found: Addresses) -> bool:
        """Handle an answer of DNS. Returns whether the name lists replicas."""
        was_ordinary = not self._replicas.own
        addresses = self._replicas.to_dial(found, self._own_hosts())
        if addresses is None:
            return False
        if was_ordinary:
            self._actor.spawn(self._follow(), name="link.follow_replicas")
        self._dial(addresses)
        return True

    async def _await_own_address(self) -> None:
        for pause_s in FIRST_PAUSES_S:
            await asyncio.sleep(pause_s)
            if self._replicas.own:
                return
            with suppress(NotResolved):  # a dial reports that
                self._take(await look_up(self._name.host))

    async def _follow(self) -> None:
        while True:
            await asyncio.sleep(LOOKUP_EVERY_S)
            with suppress(NotResolved):  # while DNS fails, the addresses stay
                found = await self._name.resolve(self._name.host)
                if self._name.has_answer:
                    self._take(found)
