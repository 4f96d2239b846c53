"""`majula nodes remove`: shut a machine out of the mesh."""

from __future__ import annotations

import click
import msgspec

from majula.api.cli.help_page import Command
from majula.api.cli.logins import YES, confirm_removal
from majula.api.cli.output import printable
from majula.api.cli.requests import NodeOptions, complete_node, mesh_options, show
from majula.identity.operations import REMOVE, RemoveNodeAnswer, RemoveNodeRequest


@click.command(cls=Command, context_settings={"default_map": {"timeout_s": 15.0}})
@click.argument("name", shell_complete=complete_node)
@YES
@mesh_options
def remove(options: NodeOptions, name: str, yes: bool) -> None:
    """Shut the node NAME out of the mesh for good. Run it at the authority, the node that began the mesh.

    Its links, tunnel connections, transfers and duties end, and no node accepts its key again. Repeat the command to see
    which nodes have confirmed by then, but not after another machine has taken the name: that one would be removed too.
    """
    try:
        request = msgspec.convert({"node_id": name}, RemoveNodeRequest)
    except msgspec.ValidationError:
        raise click.BadParameter(
            f"{name!r} is not the name of a node: `majula nodes --all` lists them", param_hint="NAME"
        ) from None
    confirm_removal(options, name, yes=yes)
    show(options, REMOVE, request, _print)


def _print(answer: RemoveNodeAnswer) -> None:
    click.echo(printable(f"{answer.node_id} is removed (key {', '.join(answer.keys)})"))
    for line in answer.report():
        click.echo(printable(line))
