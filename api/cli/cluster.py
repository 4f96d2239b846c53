"""`majula cluster`: the authority of a mesh, its invites, and many nodes on one machine."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import NoReturn

import click

from majula.api.cli.lazy import LazyGroup
from majula.api.cli.node import file_argument, run_runner
from majula.api.cli.output import print_json, print_table, printable
from majula.api.cli.requests import NodeOptions, address_options, ask, node_options, show
from majula.api.cli.values import Duration
from majula.errors import Conflict, PermissionDenied
from majula.identity import operations as identity
from majula.system.terminal import command_line

EXPIRES = click.option(
    "--expires",
    "expires_in_s",
    type=Duration(lasts=True, at_least_s=60, at_most_s=31_536_000),
    default=3_600.0,
    show_default="1h",
    help="How long the invite is valid, such as 2d. From one minute to one year.",
)


@click.group(cls=LazyGroup, words="cluster")
def cluster() -> None:
    """Make a mesh from files, or run a whole mesh on this machine.

    Usually `majula up --public HOST` begins a mesh, and `majula invite` invites a machine.
    """


@cluster.command("init")
@click.argument("config", required=False, type=click.Path(path_type=Path))
def init_cluster(config: Path | None) -> NoReturn:
    """Make the node of the file CONFIG the authority of a new mesh.

    Usually `majula up --public HOST` does this.

    The authority is the node that admits the others. It must not run meanwhile. Default for CONFIG: ./majula.yaml, else the
    built-in configuration.
    """
    run_runner("authority", *file_argument(config))


@cluster.command()
@click.argument("folder", type=click.Path(exists=True, path_type=Path))
@click.option(
    "--data",
    type=click.Path(file_okay=False, path_type=Path),
    help="Directory for the data of the nodes. Default: ./majula-clusters/NAME. A new directory makes a new mesh.",
)
def up(folder: Path, data: Path | None) -> NoReturn:
    """Run a node for each file *.yaml in FOLDER on this machine. Ctrl-C drains them all.

    Usually a machine has one node, which `majula up` starts.

    The first start makes the secrets, keys and certificates that the files name. Each node uses a copy of its file below --data:
    changes at run time go to the copy, and are lost when the file in FOLDER changes. FOLDER itself is never changed. When a node
    ends by itself, the command reports it and the others go on. The exit code is that of the first node that failed.
    """
    run_runner("cluster", str(folder), *([] if data is None else ["--data", str(data)]))


@cluster.command()
@EXPIRES
@click.option("--node", "node_id", default="", metavar="NAME", help="Only a node with this name, or pattern, may use the invite.")
@address_options
def invite(options: NodeOptions, expires_in_s: float, node_id: str) -> None:
    """Make an invite for `majula node join`, at the authority.

    Usually `majula invite` makes an invite, for `majula join`.

    It admits one node. Standard output has only the invite, which is shown once.
    """
    answer: identity.InviteAnswer = ask(options, identity.INVITE, identity.InviteRequest(expires_in_s, node_id))
    if options.as_json:
        print_json(answer)
        return
    whom = printable(answer.node_id) if answer.node_id else "one node"
    click.echo(f"invite {answer.invite} for {whom}, until {answer.expires}; it is shown only once", err=True)
    click.echo(answer.secret)


@cluster.command()
@click.argument("nodes", nargs=-1, metavar="[NAME]...")
@click.option("--all", "unexpired", is_flag=True, help="Confirm every member whose certificate has not expired.")
@node_options
def confirm(options: NodeOptions, nodes: tuple[str, ...], *, unexpired: bool) -> None:
    """Let members renew their certificates, at the authority.

    Members that joined under a former version, or before the authority was restored from a backup, need this once. Confirm only
    machines that are still yours. Without arguments it lists the members that wait.
    """
    try:
        show(options, identity.CONFIRM, identity.ConfirmRequest(nodes, unexpired), _print_confirmed)
    except Conflict:
        # A member that still runs 0.2.0 advises `cluster init`, which would begin another mesh.
        with suppress(PermissionDenied):
            own: identity.IdentityAnswer = ask(options, identity.IDENTITY, identity.IdentityRequest())
            if own.mode == "authority" and not own.is_authority:
                command = command_line(("majula", "cluster", "confirm", *nodes, *(("--all",) if unexpired else ())))
                raise Conflict(identity.only_the_authority(own.authority, command)) from None
        raise


def _print_confirmed(answer: identity.ConfirmAnswer) -> None:
    if answer.confirmed:
        click.echo(printable(f"confirmed: {', '.join(answer.confirmed)}"))
    if not answer.waiting:
        click.echo("no member waits for confirmation")
        return
    lines = ((member.node, member.fingerprint, member.certificate_expires) for member in answer.waiting)
    print_table(["waiting", "fingerprint", "certificate expires"], lines)
    click.echo("For a machine that is still yours: majula cluster confirm NAME. For any other: majula nodes remove NAME.")
