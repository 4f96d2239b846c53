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
"""The meaning of each exit code, for docs/reference/cli.md."""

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
    if hint := _hint(error):
        click.echo(hint, err=True)


def _hint(error: MajulaError) -> str:
    """What the user can do next; empty: the message says all."""
    from majula.api.sdk.trust import Distrusted, UnknownCertificate  # noqa: PLC0415  # `--help` loads no client

    # The first match counts, so a subclass stands before its parent.
    match error:
        case UnknownCertificate():
            return _certificate_hint()
        case Distrusted():
            return ""  # it is the node that was refused, so no token helps
        case Unauthorized() if error.detail.get("reason") == "invalid_claims":
            return "Get a new token from the service that has signed this one."
        case Unauthorized():
            return _token_hint()
        case PermissionDenied():
            return _permission_hint(error)
        case Conflict(detail={"several_nodes": True}):
            return _choice_hint()
        case NoProvider():
            return "`majula services` lists the functions that can be called."
        case NoSuchNode(detail={"is_running": True}):
            return ""  # the message says how to reach the node
        case NoSuchNode() if node := _node_of(error):
            return f"`majula nodes` lists the known nodes. `majula why {node}` says what is missing."
        case NoSuchNode() | ConnectionLost():
            return _connection_hint()
        case NoRoute(detail={"nodes": [node_with_client, *_]}):
            return f"`--node {printable(str(node_with_client))}` sends to the client there."
        case _:
            return ""


def _choice_hint() -> str:
    from majula.api.cli.local_nodes import choices  # noqa: PLC0415  # `--help` asks no node

    context = click.get_current_context(silent=True)
    options = [] if context is None else choices(context)
    return "\n  ".join(["Choose the node to connect to by one of these options:", *map(printable, options)]) if options else ""


def _certificate_hint() -> str:
    ca_file = _given("ca_file")
    if not ca_file:
        return "If a private authority signed the certificate, name its PEM file with --ca FILE or MAJULA_CA."
    is_variable = click.get_current_context().get_parameter_source("ca_file") is ParameterSource.ENVIRONMENT
    as_written = f"MAJULA_CA={ca_file}" if is_variable else f"--ca {ca_file}"
    return f"Only the authorities in {printable(as_written)} were accepted."


def _token_hint() -> str:
    if _given("token_from") or os.environ.get("MAJULA_TOKEN"):
        return (
            "The token may be revoked, expired, or one of another node: see `majula token list` there."
            " For a signed token, see `majula events auth.failed`."
        )
    return "Give a token with MAJULA_TOKEN or --token file:PATH. `majula token create` makes one."


def _permission_hint(error: PermissionDenied) -> str:
    if error.detail.get("asker"):  # another node has refused this one, whatever the token allows
        refusing_node = _node_of(error) or "that node"
        return f"`mesh.remote_policy` in the file of {refusing_node} says what clients of other nodes may do there."
    scope = printable(str(error.detail.get("scope") or ""))
    if not scope or scope.startswith("publish:$SYS"):  # no token may publish to $SYS topics
        return ""
    if scope.startswith("-"):
        return f"Use a token without the denial {scope}."
    return f"Make a token with --scope {QUOTE}{scope}{QUOTE}."


def _connection_hint() -> str:
    """The next step if this command could not connect to its node."""
    context = click.get_current_context(silent=True)
    command = "" if context is None else context.command_path
    if command.endswith("node stop"):
        return ""  # the user wants no node to run
    if _given("address"):
        return "Does a node run there? It prints its addresses when it starts."
    if command.endswith("status"):
        return "Is a node running? `majula up` or `majula node run` starts one."
    return "Is a node running? `majula status` shows it, `majula up` or `majula node run` starts one."


def _node_of(error: MajulaError) -> str:
    """The other node that the error is about, else that of `--node`; empty: neither names one."""
    return printable(str(error.detail.get("node") or _given("node") or ""))


def _given(parameter: str) -> object:
    """The value of a parameter of the running command; None: it has no such parameter, or no command runs."""
    context = click.get_current_context(silent=True)
    return None if context is None else context.params.get(parameter)
