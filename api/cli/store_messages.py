"""The commands of `majula store` that write and read messages: append, consume, peek, forget, follow and history."""

from __future__ import annotations

import asyncio
import json
import math
import signal
import sys
import threading
import time
from collections.abc import Collection
from functools import partial
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from majula.api.cli.election import JobCommand
from majula.api.cli.exits import Stopped, unfinished
from majula.api.cli.help_page import Command
from majula.api.cli.numbers import Integer
from majula.api.cli.output import payload_as_json, payload_as_text, print_json, print_table, printable, typed_payload
from majula.api.cli.requests import NodeOptions, connect, node_options
from majula.api.cli.store import SEQUENCE, STORE_NAME
from majula.api.cli.traffic import HEADER, RAW, SKIP_BLANK
from majula.api.cli.user_command import CLIENT_ID, find_command
from majula.api.cli.values import Duration, naming_line, read_messages, read_pairs
from majula.errors import DeadlineExceeded, InvalidRequest, MajulaError, Unavailable
from majula.operations import rfc3339
from majula.store import operations as stores
from majula.system.terminal import is_terminal
from majula.wire.values import Encoded, encode_value, to_json_or_msgpack

if TYPE_CHECKING:
    import majula

_BATCH = 64
_WAIT_S = 10.0
_AFTER_EMPTY_S = 0.05
_PROBLEM_CHECK_S = 0.5
_CELL_CHARACTERS = 200
_SEQUENCE_DIGITS = 16
_LAST = Integer(0, stores.MAX_LAST)


@click.command(cls=Command)
@STORE_NAME
@click.argument("topic")
@click.argument("message", required=False)
@click.option("--lines", is_flag=True, help="Append each line of standard input as a message, also a blank one.")
@SKIP_BLANK
@click.option(
    "--id", default="", metavar="ID", help="The same id is stored once within two minutes. With --lines, line N gets the id ID.N."
)
@click.option(
    "--delay",
    "delay_s",
    type=Duration(at_most_s=stores.MAX_DELAY_S),
    default=0.0,
    help="No consumer gets it before this time has passed, such as 10m. Only in a queue on SQLite.",
)
@RAW
@HEADER
@node_options
def append(
    options: NodeOptions,
    *,
    name: str,
    topic: str,
    message: str | None,
    lines: bool,
    skip_blank: bool,
    id: str,
    delay_s: float,
    raw: bool,
    headers: tuple[str, ...],
) -> None:
    """Store MESSAGE in NAME, then print its sequence number.

    Valid JSON is stored as JSON, anything else as text. - reads standard input.
    """
    payloads = read_messages(message, lines=lines, raw=raw, skip_blank=skip_blank)
    pairs = read_pairs(headers)

    async def run() -> None:
        async with connect(options) as client:
            target = client.store(name)
            async for number, payload in payloads:
                own_id = f"{id}.{number}" if id and lines else id
                if isinstance(payload, Encoded):
                    new = stores.NewMessage(topic, json_text=payload.data.decode(), headers=pairs, id=own_id, delay_s=delay_s)
                else:
                    new = stores.NewMessage(topic, payload, headers=pairs, id=own_id, delay_s=delay_s)
                with naming_line(number):
                    (sequence,) = await target.append_many([new], timeout_s=_store_timeout_s(options))
                if options.as_json:
                    print_json({"sequence": sequence}, is_line=True)
                else:
                    click.echo(sequence)

    with unfinished(lines):
        asyncio.run(run())


def store_as_typed(client: majula.Client, name: str) -> majula.Store:
    """Return a store whose fetches give a payload as `typed_payload` does."""
    store = client.store(name)
    store._wants_json_text = True
    return store


def _store_timeout_s(options: NodeOptions) -> float:
    return min(options.timeout_s, stores.DUPLICATES_S)


def _read_start(context: click.Context, parameter: click.Parameter, text: str) -> str | int:
    if text in {"first", "new"}:
        return text
    if not (text.isascii() and text.isdigit() and len(text) <= _SEQUENCE_DIGITS):
        raise click.BadParameter("give first, new, or a sequence number")
    return int(text)


@click.command(cls=JobCommand)
@STORE_NAME
@click.argument("consumer")
@click.argument("command", nargs=-1, metavar="[-- COMMAND...]")
@click.option(
    "--start",
    default="first",
    callback=_read_start,
    metavar="first|new|SEQUENCE",
    help="Where a new consumer of a log begins. Default: first.",
)
@click.option("--count", type=Integer(1), help="End after this number of messages are done, or are dead letters.")
@click.option("--for", "for_s", type=Duration(lasts=True), help="End after this time, such as 30s.")
@click.option(
    "--concurrency",
    type=Integer(1, stores.MAX_UNSETTLED),
    default=1,
    show_default=True,
    help="How many commands may run at one time.",
)
@click.option(
    "--time-limit",
    "time_limit_s",
    type=Duration(lasts=True),
    help="End a command after this time, such as 5m, and count a failed attempt. Default: no limit.",
)
@click.option(
    "--backoff",
    "backoff_s",
    type=Duration(at_most_s=stores.MAX_RETRY_S),
    default=1.0,
    help="The pause after the first failure of a message. It doubles with each further one. Default: 1s.",
)
@click.option(
    "--drain",
    "drain_s",
    type=Duration(at_least_s=1.0),
    default=30.0,
    help="How long running commands may go on when the worker ends. Default: 30s.",
)
@CLIENT_ID
@node_options
def consume(
    options: NodeOptions,
    *,
    name: str,
    consumer: str,
    command: tuple[str, ...],
    start: stores.Start,
    count: int | None,
    for_s: float | None,
    client_id: str,
    **of_command: Any,
) -> None:
    """Print the messages of NAME, or run COMMAND for each.

    It reads as CONSUMER, until Ctrl-C. Without a command, a message is done once it is printed, so a queue deletes it. A
    forwarded message has its node before its topic.

    The command gets the payload on standard input, beside the variables MAJULA_TOPIC, MAJULA_ID, MAJULA_STORED_AT (seconds since
    1970), MAJULA_HEADERS (JSON), MAJULA_HEADERS_FILE (for `curl -H @FILE`) and MAJULA_QUERY (of a webhook). With exit code 0, the
    message is done. Anything else is a failed attempt, whose reason is the last line of standard error. There is no shell, unless
    COMMAND starts one: `-- sh -c '...'`.

    Ctrl-C or SIGTERM lets running commands finish. A second signal ends them, and hands their messages back.
    """
    if not command:
        _refuse_without_command(of_command)
        _print_messages(options, name, consumer, start=start, count=count, for_s=for_s, client_id=client_id)
        return
    if options.as_json:
        raise click.UsageError("--json does not go with a command, whose output is passed on as it is")
    from majula.api.cli.store_worker import Worker, WorkerSettings  # noqa: PLC0415  # the help needs no client

    words = (find_command(command[0]), *command[1:])
    settings = WorkerSettings(name, consumer, words, start, count, for_s, client_id, **of_command)
    with unfinished():
        asyncio.run(Worker(options, settings).run())


def _refuse_without_command(names: Collection[str]) -> None:
    """Refuse these options. Their user has forgotten the command, and printing would delete the jobs."""
    context = click.get_current_context()
    for option in context.command.params:
        if option.name in names and context.get_parameter_source(option.name) is ParameterSource.COMMANDLINE:
            raise click.UsageError(f"{option.opts[0]} needs a command: add `-- COMMAND`")


def _print_messages(
    options: NodeOptions, name: str, consumer: str, *, start: stores.Start, count: int | None, for_s: float | None, client_id: str
) -> None:
    async def run() -> None:
        left = count
        async with connect(options, client_id=client_id) as client:
            source = store_as_typed(client, name)
            ends_at = time.monotonic() + (for_s or math.inf)
            while left != 0:
                left_s = ends_at - time.monotonic()
                if left_s <= 0:
                    break
                limit = min(left or _BATCH, _BATCH)
                wait_s = min(left_s, _WAIT_S)
                messages = await source.fetch(
                    consumer, limit=limit, wait_s=wait_s, start=start, timeout_s=_store_timeout_s(options)
                )
                for message in messages:
                    _print_message(options, message)
                await source.settle(consumer, messages, timeout_s=_store_timeout_s(options))
                if left is not None:
                    left -= len(messages)
                if not messages:
                    await asyncio.sleep(_AFTER_EMPTY_S)
        if left:
            raise DeadlineExceeded(f"{left} of {count} messages did not arrive within {for_s:g} s")

    with unfinished(count is not None):
        asyncio.run(run())


def _print_message(options: NodeOptions, message: majula.StoredMessage) -> None:
    if options.as_json:
        print_json(_as_json(message) | {"attempt": message.attempt}, is_line=True)
    else:
        source = f"{printable(message.source_node)}  " if message.source_stored_at else ""
        click.echo(f"{message.sequence}  {source}{printable(message.topic)}  {printable(_payload_text(message.payload))}")


def _as_json(message: majula.StoredMessage) -> dict[str, object]:
    line = {"sequence": message.sequence, "topic": message.topic, "payload": _payload_json(message.payload)}
    line |= {"headers": message.headers, "id": message.id, "stored_at": message.stored_at}
    return line | {"source_node": message.source_node, "source_stored_at": message.source_stored_at}


def _payload_json(payload: object) -> object:
    """Return the payload in the form that a fetch by HTTP gives it."""
    if isinstance(payload, bytes | Encoded):
        return payload_as_json(payload)
    _, data = encode_value(payload)
    return json.loads(to_json_or_msgpack(data))


def _payload_text(payload: object) -> str:
    try:
        return payload_as_text(payload)
    except RecursionError:
        return payload_as_text(_payload_json(payload))


@click.command(cls=Command)
@STORE_NAME
@click.option("--start", type=SEQUENCE, default=1, metavar="SEQUENCE", help="Begin at this message. Default: the oldest.")
@click.option("--count", type=Integer(1), default=10, show_default=True, help="Maximum number of messages.")
@click.option(
    "--only",
    type=click.Choice(("running", "failing"), case_sensitive=False),
    help="Show only the jobs that run now, or that have failed at least once. It needs a queue on SQLite.",
)
@node_options
def peek(options: NodeOptions, *, name: str, start: int, count: int, only: stores.Selection | None) -> None:
    """Show the messages of NAME, and take none.

    A queue on SQLite also shows whether a job is waiting, delayed or running, and its failures. NAME-dead has the jobs that were
    given up, each with its last error. Long texts are cut, except with --json.
    """
    rows: list[dict[str, object]] = []

    async def run() -> int:
        """Print the messages. Return the first sequence that is not shown, or 0 if there is none."""
        left = count
        at = start
        async with connect(options) as client:
            read = partial(store_as_typed(client, name).peek, only=only, timeout_s=options.timeout_s)
            # One more than is shown tells whether there are more.
            while page := await read(at, limit=min(left + 1, stores.MAX_MESSAGES)):
                for message in page[:left]:
                    if options.as_json:
                        state = {"due_at": message.due_at, "state": message.state, "failures": message.failures}
                        print_json(_as_json(message) | state, is_line=True)
                    else:
                        rows.append(_row_of(message, is_dead=name.endswith(stores.DEAD)))
                if len(page) > left:
                    return int(page[left].sequence)
                left -= len(page)
                at = page[-1].sequence + 1
        return 0

    following = asyncio.run(run())
    if rows:
        _print_filled_columns(rows)
    elif not options.as_json:
        nothing = f"{name} has no {only} jobs" if only else f"{name} has no messages"
        click.echo(f"{nothing} from {start} on" if start > 1 else nothing)
    if following:
        click.echo(f"there are more: go on with --start {following}, or raise --count", err=True)


def _print_filled_columns(rows: list[dict[str, object]]) -> None:
    """Print the table without its empty columns. Some are only for dead letters, delayed or forwarded messages."""
    columns = {}
    for name in rows[0]:
        cells = [row[name] for row in rows]
        if any(cell != "" for cell in cells):
            columns[name] = cells
    print_table(list(columns), zip(*columns.values(), strict=True))


def _row_of(message: majula.StoredMessage, *, is_dead: bool) -> dict[str, object]:
    """Return the cells of a message in the table of `peek`, by their columns."""
    letter = message.headers if is_dead and "Majula-Consumer" in message.headers else {}
    omitted_bytes = message.headers.get("Majula-Omitted")
    if message.payload is None and omitted_bytes:
        payload = f"({omitted_bytes} bytes, too large to show)"
    else:
        payload = _payload_text(message.payload)
    return {
        "sequence": message.sequence,
        "stored": rfc3339(message.stored_at),
        "state": "" if letter and message.state == "waiting" else message.state,  # a dead letter does not wait for a worker
        "failures": message.failures or "",
        "due": rfc3339(message.due_at),
        "from": message.source_node,
        "stored there": rfc3339(message.source_stored_at),
        "topic": message.topic,
        "id": _cut(letter.get("Majula-Id", "") if letter else message.id),
        "consumer": _cut(letter.get("Majula-Consumer", "")),
        "attempts": _cut(letter.get("Majula-Attempts", "")),
        "worker": _cut(letter.get("Majula-Worker", "")),
        "error": _cut(letter.get("Majula-Error", "")),
        "payload": _cut(payload),
    }


def _cut(text: str) -> str:
    return text if len(text) <= _CELL_CHARACTERS else f"{text[:_CELL_CHARACTERS]}…"


@click.command(cls=Command)
@STORE_NAME
@click.argument("consumer")
@node_options
def forget(options: NodeOptions, name: str, consumer: str) -> None:
    """Delete the progress of CONSUMER in the store NAME. No message is deleted."""

    async def run() -> None:
        async with connect(options) as client:
            await client.store(name).forget(consumer, timeout_s=_store_timeout_s(options))

    asyncio.run(run())
    if options.as_json:
        print_json({"store": name, "forgotten": consumer})


def _cursor(text: str) -> str:
    """Return a cursor without the quotes, line end or byte order mark that it has got in a file."""
    return text.strip("\ufeff \t\r\n\"'")


@click.command(cls=Command)
@STORE_NAME
@click.argument("topic")
@click.option("--last", type=_LAST, default=0, help="Begin with this number of stored messages. Default: only new ones.")
@click.option("--after", type=_cursor, default="", metavar="CURSOR", help="Begin after this cursor, and ignore --last.")
@click.option("--count", type=Integer(1), help="End after this number of messages.")
@click.option("--for", "for_s", type=Duration(lasts=True), help="End after this time, such as 30s.")
@node_options
def follow(options: NodeOptions, *, name: str, topic: str, last: int, after: str, count: int | None, for_s: float | None) -> None:
    """Print the messages of TOPIC in the log NAME until Ctrl-C.

    TOPIC may be a pattern. Each message comes once and in order, also across outages. Standard error tells of outages and of
    possible gaps. At the end, also after SIGTERM, it names the cursor for --after. With --json, each message has its cursor.
    """

    async def run() -> None:
        async with connect(options) as client:
            on_gap = partial(_warn_of_gap, name)
            follower = await client.store(name).follow(topic, last=last, after=after, on_gap=on_gap, timeout_s=options.timeout_s)
            if is_terminal(sys.stderr):
                click.echo(f"following {printable(topic)} in {name}", err=True)
            _cancel_at_sigterm()
            try:
                await _print_followed(options, follower, count=count, for_s=for_s)
            except MajulaError, asyncio.CancelledError:  # After a failed write, the cursor would be past an unprinted message.
                _print_cursor(follower)
                raise
            _print_cursor(follower)

    with unfinished(count is not None):
        try:
            asyncio.run(run())
        except asyncio.CancelledError:
            raise Stopped(signal.SIGTERM) from None


def _cancel_at_sigterm() -> None:
    """Let SIGTERM cancel this task, and a second one end the process. `run_stoppable` hears neither while a full pipe blocks."""
    task = asyncio.current_task()
    assert task is not None

    def cancel(number: int, frame: object) -> None:
        signal.signal(number, signal.SIG_DFL)
        if not task.done():
            task.get_loop().call_soon_threadsafe(task.cancel)

    if threading.current_thread() is threading.main_thread():
        signal.signal(signal.SIGTERM, cancel)


async def _print_followed(options: NodeOptions, follower: majula.Follower, *, count: int | None, for_s: float | None) -> None:
    ends_at = time.monotonic() + (for_s or math.inf)
    printed = 0
    told_problem = ""
    while printed != count:
        left_s = ends_at - time.monotonic()
        if left_s <= 0:
            break
        try:
            message = await follower.receive(timeout_s=min(left_s, _PROBLEM_CHECK_S))
        except DeadlineExceeded:
            message = None
        if message is None and follower.problem not in ("", told_problem):
            told_problem = follower.problem
            click.echo(f"warning: waiting for the log: {printable(follower.problem)}", err=True)
        elif told_problem and not follower.problem:
            told_problem = ""
            click.echo("the log answers again", err=True)
        if message is not None:
            _print_log_message(options, message)
            printed += 1
            await asyncio.sleep(0)  # Ctrl-C and the gateway's pings must not wait for the end of a backlog.
    if count is not None and printed < count:
        raise DeadlineExceeded(f"{count - printed} of {count} messages did not arrive within {for_s:g} s")
    if count is None and follower.problem:
        raise Unavailable(f"the time is over, and the log may have further messages: {follower.problem}")


def _print_cursor(follower: majula.Follower) -> None:
    if follower.cursor:
        click.echo(f"go on with --after {printable(follower.cursor)}", err=True)


def _warn_of_gap(name: str) -> None:
    click.echo(f"warning: messages may be missing here: the log {name} has dropped them or was replaced", err=True)


def _print_log_message(options: NodeOptions, message: majula.LogMessage) -> None:
    try:
        payload = typed_payload(message.encoding, message.data)
    except InvalidRequest as error:
        click.echo(f"warning: message {message.sequence} is shown as bytes: {printable(error.message)}", err=True)
        payload = message.data
    if options.as_json:
        line = {"sequence": message.sequence, "topic": message.topic, "payload": _payload_json(payload)}
        line |= {"headers": message.headers, "id": message.id, "stored_at": message.stored_at, "cursor": message.cursor}
        print_json(line, is_line=True)
    else:
        click.echo(f"{message.sequence}  {printable(message.topic)}  {printable(_payload_text(payload))}")


@click.command(cls=Command)
@STORE_NAME
@click.argument("topic")
@click.option(
    "--before", type=_cursor, default="", metavar="CURSOR", help="End before this cursor. Default: at the end of the log."
)
@click.option("--count", "--last", "limit", type=Integer(1), default=50, show_default=True, help="Maximum number of messages.")
@node_options
def history(options: NodeOptions, *, name: str, topic: str, before: str, limit: int) -> None:
    """Print the last messages of TOPIC in the log NAME.

    TOPIC may be a pattern. The oldest message comes first. Standard error names the cursor for the page before them.
    """

    async def run() -> majula.History:
        async with connect(options) as client:
            source: majula.Store = client.store(name)
            return await source.history(topic, before=before, limit=limit, timeout_s=options.timeout_s)

    messages = asyncio.run(run())
    if messages.gap:
        _warn_of_gap(name)
    for message in messages:
        _print_log_message(options, message)
    if messages.has_more:
        click.echo(f"there may be more: go on with --before {printable(messages.cursor)}", err=True)
    elif not messages and not options.as_json:
        click.echo(f"{name} has no {'earlier ' if before else ''}messages of {printable(topic)}")
