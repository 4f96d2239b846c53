"""A child process that a program forks leaves the connection of its parent alone."""

from __future__ import annotations

import asyncio
import os
import select
import socket
import sys
from contextlib import closing
from pathlib import Path

import pytest
import uvloop

from majula.system.sockets import separate_loop
from tests.local_gateway import serve_http
from tests.unit.sdk.gateway import FakeGateway

pytestmark = pytest.mark.slow

PROGRAM = """
import asyncio, os, sys, uvloop
import majula

async def main():
    states = []
    async with majula.connect(sys.argv[1], on_state=lambda state: states.append(state.name)) as client:
        messages = await client.subscribe("t")
        child = os.fork()
        if not child:
            try:
                await client.publish("t", bytes(100_000))
            except majula.MajulaError as error:
                print(error, flush=True)
            await client.close()
            os._exit(0)  # asyncio hangs if a child returns to the parent's loop, with or without a client
        await asyncio.to_thread(os.waitpid, child, 0)
        await client.publish("t", "parent")
        print((await messages.receive()).payload, states)

{run}(main())
"""


AFTERWARDS = """
import asyncio, os, sys, uvloop
import majula

async def main():
    async with majula.connect(sys.argv[1]) as client:
        return client

client = {run}(main())
child = os.fork()
if child:
    os.waitpid(child, 0)
    print("parent")
"""


async def run(program: str, address: str, *, errors: int = asyncio.subprocess.STDOUT) -> str:
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-c", program, address),
        cwd=Path(__file__).parents[3],
        stdout=asyncio.subprocess.PIPE,
        stderr=errors,
    )
    try:
        said, _ = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
    return said.decode()


EXPECTED = """\
the client is closed: it was made before the process forked; make one in each process
parent ['connecting', 'connected']
"""


@pytest.mark.parametrize("loop", ["asyncio.run", "uvloop.run"])
async def test_a_child_that_uses_the_client_and_ends_does_not_disturb_its_parent(loop: str, gateway: FakeGateway) -> None:
    assert await run(PROGRAM.replace("{run}", loop), gateway.address) == EXPECTED
    assert gateway.connections == 1


@pytest.mark.parametrize("scheme", ["ws", "http"])
async def test_a_child_does_not_disturb_a_connection_over_http(scheme: str) -> None:
    async with serve_http() as served:
        program, address = PROGRAM.replace("{run}", "asyncio.run"), f"{scheme}://127.0.0.1:{served.port}"
        # aiohttp reports in the child that its session was not closed.
        assert await run(program, address, errors=asyncio.subprocess.DEVNULL) == EXPECTED


@pytest.mark.parametrize("loop", ["asyncio.run", "uvloop.run"])
async def test_a_program_may_fork_after_its_event_loop_has_ended(loop: str, gateway: FakeGateway) -> None:
    assert await run(AFTERWARDS.replace("{run}", loop), gateway.address) == "parent\n"


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has epoll")
def test_a_separated_uvloop_has_an_epoll_of_its_own() -> None:
    """Without uvloop's private `_get_backend_id`, `separate_loop` would do nothing, and the tests above rarely notice that."""
    with closing(uvloop.new_event_loop()) as loop, socket.socket() as watched:
        with select.epoll.fromfd(os.dup(loop._get_backend_id())) as of_parent:
            of_parent.register(watched)
        separate_loop(loop)
        with select.epoll.fromfd(os.dup(loop._get_backend_id())) as of_child, pytest.raises(FileNotFoundError):
            of_child.unregister(watched)
