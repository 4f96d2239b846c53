"""`majula node` and `majula init`. A process of the runner does the work, because only the runner can build a node.

The command is replaced by that process, so signals and the exit code are the runner's.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import NoReturn

import click

from majula.api.cli import control
from majula.api.cli.exits import exit_on_error
from majula.api.cli.help_page import Command
from majula.api.cli.lazy import LazyGroup
from majula.api.cli.local_nodes import NodeChoice, find_named
from majula.api.cli.logins import YES, confirm_stop
from majula.api.cli.numbers import PORT
from majula.api.cli.requests import NodeOptions, ask, complete_node, mesh_options
from majula.api.folders import FILE_NAME, find_file
from majula.errors import NoSuchNode
from majula.identity import operations as identity
from majula.system import HAS_SYSTEMD, needs_linux
from majula.system.files import quoted
from majula.system.programs import hand_over

INVITE_SOURCE = click.option(
    "--token",
    "source",
    metavar="SOURCE",
    help="Where the invite is: file:PATH, env:NAME, or - for standard input. Default: the command asks for it.",
)


def file_argument(config: Path | None) -> list[str]:
    """CONFIG for the runner: as given, else that of `majula init` in this folder, else none for the built-in configuration.

    Never the file of `majula up`: a script for another node must not replace the certificate of this machine.
    """
    if config is not None:
        return [str(config)]
    if not os.path.isfile(FILE_NAME):
        _note_unused_file()
        return []
    click.echo(f"no CONFIG is given: using ./{FILE_NAME}", err=True)
    return [FILE_NAME]


def _note_unused_file() -> None:
    if file := find_file():
        click.echo(f"no CONFIG is given: using the built-in configuration; to use {quoted(file)}, name it", err=True)


def given_or_found(context: click.Context, parameter: click.Parameter, given: Path | None) -> Path:
    """Callback for the argument of a command that needs a node's file."""
    file = given or find_file()
    if file is None:
        raise click.MissingParameter(ctx=context, param=parameter)
    return file


def run_runner(*words: str) -> NoReturn:
    """Replace this process by `python -m majula.runner WORDS`."""
    hand_over("majula.runner", words)


@click.group(cls=LazyGroup, words="node")
def node() -> None:
    """Run and stop a node with a file of your own; manage its key.

    Usually `majula up`, `majula join` and `majula down` start and stop the node of a machine.
    """


@node.command("run")
@click.argument("config", required=False, type=click.Path(path_type=Path))
def run_node(config: Path | None) -> NoReturn:
    """Run a node in the foreground with the file CONFIG. Without CONFIG it has one gateway on 127.0.0.1:18080.

    Usually `majula up` starts the node.

    Ctrl-C or SIGTERM drains and stops the node, a second one stops it at once. SIGHUP reads CONFIG again.
    """
    if config is None:
        _note_unused_file()
    run_runner(*([] if config is None else [str(config)]))


@node.command("stop")
@click.option("--run-dir", type=click.Path(path_type=Path), metavar="DIRECTORY", help="Stop the node with this run directory.")
@click.option("--node", "name", cls=NodeChoice, metavar="NODE", help="Stop the node of this machine that has this name.")
@click.option("--now", is_flag=True, help="Do not wait for work in flight.")
@YES
def stop_node(run_dir: Path | None, name: str | None, *, now: bool, yes: bool) -> None:
    """Drain and stop a node on this machine.

    Usually `majula down` stops the node.

    Without --node or --run-dir, the node is the one that MAJULA_ADDRESS names, else the only one that you run. The command
    returns when the node has begun to stop.
    """
    if name is not None and run_dir is not None:
        raise click.UsageError("give either --node or --run-dir, not both")
    with exit_on_error():
        if name is not None:
            run_dir = Path(find_named(name).run_dir)
        socket = control.find_control_socket(run_dir, prefers_up=False)
        if socket is None:
            raise NoSuchNode(f"{os.environ['MAJULA_ADDRESS']}, named by MAJULA_ADDRESS, is no node that you run on this machine")
        confirm_stop(lambda: control.status_at(socket), yes=yes)
        control.ask(socket, {"command": "stop", "now": now})


def _config_of_unit(context: click.Context, parameter: click.Parameter, given: Path | None) -> Path:
    """Find the file for `node unit`. Without systemd, refuse before a file is asked for."""
    if not HAS_SYSTEMD:
        raise click.UsageError(f"{needs_linux('a systemd unit')}: `majula up --service` starts a node at each login")
    return given_or_found(context, parameter, given)


@node.command("unit")
@click.argument(
    "config",
    required=False,
    callback=_config_of_unit,
    type=click.Path(exists=True, dir_okay=False, readable=False, path_type=Path),
)
@click.option("--user", default="majula", show_default=True, metavar="NAME", help="User who runs the node.")
def print_unit(config: Path, user: str) -> None:
    """Print a systemd unit for the node of CONFIG. It runs this installation of Majula in the folder of CONFIG.

    Usually `majula up --service` installs a unit.

    Save it as /etc/systemd/system/majula.service, then run `systemctl enable --now majula`.
    """
    from majula.system.services import Refused, unit_file  # noqa: PLC0415  # for this command alone

    python = Path(os.path.abspath(sys.executable))  # links to files stay: this one selects the virtual environment
    try:
        click.echo(unit_file.unit_text(python, config.parent.resolve() / config.name, user), nl=False)
    except Refused as error:
        raise click.UsageError(str(error)) from None


@node.command("join")
@click.argument("address")
@click.argument("config", required=False, type=click.Path(path_type=Path))
@INVITE_SOURCE
def join(address: str, config: Path | None, source: str | None) -> NoReturn:
    """Get a certificate for the node of CONFIG with an invite. ADDRESS (HOST:PORT) is the authority's gateway.

    Usually `majula join` joins a mesh, and also starts the node.

    `majula cluster invite` makes the invite, which itself is never sent. The node must not run meanwhile. Default for CONFIG:
    ./majula.yaml, else the built-in configuration.
    """
    run_runner("join", address, *file_argument(config), *([] if source is None else ["--token", source]))


@node.command("forget")
@click.argument("node_id", metavar="ID", shell_complete=complete_node)
@mesh_options
def forget(options: NodeOptions, node_id: str) -> None:
    """Forget the stored key of the node ID. The next key that it shows is stored. At the authority, ID may join again."""
    ask(options, identity.FORGET, identity.ForgetRequest(node_id))


@click.command(cls=Command)
@click.argument("file", type=click.Path(dir_okay=False, path_type=Path), default=Path("majula.yaml"))
@click.option("--force", is_flag=True, help="Replace an existing FILE. The old one is kept beside it.")
@click.option("--port", type=PORT, metavar="PORT", default=18_080, show_default=True, help="Port of the gateway.")
@click.option("--node-id", default="", metavar="NAME", help="Name of the node, unique in its mesh. Default: a new one.")
def init(file: Path, force: bool, port: int, node_id: str) -> NoReturn:
    """Write a file for `majula node run`, and make the first token.

    Usually `majula up` writes the file, and starts the node.

    The token is printed once. Default for FILE: majula.yaml.
    """
    run_runner("init", str(file), *(["--force"] if force else []), f"--port={port}", f"--node-id={node_id}")
