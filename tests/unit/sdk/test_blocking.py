"""A function that blocks the event loop is named in the log while it does."""

from __future__ import annotations

import subprocess
import sys

import pytest

PROGRAM = """
import asyncio, logging, pathlib, tempfile, threading, uvloop
from majula.api.sdk import connect
from tests.unit.sdk.gateway import FakeGateway

class Handler(logging.Handler):
    def emit(self, record):
        if "loop.blocked" in record.getMessage():
            print(record.getMessage().partition(" at=")[0], flush=True)
            logged.set()

logged = threading.Event()
logging.getLogger("majula.sdk").addHandler(Handler())

def on_reading(*_):
    print(logged.wait(30))

async def on_call(*_):
    on_reading()

async def main(directory):
    gateway = await FakeGateway(pathlib.Path(directory) / "g.sock").start()
    async with connect(gateway.address) as client:
        await client.subscribe("t", {function})
        await client.register("f", {function})
        await client.{use}
        await client.drain()
    await gateway.stop()

with tempfile.TemporaryDirectory() as directory:
    {run}(main(directory))
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("run", "function", "use"),
    [("asyncio.run", "on_reading", "publish('t')"), ("uvloop.run", "on_call", "call('f')")],
)
def test_the_function_that_blocks_the_event_loop_is_named(run: str, function: str, use: str) -> None:
    program = PROGRAM.format(run=run, function=function, use=use)
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    assert (done.stdout, done.stderr) == (f"loop.blocked function={function}\nTrue\n", "")
