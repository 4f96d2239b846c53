"""The subscriptions by which a store captures. They have a client of their own, which outlasts changes of the store's settings.

At the node's start, the gateways admit no program until the store says `Capturing`. At its stop, this client stays until the
gateways confirm no more publications (`majula.gateway.captures`). Any other interruption causes the event `store.capture_gap`.
The empty file `NAME.capturing` exists from the start until such an orderly end, so that the next start knows of a gap.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from majula import roles
from majula.actors.io.own_client import connect_own
from majula.actors.store.capture import Capture
from majula.actorsystem.actor import MajulaActor
from majula.api.sdk.client import Client
from majula.api.sdk.message import Message
from majula.api.sdk.state import State
from majula.api.sdk.subscription import Subscription
from majula.errors import MajulaError
from majula.gateway.captures import CLIENT_PREFIX
from majula.messages.store import Capturing
from majula.storage import make_file
from majula.store.operations import PREFIX
from majula.store.settings import StoreRoleSettings
from majula.topics.names import levels_match

_AGAIN_S: Final = 0.5
# The gateways of this node learn of a subscription in milliseconds. The wait includes other nodes, and those may be silent.
_SPREAD_S: Final = 3.0


class Listener:
    """Passes the publications on a store's topics to its `Capture`.

    Attributes:
        config: the newest settings of the store. Call `update` after a change.
        is_stopping: whether the node has begun to drain.
        is_ready: is set when the gateways need not wait for this store any more.
    """

    def __init__(self, actor: MajulaActor, config: StoreRoleSettings, capture: Capture) -> None:
        self.config = config
        self.is_stopping = False
        self.is_ready = asyncio.Event()
        self._actor = actor
        self._capture = capture
        self._marker = Path(config.data_dir, "stores", f"{config.store.name}.capturing")
        self._client: Client | None = None
        self._is_connected = False
        self._subscriptions: dict[str, Subscription] = {}
        self._outgoing: list[str] = []  # the patterns that the settings no longer have, while they are still subscribed
        self._updating = asyncio.Lock()
        self._task = actor.spawn(self._listen(), name="store.listen")

    def report_gap(self, reason: str) -> None:
        """Tell operators that publications may be missing."""
        self._actor.event("store.capture_gap", store=self.config.store.name, reason=reason)

    def on_gateway(self, role: str, *, is_running: bool) -> None:
        """Handle the start or the end of a gateway."""
        if not self.is_ready.is_set():
            return
        if is_running:
            self._actor.send_role(role, Capturing(self.config.store.name))
        else:
            self.report_gap(f"{role} has ended")

    async def update(self) -> None:
        """Subscribe to the patterns of `config`, and then leave the others. The patterns on JetStream never change."""
        if self.config.store.engine == "sqlite":
            await self._subscribe(queue="")

    async def catch_up(self) -> None:
        """Return when the store has read the publications so far, and has space for more. Raises MajulaError."""
        if self._client is not None:
            await self._client.flush()
        await self._capture.catch_up()

    async def finish(self) -> bool:
        """Take the messages that the gateway has for the store, and no later ones. Return whether it has got them all."""
        self._task.cancel()
        for subscription in list(self._subscriptions.values()):
            await subscription.drain()
        return self._is_connected

    async def note_complete(self) -> None:
        """Note that the store has each publication that the node has confirmed."""
        # Another node takes over the capture of a stream only after an election.
        if not self._is_shared():
            with suppress(OSError):  # then the next start reports a gap too many
                await asyncio.to_thread(self._marker.unlink)

    async def close(self) -> None:
        self._task.cancel()
        if self._client is not None:
            await self._client.close()

    def _is_shared(self) -> bool:
        """Whether another node may be the one that captures."""
        return self.config.store.engine == "nats" and self.config.has_links

    async def _listen(self) -> None:
        store = self.config.store
        with suppress(OSError):  # a disk that takes no writes is a finding of the engine
            if not await asyncio.to_thread(make_file, self._marker, b""):
                self.report_gap("its capture was interrupted before this start")
        client_id = CLIENT_PREFIX + store.name
        client = self._client = await connect_own(self._actor, self.config.socket, client_id=client_id, on_state=self._on_state)
        if store.engine == "sqlite":
            await self._subscribe(queue="")
            self._announce()
            return
        if self._is_shared():
            self._announce()
        while True:
            try:
                await self._serve_term(client, PREFIX + store.name)
            except MajulaError as error:
                await self._pause(error)

    async def _serve_term(self, client: Client, group: str) -> None:
        """Capture for one term. Of the nodes that offer one stream, one is elected, which keeps the order."""
        async with client.election(group, candidate=client.node_id) as duty:
            await self._subscribe(queue=group)
            self._announce()
            reason = await duty.lost()
        # The duty ends when the gateways begin to drain, but they still confirm publications.
        if self.is_stopping:
            await asyncio.Event().wait()
        # No other node can take over, so the subscriptions stay for the next term.
        if not self._is_shared():
            return
        self.report_gap(f"its duty to capture has ended: {reason}")
        while self._subscriptions:
            _, subscription = self._subscriptions.popitem()
            await subscription.unsubscribe()

    async def _subscribe(self, *, queue: str) -> None:
        while self._client is not None:
            try:
                async with self._updating:
                    await self._replace_subscriptions(self._client, queue)
            except MajulaError as error:
                await self._pause(error)
            else:
                return

    async def _replace_subscriptions(self, client: Client, queue: str) -> None:
        wanted = self.config.store.capture
        self._outgoing = [pattern for pattern in self._subscriptions if pattern not in wanted]
        missing = [pattern for pattern in wanted if pattern not in self._subscriptions]
        for pattern in missing:
            self._subscriptions[pattern] = await client.subscribe(pattern, partial(self._take, pattern), queue=queue)
        if missing and len(self._gateways()) > 1:
            await self._await_gateways(client)
        while self._outgoing:
            await self._subscriptions[self._outgoing[-1]].drain()
            del self._subscriptions[self._outgoing.pop()]

    async def _await_gateways(self, client: Client) -> None:
        """Return when all gateways know the client's subscriptions: they learn them in order, so a further one shows that."""
        with suppress(MajulaError):
            last = await client.subscribe(client.client_id, pattern=False, sync=True, timeout_s=_SPREAD_S)
            await last.unsubscribe()

    def _take(self, pattern: str, publication: Message) -> None:
        # While an old pattern overlaps a new one, both subscriptions get the message.
        if self._outgoing and pattern not in self._outgoing:
            levels = publication.topic.split(".")
            if any(levels_match(old.split("."), levels) for old in self._outgoing):
                return
        self._capture.take(publication)

    async def _pause(self, error: MajulaError) -> None:
        self._capture.deafness = f"nothing is captured: {error.message}"
        await asyncio.sleep(_AGAIN_S)
        self._capture.deafness = ""

    def _gateways(self) -> list[str]:
        return [role for role in self._actor.roles() if roles.is_gateway(role)]

    def _announce(self) -> None:
        self.is_ready.set()
        for role in self._gateways():
            self.on_gateway(role, is_running=True)

    def _on_state(self, state: State) -> None:
        if state.name == "slow":
            self._capture.note_loss(state)
            return
        if self._is_connected and state.name == "disconnected":
            self.report_gap(f"it has lost its gateway: {state.reason}")
        self._is_connected = state.name == "connected"
