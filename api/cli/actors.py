"""`majula actors`: the roles of a node as the tree of their supervisors, with each restart and its reason."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

import click

from majula import roles
from majula.api.cli.help_page import Command
from majula.api.cli.output import paragraph, printable, seconds, table, terminal_columns
from majula.api.cli.requests import NodeOptions, mesh_options
from majula.api.cli.status import RUN_DIR, WATCH, role_cells, show_status
from majula.api.node_status import NodeStatus
from majula.telemetry.operations import RoleLine, StatusAnswer

_COLUMNS = ("actor", "state", "pid", "up", "restarts")
_IN_ASCII = str.maketrans("├└│─", "|`|-")


@click.command(cls=Command)
@RUN_DIR
@WATCH
@mesh_options
def actors(options: NodeOptions, run_dir: Path | None, watch: bool) -> None:
    """Show the tree of a node's roles, and why they restarted.

    Each role stands below its supervisor. A restart is a fault, or planned because a setting changed. Your programs are not
    roles: `majula clients` lists them. With --json it prints the same as `majula status`.
    """
    encoding = getattr(sys.stdout, "plain", sys.stdout).encoding or ""  # past `start.EscapingTerminal`
    is_ascii = not encoding.lower().startswith("utf")
    show_status(options, run_dir, lambda status: render(status, terminal_columns(), is_ascii=is_ascii), watch=watch)


def render(status: NodeStatus | StatusAnswer, room: int = 0, *, is_ascii: bool = False) -> str:
    """The tree as lines of text. room: columns of the terminal; 0: no line is folded."""
    node = status.node_id if isinstance(status, NodeStatus) else status.node
    placed = list(_below(roles.RUNNER, status.roles, ""))
    head, *rows = table(_COLUMNS, ((branch + role.role, *role_cells(role)) for branch, _, role in placed), 0)
    lines = [head, f"{roles.RUNNER} of node {node}"]
    supervisors = {role.supervisor for role in status.roles}
    for row, (_, indent, role) in zip(rows, placed, strict=True):
        lines.append(row)
        margin = indent + ("│ " if role.role in supervisors else "  ")
        for reason in _reasons(role):
            folded = paragraph(reason, room - len(margin), indent=0, hanging=2) if room else [reason]
            lines += [margin + line for line in folded]
    text = "\n".join(map(printable, lines))
    return text.translate(_IN_ASCII) if is_ascii else text


def _below(supervisor: str, listed: Sequence[RoleLine], indent: str) -> Iterator[tuple[str, str, RoleLine]]:
    """Each role below a supervisor, after what is drawn before its name and before the lines below it."""
    names = {role.role for role in listed}
    children = [role for role in listed if role.supervisor == supervisor]
    if not indent:  # also the roles whose supervisor is missing, because the root has not reported yet
        children = [role for role in listed if role.supervisor not in names]
    others = [role for role in listed if role.supervisor != supervisor]
    for child in children:
        branch, trunk = ("└── ", "    ") if child is children[-1] else ("├── ", "│   ")
        yield indent + branch, indent + trunk, child
        yield from _below(child.role, others, indent + trunk)


def _reasons(role: RoleLine) -> list[str]:
    """The last ends of a role, newest first."""
    ends = [(end.ago_s, "fault", end.reason) for end in role.deaths]
    ends += [(end.ago_s, "planned", end.reason) for end in role.planned_stops]
    if role.restarts and not ends:
        return ["this version of the node does not report the reason"]
    return [f"{kind}, {seconds(ago_s)} ago: {reason}" for ago_s, kind, reason in sorted(ends)]
