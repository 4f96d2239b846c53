"""Two linked nodes, or a cluster of two nats-servers. The crowd connects to the near one."""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import subprocess
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import msgspec

import majula
from benchmarks import linked_nodes, machine, node
from benchmarks.crowd.counts import LOG
from benchmarks.javascript import find_node
from benchmarks.peers.variants import nats_server, text_of
from benchmarks.scope import Scope, python, wait_until

NEAR = 0
FAR = 1
LAYOUTS = {"default": "", "single": node.SINGLE, "compact": node.COMPACT}

_START_S = 60.0
_DEATHS = ('"child.died"', '"child.start_failed"', '"tree.died"')
_ISSUER = """\
token_issuers:
  - {name: shop, algorithm: HS256, key: "file:%s", scopes: ["subscribe:user.{sub}.>", "subscribe:prices.>"]}
"""
_NATS_CONFIG = """\
listen: "127.0.0.1:{port}"
http: "127.0.0.1:{monitor}"
websocket {{ listen: "127.0.0.1:{websocket}", no_tls: true }}
cluster {{ name: bench, listen: "127.0.0.1:{route}", routes: ["nats://127.0.0.1:{other_route}"] }}
"""


class Pair(ABC):
    """Two running servers, whose logs are `n0` and `n1`.

    Attributes:
        health_port, health_path: of the near server's health check.
    """

    health_port: int
    health_path: str
    _near: subprocess.Popen[bytes]
    _far: subprocess.Popen[bytes]
    _ready_text: str

    def __init__(self, scope: Scope) -> None:
        self._scope = scope
        self._known_deaths: set[str] = set()

    def pids(self) -> list[int]:
        """All processes of the near server."""
        return [self._near.pid, *machine.descendants(self._near.pid)]

    def far_pids(self) -> list[int]:
        return [self._far.pid, *machine.descendants(self._far.pid)]

    def restart(self) -> None:
        """Stop the near server gracefully, start it again, and wait until it is ready."""
        self._scope.end([self._near])
        starts = text_of(self._scope.log("n0")).count(self._ready_text)
        self._near = self._scope.spawn(self._near.args, name="n0")
        self._wait_until_ready(self._near, "n0", earlier_starts=starts)

    def new_deaths(self) -> list[str]:
        """The lines of both logs that report the unexpected end of a role, since the last call."""
        lines = [line for name in ("n0", "n1") for line in text_of(self._scope.log(name)).splitlines()]
        deaths = [line for line in lines if any(event in line for event in _DEATHS) and line not in self._known_deaths]
        self._known_deaths.update(deaths)
        return deaths

    async def count_shed(self) -> int:
        """The connections and requests that both servers have shed for lack of memory since they started."""
        return 0

    async def until_linked(self) -> None:
        """Wait until the far server has learned a new subscription of the near one, and so the earlier ones."""
        topic = f"probe.{secrets.token_hex(4)}"
        async with self.connect(NEAR) as near, self.connect(FAR) as far, asyncio.TaskGroup() as tasks:
            heard = tasks.create_task(self._receive_one(near, topic))
            while not heard.done():
                await far.publish(topic, b"probe")
                await asyncio.wait([heard], timeout=0.1)

    def _wait_until_ready(self, process: subprocess.Popen[bytes], name: str, *, earlier_starts: int = 0) -> None:
        # The log is asked, because a wait for the health check would hide its slow answers.
        log = self._scope.log(name)
        wait_until(lambda: text_of(log).count(self._ready_text) > earlier_starts, process, log, timeout_s=_START_S, poll_s=0.02)

    @abstractmethod
    def player(self, clients: int) -> list[str]:
        """The command of the crowd's process."""

    @abstractmethod
    def connect(self, server: int) -> contextlib.AbstractAsyncContextManager[Any]:
        """The system's Python client, which has `publish`, at NEAR or FAR."""

    @abstractmethod
    def payload(self, message: object) -> object:
        """A message as that client takes it."""

    @abstractmethod
    async def _receive_one(self, client: Any, topic: str) -> None: ...


class MajulaPair(Pair):
    """Two nodes with default settings. With `is_javascript`, the crowd has the JavaScript client and needs signed tokens.

    `kind` names the plain clients, as `player` takes it. For `follower`, the far node has a log.
    """

    health_path = "/majula/health"
    _ready_text = '"node.ready"'

    def __init__(self, scope: Scope, layout: str, *, is_javascript: bool = False, kind: str = "majula") -> None:
        super().__init__(scope)
        self._is_javascript = is_javascript
        self._kind = kind
        self._secret = scope.directory / "shop.secret"
        more = LAYOUTS[layout]
        if is_javascript:
            self._secret.touch(mode=0o600)
            self._secret.write_text(secrets.token_hex(32))
            more += _ISSUER % self._secret
        own = {FAR: f"stores: [{{name: {LOG}, kind: log}}]\n"} if kind == "follower" else {}
        auth = "token" if is_javascript else "none"
        self._nodes = linked_nodes.start(scope, 2, linked_nodes.line(2), more=more, own=own, auth=auth)
        self._near = self._nodes[NEAR].process
        self._far = self._nodes[FAR].process
        self.health_port = self._nodes[NEAR].port

    def player(self, clients: int) -> list[str]:
        near = self._nodes[NEAR]
        if self._is_javascript:
            program, _ = find_node()
            return [program, str(Path(__file__).with_name("player.mjs")), near.websocket, str(self._secret), str(clients)]
        return python("benchmarks.crowd.player", self._kind, str(near.port), str(clients))

    def connect(self, server: int) -> contextlib.AbstractAsyncContextManager[Any]:
        return majula.connect(self._nodes[server].unix, timeout_s=_START_S)

    async def count_shed(self) -> int:
        shed = 0
        for server in (NEAR, FAR):
            async with self.connect(server) as client:
                shed += sum(node.shed_counts(await client.metrics()).values())
        return shed

    def payload(self, message: object) -> object:
        return message

    async def _receive_one(self, client: Any, topic: str) -> None:
        await anext(aiter(await client.subscribe(topic)))


class NatsPair(Pair):
    """A cluster of two nats-servers with default settings."""

    health_path = "/healthz"
    _ready_text = "Server is ready"

    def __init__(self, scope: Scope) -> None:
        super().__init__(scope)
        self._ports = [{key: node.free_port() for key in ("port", "monitor", "websocket", "route")} for _ in (NEAR, FAR)]
        self._near = self._start(NEAR, other=FAR)
        self._far = self._start(FAR, other=NEAR)
        self.health_port = self._ports[NEAR]["monitor"]

    def _start(self, server: int, *, other: int) -> subprocess.Popen[bytes]:
        name = f"n{server}"
        config = self._scope.directory / f"{name}.conf"
        config.write_text(_NATS_CONFIG.format(**self._ports[server], other_route=self._ports[other]["route"]))
        process = self._scope.spawn([nats_server(), "-c", str(config)], name=name)
        self._wait_until_ready(process, name)
        return process

    def player(self, clients: int) -> list[str]:
        return python("benchmarks.crowd.player", "nats", str(self._ports[NEAR]["websocket"]), str(clients))

    @contextlib.asynccontextmanager
    async def connect(self, server: int) -> AsyncIterator[Any]:
        import nats  # noqa: PLC0415 - the other benchmarks run without it

        try:
            async with await nats.connect(f"nats://127.0.0.1:{self._ports[server]['port']}") as client:
                yield client
        except nats.errors.Error as error:
            raise ConnectionError(str(error)) from error

    def payload(self, message: object) -> object:
        return msgspec.json.encode(message)

    async def _receive_one(self, client: Any, topic: str) -> None:
        subscription = await client.subscribe(topic)
        await anext(subscription.messages)
