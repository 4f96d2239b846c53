"""The SSH logins in which a command may have been typed.

sshd names the connection of a login in SSH_CONNECTION. sudo removes that variable, so the command's ancestors are asked too. In
tmux and screen it names a login that may have ended long ago, so the attached clients are asked instead.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import takewhile
from typing import NamedTuple

import psutil

_MULTIPLEXERS = ("tmux", "screen")
_SERVERS = ("sshd", "sshd-session")


class SshConnection(NamedTuple):
    """The TCP connection of a login. port: the server's port. source_port: the client's; 0: unknown."""

    port: int
    source_port: int


_UNREADABLE = SshConnection(22, 0)
"""Stands for a login whose processes are another user's, as after `su`."""


def logins_from_this_machine() -> set[SshConnection]:
    """The logins of this command that a program of this machine has dialled, as a node does for a tunnel."""
    ancestry = _ancestry(psutil.Process())
    within_login = takewhile(lambda process: _program(process) not in _SERVERS, ancestry)
    multiplexer = next((process for process in within_login if _program(process) in _MULTIPLEXERS), None)
    ancestries = [ancestry] if multiplexer is None else map(_ancestry, _attached_clients(multiplexer))
    return {login for login in map(_login, ancestries) if login is not None}


def local_connection(variable: str) -> SshConnection | None:
    """The connection in a value of SSH_CONNECTION; None: it comes from another machine, or the value is malformed."""
    match variable.split():
        case [source, source_port, host, port] if source_port.isdecimal() and port.isdecimal():
            is_local = source == host or source.removeprefix("::ffff:").startswith("127.")
            return SshConnection(int(port), int(source_port)) if is_local else None
        case _:
            return None


def _login(ancestry: Sequence[psutil.Process]) -> SshConnection | None:
    for process in ancestry:
        if _program(process) in _SERVERS:
            return _UNREADABLE
        with suppress(psutil.Error):  # it is another user's, or has ended
            if variable := process.environ().get("SSH_CONNECTION"):
                return local_connection(variable)
    return None


def _attached_clients(server: psutil.Process) -> Iterator[psutil.Process]:
    """The clients of a terminal multiplexer, of all sessions that the server's user has."""
    program = _program(server)
    for process in psutil.process_iter():
        with suppress(psutil.Error):
            if _program(process) == program and process.username() == server.username() and _has_terminal(process):
                yield process


def _has_terminal(process: psutil.Process) -> bool:
    return bool(process.as_dict(["terminal"])["terminal"])


def _ancestry(process: psutil.Process) -> list[psutil.Process]:
    """The process, its parent, and so on, as far as the system shows them."""
    ancestry = [process]
    with suppress(psutil.Error):
        while (parent := ancestry[-1].parent()) is not None:
            ancestry.append(parent)
    return ancestry


def _program(process: psutil.Process) -> str:
    """The name of the program, such as `tmux` for `tmux: server`; empty: the process has ended."""
    try:
        return process.name().lower().partition(":")[0]
    except psutil.Error:
        return ""
