"""The actor of the role `nats`: a client of its node and a client of NATS."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping
from contextlib import suppress
from math import inf
from typing import TYPE_CHECKING

from majula import findings
from majula.actors.io.nats import REFUSAL_SHOWN_S, VIOLATION, NatsConnection, refusal_text
from majula.actors.io.own_client import connect_own
from majula.actors.io.waiting import until_first
from majula.actors.nats.calls import OPEN_CALLS, IncomingCalls, OutgoingCalls
from majula.actors.nats.counts import Counts
from majula.actors.nats.topics import Exporter, Importer
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.serving import serves
from majula.api.sdk.client import Client
from majula.api.sdk.election import Duty
from majula.api.sdk.state import State
from majula.errors import MajulaError, PermissionDenied
from majula.findings import Finding
from majula.messages.operations import Caller
from majula.nats import operations
from majula.nats.operations import NatsAnswer, NatsRequest
from majula.nats.settings import BridgeSettings
from majula.rates import EventThrottle
from majula.wire.reserved import NATS

if TYPE_CHECKING:
    from majula.actors.io.nats_client import SingleUseClient

_STANDBY_AWAY_S = 3  # without NATS, a bridge on standby leaves the election after this time
_HOLDER_AWAY_S = 6  # later, so that the holder finds only candidates that have a connection


class NatsActor(MajulaActor):
    """Role `nats`.

    Every bridge of a site carries calls. The one on duty in the election `@nats` moves the topics: two would reorder them.
    """

    config_type = BridgeSettings
    ends_its_host = True

    async def on_start(self, config: BridgeSettings) -> None:
        self._settings = config
        self._counts = Counts(self)
        self._throttle = EventThrottle()
        self._connection = NatsConnection(
            config.connection,
            name=f"majula {config.connection.site} {self.node_id}",
            on_connect=self._subscribe,
            on_change=self._connection_changed,
            on_error=self._server_complained,
        )
        self._client: Client | None = None
        self._outgoing: OutgoingCalls
        self._incoming: IncomingCalls
        self._duty: tuple[Exporter, Importer] | None = None
        self._was_connected = False
        self._is_ending = asyncio.Event()
        self._node_problem = self._duty_problem = ""
        self._refusal = ("", 0.0)  # what the server forbids, and until when that is a problem
        self.spawn(self._run(), name="bridge")

    async def on_quiesce(self, deadline: float) -> None:
        self._is_ending.set()
        if self._client is not None:
            await self._incoming.until_answered()

    async def on_drain(self, deadline: float) -> None:
        if self._client is None:
            return
        with suppress(MajulaError):  # the callers get the errors of their calls
            await self._client.drain_function(NATS, timeout_s=deadline - self.loop.time())
        if self._duty is not None and self._connection.is_connected:
            await self._duty[0].until_sent()
        if self._connection.is_connected:
            await self._connection.client().is_confirmed()

    async def on_stop(self) -> None:
        if self._client is not None:
            await self._client.close()

    def statistics(self) -> Mapping[str, int | float | str]:
        shown = self._shown()
        return {
            "is_connected": int(bool(shown.server)),
            "on_duty": int(shown.on_duty),
            "exported": shown.exported,
            "imported": shown.imported,
            "waiting_bytes": shown.waiting_bytes,
            "calls_sent": shown.calls_sent,
            "calls_served": shown.calls_served,
            **{f"refused_messages|{reason}": count for reason, count in shown.refused.items()},
            **{f"lost_messages|{reason}": count for reason, count in shown.lost.items()},
        }

    def findings(self) -> Iterator[Finding]:
        refusal = self._refusal[0] if self.loop.time() < self._refusal[1] else ""
        causes = {
            "node": self._node_problem,
            "server": self._connection.problem,
            "permissions": refusal,
            "duty": self._duty_problem,
        }
        for subject, problem in causes.items():
            if problem:
                yield findings.BRIDGE_FAILING(problem, subject=subject)

    @serves(operations.SHOW)
    async def show(self, request: NatsRequest, caller: Caller) -> NatsAnswer:
        return self._shown()

    def _shown(self) -> NatsAnswer:
        counts = self._counts
        on_duty = False
        waiting_bytes = 0
        if self._duty is not None:
            exporter, importer = self._duty
            on_duty = exporter.is_subscribed and importer.is_subscribed
            waiting_bytes = exporter.waiting_bytes
        return NatsAnswer(
            site=self._settings.connection.site,
            server=self._connection.server,
            on_duty=on_duty,
            problem=findings.joined([finding.text for finding in self.findings()]),
            exported=counts.exported,
            imported=counts.imported,
            waiting_bytes=waiting_bytes,
            calls_sent=counts.calls_sent,
            calls_served=counts.calls_served,
            refused=dict(counts.refused),
            lost=dict(counts.lost),
        )

    async def _run(self) -> None:
        settings = self._settings
        client = await connect_own(self, settings.socket, on_state=self._node_changed, concurrency=OPEN_CALLS)
        self._outgoing = OutgoingCalls(settings, client, self._connection, self._counts)
        self._incoming = IncomingCalls(self, settings, client, self._connection, self._counts, is_ending=self._is_ending)
        self._client = client
        await client.register(NATS, self._outgoing.call)
        self.spawn(self._connection.run(), name="connection")
        while settings.exports or settings.imports:
            candidacy = self.spawn(self._be_candidate(client), name="duty")
            await self._until_unfit(client)
            candidacy.cancel()
            await asyncio.wait([candidacy])
            await self._connection.connected()

    # --- duty

    async def _be_candidate(self, client: Client) -> None:
        while True:
            try:
                async with client.election(NATS) as duty:
                    self._duty_problem = ""
                    await self._move_topics(client, duty)
            except MajulaError as error:
                self._duty_problem = f"the bridge cannot take the duty for topics: {error.message}"
                await asyncio.sleep(1)

    async def _move_topics(self, client: Client, duty: Duty) -> None:
        shared = (self._settings, client, self._connection, self._counts)
        self._duty = (Exporter(*shared), Importer(*shared))
        self._counts.lose("duty", "", 0)  # nobody can have counted what was published since the last duty
        try:
            await until_first(*(part.run() for part in self._duty), duty.lost())
        finally:
            self._duty = None

    async def _until_unfit(self, client: Client) -> None:
        """Return when this bridge should leave the duty to one that reaches NATS. The last one stays, and buffers exports."""
        away_s = 0
        while True:
            if self._connection.is_connected:
                await self._connection.client().retired.wait()
                away_s = 0
            await asyncio.sleep(1)
            away_s += 1
            if self._connection.is_connected:
                continue
            if away_s >= _STANDBY_AWAY_S and self._duty is None:
                return
            if away_s >= _HOLDER_AWAY_S and await _has_other_candidate(client):
                return

    # --- the two connections

    async def _subscribe(self, nats: SingleUseClient) -> None:
        self._refusal = ("", 0.0)
        await self._outgoing.subscribe(nats)
        await self._incoming.subscribe(nats)

    def _connection_changed(self) -> None:
        connection = self._connection
        if connection.is_connected:
            self.event("nats.connected", server=connection.server)
        elif self._was_connected or self._throttle.occurred(connection.problem, self.loop.time()):
            self._outgoing.connection_ended()
            self.event("nats.disconnected", reason=connection.problem)
        self._was_connected = connection.is_connected

    def _server_complained(self, error: Exception) -> None:
        from nats.errors import SlowConsumerError  # noqa: PLC0415 - an extra

        if isinstance(error, SlowConsumerError):
            self._counts.lose("slow", error.subject, 1)
        elif violation := VIOLATION.search(str(error)):
            action, subject = violation.groups()
            text = refusal_text(action, subject)
            self._counts.refuse(subject, PermissionDenied(text))
            if action == "subscription":
                self._refusal = (f"{text}, and restart the node", inf)
            elif not self._outgoing.refused(subject) and self._refusal[1] < inf:
                self._refusal = (text, self.loop.time() + REFUSAL_SHOWN_S)

    def _node_changed(self, state: State) -> None:
        if state.name == "slow":
            self._counts.note_loss(state)
        elif state.name == "disconnected":
            self._node_problem = f"the bridge is not connected to its node: {state.reason}"
        elif state.name == "connected":
            self._node_problem = ""


async def _has_other_candidate(client: Client) -> bool:
    try:
        return sum(1 for line in (await client.elections()).candidates if line.group == NATS) > 1
    except MajulaError:
        return False  # asked again in a second
