"""`majula token`: make, list, show and revoke tokens."""

from __future__ import annotations

import os
import sys
from pathlib import Path

import click
from msgspec.structs import replace

from majula.api.cli.exits import TOO_LATE, unfinished
from majula.api.cli.lazy import LazyGroup
from majula.api.cli.numbers import Integer, Real
from majula.api.cli.output import print_fields, print_json, print_table, printable
from majula.api.cli.requests import (
    NodeOptions,
    ask,
    connect_and_ask,
    node_options,
    print_answer,
    run_stoppable,
    show,
    warn_of_wildcards,
)
from majula.api.cli.values import Duration
from majula.auth import operations as auth
from majula.errors import Conflict, InvalidRequest
from majula.system import files


@click.group(cls=LazyGroup, words="token")
def token() -> None:
    """Make, list, show and revoke the tokens of programs."""


@token.command()
@click.option(
    "--scope",
    "-s",
    "scopes",
    multiple=True,
    required=True,
    metavar="SCOPE",
    help="A right of the token: 'publish:weather.>' allows, '-publish:weather.>' denies. May be repeated.",
)
@click.option("--note", default="", help="Purpose of the token.")
@click.option(
    "--client", "clients", metavar="ID", multiple=True, help="A client id that it may use. May be repeated. Default: all."
)
@click.option(
    "--expires",
    "expires_in_s",
    type=Duration(lasts=True),
    default=0.0,
    show_default="never",
    help="How long it is valid, such as 30d.",
)
@click.option("--single-use", is_flag=True, help="The token can open one session only.")
@click.option(
    "--messages-per-s", type=Real(0), metavar="RATE", default=0.0, help="Limit for all its sessions together. Default: no limit."
)
@click.option(
    "--bytes-per-s", type=Real(0), metavar="RATE", default=0.0, help="Limit for all its sessions together. Default: no limit."
)
@click.option(
    "--output",
    "-o",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Write the secret to this new file, readable only by you.",
)
@node_options
@unfinished()
def create(
    options: NodeOptions,
    *,
    output: Path | None,
    scopes: tuple[str, ...],
    note: str,
    clients: tuple[str, ...],
    expires_in_s: float,
    single_use: bool,
    messages_per_s: float,
    bytes_per_s: float,
) -> None:
    """Make a token. Its secret is shown once: alone on standard output, or in the file of --output."""
    for scope in scopes:
        warn_of_wildcards(scope.partition(":")[2])
    file = None if output is None else _new_file(output)
    request = auth.TokenCreateRequest(
        scopes=scopes,
        note=note,
        clients=clients or ("*",),
        expires_in_s=expires_in_s,
        single_use=single_use,
        messages_per_s=messages_per_s,
        bytes_per_s=bytes_per_s,
    )
    try:
        answer: auth.TokenCreateAnswer = run_stoppable(connect_and_ask(options, auth.CREATE, request))
    except BaseException:
        if file is not None:
            os.close(file)
            os.unlink(str(output))
        raise
    if file is not None:
        with open(file, "w", encoding="ascii", newline="") as opened:
            opened.write(answer.secret + "\n")
        answer = replace(answer, secret="")
    if options.as_json:
        print_json(answer)
        return
    until = f", until {answer.token.expires}" if answer.token.expires else ""
    where = "it is shown only once" if output is None else f"its secret is in {output}"
    click.echo(f"{answer.token.id}: {' '.join(answer.token.scopes)}{until}; {printable(where)}", err=True)
    if output is None:
        click.echo(answer.secret)


def _new_file(path: Path) -> int:
    """Create the file before the token: a secret that cannot be written would be lost.

    Raises:
        Conflict: the file exists.
        InvalidRequest: the file cannot be created.
    """
    try:
        return files.create_secret(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL)
    except FileExistsError:
        raise Conflict(f"{path} exists; name another file, or remove it") from None
    except OSError as error:
        raise InvalidRequest(f"{path} cannot be written: {error.strerror}") from None


@token.command("list")
@click.option("--offset", type=Integer(0), default=0, help="Number of lines to skip first.")
@node_options
def list_tokens(options: NodeOptions, offset: int) -> None:
    """List the tokens, without their secrets."""
    show(options, auth.LIST, auth.TokensRequest(offset=offset), _print_tokens)


def _print_tokens(answer: auth.TokensAnswer) -> None:
    print_table(
        ("token", "state", "scopes", "clients", "expires", "last used", "note"),
        (
            (line.id, line.state, line.scopes, line.clients, line.expires or "never", line.last_used or "-", line.note)
            for line in answer.tokens
        ),
    )
    if answer.of > len(answer.tokens):
        click.echo(f"{len(answer.tokens)} of {answer.of}; go on with --offset")


@token.command("show")
@click.argument("token")
@node_options
def show_token(options: NodeOptions, token: str) -> None:
    """Show the token with the id TOKEN, without its secret."""
    show(options, auth.SHOW, auth.TokenRequest(token), _print_token)


@token.command()
@click.argument("token")
@node_options
@unfinished()
def revoke(options: NodeOptions, token: str) -> None:
    """Revoke the token with the id TOKEN for good.

    Its sessions, temporary tunnels, transfers, mapped paths and candidates at this node end. What it has stored, or started at
    other nodes, stays and is listed as `kept`. The exit code is 7 if a role is `unconfirmed`. A token that the configuration
    declares cannot be revoked: remove it there.
    """
    answer: auth.RevokedToken = ask(options, auth.REVOKE, auth.TokenRequest(token))
    print_answer(options, answer, _print_revoked)
    if answer.unconfirmed:
        sys.exit(TOO_LATE)


def _print_revoked(answer: auth.RevokedToken) -> None:
    fields = [(name, getattr(answer, name)) for name in auth.TokenLine.__struct_fields__]
    fields += [("kept", thing) for thing in answer.kept]
    fields += [("unconfirmed", f"{role} ends what the token has started when it is back") for role in answer.unconfirmed]
    if answer.not_stored:
        fields.append(("not_stored", f"{answer.not_stored}: until the node has stored the revocation, a restart would undo it"))
    print_fields(fields)


def _print_token(line: auth.TokenLine) -> None:
    print_fields((name, getattr(line, name)) for name in line.__struct_fields__)
