"""Stores at a real node: taking and failing their jobs, and an operator's commands and HTTP requests."""

from __future__ import annotations

import asyncio

import aiohttp
from click.testing import CliRunner

from majula.api.cli.main import main
from tests.waiting import TIMEOUT_S

ENGINES = ("sqlite", "nats")


async def command(node, *words):
    return await asyncio.to_thread(CliRunner().invoke, main, [*map(str, words), "--address", node.address()])


async def post(node, path, /, **body):
    token = await (await node.connect()).create_token(["*:*"])
    url, headers = f"{node.url()}/majula/v1/{path}", {"Authorization": f"Bearer {token.secret}"}
    async with aiohttp.ClientSession() as session, session.post(url, json=body, headers=headers) as response:
        return await response.json()


async def take(store, count, consumer="c", **options):
    found = []
    async with asyncio.timeout(TIMEOUT_S):
        while len(found) < count:
            found += await store.fetch(consumer, limit=min(256, count - len(found)), wait_s=5, **options)
    return found


async def contents(store):
    found = []
    while more := await store.peek(start=found[-1].sequence + 1 if found else 1, limit=256):
        found += more
    return found


async def fail(client, name, count, error="no such mailbox"):
    """Let so many jobs fail. Returns all dead letters."""
    for message in await take(client.store(name), count):
        request = {"consumer": "c", "receipts": [message.receipt], "how": "retry", "error": error}
        await client.call(f"@store.{name}.settle", request)
    return await contents(client.store(f"{name}-dead"))
