"""`majula top`: the nodes and links of the mesh, refreshed each second."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager
from shutil import get_terminal_size
from typing import Any

import click

from majula.api.cli.help_page import Command
from majula.api.cli.mesh import LINK_COLUMNS, NODE_COLUMNS, link_row, node_row
from majula.api.cli.output import draw, print_json, print_table, printable, size, table
from majula.api.cli.requests import NodeOptions, connect, mesh_options
from majula.api.cli.values import Duration
from majula.errors import MajulaError
from majula.routing import operations as routing
from majula.system.terminal import is_terminal


@click.command(cls=Command)
@click.option("--once", is_flag=True, help="Print the tables once and end.")
@click.option(
    "--interval", "interval_s", type=Duration(lasts=True), default=1.0, show_default="1s", help="Time between two refreshes."
)
@mesh_options
def top(options: NodeOptions, once: bool, interval_s: float) -> None:
    """Show the load of all nodes and the rates of the links, live. The links are those of the node that answers. Ctrl-C ends it.

    Without a terminal, or with --json, each refresh is printed below the one before.
    """
    try:
        asyncio.run(_top(options, once=once, interval_s=interval_s))
    except KeyboardInterrupt:
        if once:  # else Ctrl-C is the normal end
            raise


async def _top(options: NodeOptions, *, once: bool, interval_s: float) -> None:
    is_screen = is_terminal(sys.stdout) and not options.as_json and not once
    async with AsyncExitStack() as stack:
        client = await stack.enter_async_context(connect(options))
        nodes, links = await _fetch(client, options)
        if is_screen:
            stack.enter_context(_screen())
        error: MajulaError | None = None
        while True:
            if is_screen:
                _draw(nodes, links, error)
            elif options.as_json:
                print_json({"nodes": nodes.nodes, "links": links.links}, is_line=not once)
            else:
                _print(nodes, links, error)
            if once:
                return
            sys.stdout.flush()
            await asyncio.sleep(interval_s)
            try:
                nodes, links = await _fetch(client, options)
                error = None
            except MajulaError as caught:
                error = caught  # the client connects again by itself


async def _fetch(client: Any, options: NodeOptions) -> tuple[routing.NodesAnswer, routing.LinksAnswer]:
    nodes = await client.ask(routing.NODES, routing.NodesRequest(), node=options.node, timeout_s=options.timeout_s)
    links = await client.ask(routing.LINKS, routing.LinksRequest(), node=options.node, timeout_s=options.timeout_s)
    return nodes, links


def headline(nodes: Sequence[routing.NodeLine], links: Iterable[routing.LinkLine]) -> str:
    """The state of the mesh in one line."""
    own = next((line.node for line in nodes if line.is_self), "")
    up = [line for line in links if line.state == "up"]
    sent = sum(line.sent_bytes_per_s for line in up)
    received = sum(line.received_bytes_per_s for line in up)
    reachable = sum(1 for line in nodes if line.is_reachable and line.health != "silent")
    return f"{own}: {reachable} of {len(nodes)} nodes, {len(up)} links up, out {size(sent)}/s, in {size(received)}/s"


def _print(nodes: routing.NodesAnswer, links: routing.LinksAnswer, error: MajulaError | None) -> None:
    click.echo(printable(_error_line(error) if error else headline(nodes.nodes, links.links)))
    click.echo()
    print_table(NODE_COLUMNS, map(node_row, nodes.nodes))
    click.echo()
    print_table(LINK_COLUMNS, map(link_row, links.links))
    click.echo()


def _error_line(error: MajulaError) -> str:
    return f"no answer: {error.message} [{error.code}]; the last answer was:"


@contextmanager
def _screen() -> Iterator[None]:
    """A screen of its own, without a cursor; the former one comes back afterwards."""
    draw("\x1b[?1049h\x1b[?25l")
    try:
        yield
    finally:
        draw("\x1b[?25h\x1b[?1049l")


def _draw(nodes: routing.NodesAnswer, links: routing.LinksAnswer, error: MajulaError | None) -> None:
    """Draw over the screen before, as much as the terminal has room for."""
    width, height = get_terminal_size()
    first = printable(_error_line(error) if error else headline(nodes.nodes, links.links))
    first = click.style(first, bold=True, fg="red" if error else None)
    lines = [first, "", *table(NODE_COLUMNS, map(node_row, nodes.nodes), width)]
    lines += ["", *table(LINK_COLUMNS, map(link_row, links.links), width)]
    draw("\x1b[H" + "".join(f"{line}\x1b[K\n" for line in lines[: height - 1]) + "\x1b[J")
