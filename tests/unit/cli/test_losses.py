"""What a command that subscribes says of lost messages."""

import asyncio
import json

import pytest
from click.testing import CliRunner

import majula
from majula.api.cli.main import main
from majula.api.cli.requests import Ending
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


async def test_sub_says_that_it_was_cut_off_and_goes_on(tmp_path):
    gateway = await FakeGateway(tmp_path / "g.sock").start()
    words = ["sub", "t", "--count", "1", "--for", "60s", "--json", "--address", gateway.address]
    command = asyncio.create_task(asyncio.to_thread(CliRunner().invoke, main, words))
    await gateway.until(lambda: gateway.of(Subscribe))
    gateway.cut()
    await gateway.until(lambda: len(gateway.of(Subscribe)) == 2)
    async with majula.connect(gateway.address) as client:
        await client.publish("t", "after")
    result = await command
    await gateway.stop()

    assert result.exit_code == 0
    assert json.loads(result.stdout)["topic"] == "t"
    assert [line.partition(",")[0] for line in result.stderr.splitlines()] == ["warning: messages may have been missed"]


@pytest.mark.parametrize(("subscribes", "warnings"), [(True, 1), (False, 0)])
def test_only_a_command_that_subscribes_warns_and_not_of_failed_attempts(capsys, subscribes, warnings):
    ending = Ending(subscribes=subscribes)
    for name in ("connecting", "disconnected", "connecting", "connected", "disconnected", "connecting", "disconnected"):
        ending.on_state(majula.State(name))
    assert len(capsys.readouterr().err.splitlines()) == warnings
