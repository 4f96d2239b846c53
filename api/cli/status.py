"""`majula status`: every role of a node. On this machine the main process answers, also while the gateways are dead; with
`--address` or `--node` telemetry answers, through a gateway. Both answers are printed in one form."""

from __future__ import annotations

import sys
import time
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import click
import msgspec

import majula
from majula import findings, roles
from majula.api.cli import control
from majula.api.cli.help_page import Command
from majula.api.cli.output import CLEAR_SCREEN, draw, paragraph, print_json, printable, seconds, size, table, terminal_columns
from majula.api.cli.requests import NodeOptions, ask, mesh_options
from majula.findings import Finding
from majula.system.files import quoted
from majula.system.terminal import command_line, is_terminal
from majula.telemetry import operations as telemetry

_WATCH_S = 1.0
_SHOWN_DEATHS = 20
_COLUMNS = ("role", "state", "pid", "up", "restarts", "queue", "last reason")


@click.command(cls=Command)
@click.option("--run-dir", type=click.Path(path_type=Path), metavar="DIRECTORY", help="Ask the node with this run directory.")
@click.option("--wide", is_flag=True, help="On a terminal too, print what a pipe gets: all problems in one line.")
@click.option("--watch", is_flag=True, help="Repeat each second until Ctrl-C.")
@mesh_options
def status(options: NodeOptions, run_dir: Path | None, wide: bool, watch: bool) -> None:
    """Show whether a node is well, and what is wrong with it.

    It lists the node's problems, its links, the clients that do not read, and its parts (roles) with their restarts and queues.

    A node on this machine answers also while its gateways are dead. With --node or --address, and on another machine, it is asked
    through a gateway.
    """
    source = click.get_current_context().get_parameter_source("address")
    # MAJULA_ADDRESS may name a node of this machine, whose control socket answers also without a gateway.
    is_remote = bool(options.node) or source is click.core.ParameterSource.COMMANDLINE
    if is_remote:
        control.check_address(options.address or "")
    socket = None if is_remote else control.find_control_socket(run_dir)
    while True:
        report: Any
        room = 0 if wide else terminal_columns()
        if socket is None:
            answer: telemetry.StatusAnswer = ask(options, telemetry.STATUS, telemetry.StatusRequest())
            report = msgspec.to_builtins(answer)
            text = render_answer(answer, room)
        else:
            report = control.ask(socket, {"command": "status"})["status"]
            text = render(report, room)
        if options.as_json:
            print_json(report, is_line=watch)
        else:
            if watch and is_terminal(sys.stdout):
                draw(CLEAR_SCREEN)
            click.echo(text)
        if not watch:
            return
        sys.stdout.flush()
        time.sleep(_WATCH_S)


def render(status: Mapping[str, Any], room: int = 0) -> str:
    """The answer of the control socket as lines of text, without colours. Paths and addresses are quoted for a shell.

    Args:
        room: columns of the terminal; 0: the form for a pipe.
    """
    places = [
        f"  data {quoted(status['data_dir'])}",
        f"  run  {quoted(status['run_dir'])}",
        *(f"  {command_line([address['address']]):44} {address['role']}" for address in status["addresses"]),
    ]
    reported = _findings(status)
    if "findings" not in status and status.get("version", majula.__version__) != majula.__version__:
        reported.append(findings.other_version(status["version"], majula.__version__))
    return _render(status, status["node_id"], f"pid {status['pid']}, up {seconds(status['up_s'])}", reported, places, room=room)


def render_answer(answer: telemetry.StatusAnswer, room: int = 0) -> str:
    """The answer to `status.show` in the same form. It has no sockets and directories."""
    status = msgspec.to_builtins(answer)
    return _render(
        status, answer.node, f"version {answer.version}, up {seconds(answer.uptime_s)}", _findings(status), [], room=room
    )


def _findings(status: Mapping[str, Any]) -> list[Finding]:
    if status.get("findings"):
        return msgspec.convert(status["findings"], list[Finding])
    return _findings_without_codes(status)


def _findings_without_codes(status: Mapping[str, Any]) -> list[Finding]:
    """Nodes before version 0.3 have only texts."""
    problems = [status.get("problem"), *status.get("damaged", ())]
    warnings = list(status.get("warnings", ()))
    if "warnings" not in status:  # their control socket has these only in its details
        config = status.get("configuration") or {}
        problems += [f"configuration refused, revision {config['revision']} stays: {line}" for line in config.get("refused", ())]
        if config.get("restart"):
            warnings.append(f"waits for a restart: {', '.join(config['restart'])}")
        for role in status["roles"]:
            statistics = role.get("statistics", {})
            if missing := statistics.get("missing_names"):
                warnings.append(f"{role['role']} cannot reach {missing}")
            if warning := statistics.get("warning"):
                warnings.append(f"{role['role']}: {warning}")
    return [Finding("", text, "problem") for text in problems if text] + [Finding("", text, "warning") for text in warnings]


def _render(
    status: Mapping[str, Any], node: str, details: str, reported: Sequence[Finding], places: Sequence[str], *, room: int
) -> str:
    insecure = [f"  insecure: {line}" for line in status.get("insecure", ())]
    facts = [*places, *insecure, *_mesh(status["roles"])]
    lines = [f"node {node}: {findings.condition(status['state'], reported)} ({details})"]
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
    lines += _roles(status["roles"])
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


def _mesh(listed: Iterable[Mapping[str, Any]]) -> list[str]:
    """Linked nodes, how many nodes are reachable, and which are not; nothing for a node without channels."""
    figures = {role["role"]: role.get("statistics", {}) for role in listed}
    links = sorted(role for role in figures if role.startswith(roles.LINKS))
    if not links:
        return []
    router = figures.get(roles.ROUTER, {})
    reached = router.get("nodes_reached", 0)
    away = router.get("nodes_away", 0) + router.get("nodes_absent", 0)
    names = f": {router['unreachable_names']}" if router.get("unreachable_names") else ""
    lines = [f"  mesh {reached} other nodes reachable, {away} unreachable{names} (see `majula nodes` and `majula links`)"]
    for role in links:
        line = f"  {role}: {figures[role].get('peer_names') or 'no peer'}"
        if relayed := figures[role].get("relayed_peer_names"):
            line += f" (relayed: {relayed})"
        lines.append(line)
    return lines


def _roles(listed: Sequence[Mapping[str, Any]]) -> list[str]:
    return [
        "",
        *table(_COLUMNS, map(_row, listed), 0),
        *_slow_readers(listed, "slow_client_names", command="clients"),
        *_slow_readers(listed, "slow_peer_names", command="links"),
        *_last_deaths(listed),
    ]


def _slow_readers(listed: Iterable[Mapping[str, Any]], figure: str, *, command: str) -> list[str]:
    lines = []
    for role in listed:
        names = role.get("statistics", {}).get(figure)
        if names:
            lines.append(f"  {role['role']}: {names}")
    return ["", f"too slow to read their messages (see `majula {command}`):", *lines] if lines else []


def _last_deaths(listed: Iterable[Mapping[str, Any]]) -> list[str]:
    deaths = []
    for role in listed:
        deaths += [(death["ago_s"], role["role"], death["reason"]) for death in role["deaths"]]
    lines = [f"  {seconds(ago_s):>8} ago  {role}: {reason}" for ago_s, role, reason in sorted(deaths)[:_SHOWN_DEATHS]]
    return ["", "ended lately:", *lines] if lines else []


def _row(role: Mapping[str, Any]) -> tuple[str, ...]:
    state = role["state"]
    if role["retry_in_s"] >= 0:
        state = f"{state} ({seconds(role['retry_in_s'])})"
    if not role["is_fresh"]:
        state = f"{state} (last known: its supervisor does not answer)"
    return (
        role["role"],
        state,
        str(role["pid"] or "-"),
        seconds(role["up_s"]) if role["up_s"] >= 0 else "-",
        str(role["restarts"]),
        size(sum(role["queues"].values())),
        role["deaths"][0]["reason"] if role["deaths"] else "",
    )
