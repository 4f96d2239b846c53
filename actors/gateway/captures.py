"""The part of the gateway actor that waits for the stores that capture: until they listen, and until they have caught up."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from majula import roles
from majula.actors.io.waiting import until_set
from majula.errors import NotNow
from majula.gateway.settings import GatewaySettings
from majula.messages.store import CATCH_UP_S, AwaitCapture, CaptureAwaited

if TYPE_CHECKING:
    from majula.actors.gateway.actor import GatewayActor

# A store that cannot start must not keep the node from serving, and a program's `connect` waits for 5 s.
_TIMEOUT_S: Final = 4.0


class GatewayCaptures:
    """The captures for which a gateway waits.

    Attributes:
        have_begun: is set when each store listens, or the gateway need not wait for that any more.
    """

    def __init__(self, gateway: GatewayActor, settings: GatewaySettings) -> None:
        self._gateway = gateway
        self._awaited = set(settings.captures)
        self._asking: asyncio.Task[None] | None = None
        self._must_ask = False
        self.have_begun = asyncio.Event()
        # If only this gateway has restarted, its clients must not wait for a store that is down. The stores report that gap.
        if not self._awaited or settings.unstored:
            self.have_begun.set()
        self.note_progress()

    def note_progress(self) -> None:
        """Begin the timeout anew, because a further role has started. The stores start late, and one after the other."""
        self._deadline = self._gateway.loop.time() + _TIMEOUT_S

    def note_begun(self, store: str) -> None:
        """Note that this store listens."""
        self._awaited.discard(store)
        if not self._awaited:
            self.have_begun.set()

    async def wait(self) -> None:
        """Return when each store listens. At the timeout, report the others and go on without them."""
        while not self.have_begun.is_set():
            remaining_s = self._deadline - self._gateway.loop.time()
            if remaining_s > 0:
                await until_set(self.have_begun, remaining_s)
                continue
            for store in sorted(self._awaited):
                self._gateway.event("store.capture_gap", store=store, reason=f"{self._gateway.role} serves before it listens")
            self.have_begun.set()

    def ask_stores(self) -> None:
        """Ask the stores whether they have caught up, as soon as they have answered the last question."""
        self._must_ask = True
        if self._asking is None or self._asking.done():
            self._asking = self._gateway.spawn(self._ask_stores(), name="gateway.captures")

    async def _ask_stores(self) -> None:
        gateway = self._gateway
        while self._must_ask:
            self._must_ask = False
            asked_bytes = gateway.switch.captures.pending_bytes
            await asyncio.gather(*map(self._ask, gateway.settings.captures))
            gateway.switch.captures.caught_up(asked_bytes, gateway.loop.time())
            gateway.wake()

    async def _ask(self, store: str) -> None:
        # A store that is down or stuck reports its losses, and must not stop the publishers.
        with suppress(NotNow):
            await self._gateway.ask(roles.STORES + store, AwaitCapture, CaptureAwaited, CATCH_UP_S)
