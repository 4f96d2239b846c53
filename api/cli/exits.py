"""How an error ends a command: a message, a hint, and one exit code for each kind of error.

`majula node run` ends with the exit codes of a node instead.

A command that was cut off is no success. A signal ends it as it ends any program; `requests.run_stoppable` lets it tidy up first.
A reader that leaves ends it with 0, except in a block that is `unfinished`.
"""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import NoReturn

import click
from click.core import ParameterSource

from majula.api.cli.output import printable
from majula.api.cli.start import CLOSED_PIPE, discard_output
from majula.errors import (
    ConfigError,
    Conflict,
    ConnectionLost,
    DeadlineExceeded,
    DiskFull,
    Incomplete,
    InvalidRequest,
    MajulaError,
    NoProvider,
    NoRoute,
    NoSuchNode,
    NotFound,
    NotNow,
    PermissionDenied,
    RemoteError,
    Unauthorized,
)
from majula.system.terminal import QUOTE, die_of

OK = 0
FAILED = 1
USAGE = 2
NO_NODE = 3
NOT_ALLOWED = 4
NOT_FOUND = 5
CONFLICT = 6
TOO_LATE = 7
REMOTE = 8
INCOMPLETE = 23  # as of rsync
INTERRUPTED = 130
TERMINATED = 143

MEANINGS: Mapping[int, str] = {
    OK: "success",
    FAILED: "any other error; the message on standard error explains it",
    USAGE: "the command line or the request is invalid",
    NO_NODE: "no node answers: none runs here, the connection broke, or the node is not ready; trying again may help",
    NOT_ALLOWED: "the token is missing, not accepted, or lacks the scope that the message names",
    NOT_FOUND: "no such client, function, token, revision, role or file",
    CONFLICT: "a conflict: the client id is in use, the file exists, or another revision is in force",
    TOO_LATE: "no answer or no delivery in time, or a change is stored but `pending` or `unconfirmed`",
    REMOTE: "the called function raised an error",
    INCOMPLETE: "a copy has left out what it names, and the rest has arrived",
    INTERRUPTED: "Ctrl-C",
    CLOSED_PIPE: "the reader of the output has left, and work was left or had failed",
    TERMINATED: "SIGTERM; any other signal also gives 128 and its number",
}
"""For docs/reference/cli.md."""

# The first match counts, so a subclass stands before its parent.
_CODES: tuple[tuple[type[MajulaError], int], ...] = (
    (Unauthorized, NOT_ALLOWED),
    (PermissionDenied, NOT_ALLOWED),
    (NoSuchNode, NO_NODE),
    (NotFound, NOT_FOUND),
    (Conflict, CONFLICT),
    (Incomplete, INCOMPLETE),
    (InvalidRequest, USAGE),
    (DeadlineExceeded, TOO_LATE),
    (RemoteError, REMOTE),
    (ConnectionLost, NO_NODE),
    (DiskFull, FAILED),
    (NotNow, NO_NODE),
)


class Stopped(SystemExit):
    """A signal has ended the command, which has tidied up. The exit code is the one that a shell reports."""

    def __init__(self, number: int) -> None:
        super().__init__(128 + number)
        self.number = number

    def end_process(self) -> None:
        """Die of the signal: only then does a shell end its script at Ctrl-C, and systemd see a clean stop.

        It returns on Windows, in the first process of a container, and for SIGQUIT, which would dump core.
        """
        die_of(self.number)


def exit_code(error: MajulaError) -> int:
    """The code that `error` ends a command with."""
    return next((code for kind, code in _CODES if isinstance(error, kind)), FAILED)


@contextmanager
def exit_on_error() -> Iterator[None]:
    """End the command where the block raises a MajulaError (message, hint and exit code) or is interrupted (no traceback)."""
    try:
        yield
    except MajulaError as error:
        fail(error)
    except KeyboardInterrupt:
        raise Stopped(signal.SIGINT) from None
    except BrokenPipeError:  # the reader has left, as in `majula sub ... | head`
        discard_output(1)
        sys.exit(OK)


@contextmanager
def unfinished(is_so: bool = True) -> Iterator[None]:
    """A closed pipe is no success in this block or function: the command has more to do than to print, or has failed."""
    try:
        yield
    except BrokenPipeError:
        if not is_so:
            raise
        discard_output(1, 2)
        sys.exit(CLOSED_PIPE)


def fail(error: MajulaError) -> NoReturn:
    """Print the error, and end with its exit code."""
    if isinstance(error, ConnectionLost) and error.detail.get("cause") == Unauthorized.code:
        error = Unauthorized(error.message)  # the node runs, and trying again does not help
    print_error(error)
    sys.exit(exit_code(error))


def print_error(error: MajulaError) -> None:
    """Print the error, and what the user can do, on standard error."""
    problems = error.message.split("\n") if isinstance(error, ConfigError) else [error.message]
    text = "\n".join(map(printable, problems))
    click.echo(f"Error: {text} [{error.code}]", err=True)
    hint = _hint(error)
    if hint:
        click.echo(hint, err=True)


def _given_authorities() -> str:
    """Where this command got its authorities from, as the user wrote it; empty: the system's."""
    context = click.get_current_context(silent=True)
    path = context.params.get("ca_file") if context is not None else None
    if context is None or not path:
        return ""
    is_variable = context.get_parameter_source("ca_file") is ParameterSource.ENVIRONMENT
    return printable(f"MAJULA_CA={path}" if is_variable else f"--ca {path}")


def _hint(error: MajulaError) -> str:
    from majula.api.sdk.trust import Distrusted, UnknownCertificate  # noqa: PLC0415  # `--help` loads no client

    if isinstance(error, UnknownCertificate):
        given = _given_authorities()
        if not given:
            return "If a private authority signed the certificate, name its PEM file with --ca FILE or MAJULA_CA."
        return f"Only the authorities in {given} were accepted."
    if isinstance(error, Distrusted):
        return ""
    context = click.get_current_context(silent=True)
    params = {} if context is None else context.params
    if isinstance(error, Unauthorized):
        if params.get("token_from") or os.environ.get("MAJULA_TOKEN"):
            return "The token may be revoked, expired, or one of another node: see `majula token list` there."
        return "Give a token with MAJULA_TOKEN or --token file:PATH. `majula token create` makes one."
    if isinstance(error, NoProvider):
        return "`majula services` lists the functions that can be called. The node's own functions need --provider init."
    nodes = error.detail.get("nodes")
    if isinstance(error, NoRoute) and isinstance(nodes, list) and nodes:
        return f"`--node {printable(str(nodes[0]))}` sends to the client there."
    node = printable(str(error.detail.get("node") or params.get("node") or ""))
    if isinstance(error, PermissionDenied) and error.detail.get("asker"):
        return f"`mesh.remote_policy` in the file of {node or 'that node'} says what clients of other nodes may do there."
    if isinstance(error, PermissionDenied) and error.detail.get("scope"):
        scope = printable(str(error.detail["scope"]))
        # No token may publish to $SYS topics.
        return "" if scope.startswith("publish:$SYS") else f"Make a token with --scope {QUOTE}{scope}{QUOTE}."
    if isinstance(error, NoSuchNode) and node:
        return f"`majula nodes` lists the known nodes. `majula why {node}` says what is missing."
    if isinstance(error, ConnectionLost | NoSuchNode):
        command = "" if context is None else context.command_path
        if command.endswith("node stop"):
            return ""
        if params.get("address"):
            return "Does a node run there? It prints its addresses when it starts."
        shows = "" if command.endswith("status") else "`majula status` shows it, "
        return f"Is a node running? {shows}`majula up` or `majula node run` starts one."
    return ""
