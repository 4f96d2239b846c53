"""Several nodes that link, over relays where a test wants to harm a link."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from types import TracebackType
from typing import Any, Self

import majula
from majula.errors import MajulaError
from tests.cluster.rigs.node_rig import NodeRig, free_ports
from tests.cluster.rigs.relay import Relay
from tests.waiting import POLL_S, TIMEOUT_S

Dial = tuple[str, str]
"""(who dials, whom)."""

PAIR: tuple[Dial, ...] = (("b", "a"),)
LINE: tuple[Dial, ...] = (("b", "a"), ("c", "b"))
TRIANGLE: tuple[Dial, ...] = (("b", "a"), ("c", "a"), ("c", "b"))
PATIENT = "mesh: {dead_after_s: 600}"
"""For meshes whose links end by what a test does alone: a busy machine may hold up a process for longer than the default."""
APART = "mesh: {links_in: process, dead_after_s: 600}"
"""As `PATIENT`, for tests in which a link or the tunnel actor dies while the others live."""
BOTH_LAYOUTS = ("gateway", "process")
"""Values of `mesh.links_in` for tests of faults."""
_VIEW_S = 5.0


class MeshRig:
    """Nodes of those names, linked. `async with` starts them all and waits until every node reaches every other one.

    Args:
        folder: each node has one below it.
        dials: links.
        relays: those of `dials` that go through a relay.
        weights: of the dialing channels, by dial.
        more: lines of configuration, by node, or for every node under the name `*`.
        is_encrypted: TLS between nodes.
        protocol: of all channels; relays carry only TCP.
        gateways: of each node. module: that runs a node.
        places: by node, words before its command and the IP address of its server channel: see `tests.netns.test_mesh`.

    Attributes:
        nodes: by name. relays: by dial. ports: of the server channels, by name.
    """

    def __init__(
        self,
        folder: Path,
        dials: Sequence[Dial] = PAIR,
        *,
        relays: Collection[Dial] = (),
        weights: Mapping[Dial, float] | None = None,
        more: Mapping[str, str] | None = None,
        is_encrypted: bool = False,
        protocol: str = "tcp",
        gateways: int = 1,
        module: str = "majula.runner",
        places: Mapping[str, tuple[Sequence[str], str]] | None = None,
    ) -> None:
        self._folder, self.dials, self._through = folder, tuple(dials), frozenset(relays)
        self._more, self._is_encrypted, self._gateways = dict(more or {}), is_encrypted, gateways
        self._protocol, self._module = protocol, module
        self._places, self._weights = dict(places or {}), dict(weights or {})
        self.token = secrets.token_hex(32)
        self.nodes: dict[str, NodeRig] = {}
        self.relays: dict[Dial, Relay] = {}
        names = sorted({name for dial in dials for name in dial})
        self.ports = dict(zip(names, free_ports(len(names)), strict=True))
        self._hosts: dict[str, str] = {}
        self._dialed: dict[str, dict[str, str]] = {}
        self._kept = AsyncExitStack()
        self._stacks: dict[str, AsyncExitStack] = {}

    async def __aenter__(self) -> Self:
        try:
            await self._start()
            await self.until_linked()
        except BaseException as error:
            await self.__aexit__(type(error), error, error.__traceback__)
            raise
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        await self._kept.__aexit__(kind, error, trace)

    async def _start(self) -> None:
        for dial in self._through:
            self.relays[dial] = await self._kept.enter_async_context(Relay(self.ports[dial[1]]))
        for name in self.ports:
            self.nodes[name] = self._make(name)
        async with asyncio.TaskGroup() as starting:
            for name, node in self.nodes.items():
                starting.create_task(self._enter(name, node))

    async def _enter(self, name: str, node: NodeRig) -> None:
        stack = self._stacks[name] = AsyncExitStack()
        self._kept.push_async_exit(stack)
        await stack.enter_async_context(node)

    def _make(self, name: str) -> NodeRig:
        prefix, host = self._places.get(name, ((), "127.0.0.1"))
        path = self._folder / name
        path.mkdir(parents=True, exist_ok=True)
        lines = [self._channels(name, host)]
        lines += [self._more[key] for key in ("*", name) if key in self._more]
        return NodeRig(
            path,
            module=self._module,
            node_id=name,
            gateways=self._gateways,
            extra="\n".join(lines),
            prefix=prefix,
        )

    def listen_on(self, name: str, host: str, *, by: Mapping[str, str]) -> None:
        """Let a node listen at another address than the one that it is dialed at; those in `by` dial still other ones."""
        self._hosts[name], self._dialed[name] = host, dict(by)

    def _channels(self, name: str, host: str) -> str:
        """Its token and its channels: one to listen, one for each that it dials."""
        # 1,000: tests kill connections as fast as they come; what the limit does has tests of its own.
        clear = "" if self._is_encrypted or self._protocol == "kcp" else ', tls: "off"'
        options = f"protocol: {self._protocol}, {self._protocol}: {{max_connections_per_sec: 1000{clear}}}"
        lines = [f"token: '{self.token}'", "channels:"]
        lines.append(f"  - {{type: server, listen_addr: '{self._hosts.get(name, host)}:{self.ports[name]}', {options}}}")
        for dial in self.dials:
            if dial[0] == name:
                relay = self.relays.get(dial)
                far = self._dialed.get(dial[1], {}).get(name) or self._places.get(dial[1], ((), "127.0.0.1"))[1]
                target = f"127.0.0.1:{relay.port}" if relay else f"{far}:{self.ports[dial[1]]}"
                weight = f", weight: {self._weights[dial]}" if dial in self._weights else ""
                lines.append(f"  - {{type: client, remote_addr: '{target}', peer_id: '{dial[1]}', {options}{weight}}}")
        return "\n".join(lines)

    # --- looking

    async def client(self, name: str, gateway: int = 0, **options: Any) -> majula.Client:
        """A client of a node, closed with it."""
        return await self.nodes[name].connect(gateway, **options)

    async def reached(self, name: str) -> dict[str, str]:
        """The nodes that `name` has a route to, and the next hop of each."""
        async with majula.connect(self.nodes[name].address()) as client:
            return {route.destination: route.next_hop for route in await client.routes()}

    async def until_linked(self, *, names: Collection[str] | None = None) -> None:
        """Every node (of `names`) has a route to every other one."""
        wanted = set(self.nodes if names is None else names)
        for name in wanted:
            await self.until_reached(name, lambda routes, name=name: wanted - {name} <= set(routes))  # type: ignore[misc]

    async def until_reached(self, name: str, condition: Callable[[dict[str, str]], bool]) -> dict[str, str]:
        """The first routes of `name` for which it is true; each turn is one question and its answer."""
        try:
            return await self._until_reached(name, condition)
        except TimeoutError as error:
            error.add_note(f"the routes of {name} were awaited")
            for view in await asyncio.gather(*map(self._view, self._stacks)):
                error.add_note(view)
            raise

    async def _view(self, name: str) -> str:
        """The links of a node with their measured costs, and its routes with the announced ones."""
        try:
            async with asyncio.timeout(_VIEW_S), majula.connect(self.nodes[name].address()) as client:
                lines = [*await client.links(), *await client.routes()]
        except (MajulaError, TimeoutError) as error:
            return f"{name} does not answer: {error!r}"
        return "\n".join(f"{name}: {line}" for line in lines)

    async def _until_reached(self, name: str, condition: Callable[[dict[str, str]], bool]) -> dict[str, str]:
        async with asyncio.timeout(TIMEOUT_S), majula.connect(self.nodes[name].address()) as client:
            while True:
                try:
                    routes = {route.destination: route.next_hop for route in await client.routes()}
                except MajulaError:  # its router is between two lives
                    routes = {}
                if condition(routes):
                    return routes
                await asyncio.sleep(POLL_S)

    # --- harm

    async def stop(self, name: str) -> None:
        """Kill every process of a node; its folder stays."""
        await self._stacks.pop(name).aclose()

    async def restart(self, name: str) -> None:
        """Start a node that was stopped, on its data."""
        self.nodes[name] = self._make(name)
        await self._enter(name, self.nodes[name])


async def until_all_see_all(gateways: dict[str, int]) -> None:
    for name, port in gateways.items():
        async with asyncio.timeout(TIMEOUT_S), majula.connect(f"http://127.0.0.1:{port}") as client:
            while True:
                try:
                    reached = {route.destination for route in await client.routes()}
                except MajulaError:
                    reached = set()
                if gateways.keys() - {name} <= reached:
                    break
                await asyncio.sleep(POLL_S)
