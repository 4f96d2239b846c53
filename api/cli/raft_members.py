"""`majula raft create`, `members`, `lead`, `confirm`, `configure`, `join`, `leave` and `destroy`: who belongs to a Raft group."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource
from msgspec.structs import asdict

from majula.api.cli.config import DRY_RUN, print_warnings, show_changes
from majula.api.cli.exits import TOO_LATE
from majula.api.cli.help_page import Command, Group
from majula.api.cli.numbers import Integer, Real
from majula.api.cli.output import can_ask, print_json, printable
from majula.api.cli.requests import (
    NodeOptions,
    complete_node,
    connect,
    is_change_pending,
    mesh_options,
    node_options,
    print_answer,
)
from majula.errors import InvalidRequest
from majula.raft.member_operations import ConfigureRequest
from majula.raft.operations import LEAVE, JoinRequest, LeaveRequest

if TYPE_CHECKING:
    from majula.api.sdk.raft_destroy import Destruction
    from majula.api.sdk.raft_group import RaftGroup
    from majula.api.sdk.raft_members import MemberChange, Membership
    from majula.operations import ConfigChangeAnswer

_NODE = click.argument("node", shell_complete=complete_node)
_LONG_TIMEOUT = {"default_map": {"timeout_s": 60.0}}
"""A longer default for `--timeout`: these commands wait for other nodes, and for copies and elections."""

_NAMED = 8
"""The limit of warnings about single nodes.

There may be one for each: by default no node of a mesh grants `admin:raft` to another.
"""


@click.command(cls=Command, context_settings=_LONG_TIMEOUT)
@click.argument("group")
@click.argument("nodes", metavar="NODE...", nargs=-1, required=True, shell_complete=complete_node)
@node_options
def create(options: NodeOptions, group: str, nodes: tuple[str, ...]) -> None:
    """Found GROUP with these nodes as its members.

    It is written into the file of each. For nodes that do not grant `admin:raft`, the command to run there is printed.
    """
    _change(options, group, lambda raft: raft.create(nodes, timeout_s=options.timeout_s))


@click.group(cls=Group)
def members() -> None:
    """Add and remove members while the group runs.

    `majula raft status` lists them.
    """


@members.command(context_settings=_LONG_TIMEOUT)
@click.argument("group")
@_NODE
@node_options
def add(options: NodeOptions, group: str, node: str) -> None:
    """Make NODE a member of GROUP.

    It gets a copy first, and votes after that. This also repairs a member whose machine was set up anew. If
    the command is interrupted, repeat it.
    """
    _change(options, group, lambda raft: raft.add_member(node, timeout_s=options.timeout_s), node)


@members.command(context_settings=_LONG_TIMEOUT)
@click.argument("group")
@_NODE
@node_options
def remove(options: NodeOptions, group: str, node: str) -> None:
    """Remove NODE from GROUP, also if it leads or is dead.

    Its copy stays on disk. If the command is interrupted, repeat it.
    """
    _change(options, group, lambda raft: raft.remove_member(node, timeout_s=options.timeout_s), node)


@click.command(cls=Command)
@click.argument("group")
@_NODE
@node_options
def lead(options: NodeOptions, group: str, node: str) -> None:
    """Let NODE lead GROUP, until the next election."""
    _change(options, group, lambda raft: raft.lead(node, timeout_s=options.timeout_s), node)


@click.command(cls=Command)
@click.argument("group")
@mesh_options
def confirm(options: NodeOptions, group: str) -> None:
    """Let GROUP serve after `majula restore`.

    It waits for nodes at which it may live on with later writes. Run this only if you know that it does not. If such a
    successor appears later, the restored group stops.
    """

    async def run() -> Membership:
        async with connect(options) as client:
            raft: RaftGroup = client.raft(group)
            return await raft.confirm(node=options.node, timeout_s=options.timeout_s)

    answer = asyncio.run(run())
    print_answer(options, answer, partial(_print_membership, node=answer.states[0].node))


@click.command(cls=Command, context_settings=_LONG_TIMEOUT)
@click.argument("group")
@click.argument("peers", metavar="[PEER]...", nargs=-1, shell_complete=complete_node)
@click.option("--remove", is_flag=True, help="Delete the entry, after `members remove`. The copy stays on disk.")
@click.option(
    "--limit-bytes", type=Integer(), metavar="BYTES", help="Set `limit_bytes`, the most that the keys and values may take."
)
@click.option(
    "--heartbeat",
    "heartbeat_s",
    type=Real(),
    metavar="SECONDS",
    help="Set `heartbeat_s`, the time between two heartbeats of the leader.",
)
@click.option(
    "--election",
    "election_s",
    type=Real(),
    metavar="SECONDS",
    help="Set `election_s`, the silence after which the members elect anew.",
)
@click.option("--new", is_flag=True, help="Refuse if the node has files of a former group of this name.")
@DRY_RUN
@mesh_options
def configure(options: NodeOptions, group: str, *, new: bool, **fields: Any) -> None:
    """Write GROUP into the file of one node.

    Without PEER, its `peers` become the present members. `create` and `members` do this at each node that allows it.
    """
    request = ConfigureRequest(group, **fields)
    _change_entry(
        options,
        group,
        lambda client, steps: steps.configure(request, options.node, is_new=new),
        lambda steps: steps.left(options.node) if request.remove else steps.configured(options.node, request.peers),
    )


@click.command(cls=Command, context_settings=_LONG_TIMEOUT)
@click.argument("group")
@click.option("--dbpath", default="", metavar="PATH", help="Directory below the node's data_dir. Default: raft/GROUP.")
@DRY_RUN
@mesh_options
def join(options: NodeOptions, group: str, dbpath: str, dry_run: bool) -> None:
    """Make the node a learner of GROUP.

    It gets a copy, but does not vote. The node's file is changed, too.
    """
    request = JoinRequest(group, dbpath, dry_run=dry_run)
    _change_entry(
        options,
        group,
        lambda client, steps: steps.join(request, options.node, timeout_s=options.timeout_s),
        lambda steps: steps.joined(options.node),
    )


@click.command(cls=Command)
@click.argument("group")
@DRY_RUN
@mesh_options
def leave(options: NodeOptions, group: str, dry_run: bool) -> None:
    """Remove the node as a learner of GROUP. Its copy stays on disk."""
    request = LeaveRequest(group, dry_run=dry_run)
    _change_entry(
        options,
        group,
        lambda client, steps: client.ask(LEAVE, request, node=options.node, timeout_s=options.timeout_s),
        lambda steps: steps.left(options.node),
    )


@click.command(cls=Command, context_settings=_LONG_TIMEOUT)
@click.argument("group")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@DRY_RUN
@mesh_options
def destroy(options: NodeOptions, group: str, *, yes: bool, dry_run: bool) -> None:
    """Take GROUP down at all nodes, or only at --node.

    Its entries are deleted. Its files are put aside, and `majula raft restore` can read them. It needs no majority. For a member
    that is away or refuses, the command to run there is printed. It can be repeated.
    """

    async def run(*, is_dry: bool) -> Destruction:
        async with connect(options) as client:
            raft: RaftGroup = client.raft(group)
            return await raft.destroy(node=options.node, dry_run=is_dry, timeout_s=options.timeout_s)

    # An empty variable of a script must not widen the command to all nodes.
    if not options.node and click.get_current_context().get_parameter_source("node") is ParameterSource.COMMANDLINE:
        raise click.UsageError("--node is empty: name a node, or leave it out to take the group down at all nodes")
    if not yes and not dry_run:
        planned = asyncio.run(run(is_dry=True))
        nodes = ", ".join(line.node for line in planned.nodes) or "no node that answers"
        effect = printable(f"this takes the group {group!r} down at {nodes}, with all its keys and locks")
        if not can_ask():
            raise InvalidRequest(f"{effect}; without a terminal to ask at, only --yes does it")
        click.confirm(f"{effect}. Go on?", abort=True, err=True)
    print_answer(options, asyncio.run(run(is_dry=dry_run)), partial(_print_destruction, is_dry=dry_run))


def _print_destruction(answer: Destruction, *, is_dry: bool) -> None:
    for line in answer.nodes:
        steps = []
        if line.has_entry:
            steps.append("the entry would be deleted" if is_dry else "the entry is deleted")
        if is_dry:
            steps += [f"the files in {path} would be put aside" for path in line.copies]
        steps += [f"the files are now in {path}" for path in line.aside]
        if not steps:
            steps.append("no entry and no files")
            if line.earlier:
                steps.append(f"those of a former group are in {line.earlier[-1]}")
        click.echo(printable(f"{line.node}: {'; '.join(steps)}"))
    for file in answer.pending[:_NAMED]:
        text = f"{file.node} could not be asked; if it has or had the group, run `{file.command}` there ({file.reason})"
        print_warnings((text,))
    if len(answer.pending) > _NAMED:
        print_warnings((f"nor could {len(answer.pending) - _NAMED} other nodes be asked; --json lists them",))
    print_warnings(answer.warnings)


def _change(options: NodeOptions, group: str, change: Callable[[RaftGroup], Awaitable[Membership]], node: str = "") -> None:
    """Make a change of the members and print them, with the state of `node`."""

    async def run() -> Membership:
        async with connect(options) as client:
            return await change(client.raft(group))

    print_answer(options, asyncio.run(run()), partial(_print_membership, node=node))


def _change_entry(
    options: NodeOptions,
    group: str,
    change: Callable[[Any, MemberChange], Awaitable[ConfigChangeAnswer]],
    read: Callable[[MemberChange], Awaitable[Membership]],
) -> None:
    """Change the file of one node, print that, and then read and print the group. `change` gets the client."""
    from majula.api.sdk.raft_members import MemberChange  # noqa: PLC0415  # `--help` loads no client

    async def run() -> tuple[ConfigChangeAnswer, Membership | None]:
        async with connect(options) as client:
            steps = MemberChange(group, client.ask, options.timeout_s)
            answer = await change(client, steps)
            if not options.as_json:  # also if the reading fails: the file has changed
                show_changes(answer)
            return answer, None if answer.dry_run else await read(steps)

    answer, membership = asyncio.run(run())
    if options.as_json:
        print_json(asdict(answer) | (asdict(membership) if membership else {}))
    elif membership is not None:
        _print_membership(membership, node=membership.states[0].node)
    if is_change_pending(answer):
        sys.exit(TOO_LATE)


def _print_membership(answer: Membership, *, node: str) -> None:
    if answer.members:
        click.echo(printable(f"members  {' '.join(answer.members)}"))
        click.echo(printable(f"leader   {answer.leader or '(none)'}"))
    for line in answer.states:
        text = f"{line.node or 'this node'} is {line.state}" + (f": {line.problem}" if line.problem else "")
        if line.node == node:
            click.echo(printable(f"state    {text}"))
        else:
            print_warnings((text,))
    for file in answer.pending:
        print_warnings((f"the file of {file.node} is behind; run `{file.command}` there ({file.reason})",))
