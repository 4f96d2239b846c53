"""`majula up`, `restart`, `down`, `invite` and `join`: the node of this machine. `majula.runner.machine` does the work."""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import wraps
from typing import Any, NoReturn

import click
import msgspec

from majula.api.cli.cluster import EXPIRES
from majula.api.cli.node import INVITE_SOURCE, run_runner
from majula.api.cli.output import print_json, printable
from majula.api.cli.requests import NodeOptions, ask, node_options
from majula.config import operations as config
from majula.errors import Conflict
from majula.identity import operations as identity


def _start_options(command: Callable[..., None]) -> Callable[..., None]:
    @click.option("--name", metavar="NAME", help="Name of the node, unique in its mesh. Default: the host's name.")
    @click.option("--port", type=click.IntRange(1, 65_535), help="Port of the gateway, on 127.0.0.1. At first 18080.")
    @click.option("--compact", is_flag=True, help="Use fewer processes, for a small machine: sets `processes: compact`.")
    @click.option("--service", is_flag=True, help="Install and enable a systemd unit; without root, a user's unit.")
    @click.option("--foreground", is_flag=True, help="Run the node in this process, as in a container.")
    @wraps(command)
    def run(**options: Any) -> None:
        if options["service"] and options["foreground"]:
            raise click.UsageError("use either --service or --foreground")
        command(**options)

    return run


@click.command()
@click.option(
    "--public",
    metavar="HOST[:PORT]",
    help="Begin a mesh, which other machines join at this address. The node uses PORT (18443) and the next one, TCP and UDP.",
)
@_start_options
def up(**options: object) -> NoReturn:
    """Start this machine's node in the background. The first time, write its file.

    The file is ~/.config/majula/majula.yaml. The command returns when the node is ready. It restarts a running node only if an
    option changes something, and takes the change back if the node does not come up with it.
    """
    run_runner("machine", "up", json.dumps(options))


@click.command()
def restart() -> NoReturn:
    """Restart the node of `up` or `join`, as after an update.

    It is safe over `majula ssh`: the login ends, but the restart goes on. If the node is known not to start again, it keeps
    running.
    """
    run_runner("machine", "restart", "{}")


@click.command()
@click.option("--disable", is_flag=True, help="Also remove the unit of --service, so that the node does not start at boot.")
def down(**options: object) -> NoReturn:
    """Stop the node of `up` or `join`. It keeps its files, and its place in the mesh."""
    run_runner("machine", "down", json.dumps(options))


@click.command(context_settings={"allow_extra_args": True})
@INVITE_SOURCE
@_start_options
def join(**options: object) -> NoReturn:
    """Join a mesh with an invite, and start this machine's node.

    The node has the name in the invite, if there is one. The command returns when the node is linked.
    """
    if click.get_current_context().args:  # click's own message would repeat the invite
        raise click.UsageError("other users could read an invite in an argument: run `majula join`, which asks for it")
    run_runner("machine", "join", json.dumps(options))


@click.command()
@click.argument("name", default="")
@click.option("--uses", type=click.IntRange(1, 10_000), default=1, show_default=True, help="How many machines may join.")
@EXPIRES
@node_options
def invite(options: NodeOptions, name: str, uses: int, expires_in_s: float) -> None:
    """Invite a machine to the mesh of this public node. Without NAME it chooses its name.

    Standard output has only the invite, which is shown once.
    """
    try:
        msgspec.convert(name, identity.AnyNodeId)
    except ValueError:
        raise click.UsageError(f"NAME: expected up to 128 letters, digits and ._-, got {name!r}") from None
    if name and uses > 1:
        raise click.UsageError("a NAME is for one machine: leave out NAME or --uses")
    if not ask(options, config.SHOW, config.ConfigShowRequest(defaults=False)).document.get("public"):
        raise Conflict(
            "this node is not public: invite at the mesh's public node, or begin a mesh with `majula up --public HOST`"
        )
    answer: identity.InviteAnswer = ask(options, identity.INVITE, identity.InviteRequest(expires_in_s, name, uses))
    if not answer.invitation:
        raise Conflict("the section `public` is not in force yet: run `majula restart`")
    if options.as_json:
        print_json(answer)
        return
    whom = printable(name) or ("one machine" if uses == 1 else f"{uses} machines")
    click.echo(f"invite for {whom}, valid until {answer.expires}; keep it secret:", err=True)
    click.echo(answer.invitation)
    click.echo("run this there, and paste the invite:  majula join", err=True)
