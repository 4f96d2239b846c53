"""`majula up`, `restart`, `down`, `join`, `backup` and `restore`: the node of this machine. The runner does the work."""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import wraps
from typing import Any, NoReturn

import click

from majula.api.cli import control
from majula.api.cli.help_page import Command
from majula.api.cli.logins import YES, confirm_stop
from majula.api.cli.node import INVITE_SOURCE, run_runner
from majula.api.cli.numbers import PORT, Integer

_SERVICE_HELP = "Start the node at boot, by a systemd unit (a user's unit without root). On macOS and Windows, start it at login."


def _start_options(command: Callable[..., None]) -> Callable[..., None]:
    @click.option("--name", metavar="NAME", help="Name of the node, unique in its mesh. Default: the host's name.")
    @click.option(
        "--port",
        type=PORT,
        metavar="PORT",
        help="Port of 127.0.0.1 for programs and the console. Default: the present one, at first 18080.",
    )
    @click.option("--compact", is_flag=True, help="Use fewer processes, for a small machine. This sets `processes: compact`.")
    @click.option(
        "--single", is_flag=True, help="Use one process, as always on Windows and macOS. This sets `processes: single`."
    )
    @click.option(
        "--metered/--no-metered",
        default=None,
        help="Save data on a line that is paid by the byte, and notice a cut only after a minute. This sets `mesh.metered`.",
    )
    @click.option("--service", is_flag=True, help=_SERVICE_HELP)
    @click.option("--foreground", is_flag=True, help="Run the node in this process, as in a container.")
    @wraps(command)
    def run(**options: Any) -> None:
        if options["service"] and options["foreground"]:
            raise click.UsageError("use either --service or --foreground")
        if options["compact"] and options["single"]:
            raise click.UsageError("use either --compact or --single")
        command(**options)

    return run


@click.command(cls=Command)
@click.option(
    "--public",
    metavar="HOST[:PORT]",
    help=(
        "Begin a mesh, which other machines join at this address. At a member: be a further server of its mesh. The node uses"
        " PORT (18443) and the next one, TCP and UDP."
    ),
)
@click.option("--no-public", is_flag=True, help="Make a further server a plain member again.")
@_start_options
def up(**options: object) -> NoReturn:
    """Start this machine's node in the background. The first time, write its configuration file.

    Without options the node stands alone. With --public it begins a mesh, and `majula invite` invites other machines. A
    member becomes a further server by --public, and prints the command with which the authority tells the other members.

    The command names the file, on Linux ~/.config/majula/majula.yaml, and returns when the node is ready. It restarts a running
    node only if an option changes something, and takes the change back if the node does not come up with it.
    """
    if options["no_public"] and options["public"] is not None:
        raise click.UsageError("use either --public or --no-public")
    run_runner("machine", "up", json.dumps(options))


@click.command(cls=Command)
def restart() -> NoReturn:
    """Restart the node of `up` or `join`, as after an update.

    It is safe over `majula ssh`: the login ends, but the restart goes on. If the node is known not to start again, it keeps
    running.
    """
    run_runner("machine", "restart", "{}")


@click.command(cls=Command)
@click.option("--disable", is_flag=True, help="Also remove the unit of --service, so that the node does not start at boot.")
@YES
def down(yes: bool, **options: object) -> NoReturn:
    """Stop the node of `up` or `join`. It keeps its files, and its place in the mesh."""
    confirm_stop(control.status_of_up, yes=yes)
    run_runner("machine", "down", json.dumps(options))


@click.command(cls=Command, context_settings={"allow_extra_args": True})
@INVITE_SOURCE
@click.option(
    "--public",
    metavar="HOST[:PORT]",
    help="Be a further server of the mesh, at this address. The node uses PORT (18443) and the next one, TCP and UDP.",
)
@click.option("--new-mesh", is_flag=True, help="Leave the present mesh for that of the invite, and keep name, settings and data.")
@_start_options
def join(**options: object) -> NoReturn:
    """Join a mesh with an invite, and start this machine's node.

    The command asks for the invite, which `majula invite` prints at the mesh's first node. The node gets the name in the invite,
    if there is one. The command returns when the node is linked.

    With --public it then prints the command with which the authority tells the other members. With --new-mesh it lists the
    rights that go by names: they pass to whichever machine takes the name in the new mesh.
    """
    if click.get_current_context().args:  # click's own message would repeat the invite
        raise click.UsageError("other users could read an invite in an argument: run `majula join`, which asks for it")
    run_runner("machine", "join", json.dumps(options))


@click.command(cls=Command)
@click.argument("file", type=click.Path(allow_dash=True, readable=False))
@click.option(
    "--config",
    type=click.Path(exists=True, dir_okay=False),
    help="Back up the node of this configuration file. Default: the node of `up` or `join`.",
)
@click.option("--without", multiple=True, metavar="NAME", help="Leave out this store or Raft group. May be repeated.")
def backup(**options: object) -> NoReturn:
    """Write this machine's node into one private archive.

    FILE is a tar file with the configuration, keys, sites, stores and Raft groups; - is standard output. The node may be running
    or stopped. If a part cannot be included, the command names it and exits with 66.
    """
    run_runner("archive", "backup", json.dumps(options))


@click.command(cls=Command)
@click.argument("file", type=click.Path(exists=True, dir_okay=False, allow_dash=True))
@click.option("--check", is_flag=True, help="Only verify the archive and list its contents. No node is started or changed.")
@click.option("--port", type=PORT, metavar="PORT", help="Port of the gateway. Default: that in the archive.")
@click.option("--service", is_flag=True, help=_SERVICE_HELP)
@click.option(
    "--above", type=Integer(0), metavar="REVISION", help="Let Raft groups begin above this revision, if a clock is or was wrong."
)
def restore(check: bool, **options: object) -> NoReturn:
    """Bring a machine back from an archive of `backup`.

    This user must have no node yet, and the old machine must stay off. FILE may be compressed by gzip, bzip2 or xz; - is
    standard input. The command starts the node as `up` does, and prints what is left to do. A cut or damaged archive changes
    nothing.

    --check works for any user on any machine, and needs free space for the unpacked archive in TMPDIR or /var/tmp. It exits
    with 0 if the archive is whole, with 66 if a part is missing or damaged, and with 65 if its node would not run.
    """
    if check:
        if options["service"] or options["port"] is not None or options["above"] is not None:
            raise click.UsageError("--check starts no node: leave out --port, --service and --above")
        run_runner("archive", "check", json.dumps(options["file"]))
    run_runner("archive", "restore", json.dumps(options))
