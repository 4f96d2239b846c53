"""How fast is a link, without gateways, SDKs and routing around it? Two links as processes on loopback, a player at each end.

    python -m benchmarks.link [--tls on] [--connections 2] [--seconds 2] [--json FILE]

Prints, for frames of 128 B to 64 KiB: frames and megabytes a second one way with a window of frames under way, round trips of one
frame at a time, and the time of a link that is idle beside it. Every frame is counted at the other end.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import socket
import statistics
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec

from benchmarks.link_players import GATEWAY, WINDOW_BYTES, Order, Peered, Result
from majula.actors.supervisor import SupervisorActor
from majula.actorsystem.forked.actorprocess import run_actor
from majula.actorsystem.forked.client import ActorClient
from majula.actorsystem.forked.connection import listen
from majula.actorsystem.forked.forking import fork_child
from majula.actorsystem.rundir import prepare
from majula.identity.settings import IdentitySettings
from majula.link.settings import LinkSettings
from majula.messages.base import Address, Message
from majula.messages.supervision import ChildSpec, Roles, Start
from majula.supervision import SupervisorSettings
from tests.netns.space import Space, enter

SIZES = (128, 4_096, 65_536)
_PATIENCE_S = 20.0


class BareNode:
    """A supervisor over a player, a router and one link. space: its network namespace."""

    def __init__(self, directory: Path, settings: LinkSettings, space: Space | None = None) -> None:
        self._space = space
        children = tuple(
            ChildSpec(role=role, actor=actor, config=config)
            for role, actor, config in (
                (GATEWAY, "benchmarks.link_players.Player", b"\x80"),
                ("router", "benchmarks.link_players.Router", b"\x80"),
                (f"link:{settings.name}", "majula.actors.link.actor.LinkActor", msgspec.msgpack.encode(settings)),
            )
        )
        self.count = len(children)
        self.run_dir = prepare(directory / f"run-{settings.node_id}")
        self.settings = SupervisorSettings(children=children)
        self.roles: Roles | None = None
        self.results: asyncio.Queue[Message] = asyncio.Queue()
        self.outside = ActorClient(self.run_dir, self._take)

    def _take(self, message: Message, sender: Address) -> None:
        if isinstance(message, Roles):
            self.roles = message
        elif isinstance(message, Result | Peered):
            self.results.put_nowait(message)

    async def __aenter__(self) -> BareNode:
        await self.outside.__aenter__()
        listener = listen(str(self.run_dir), "root")

        def run() -> Any:
            if self._space is not None:
                enter(self._space.pid)
            return run_actor(SupervisorActor, str(self.run_dir), "root", listener)

        self.process = fork_child(run, keep=(listener.fileno(),))
        listener.close()
        settings = msgspec.structs.replace(self.settings, is_root=True, watcher=self.outside.address)
        self.outside.send("root", Start("supervisor:root", "bench", 1, msgspec.msgpack.encode(settings)))
        return self

    async def __aexit__(self, *_: object) -> None:
        self.process.send_signal(9)
        self.process.join(5.0)
        self.process.reap()
        await self.outside.__aexit__(None, None, None)

    @property
    def link_pid(self) -> int:
        assert self.roles is not None
        return next(entry.pid for role, entry in self.roles.entries.items() if role.startswith("link:"))

    async def tell(self, role: str, message: Message) -> None:
        while self.roles is None or len(self.roles.entries) < self.count:
            await asyncio.sleep(0.01)
        self.outside.send(self.roles.entries[role].address, message)

    async def ask(self, role: str, message: Message) -> Message:
        await self.tell(role, message)
        return await self.results.get()

    async def peered(self) -> None:
        await self.ask("router", Peered())


def settings_of_pair(directory: Path, **options: Any) -> Iterator[LinkSettings]:
    """Of the server `b`, then of the client `a`."""
    for node, kind in (("b", "server"), ("a", "client")):
        home = directory / node
        home.mkdir(mode=0o700)
        yield LinkSettings(
            node_id=node,
            boot_epoch=1,
            name=kind,
            type=kind,  # type: ignore[arg-type] # one of the words
            identity=IdentitySettings(node_id=node, data_dir=str(home), mode="token", token="a token for a benchmark"),
            max_connections_per_sec=100,
            queue_bytes=2 * WINDOW_BYTES,
            send_queue_size=1_000_000,
            **options,
        )


async def _measure(tls: str, connections: int, seconds: float) -> list[dict[str, float | int]]:
    with socket.socket() as found:
        found.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{found.getsockname()[1]}"
    rows: list[dict[str, float | int]] = []
    with tempfile.TemporaryDirectory() as text:
        server, client = settings_of_pair(Path(text), address=address, tls=tls, connections=connections)
        async with BareNode(Path(text), server), BareNode(Path(text), client) as a:
            await a.peered()
            for size in SIZES:
                flood = await a.ask(GATEWAY, Order("b", "link:client", size, seconds, False))
                trips = await a.ask(GATEWAY, Order("b", "link:client", size, seconds, True))
                assert isinstance(flood, Result)
                assert isinstance(trips, Result)
                rows.append(
                    {
                        "body_bytes": size,
                        "frames_per_s": round(flood.frames / flood.seconds),
                        "megabytes_per_s": round(flood.frames * size / flood.seconds / 1e6, 1),
                        "round_trip_p50_us": round(statistics.median(trips.latencies_us), 1),
                        "round_trip_p99_us": round(sorted(trips.latencies_us)[len(trips.latencies_us) * 99 // 100], 1),
                    }
                )
    return rows


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else "")
    parser.add_argument("--tls", choices=("on", "off"), default="off")
    parser.add_argument("--connections", type=int, default=1)
    parser.add_argument("--seconds", type=float, default=2.0)
    parser.add_argument("--json", type=Path)
    arguments = parser.parse_args()

    async def run() -> list[dict[str, float | int]]:
        async with asyncio.timeout(_PATIENCE_S + 8 * arguments.seconds):
            return await _measure(arguments.tls, arguments.connections, arguments.seconds)

    rows = asyncio.run(run())
    print(f"tls {arguments.tls}, {arguments.connections} connection(s)")
    for row in rows:
        print("  ".join(f"{name} {value}" for name, value in row.items()))
    if arguments.json:
        arguments.json.write_text(json.dumps({"tls": arguments.tls, "connections": arguments.connections, "rows": rows}))
    return 0


if __name__ == "__main__":
    sys.exit(main())
