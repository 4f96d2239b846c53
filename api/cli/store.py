"""`majula store`: queues and logs of messages on disk. `store_messages` has the commands that write and read messages."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Any

import click
import msgspec

from majula.api.cli.config import DRY_RUN, show_changes
from majula.api.cli.exits import unfinished
from majula.api.cli.lazy import LazyGroup
from majula.api.cli.numbers import Integer
from majula.api.cli.output import can_ask, print_table, printable, seconds, size
from majula.api.cli.requests import NodeOptions, ask, connect, mesh_options, print_answer, run_stoppable, show
from majula.api.cli.store_creation import create_when_possible
from majula.api.cli.store_erasure import erase_carefully
from majula.api.cli.values import Duration, Size
from majula.config import operations as config
from majula.errors import InvalidRequest, MajulaError, NotFound
from majula.store import operations as stores

SEQUENCE = Integer(1, 1 << 53)  # what JSON carries exactly

_MESSAGE_COMMANDS = ("append", "consume", "follow", "forget", "history", "peek")


@click.group(cls=LazyGroup, words="store", modules=dict.fromkeys(_MESSAGE_COMMANDS, "store_messages"))
def store() -> None:
    """Keep messages on disk until programs have handled them."""


def _name(text: str) -> str:
    if problem := stores.name_problem(text):
        raise click.BadParameter(problem)
    return text


STORE_NAME = click.argument("name", type=_name)


@store.command("create")
@STORE_NAME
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
@STORE_NAME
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
    # Such a store could not be read, and zeros would say that it is empty.
    if line.problem and not line.last_sequence and not only_forwarding_fails:
        return "?", "?", size(line.max_bytes), ""
    return line.messages, size(line.bytes), size(line.max_bytes), seconds(line.oldest_s) if line.messages else ""


@store.command("retry")
@STORE_NAME
@click.argument("sequences", type=SEQUENCE, nargs=-1, metavar="[SEQUENCE]...")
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
@STORE_NAME
@click.argument("sequence", type=SEQUENCE)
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
@STORE_NAME
@click.argument("sequence", type=SEQUENCE, required=False)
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
@STORE_NAME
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
@STORE_NAME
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


@store.command("accept-loss")
@STORE_NAME
@mesh_options
def accept_loss(options: NodeOptions, name: str) -> None:
    """Let the store NAME go on without its lost messages.

    On SQLite, the readable messages of a damaged file are copied to a new one, and the damaged file is kept. On JetStream,
    the node stops reporting that the stream has lost messages.
    """

    def render(answer: stores.AcceptLossAnswer) -> None:
        click.echo(printable(answer.loss) or f"the store {name} knows of no loss; nothing was changed")

    show(options, stores.ACCEPT_LOSS, stores.AcceptLossRequest(name), render)
