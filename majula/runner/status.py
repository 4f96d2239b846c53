"""The answer of `majula status`, and the summary that a node prints when it is ready."""

from __future__ import annotations

import os
import shutil
import sys
import time
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from typing import Literal

import majula
from majula import findings, roles
from majula.api.console_address import console_url
from majula.api.node_status import ListenerLine, NodeStatus
from majula.config import NodeConfig
from majula.messages.base import Role
from majula.messages.supervision import ChildStatus, RoleEntry, Status
from majula.messages.telemetry import TreeEnd
from majula.runner.listeners import Closed, Listener, closed_findings
from majula.runner.machine_watch import MachineWatch
from majula.runner.telemetry_reports import insecure_listeners
from majula.runner.tree import Tree
from majula.system.files import quoted
from majula.system.terminal import command_line
from majula.telemetry.health import node_findings
from majula.telemetry.operations import RoleLine
from majula.telemetry.roles import aged, insecure_paths, role_line

State = Literal["starting", "serving", "degraded", "recovering", "draining", "stopping"]
"""The state of a node. `degraded`: a role is in quarantine, the others work. `recovering`: a role is down and restarts."""

_WHAT = {roles.kind_of(roles.LINKS): "link", roles.SIGNALING: "signaling", roles.TUNNEL: "tunnel", roles.PROXY_MANAGER: "proxy"}
"""Roles, by kind, whose listeners are not for clients, and their name in the summary."""


class StatusBoard:
    """Asks the supervisors for their status, and keeps the last answer of each in case it does not answer.

    Args:
        began_at: `time.monotonic()` of the process's start.
    """

    def __init__(self, config: NodeConfig, listeners: tuple[Listener, ...], machine: MachineWatch, *, began_at: float) -> None:
        self._config = config
        self.listeners = listeners
        self._began_at = began_at
        self._machine = machine
        self._known: dict[Role, Status] = {}
        self.tree_ends: deque[TreeEnd] = deque(maxlen=8)

    def tree_ended(self, reason: str, number: int, at: float) -> None:
        """Forget the answers of this tree, and remember its end. at: its time, by `time.monotonic`."""
        self._known.clear()
        self.tree_ends.appendleft(TreeEnd(at, reason, number))

    async def read(self, *, state: State, tree: Tree | None, trees: int, closed: Mapping[str, Closed]) -> NodeStatus:
        """The status. The caller adds `file` and `configuration`, and the `pid` of a watchdog.

        Args:
            state: the node's state.
            tree: the running one; None: it restarts.
            trees: the number of trees since the start of the node.
            closed: the listeners without a socket, by name.
        """
        lines = [] if tree is None else await self._roles(tree, trees)
        of_machine = await self._machine.read()
        of_node = node_findings(state, lines, (*of_machine, *closed_findings(closed.values())))
        return NodeStatus(
            node_id=self._config.node_id,
            version=majula.__version__,
            state=state,
            problem=findings.joined(findings.sentences(of_node, "problem")),
            warnings=findings.sentences(of_node, "warning"),
            findings=of_node,
            up_s=round(time.monotonic() - self._began_at, 3),
            data_dir=self._config.data_dir,
            run_dir=self._config.run_dir,
            addresses=tuple(_listener_line(listener) for listener in _offered(self.listeners, closed)),
            closed=tuple(_listener_line(entry.listener, entry.text) for entry in closed.values()),
            insecure=(*insecure_listeners(self._config), *insecure_paths(lines)),
            damaged=tuple(finding.text for finding in of_node if finding.code == findings.FILE_DAMAGED.name),
            admin_pid=0 if tree is None else tree.admin_pid,
            roles=tuple(lines),
            pid=os.getpid(),
        )

    async def _roles(self, tree: Tree, trees: int) -> list[RoleLine]:
        """Every role, below its supervisor. Lines of a supervisor that does not answer are its last ones, marked as not fresh."""
        names = {entry.address: role for role, entry in tree.roles.items()}
        answers = await tree.statuses()
        found = [role_line(self._root(tree, trees), supervisor=roles.RUNNER, names=names, is_fresh=True)]
        for supervisor, answer in answers.items():
            if answer is not None:
                self._known[supervisor] = answer
            known = self._known.get(supervisor)
            children = known.children if known is not None else ()
            found += [role_line(child, supervisor=supervisor, names=names, is_fresh=answer is not None) for child in children]
        return found

    def _root(self, tree: Tree, trees: int) -> ChildStatus:
        entry = tree.roles.get(roles.ROOT_SUPERVISOR)
        now = time.monotonic()
        return ChildStatus(
            role=roles.ROOT_SUPERVISOR,
            state="starting" if entry is None else "running",
            pid=0 if entry is None else entry.pid,
            address="" if entry is None else entry.address,
            incarnation=trees,
            restarts=trees - 1,
            deaths=aged(self.tree_ends, now),
            retry_in_s=-1.0,
            up_s=now - tree.began_at,
            silent_s=0.0,
        )


def _offered(listeners: Iterable[Listener], closed: Mapping[str, Closed]) -> list[Listener]:
    """The listeners to which others can connect."""
    return [listener for listener in listeners if listener.name not in closed and not listener.is_internal]


def _listener_line(listener: Listener, reason: str = "") -> ListenerLine:
    return ListenerLine(listener.name, listener.role, address_of(listener), reason)


def find_program() -> str:
    """How the user's shell finds `majula`: by its path, if the virtual environment is not activated. It reads directories."""
    if shutil.which("majula"):
        return "majula"
    return shutil.which("majula", path=os.path.dirname(sys.executable)) or "majula"


def summary(
    *,
    node_id: str,
    pid: int,
    source: str,
    data_dir: str,
    run_dir: str,
    running: Mapping[Role, RoleEntry],
    listeners: Sequence[Listener],
    ready_s: float,
    closed: Mapping[str, Closed] | None = None,
    quarantined: Iterable[Role] = (),
    is_server: bool = False,
    program: str = "majula",
) -> str:
    """Several lines: the node, its addresses and console, its closed listeners, its roles with their pids or in quarantine,
    and the commands for status and stop. Paths and addresses are quoted for a shell. Each command names this node's socket or
    directory, because another node may start later, even under the same name.

    is_server: it is a signaling server, whose gateway's port serves only metrics and health.
    program: from `find_program`.
    """
    closed = closed or {}
    listeners = _offered(listeners, closed)
    lines = [
        f"majula node {node_id} is ready after {ready_s:.2f} s (pid {pid}, configuration {quoted(source)})",
        f"  data       {quoted(data_dir)}",
        f"  run        {quoted(run_dir)}",
    ]
    for listener in listeners:
        what = "http, ws" if listener.is_gateway_port else _WHAT.get(roles.kind_of(listener.role), "native")
        address = address_of(listener)
        if is_server and listener.is_gateway_port:
            what = "metrics"
            address = address.removesuffix("/majula") + "/metrics"
        lines.append(f"  {what:10} {quoted(address)}   {listener.role}")
    gateways = [address_of(listener) for listener in listeners if listener.is_gateway_port]
    sockets = [address_of(listener) for listener in listeners if listener.path and listener.role.startswith(roles.GATEWAYS)]
    status = command_line((program, "status", "--run-dir", run_dir))
    if sockets and is_server:
        lines.append(f"  nodes      `{command_line((program, 'signaling', 'nodes', '--address', sockets[0]))}` lists them")
    if gateways and not is_server:
        console = command_line((program, "console", "--address", (sockets or gateways)[0]))
        lines.append(f"  console    {quoted(console_url(gateways[0]))}   `{console}` opens it")
    lines += [f"  closed     {one.text}" for one in closed.values()]
    quarantined = tuple(quarantined)
    width = max((len(role) for role in (*running, *quarantined)), default=0)
    lines += [f"  role       {role:{width}}  pid {entry.pid}" for role, entry in running.items()]
    lines += [f"  role       {role:{width}}  in quarantine: `{status}` says why" for role in sorted(quarantined)]
    lines.append(f"  stop with Ctrl-C or SIGTERM; look with: {status}")
    return "\n".join(lines)


def address_of(listener: Listener) -> str:
    """The address as clients use it."""
    if roles.kind_of(listener.role) in _WHAT:
        return listener.shown
    if listener.is_gateway_port:
        scheme = "https" if listener.has_tls else "http"
        return f"{scheme}://{listener.shown}/majula"
    if listener.path:
        return listener.shown
    scheme = "majulas" if listener.has_tls else "majula"
    return f"{scheme}://{listener.shown}"
