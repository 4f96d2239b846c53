"""`majula debug` and `majula log`: stacks, tasks, queues and messages of a role, and its log level."""

from __future__ import annotations

import sys

import click

from majula.api.cli.exits import FAILED
from majula.api.cli.lazy import LazyGroup
from majula.api.cli.monitoring import print_events
from majula.api.cli.numbers import Integer
from majula.api.cli.output import print_table, printable, size
from majula.api.cli.requests import NodeOptions, ask, mesh_options, print_answer, show
from majula.api.cli.values import Duration
from majula.telemetry import operations as telemetry


@click.group(cls=LazyGroup, words="debug")
def debug() -> None:
    """Show the stacks, tasks, queues or messages of a part of a node.

    The parts of a node are its roles, such as router. `majula status` lists them.
    """


@debug.command()
@click.argument("role")
@mesh_options
def stacks(options: NodeOptions, role: str) -> None:
    """Print the stack of each thread in the process of ROLE."""
    show(options, telemetry.STACKS, telemetry.RoleRequest(role), _print_stacks)


def _print_stacks(answer: telemetry.StacksAnswer) -> None:
    click.echo(f"{answer.role}, pid {answer.pid}")
    for thread in answer.threads:
        click.echo("\n" + "\n".join(map(printable, thread.splitlines())))


@debug.command()
@click.argument("role")
@mesh_options
def tasks(options: NodeOptions, role: str) -> None:
    """List the asyncio tasks of ROLE."""
    show(options, telemetry.TASKS, telemetry.RoleRequest(role), _print_tasks)


def _print_tasks(answer: telemetry.TasksAnswer) -> None:
    print_table(("task", "state", "where"), ((line.name, line.state, line.where) for line in answer.tasks))
    if answer.of > len(answer.tasks):
        click.echo(f"{len(answer.tasks)} of {answer.of}")


@debug.command()
@click.argument("role")
@mesh_options
def queues(options: NodeOptions, role: str) -> None:
    """List the queues of ROLE with their limits."""
    show(options, telemetry.QUEUES, telemetry.RoleRequest(role), _print_queues)


def _print_queues(answer: telemetry.QueuesAnswer) -> None:
    print_table(
        ("queue", "messages", "bytes", "bound"),
        ((line.name, line.messages, size(line.bytes), size(line.limit_bytes)) for line in answer.queues),
    )


@debug.command()
@click.argument("role")
@click.option(
    "--for",
    "for_s",
    type=Duration(lasts=True, at_most_s=60),
    default=5.0,
    show_default="5s",
    help="How long to listen, at most 60s.",
)
@click.option("--limit", type=Integer(1, 1_024), default=256, show_default=True, help="Maximum number of messages.")
@mesh_options
def tap(options: NodeOptions, role: str, for_s: float, limit: int) -> None:
    """Record the messages of ROLE for some seconds. Payloads are never shown."""
    extended = options._replace(timeout_s=options.timeout_s + for_s)
    show(extended, telemetry.TAP, telemetry.TapRequest(role, for_s, limit), _print_tap)


def _print_tap(answer: telemetry.TapAnswer) -> None:
    print_table(
        ("s", "way", "peer", "message", "bytes"),
        ((f"{line.at_s:.6f}", line.direction, line.peer, line.message, line.bytes) for line in answer.lines),
    )
    if answer.skipped:
        click.echo(f"{answer.skipped} more were not kept")


@debug.command()
@mesh_options
def flight(options: NodeOptions) -> None:
    """Print the flight recorder, and write it to a file of the node. It has the events of the last minutes."""
    answer: telemetry.FlightAnswer = ask(options, telemetry.FLIGHT, telemetry.FlightRequest())
    print_answer(options, answer, print_events)
    if not answer.file:
        click.echo("Error: the node could not write the file; `majula events flight.failed` shows the reason", err=True)
        sys.exit(FAILED)
    click.echo(f"written to {printable(answer.file)}", err=True)


@click.group(cls=LazyGroup, words="log")
def log() -> None:
    """Change how much a node logs."""


@log.command()
@click.argument("role")
@click.argument("level", type=click.Choice(["debug", "info", "warning", "error"]))
@click.option(
    "--for",
    "for_s",
    type=Duration(lasts=True),
    default=0.0,
    show_default="never",
    help="Restore the former level after this time, such as 10m.",
)
@mesh_options
def level(options: NodeOptions, role: str, level: telemetry.Level, for_s: float) -> None:
    """Log messages of ROLE from LEVEL up, without a restart.

    `majula status` lists the roles of a node. '*' means every role.
    """
    ask(options, telemetry.LEVEL, telemetry.LevelRequest(role, level, for_s))
