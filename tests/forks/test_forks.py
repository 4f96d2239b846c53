"""A fork behaves as the real program does, or the real one runs."""

import os
import signal
import subprocess

import psutil
import pytest

from majula.testing import Node
from tests.forks import stand_in
from tests.named import REPOSITORY
from tests.waiting import TIMEOUT_S


@pytest.fixture(autouse=True)
def server(monkeypatch):
    if stand_in.SERVER not in os.environ:
        pytest.skip("this run forks nothing")
    monkeypatch.setenv("PYTHONPATH", str(REPOSITORY))


def start(code, before=""):
    """`timeit` is a module that runs any statement. before: words of the shell."""
    words = ["timeit", "-n1", "-r1", f"import os, resource, signal, sys; {code}; sys.stdout.flush(); os._exit(3)"]
    command = ["sh", "-c", f'{before} exec "$@"', "sh", *stand_in.COMMAND, *words]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)


def test_fork_has_the_surroundings_of_its_caller_and_returns_its_exit_code():
    shown = (
        "'majula' in sys.modules, input(), os.getcwd(), os.environ['A'], os.umask(0), resource.getrlimit(resource.RLIMIT_NOFILE)"
    )
    process = start(f"print({shown})", "cd /; umask 7; ulimit -n 99; A=b")
    assert (process.communicate("typed\n")[0], process.returncode) == ("True typed / b 7 (99, 99)\n", 3)


@pytest.mark.parametrize("before", ["PYTHONPATH=/", "PYTHONHASHSEED=7", "trap '' HUP;", "<&-", f"unset {stand_in.SERVER};"])
def test_start_is_real_where_a_fork_would_differ(before):
    assert start("print('majula' in sys.modules)", before).communicate()[0] == "False\n"


def test_time_zone_that_an_actor_system_leaves_behind_prevents_no_fork():
    assert start("print('majula' in sys.modules)", "TZ=${TZ-:/etc/localtime}").communicate()[0] == "True\n"


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_signal_to_the_stand_in_ends_the_fork(number):
    with start("print(os.getpid(), flush=True); signal.pause()") as process:
        fork = psutil.Process(int(process.stdout.readline()))
        process.send_signal(number)
        fork.wait(TIMEOUT_S)
    assert process.returncode == -number


@pytest.mark.compact
async def test_node_is_a_fork_and_follows_the_mark_compact():
    async with Node() as node:
        assert "tests.forks.server" in psutil.Process(node.process.pid).parent().cmdline()
        roles = await node.roles()
        assert roles["router"]["pid"] == roles["rpc_broker"]["pid"]
        assert psutil.Process(roles["router"]["pid"]).cmdline()[0].startswith("majula")
        node.process.terminate()
        assert await node.ended() == 0
