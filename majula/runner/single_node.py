"""The one process of a node with `processes: single`: the runner and all actors on one event loop. Only `watchdog` starts it.

Where another layout starts a new tree, this process ends, and the next one goes on from its `RestartState`.
"""

from __future__ import annotations

from majula.api.cli.start import paused_collector

with paused_collector():
    import asyncio
    import dataclasses
    import json
    import logging
    import os
    import signal
    import sys
    import threading
    import time
    import traceback
    from collections.abc import Callable
    from concurrent.futures import ThreadPoolExecutor
    from contextlib import AsyncExitStack, closing, suppress
    from pathlib import Path
    from typing import Any, NoReturn

    import msgspec

    import majula
    from majula.actors.supervisor import SupervisorActor
    from majula.actorsystem import sockets
    from majula.actorsystem.activity import count_imports
    from majula.actorsystem.address import outside_name
    from majula.actorsystem.asker import Asker
    from majula.actorsystem.loading import loader_of
    from majula.actorsystem.local_endpoint import LocalEndpoint
    from majula.actorsystem.process import describe, error_of_callback, set_title
    from majula.actorsystem.single import SingleSystem
    from majula.config.actor import surroundings_at_start
    from majula.config.load import read_node_config
    from majula.errors import ConfigError, ConfigProblem
    from majula.messages.auth import Unstored
    from majula.messages.base import Address, Message, Role
    from majula.messages.config import Condition, Prepare, Settings
    from majula.messages.supervision import HostedEnded, RoleEntry, Start
    from majula.runner.exits import BAD_CONFIG, CRASHED, OK, NodeExit
    from majula.runner.first_listeners import open_at_start
    from majula.runner.listeners import Listeners
    from majula.runner.node import Node
    from majula.runner.node_log import LogBridge
    from majula.runner.single import RestartState
    from majula.runner.tree import Tree, TreeCallbacks, TreeEnded
    from majula.runner.watchdog import TICK_S
    from majula.supervision import SupervisorSettings
    from majula.supervision.budget import BudgetLimits
    from majula.system import process, terminal

_log = logging.getLogger("majula.runner.single_node")

_THREADS = 64
"""The limit of threads. All roles share them, so a stalled disk or resolver must leave some for the others."""

# Long enough for its supervisor to put a role into quarantine, and over before that one tries it again.
_QUARANTINE_S = BudgetLimits().retry_s / 2


class WatchdogPipe:
    """The pipes to the watchdog; `watchdog` describes their lines. No other code gets them as standard input and output."""

    def __init__(self) -> None:
        self._input = os.fdopen(os.dup(0), "rb")
        self._output = os.fdopen(os.dup(1), "wb")
        with open(os.devnull, "rb") as nothing:
            os.dup2(nothing.fileno(), 0)
        os.dup2(2, 1)
        line = self._input.readline()
        if not line.endswith(b"\n"):
            os._exit(CRASHED)
        pid, state, reason = line[:-1].split(b" ", 2)
        self.pid = int(pid)
        """The pid of the watchdog."""
        self.state = state
        """What the watchdog was last told to keep."""
        self.reason = reason.decode()
        """Why the process before this one has ended."""
        with suppress(OSError):  # `listen` still ends this process, unless it is stopped
            process.end_with_parent(self.pid)

    def listen(self, on_word: Callable[[bytes], None]) -> None:
        """Call this in a thread with each further line. The process ends with the watchdog, also while its loop hangs."""

        def read() -> None:
            for line in self._input:
                on_word(line.strip())
            os._exit(CRASHED)

        threading.Thread(target=read, name="watchdog", daemon=True).start()

    def say(self, word: bytes, rest: bytes = b"") -> None:
        try:
            self._output.write(b"%s %s\n" % (word, rest) if rest else word + b"\n")
            self._output.flush()
        except OSError:
            os._exit(CRASHED)


class SingleTree(Tree):
    """The supervisors and actors on the runner's loop. quarantine_reason: the argument of `SingleSystem`."""

    def __init__(
        self, endpoint: LocalEndpoint, start: Start, callbacks: TreeCallbacks, *, quarantine_reason: Callable[[Role], str]
    ) -> None:
        super().__init__(start, callbacks, Asker(self._take))
        self._endpoint = endpoint
        self._outside.attach(endpoint)
        self.system = SingleSystem(endpoint, on_fatal_crash=self._on_fatal_crash, quarantine_reason=quarantine_reason)
        self._is_ending = False
        loader_of(endpoint.loop).uses_thread = False

    async def serve(self, settings: SupervisorSettings) -> None:
        self._end = self._endpoint.loop.create_future()
        self._root = self.system.create(SupervisorActor, self._outside.address, self._start.role)
        await self._run_root(settings)

    async def drain(self, deadline_s: float) -> bool:
        self._is_ending = True
        return await super().drain(deadline_s)

    async def stop(self, timeout_s: float) -> bool:
        self._is_ending = True
        return await super().stop(timeout_s)

    def end(self) -> None:
        """Stop the endpoint. The end of the process does the rest."""
        self._endpoint.stopped = True

    def _on_fatal_crash(self, role: Role, reason: str) -> bool:
        if not self._is_ending:  # else the others still stop in order
            self._ended(reason, culprit=role)
        return not self._is_ending

    def _take(self, message: Message, sender: Address) -> None:
        if isinstance(message, HostedEnded):
            self._ended(f"the root supervisor ended: {message.reason}")
        super()._take(message, sender)


class SingleNode(Node):
    """The runner below the watchdog."""

    _tree: SingleTree | None

    def __init__(self, watchdog: WatchdogPipe, state: RestartState) -> None:
        loaded = read_node_config(state.start.text, state.start.name, surroundings_at_start(state.start, state.node_id))
        path = Path(state.config_path) if state.config_path else None
        loaded = dataclasses.replace(loaded, path=path, located_warnings=tuple(map(ConfigProblem, state.warnings)))
        super().__init__(
            loaded,
            state.plan,
            pid=watchdog.pid,
            started_at=state.started_at,
            is_terminal=state.is_terminal,
            is_successor=watchdog.reason.endswith("SIGKILL"),
        )
        self._watchdog = watchdog
        self._restart_state = state
        self._trees = state.trees
        self._is_ready = state.was_ready
        self._reloader.drain_s = state.drain_s
        self._incarnations = state.incarnations
        self._unstored = state.unstored
        has_noted_own_end = bool(state.ends) and state.ends[-1].tree == state.trees  # that process knew its reason
        if watchdog.reason and not has_noted_own_end:
            state.note_end(watchdog.reason)
        for end in state.ends:
            self._board.tree_ended(end.reason, end.tree, end.at)
        self._delays = state.delays()

    def _run(self) -> int:
        asyncio.set_event_loop(self._loop)
        self._loop.set_default_executor(ThreadPoolExecutor(_THREADS))
        set_title(f"majula {self._config.node_id} runner")
        self._watchdog.listen(self._on_word)
        LogBridge.install(self._log, self._config.node_id, self._config.log.level)
        with closing(Listeners(())) as listeners:
            if self._restart_state.ends:
                with suppress(NodeExit):  # the actors ask for closed sockets again and again
                    open_at_start(listeners, self._plan.listeners, self._loaded)
            else:
                open_at_start(listeners, self._plan.listeners, self._loaded)
                self._warn()
            self._preload()
            return self._run_trees(listeners)

    async def _open(self, opened: AsyncExitStack) -> None:
        own = self._listeners.by_name()
        sockets.lenders[str(self._run_dir)] = lambda obstacles: sockets.answer_to(obstacles, own, self._on_sockets_asked)
        await super()._open(opened)
        self._beat()
        count_imports().listen(lambda: self._watchdog.say(b"alive"))  # an import blocks the loop, and with it `_beat`

    def _run_tree(self) -> None:
        if self._restart_state.ends:
            self._recover()
        try:
            if not self._signals:
                super()._run_tree()
        except NodeExit, TreeEnded:
            raise
        except Exception as error:  # of a callback on the loop that names no actor
            raise TreeEnded(describe(error)) from error

    def _unhandled(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """Handle an exception that the loop has caught. A callback of an actor ends that actor, as in the other layouts."""
        if self._tree is not None and (error := error_of_callback(context)) is not None:
            frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
            if mailbox := self._tree.system.whose(reversed(frames)):
                mailbox.crash(error)
                return
        super()._unhandled(loop, context)

    def _on_hang(self, tree: SingleTree, reason: str) -> None:
        """Tell the next process which role has blocked the loop, and the log where. This runs in the pipe's thread."""
        top = sys._current_frames()[threading.main_thread().ident or 0]
        mailbox = tree.system.whose(frame for frame, _ in traceback.walk_stack(top))
        role = mailbox.actor.role if mailbox else ""
        place = f"{top.f_code.co_qualname} ({top.f_globals.get('__name__')}, line {top.f_lineno})"
        cause = f"{reason}, in {place}"
        if not role:
            cause = f"the process: {cause}"
        self._restart_state.note_end(cause, role)
        self._keep()
        os._exit(CRASHED)

    def _recover(self) -> None:
        """Go on after the end of the former process. A role that has spent its budget stays out, and the others start at once."""
        end = self._restart_state.ends[-1]
        self._say("tree.died", "error", reason=end.reason)
        delay_s = self._delays[end.culprit][1]
        if delay_s is None and not end.culprit:
            raise NodeExit(CRASHED, end.reason)
        self._pause(end.reason, delay_s or 0.0)

    def _new_tree(self, start: Start, callbacks: TreeCallbacks) -> SingleTree:
        self._keep()
        endpoint = LocalEndpoint(self._loop, str(self._run_dir), outside_name())
        return SingleTree(endpoint, start, callbacks, quarantine_reason=self._quarantine_reason)

    def _quarantine_reason(self, role: Role) -> str:
        end, delay_s = self._delays.get(role, (None, 0.0))
        is_quarantined = end is not None and delay_s is None and time.monotonic() < end.at + _QUARANTINE_S
        return end.cause if end is not None and is_quarantined else ""

    def _tree_ended(self, ended: TreeEnded) -> None:
        if self._signals or ended.is_final:
            self._say("tree.died", "error", reason=ended.reason)
            if self._signals:
                return
            raise NodeExit(CRASHED, ended.reason)
        self._restart_state.note_end(ended.cause, ended.culprit)
        self._keep()
        os._exit(CRASHED)

    def _close_loop(self) -> None:
        """Leave the loop open: it may have tasks of actors that were not stopped, and the process ends."""

    def _notify(self, state: str) -> None:
        self._watchdog.say(b"notify", state.encode())

    def _print(self, text: str) -> None:
        self._watchdog.say(b"print", json.dumps(text).encode())

    def _beat(self) -> None:
        self._watchdog.say(b"alive")
        self._loop.call_at(round(self._loop.time()) + TICK_S, self._beat)  # on whole seconds the loop wakes anyway

    def _keep(self) -> None:
        state = self._restart_state
        state.plan = self._plan
        state.drain_s = self._reloader.drain_s
        state.trees = self._trees
        state.was_ready = self._is_ready
        self._watchdog.say(b"keep", state.encode())

    def _on_word(self, word: bytes) -> None:
        if word in (b"stop", b"hangup"):
            on_signal = self._on_signal if word == b"stop" else self._on_hangup
            self._in_loop(lambda: on_signal(0, None))
        elif self._tree is not None:
            self._on_hang(self._tree, word.decode())

    def _on_signal(self, number: int, frame: object) -> None:
        self._on_stop_asked(now=False)

    def _on_stop_asked(self, now: bool) -> None:
        self._watchdog.say(b"exit", b"%d" % OK)
        super()._on_stop_asked(now)

    def _on_roles(self, running: dict[Role, RoleEntry]) -> None:
        super()._on_roles(running)
        self._keep()

    def _on_config(self, message: Settings | Condition | Prepare | Unstored, sender: Address) -> None:
        former = self._plan.root
        super()._on_config(message, sender)
        if self._plan.root != former:  # each new config actor repeats the changes since the start of the node
            self._delays.clear()  # the change may be the cure of a quarantined role
        if isinstance(message, Settings | Unstored):
            self._keep()


def _run(watchdog: WatchdogPipe) -> int:
    try:
        state = RestartState.decode(watchdog.state)
    except msgspec.ValidationError:
        state = None
    if state is None or state.version != majula.__version__:
        raise NodeExit(CRASHED, f"{watchdog.reason}, and another version is installed by now: start the node again")
    try:
        return SingleNode(watchdog, state).run()
    except ConfigError as error:
        raise NodeExit(BAD_CONFIG, "\n".join(error.problems) or error.message) from error


def main() -> NoReturn:
    """Run the node, and tell the watchdog its exit code."""
    for number in (*process.STOP_SIGNALS, *process.RELOAD_SIGNALS):
        signal.signal(number, lambda *_: None)  # a terminal or systemd sends them to both, and the watchdog passes them on
    terminal.take_over()
    watchdog = WatchdogPipe()
    try:
        code = _run(watchdog)
    except NodeExit as error:
        os.write(2, f"majula: {error.reason}\n".encode(errors="backslashreplace"))
        code = error.code
    watchdog.say(b"exit", b"%d" % code)
    sys.stderr.flush()
    os._exit(code)  # without waiting for threads: one may wait for a stalled disk


if __name__ == "__main__":
    main()
