"""`majula invite` and `majula invites`: make, list and revoke the invites of a mesh, at its authority."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from itertools import chain
from typing import Any

import click
import msgspec
from click.core import ParameterSource

from majula import roles
from majula.api.cli.cluster import EXPIRES
from majula.api.cli.help_page import Command
from majula.api.cli.lazy import LazyGroup
from majula.api.cli.numbers import Integer
from majula.api.cli.output import print_json, print_table, printable
from majula.api.cli.requests import NodeOptions, address_options, ask, mesh_options, print_answer
from majula.config import operations as config
from majula.errors import Conflict, NotFound, PermissionDenied
from majula.identity import operations as identity
from majula.operations import Operation

_BEGIN = "begin a mesh with `majula up --public HOST`"

# Beside an invite, a name reads as that of the invited machine. So it must not decide which mesh is meant.
_authority_options = partial(mesh_options, chooses_connection=False)


@click.command(cls=Command)
@click.argument("name", default="")
@click.option("--uses", type=Integer(1, 10_000), default=1, show_default=True, help="How many machines may join.")
@EXPIRES
@address_options
def invite(options: NodeOptions, name: str, uses: int, expires_in_s: float) -> None:
    """Print an invite, with which another machine joins the mesh.

    Run it where `majula up --public` began the mesh. Then run `majula join` on the other machine, and paste the invite.

    NAME is the name that the machine gets, or a pattern such as 'garage-*'. Without NAME the machine chooses its name, but none
    that has rights of its own at this node. Standard output has only the invite, which is shown once.
    """
    try:
        msgspec.convert(name, identity.InvitedNames)
    except ValueError:
        raise click.UsageError(f"NAME: expected up to 128 letters, digits and ._-, or a pattern with *, got {name!r}") from None
    if name and "*" not in name and uses > 1:
        raise click.UsageError(f"a NAME is for one machine: leave out --uses, or give a pattern such as '{name}-*'")
    document = ask(options, config.SHOW, config.ConfigShowRequest()).document
    if not document.get("public"):
        raise Conflict(_where_to_invite(options, name, uses))
    answer: identity.InviteAnswer = ask(options, identity.INVITE, identity.InviteRequest(expires_in_s, name, uses))
    if not answer.invitation:
        raise Conflict("the section `public` is not in force yet: run `majula restart`")
    if not name:
        _warn_of_patterns(document["mesh"]["remote_policy"], uses)
    if options.as_json:
        print_json(answer)
        return
    click.echo(f"invite for {_invited(name, uses)}, valid until {answer.expires}, id {answer.invite}; keep it secret:", err=True)
    click.echo(answer.invitation)
    click.echo("run this there, and paste the invite:  majula join", err=True)


def _invited(name: str, uses: int) -> str:
    """Who may use an invite, in words."""
    machines = "one machine" if uses == 1 else f"{uses} machines"
    if "*" in name:
        return f"{machines} named {name}"
    return name or machines


def _where_to_invite(options: NodeOptions, name: str, uses: int) -> str:
    """Why this node, which is not public, cannot invite, and which node or command can."""
    with suppress(NotFound, PermissionDenied):  # a single node has no identity, and a token may not show it
        own: identity.IdentityAnswer = ask(options, identity.IDENTITY, identity.IdentityRequest())
        if own.is_authority:
            return "this authority is not public: `majula cluster invite` makes an invite for `majula node join`"
        if own.mode == "authority":
            return identity.only_the_authority(own.authority, identity.invite_command(name, uses))
    return f"this node is not public: invite at the mesh's public node, or {_BEGIN}"


def _warn_of_patterns(rules: list[dict[str, Any]], uses: int) -> None:
    """A machine that chooses its name can avoid a rule that is meant for it."""
    names = chain.from_iterable(rule["nodes"] for rule in rules)
    patterns = [name for name in names if "*" in name and name != "*"]  # no name avoids the rule for all
    if patterns:
        warning = (
            f"note: this invite binds no machine to the rules for {', '.join(dict.fromkeys(patterns))} in mesh.remote_policy;"
            f" `{identity.invite_command(patterns[0], uses)}` admits only such names"
        )
        click.echo(printable(warning), err=True)


@click.group(cls=LazyGroup, words="invites", invoke_without_command=True)
@click.option("--offset", type=Integer(0), default=0, help="Number of lines to skip first.")
@_authority_options
def invites(options: NodeOptions, offset: int) -> None:
    """List the open invites, or revoke one. Run it at the authority, the node that began the mesh."""
    context = click.get_current_context()
    if context.invoked_subcommand is None:
        print_answer(options, _ask_authority(options, identity.INVITES, identity.InvitesRequest(offset)), _print_invites)
    elif any(context.get_parameter_source(name) is ParameterSource.COMMANDLINE for name in context.params):
        # The command below does not get them: with an address here, it would revoke at another node than the user means.
        raise click.UsageError(f"write the options after `{context.invoked_subcommand}`")


def _print_invites(answer: identity.InvitesAnswer) -> None:
    if not answer.of:
        click.echo("no invite is open; `majula invite` makes one")
        return
    rows = (
        (line.invite, line.node_id or "(any)", line.uses_left, line.expires, line.made_by or "-", line.used_by or "-")
        for line in answer.invites
    )
    print_table(("id", "name", "uses left", "expires", "made by", "used by"), rows)
    if answer.of > len(answer.invites):
        click.echo(f"{len(answer.invites)} of {answer.of}; go on with --offset")


@invites.command()
@click.argument("given", metavar="ID")
@_authority_options
def revoke(options: NodeOptions, given: str) -> None:
    """Revoke the invite with this ID for good. The machines that have joined with it stay members."""
    try:
        request = msgspec.convert({"invite": given.strip().strip("\"'")}, identity.RevokeInviteRequest)
    except msgspec.ValidationError:  # the text may be the secret, so it is not repeated
        raise click.UsageError(
            "ID: expected the 16 hexadecimal digits that `majula invites` lists, not a name or a secret"
        ) from None
    print_answer(options, _ask_authority(options, identity.REVOKE_INVITE, request), _print_revoked)


def _print_revoked(line: identity.InviteLine) -> None:
    click.echo(printable(f"invite {line.invite} is revoked"))
    if line.used_by:
        click.echo(printable(f"joined with it: {', '.join(line.used_by)}; only `majula nodes remove NAME` shuts a machine out"))


def _ask_authority(options: NodeOptions, operation: Operation, request: msgspec.Struct) -> Any:
    """Ask the node, and name the next step for a node that has no such operation."""
    try:
        return ask(options, operation, request)
    except NotFound as error:
        if error.detail.get("role") == roles.IDENTITY:
            raise Conflict(f"this node is in no mesh, so it has no invites: {_BEGIN}") from None
        if "operation" in error.detail:
            raise Conflict("the node is too old to list or revoke invites: upgrade the authority, and restart it") from None
        raise
