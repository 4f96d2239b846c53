"""`forward` to another node on a line of 64 kbit/s, with default timers."""

import asyncio
from random import Random

import pytest

from majula import NewMessage
from tests.netns.needs import missing
from tests.netns.slow_line import LONG_QUEUE, SHORT_QUEUE, open_line
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.long


async def forward(folder, kind, impairment, payloads):
    async with open_line(folder, kind, impairment) as line:
        outbox = await line.clients["far"].create_store("outbox", local=True, forward="readings")
        for start in range(0, len(payloads), 200):
            await outbox.append_many([NewMessage("roof", payload) for payload in payloads[start : start + 200]])
        readings = await line.clients["near"].create_store("readings", kind="log")
        found = []
        async with asyncio.timeout(300 + TIMEOUT_S):
            while len(found) < len(payloads):
                batch = await readings.fetch("reader", limit=256, wait_s=10)
                await readings.settle("reader", batch)
                found += [message.payload for message in batch]
        assert found == payloads


async def test_largest_message_and_the_backlog_of_a_day_pass_in_order(tmp_path):
    if reason := missing():
        pytest.skip(reason)
    large = ["before", Random(1).randbytes(1_040_000), "after"]
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(forward(tmp_path / "tcp", "tcp", LONG_QUEUE, large))
        tasks.create_task(forward(tmp_path / "kcp", "kcp", SHORT_QUEUE, large))
        tasks.create_task(forward(tmp_path / "day", "tcp", SHORT_QUEUE, list(range(8_640))))
