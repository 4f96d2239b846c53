"""`Mesh`: several linked nodes, for tests of programs that communicate across nodes."""

from __future__ import annotations

import asyncio
import secrets
import shutil
import tempfile
from collections.abc import Sequence
from contextlib import AsyncExitStack
from itertools import pairwise
from pathlib import Path
from types import TracebackType
from typing import Any, Literal, Self, get_args

import majula
from majula.errors import InvalidRequest, MajulaError
from majula.testing.node import PATIENCE_S, POLL_S, Node
from majula.testing.processes import free_ports

Shape = Literal["line", "ring", "star", "full"]
"""How the nodes of a mesh are linked.

line: each node links to the next. ring: also the last to the first. star: all to the first. full: each to each.
"""


class Mesh:
    """Nodes `n1`, `n2` ... on free ports. `async with` starts them, waits until each can reach every other one, and always ends
    them.

        async with Mesh(3, shape="line") as mesh:
            near, far = await mesh.connect("n1"), await mesh.connect("n3")

    Args:
        nodes: number of nodes, or their ids.
        shape: which nodes are linked.
        folder: holds the configuration and data of all nodes; it is kept. None: a temporary one, removed at the end.
        tls: whether links use TLS. Programs notice no difference, but a test takes longer.
        extra: further lines of every node's configuration, as YAML, except `channels` and `token`.
        options: the arguments of each `Node`: `gateways`, `entry`, `environment`.

    Attributes:
        nodes: the nodes by their ids.
    """

    def __init__(
        self,
        nodes: int | Sequence[str] = 2,
        *,
        shape: Shape = "line",
        folder: Path | None = None,
        tls: bool = False,
        extra: str = "",
        **options: Any,
    ) -> None:
        self.names = tuple(f"n{number}" for number in range(1, nodes + 1)) if isinstance(nodes, int) else tuple(nodes)
        if len(self.names) < 2 or len(set(self.names)) < len(self.names):
            raise InvalidRequest("a mesh has at least two nodes, each with a name of its own")
        if shape not in get_args(Shape):
            raise InvalidRequest(f"a mesh is one of {', '.join(get_args(Shape))}, not {shape!r}")
        self._shape = shape
        self._folder = folder
        self._tls = tls
        self._extra = extra
        self._options = options
        self._token = secrets.token_hex(32)
        self._exit_stack = AsyncExitStack()
        self.nodes: dict[str, Node] = {}

    @property
    def links(self) -> tuple[tuple[str, str], ...]:
        """The links as pairs: the node that dials, the node that it dials."""
        names = self.names
        line = tuple((later, earlier) for earlier, later in pairwise(names))
        match self._shape:
            case "line":
                return line
            case "ring":
                return line if len(names) < 3 else (*line, (names[0], names[-1]))
            case "star":
                return tuple((name, names[0]) for name in names[1:])
            case _:
                return tuple((later, earlier) for at, later in enumerate(names) for earlier in names[:at])

    async def __aenter__(self) -> Self:
        try:
            folder = self._folder or self._temporary()
            folder.mkdir(parents=True, exist_ok=True)
            ports = dict(zip(self.names, free_ports(len(self.names)), strict=True))
            for name in self.names:
                self.nodes[name] = Node(folder / name, node_id=name, extra=self._configuration(name, ports), **self._options)
            async with asyncio.TaskGroup() as starting:
                for node in self.nodes.values():
                    starting.create_task(self._exit_stack.enter_async_context(node))
            await self.wait_linked()
        except BaseException as error:
            await self.__aexit__(type(error), error, error.__traceback__)
            raise
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        await self._exit_stack.__aexit__(kind, error, trace)

    async def connect(self, name: str, gateway: int = 0, **options: Any) -> majula.Client:
        """Connect a client to a node; it is closed with the node. For `options` see `majula.connect`."""
        return await self.nodes[name].connect(gateway, **options)

    async def wait_linked(self) -> None:
        """Wait until every running node can reach every other running one."""
        running = [name for name, node in self.nodes.items() if node.process.returncode is None]
        await asyncio.gather(*(self._wait_reached(name, set(running) - {name}) for name in running))

    async def _wait_reached(self, name: str, others: set[str]) -> None:
        async with asyncio.timeout(PATIENCE_S), majula.connect(self.nodes[name].address()) as client:
            while True:
                try:
                    reached = {route.destination for route in await client.routes()}
                except MajulaError:
                    reached = set()  # its router is restarting
                if others <= reached:
                    return
                await asyncio.sleep(POLL_S)

    def _configuration(self, name: str, ports: dict[str, int]) -> str:
        # 1,000, because all nodes of a test dial at once.
        options = "{max_connections_per_sec: 1000" + ("}" if self._tls else ', tls: "off"}')
        lines = [f"token: '{self._token}'", "channels:"]
        lines.append(f"  - {{type: server, listen_addr: '127.0.0.1:{ports[name]}', tcp: {options}}}")
        for dialer, peer in self.links:
            if dialer == name:
                lines.append(f"  - {{type: client, remote_addr: '127.0.0.1:{ports[peer]}', peer_id: '{peer}', tcp: {options}}}")
        return "\n".join([*lines, self._extra])

    def _temporary(self) -> Path:
        # A short path, because it contains the sockets of the nodes.
        path = Path(tempfile.mkdtemp(prefix="majula-mesh-"))
        self._exit_stack.callback(shutil.rmtree, path, ignore_errors=True)
        return path
