"""`clients`, `topics`, `services`, `events`, `metrics`, `audit`: what a node knows and what has happened in it."""

from __future__ import annotations

import asyncio
import sys

import click

from majula.api.cli.help_page import Command
from majula.api.cli.lazy import LazyGroup
from majula.api.cli.numbers import Integer
from majula.api.cli.output import named_values, print_json, print_table, rate, size
from majula.api.cli.requests import (
    Ending,
    NodeOptions,
    connect,
    mesh_options,
    node_options,
    print_answer,
    show,
    warn_of_wildcards,
)
from majula.auth import operations as auth
from majula.routing import operations as routing
from majula.rpc import operations as rpc
from majula.telemetry import operations as telemetry
from majula.topics import operations as topics_operations

_LIMIT = click.option("--limit", type=Integer(1, 1_024), default=1_024, help="Maximum number of lines.")
_OFFSET = click.option("--offset", type=Integer(0), default=0, help="Number of lines to skip first.")


@click.group(cls=LazyGroup, words="clients", invoke_without_command=True)
@click.option("--client", default="", metavar="ID", help="Only this client.")
@_LIMIT
@_OFFSET
@click.option("--watch", is_flag=True, help="Repeat each second until Ctrl-C.")
@mesh_options
def clients(options: NodeOptions, client: str, limit: int, offset: int, watch: bool) -> None:
    """List the connected clients with their rates and queues."""
    if click.get_current_context().invoked_subcommand is not None:
        return
    request = routing.ClientsRequest(client=client, node=options.node, offset=offset, limit=limit)
    show(options, routing.CLIENTS, request, _print_clients, watch=watch)


def _print_clients(answer: routing.ClientsAnswer) -> None:
    print_table(
        ("client", "gateway", "surface", "token", "in", "out", "waits", "dropped", "slow"),
        (
            (
                line.client,
                line.gateway,
                line.surface,
                line.token,
                rate(line.received_per_s),
                rate(line.sent_per_s),
                size(line.waiting_bytes),
                line.dropped_messages,
                line.is_slow,
            )
            for line in answer.clients
        ),
    )
    _print_rest(len(answer.clients), answer.of)


@click.command(cls=Command)
@click.argument("pattern", required=False, default="")
@_LIMIT
@_OFFSET
@mesh_options
def topics(options: NodeOptions, pattern: str, limit: int, offset: int) -> None:
    """List the topics with subscribers or a retained value. PATTERN selects the topics that match it."""
    warn_of_wildcards(pattern)
    request = topics_operations.TopicsRequest(pattern=pattern, offset=offset, limit=limit)
    show(options, topics_operations.LIST, request, _print_topics)


def _print_topics(answer: topics_operations.TopicsAnswer) -> None:
    print_table(
        ("topic", "pattern", "subscribers at", "queue groups", "retained"),
        (
            (
                line.topic,
                line.pattern,
                (*line.subscribers, *line.nodes),
                line.queues,
                size(line.retained_bytes) if line.retained_bytes else "",
            )
            for line in answer.topics
        ),
    )
    _print_rest(len(answer.topics), answer.of)


def _print_rest(shown: int, of: int) -> None:
    if of > shown:
        click.echo(f"{shown} of {of}; go on with --offset")


@click.command(cls=Command)
@click.argument("function", required=False, default="")
@click.option("--provider", default="", metavar="ID", help="Only functions of this client; init means the node itself.")
@click.option("--limit", type=Integer(0), default=0, show_default="all", help="Maximum number of lines.")
@_OFFSET
@mesh_options
def services(options: NodeOptions, function: str, provider: str, limit: int, offset: int) -> None:
    """List the functions that programs offer. With --node, it lists only those on that node.

    If a provider is held back, because it keeps failing beside a sound one, a further column says why.

    Every node also has functions of its own, with the provider init. Only the node that answers lists its own ones; --node names
    another node.
    """
    request = rpc.ServicesRequest(provider=provider, node=options.node, function=function, offset=offset, limit=limit)
    show(options, rpc.SERVICES, request, _print_services)


def _print_services(answer: rpc.ServicesAnswer) -> None:
    columns = ["function", "provider", "node", "parameters", "note"]
    rows = [_service_row(service) for service in answer.services]
    first = []
    if any(service.held_back for service in answer.services):
        columns.append("held back")
        rows = [(*row, service.held_back) for row, service in zip(rows, answer.services, strict=True)]
        first = ["function", "provider", "node", "held back"]
    print_table(columns, rows, first=first)
    _print_rest(len(answer.services), answer.of)


def _service_row(service: rpc.Service) -> tuple[str, ...]:
    parameters = " ".join(f"{field.name}:{field.type}" for field in service.parameters)
    return service.name, service.provider, service.node, parameters, service.note


@click.command(cls=Command)
@click.argument("name", required=False, default="")
@click.option("--follow", "-f", is_flag=True, help="Go on with new events until Ctrl-C.")
@click.option("--limit", type=Integer(1, 1_024), default=64, show_default=True, help="Maximum number of past events.")
@mesh_options
def events(options: NodeOptions, name: str, follow: bool, limit: int) -> None:
    """Show the last events of the node. NAME selects events and may be a pattern such as client.*."""
    request = telemetry.EventsRequest(name=name, limit=limit)
    if follow:
        asyncio.run(_follow(options, request))
    else:
        warn_of_wildcards(name)
        show(options, telemetry.EVENTS, request, print_events)


async def _follow(options: NodeOptions, request: telemetry.EventsRequest) -> None:
    ending = Ending(subscribes=True)
    async with connect(options, on_state=ending.on_state) as client:
        # Subscribe first: an event that happens meanwhile is printed twice, and never missed.
        subscription = await client.subscribe(f"$SYS.{request.name or '>'}")
        past = await client.ask(telemetry.EVENTS, request, node=options.node, timeout_s=options.timeout_s)
        print_answer(options, past, print_events)
        wanted = options.node or client.node_id
        async for message in subscription:
            # Events of other nodes come on the same topics.
            if isinstance(message.payload, dict) and message.payload.get("node", wanted) != wanted:
                continue
            name = message.topic.removeprefix("$SYS.")
            if isinstance(message.payload, dict) and telemetry.is_about_command(name, message.payload.get("fields", {})):
                continue
            print_json({"name": name, "fields": message.payload}, is_line=True)
            sys.stdout.flush()
        await ending.wait()  # raises why the client has closed


def print_events(answer: telemetry.EventsAnswer | telemetry.FlightAnswer) -> None:
    rows = ((line.at, line.name, line.role, named_values(line.fields)) for line in answer.events)
    print_table(("at", "event", "role", "fields"), rows)


@click.command(cls=Command)
@mesh_options
def metrics(options: NodeOptions) -> None:
    """Print the metrics of the node in the Prometheus text format."""
    show(options, telemetry.METRICS, telemetry.MetricsRequest(), lambda answer: click.echo(answer.text, nl=False))


@click.command(cls=Command)
@click.option("--limit", type=Integer(1, 1_024), default=100, show_default=True, help="Maximum number of entries.")
@click.option("--before", type=Integer(0), metavar="NUMBER", default=0, help="Only entries before this number.")
@node_options
def audit(options: NodeOptions, limit: int, before: int) -> None:
    """Show who changed what at the node, from its audit log."""
    show(options, auth.AUDIT, auth.AuditRequest(before=before, limit=limit), _print_audit)


def _print_audit(answer: auth.AuditAnswer) -> None:
    rows = ((entry.number, entry.at, entry.who, entry.what, named_values(entry.detail)) for entry in answer.entries)
    print_table(("number", "at", "who", "what", "detail"), rows)
