"""Two linked nodes whose files differ from the start, which `majula.testing.Mesh` does not offer."""

from __future__ import annotations

import secrets
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from majula.testing import Node
from majula.testing.processes import free_ports
from tests.cluster.rigs.mesh_rig import PATIENT


@asynccontextmanager
async def linked(first: Node, second: Node) -> AsyncIterator[None]:
    """Start both, each with the writable folder `share`, and wait until they reach each other."""
    address, token = f"127.0.0.1:{free_ports(1)[0]}", secrets.token_hex(32)
    for node, channel in ((first, "server, listen_addr"), (second, "client, remote_addr")):
        share = node.folder / "share"
        share.mkdir()
        lines = (
            node.config.read_text(),
            f"token: '{token}'",
            f"channels: [{{type: {channel}: '{address}'}}]",
            PATIENT,
            f"files: [{{path: '{share}', write: true}}]",
        )
        node.config.write_text("\n".join(lines) + "\n")
    async with first, second:
        for node in (first, second):
            await node.until_said("node.joined")
        yield
