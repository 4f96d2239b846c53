"""How a command gets the password of a proxy. It is never an argument: everybody on the machine can read those."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable
from typing import Any

import click

from majula.api.cli.values import read_line
from majula.errors import InvalidRequest
from majula.proxy.operations import DEFAULT_USER
from majula.system.terminal import is_terminal


def password_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add `--password` and `--user`. The command gets `user`, and `asks_password`: whether to call `read_password`."""
    password = click.option(
        "--password",
        "asks_password",
        is_flag=True,
        help="Visitors need a password. It is asked for, or read from the first line of standard input.",
    )
    user = click.option(
        "--user",
        default="",
        metavar="NAME",
        help=f"The user name of visitors. Default: {DEFAULT_USER}. Without --password, the present password stays.",
    )
    return password(user(command))


def read_password() -> str:
    """Ask twice at a terminal, without echo; otherwise take a line of standard input. Raises InvalidRequest."""
    if is_terminal(sys.stdin):
        text: str = click.prompt("Password for visitors", hide_input=True, confirmation_prompt=True, err=True)
    else:
        text = read_line().removesuffix("\n").removesuffix("\r")
        if not text:
            raise InvalidRequest("standard input is empty, and --password reads the password from it")
        if "\ufffd" in text:
            raise InvalidRequest("the password on standard input is not UTF-8 text")
    return text


def tell_user(user: str, urls: Iterable[str]) -> None:
    """Say on standard error how visitors log in. user: the name in the stored entry; empty: it has no password."""
    if user:
        click.echo(f"Visitors log in as {user}.", err=True)
        if any(url.startswith("http:") for url in urls):
            click.echo("Without HTTPS, others on their way can read the password.", err=True)
