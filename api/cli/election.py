"""`majula elect`: groups of programs, of which one is on duty."""

from __future__ import annotations

from typing import Any

import click
from click.core import ParameterSource

from majula.api.cli.help_page import Command
from majula.api.cli.lazy import LazyGroup
from majula.api.cli.numbers import Integer
from majula.api.cli.output import print_table, printable
from majula.api.cli.requests import NodeOptions, ask, mesh_options, node_options, print_answer, show
from majula.api.cli.values import Duration
from majula.election import operations as election
from majula.election.operations import ElectionEndRequest, ElectionsAnswer, ElectionsRequest
from majula.errors import NotFound
from majula.wire.headers import check_name


@click.group(cls=LazyGroup, words="elect")
def elect() -> None:
    """Elect one of several programs to be on duty."""


@elect.command("status")
@click.argument("group", default="")
@mesh_options
def status(options: NodeOptions, group: str) -> None:
    """List the candidates of all groups, or of GROUP.

    They are in the order in which they get duty. A candidate without a name is the node itself.
    """
    show(options, election.LIST, ElectionsRequest(group), _print_candidates)


def _print_candidates(answer: ElectionsAnswer) -> None:
    lines = ((line.group, line.node, line.candidate, line.state, line.token, line.backed_by) for line in answer.candidates)
    print_table(["group", "node", "candidate", "state", "token", "backed_by"], lines)
    for warning in answer.warnings:
        click.echo(f"warning: {printable(warning)}")
    if answer.of > len(answer.candidates):
        click.echo(f"{len(answer.candidates)} of {answer.of} candidates; name a group to see all of it", err=True)


@elect.command("giveup")
@click.argument("group")
@node_options
def give_up(options: NodeOptions, group: str) -> None:
    """End the present duty in GROUP, whichever node holds it.

    The next candidate takes over; with --backed-by, as soon as the holder has stopped its work. For the holder this is a loss,
    so its command has only a second to end.
    """
    (first,) = ask(options, election.LIST, ElectionsRequest(check_name(group, what="group"), limit=1)).candidates
    if first.state != "on_duty":
        raise NotFound(f"nobody is on duty in the election group {group!r}", group=group)
    # Without the token, which would say that the holder's work has stopped.
    answer = ask(options._replace(node=first.node), election.GIVE_UP, ElectionEndRequest(group, first.candidate))
    print_answer(options, answer, lambda _: click.echo(f"{printable(answer.candidate)} has given up"))


@elect.command("leave")
@click.argument("group")
@click.argument("candidate", default="")
@mesh_options
def leave(options: NodeOptions, group: str, candidate: str) -> None:
    """Remove the node itself from GROUP, or its CANDIDATE.

    A program that still runs may join again.
    """
    ask(options, election.LEAVE, ElectionEndRequest(group, candidate))
    text = printable(f"{candidate or 'the node'} has left {group}")
    print_answer(options, {"group": group, "candidate": candidate}, lambda _: click.echo(text))


class JobCommand(Command):
    """A command whose last argument, `command`, is a job. It refuses lines that would end with 0 and never run the job."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if not ctx.resilient_parsing:  # the shell completes lines that are not whole yet
            self._require_job(ctx, args)
        return super().parse_args(ctx, args)

    def _require_job(self, ctx: click.Context, args: list[str]) -> None:
        given, _, used = self.make_parser(ctx).parse_args(list(args))
        has_job = isinstance(given.get("command"), tuple) and bool(given["command"])
        if has_job:
            if self.get_help_option(ctx) in used:
                raise click.UsageError("-h and --help run no command; write -- before a command that has options", ctx)
        elif "--" in args:
            following = args[args.index("--") + 1 :]
            # Before all names, or before one that begins with -, the -- only ends the options.
            first_argument = next(parameter for parameter in self.params if isinstance(parameter, click.Argument))
            precedes_names = following[:1] == [given.get(str(first_argument.name))]
            precedes_dash = any(word.startswith("-") for word in following)
            if not (precedes_names or precedes_dash):
                raise click.UsageError("a name before -- or the command after it is missing; is a variable empty?", ctx)


WAIT = click.option(
    "--wait", "wait_s", type=Duration(), help="Give up after this time, with exit code 7 if another still holds it. 0 tries once."
)
STOP_TIMEOUT = click.option(
    "--stop-timeout",
    "stop_timeout_s",
    type=Duration(),
    default="30s",
    show_default=True,
    help="After a signal, how long the command may take to end. A second signal ends the wait.",
)
KILL_MODE = click.option(
    "--kill-mode",
    type=click.Choice(["control-group", "mixed"]),
    default="control-group",
    show_default=True,
    help="As in systemd. With control-group, the command and its descendants get SIGTERM. With mixed, only the command gets it,"
    " and its descendants are killed when it has ended.",
)

_CHECK_OPTIONS = ("check_interval", "check_timeout", "check_failures", "start_timeout")


@elect.command("join", cls=JobCommand)
@click.argument("group")
@click.argument("command", nargs=-1, metavar="[-- COMMAND...]")
@click.option("--candidate", default="", metavar="NAME", help="Name in the group. Default: the client id.")
@click.option(
    "--base-overtime-ms",
    type=Integer(),
    metavar="MILLISECONDS",
    default=election.OVERTIME_MS,
    show_default=True,
    help="Silence after which a candidate is removed; the same for the whole group.",
)
@click.option("--backed-by", default="", metavar="RAFT_GROUP", help="Let this Raft group decide, so that duties never overlap.")
@WAIT
@STOP_TIMEOUT
@KILL_MODE
@click.option("--restart", is_flag=True, help="Stand by again after a loss, failed checks or any exit, with growing pauses.")
@click.option(
    "--check", metavar="COMMAND", multiple=True, help="Run this shell command while on duty, and hand over if it keeps failing."
)
@click.option("--check-interval", type=Duration(lasts=True), default="1s", show_default=True, help="How often the check starts.")
@click.option(
    "--check-timeout",
    type=Duration(lasts=True),
    default="1s",
    show_default=True,
    help="A check that takes longer counts as failed.",
)
@click.option(
    "--check-failures", type=Integer(1), default=3, show_default=True, help="Hand over after this many failed checks in a row."
)
@click.option(
    "--start-timeout",
    type=Duration(),
    default="10s",
    show_default=True,
    help="Time for the command to start. Failed checks count after it, or after the first that passes.",
)
@node_options
def join(options: NodeOptions, group: str, command: tuple[str, ...], check: tuple[str, ...], **settings: Any) -> None:
    """Stand by in GROUP, and run COMMAND when on duty.

    Without a command it holds the duty and prints each change, until Ctrl-C.

    The command finds the fencing token in MAJULA_DUTY_TOKEN. When it ends, the next candidate takes over, and its exit code
    becomes that of `join`. If the duty is lost before, or the checks fail, the command gets SIGTERM, after a second SIGKILL, and
    the exit code is 1.

    After a signal to `join`, the command gets SIGTERM, and `join` keeps the duty until the command has ended. The exit code is
    128 and the signal's number. All processes that the command has started end with it.
    """
    from majula.api.cli.duty import stand_by  # noqa: PLC0415  # the help needs no client
    from majula.api.cli.duty_check import CheckSettings  # noqa: PLC0415

    _refuse_idle_check(check)
    limits = [settings.pop(name) for name in _CHECK_OPTIONS]
    stand_by(options, group, command, check=CheckSettings(check[0], *limits) if check else None, **settings)


def _refuse_idle_check(check: tuple[str, ...]) -> None:
    """Refuse lines that seem to check a service, and would not."""
    context = click.get_current_context()
    if not check:
        for name in _CHECK_OPTIONS:
            if context.get_parameter_source(name) is not ParameterSource.DEFAULT:
                raise click.UsageError(f"--{name.replace('_', '-')} needs --check")
    elif len(check) > 1:
        raise click.UsageError("give --check only once, and join its commands with &&")
    elif not check[0].strip() or check[0].startswith("-"):  # it has taken the next option for its value
        raise click.UsageError("the command of --check is empty; is a variable empty?")
