"""What a command that subscribes says of lost messages."""

import asyncio
import json

from click.testing import CliRunner

import majula
from majula.api.cli.main import main
from majula.wire.headers import Slow, Subscribe
from tests.unit.sdk.gateway import FakeGateway


async def test_sub_reports_losses_on_standard_error_and_prints_only_messages(tmp_path):
    gateway = await FakeGateway(tmp_path / "g.sock").start()
    words = ["sub", "t", "--count", "1", "--for", "60s", "--json", "--address", gateway.address]
    command = asyncio.create_task(asyncio.to_thread(CliRunner().invoke, main, words))
    await gateway.until(lambda: gateway.of(Subscribe))
    gateway.sessions[0].send(Slow(3, 0, between_nodes=True))
    gateway.sessions[0].send(Slow(1, 0, between_nodes=True, count_unknown=True))
    async with majula.connect(gateway.address) as client:
        await client.publish("t", "after")
    result = await command
    await gateway.stop()

    assert result.exit_code == 0
    assert json.loads(result.stdout)["topic"] == "t"
    assert [line.partition(",")[0] for line in result.stderr.splitlines()] == [
        "warning: 3 messages were lost between nodes",
        "warning: an unknown number of messages may have been lost between nodes",
    ]
