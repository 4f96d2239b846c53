"""`majula ping` and `majula trace`: whether a node answers, how fast, and over which nodes."""

from __future__ import annotations

import asyncio
import sys

import click

from majula.api.cli.exits import fail, unfinished
from majula.api.cli.help_page import Command
from majula.api.cli.numbers import Integer
from majula.api.cli.output import milliseconds, print_json, print_table, printable
from majula.api.cli.requests import NodeOptions, ask, complete_node, connect, mesh_options
from majula.api.cli.values import Duration
from majula.errors import DeadlineExceeded, MajulaError, NoSuchNode
from majula.routing import operations as routing

_TARGET = click.argument("target", shell_complete=complete_node)
_WAIT = click.option(
    "--wait",
    "wait_s",
    type=Duration(lasts=True, at_most_s=8),
    default=2.0,
    show_default="2s",
    help="Time to wait for an answer, at most 8s.",
)


class PingStatistics:
    """The pings of one command: how many were sent, the round trips of those answered, the last error."""

    def __init__(self) -> None:
        self.sent = 0
        self.rtts_ms: list[float] = []
        self.error: MajulaError | None = None

    def as_json(self) -> dict[str, float]:
        """Counts and round trips, for `--json`."""
        figures: dict[str, float] = {"asked": self.sent, "answered": len(self.rtts_ms)}
        if self.rtts_ms:
            average = sum(self.rtts_ms) / len(self.rtts_ms)
            figures |= {"min_ms": min(self.rtts_ms), "avg_ms": round(average, 3), "max_ms": max(self.rtts_ms)}
        return figures

    def as_text(self) -> str:
        """Counts and round trips in one line."""
        lost = 1 - len(self.rtts_ms) / self.sent if self.sent else 0.0
        counted = f"{self.sent} sent, {len(self.rtts_ms)} answered, {lost:.0%} lost"
        figures = self.as_json()
        if not self.rtts_ms:
            return counted
        return f"{counted}; min/avg/max {figures['min_ms']:.2f}/{figures['avg_ms']:.2f}/{figures['max_ms']:.2f} ms"


@click.command(cls=Command)
@_TARGET
@click.option(
    "--count", "-c", type=Integer(0), default=4, show_default=True, help="Number of pings. With 0, it runs until Ctrl-C."
)
@click.option(
    "--interval", "-i", "interval_s", type=Duration(lasts=True), default=1.0, show_default="1s", help="Time between two pings."
)
@_WAIT
@mesh_options
def ping(options: NodeOptions, target: str, *, count: int, interval_s: float, wait_s: float) -> None:
    """Ping TARGET and print each round trip, then a summary. The exit code is 7 if no ping was answered."""
    statistics = PingStatistics()
    try:
        with unfinished(count > 0):
            asyncio.run(_pings(options, routing.PingRequest(target, wait_s), statistics, count=count, interval_s=interval_s))
    except KeyboardInterrupt:
        if count or not statistics.sent:  # without a count, Ctrl-C is the normal end
            raise
    finally:
        if statistics.sent:
            with unfinished(count > 0):
                _print_summary(options, statistics)
    if statistics.error is not None and not statistics.rtts_ms:
        fail(statistics.error)


async def _pings(
    options: NodeOptions, request: routing.PingRequest, statistics: PingStatistics, *, count: int, interval_s: float
) -> None:
    loop = asyncio.get_running_loop()
    async with connect(options) as client:
        while True:
            begun = loop.time()
            try:
                answer: routing.PingAnswer = await client.ask(
                    routing.PING, request, node=options.node, timeout_s=options.timeout_s + request.wait_s
                )
            except (DeadlineExceeded, NoSuchNode) as error:
                if isinstance(error, NoSuchNode) and not statistics.sent:
                    raise  # the name is probably misspelled
                statistics.error = error
                _print_ping(options, request.target, statistics, None)
            else:
                statistics.rtts_ms.append(answer.rtt_ms)
                _print_ping(options, request.target, statistics, answer)
            if statistics.sent == count:
                return
            await asyncio.sleep(max(0.0, begun + interval_s - loop.time()))


def _print_ping(options: NodeOptions, target: str, statistics: PingStatistics, answer: routing.PingAnswer | None) -> None:
    statistics.sent += 1
    name = printable(target)
    if options.as_json:
        code = None if answer is not None or statistics.error is None else statistics.error.code
        rtt_ms = None if answer is None else answer.rtt_ms
        print_json({"number": statistics.sent, "target": target, "rtt_ms": rtt_ms, "error": code}, is_line=True)
    elif answer is None:
        assert statistics.error is not None, "a ping without an answer has an error"
        click.echo(f"{statistics.sent}  {name}: {printable(statistics.error.message)} [{statistics.error.code}]")
    else:
        click.echo(f"{statistics.sent}  {name}: {milliseconds(answer.rtt_ms)}, {_links(answer.hops)}")
    sys.stdout.flush()


def _print_summary(options: NodeOptions, statistics: PingStatistics) -> None:
    if options.as_json:
        print_json(statistics.as_json(), is_line=True)
    else:
        click.echo(statistics.as_text())


def _links(number: int) -> str:
    return "1 link" if number == 1 else f"{number} links"


@click.command(cls=Command)
@_TARGET
@_WAIT
@mesh_options
def trace(options: NodeOptions, target: str, wait_s: float) -> None:
    """List the nodes on the path to TARGET, and each round trip."""
    extended = options._replace(timeout_s=options.timeout_s + wait_s)
    answer: routing.TraceAnswer = ask(extended, routing.TRACE, routing.TraceRequest(target, wait_s))
    if options.as_json:
        print_json(answer)
        return
    print_table(
        ("hop", "node", "there and back"),
        ((number, hop.node, milliseconds(hop.rtt_ms)) for number, hop in enumerate(answer.hops)),
    )
    if answer.back:
        click.echo(f"back by another way: {printable(' > '.join(answer.back))}")
