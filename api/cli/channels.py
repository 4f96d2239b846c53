"""`majula channels`: the addresses where a node listens for other nodes, and those it dials."""

from __future__ import annotations

from typing import Any, Literal

import click

from majula.api.cli.config import DRY_RUN, show_changes
from majula.api.cli.lazy import LazyGroup
from majula.api.cli.logins import YES, confirm_change
from majula.api.cli.numbers import Integer, Real
from majula.api.cli.output import print_table
from majula.api.cli.requests import NodeOptions, mesh_options, node_options, show
from majula.api.cli.values import read_change
from majula.config import operations as config

_SET = click.option(
    "--set",
    "-s",
    "keys",
    multiple=True,
    metavar="KEY=VALUE",
    help="Set a key of the channel, such as tcp.tls=off. May be repeated.",
)


@click.group(cls=LazyGroup, words="channels")
def channels() -> None:
    """List and change where a node listens and which nodes it dials.

    Usually `majula up --public` and `majula join` link the nodes. `majula links` shows the state of each channel.
    """


@channels.command("list")
@mesh_options
def list_channels(options: NodeOptions) -> None:
    """List the channels: where the node listens and what it dials."""
    show(options, config.CHANNELS, config.ChannelsRequest(), _print_channels)


def _print_channels(answer: config.ChannelsAnswer) -> None:
    print_table(
        ("channel", "type", "protocol", "address", "peer", "weight", "connections", "dead after", "tls"),
        (
            (
                line.name,
                line.type,
                line.protocol,
                line.address,
                line.peer_id or "any",
                f"{line.weight:g}",
                line.connections,
                f"{line.dead_after_s:g} s",
                line.tls,
            )
            for line in answer.channels
        ),
    )


@channels.command("add")
@click.argument("type", type=click.Choice(["server", "client"]))
@click.argument("where", metavar="ADDRESS")
@click.option("--name", default="", metavar="NAME", help="Name of the channel. Default: made from its address.")
@click.option(
    "--protocol",
    type=click.Choice(["tcp", "kcp"], case_sensitive=False),
    help="kcp is over UDP, for paths that lose packets. Both ends need the same. Default: tcp.",
)
@click.option("--peer", "peer_id", default="", metavar="NODE", help="The only node accepted there. Default: any.")
@click.option(
    "--weight",
    type=Real(0.01, 1_000),
    metavar="FACTOR",
    default=1.0,
    show_default=True,
    help="Factor for the cost of paths over this channel.",
)
@click.option(
    "--connections",
    type=Integer(1, 16),
    default=1,
    show_default=True,
    help="Connections to one peer. Those after the first carry bulk traffic.",
)
@_SET
@DRY_RUN
@node_options
def add_channel(
    options: NodeOptions,
    *,
    type: Literal["server", "client"],
    where: str,
    protocol: str | None,
    keys: tuple[str, ...],
    **more: Any,
) -> None:
    """Listen for other nodes (server), or dial one (client). ADDRESS is HOST:PORT. The node's file is changed, too.

    Usually `majula join` links a node to its mesh.
    """
    entry = read_change(keys)
    if protocol and entry.setdefault("protocol", protocol) != protocol:
        raise click.UsageError("--protocol and --set name different protocols: give one of them")
    request = config.ChannelAddRequest(type=type, address=where, options=entry or None, **more)
    show(options, config.ADD_CHANNEL, request, show_changes)


@channels.command("change")
@click.argument("name")
@click.option(
    "--set",
    "-s",
    "keys",
    multiple=True,
    required=True,
    metavar="KEY=VALUE",
    help="Set a key of the channel, such as weight=5; null removes it. May be repeated.",
)
@YES
@DRY_RUN
@node_options
def change_channel(options: NodeOptions, name: str, keys: tuple[str, ...], *, yes: bool, dry_run: bool) -> None:
    """Change the channel NAME. Its links are made anew where the address or the protocol changes."""
    request = config.ChannelChangeRequest(name, read_change(keys), dry_run)
    confirm_change(options, config.CHANGE_CHANNEL, request, yes=yes)
    show(options, config.CHANGE_CHANNEL, request, show_changes)


@channels.command("remove")
@click.argument("name")
@YES
@DRY_RUN
@node_options
def remove_channel(options: NodeOptions, name: str, *, yes: bool, dry_run: bool) -> None:
    """Remove the channel NAME. Its links end."""
    request = config.ChannelRemoveRequest(name, dry_run)
    confirm_change(options, config.REMOVE_CHANNEL, request, yes=yes)
    show(options, config.REMOVE_CHANNEL, request, show_changes)
