"""`majula status`: every role of a node. On this machine the main process answers, also while the gateways are dead; with
`--address` or `--node` telemetry answers, through a gateway. Both answers are printed in one form."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

import click

import majula
from majula import findings, roles
from majula.api.cli import control
from majula.api.cli.help_page import Command
from majula.api.cli.local_nodes import find_named
from majula.api.cli.output import CLEAR_SCREEN, draw, paragraph, print_json, printable, seconds, size, table, terminal_columns
from majula.api.cli.requests import NodeOptions, ask, mesh_options
from majula.api.node_status import NodeStatus, read_status
from majula.findings import Finding
from majula.system.files import quoted
from majula.system.terminal import command_line, is_terminal
from majula.telemetry import operations as telemetry
from majula.telemetry.operations import RoleLine, StatusAnswer

_WATCH_S = 1.0
_SHOWN_DEATHS = 20
_COLUMNS = ("role", "state", "pid", "up", "restarts", "queue", "last reason")

RUN_DIR = click.option(
    "--run-dir", type=click.Path(path_type=Path), metavar="DIRECTORY", help="Ask the node with this run directory."
)
WATCH = click.option("--watch", is_flag=True, help="Repeat each second until Ctrl-C.")


@click.command(cls=Command)
@RUN_DIR
@click.option("--wide", is_flag=True, help="Print all problems in one line on a terminal too, as for a pipe.")
@WATCH
@mesh_options
def status(options: NodeOptions, run_dir: Path | None, wide: bool, watch: bool) -> None:
    """Show whether a node is well, and what is wrong with it.

    It lists the node's problems, its links, the clients that do not read, and its parts (roles) with their restarts and queues.

    A node on this machine answers also while its gateways are dead. With --node or --address, and on another machine, it is asked
    through a gateway.
    """

    def as_text(report: NodeStatus | StatusAnswer) -> str:
        room = 0 if wide else terminal_columns()
        return render(report, room) if isinstance(report, NodeStatus) else render_answer(report, room)

    show_status(options, run_dir, as_text, watch=watch)


def show_status(
    options: NodeOptions, run_dir: Path | None, as_text: Callable[[NodeStatus | StatusAnswer], str], *, watch: bool
) -> None:
    """Ask for the status once, or each second until Ctrl-C, and print it."""
    source = click.get_current_context().get_parameter_source("address")
    # MAJULA_ADDRESS may name a node of this machine, whose control socket answers also without a gateway.
    is_remote = bool(options.node) or source is click.core.ParameterSource.COMMANDLINE
    if options.is_node_local and not options.as_json:  # with --node, the JSON has one form wherever the node runs
        is_remote = False
        run_dir = Path(find_named(options.node).run_dir)
    if is_remote:
        control.check_address(options.address or "")
    socket = None if is_remote else control.find_control_socket(run_dir)
    while True:
        if socket is None:
            report = ask(options, telemetry.STATUS, telemetry.StatusRequest())
        else:
            report = control.ask(socket, {"command": "status"})["status"]
        if options.as_json:
            print_json(report, is_line=watch)  # as it came: another version has other keys
        else:
            text = as_text(report if socket is None else read_status(report))
            if watch and is_terminal(sys.stdout):
                draw(CLEAR_SCREEN)
            click.echo(text)
        if not watch:
            return
        sys.stdout.flush()
        time.sleep(_WATCH_S)


def render(status: NodeStatus, room: int = 0) -> str:
    """The answer of the control socket as lines of text, without colours. Paths and addresses are quoted for a shell.

    Args:
        room: columns of the terminal; 0: the form for a pipe.
    """
    places = [
        f"  data {quoted(status.data_dir)}",
        f"  run  {quoted(status.run_dir)}",
        *(f"  {command_line([address.address]):44} {address.role}" for address in status.addresses),
    ]
    reported = status.findings or _findings_of_old_node(status)
    return _render(status, status.node_id, f"pid {status.pid}, up {seconds(status.up_s)}", reported, places, room=room)


def render_answer(answer: StatusAnswer, room: int = 0) -> str:
    """The answer to `status.show` in the same form. It has no sockets and directories."""
    reported = answer.findings or _without_codes([answer.problem], answer.warnings)
    return _render(answer, answer.node, f"version {answer.version}, up {seconds(answer.uptime_s)}", reported, [], room=room)


def _findings_of_old_node(status: NodeStatus) -> list[Finding]:
    """What the details of the status say, if the node is older than version 0.3."""
    if status.warnings is not None:
        return []
    problems = [status.problem, *status.damaged]
    warnings = []
    if config := status.configuration:
        problems += [f"configuration refused, revision {config.revision} stays: {line}" for line in config.refused]
        if config.restart:
            warnings.append(f"waits for a restart: {', '.join(config.restart)}")
    for role in status.roles:
        if missing := role.statistics.get("missing_names"):
            warnings.append(f"{role.role} cannot reach {missing}")
        if warning := role.statistics.get("warning"):
            warnings.append(f"{role.role}: {warning}")
    outdated = [] if status.version == majula.__version__ else [findings.other_version(status.version, majula.__version__)]
    return _without_codes(problems, warnings) + outdated


def _without_codes(problems: Iterable[str], warnings: Iterable[str]) -> list[Finding]:
    """Findings for the texts of a node before version 0.3."""
    return [Finding("", text, "problem") for text in problems if text] + [Finding("", text, "warning") for text in warnings]


def _render(
    status: NodeStatus | StatusAnswer, node: str, details: str, reported: Sequence[Finding], places: Sequence[str], *, room: int
) -> str:
    insecure = [f"  insecure: {line}" for line in status.insecure]
    facts = [*places, *insecure, *_mesh(status.roles)]
    lines = [f"node {node}: {findings.condition(status.state, reported)} ({details})"]
    if room:
        lines += _each_finding(reported, room)
        if reported and facts:
            lines.append("")
        lines += facts
    else:
        if problem := findings.joined(findings.sentences(reported, "problem")):
            lines.append(f"  problem: {problem}")
        lines += facts
        lines += [f"  warning: {warning}" for warning in findings.sentences(reported, "warning")]
    lines += _roles(status.roles)
    return "\n".join(map(printable, lines))


def _each_finding(reported: Iterable[Finding], room: int) -> list[str]:
    """The findings with one code stand together, and its next step below them."""
    by_code: dict[str, list[Finding]] = {}
    for finding in reported:
        by_code.setdefault(finding.code, []).append(finding)
    lines = []
    for code, alike in by_code.items():
        ending = f" [{code}]" if code else ""
        for finding in alike:
            lines += paragraph(f"{finding.level}: {findings.sentence(finding)}{ending}", room, indent=2, hanging=11)
        if code in findings.CODES:  # a later version may have more
            lines += paragraph(f"next: {findings.CODES[code].next_step}", room, indent=5, hanging=11)
    return lines


def _mesh(listed: Iterable[RoleLine]) -> list[str]:
    """Linked nodes, how many nodes are reachable, and which are not; nothing for a node without channels."""
    figures = {role.role: role.statistics for role in listed}
    links = sorted(role for role in figures if role.startswith(roles.LINKS))
    if not links:
        return []
    router = figures.get(roles.ROUTER, {})
    reached = router.get("nodes_reached", 0)
    away = int(router.get("nodes_away", 0)) + int(router.get("nodes_absent", 0))
    names = f": {router['unreachable_names']}" if router.get("unreachable_names") else ""
    lines = [f"  mesh {reached} other nodes reachable, {away} unreachable{names} (see `majula nodes` and `majula links`)"]
    for role in links:
        if role == roles.AUTO_LINK and not figures[role].get("peer_names"):
            continue  # each member has it, in case its mesh gets a further server
        line = f"  {role}: {figures[role].get('peer_names') or 'no peer'}"
        if relayed := figures[role].get("relayed_peer_names"):
            line += f" (relayed: {relayed})"
        lines.append(line)
    return lines


def _roles(listed: Sequence[RoleLine]) -> list[str]:
    return [
        "",
        *table(_COLUMNS, map(_row, listed), 0),
        *_slow_readers(listed, "slow_client_names", command="clients"),
        *_slow_readers(listed, "slow_peer_names", command="links"),
        *_last_deaths(listed),
    ]


def _slow_readers(listed: Iterable[RoleLine], figure: str, *, command: str) -> list[str]:
    lines = [f"  {role.role}: {role.statistics[figure]}" for role in listed if role.statistics.get(figure)]
    return ["", f"too slow to read their messages (see `majula {command}`):", *lines] if lines else []


def _last_deaths(listed: Iterable[RoleLine]) -> list[str]:
    deaths = []
    for role in listed:
        deaths += [(death.ago_s, role.role, death.reason) for death in role.deaths]
    lines = [f"  {seconds(ago_s):>8} ago  {role}: {reason}" for ago_s, role, reason in sorted(deaths)[:_SHOWN_DEATHS]]
    return ["", "ended lately:", *lines] if lines else []


def _row(role: RoleLine) -> tuple[str, ...]:
    last_end = min((*role.deaths, *role.planned_stops), key=lambda end: end.ago_s, default=None)
    return (role.role, *role_cells(role), size(sum(role.queues.values())), last_end.reason if last_end else "")


def role_cells(role: RoleLine) -> tuple[str, str, str, str]:
    """The state, pid, uptime and restarts of a role, for a table."""
    state = role.state
    if role.retry_in_s >= 0:
        state = f"{state} ({seconds(role.retry_in_s)})"
    if not role.is_fresh:
        state = f"{state} (last known: its supervisor does not answer)"
    restarts = f"{role.restarts} ({role.planned_restarts} planned)" if role.planned_restarts else str(role.restarts)
    return state, str(role.pid or "-"), seconds(role.up_s) if role.up_s >= 0 else "-", restarts
