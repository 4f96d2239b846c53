"""How soon do links return after a laptop has slept? `python -m benchmarks.sleep`.

The laptop dials one peer by TCP and one by KCP, is dialed by a third, and reaches a fourth through a signaling server. It sleeps
until all have given it up, and its connections are forgotten without a word. Its clocks then show an hour of suspend, as on each
system. The times count from when it has a network again, until both ends have a new link.
"""

from __future__ import annotations

import argparse
import asyncio
import tempfile
import time
from contextlib import AsyncExitStack
from pathlib import Path

from benchmarks import report
from tests.cluster.rigs.node_rig import NodeRig, free_ports
from tests.cluster.rigs.signaling_rig import SignalingRig
from tests.cluster.rigs.sleep_rig import SYSTEMS, Clocks, Nat, asleep

_PEERS = ("tcp", "kcp", "dialer", "relay")
_QUIET_S = 5.0  # links become quiet, and then notice a loss late
_STOPPED_S = 30.0  # a peer gives up a quiet link after 26 s; before that, the link would only resume


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.sleep", description=__doc__)
    parser.add_argument("--processes", default="separate", help="the layout of the laptop (default separate)")
    parser.add_argument("--secs", type=float, default=_STOPPED_S, help=f"how long it really stops (default {_STOPPED_S:g})")
    parser.add_argument("--offline", type=float, nargs="+", default=[0.0, 5.0], help="seconds without a network after waking")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        rows = asyncio.run(_measure(Path(folder), arguments.processes, arguments.secs, arguments.offline))
    print(report.table("Seconds until a link is back", ["clocks", "offline", *_PEERS, "roles ended"], rows))


async def _measure(folder: Path, layout: str, stopped_s: float, offline: list[float]) -> list[list[str]]:
    async with AsyncExitStack() as stack:
        server = await stack.enter_async_context(SignalingRig(folder / "server"))
        tcp, kcp, own, *outer = free_ports(7)
        nats = [Nat(*ports) for ports in zip((tcp, kcp, own, server.http_port), outer, strict=True)]
        for nat in nats:
            await stack.enter_async_context(nat)

        def node(name: str, *lines: str, **options: object) -> NodeRig:
            extra = "\n".join((f"token: '{server.token}'", *lines))
            return NodeRig(folder / name, module="majula.runner", node_id=name, extra=extra, **options)

        clocks = Clocks(folder / "clocks")
        small = "processes: single"
        channels = (_client("tcp", outer[0]), _client("kcp", outer[1]), _server("tcp", own))
        laptop = node(
            "laptop",
            f"processes: {layout}",
            f"channels: [{', '.join(channels)}]",
            f"signaling_server: {{enabled: true, url: 'ws://127.0.0.1:{outer[3]}/ws', udp_port: {server.udp_port}}}",
            environment=clocks.environment,
        )
        peers = (
            node("tcp", small, f"channels: [{_server('tcp', tcp)}]"),
            node("kcp", small, f"channels: [{_server('kcp', kcp)}]"),
            node("dialer", small, f"channels: [{_client('tcp', outer[2])}]"),
            server.node("relay", small),
        )
        for one in (laptop, *peers):
            await stack.enter_async_context(one)
        await server.until(lambda: len(server.said("signaling.online")) == 2)
        await (await laptop.connect()).connect_to_node("relay")
        rows = []
        for system in SYSTEMS:
            for offline_s in offline:
                await asyncio.sleep(_QUIET_S)
                async with asleep(laptop, clocks, system):
                    for nat in nats:
                        nat.forget()
                    nats[2].is_up.clear()
                    await asyncio.sleep(stopped_s)
                    seen = {one: len(one.events) for one in (laptop, *peers)}
                    for nat in nats:
                        nat.refuses = offline_s > 0
                await asyncio.sleep(offline_s)
                for nat in nats:
                    nat.refuses = False
                    nat.is_up.set()
                times = await asyncio.gather(*(_until_linked(laptop, peer, seen) for peer in peers))
                rows.append([system, f"{offline_s:g}", *times, str(len(laptop.said("child.died") + laptop.said("tree.died")))])
        return rows


async def _until_linked(laptop: NodeRig, peer: NodeRig, seen: dict[NodeRig, int]) -> str:
    began_at = time.monotonic()
    await peer.until_said("link.up", after=seen[peer])
    await laptop.until(lambda: any(up["peer"] == peer.node_id for up in laptop.said("link.up", after=seen[laptop])))
    return f"{time.monotonic() - began_at:.1f}"


def _client(protocol: str, port: int) -> str:
    return f"{{type: client, protocol: {protocol}, remote_addr: '127.0.0.1:{port}'}}"


def _server(protocol: str, port: int) -> str:
    return f"{{type: server, protocol: {protocol}, listen_addr: '127.0.0.1:{port}'}}"


if __name__ == "__main__":
    main()
