"""What the Python client says of a write when its node does not answer."""

import asyncio
import signal

import pytest

from majula.errors import ConnectionLost, DeadlineExceeded, InvalidRequest, NotFound, Unavailable
from majula.testing import Node
from majula.testing.processes import send


async def outcome(write, expected):
    with pytest.raises(expected) as raised:
        await write
    return raised.value.detail["outcome"]


async def test_outcome_is_unknown_once_the_client_has_sent_the_write(tmp_path):
    async with Node(tmp_path) as node:
        client = await node.connect()
        group = client.raft("orders")
        assert await outcome(group.put("k", object()), InvalidRequest) == "not_applied"
        gateway = await node.pid(f"gateway:{node.ports[0]}")
        send(gateway, signal.SIGSTOP)
        repeated = asyncio.create_task(group.put("k", 1, timeout_s=60))
        assert await outcome(group.put("k", 2, timeout_s=0.1), DeadlineExceeded) == "unknown"
        send(gateway, signal.SIGKILL)
        assert await outcome(repeated, (NotFound, Unavailable)) == "unknown"  # the next gateway says `not_applied`
        await client.close()
        assert await outcome(group.put("k", 3), ConnectionLost) == "not_applied"
