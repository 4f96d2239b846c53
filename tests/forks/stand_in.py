"""`python -IS stand_in.py MODULE ARGUMENTS`: run `python -m MODULE ARGUMENTS` as a fork of the server.

It passes SIGHUP, SIGINT, SIGQUIT and SIGTERM on to the fork, and ends as the fork does. If it is killed, so is the fork a moment
later. If the server refuses, it becomes the real program. It uses the modules of C: `socket` and `signal` would double its cost.
"""

import _signal
import _socket
import marshal
import os
import sys

COMMAND = (sys.executable, "-IS", __file__)

SERVER = "TESTS_FORK_SERVER"
"""The variable with the path of the server's socket. Without it, all starts are real."""

NETWORK = "TESTS_FORK_NETWORK"
"""The variable with the pid of a process whose network namespace the fork shall enter."""

MAX_BYTES = 1 << 17
"""The longest request. The server answers with the pid of the fork, and later with its exit code; or not at all, to refuse."""


def ask(words: list[str], environment: dict[str, str], streams: tuple[int, int, int]) -> _socket.socket | None:
    """Ask for a fork that runs a module with its arguments. Returns the connection for the answers; None: start the real one."""
    request = marshal.dumps((words, environment))
    if SERVER not in environment or len(request) > MAX_BYTES:
        return None
    connection = _socket.socket(_socket.AF_UNIX, _socket.SOCK_SEQPACKET)
    connection.connect(environment[SERVER])
    descriptors = b"".join(number.to_bytes(4, sys.byteorder) for number in streams)
    connection.sendmsg([request], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, descriptors)])
    return connection


def _can_be_passed(stream) -> bool:
    """Whether a standard stream is open, and is not the controlling terminal, which belongs to this session alone."""
    if stream is None:
        return False
    try:
        os.tcgetpgrp(stream.fileno())
    except OSError:
        return True
    return False


def _pass_on(pid: int, number: int) -> None:
    try:
        os.kill(pid, number)
    except ProcessLookupError:
        return  # its exit code is on the way


def main() -> None:
    words = sys.argv[1:]
    passed_on = {_signal.SIGHUP, _signal.SIGINT, _signal.SIGQUIT, _signal.SIGTERM}
    _signal.pthread_sigmask(_signal.SIG_BLOCK, passed_on)
    can_fork = all(map(_can_be_passed, (sys.stdin, sys.stdout, sys.stderr)))
    connection = ask(words, dict(os.environ), (0, 1, 2)) if can_fork else None
    if connection is None or not (pid := connection.recv(16)):
        _signal.pthread_sigmask(_signal.SIG_UNBLOCK, passed_on)
        os.execv(sys.executable, [sys.executable, "-P", "-m", *words])

    os.closerange(0, 3)  # a reader must see the end of a stream that the fork has closed
    for number in passed_on:
        _signal.signal(number, lambda number, _: _pass_on(int(pid), number))
    _signal.pthread_sigmask(_signal.SIG_UNBLOCK, passed_on)
    code = int(connection.recv(16))
    if code < 0:
        if -code != _signal.SIGKILL:
            _signal.signal(-code, _signal.SIG_DFL)
        os.kill(os.getpid(), -code)
    os._exit(code)


if __name__ == "__main__":
    main()
