"""The thread that has the file of a member."""

import subprocess
import sys

import pytest

# In a process of its own, because it freezes and thaws all objects.
ENDED_ACTOR = """
import asyncio, gc, sys, threading, weakref
from majula.actors.raft.disk import RaftDisk
from majula.raft.settings import RaftGroupSettings

class Actor:
    role = "disk"

async def live():
    actor = Actor()
    actor.loop = asyncio.get_running_loop()
    actor.disk = RaftDisk(actor, RaftGroupSettings(node_id="a", boot_epoch=1, group="g", peers=("a",), path=sys.argv[1]))
    await actor.disk.open()
    (thread,) = (one for one in threading.enumerate() if one.name == actor.role)
    actor.disk.close()
    thread.join()
    return weakref.ref(actor)

ended = asyncio.run(live())
gc.collect()
assert ended() is None
"""


@pytest.mark.slow
def test_actor_that_has_ended_is_collected_with_its_state(tmp_path):
    subprocess.run([sys.executable, "-c", ENDED_ACTOR, tmp_path], check=True)


ENDED_CONNECTION = """
import pathlib, sys, weakref
from majula.actors.raft.disk import load_state
from majula.raft.store import Store

class Connection:
    def __init__(self):
        self.cycle = self

store, connection = Store(pathlib.Path(sys.argv[1]), group="g"), Connection()
ended = weakref.ref(connection)
load_state(store)
del connection
load_state(store)
assert ended() is None
"""


@pytest.mark.slow
def test_what_the_process_held_at_one_snapshot_is_collected_at_the_next(tmp_path):
    subprocess.run([sys.executable, "-c", ENDED_CONNECTION, tmp_path], check=True)
