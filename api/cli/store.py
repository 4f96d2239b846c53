"""`majula store`: queues and logs of messages on disk."""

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
import msgspec
from click.core import ParameterSource

from majula.api.cli.config import DRY_RUN, show_changes
from majula.api.cli.election import JobCommand
from majula.api.cli.exits import Stopped, unfinished
from majula.api.cli.lazy import LazyGroup
from majula.api.cli.numbers import Integer
from majula.api.cli.output import can_ask, payload_as_json, payload_as_text, print_json, print_table, printable, seconds, size
from majula.api.cli.requests import NodeOptions, ask, connect, mesh_options, node_options, print_answer, run_stoppable, show
from majula.api.cli.store_creation import create_when_possible
from majula.api.cli.store_erasure import erase_carefully
from majula.api.cli.traffic import HEADER, RAW, SKIP_BLANK
from majula.api.cli.user_command import CLIENT_ID, find_command
from majula.api.cli.values import Duration, Size, naming_line, read_messages, read_pairs
from majula.config import operations as config
from majula.errors import DeadlineExceeded, InvalidRequest, MajulaError, NotFound, Unavailable
from majula.operations import rfc3339
from majula.store import operations as stores
from majula.system.terminal import is_terminal
from majula.wire.values import encode_value, to_json_or_msgpack

if TYPE_CHECKING:
    import majula

_BATCH = 64
_WAIT_S = 10.0
_AFTER_EMPTY_S = 0.05
_PROBLEM_CHECK_S = 0.5
_CELL_CHARACTERS = 200
_SEQUENCE = Integer(1, 1 << 53)  # what JSON carries exactly
_SEQUENCE_DIGITS = 16
_LAST = Integer(0, stores.MAX_LAST)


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
@click.option("--engine", type=click.Choice(("sqlite", "nats")), help="Where the messages are kept. Default: sqlite.")
@click.option(
    "--max-bytes",
    type=Size(),
    help="The limit, such as 500MB. Beyond it, a queue refuses messages, and a log drops its oldest. Default: 1GiB.",
)
@click.option("--max-age", "max_age_s", type=Duration(lasts=True), help="Delete older messages, such as 7d. Default: never.")
@click.option(
    "--ack", "ack_s", type=Duration(lasts=True), help="Deliver a message again if its worker is silent for so long. Default: 30s."
)
@click.option(
    "--attempts",
    type=Integer(0),
    help="Failed deliveries before a message is a dead letter. With 0, there is no limit. Default: 5.",
)
@click.option("--replicas", type=Integer(1), help="Copies in JetStream. Default: 3.")
@click.option(
    "--capture", multiple=True, metavar="PATTERN", help="Also store what is published to these topics. May be repeated."
)
@click.option(
    "--forward",
    type=_name,
    metavar="STORE",
    help="Move the messages on to this store of the mesh, or of JetStream if the node has the section `nats`.",
)
@click.option(
    "--local", is_flag=True, help="Offer it only to the programs of its node. Every node may have a local store of one name."
)
@DRY_RUN
@mesh_options
def create(options: NodeOptions, name: str, dry_run: bool, **settings: Any) -> None:
    """Add the store NAME to a node. The node's file is changed, too.

    If the store exists, nothing changes. Another kind, or another value of an option that you give, is a conflict. Unless it is
    local, it is refused if another node offers a store of this name.
    """
    from majula.api.sdk.store_operations import configure  # noqa: PLC0415  # the help needs no client

    settings["local"] = settings["local"] or None  # a flag that is left out

    async def run() -> config.ConfigChangeAnswer:
        async with connect(options) as client:
            change = partial(configure, client, name, settings, node=options.node, timeout_s=options.timeout_s)
            if dry_run:
                return await change(dry_run=True)
            return await create_when_possible(
                name, change, partial(client.status, node=options.node, timeout_s=options.timeout_s)
            )

    print_answer(options, asyncio.run(run()), show_changes)


@store.command("remove")
@click.argument("name", type=_name)
@click.option("--delete", is_flag=True, help="Also delete the files. That is refused while messages wait in them.")
@click.option("--force", is_flag=True, help="With --delete, give up the messages that wait.")
@mesh_options
def remove(options: NodeOptions, name: str, delete: bool, force: bool) -> None:
    """Remove the store NAME and its dead letters from a node. The node's file is changed, too.

    Their SQLite files stay, and `majula store create` finds the messages again. A stream of JetStream is never deleted.
    """
    if force and not delete:
        raise click.UsageError("--force needs --delete")

    def render(answer: stores.RemoveAnswer) -> None:
        for removed in answer.stores:
            click.echo(printable(f"removed {removed.name}: {_what_is_left(removed)}"))

    show(options._replace(timeout_s=_longer_s(options)), stores.REMOVE, stores.RemoveRequest(name, delete, force), render)


def _what_is_left(removed: stores.RemovedStore) -> str:
    waiting = "messages that could not be counted" if removed.waiting is None else _counted(removed.waiting, "waiting message")
    if not removed.file:
        return "it has no file here; a stream of JetStream stays"
    return f"{'deleted' if removed.is_deleted else 'kept'} {removed.file}, with {waiting}"


@store.command("list")
@mesh_options
def list_stores(options: NodeOptions) -> None:
    """List the stores with their backlogs and schedules."""
    show(options, stores.LIST, stores.StoresRequest(), _print_stores)


def _print_stores(answer: stores.StoresAnswer) -> None:
    columns = ["store", "kind", "engine", "messages", "size", "limit", "oldest"]
    if any(line.delayed for line in answer.stores):
        columns.append("delayed")
    rows = [(line.name, line.kind, _engine_of(line), *_figures(line), line.delayed or "") for line in answer.stores]
    print_table(columns, [row[: len(columns)] for row in rows])
    _print_consumers(answer)
    _print_schedules(answer)
    for line in answer.stores:
        for finding in line.findings:
            click.echo(printable(f"{line.name}: {finding.text}"))
        if line.problem and not line.findings:  # else it repeats them
            click.echo(printable(f"{line.name}: {line.problem}"))


def _engine_of(line: stores.StoreLine) -> str:
    return f"{line.engine}, local" if line.local else line.engine


def _print_consumers(answer: stores.StoresAnswer) -> None:
    rows = []
    for line in answer.stores:
        for consumer in line.consumers:
            oldest = seconds(consumer.oldest_s) if consumer.backlog else ""
            rows.append((line.name, consumer.name, consumer.backlog, consumer.unsettled, oldest))
    if rows:
        click.echo()
        print_table(("store", "consumer", "backlog", "unsettled", "oldest"), rows)


def _print_schedules(answer: stores.StoresAnswer) -> None:
    rows = [
        (line.name, schedule.name, schedule.cron, schedule.timezone, schedule.topic, schedule.next_time or "?")
        for line in answer.stores
        for schedule in line.schedules
    ]
    if rows:
        click.echo()
        print_table(("store", "schedule", "cron", "timezone", "topic", "next"), rows)


def _figures(line: stores.StoreLine) -> tuple[object, ...]:
    only_forwarding_fails = [finding.code for finding in line.findings] == ["forward_failing"]
    if (
        line.problem and not line.last_sequence and not only_forwarding_fails
    ):  # it could not be read, and zeros would say that it is empty
        return "?", "?", size(line.max_bytes), ""
    return line.messages, size(line.bytes), size(line.max_bytes), seconds(line.oldest_s) if line.messages else ""


@store.command("append")
@click.argument("name", type=_name)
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
                with naming_line(number):
                    sequence = await target.append(
                        topic, payload, id=own_id, headers=pairs, delay_s=delay_s, timeout_s=_timeout_s(options)
                    )
                if options.as_json:
                    print_json({"sequence": sequence}, is_line=True)
                else:
                    click.echo(sequence)

    with unfinished(lines):
        asyncio.run(run())


def _timeout_s(options: NodeOptions) -> float:
    return min(options.timeout_s, stores.DUPLICATES_S)


def _read_start(context: click.Context, parameter: click.Parameter, text: str) -> str | int:
    if text in {"first", "new"}:
        return text
    if not (text.isascii() and text.isdigit() and len(text) <= _SEQUENCE_DIGITS):
        raise click.BadParameter("give first, new, or a sequence number")
    return int(text)


@store.command("consume", cls=JobCommand)
@click.argument("name", type=_name)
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
            source = client.store(name)
            ends_at = time.monotonic() + (for_s or math.inf)
            while left != 0 and (left_s := ends_at - time.monotonic()) > 0:
                limit = min(left or _BATCH, _BATCH)
                wait_s = min(left_s, _WAIT_S)
                messages = await source.fetch(consumer, limit=limit, wait_s=wait_s, start=start, timeout_s=_timeout_s(options))
                for message in messages:
                    _print_message(options, message)
                await source.settle(consumer, messages, timeout_s=_timeout_s(options))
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
    """The payload in the form that a fetch by HTTP gives it."""
    return payload_as_json(payload) if isinstance(payload, bytes) else json.loads(to_json_or_msgpack(encode_value(payload)[1]))


def _payload_text(payload: object) -> str:
    try:
        return payload_as_text(payload)
    except RecursionError:
        return payload_as_text(_payload_json(payload))


@store.command("peek")
@click.argument("name", type=_name)
@click.option("--start", type=_SEQUENCE, default=1, metavar="SEQUENCE", help="Begin at this message. Default: the oldest.")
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
        """Print the messages. Returns the first sequence that is not shown; 0: there is none."""
        left = count
        at = start
        async with connect(options) as client:
            read = partial(client.store(name).peek, only=only, timeout_s=options.timeout_s)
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
    letter = message.headers if is_dead and "Majula-Consumer" in message.headers else {}
    omitted = message.payload is None and message.headers.get("Majula-Omitted")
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
        "payload": _cut(f"({omitted} bytes, too large to show)" if omitted else _payload_text(message.payload)),
    }


def _cut(text: str) -> str:
    return text if len(text) <= _CELL_CHARACTERS else f"{text[:_CELL_CHARACTERS]}…"


def _cursor(text: str) -> str:
    """A cursor without the quotes, line end or byte order mark that it has got in a file."""
    return text.strip("\ufeff \t\r\n\"'")


@store.command("follow")
@click.argument("name", type=_name)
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
    while printed != count and (left_s := ends_at - time.monotonic()) > 0:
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
        payload = message.payload
    except InvalidRequest as error:
        click.echo(f"warning: message {message.sequence} is shown as bytes: {printable(error.message)}", err=True)
        payload = message.data
    if options.as_json:
        line = {"sequence": message.sequence, "topic": message.topic, "payload": _payload_json(payload)}
        line |= {"headers": message.headers, "id": message.id, "stored_at": message.stored_at, "cursor": message.cursor}
        print_json(line, is_line=True)
    else:
        click.echo(f"{message.sequence}  {printable(message.topic)}  {printable(_payload_text(payload))}")


@store.command("history")
@click.argument("name", type=_name)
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


@store.command("retry")
@click.argument("name", type=_name)
@click.argument("sequences", type=_SEQUENCE, nargs=-1, metavar="[SEQUENCE]...")
@mesh_options
@unfinished()
def retry(options: NodeOptions, name: str, sequences: tuple[int, ...]) -> None:
    """Move dead letters back to the store NAME.

    `majula store peek NAME-dead` shows their sequences; without any, all are moved. The jobs keep their ids, and have all their
    attempts again. If the command is interrupted, nothing is lost: repeat it.
    """
    name = name.removesuffix(stores.DEAD)

    async def run() -> dict[str, Any]:
        async with connect(options) as client:
            done = await client.retry_dead_letters(name, sequences or None, node=options.node, timeout_s=_longer_s(options))
        return dict(msgspec.to_builtins(done))

    def render(done: dict[str, Any]) -> None:
        click.echo(f"moved {_counted(done['moved'], 'dead letter')} back to {name}")
        for letter in done["refused"]:
            click.echo(printable(f"{letter['sequence']} stays: {letter['reason']}"), err=True)

    try:
        done = asyncio.run(run())
    except MajulaError as error:
        if error.detail.get("moved") or error.detail.get("refused"):
            print_answer(options, {key: error.detail[key] for key in ("moved", "refused", "missing")}, render)
        raise
    print_answer(options, done, render)
    if done["missing"]:
        raise NotFound(f"{name}{stores.DEAD} has no letter with the sequence {', '.join(map(str, done['missing']))}")
    if done["refused"]:
        raise MajulaError(f"{_counted(len(done['refused']), 'dead letter')} cannot go back")


@store.command("delete")
@click.argument("name", type=_name)
@click.argument("sequence", type=_SEQUENCE)
@click.option("--id", metavar="ID", help="Delete the job only if it has this id.")
@mesh_options
def delete_one(options: NodeOptions, name: str, sequence: int, id: str | None) -> None:
    """Delete one job of the queue NAME.

    `majula store append` and `majula store peek` show its SEQUENCE. A dead letter is a job of NAME-dead, with a sequence of its
    own. A handler that has begun the job runs on. If the job is not there, the command fails.
    """
    from majula.api.sdk.job_deletion import delete_job  # noqa: PLC0415  # the help needs no client

    async def run() -> stores.DeleteAnswer:
        async with connect(options) as client:
            request = stores.DeleteRequest(name, sequence, id)
            return await delete_job(client.ask, request, node=options.node, timeout_s=options.timeout_s)

    answer = asyncio.run(run())
    if not answer.deleted:
        if id is None:
            raise NotFound(f"{name} has no job {sequence}; nothing was deleted")
        raise NotFound(
            f"{name} has no job {sequence} with the id {id!r:.140}; nothing was deleted. "
            f"`majula store peek {name} --start {sequence}` shows whether that job has another id"
        )
    running = "; a worker has it, and goes on" if answer.was_running else ""
    print_answer(options, answer, lambda _: click.echo(f"deleted job {sequence} of {name}{running}"))


@store.command("erase")
@click.argument("name", type=_name)
@click.argument("sequence", type=_SEQUENCE, required=False)
@click.option("--topic", metavar="TOPIC", help="Erase all messages of this topic or pattern instead.")
@click.option("--id", metavar="ID", help="Erase the message only if it has this id.")
@click.option("--yes", is_flag=True, help="Do not ask for the confirmation of a pattern.")
@mesh_options
def erase(options: NodeOptions, *, name: str, sequence: int | None, topic: str | None, id: str | None, yes: bool) -> None:
    """Erase one message of the log NAME, or all of a topic.

    `majula store history` shows its SEQUENCE. The command ends when the messages have left the log's file, so it waits for a
    running backup. Backups, dead letters and forwarded messages keep their copies.
    """
    answer = erase_carefully(options, stores.EraseRequest(name, sequence, topic, id), is_confirmed=yes)
    print_answer(options, answer, lambda _: click.echo(f"erased {_counted(answer.messages, 'message')} of {name}"))


@store.command("purge")
@click.argument("name", type=_name)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@mesh_options
def purge(options: NodeOptions, name: str, yes: bool) -> None:
    """Delete all messages of the store NAME.

    Its dead letters stay: they are the store NAME-dead. A job that a worker has begun runs on.
    """
    if not yes:
        planned: stores.PurgeAnswer = ask(options, stores.PURGE, stores.PurgeRequest(name, dry_run=True))
        has = f"{name} has {_counted(planned.messages, 'message')}"
        if not can_ask():
            raise InvalidRequest(f"{has}; without a terminal to ask at, only --yes deletes them")
        click.confirm(f"{has}. Delete all for good?", abort=True, err=True)

    def render(answer: stores.PurgeAnswer) -> None:
        click.echo(f"deleted {_counted(answer.messages, 'message')} of {name}")

    show(options._replace(timeout_s=_longer_s(options)), stores.PURGE, stores.PurgeRequest(name), render)


@store.command("backup")
@click.argument("name", type=_name)
@click.argument("file", type=click.Path(dir_okay=False))
@mesh_options
def backup(options: NodeOptions, name: str, file: str) -> None:
    """Write the store NAME to FILE, as it is now.

    The store runs on. To restore it, stop the node and put FILE at `<data_dir>/stores/NAME.sqlite3`. The dead letters are the
    store NAME-dead, which needs a backup of its own.

    The command checks each message of the copy, and replaces FILE only if it is whole.
    """

    async def run() -> object:
        async with connect(options) as client:
            return await client.backup_store(name, file, node=options.node, timeout_s=_longer_s(options))

    print_answer(
        options, run_stoppable(run()), lambda done: click.echo(f"wrote {size(done.bytes)}, {_counted(done.messages, 'message')}")
    )


def _longer_s(options: NodeOptions) -> float:
    """The time for a request that works through a whole store."""
    return options.timeout_s + stores.WHOLE_STORE_S


def _counted(number: int, noun: str) -> str:
    return f"{number} {noun}{'' if number == 1 else 's'}"


@store.command("forget")
@click.argument("name", type=_name)
@click.argument("consumer")
@node_options
def forget(options: NodeOptions, name: str, consumer: str) -> None:
    """Delete the progress of CONSUMER in the store NAME. No message is deleted."""

    async def run() -> None:
        async with connect(options) as client:
            await client.store(name).forget(consumer, timeout_s=_timeout_s(options))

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
