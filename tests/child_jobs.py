"""Handlers for workers with `processes=True`. Each child imports this module, so it needs little.

A job's topic says what `handle` does. Its payload is the argument.
"""

from __future__ import annotations

import asyncio
import atexit
import ctypes
import multiprocessing
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import majula

FOREVER_S = 3_600


def handle(message):
    return globals()[message.topic](message.payload)


def note(path, text=None):
    """Append a line to a file: by default, this process's id."""
    with open(path, "a") as file:
        print(os.getpid() if text is None else text, file=file)


def good(payload):
    note(*payload)


def tell_pid(_):
    raise majula.GiveUp(f"<{os.getpid()}>")


def nothing(_):
    pass


def hang(_):
    ours, _theirs = socket.socketpair()
    ours.recv(1)


def hold_lock(seconds):
    ctypes.PyDLL(None).sleep(seconds or FOREVER_S)


def killed(_):
    os.kill(os.getpid(), signal.SIGKILL)


def segfault(_):
    import resource  # noqa: PLC0415 - Windows has none

    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    ctypes.string_at(0)


def exit_at_once(code):
    os._exit(code)


def bug(customer):
    return customer["email"]


def wait_for_test(port):
    """Connect to the test, and return when it closes the connection."""
    with socket.create_connection(("127.0.0.1", port)) as connection:
        connection.sendall(f"{os.getpid()}\n".encode())
        if connection.recv(1):
            raise OSError("the test lets this job fail")


def clean_up(payload):
    """Hang. Once interrupted, wait for the test, and then end in the given way."""
    port, way = payload
    try:
        with suppress(Exception):
            wait_for_test(port)
    except SystemExit:
        wait_for_test(port)
        if way == "raise":
            raise
        if way != "return":
            raises(way)


def hang_with_own_signals(path):
    for number in (signal.SIGUSR1, signal.SIGALRM):
        signal.signal(number, signal.SIG_IGN)
    try:
        asyncio.run(asyncio.sleep(FOREVER_S))
    finally:
        note(path, "cleaned")


def hang_in_größe(_):  # noqa: PLC2401 - `faulthandler` escapes such names
    while True:
        with suppress(BaseException):
            time.sleep(FOREVER_S)


def interrupt_fork_and_program(number):
    """Give up with the exit codes of a fork and of a program that get this signal."""
    if not (pid := os.fork()):
        signal.raise_signal(number)
        os._exit(0)
    program = subprocess.run(["sh", "-c", f"kill -{number} $$"], check=False)
    raise majula.GiveUp(f"{os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])} {program.returncode}")


def hold_lock_beside_program(port):
    """Hang with the interpreter's lock, beside a program. The test's connection ends when both have."""
    connection = socket.create_connection(("127.0.0.1", port))
    subprocess.Popen(["sleep", str(FOREVER_S)], stdout=connection)
    connection.sendall(f"{os.getpid()}\n".encode())
    hold_lock(None)


def die_beside_fork(port):
    connection = socket.create_connection(("127.0.0.1", port))
    connection.sendall(f"{os.getpid()}\n".encode())
    if not os.fork():
        time.sleep(FOREVER_S)
    killed(None)


def start_daemon(port):
    """Leave a fork in a session of its own. It ends when the test closes its connection."""
    if not os.fork():
        try:
            os.setsid()
            wait_for_test(port)
        finally:
            os._exit(0)


def exit_in_fork(_):
    if not (pid := os.fork()):
        sys.exit(3)
    raise majula.GiveUp(f"the fork has ended with {os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])}")


def run_failing_script(_):
    subprocess.run(["sh", "-c", "trap 'kill 0' EXIT; exit 1"], check=True)


def give_up_after_signal(_):
    signal.raise_signal(signal.SIGTERM)
    raise majula.GiveUp("invalid")


def terminate_own_children(_):
    context = multiprocessing.get_context("fork")
    running = context.Event()
    fork = context.Process(target=lambda: (running.set(), time.sleep(FOREVER_S)))
    fork.start()
    running.wait()
    for child in (fork, subprocess.Popen(["sleep", str(FOREVER_S)])):
        child.terminate()
        child.join() if child is fork else child.wait()


def speak(text):
    print(text)


def note_at_exit(path):
    atexit.register(note, path)


def leave_thread_and_program(port):
    """Leave a thread that keeps this process from exiting, and a program. The test's connection ends when both have."""
    connection = socket.create_connection(("127.0.0.1", port))
    subprocess.Popen(["sleep", str(FOREVER_S)], stdout=connection)
    threading.Thread(target=connection.recv, args=(1,)).start()
    connection.sendall(f"{os.getpid()}\n".encode())


class NeedsTwo(Exception):
    def __init__(self, status, text):
        super().__init__(f"{status} {text}")


class Refused(majula.GiveUp):
    def __init__(self):
        super().__init__("refused")
        self.lock = threading.Lock()


class Throttled(majula.RetryLater):
    def __init__(self):
        super().__init__(7)


@dataclass(frozen=True)
class FrozenError(Exception):
    code: int


async def coroutine():
    pass


def recurse(_):
    recurse(None)


def chained(_):
    try:
        bug({})
    except KeyError as error:
        raise ValueError("no customer") from error


def raises(name):
    raise {
        "needs two": NeedsTwo(503, "busy"),
        "refused": Refused(),
        "throttled": Throttled(),
        "frozen": FrozenError(3),
        "exit": SystemExit(2),
        "stop": StopIteration("early"),
        "group": ExceptionGroup("both", [majula.RetryLater(1), OSError("away")]),
    }[name]


def returns(name):
    return {"later": lambda: majula.RetryLater(5), "coroutine": coroutine, "lock": threading.Lock}[name]()


@dataclass
class Resize:
    photo: int


def resize(message):
    raise majula.GiveUp(f"{message.payload!r} after {os.environ.get('INITIALIZED')}")


def initialize(guard=None):
    """Fail while the file `guard` exists."""
    if guard and Path(guard).exists():
        raise OSError("the database is away")
    os.environ["INITIALIZED"] = "setup"


def wait_while(path):
    while Path(path).exists():
        time.sleep(0.01)


def work(address, store, *, is_async=False, concurrency=2, drain_s=30):
    """A whole worker program."""

    async def main():
        async with majula.connect(address) as client:
            await client.store(store).consume("workers", handle, concurrency=concurrency, processes=True)
            print("ready", flush=True)
            await client.run_until_stopped(timeout_s=drain_s)

    if is_async:
        majula.run(main())
        return
    with majula.sync.connect(address) as client:
        client.store(store).consume("workers", handle, concurrency=concurrency, processes=True)
        print("ready", flush=True)
        client.run_until_stopped(timeout_s=drain_s)


if __name__ == "__main__":
    work(*sys.argv[1:3], is_async="async" in sys.argv, drain_s=0.1 if "hasty" in sys.argv else 30)
