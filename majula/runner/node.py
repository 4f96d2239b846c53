"""The runner of a node: start, serve, restart the tree when it dies, drain, stop."""

from __future__ import annotations

import asyncio
import importlib
import logging
import os
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine, Mapping
from contextlib import AsyncExitStack
from pathlib import Path
from types import FrameType
from typing import Any, Literal, get_args

import msgspec

from majula import roles
from majula.actorsystem.process import describe, error_of_callback, freeze
from majula.api.cli.start import paused_collector
from majula.api.node_status import NodeStatus
from majula.config import LoadedConfig
from majula.config.descriptors import descriptor_shortages
from majula.config.schema.signaling_server import ServerNode, server_of
from majula.gateway.capacity import MAX_DESCRIPTORS, MORE_DESCRIPTORS
from majula.messages.auth import Unstored
from majula.messages.base import Address, Message, Role
from majula.messages.config import Condition, Listening, Prepare, Prepared, RunnerSettings, Settings
from majula.messages.supervision import Report, RoleEntry, Start
from majula.runner.control import ControlSocket
from majula.runner.exits import CRASHED, OK, NodeExit
from majula.runner.listeners import ConnectionRefuser, Listener, Listeners, closed_findings
from majula.runner.machine_watch import MachineWatch
from majula.runner.node_log import NodeLog
from majula.runner.plan import Plan, imported_at_start, listener_of
from majula.runner.process import without_authorities
from majula.runner.readiness import Readiness
from majula.runner.reloading import ConfigReloader
from majula.runner.status import State, StatusBoard, find_program, summary
from majula.runner.telemetry_reports import TelemetryReports
from majula.runner.tree import Tree, TreeCallbacks, TreeEnded
from majula.system.node_memory import set_main_process
from majula.system.process import has_terminal, new_loop, raise_descriptor_limit
from majula.telemetry.events import Level, level_of

_log = logging.getLogger(__name__)

_STOP_ALLOWANCE_S = 2.0
_OWN_DESCRIPTORS = 512
"""Descriptors of a signaling server besides its nodes: connections to other actors, listening sockets, the event loop."""


class Node(ABC):
    """The runner of one node. `forked_node` and `single_node` add what depends on its layout.

    Args:
        loaded: its configuration.
        plan: made from it.
        pid: the process that holds its locks. started_at: `time.monotonic()` of that one's start.
        is_terminal: whether the log goes to one.
        is_successor: whether this process replaces one that was killed.
    """

    def __init__(
        self, loaded: LoadedConfig, plan: Plan, *, pid: int, started_at: float, is_terminal: bool, is_successor: bool = False
    ) -> None:
        self._config = loaded.config
        self._source = loaded.source
        self._plan = plan
        self._loaded = loaded
        self._file = "" if loaded.path is None else os.path.realpath(loaded.path)
        self._pid = pid
        self._started_at = started_at
        self._run_dir = Path(self._config.run_dir)
        is_console = self._config.log.format == "console" or (self._config.log.format == "auto" and is_terminal)
        self._log = NodeLog(node=self._config.node_id, format="console" if is_console else "json", level=self._config.log.level)
        self._loop = new_loop()
        self._loop.set_exception_handler(self._unhandled)
        self._fault: BaseException | None = None
        self._wake = asyncio.Event()
        self._signals = 0
        self._stop_now = False
        self._is_ready = False
        self._state: State = "starting"
        self._tree: Tree | None = None
        self._refuser: ConnectionRefuser
        self._listeners: Listeners
        self._trees = 0
        self._incarnations: dict[Role, int] = {}
        self._unstored: dict[Role, bytes] = {}
        self._readiness = Readiness(plan.roles)
        self._reloader = ConfigReloader(drain_s=self._config.drain_s, send=self._send)
        self._had_terminal = has_terminal()
        self._reports = TelemetryReports(self._config, began_at=self._started_at, send=self._send)
        set_main_process(self._pid)
        modules = imported_at_start(self._config, plan)
        self._machine = MachineWatch(
            self._config, self._reports.set_findings, modules, loaded.secret_files, is_successor=is_successor
        )
        self._program = find_program()
        self._board = StatusBoard(self._config, plan.listeners, self._machine, began_at=self._started_at)

    def run(self) -> int:
        """Run the node until it stops.

        Returns:
            the exit code after a requested stop, 0.
        Raises:
            NodeExit: any other end, with its reason. An unexpected exception of this process counts as CRASHED.
        """
        try:
            return self._run()
        except NodeExit:
            raise
        except Exception as error:
            _log.exception("the runner ends")
            raise NodeExit(CRASHED, f"runner: {describe(error)}") from error

    # --- by layout

    @abstractmethod
    def _run(self) -> int:
        """Open the listeners, and call `_run_trees`."""

    @abstractmethod
    def _new_tree(self, start: Start, callbacks: TreeCallbacks) -> Tree:
        """Make a tree. Raises TreeEnded if it does not start."""

    @abstractmethod
    def _tree_ended(self, ended: TreeEnded) -> None:
        """Handle the end of a tree. Return if the next tree may start, or the node stops."""

    @abstractmethod
    def _notify(self, state: str) -> None:
        """Send a line to systemd."""

    @abstractmethod
    def _print(self, text: str) -> None:
        """Write to standard output, without waiting."""

    # --- start

    def _warn(self) -> None:
        for line in self._loaded.warnings:
            self._say("config.warning", "warning", reason=line)

    def _raise_descriptor_limit(self) -> None:
        """Allow as many descriptors as the system does, and warn if they are too few.

        On many systems the soft limit is 1,024. All processes inherit the new one, so it also covers later changes.
        """
        allowed = raise_descriptor_limit(MAX_DESCRIPTORS)
        for _, warning in descriptor_shortages(self._config, allowed):
            self._say("config.warning", "warning", reason=warning)
        if server := server_of(self._config):
            wanted = server.node_management.max_nodes + _OWN_DESCRIPTORS
            if allowed < wanted:
                reason = f"the signaling server may need {wanted} file descriptors, and the system allows {allowed}"
                self._say("config.warning", "warning", reason=f"{reason}; {MORE_DESCRIPTORS}")

    def _preload(self) -> None:
        self._raise_descriptor_limit()
        with paused_collector(), without_authorities():
            for module in self._plan.modules:
                try:
                    importlib.import_module(module)
                except ImportError as error:
                    raise NodeExit(CRASHED, f"{module} cannot be imported: {error}") from error
        freeze()

    # --- trees

    def _run_trees(self, listeners: Listeners) -> int:
        self._listeners = listeners
        opened = AsyncExitStack()
        try:
            self._loop.run_until_complete(self._open(opened))
            is_wanted = True
            while is_wanted and not self._signals:
                try:
                    self._run_tree()
                    is_wanted = False
                except TreeEnded as ended:
                    self._tree_ended(ended)
            return OK
        finally:
            self._loop.run_until_complete(opened.aclose())
            self._close_loop()

    async def _open(self, opened: AsyncExitStack) -> None:
        self._refuser = ConnectionRefuser(self._loop, self._listeners.by_name())
        self._report_closed()
        control = ControlSocket(self._run_dir, status=self._status, stop=self._on_stop_asked)
        await control.start()
        opened.push_async_callback(control.close)

    def _close_loop(self) -> None:
        self._loop.close()

    def _run_tree(self) -> None:
        """Run one tree until the node stops.

        Raises:
            TreeEnded: the tree failed.
        """
        self._trees += 1
        self._reports.tree_ends = tuple(self._board.tree_ends)
        start = Start(roles.ROOT_SUPERVISOR, self._config.node_id, self._trees, b"")
        self._tree = tree = self._new_tree(start, TreeCallbacks(self._on_roles, self._on_report, self._on_level, self._on_config))
        try:
            self._loop.run_until_complete(self._serve(tree))
        finally:
            tree.end()
            self._tree = None
            self._reports.tree_ended()
            self._reloader.tree_ended()
            self._readiness.tree_ended()
            self._refuser.end_all()
            self._release_others(())  # bound for a change that did not finish

    def _pause(self, reason: str, delay_s: float) -> None:
        """Wait before the next tree. Meanwhile the control socket answers. A signal ends the wait."""
        self._state = "recovering"
        self._say("tree.restarting", "warning", reason=reason, in_s=round(delay_s, 3))
        if delay_s:
            self._loop.run_until_complete(self._wait_for_signal(delay_s))

    async def _wait_for_signal(self, limit_s: float) -> None:
        try:
            async with asyncio.timeout(limit_s):
                await self._wake.wait()
        except TimeoutError:
            return

    async def _serve(self, tree: Tree) -> None:
        settings = msgspec.structs.replace(self._plan.root, incarnations=self._incarnations, unstored=self._unstored)
        serving = self._loop.create_task(tree.serve(settings))
        stopping = self._loop.create_task(self._wake.wait())
        try:
            await asyncio.wait({serving, stopping}, return_when=asyncio.FIRST_COMPLETED)
            if self._fault is not None:
                raise self._fault
            if serving.done():
                serving.result()
            await self._end_in_order(tree)
        finally:
            stopping.cancel()
            serving.cancel()
            await asyncio.gather(serving, return_exceptions=True)

    def _unhandled(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """Handle an exception that the event loop has caught. If it comes from one connection or a task, log it. If it comes from
        a callback of this process, end the node too, because its state may be inconsistent."""
        _log.error("%s", context.get("message"), exc_info=context.get("exception"))
        if self._fault is None and (error := error_of_callback(context)) is not None:
            self._fault = error
            self._wake.set()

    async def _end_in_order(self, tree: Tree) -> None:
        """Drain, then stop. A second signal skips the rest."""
        self._notify("STOPPING=1")
        drain_s = self._reloader.drain_s
        if self._signals < 2 and not self._stop_now and self._is_ready and drain_s > 0:
            self._state = "draining"
            self._say("node.draining", "info", deadline_s=drain_s)
            if not await self._until_second_signal(tree.drain(drain_s)):
                self._say("node.not_drained", "warning", reason="work was still in flight at the deadline")
        self._state = "stopping"
        timeout_s = sum(child.shutdown_s for child in self._plan.root.children) + _STOP_ALLOWANCE_S
        if not await self._until_second_signal(tree.stop(timeout_s)):
            self._say("node.killed", "warning", reason="some processes did not stop in time and were killed")
        self._say("node.stopped", "info")

    async def _until_second_signal(self, work: Coroutine[None, None, bool]) -> bool:
        """The result of the work; False if a second signal comes first."""
        task = self._loop.create_task(work)
        while not task.done() and self._signals < 2:
            self._wake.clear()
            woken = self._loop.create_task(self._wake.wait())
            await asyncio.wait({task, woken}, return_when=asyncio.FIRST_COMPLETED)
            woken.cancel()
        if task.done():
            return task.result()
        task.cancel()
        return False

    # --- events

    def _on_signal(self, number: int, frame: FrameType | None) -> None:
        # Not by the loop's signal handlers: it does not run between two trees, and the signal would be lost.
        self._signals += 1
        self._in_loop(self._wake.set)

    def _on_hangup(self, number: int, frame: FrameType | None) -> None:
        """Reload the configuration. But if the terminal of the node was closed, stop."""
        if self._had_terminal and not has_terminal():
            self._on_signal(number, frame)
        else:
            self._in_loop(self._reloader.reload)

    def _in_loop(self, call: Callable[[], None]) -> None:
        # A signal may come after the loop has closed; an exception here would turn an orderly stop into a crash.
        if not self._loop.is_closed():
            self._loop.call_soon_threadsafe(call)

    def _on_stop_asked(self, now: bool) -> None:
        self._signals += 1
        self._stop_now = self._stop_now or now
        self._wake.set()

    def _on_roles(self, running: dict[Role, RoleEntry]) -> None:
        for role, entry in running.items():
            self._incarnations[role] = max(entry.incarnation, self._incarnations.get(role, 0))
        self._machine.start()
        self._readiness.on_registry(running)
        self._update_state()
        self._reloader.on_registry(running)
        self._reports.on_registry(running, state=self._state, trees=self._trees)

    def _on_report(self, report: Report) -> None:
        fields: dict[str, object] = {"incarnation": report.incarnation, "supervisor": report.supervisor}
        if report.in_s >= 0:
            fields["in_s"] = round(report.in_s, 3)
        self._log.write_report(
            report.context, level_of(report.context), role=report.offender, pid=report.pid, reason=report.reason, fields=fields
        )
        said = {"offender": report.offender, **fields, **({"reason": report.reason} if report.reason else {})}
        self._reports.event(report.context, role=report.offender, pid=report.pid, fields=said)
        self._readiness.on_report(report)
        if report.context == "child.quarantined":
            self._refuser.begin(found.name for found in self._plan.listeners if found.role == report.offender)
        self._update_state()
        self._reports.set_state(self._state, self._trees)

    def _update_state(self) -> None:
        if self._signals:
            return
        verdict = self._readiness.verdict()
        if verdict == "incomplete":
            if not self._is_ready:
                self._state = "starting"
            elif self._readiness.lacks_only_changing():
                self._state = "degraded" if self._readiness.quarantined else "serving"
            else:
                self._state = "recovering"
            return
        self._state = verdict
        if not self._is_ready:
            self._is_ready = True
            self._notify("READY=1")
            ready_s = time.monotonic() - self._started_at
            self._say("node.ready", "info", after_s=round(ready_s, 3))
            self._print_summary(ready_s)

    def _print_summary(self, ready_s: float) -> None:
        text = summary(
            node_id=self._config.node_id,
            pid=self._pid,
            source=self._source,
            data_dir=self._config.data_dir,
            run_dir=self._config.run_dir,
            running={} if self._tree is None else self._tree.roles,
            listeners=self._plan.listeners,
            closed=self._listeners.closed,
            ready_s=ready_s,
            quarantined=self._readiness.quarantined,
            is_server=isinstance(self._config, ServerNode),
            program=self._program,
        )
        self._print(text)

    def _say(self, event: str, level: Literal["info", "warning", "error"], *, reason: str = "", **fields: object) -> None:
        self._log.write(event, level, role=roles.RUNNER, pid=os.getpid(), reason=reason, **fields)
        said = {**fields, **({"reason": reason} if reason else {})}
        self._reports.event(event, role=roles.RUNNER, pid=os.getpid(), fields=said)
        self._reports.set_state(self._state, self._trees)

    def _send(self, target: Address, message: Message) -> bool:
        return self._tree is not None and self._tree.send(target, message)

    def _on_level(self, level: str) -> None:
        for known in get_args(Level):
            if known == level:
                self._log.set_level(known)
                logging.getLogger().setLevel(known.upper())

    def _on_config(self, message: Settings | Condition | Prepare | Unstored, sender: Address) -> None:
        match message:
            case Condition():
                self._reloader.on_condition(message)
            case Unstored():
                self._unstored[message.role] = message.content
            case Prepare():
                self._send(sender, Prepared(message.number, self._prepare(message.listening)))
            case Settings(role=role) if role == roles.RUNNER:
                self._apply_settings(msgspec.msgpack.decode(message.settings, type=RunnerSettings))
            case Settings():
                # A new tree starts with the newest settings, like a child that its supervisor restarts.
                self._plan = self._plan.changed(message)
                self._readiness.set_roles(self._plan.roles)
                self._update_state()
                self._reports.set_state(self._state, self._trees)  # the end of a removed role may have been reported first

    def _prepare(self, listening: tuple[Listening, ...]) -> str:
        """Bind these sockets beside those in use, and close all others. Returns why that failed; empty: it did not."""
        wanted = tuple(listener_of(found) for found in listening)
        self._release_others(wanted)
        try:
            self._listeners.bind(wanted)
        except NodeExit as error:
            return error.reason
        return ""

    def _apply_settings(self, new: RunnerSettings) -> None:
        """Apply changed settings. `Prepare` has bound new sockets before, except if these settings were sent to an earlier
        tree."""
        self._reloader.drain_s = new.drain_s
        self._machine.paths = new.watched
        self._plan = self._plan.listening(new.listening)
        self._release_others(())
        self._listeners.open(one for one in self._plan.listeners if one.name not in self._listeners.closed)
        self._board.listeners = self._plan.listeners
        self._report_closed()

    def _on_sockets_asked(self, obstacles: Mapping[str, str]) -> dict[str, str]:
        """Close the sockets that their actor cannot serve, and try to open the others. Returns why the closed ones are closed."""
        self._refuser.end(obstacles)
        asked = [listener for listener in self._plan.listeners if listener.name in obstacles]
        for listener in asked:
            if obstacles[listener.name]:
                self._listeners.keep_closed(listener, obstacles[listener.name])
        self._listeners.open(listener for listener in asked if not obstacles[listener.name])
        self._report_closed()
        return {name: closed.text for name, closed in self._listeners.closed.items() if name in obstacles}

    def _report_closed(self) -> None:
        closed = self._listeners.closed.values()
        self._reports.set_closed(closed_findings(closed))
        self._reloader.set_closed({one.listener.role for one in closed})

    def _release_others(self, wanted: tuple[Listener, ...]) -> None:
        held = {listener.name for listener in (*self._plan.listeners, *wanted)}
        gone = [name for name in (*self._listeners.by_name(), *self._listeners.closed) if name not in held]
        self._refuser.end(gone)
        self._listeners.release(gone)

    async def _status(self) -> NodeStatus:
        found = await self._board.read(state=self._state, tree=self._tree, trees=self._trees, closed=self._listeners.closed)
        return msgspec.structs.replace(found, pid=self._pid, file=self._file, configuration=self._reloader.state)
