"""`majula raft`: groups of nodes that agree on keys and values."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any, NamedTuple, NoReturn

import click

from majula.api.cli.election import KILL_MODE, STOP_TIMEOUT, WAIT, JobCommand
from majula.api.cli.lazy import LazyGroup
from majula.api.cli.node import run_runner
from majula.api.cli.numbers import Integer
from majula.api.cli.output import payload_as_json, payload_as_text, print_fields, print_json, print_table, printable, size
from majula.api.cli.requests import NodeOptions, ask, connect, mesh_options, node_options, print_answer, run_stoppable, show
from majula.api.cli.values import Duration, read_raft_value
from majula.election.operations import OVERTIME_MS, lock_group
from majula.errors import NotFound
from majula.raft import operations as groups
from majula.raft.operations import BackupAnswer, BackupRequest, GroupsAnswer, StatusAnswer
from majula.system.terminal import is_terminal
from majula.wire.backup import START, pack_name, pack_part
from majula.wire.headers import check_name

_EXPECTED = click.option(
    "--expected", type=Integer(0), metavar="REVISION", help="Only if the key has this revision. With 0, it must not exist."
)
_IF = click.option(
    "--if",
    "conditions",
    type=(str, Integer(0)),
    multiple=True,
    metavar="KEY REVISION",
    help="Only if this other key has that revision. May be repeated.",
)
_DUTY = click.option("--duty", type=(str, str), metavar="ELECTION TOKEN", help="Only during this duty of an election or lock.")
_LOCAL = click.option("--local", is_flag=True, help="Answer from the nearest member, which may be behind.")

_CHANGES = ("configure", "confirm", "create", "destroy", "join", "lead", "leave", "members")


@click.group(cls=LazyGroup, words="raft", modules=dict.fromkeys(_CHANGES, "raft_members"))
def raft() -> None:
    """Read and write keys and values on which several nodes agree.

    A GROUP is a set of nodes that keep the same keys. `majula raft create` founds one.
    """


@raft.command("status")
@click.argument("group", required=False)
@mesh_options
def status(options: NodeOptions, group: str | None) -> None:
    """Show all groups, or GROUP as one member sees it.

    That is the member at --node, else the one at the connected node, else the leader.
    """
    if group is None:
        show(options, groups.LIST, groups.GroupsRequest(), _print_groups)
    else:
        show(options, groups.STATUS, groups.StatusRequest(group), _print_status)


def _print_groups(answer: GroupsAnswer) -> None:
    lines = ((line.group, line.leader, line.members, line.learners, line.missing) for line in answer.groups)
    print_table(["group", "leader", "members", "learners", "missing"], lines)
    for line in answer.groups:
        for node, problem in line.problems.items():
            click.echo(printable(f"{line.group} at {node}: {problem}"))
        if line.warning:
            click.echo(printable(f"warning: {line.warning}"))


def _print_status(answer: StatusAnswer) -> None:
    click.echo(f"{printable(answer.group)}: {answer.keys} keys, {size(answer.bytes)} of {size(answer.limit_bytes)}")
    click.echo(f"{answer.node} is {answer.state}, term {answer.term}, revision {answer.at}, hash {answer.hash}")
    if answer.identity:
        click.echo(f"identity {printable(answer.identity)}, file {size(answer.file_bytes)}, sync {answer.sync_ms:.1f} ms")
    if answer.warning:
        click.echo(printable(f"warning: {answer.warning}"))
    if answer.problem:
        click.echo(printable(answer.problem))
    click.echo()
    lines = ((member.node, member.state, "" if member.behind is None else member.behind) for member in answer.members)
    print_table(["node", "state", "behind"], lines)
    for member in answer.members:
        if member.problem and member.node != answer.node:
            click.echo(printable(f"at {member.node}: {member.problem}"))


@raft.command("get")
@click.argument("group")
@click.argument("key")
@_LOCAL
@click.option("--raw", is_flag=True, help="Write bytes and text as they are, without a line end.")
@node_options
def get(options: NodeOptions, group: str, key: str, *, local: bool, raw: bool) -> None:
    """Print the value of KEY. The exit code is 5 if there is none.

    --json adds its revision, and its TTL with the time that is left.
    """
    if raw and options.as_json:
        raise click.UsageError("give either --raw or --json")
    answer = ask(options, groups.GET, groups.GetRequest(group, key, local))
    if not answer.revision:
        raise NotFound(f"there is no key {key!r} in the group {group!r}", key=key)
    if options.as_json:
        entry = {"key": key, "value": payload_as_json(answer.value), "revision": answer.revision, "age_s": answer.age_s}
        if answer.ttl_s:
            entry |= {"ttl_s": answer.ttl_s, "left_s": answer.left_s}
        print_json(entry)
    elif raw:
        click.echo(answer.value if isinstance(answer.value, bytes) else payload_as_text(answer.value).encode(), nl=False)
    elif is_terminal(sys.stdout):
        click.echo(payload_as_text(answer.value), sys.stdout)  # named, or on Windows click writes past `EscapingTerminal`
    else:
        click.echo(payload_as_text(answer.value), color=True)  # or click would cut sequences out of a value in a pipe


class _Duty(NamedTuple):
    group: str
    token: str


@raft.command("put")
@click.argument("group")
@click.argument("key")
@click.argument("value")
@_EXPECTED
@click.option("--ttl", type=Duration(at_least_s=0.1), help="Delete the key after this time, such as 15m, unless it is renewed.")
@_IF
@_DUTY
@click.option("--raw", is_flag=True, help="Store the bytes as they are, without looking for JSON.")
@node_options
def put(options: NodeOptions, group: str, key: str, value: str, *, ttl: float | None, raw: bool, **only_if: Any) -> None:
    """Set KEY to VALUE. Valid JSON is stored as JSON, anything else as text. - reads standard input.

    A number that would be read back in another spelling, as 3.10 would as 3.1, is refused.
    """
    values = {key: read_raft_value(value, raw=raw)}
    arguments = _conditions(key, **only_if)
    _write(options, lambda client: client.raft(group).write(values, ttl_s=ttl, timeout_s=options.timeout_s, **arguments))


@raft.command("renew")
@click.argument("group")
@click.argument("key")
@_EXPECTED
@node_options
def renew(options: NodeOptions, group: str, key: str, expected: int | None) -> None:
    """Let the TTL of KEY begin again. It fails if the key has expired."""
    _write(options, lambda client: client.raft(group).renew(key, expected=expected, timeout_s=options.timeout_s))


@raft.command("delete")
@click.argument("group")
@click.argument("key")
@_EXPECTED
@click.option("--prefix", is_flag=True, help="Delete all keys that begin with KEY.")
@_IF
@_DUTY
@node_options
def delete(options: NodeOptions, group: str, key: str, prefix: bool, **only_if: Any) -> None:
    """Delete KEY."""
    if prefix and only_if["expected"] is not None:
        raise click.UsageError("a prefix has no revision: give --if KEY REVISION in place of --expected")
    arguments = _conditions(key, **only_if)
    if prefix:
        _write(options, lambda client: client.raft(group).delete_prefix(key, timeout_s=options.timeout_s, **arguments))
    else:
        _write(options, lambda client: client.raft(group).write(delete=[key], timeout_s=options.timeout_s, **arguments))


def _conditions(
    key: str, expected: int | None, conditions: tuple[tuple[str, int], ...], duty: tuple[str, str] | None
) -> dict[str, Any]:
    """The options of a command as arguments of `RaftGroup.write`."""
    revisions = {} if expected is None else {key: expected}
    for other, revision in conditions:
        if revisions.setdefault(other, revision) != revision:
            raise click.UsageError(f"two revisions are expected of the key {other!r}")
    return {"expected": revisions, "duty": _Duty(*duty) if duty else None}


def _write(options: NodeOptions, write: Callable[[Any], Awaitable[groups.WriteAnswer]]) -> None:
    async def send() -> groups.WriteAnswer:
        async with connect(options) as client:
            return await write(client)

    answer = asyncio.run(send())
    fields = {"revision": answer.revision, "durable": answer.durable}
    if answer.deleted is not None:
        fields["deleted"] = answer.deleted
    print_answer(options, fields, lambda _: print_fields(fields.items()))


@raft.command("lock", cls=JobCommand)
@click.argument("group")
@click.argument("name")
@click.argument("command", nargs=-1, metavar="[-- COMMAND...]")
@click.option(
    "--base-overtime-ms",
    type=Integer(),
    metavar="MILLISECONDS",
    default=OVERTIME_MS,
    show_default=True,
    help="Silence after which a holder loses the lock.",
)
@WAIT
@STOP_TIMEOUT
@KILL_MODE
@node_options
def lock(options: NodeOptions, group: str, name: str, command: tuple[str, ...], **settings: Any) -> None:
    """Wait for the lock NAME, and hold it while COMMAND runs.

    Without a command it holds the lock until Ctrl-C. This is `majula elect join GROUP.lock.NAME --backed-by GROUP`: the command
    finds the fencing token in MAJULA_DUTY_TOKEN, and is ended if the lock is lost.
    """
    from majula.api.cli.duty import stand_by  # noqa: PLC0415  # the help needs no client

    stand_by(options, lock_group(group, check_name(name, what="lock")), command, backed_by=group, **settings)


@raft.command("scan")
@click.argument("group")
@click.argument("prefix", default="")
@_LOCAL
@node_options
def scan(options: NodeOptions, group: str, prefix: str, local: bool) -> None:
    """Print all keys that begin with PREFIX, with their values."""
    asyncio.run(_print_lines(options, lambda client: client.raft(group).scan(prefix, local=local, timeout_s=options.timeout_s)))


@raft.command("watch")
@click.argument("group")
@click.argument("prefix", default="")
@click.option("--new", is_flag=True, help="Leave out the present values.")
@click.option("--after", type=Integer(0), metavar="REVISION", help="Begin with the changes after this revision.")
@node_options
def watch(options: NodeOptions, group: str, prefix: str, new: bool, after: int | None) -> None:
    """Print keys that begin with PREFIX, then their changes.

    It ends by Ctrl-C. A deleted key has no value.
    """
    asyncio.run(_print_lines(options, lambda client: client.raft(group).watch(prefix, present=not new, after=after)))


async def _print_lines(options: NodeOptions, lines_of: Any) -> None:
    async with connect(options) as client:
        lines: AsyncIterator[Any] = lines_of(client)
        async for line in lines:
            is_deleted = getattr(line, "deleted", False)  # only the lines of a watch have this field
            if options.as_json:
                entry = {"key": line.key, "value": payload_as_json(line.value), "revision": line.revision}
                if is_deleted:
                    entry["deleted"] = True
                print_json(entry, is_line=True)
            elif is_deleted:
                click.echo(printable(line.key))
            else:
                click.echo(printable(f"{line.key}  {payload_as_text(line.value)}"))


@raft.command("backup")
@click.argument("group")
@click.argument("file", type=click.Path(dir_okay=False, path_type=Path))
@node_options
def backup(options: NodeOptions, group: str, file: Path) -> None:
    """Write all keys of GROUP to FILE, as they are now.

    The command reads the copy back, and replaces FILE only if it is whole.
    """
    at = run_stoppable(_write_backup(options, group, str(file)))
    written = file.stat().st_size
    answer = {"file": str(file), "at": at, "bytes": written}
    print_answer(options, answer, lambda _: click.echo(f"wrote {size(written)}, revision {at}"))


async def _write_backup(options: NodeOptions, group: str, file: str) -> int:
    """Write the backup of a group, and return its revision."""
    from majula.api.sdk.backup_file import backup_file  # noqa: PLC0415  # `--help` loads no client
    from majula.raft.restore import verify_file  # noqa: PLC0415

    async with backup_file(file) as out:
        await out.write(START)
        request = BackupRequest(group)
        async with connect(options) as client:
            while True:
                answer: BackupAnswer = await client.ask(groups.BACKUP, request, timeout_s=options.timeout_s)
                await out.write(pack_part(answer.part))
                if not answer.more:
                    break
                request = BackupRequest(group, answer.copy, answer.position)
        await out.write(pack_name(group))
        await out.verify(verify_file)
        await out.commit()
    return answer.at


@raft.command("restore")
@click.argument("group")
@click.argument("source", type=click.Path(exists=True, path_type=Path))
@click.argument("config", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.option("--above", type=Integer(0), metavar="REVISION", help="Begin above this revision, if a clock is or was wrong.")
@click.option("--from-group", metavar="NAME", help="The group of SOURCE, if it is to get another name.")
def restore(group: str, source: Path, config: Path, above: int | None, from_group: str | None) -> NoReturn:
    """Found GROUP anew from a backup or a stopped member.

    SOURCE is the file that `backup` wrote, or the `dbpath` of the member. CONFIG is the file of one node of the group. No node of
    the group may run, and none may have files of the group in its `dbpath`. Then start all.

    Run it as the user of that node and in its working directory, where a relative `dbpath` starts.
    """
    if source.name == "raft.sqlite3":  # the latest writes of a member are in another file beside it
        source = source.parent
    options = {"--above": above, "--from-group": from_group}
    given = [f"{name}={value}" for name, value in options.items() if value is not None]
    run_runner("restore", group, str(source), str(config), *given)
