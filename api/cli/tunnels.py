"""`majula tunnels`: ports of one node that reach services behind another."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Collection, Iterator
from contextlib import suppress
from itertools import count
from typing import TYPE_CHECKING, Any

import click

from majula.api.cli.config import DRY_RUN, show_changes
from majula.api.cli.exits import FAILED, unfinished
from majula.api.cli.lazy import LazyGroup
from majula.api.cli.output import printable
from majula.api.cli.requests import (
    Ending,
    NodeOptions,
    ask,
    connect,
    connect_and_ask,
    mesh_options,
    print_answer,
    run_stoppable,
    show,
)
from majula.errors import InvalidRequest, MajulaError
from majula.system.terminal import command_line
from majula.tunnel import operations as tunnel

if TYPE_CHECKING:
    import majula

_ALL_OF_IPV4 = ("", "*", "0.0.0.0")  # noqa: S104 - the spellings of that host
_NAME_STEM = 116  # leaves room for a suffix within the 128 characters of a name
_PROTOCOL = click.option(
    "--protocol",
    type=click.Choice(("tcp", "udp"), case_sensitive=False),
    default="tcp",
    show_default=True,
    help="What the service speaks. NODE:PORT/udp says the same.",
)


@click.group(cls=LazyGroup, words="tunnels")
def tunnels() -> None:
    """List and change ports that reach services behind other nodes."""


@tunnels.command("add")
@click.argument("listen")
@click.argument("target", metavar="NODE:PORT")
@click.option("--name", default="", metavar="NAME", help="Name of the tunnel. Default: made from node and port.")
@click.option("--proxy-protocol", is_flag=True, help="Tell the service the address of each program, by PROXY protocol version 2.")
@_PROTOCOL
@click.option("--at", default="", metavar="NODE", help="Let this other node listen, for a service of the connected one.")
@DRY_RUN
@mesh_options
def add_tunnel(options: NodeOptions, listen: str, target: str, **more: Any) -> None:
    """Let the port LISTEN reach a service behind NODE, and try it once. The node's file is changed, too.

    LISTEN is a port of 127.0.0.1, or HOST:PORT. A service on another machine than NODE is NODE:HOST:PORT. `majula expose` allows
    it there.

    `:PORT` listens on all IPv4 addresses. For IPv6, add a second tunnel on `[::]:PORT`.
    """
    request = tunnel.TunnelAddRequest(listen, target, **more)
    show(options, tunnel.ADD, request, show_changes)
    if not request.dry_run and not _check(options, request.new_name):
        click.echo(f"The tunnel stays. `majula tunnels remove {request.new_name}` closes its port.", err=True)
    if not request.dry_run:
        asyncio.run(_advise_ipv6(options, request))


@tunnels.command("check")
@click.argument("name")
@mesh_options
def check_tunnel(options: NodeOptions, name: str) -> None:
    """Connect to the service of the tunnel NAME once. The exit code is 1 if that fails."""
    if not _check(options, name):
        sys.exit(FAILED)


def _check(options: NodeOptions, name: str, *, says_success: bool = True) -> bool:
    answer: tunnel.TunnelCheckAnswer = ask(options, tunnel.CHECK, tunnel.TunnelCheckRequest(name))
    if answer.error:
        with unfinished():
            click.echo(_failure(answer), err=True)
    elif says_success and not options.as_json:
        is_udp = answer.protocol == "udp"
        click.echo(
            "no datagram was refused; only a reply shows that the service works" if is_udp else "the service accepts connections"
        )
    return not answer.error


def _failure(answer: tunnel.TunnelCheckAnswer) -> str:
    return f"the service cannot be reached: {printable(answer.error)}"


@tunnels.command("open")
@click.argument("target", metavar="NODE:PORT")
@click.option("--listen", default="", metavar="PORT", help="Port of 127.0.0.1, or HOST:PORT. Default: a free one.")
@click.option("--name", default="", metavar="NAME", help="Name of the tunnel in `tunnels list`.")
@click.option("--keep", is_flag=True, help="Do not wait: the port stays open until `tunnels remove`, or until the node stops.")
@_PROTOCOL
@mesh_options
def open_tunnel(options: NodeOptions, target: str, listen: str, keep: bool, **more: Any) -> None:
    """Open a port that reaches a service behind NODE, until Ctrl-C. Prints its address. The node's file stays as it is.

    `--listen :PORT` listens on all IPv4 addresses, if `tunnel.listen` allows that. For IPv6, open a second tunnel on `[::]:PORT`.
    """
    node, _, service = target.partition(":")
    if not service:
        raise InvalidRequest(f"{target!r} names no service: expected garage:5432 or garage:10.0.0.7:5432")
    if keep:
        request = tunnel.TunnelOpenRequest(node, service, listen, None, **more)
        opened: tunnel.TunnelOpenAnswer = ask(options, tunnel.OPEN, request)
        print_answer(options, opened, lambda _: click.echo(opened.listen))
        with suppress(MajulaError):  # the scope `tunnel:NODE` alone allows no check
            _check(options, opened.name, says_success=False)
        asyncio.run(_advise_ipv6(options, tunnel.TunnelAddRequest(opened.listen, target, **more), opening=("open", "--keep")))
        return

    async def hold() -> None:
        ending = Ending()
        opening = connect(options, on_state=ending.on_state)
        async with opening as client, client.tunnel(node, service, listen=listen, node=options.node, **more) as address:
            print_answer(options, {"listen": address}, lambda _: click.echo(address), is_line=True)
            warning = asyncio.create_task(warn_if_unreachable(client, options.node, address))
            try:
                await _advise_ipv6(options, tunnel.TunnelAddRequest(address, target, **more), opening=("open",))
                await ending.wait()
            finally:
                warning.cancel()

    run_stoppable(hold(), is_endless=True)


async def warn_if_unreachable(client: majula.Client, node: str, address: str) -> bool:
    """Say it if the service of the tunnel at this address cannot be reached. Returns whether that is so."""
    with suppress(MajulaError):  # the scope `tunnel:NODE` alone allows no check; then the first connection shows it
        for line in (await client.ask(tunnel.LIST, tunnel.TunnelsRequest(), node=node)).tunnels:
            if line.listen == address:
                answer = await client.ask(tunnel.CHECK, tunnel.TunnelCheckRequest(line.name), node=node)
                if answer.error:
                    click.echo(_failure(answer), err=True)
                    return True
    return False


async def _advise_ipv6(options: NodeOptions, made: tunnel.TunnelAddRequest, *, opening: tuple[str, ...] = ()) -> None:
    """If a new tunnel listens on all IPv4 addresses, and none has its port for IPv6, print the command for a second one.

    Args:
        opening: the words that open a temporary tunnel; empty: the new one is a rule of the file.
    """
    host, colon, port = made.listen.strip().rpartition(":")
    if not colon or host not in _ALL_OF_IPV4:
        return
    lines = await _visible_tunnels(options)
    listen = f"[::]:{port}"
    _, protocol = tunnel.split_protocol(made.target, made.protocol)
    if any((line.listen, line.protocol, line.at) == (listen, protocol, made.at) for line in lines):
        return
    words = [*opening, made.target, "--listen", listen] if opening else ["add", listen, made.target]
    if made.name or not opening:  # otherwise the node names it after its address
        words += ["--name", _ipv6_name(made.new_name, {line.name for line in lines})]
    command = command_line(["majula", "tunnels", *words, *_repeated_options(options, made)])
    click.echo(f"This tunnel serves only IPv4. For IPv6, also run:\n  {printable(command)}", err=True)
    if opening or made.at:
        node = made.at or options.node or "this node"
        click.echo(f'For that, `tunnel.listen` of {node} must allow {{address: "::", ports: [{port}]}}.', err=True)


async def _visible_tunnels(options: NodeOptions) -> tuple[tunnel.TunnelLine, ...]:
    with suppress(MajulaError):  # the right to change a tunnel does not include the right to list them
        answer: tunnel.TunnelsAnswer = await connect_and_ask(options, tunnel.LIST, tunnel.TunnelsRequest())
        return answer.tunnels
    return ()


def _ipv6_name(first: str, taken: Collection[str]) -> str:
    """A free name for the second tunnel."""
    name = f"{first[:_NAME_STEM]}-ipv6"
    if name not in taken:
        return name
    numbered = (f"{name}-{number}" for number in count(2))
    return next(other for other in numbered if other not in taken)


def _repeated_options(options: NodeOptions, made: tunnel.TunnelAddRequest) -> Iterator[str]:
    """The options with which a second command makes the same kind of tunnel at the same node."""
    if made.protocol != "tcp":
        yield from ("--protocol", made.protocol)
    if made.proxy_protocol:
        yield "--proxy-protocol"
    values = {"--at": made.at, "--node": options.node, "--address": options.address, "--ca": options.ca_file}
    for option, value in values.items():
        if value:
            yield from (option, value)
    if options.token:
        is_source = options.token.startswith(("env:", "file:"))  # otherwise it is the secret itself, from standard input
        yield from ("--token", options.token if is_source else "-")
    if options.plaintext:
        yield "--plaintext"


@tunnels.command("remove")
@click.argument("name")
@DRY_RUN
@mesh_options
def remove_tunnel(options: NodeOptions, name: str, dry_run: bool) -> None:
    """Remove the tunnel NAME and close its port."""
    lines = asyncio.run(_visible_tunnels(options))
    show(options, tunnel.REMOVE, tunnel.TunnelRemoveRequest(name, dry_run), show_changes)
    removed_ports = [_port_of(line) for line in lines if line.name == name]
    for line in lines:
        if line.name != name and _port_of(line) in removed_ports:
            click.echo(printable(f"The tunnel {line.name} still listens on {line.listen}."), err=True)


def _port_of(line: tunnel.TunnelLine) -> tuple[str, str, str]:
    return line.at, line.protocol, line.listen.rpartition(":")[2]
