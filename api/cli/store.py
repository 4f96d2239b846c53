"""`majula store`: queues and logs of messages on disk."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import AsyncIterator
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from majula.api.cli.config import DRY_RUN, show_changes
from majula.api.cli.lazy import LazyGroup
from majula.api.cli.output import payload_as_json, payload_as_text, print_json, print_table, printable, seconds, size
from majula.api.cli.requests import NodeOptions, ask, connect, mesh_options, node_options, show
from majula.api.cli.traffic import HEADER, RAW, only
from majula.api.cli.values import Duration, Size, naming_line, read_lines, read_pairs, read_value
from majula.config import operations as config
from majula.errors import Conflict, DeadlineExceeded, InvalidRequest
from majula.store import operations as stores

if TYPE_CHECKING:
    import majula

_BATCH = 64
_WAIT_S = 10.0
_AFTER_EMPTY_S = 0.05


@click.group(cls=LazyGroup, words="store")
def store() -> None:
    """Keep messages on disk until programs have handled them."""


def _name(text: str) -> str:
    if problem := stores.name_problem(text):
        raise click.BadParameter(problem)
    return text


@store.command("create")
@click.argument("name", type=_name)
@click.option("--kind", type=click.Choice(("queue", "log")), help="A queue deletes what is done; a log keeps it. Default: queue.")
@click.option("--engine", type=click.Choice(("sqlite", "nats")), help="Where the messages are. Default: sqlite.")
@click.option("--max-bytes", type=Size(), help="Such as 500MB. Beyond it, a queue refuses, a log drops. Default: 1GiB.")
@click.option("--max-age", "max_age_s", type=Duration(lasts=True), help="Delete older messages, such as 7d. Default: never.")
@click.option("--ack", "ack_s", type=Duration(lasts=True), help="Deliver a silent worker's message again. Default: 30s.")
@click.option("--attempts", type=click.IntRange(0), help="Deliveries before it is a dead letter. 0: no limit. Default: 5.")
@click.option("--replicas", type=click.IntRange(1), help="Copies in JetStream. Default: 3.")
@click.option(
    "--capture", multiple=True, metavar="PATTERN", help="Also store what is published to these topics. May be repeated."
)
@click.option("--forward", type=_name, metavar="STREAM", help="Move the messages on to this store in JetStream.")
@DRY_RUN
@mesh_options
def create(options: NodeOptions, name: str, dry_run: bool, **settings: Any) -> None:
    """Add the store NAME to a node. The node's file is changed, too."""
    entry = {"name": name} | {
        key: list(value) if key == "capture" else value for key, value in settings.items() if value not in (None, ())
    }
    now: config.ConfigDocument = ask(options, config.SHOW, config.ConfigShowRequest(defaults=False))
    entries = now.document.get("stores") or []
    if any(other["name"] == name and other != entry for other in entries):
        raise Conflict(f"the store {name!r} exists with other settings; `majula config apply` changes them")
    change = {"stores": entries if entry in entries else [*entries, entry]}
    request = config.ConfigChangeRequest(change=change, revision=now.revision, dry_run=dry_run)
    show(options, config.CHANGE, request, partial(show_changes, about=f"store {name} "))


@store.command("list")
@mesh_options
def list_stores(options: NodeOptions) -> None:
    """List the stores of a node, and the backlogs of their consumers."""
    show(options, stores.LIST, stores.StoresRequest(), _print_stores)


def _print_stores(answer: stores.StoresAnswer) -> None:
    print_table(
        ("store", "kind", "engine", "messages", "size", "limit", "oldest"),
        [(one.name, one.kind, one.engine, *_figures(one)) for one in answer.stores],
    )
    consumers = [
        (one.name, line.name, line.backlog, line.unsettled, seconds(line.oldest_s) if line.backlog else "")
        for one in answer.stores
        for line in one.consumers
    ]
    if consumers:
        click.echo()
        print_table(("store", "consumer", "backlog", "unsettled", "oldest"), consumers)
    for one in answer.stores:
        for text in [finding.text for finding in one.findings] or filter(None, [one.problem]):
            click.echo(printable(f"{one.name}: {text}"))


def _figures(line: stores.StoreLine) -> tuple[object, ...]:
    if line.problem and not line.last_sequence:  # it could not be read, and zeros would say that it is empty
        return "?", "?", size(line.max_bytes), ""
    return line.messages, size(line.bytes), size(line.max_bytes), seconds(line.oldest_s) if line.messages else ""


@store.command("append")
@click.argument("name", type=_name)
@click.argument("topic")
@click.argument("message", required=False)
@click.option("--lines", is_flag=True, help="Append each line of standard input as a message.")
@click.option("--id", default="", help="The same id is stored once within two minutes. With --lines: ID.1, ID.2 and so on.")
@RAW
@HEADER
@node_options
def append(
    options: NodeOptions, *, name: str, topic: str, message: str | None, lines: bool, id: str, raw: bool, headers: tuple[str, ...]
) -> None:
    """Store MESSAGE in NAME, then print its sequence number.

    Valid JSON is stored as JSON, anything else as text. - reads standard input.
    """
    if lines == (message is not None):
        raise InvalidRequest("give a MESSAGE or --lines" if message is None else "give either a MESSAGE or --lines, not both")
    payloads = read_lines(raw=raw) if message is None else only(read_value(message, raw=raw))
    pairs = read_pairs(headers)

    async def run(payloads: AsyncIterator[object]) -> None:
        async with connect(options) as client:
            target = client.store(name)
            number = 0
            async for payload in payloads:
                number += 1
                own_id = f"{id}.{number}" if id and lines else id
                with naming_line(number if lines else 0):
                    sequence = await target.append(topic, payload, id=own_id, headers=pairs, timeout_s=_patience_s(options))
                if options.as_json:
                    print_json({"sequence": sequence}, is_line=True)
                else:
                    click.echo(sequence)

    asyncio.run(run(payloads))


def _patience_s(options: NodeOptions) -> float:
    return min(options.timeout_s, stores.DUPLICATES_S)


def _read_start(context: click.Context, parameter: click.Parameter, text: str) -> str | int:
    if text in {"first", "new"}:
        return text
    if not (text.isascii() and text.isdigit() and len(text) < 17):
        raise click.BadParameter("give first, new, or a sequence number")
    return int(text)


@store.command("consume")
@click.argument("name", type=_name)
@click.argument("consumer")
@click.option(
    "--start",
    default="first",
    callback=_read_start,
    metavar="first|new|SEQUENCE",
    help="Where a new consumer of a log begins. Default: first.",
)
@click.option("--count", type=click.IntRange(1), help="End after this number of messages.")
@click.option("--for", "for_s", type=Duration(lasts=True), help="End after this time, such as 30s.")
@node_options
def consume(
    options: NodeOptions, *, name: str, consumer: str, start: stores.Start, count: int | None, for_s: float | None
) -> None:
    """Print the messages of NAME as CONSUMER, until Ctrl-C.

    A message is done once it is printed, so a queue deletes it.
    """

    async def run() -> None:
        left = count
        async with connect(options) as client:
            source = client.store(name)
            ends_at = time.monotonic() + (for_s or math.inf)
            while left != 0 and (left_s := ends_at - time.monotonic()) > 0:
                limit = min(left or _BATCH, _BATCH)
                wait_s = min(left_s, _WAIT_S)
                messages = await source.fetch(consumer, limit=limit, wait_s=wait_s, start=start, timeout_s=_patience_s(options))
                for message in messages:
                    _print_message(options, message)
                await source.settle(consumer, messages, timeout_s=_patience_s(options))
                if left is not None:
                    left -= len(messages)
                if not messages:
                    await asyncio.sleep(_AFTER_EMPTY_S)
        if left:
            raise DeadlineExceeded(f"{left} of {count} messages did not arrive within {for_s:g} s")

    asyncio.run(run())


def _print_message(options: NodeOptions, message: majula.StoredMessage) -> None:
    if options.as_json:
        line = {"sequence": message.sequence, "topic": message.topic, "payload": payload_as_json(message.payload)}
        print_json(line | {"headers": message.headers, "id": message.id, "attempt": message.attempt}, is_line=True)
    else:
        click.echo(f"{message.sequence}  {printable(message.topic)}  {printable(payload_as_text(message.payload))}")


@store.command("forget")
@click.argument("name", type=_name)
@click.argument("consumer")
@node_options
def forget(options: NodeOptions, name: str, consumer: str) -> None:
    """Delete the progress of CONSUMER in the store NAME. No message is deleted."""

    async def run() -> None:
        async with connect(options) as client:
            await client.store(name).forget(consumer, timeout_s=_patience_s(options))

    asyncio.run(run())
    if options.as_json:
        print_json({"store": name, "forgotten": consumer})


@store.command("accept-loss")
@click.argument("name", type=_name)
@mesh_options
def accept_loss(options: NodeOptions, name: str) -> None:
    """Let the store NAME go on without its lost messages.

    On SQLite, the readable messages of a damaged file are copied to a new one, and the damaged file is kept. On JetStream,
    the node stops reporting that the stream has lost messages.
    """

    def render(answer: stores.AcceptLossAnswer) -> None:
        click.echo(printable(answer.loss) or f"the store {name} knows of no loss; nothing was changed")

    show(options, stores.ACCEPT_LOSS, stores.AcceptLossRequest(name), render)
