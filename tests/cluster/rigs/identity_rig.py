"""Real nodes that join a mesh by the invites of its authority."""

import asyncio
import json
import secrets
import time
from contextlib import AsyncExitStack

from majula.identity.files import load_keys, store_certificates
from majula.identity.invites import accept, join_request
from majula.identity.operations import JOIN
from majula.testing import Node, free_ports
from tests.waiting import TIMEOUT_S


class Machines:
    """Each listens, dials the given nodes, and is stopped at the end."""

    def __init__(self, folder):
        self.folder = folder
        self.ports = dict(zip(("vps", "home", "laptop", "away"), free_ports(4), strict=True))
        self.stack = AsyncExitStack()

    def make(self, name, dials, **settings):
        settings["mesh"] = {"dead_after_s": 600} | settings.get("mesh", {})
        channels = [{"type": "server", "listen_addr": f"127.0.0.1:{self.ports[name]}"}]
        channels += [{"type": "client", "remote_addr": f"127.0.0.1:{self.ports[to]}", "peer_id": to} for to in dials]
        extra = "\n".join(f"{key}: {json.dumps(value)}" for key, value in (settings | {"channels": channels}).items())
        return Node(self.folder / name, node_id=name, extra=extra, module="tests.cluster.rigs.bad_disk_node")

    async def start(self, *nodes):
        for node in nodes:
            node.events.clear()
            await self.stack.enter_async_context(node)
            node.client = await node.connect()

    async def stop(self, *nodes):
        for node in nodes:
            await node.__aexit__(None, None, None)


async def join(authority, node):
    secret = (await authority.client.invite(node_id=node.node_id)).secret
    node.data_dir.mkdir(mode=0o700)
    request = join_request(secret, node.node_id, load_keys(node.data_dir, secrets.token_bytes), secrets.token_bytes(32))
    answer = await authority.client.ask(JOIN, request)
    store_certificates(node.data_dir, *accept(secret, request, answer, time.time()))


async def until_event(node, name, **fields):
    await node.until(lambda: any(fields.items() <= event.items() for event in node.said(name)))


async def until_reached(node, *names):
    async with asyncio.timeout(TIMEOUT_S):
        while {line.node for line in await node.client.nodes() if line.is_reachable} != {node.node_id, *names}:
            await asyncio.sleep(0.05)
