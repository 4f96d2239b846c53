"""`signaling`, `netcheck`, `connect`: nodes behind NATs, and their server."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import NoReturn

import click
from msgspec.structs import asdict

from majula.api.cli.control import find_server
from majula.api.cli.help_page import Command
from majula.api.cli.lazy import LazyGroup
from majula.api.cli.node import run_runner
from majula.api.cli.output import milliseconds, print_fields, print_table, printable, share, size
from majula.api.cli.requests import NodeOptions, ask, complete_node, mesh_options, node_options, print_answer, show
from majula.errors import MajulaError
from majula.routing.operations import LinkLine
from majula.rpc.operations import SERVICES, Service, ServicesAnswer, ServicesRequest
from majula.signaling import operations
from majula.wire.reserved import store_of

_NATS = {
    "stable": "stable: one public port for both ports of the server",
    "changing": "changing: another public port for each destination",
    "blocked": "not known without UDP",
}
_BUILT_IN = ("init", "raft")
# All functions of a large mesh would not fit into one answer.
_PAGE_SERVICES = 500
# A table shows so many names in a cell, and `--json` has all.
_MAX_SHOWN = 8


class _OfferingNode(operations.RegisteredLine, frozen=True):
    """A registered node, with the names of what it offers."""

    functions: list[str]
    stores: list[str]


class _OfferingNodes(operations.RegisteredAnswer, frozen=True):
    """All registered nodes."""

    nodes: tuple[_OfferingNode, ...]


@click.group(cls=LazyGroup, words="signaling")
def signaling() -> None:
    """Run a signaling server for nodes behind NATs; list its nodes.

    Usually the node of `majula up --public HOST` is the signaling server of its mesh.
    """


@signaling.command("run")
@click.argument("file", required=False, type=click.Path(path_type=Path))
def run_server(file: Path | None) -> NoReturn:
    """Run a signaling server in the foreground. Without FILE it listens on 127.0.0.1:8080.

    Usually the node of `majula up --public HOST` is the signaling server of its mesh.

    `majula config template signaling` prints a FILE with every setting.
    """
    run_runner("signaling", *([] if file is None else [str(file)]))


@signaling.command("nodes")
@node_options
def list_nodes(options: NodeOptions) -> None:
    """List the nodes that are registered at a signaling server. Run it on the server's machine, as its user.

    A server that is a node of the mesh also lists the functions and stores that each node offers. If a separate server runs
    on the same machine, that one answers, unless --node names the other.
    """
    lines: list[operations.RegisteredLine] = []
    options = options._replace(address=options.address or find_server())
    while True:
        page: operations.RegisteredAnswer = ask(options, operations.NODES, operations.RegisteredRequest(offset=len(lines)))
        lines += page.nodes
        if len(lines) >= page.of:
            break

    offered = _offered_names(options)
    nodes = tuple(_with_offers(line, offered.get(line.node, set())) for line in lines)
    print_answer(options, _OfferingNodes(nodes, len(nodes), page.key), _print_nodes)


def _offered_names(options: NodeOptions) -> dict[str, set[str]]:
    """Return the names of the functions that the server knows, by node. A server outside the mesh knows none."""
    services: list[Service] = []
    try:
        while True:
            page: ServicesAnswer = ask(options, SERVICES, ServicesRequest(offset=len(services), limit=_PAGE_SERVICES))
            services += page.services
            if len(services) >= page.of:
                break
    except MajulaError as error:
        # The list of nodes is of use without them.
        click.echo(f"warning: functions and stores are not listed: {printable(error.message)}", err=True)
        return {}

    offered: dict[str, set[str]] = {}
    for service in services:
        # Every node has these providers, but the server lists only its own.
        if service.provider not in _BUILT_IN:
            offered.setdefault(service.node, set()).add(service.name)
    return offered


def _with_offers(line: operations.RegisteredLine, names: set[str]) -> _OfferingNode:
    functions = [name for name in names if not store_of(name)]
    stores = {store_of(name) for name in names if store_of(name)}
    return _OfferingNode(**asdict(line), functions=sorted(functions), stores=sorted(stores))


def _first_names(names: Sequence[str]) -> str:
    shown = " ".join(names[:_MAX_SHOWN])
    if len(names) > _MAX_SHOWN:
        return f"{shown} and {len(names) - _MAX_SHOWN:,} more"
    return shown


def _print_nodes(answer: _OfferingNodes) -> None:
    print_table(
        (
            "node",
            "state",
            "since",
            "from",
            "public",
            "nat",
            "rtt",
            "loss",
            "relayed",
            "version",
            "capabilities",
            "functions",
            "stores",
        ),
        (
            (
                line.node,
                line.state,
                line.since,
                line.address,
                line.public,
                line.nat,
                milliseconds(line.rtt_ms),
                share(line.loss),
                size(line.relayed_bytes),
                line.version,
                line.offers,
                _first_names(line.functions),
                _first_names(line.stores),
            )
            for line in answer.nodes
        ),
        first=("node", "state", "functions", "stores"),
    )


@click.command(cls=Command)
@mesh_options
def netcheck(options: NodeOptions) -> None:
    """Measure whether UDP passes, and the node's kind of NAT.

    The node needs a signaling server: it has one after `majula join`, or by the key `signaling_server`.
    """
    show(options, operations.NETCHECK, operations.NetcheckRequest(), _print_netcheck)


def _print_netcheck(answer: operations.NetcheckAnswer) -> None:
    silent = "no answer: a firewall here or at the server drops it" if answer.nat == "blocked" else "no answer"
    print_fields(
        [
            ("server", answer.server),
            ("round trip", milliseconds(answer.rtt_ms)),
            ("udp", f"passes, {share(answer.loss)} lost" if answer.udp else silent),
            ("public address", answer.public),
            ("local addresses", ", ".join(answer.local)),
            ("nat", _NATS.get(answer.nat, answer.nat)),
            ("direct links to", answer.direct_with),
        ]
    )


@click.command(cls=Command)
@click.argument("target", metavar="NODE", shell_complete=complete_node)
@mesh_options
def connect(options: NodeOptions, target: str) -> None:
    """Link to NODE through the signaling server. The link lasts until this node stops, or until `majula links disconnect`."""
    show(options, operations.CONNECT, operations.ConnectNodeRequest(target), _print_link)


def _print_link(line: LinkLine) -> None:
    reason = f": {line.reason}" if line.reason else ""
    click.echo(printable(f"linked to {line.peer} by channel {line.channel}, {line.way}{reason}"))
