"""`python -m tests.forks.server SOCKET`: import Majula once, and fork for each request of `stand_in`.

It makes the folder of the socket, with a command `majula` in it, and prints an empty line when it listens.
It ends with its standard input, and all its forks with it.
"""

import atexit
import gc
import importlib
import io
import marshal
import os
import re
import resource
import runpy
import select
import signal
import socket
import struct
import sys
import tempfile
import threading
from contextlib import suppress
from functools import cache
from pathlib import Path
from unittest.mock import Mock

import setproctitle

from majula.system.linux import pidfd_open
from tests.forks import MAJULA, stand_in, write_program
from tests.netns.space import enter

REPOSITORY = Path(__file__).parents[2]

_PRELOADED = """
    runner.__main__ runner.forked_node runner.single api.sdk.client
    admin.commands admin.machine.commands admin.backup.create admin.backup.restore
    actors.supervisor actors.store.jetstream"""
_LOADED_LATE = ("uvloop", "cryptography.hazmat.backends.openssl", "encodings.idna", "encodings.utf_8_sig", "ruamel.yaml")

_READ_AT_START = re.compile(r"PYTHON(?!PATH$|UNBUFFERED$)|LD_|LC_ALL$|LANG$|TZ$|SSL_|THESP")
"""Variables that act when Python starts or imports."""

_FIXED = ("Uid", "Gid", "CapEff", "SigIgn", "Cpus_allowed")
"""Lines of /proc/PID/status that a fork does not take over from its caller."""


def main() -> None:
    folder = Path(sys.argv[1]).parent
    folder.mkdir()
    write_program(folder / "majula", MAJULA)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    listener.bind(sys.argv[1])
    listener.listen()
    print(flush=True)
    keepers: dict[int, int] = {}  # pids by their pidfd
    while sys.stdin not in (ready := select.select([sys.stdin, listener, *keepers], [], [])[0]):
        for ended in keepers.keys() & set(ready):
            os.waitpid(keepers.pop(ended), 0)
            os.close(ended)
        if listener in ready:
            _preload()  # only now, because many runs never ask
            with listener.accept()[0] as connection:
                if (pid := os.fork()) == 0:
                    listener.close()
                    for descriptor in keepers:
                        os.close(descriptor)
                    _keep(connection)
                    os._exit(0)
            keepers[pidfd_open(pid)] = pid
    for pid in keepers.values():
        os.waitpid(pid, 0)


@cache
def _preload() -> None:
    """Import what nodes and commands need. A command that starts `majula.runner` gets a fork for that too."""
    gc.disable()
    setproctitle.getproctitle()  # its first call finds the title's memory by the environment, which forks replace
    from majula.system import programs  # noqa: PLC0415

    def hand_over(module, arguments):
        sys.stdout.flush()
        while programs.posix.held_locks:
            os.close(programs.posix.held_locks.pop())  # as the real exec does
        _run_and_exit([module, *arguments])

    def start_detached(command, real=programs.start_detached, **options):
        assert command[:3] == [sys.executable, "-P", "-m"], command
        return real([*stand_in.COMMAND, *command[3:]], **options)

    programs.hand_over, programs.start_detached = hand_over, start_detached
    from majula.roles import KINDS  # noqa: PLC0415
    from majula.runner.plan import TRANSPORTS  # noqa: PLC0415
    from majula.runner.process import without_authorities  # noqa: PLC0415

    with without_authorities():
        commands = [f"api.cli.{file.stem}" for file in (REPOSITORY / "api/cli").glob("[a-z]*.py")]
        actors = [kind.actor.rpartition(".")[0] for kind in KINDS.values()]
        for name in (*(f"majula.{name}" for name in (*_PRELOADED.split(), *commands)), *actors, *TRANSPORTS, *_LOADED_LATE):
            importlib.import_module(name.partition(":")[0])
    _fill_caches()
    gc.freeze()
    gc.enable()


def _fill_caches() -> None:
    """Do once what each node would: read the types of the configuration and of messages, and compile the patterns of routes."""
    from aiohttp import web  # noqa: PLC0415

    from majula.api.http.routes import make_routes  # noqa: PLC0415
    from majula.config import NodeConfig  # noqa: PLC0415
    from majula.config.decode import _type_info  # noqa: PLC0415
    from majula.messages.base import _codec  # noqa: PLC0415

    _type_info(NodeConfig)
    _codec.rebuilt()
    web.Application().add_routes(make_routes(Mock()))


def _keep(connection: socket.socket) -> None:
    """Be the parent of one fork: report its pid and its end, and kill it if its caller or the server ends first."""
    request, streams, _, _ = socket.recv_fds(connection, stand_in.MAX_BYTES, 3)
    caller, _, _ = struct.unpack("3i", connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
    words, environment = marshal.loads(request)
    if not _can_stand_for(caller, environment):
        return
    if holder := environment.pop(stand_in.NETWORK, None):
        enter(int(holder))
    is_detached = os.getsid(caller) == caller
    os.chdir(f"/proc/{caller}/cwd")
    os.umask(int(_status(caller)["Umask"], 8))
    for limit in (resource.RLIMIT_AS, resource.RLIMIT_FSIZE, resource.RLIMIT_NOFILE, resource.RLIMIT_NPROC):
        resource.setrlimit(limit, resource.prlimit(caller, limit))
    if (pid := os.fork()) == 0:
        connection.close()
        if is_detached:
            os.setsid()
        _take_over(environment, streams)
        _run_and_exit(words)
    for descriptor in streams:
        os.close(descriptor)
    with suppress(BrokenPipeError):
        connection.send(b"%d" % pid)
    select.select([pidfd_open(pid), connection, sys.stdin], [], [])
    os.kill(pid, signal.SIGKILL)  # without effect if it has ended
    code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    with suppress(ConnectionError):
        connection.send(b"%d" % code)


def _can_stand_for(caller: int, environment: dict[str, str]) -> bool:
    """Whether a fork of this process would be like a Python that the caller starts with this environment."""
    own = {"TZ": ":/etc/localtime", **os.environ}  # the same as no TZ; an actor system leaves it in the process of its test
    paths = {"", str(REPOSITORY), *os.environ.get("PYTHONPATH", "").split(":")}
    return (
        set(environment.get("PYTHONPATH", "").split(":")) <= paths
        and all(value == own.get(name) for name, value in environment.items() if _READ_AT_START.match(name))
        and _surroundings(caller) == _surroundings(os.getpid())
    )


def _surroundings(pid: int) -> list[str]:
    status = _status(pid)
    namespaces = [os.readlink(f"/proc/{pid}/ns/{name}") for name in ("mnt", "net", "pid", "user", "uts")]
    return [*namespaces, *(status[name] for name in _FIXED)]


def _status(pid: int) -> dict[str, str]:
    return dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())


def _take_over(environment: dict[str, str], streams: list[int]) -> None:
    """Set the environment and the standard streams, as Python's start would."""
    os.environ.clear()
    os.environ.update(environment)
    tempfile.tempdir = None
    for number, name in enumerate(("stdin", "stdout", "stderr")):
        os.dup2(streams[number], number)
        os.close(streams[number])
        is_unbuffered = number > 0 and bool(environment.get("PYTHONUNBUFFERED"))
        file = open(number, "wb" if number else "rb", 0 if is_unbuffered else -1, closefd=False)  # noqa: SIM115
        former = getattr(sys, name)
        by_line = name == "stderr" or file.isatty()
        stream = io.TextIOWrapper(file, former.encoding, former.errors, "\n", by_line, write_through=is_unbuffered)
        setattr(sys, name, stream)
        setattr(sys, f"__{name}__", stream)


def _run_and_exit(words: list[str]) -> None:
    """Run a module as `python -m` does. The process then ends without taking its modules apart, which would copy their pages."""
    sys.argv = words
    for name in (words[0], f"{words[0]}.__main__"):
        if not hasattr(sys.modules.get(name), "__path__"):
            sys.modules.pop(name, None)  # runpy warns of a module that is loaded
    code = 0
    try:
        runpy.run_module(words[0], run_name="__main__", alter_sys=True)
    except SystemExit as end:
        code = end.code or 0
    except BaseException:
        sys.excepthook(*sys.exc_info())
        code = 1
    if not isinstance(code, int):
        print(code, file=sys.stderr)
        code = 1
    threading._shutdown()
    atexit._run_exitfuncs()
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(code)


if __name__ == "__main__":
    main()
