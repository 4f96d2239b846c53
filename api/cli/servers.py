"""`majula servers`: list the public nodes of a mesh, and add or remove further ones at its authority."""

from __future__ import annotations

from functools import partial

import click
import msgspec
from click.core import ParameterSource

from majula import roles
from majula.api.cli.help_page import Command
from majula.api.cli.lazy import LazyGroup
from majula.api.cli.output import print_table, printable
from majula.api.cli.requests import NodeOptions, ask, mesh_options, print_answer
from majula.errors import Conflict, NotFound
from majula.identity import operations as identity
from majula.operations import Operation

_NAMED = 16


@click.group(cls=LazyGroup, words="servers", invoke_without_command=True)
@mesh_options
def servers(options: NodeOptions) -> None:
    """List the public nodes of the mesh, or add or remove one."""
    context = click.get_current_context()
    if context.invoked_subcommand is None:
        print_answer(options, _ask(options, identity.SERVERS, identity.ServersRequest()), _print_servers)
    elif any(context.get_parameter_source(name) is ParameterSource.COMMANDLINE for name in context.params):
        # The command below does not get them: with an address here, it would change another mesh than the user means.
        raise click.UsageError(f"write the options after `{context.invoked_subcommand}`")


@servers.command(cls=Command)
@click.argument("name")
@click.argument("where", metavar="ADDRESS")
@mesh_options
def add(options: NodeOptions, name: str, where: str) -> None:
    """Tell all members of a further server. Run it at the authority.

    ADDRESS is HOST or HOST:PORT. First make the machine NAME public: `majula join --public ADDRESS`, or `majula up --public
    ADDRESS` if it is a member already. For a listed server, the command changes the address.
    """
    answer = _ask(options, identity.ADD_SERVER, identity.AddServerRequest(_checked(name), where))
    print_answer(options, answer, _print_servers)


@servers.command(cls=Command)
@click.argument("name")
@mesh_options
def remove(options: NodeOptions, name: str) -> None:
    """Take a server off the list. It stays a member. Run it at the authority."""
    answer = _ask(options, identity.REMOVE_SERVER, identity.RemoveServerRequest(_checked(name)))
    print_answer(options, answer, partial(_print_servers, removed=name))


def _checked(name: str) -> str:
    try:
        msgspec.convert(name, identity.NodeId)
    except msgspec.ValidationError:
        raise click.UsageError(f"NAME: expected a node's id, as `majula nodes` lists them, got {name!r}") from None
    return name


def _print_servers(answer: identity.ServersAnswer, *, removed: str = "") -> None:
    if removed:
        click.echo(f"{removed} is no longer a server; `majula nodes remove {removed}` also shuts it out of the mesh")
    rows = ((line.node, line.address or "-", line.state, "yes" if line.is_authority else "no") for line in answer.servers)
    print_table(("server", "address", "state", "authority"), rows)
    if answer.unconfirmed and len(answer.servers) > 1:
        names = ", ".join(answer.unconfirmed[:_NAMED])
        if more := answer.unconfirmed[_NAMED:]:
            names += f" and {len(more)} more"
        click.echo(
            printable(
                f"not stored yet at: {names}; a member that is older than 0.6.0 never stores it, and uses only the first server"
            )
        )


def _ask(options: NodeOptions, operation: Operation, request: msgspec.Struct) -> identity.ServersAnswer:
    """Ask the node, and name the next step for a node that has no such operation."""
    try:
        answer: identity.ServersAnswer = ask(options, operation, request)
    except NotFound as error:
        if error.detail.get("role") == roles.IDENTITY:
            raise Conflict("this node is in no mesh, so it has no servers: begin one with `majula up --public HOST`") from None
        if "operation" in error.detail:
            raise Conflict("the node is too old for further servers: upgrade Majula there, and run `majula restart`") from None
        raise
    return answer
