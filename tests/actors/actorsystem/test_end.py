"""When something at the top dies, nothing stays below it."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
from pathlib import Path

import psutil
import pytest
from thespian.actors import ActorSystemFailure

from majula.actorsystem.thespian.base import System
from majula.errors import Unavailable
from tests.actors.actorsystem.conftest import Rig
from tests.actors.actorsystem.players import Do, KillsAdmin, Nursery, StopsEarly
from tests.actors.processes import ended

NODE = """
import asyncio, json, logging, sys
from majula.actorsystem.thespian.base import System
from majula.actorsystem.forked.client import ActorClient
from majula.messages.supervision import Start, Started
from tests.actors.actorsystem.players import Do, Made, Make, Nursery

async def main() -> None:
    async with ActorClient(system.run_dir) as outside:
        outside.send(root, Start(role="nursery", node_id="n1", incarnation=1, config=b"\\x80"))
        await outside.receive()
        players = [await outside.ask(root, Make(role, isolation), 10.0)
                   for role, isolation in (("idle", "process"), ("spinning", "process"), ("stopped", "process"), ("h", "host:h"))]
        outside.send(players[1].address, Do("spin"))
        await outside.ask(players[0].address, Do("log"), 10.0)
        print(json.dumps([system.admin.pid, *(player.pid for player in players)]), flush=True)
        await asyncio.Event().wait()

logging.basicConfig(format="main's format: %(message)s")
system = System(sys.argv[1])
root = system.createActor(Nursery).actorAddressString
asyncio.run(main())
"""


@pytest.fixture(scope="module", autouse=True)
def watched() -> None:
    """Systems are started and shut down here, which blocks."""


@pytest.mark.parametrize("is_stopped", [False, True], ids=["admin runs", "admin is stopped"])
async def test_kill_of_the_main_process_leaves_nothing(tmp_path: Path, is_stopped: bool) -> None:
    main = await asyncio.create_subprocess_exec(
        *(sys.executable, "-c", NODE, str(tmp_path)),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        cwd=Path(__file__).parents[3],
    )
    assert main.stdout is not None and main.stderr is not None
    pids = json.loads(await main.stdout.readline())
    assert await main.stderr.readline() == b"main's format: said by idle\n", "actors log with the handlers of the main process"
    below = [child.pid for child in psutil.Process(main.pid).children(recursive=True)]
    assert set(pids) <= set(below) and len(below) == 6  # admin, nursery, three players, a host
    os.kill(pids[3], signal.SIGSTOP)
    if is_stopped:
        os.kill(pids[0], signal.SIGSTOP)
    main.kill()
    await ended(below)
    await main.wait()


@pytest.mark.asyncio(loop_scope="module")
async def test_each_process_takes_along_what_is_below_it_and_nothing_else(rig: Rig) -> None:
    made = await rig.make()
    admin, nursery = psutil.Process(rig.system.admin.pid), psutil.Process(made.pid).ppid()
    assert [child.pid for child in admin.children()] == [nursery]
    os.kill(nursery, signal.SIGKILL)
    await ended([made.pid])
    with pytest.raises(Unavailable):
        await rig.outside.ask(rig.root, Do("greet"), 600.0)
    assert rig.system.admin.is_alive()
    os.kill(admin.pid, signal.SIGKILL)
    await ended([admin.pid])
    assert not rig.system.admin.is_alive()


def test_shutdown_ends_every_process_in_order_and_the_next_system_there_uses_other_names(tmp_path: Path) -> None:
    names = []
    for _ in range(2):
        system = System(tmp_path)
        names.append(system.createActor(Nursery))
        system.shutdown()
        assert not system.admin.is_alive() and system.admin.reap() == "stopped"
    assert names[0] != names[1]


def test_root_whose_admin_dies_meanwhile_is_given_up_at_once_and_nothing_is_left(tmp_path: Path) -> None:
    system = System(tmp_path)
    with pytest.raises(ActorSystemFailure, match="KillsAdmin did not come up before its admin died"):
        system.createActor(KillsAdmin)
    assert system.kill() == "killed by SIGKILL"


def test_root_that_is_stopped_before_it_is_up_is_given_up_like_a_hung_child(tmp_path: Path) -> None:
    system = System(tmp_path)
    below = psutil.Process(system.admin.pid)
    with pytest.raises(ActorSystemFailure, match="StopsEarly did not come up within 3 s"):
        system.createActor(StopsEarly)
    left = [child.pid for child in below.children(recursive=True)]
    system.kill()
    asyncio.run(ended(left))


async def test_system_is_not_started_within_a_running_loop(tmp_path: Path) -> None:
    with pytest.raises(RuntimeError, match="start it before"):
        System(tmp_path)
