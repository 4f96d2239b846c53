"""A18, A63: what is written for people to read holds no escape and no more of it than can be read."""

from __future__ import annotations

import asyncio
import json
import os
import sys
from pathlib import Path

import aiohttp

from majula.wire.frames import encode_frame
from majula.wire.headers import Hello, Publish
from tests.cluster.rigs.node_clients import running_node
from tests.cluster.rigs.node_rig import REPOSITORY

STORM = """
import logging, os, sys, time
from majula.runner.node_log import NodeLog, LogBridge
LogBridge.install(NodeLog(node="n1", format="json", level="debug"), "n1", "debug")
log = logging.getLogger("majula.storm")
began_at = time.monotonic()
for number in range(10_000):
    try:
        raise ValueError("x" * 100_000 + str(number))
    except ValueError:
        log.exception("request %d failed", number)
time.sleep(1.1)  # whoever has no loop owes its summary until the next line
log.error("the end")
print(time.monotonic() - began_at)
"""


async def test_a63_ten_thousand_huge_exceptions_cost_a_hundred_lines_a_second(tmp_path: Path) -> None:
    with (tmp_path / "log").open("ab") as log:  # a pipe would lose lines whenever this test is slow to read
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-c", STORM, stdout=asyncio.subprocess.PIPE, stderr=log, cwd=REPOSITORY
        )
    out, _ = await process.communicate()
    err = (tmp_path / "log").read_bytes()
    lines = [json.loads(line) for line in err.splitlines()]
    assert process.returncode == 0
    assert 40 <= len(lines) <= 100 * (float(out) + 1.0)
    assert max(map(len, err.splitlines())) <= 4_096
    counted = sum(line["lines"] for line in lines if line["event"] == "log.suppressed")
    written = sum(line["event"] == "log.error" for line in lines)
    assert written + counted == 10_001


STALLED = """
import logging, os, sys
from majula.runner.node_log import NodeLog, LogBridge
LogBridge.install(NodeLog(node="n1", format="json"), "n1", "info")
for child in range(4):
    if os.fork() == 0:
        break
for number in range(2_000):
    logging.getLogger("majula.storm").error("%d %s", number, "x" * 1_000)
print("done", flush=True)
"""


async def test_a63_standard_error_that_nobody_reads_stops_no_process() -> None:
    reading, writing = os.pipe()
    try:
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-c", STALLED, stdout=asyncio.subprocess.PIPE, stderr=writing, cwd=REPOSITORY
        )
        os.close(writing)
        out, _ = await process.communicate()
    finally:
        os.close(reading)
    assert out.count(b"done") == 5


EVIL = "a\x1b[2J\x1b]0;owned\x07\r\nevil: line\u202e\x9b31m"


async def test_a18_escapes_in_what_clients_send_reach_no_line_of_the_log(tmp_path: Path) -> None:
    async with running_node(tmp_path / "node", gateways=1) as clients:
        operator = await clients.connect()
        for attack in (encode_frame(Hello(1, EVIL)), encode_frame(Publish(EVIL), b"\x01")):
            _, writer = await asyncio.open_unix_connection(clients.node.address(0).removeprefix("unix:"))
            writer.write(attack)
            await writer.drain()
            writer.close()
        async with aiohttp.ClientSession() as session:
            for path in ("/majula/v1/debug/roles/%1b%5b2J%0d%0aevil/stacks", "/majula/nothing%0d%0a%1b%5b2J"):
                async with session.get(f"http://127.0.0.1:{clients.node.ports[0]}{path}") as answer:
                    assert "\x1b" not in await answer.text()
        await operator.flight()
        await clients.node.until_said("flight.dumped")
        assert not clients.node.errors  # each line was one JSON object
        assert "\x1b" not in "".join(map(str, (line.values() for line in clients.node.events)))
        listed = await operator.events()
        assert "evil" not in "".join(map(repr, listed))
