"""Opens the WebSocket to one of a node's signaling servers, and checks the others. Part of `link:signaling`.

`majula.signaling.choice` decides which server comes first, and when another one is tried.
"""

from __future__ import annotations

import asyncio
import ssl
import time
from math import inf
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

import aiohttp
import msgspec

from majula.actors.io.approaching import NotReached, reach, request
from majula.actors.io.dialing import describe
from majula.actors.io.proxy_file import read_variables
from majula.actors.io.resolving import ServerName
from majula.actors.io.waiting import until_set
from majula.actorsystem.actor import MajulaActor
from majula.api.tls import verifying_context
from majula.link.handshake import HANDSHAKE_S
from majula.link.settings import SIGNALING, SignalingClientSettings
from majula.messages.link import ServersReached
from majula.signaling.approaches import Approach
from majula.signaling.choice import ServerChoice, SignalingServer
from majula.signaling.forward_proxy import ProxyVariables, RefusedPassword

HEAD_START_S: Final = 3.0
"""A server has so long before the next one is dialed beside it. That is enough for its own port, and then for port 443."""


class Opened(msgspec.Struct, frozen=True):
    """A WebSocket before its handshake. Whoever takes it closes the session."""

    server: SignalingServer
    websocket: aiohttp.ClientWebSocketResponse
    session: aiohttp.ClientSession
    approach: Approach
    variables: ProxyVariables


class _Health(msgspec.Struct, frozen=True):
    online_nodes: int


class ServerDialer:
    """Dials the signaling servers of a node. It records each failure at its server.

    Args:
        tries_443: the servers may be public nodes. Another service at that port must not see a proof that is made from a token.
    """

    def __init__(self, actor: MajulaActor, settings: SignalingClientSettings, *, tries_443: bool) -> None:
        self._actor = actor
        self._data_dir = Path(settings.data_dir)
        self._tries_443 = tries_443
        self._password = RefusedPassword()
        self._names: dict[SignalingServer, ServerName] = {}
        self._has_news = asyncio.Event()
        self.choice = ServerChoice(settings)
        self.opened: Opened | None = None
        """The connection at which the node registers next."""

    def set_servers(self, news: ServersReached) -> None:
        self.choice.update(news.servers, news.reached)
        for server in self._names.keys() - {*self.choice.servers, self.choice.current}:
            self._names.pop(server).close()
        self._has_news.set()

    def name_of(self, server: SignalingServer) -> ServerName:
        """The host of a server, with the addresses at which it has proved itself."""
        if server not in self._names:
            channel = SIGNALING if server is self.choice.first else f"{SIGNALING}@{server.node}"
            host = urlsplit(server.settings.url).hostname or ""
            self._names[server] = ServerName(self._actor, self._data_dir, channel, host, is_metered=server.settings.is_metered)
        return self._names[server]

    def take(self) -> Opened | None:
        opened = self.opened
        self.opened = None
        return opened

    def read_variables(self) -> tuple[ProxyVariables, str]:
        """The proxy variables, and why there are none. It blocks."""
        try:
            return read_variables(self._data_dir), ""
        except ValueError as error:
            return ProxyVariables(), str(error)

    async def dial_any(self, *, head_start_s: float = HEAD_START_S, first: SignalingServer | None = None) -> None:
        """Dial the servers in their order, until one is `opened` or all have failed. first: begin with this one."""
        tried: list[SignalingServer] = []
        running: set[asyncio.Task[None]] = set()
        try:
            while self.opened is None:
                # The order is read anew: at the node's start, the list of servers comes during the first attempt.
                server = next((one for one in (first, *self.choice.order()) if one is not None and one not in tried), None)
                if server is not None:
                    tried.append(server)
                    running.add(asyncio.create_task(self._dial(server)))
                elif not running:
                    return
                done, running = await asyncio.wait(running, timeout=head_start_s, return_when=asyncio.FIRST_COMPLETED)
                for task in done:
                    task.result()
        finally:
            for task in running:
                task.cancel()
            await asyncio.gather(*running, return_exceptions=True)

    async def until_other_server(self) -> None:
        """While the node is registered, check the other servers. Returns when it should leave the current one."""
        choice = self.choice
        while choice.current in choice.servers:
            self._has_news.clear()
            server = min(choice.others(), key=lambda one: one.check_at, default=None)
            wait_s = inf if server is None else server.check_at - time.monotonic()
            if server is None or wait_s > 0:
                await until_set(self._has_news, wait_s if wait_s < inf else None)
            elif choice.is_preferred(server):
                await self._dial(server)
                if self.opened is not None:
                    return
            else:
                await self._check(server)
        await self.dial_any()

    async def _dial(self, server: SignalingServer) -> None:
        settings = server.settings
        # Both are read at each attempt, so that a corrected file needs no restart.
        is_tls = settings.ca_file or not settings.url.lower().startswith(("ws:", "http:"))
        variables, unreadable = await asyncio.to_thread(self.read_variables)
        try:
            context = await asyncio.to_thread(_trusting, settings.ca_file) if is_tls else True
        except OSError as error:
            server.failed(describe(error), time.monotonic())
            return

        async def upgrade(session: aiohttp.ClientSession, approach: Approach) -> aiohttp.ClientWebSocketResponse:
            return await session.ws_connect(approach.url, autoping=False, ssl=False if approach.is_envelope else context)

        try:
            websocket, session, reached = await reach(
                settings.url,
                variables,
                upgrade,
                tries_443=self._tries_443,
                timeout_s=HANDSHAKE_S,
                password=self._password,
                resolve=self.name_of(server).resolve,
            )
        except NotReached as error:
            self._record(server, error, unreadable)
            return
        if self.opened is None:
            self.opened = Opened(server, websocket, session, reached.approach, variables)
        else:
            await session.close()

    async def _check(self, server: SignalingServer) -> None:
        """Ask a further server for its health, by the approaches of a registration."""
        variables, unreadable = await asyncio.to_thread(self.read_variables)
        url = f"http://{urlsplit(server.settings.url).netloc}/api/health"
        resolve = self.name_of(server).resolve
        try:
            await request(
                url, variables, None, _Health, tries_443=True, timeout_s=HANDSHAKE_S, password=self._password, resolve=resolve
            )
        except NotReached as error:
            self._record(server, error, unreadable)
        else:
            server.answered(time.monotonic())

    def _record(self, server: SignalingServer, error: NotReached, unreadable: str) -> None:
        """Record a failure. unreadable: why the proxy was not used; empty: it was, or there is none."""
        problem = f"{unreadable}; without the proxy: {error}" if unreadable else str(error)
        explained = self.name_of(server).explain(problem)
        is_only_cause = explained == str(error)
        server.failed(explained, time.monotonic(), unanswered=error.unanswered if is_only_cause else "")


def _trusting(ca_file: str) -> ssl.SSLContext:
    try:
        return verifying_context(ca_file)
    except OSError as error:
        cause = "it has no certificate in PEM" if isinstance(error, ssl.SSLError) else describe(error)
        raise OSError(f"signaling_server.ca_file cannot be used, {cause}: {ca_file}") from None
