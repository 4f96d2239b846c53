"""How a command reaches a node: its common options, one connection, one request, the answer as a table or as JSON.

The token never stands in the arguments: everybody on the machine can read the arguments of a process. It comes from MAJULA_TOKEN,
from a file or environment variable that `--token` names, or from standard input.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import threading
from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack
from functools import partial, wraps
from typing import TYPE_CHECKING, Any, NamedTuple, NoReturn

import click
import msgspec

from majula.api.cli import control
from majula.api.cli.exits import OK, TOO_LATE, Stopped, exit_on_error, unfinished
from majula.api.cli.help_page import ConnectionOption
from majula.api.cli.local_nodes import NodeChoice, address_of_local, address_of_named
from majula.api.cli.numbers import Real
from majula.api.cli.output import CLEAR_SCREEN, draw, print_json, printable
from majula.api.cli.values import read_line
from majula.errors import ConnectionLost, InvalidRequest, MajulaError
from majula.operations import ConfigChangeAnswer, Operation
from majula.raft.operations import WRITES
from majula.system import terminal
from majula.telemetry.operations import COMMAND_AGENT
from majula.wire.outcomes import NOT_APPLIED, default_outcome

if TYPE_CHECKING:
    from majula.api.sdk.state import State, StateCallback


# A shell waits for the completion: a node that does not answer at once completes nothing.
_COMPLETION_S = 1.0

_connection_option = partial(click.option, cls=ConnectionOption)


class NodeOptions(NamedTuple):
    """The options that most commands have."""

    address: str | None
    """The node's address, as `majula.connect` takes it; None: that finds the node."""
    token: str | None
    """The token, or where it is (`file:PATH`, `env:NAME`); None: `majula.connect` looks at MAJULA_TOKEN."""
    timeout_s: float
    """Limit for the connection, and for each answer."""
    as_json: bool
    ca_file: str = ""
    """PEM file of the authorities that may have signed the node's certificate; empty: the system's."""
    node: str = ""
    """The node of the mesh that answers; empty: the one at `address`."""
    plaintext: bool = False
    """The token may go to another machine without TLS. `majula.connect` also looks at MAJULA_PLAINTEXT."""
    is_node_local: bool = False
    """`--node` has chosen the connection, so that node runs on this machine."""


def address_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add `--address`, `--token`, `--ca`, `--plaintext`, `--timeout` and `--json`. The command gets them first, as `options`."""

    @_connection_option(
        "--address",
        "-a",
        envvar="MAJULA_ADDRESS",
        metavar="ADDRESS",
        help="The node to connect to, such as unix:PATH, majula://HOST:PORT or ws://HOST:PORT. Default: MAJULA_ADDRESS, else the"
        " running node of `majula up` or `join`, else the only node that you run on this machine.",
    )
    @_connection_option(
        "--token",
        "token_from",
        metavar="SOURCE",
        help="Where the token is: file:PATH, env:NAME, or - for standard input. Default: MAJULA_TOKEN.",
    )
    @_connection_option(
        "--ca",
        "ca_file",
        envvar="MAJULA_CA",
        metavar="FILE",
        default="",
        help="PEM file of the authorities that may have signed the node's certificate. Default: MAJULA_CA, else the system's.",
    )
    @_connection_option(
        "--plaintext",
        is_flag=True,
        help="Send the token to another machine without TLS, in a protected network. MAJULA_PLAINTEXT=1 does so too.",
    )
    @_connection_option(
        "--timeout",
        "timeout_s",
        type=Real(0.01, 3_600),
        metavar="SECONDS",
        default=10.0,
        show_default=True,
        help="How long to wait for the connection, and for each answer.",
    )
    @_connection_option("--json", "as_json", is_flag=True, help="Print JSON: one object, or one on each line.")
    @wraps(command)
    def run(
        address: str | None,
        token_from: str | None,
        ca_file: str,
        *,
        plaintext: bool,
        timeout_s: float,
        as_json: bool,
        **more: Any,
    ) -> Any:
        with exit_on_error():
            return command(
                NodeOptions(address, token_source(token_from), timeout_s, as_json, ca_file, plaintext=plaintext), **more
            )

    return run


def node_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options of `address_options`, and `--node`: the node of this machine to connect to."""

    @click.option(
        "--node",
        "local_node",
        cls=NodeChoice,
        metavar="NODE",
        help="Connect to this one of the nodes that you run on this machine.",
    )
    @address_options
    @wraps(command)
    def run(options: NodeOptions, local_node: str | None, **more: Any) -> Any:
        if local_node is not None:
            if options.address:
                raise click.UsageError("--address or MAJULA_ADDRESS names the node already: leave out that, or --node")
            options = options._replace(address=address_of_named(local_node))
        return command(options, **more)

    return run


def mesh_options(command: Callable[..., Any], *, chooses_connection: bool = True) -> Callable[..., Any]:
    """Add the options of `address_options`, and `--node`: the node of the mesh that answers.

    Args:
        chooses_connection: `--node` also has the effect of `choose_connection`.
    """

    @click.option(
        "--node",
        "-n",
        cls=NodeChoice if chooses_connection else click.Option,
        default="",
        metavar="NODE",
        shell_complete=complete_node,
        help="Pass the request on to this node of the mesh. Default: the connected node handles it.",
    )
    @address_options
    @wraps(command)
    def run(options: NodeOptions, node: str, **more: Any) -> Any:
        if chooses_connection:
            options = choose_connection(options, node)
        return command(options._replace(node=node), **more)

    return run


def choose_connection(options: NodeOptions, node: str) -> NodeOptions:
    """Return the options with the address of `node`, if it runs on this machine and the usual connection does not lead to it."""
    if options.address or not node:
        return options
    address = address_of_local(node, is_in_mesh=partial(_is_in_mesh, options, node))
    return options._replace(address=address, is_node_local=address is not None)


def _is_in_mesh(options: NodeOptions, node: str) -> bool:
    """Whether the node that a command usually connects to knows this name, or may know it."""
    from majula.routing import operations as routing  # noqa: PLC0415  # few commands need it

    try:
        answer: routing.NodesAnswer = ask(options, routing.NODES, routing.NodesRequest(all=True))
    except ConnectionLost:
        raise  # The command itself would wait as long again for the same error.
    except MajulaError:
        # A command that is meant for another machine must never change a local node of the same name.
        return True
    return any(line.node == node for line in answer.nodes)


def complete_node(context: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    """For the shell: the nodes of the mesh whose names begin with `incomplete`; none where the node does not answer at once."""
    from majula.routing import operations as routing  # noqa: PLC0415  # for the Tab key alone

    given = context.params
    source = given.get("token_from")
    try:
        token = token_source(source if source != "-" else None)  # standard input is the shell's
        options = NodeOptions(given.get("address"), token, _COMPLETION_S, as_json=False, ca_file=given.get("ca_file") or "")
        options = options._replace(plaintext=bool(given.get("plaintext")))
        answer: routing.NodesAnswer = ask(options, routing.NODES, routing.NodesRequest())
    except MajulaError, OSError:
        return []
    return [line.node for line in answer.nodes if line.node.startswith(incomplete)]


def token_source(source: str | None) -> str | None:
    """The `token` for `majula.connect`: `source` itself, or the token on standard input. None: `connect` looks at MAJULA_TOKEN.

    Raises:
        InvalidRequest: `source` has none of the forms. It may be the token itself, so the message does not repeat it.
    """
    if source is None or source.startswith(("env:", "file:")):
        return source
    if source == "-":
        token = read_line().strip()
        if not token:
            raise InvalidRequest("standard input is empty, and --token - reads the token from it")
        return token
    raise InvalidRequest("--token takes file:PATH, env:NAME or -; a token itself would be visible in the list of processes")


def connect(options: NodeOptions, *, client_id: str = "", on_state: StateCallback | None = None) -> Any:
    """A client of the node, for `async with`. With a client id of its own, a command is a program like any other."""
    import majula  # noqa: PLC0415  # `--help` loads no client

    if options.address and (options.token or os.environ.get("MAJULA_TOKEN")):
        control.refuse_stranger(options.address)
    return majula.connect(
        options.address,
        token=options.token,
        trust=majula.Trust(ca_file=options.ca_file, plaintext=options.plaintext),
        client_id=client_id,
        timeout_s=options.timeout_s,
        on_state=on_state,
        wait=False,
        agent="" if client_id else f"{COMMAND_AGENT}{majula.__version__}",
    )


class Ending:
    """The end of the client of a command that runs on. Pass `on_state` to `connect`; it also reports lost messages.

    Args:
        subscribes: the command subscribes to topics, so it misses messages while it has no connection.
    """

    def __init__(self, *, subscribes: bool = False) -> None:
        self._subscribes = subscribes
        self._is_connected = False
        self._ended = asyncio.Event()
        self._lost: ConnectionLost | None = None

    def on_state(self, state: State) -> None:
        """Note a new state of the client. The client closes by itself if its node refuses it."""
        if state.name == "slow":
            click.echo(f"warning: {printable(state.reason)}", err=True)
        elif state.name == "connected":
            self._is_connected = True
        elif state.name == "disconnected":
            # Each failed attempt to reconnect has this state too.
            if self._subscribes and self._is_connected:
                from majula.api.sdk.state import describe_interruption  # noqa: PLC0415  # `--help` loads no client

                click.echo(f"warning: {printable(describe_interruption(state.reason))}", err=True)
            self._is_connected = False
        elif state.name == "closed" and not self._ended.is_set():
            self._lost = ConnectionLost(state.reason, cause=state.code)
            self._ended.set()

    async def wait(self) -> NoReturn:
        """Wait until the client has closed, and raise ConnectionLost."""
        await self._ended.wait()
        assert self._lost is not None
        raise self._lost


def run_stoppable[T](work: Coroutine[Any, Any, T], *, is_endless: bool = False, on_signal: Callable[[], None] | None = None) -> T:
    """`asyncio.run` for a command that has to tidy up. The first signal cancels `work`; further ones do not cut that short.

    Args:
        is_endless: being stopped is the command's normal end, so SIGTERM gives the exit code 0.
        on_signal: called for each signal, and before `work` sees the first.
    Raises:
        Stopped: a signal has come, whatever `work` has returned or raised since.
    """
    received: list[int] = []

    async def run() -> T:
        task = asyncio.current_task()

        def stop(number: int) -> None:
            if on_signal is not None:
                on_signal()
            if task is not None and not received:
                received.append(number)
                task.cancel()

        on_stop_signals(stop)
        return await work

    try:
        return asyncio.run(run())
    finally:
        if is_endless and received == [signal.SIGTERM]:
            sys.exit(OK)
        if received:
            raise Stopped(received[0])


def on_stop_signals(handle: Callable[[int], object]) -> None:
    """Let the running event loop call `handle` with each signal that would end the process."""
    if threading.current_thread() is threading.main_thread():
        terminal.on_stop_signals(asyncio.get_running_loop(), handle)


def warn_of_wildcards(pattern: str) -> None:
    """Say on standard error how a pattern with the wildcards of MQTT is written here: as it is, it matches one topic at most."""
    from majula.api.sdk.interests import pattern_meant_by  # noqa: PLC0415  # `--help` loads no client

    if meant := pattern_meant_by(pattern):
        click.echo(f"{printable(pattern)} has no wildcard; did you mean {printable(meant)}?", err=True)


def ask(options: NodeOptions, operation: Operation, request: msgspec.Struct) -> Any:
    """The node's typed answer to one operation; None where it has none."""
    return asyncio.run(connect_and_ask(options, operation, request))


async def connect_and_ask(options: NodeOptions, operation: Operation, request: msgspec.Struct) -> Any:
    """Connect to the node and return its answer, as `ask` does outside an event loop."""
    async with AsyncExitStack() as stack:
        with default_outcome(NOT_APPLIED, is_write=operation.name in WRITES):
            client = await stack.enter_async_context(connect(options))
        return await client.ask(operation, request, node=options.node, timeout_s=options.timeout_s)


def show(
    options: NodeOptions, operation: Operation, request: msgspec.Struct, render: Callable[[Any], None], *, watch: bool = False
) -> None:
    """Ask once, or each second until Ctrl-C, and print the answer: `render` prints it for people."""
    if watch:
        asyncio.run(_watch(options, operation, request, render))
    else:
        print_answer(options, ask(options, operation, request), render)


async def _watch(options: NodeOptions, operation: Operation, request: msgspec.Struct, render: Callable[[Any], None]) -> None:
    async with connect(options) as client:
        while True:
            answer = await client.ask(operation, request, node=options.node, timeout_s=options.timeout_s)
            if not options.as_json and terminal.is_terminal(sys.stdout):
                draw(CLEAR_SCREEN)
            print_answer(options, answer, render, is_line=True)
            await asyncio.sleep(1.0)


def is_change_pending(answer: ConfigChangeAnswer) -> bool:
    """Whether a part of the change is stored, but not in force yet."""
    return any(item.effect == "pending" for item in answer.items)


def print_answer(options: NodeOptions, answer: Any, render: Callable[[Any], None], *, is_line: bool = False) -> None:
    """Print an answer as JSON or by `render`, as `--json` says. A change that is `pending` then ends the command."""
    is_pending = isinstance(answer, ConfigChangeAnswer) and is_change_pending(answer)
    with unfinished(is_pending):
        if options.as_json:
            print_json(answer, is_line=is_line)
        else:
            render(answer)
    if is_pending:
        sys.exit(TOO_LATE)
