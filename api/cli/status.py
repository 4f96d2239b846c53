"""`majula status`: every role of a node. On this machine the main process answers, also while the gateways are dead; with
`--address` or `--node` telemetry answers, through a gateway. Both answers are printed in one form."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from shlex import quote
from typing import Any

import click
import msgspec

import majula
from majula import findings, roles
from majula.api.cli import control
from majula.api.cli.node import RUN_DIR
from majula.api.cli.output import CLEAR_SCREEN, draw, printable, seconds, size, table
from majula.api.cli.requests import NodeOptions, ask, mesh_options
from majula.findings import Finding
from majula.telemetry import operations as telemetry

_WATCH_S = 1.0
_COLUMNS = ("role", "state", "pid", "up", "restarts", "queue", "last reason")


@click.command()
@RUN_DIR
@click.option("--watch", is_flag=True, help="Repeat each second until Ctrl-C.")
@mesh_options
def status(options: NodeOptions, run_dir: Path | None, watch: bool) -> None:
    """Show the roles of a node: state, pid, restarts, queues. Also its links, and clients that do not read.

    The node is the one that MAJULA_ADDRESS names, or the only one that you run. On this machine it answers also while its
    gateways are dead. With --node or --address, and on another machine, it is asked through a gateway.
    """
    source = click.get_current_context().get_parameter_source("address")
    is_remote = bool(options.node) or source is click.core.ParameterSource.COMMANDLINE
    socket = None if is_remote else control.find_control_socket(run_dir)
    while True:
        found: Any
        if socket is None:
            answer: telemetry.StatusAnswer = ask(options, telemetry.STATUS, telemetry.StatusRequest())
            found, text = msgspec.to_builtins(answer), render_answer(answer)
        else:
            found = control.ask(socket, {"command": "status"})["status"]
            text = render(found)
        if options.as_json:
            text = json.dumps(found, indent=None if watch else 2)
        elif watch and sys.stdout.isatty():
            draw(CLEAR_SCREEN)
        click.echo(text)
        if not watch:
            return
        sys.stdout.flush()
        time.sleep(_WATCH_S)


def render(status: Mapping[str, Any]) -> str:
    """The answer of the control socket as lines of text, without colours. Paths and addresses are quoted for a shell."""
    places = [
        f"  data {quote(status['data_dir'])}",
        f"  run  {quote(status['run_dir'])}",
        *(f"  {quote(address['address']):44} {address['role']}" for address in status["addresses"]),
    ]
    found = _findings(status)
    if "findings" not in status and status.get("version", majula.__version__) != majula.__version__:
        found.append(findings.other_version(status["version"], majula.__version__))
    return _render(status, status["node_id"], f"pid {status['pid']}, up {seconds(status['up_s'])}", found, places)


def render_answer(answer: telemetry.StatusAnswer) -> str:
    """The answer to `status.show` in the same form. It has no sockets and directories."""
    status = msgspec.to_builtins(answer)
    return _render(status, answer.node, f"version {answer.version}, up {seconds(answer.uptime_s)}", _findings(status), [])


def _findings(status: Mapping[str, Any]) -> list[Finding]:
    """Nodes before version 0.3 have only texts."""
    if status.get("findings"):
        return msgspec.convert(status["findings"], list[Finding])
    problems = filter(None, (status.get("problem"), *status.get("damaged", ())))
    return [Finding("", text, "problem") for text in problems] + [
        Finding("", text, "warning") for text in status.get("warnings", ())
    ]


def _render(status: Mapping[str, Any], node: str, details: str, found: Sequence[Finding], places: Sequence[str]) -> str:
    problem = findings.joined(findings.sentences(found, "problem"))
    condition = findings.condition(status["state"], found)
    lines = [
        f"node {node}: {condition} ({details})",
        *([f"  problem: {problem}"] if problem else []),
        *places,
        *(f"  insecure: {line}" for line in status.get("insecure", ())),
        *_mesh(status["roles"]),
        *(f"  warning: {warning}" for warning in findings.sentences(found, "warning")),
        *_roles(status["roles"]),
    ]
    return "\n".join(map(printable, lines))


def _mesh(listed: Iterable[Mapping[str, Any]]) -> list[str]:
    """Linked nodes, how many nodes are reachable, and which are not; nothing for a node without channels."""
    figures = {role["role"]: role.get("statistics", {}) for role in listed}
    links = sorted(role for role in figures if role.startswith(roles.LINKS))
    if not links:
        return []
    router = figures.get(roles.ROUTER, {})
    reached, away = router.get("nodes_reached", 0), router.get("nodes_away", 0) + router.get("nodes_absent", 0)
    names = f": {router['unreachable_names']}" if router.get("unreachable_names") else ""
    lines = [f"  mesh {reached} other nodes reachable, {away} unreachable{names} (see `majula nodes` and `majula links`)"]
    return lines + [f"  {role}: {figures[role].get('peer_names') or 'no peer'}" for role in links]


def _roles(roles: Iterable[Mapping[str, Any]]) -> list[str]:
    listed = list(roles)
    lines = ["", *table(_COLUMNS, map(_row, listed), 0)]
    for figure, command in (("slow_client_names", "clients"), ("slow_peer_names", "links")):
        slow = [(role["role"], names) for role in listed if (names := role.get("statistics", {}).get(figure))]
        if slow:
            lines += ["", f"too slow to read their messages (see `majula {command}`):"]
            lines += [f"  {role}: {names}" for role, names in slow]
    deaths = [(death["ago_s"], role["role"], death["reason"]) for role in listed for death in role["deaths"]]
    if deaths:
        lines += ["", "ended lately:"]
        lines += [f"  {seconds(ago_s):>8} ago  {role}: {reason}" for ago_s, role, reason in sorted(deaths)[:20]]
    return lines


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
