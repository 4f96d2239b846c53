"""`Node`: a node as a separate process, with a record of its log. It leaves no process and no file behind, and no process even if
the program that has started it is killed."""

from __future__ import annotations

import asyncio
import json
import os
import re
import shutil
import signal
import tempfile
from collections.abc import Callable, Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from types import TracebackType
from typing import Any, Self

import majula
from majula.api.cli.control import ask
from majula.config.plain import given_values
from majula.config.rundir import MAX_RUN_DIR_BYTES
from majula.errors import InvalidRequest, MajulaError, Unavailable
from majula.roles import SUPERVISORS
from majula.runner.plain_lines import text_of
from majula.system import CAN_FORK_ROLES, NAME, RUNS_NODES, lacks_pidfd, needs_linux
from majula.system.programs import child_command
from majula.testing.processes import descendants, free_ports, is_alive, send

PATIENCE_S = 30.0
"""Timeout of every wait, as a guard against hangs. A node is usually ready within a second.

It keeps this name, because the tests of users raise it on slow machines.
"""

POLL_S = 0.05
"""Pause between two questions about a state that no event reports. One status takes about 10 ms of CPU."""

_PORT_TAKEN = 69  # exit code
_ATTEMPTS = 5
_KEPT_LINES = 100_000
_SHOWN_LINES = 40
_SAMPLE_RUN_DIR = "majula-test-12345678/run"
_LAYOUT_KEY = re.compile(r"""^["']?processes["']? *:""", re.MULTILINE)  # not parsed: a test may give invalid YAML


class Node:
    """A node on free ports, in its own directories. `async with` starts it, waits until it is ready, and always ends it. An
    exception that leaves the block gets the end of the node's log as a note.

    Args:
        folder: holds its configuration, data and sockets; it is kept. None: a temporary one, removed at the end.
        gateways: number of gateways.
        node_id: its id.
        extra: further lines of configuration, as YAML.
        entry: further keys of each gateway, as YAML within braces: `auth: token, limits: {messages_per_s: 10}`.
        environment: variables in addition to those of this process.
        module: the Python module to run.
        prefix: a command that runs the node, with its options: `nsenter`, `nice`, `taskset`.

    Attributes:
        ports: HTTP and WebSocket ports of its gateways.
        events: its log, each line as a map with `event`, `role` and more.
        out, errors: lines of standard output, and the other text on standard error, such as the reason of an exit.
            100,000 of each are kept.
    """

    def __init__(
        self,
        folder: Path | None = None,
        *,
        gateways: int = 1,
        node_id: str = "n1",
        extra: str = "",
        entry: str = "",
        environment: Mapping[str, str] | None = None,
        module: str = "majula.runner",
        prefix: Sequence[str] = (),
    ) -> None:
        if not RUNS_NODES:
            raise InvalidRequest(f"a node needs Linux, macOS or Windows, and this is {NAME}; skip this test here")
        if gateways < 1:
            raise InvalidRequest("a node has at least one gateway")
        self._temporary_folders: list[Path] = []
        self.folder = self._make_temporary() if folder is None else folder
        self.folder.mkdir(exist_ok=True)
        self.node_id = node_id
        self.data_dir = self.folder / "data"
        run_dir = self.folder / "run"
        self.run_dir = run_dir if _is_short(run_dir) else self._make_temporary() / "run"
        self.config = self.folder / "node.yaml"
        self._gateways = gateways
        self._extra = extra
        self._entry = entry
        self._module = module
        self._prefix = prefix
        # The node must import the same package as this process, installed or not.
        paths = [os.environ.get("PYTHONPATH", ""), str(Path(majula.__file__).parents[1])]
        self._environment = {**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, paths)), **(environment or {})}
        self.out: list[str] = []
        self.events: list[dict[str, Any]] = []
        self.errors: list[str] = []
        self._has_output = asyncio.Event()
        self._clients = AsyncExitStack()
        self.process: asyncio.subprocess.Process
        self._watching: asyncio.Task[int]
        self._paused_whole: int | None = None
        self._choose_ports()

    # --- start and end

    async def __aenter__(self) -> Self:
        for attempt in range(1, _ATTEMPTS + 1):
            await self.start()
            try:
                await self.until(lambda: bool(self.said("node.ready")))
                return self
            except AssertionError:
                await self.stop()
                if self.process.returncode != _PORT_TAKEN or attempt == _ATTEMPTS:
                    self._remove_temporary()
                    raise
                self._choose_ports()  # another process has taken one of them since
            except BaseException:
                await self.stop()
                self._remove_temporary()
                raise
        raise AssertionError  # the last attempt has returned or raised

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        try:
            await self._clients.aclose()
        finally:
            await self.stop()
            self._remove_temporary()
            if error is not None:
                error.add_note(self.log_text())

    async def start(self) -> None:
        """Start the process without waiting until it is ready. `async with` does both."""
        self.process = await self._spawn()
        self._watching = asyncio.create_task(self._watch(self.process))

    async def stop(self) -> None:
        """Kill all processes of the node and wait for their end. `async with` does this."""
        below = descendants(self.process.pid) if self.process.returncode is None else set()
        if self.process.returncode is None:
            self.process.kill()
        if CAN_FORK_ROLES:
            for pid in below:
                send(pid, signal.Signals["SIGCONT"])  # a paused process must notice the end of its parent
        await self._watching
        async with asyncio.timeout(PATIENCE_S):
            while any(map(is_alive, below)):  # noqa: ASYNC110  # grandchildren: their end is not reported to this process
                await asyncio.sleep(POLL_S)

    async def ended(self) -> int:
        """Wait until the node ends by itself. Returns the exit code."""
        async with asyncio.timeout(PATIENCE_S):
            return await asyncio.shield(self._watching)

    # --- clients

    def address(self, gateway: int = 0) -> str:
        """Address of a gateway's native socket, for `majula.connect`."""
        return f"unix:{self.run_dir}/native-{self.ports[gateway]}.sock"

    def url(self, gateway: int = 0) -> str:
        """URL of a gateway's HTTP API."""
        return f"http://127.0.0.1:{self.ports[gateway]}"

    async def connect(self, gateway: int = 0, **options: Any) -> majula.Client:
        """A client of a gateway, closed with the node. `options` are those of `majula.connect`."""
        return await self._clients.enter_async_context(majula.connect(self.address(gateway), **options))

    # --- status and log

    async def status(self) -> dict[str, Any]:
        """The status, as in `majula status --json`."""
        found: dict[str, Any] = (await asyncio.to_thread(ask, self.run_dir / "control.sock", {"command": "status"}))["status"]
        return found

    async def roles(self) -> dict[str, dict[str, Any]]:
        """The roles in the status, by name: `router`, `topic_manager`, `gateway:18080` ... Unlike `status`, it waits for a
        supervisor that is late."""
        async with asyncio.timeout(PATIENCE_S):
            while not _is_complete(status := await self._next_status()):  # noqa: ASYNC110  # nothing reports its answer
                await asyncio.sleep(POLL_S)
        return {role["role"]: role for role in status["roles"]}

    async def pid(self, role: str) -> int:
        """The pid of a role. If the role is restarting, it waits for the new process.

        Raises:
            InvalidRequest: the node has no such role, or it is in quarantine.
        """
        async with asyncio.timeout(PATIENCE_S):
            while True:
                status = await self._next_status()
                roles = {one["role"]: one for one in status["roles"]}
                found = roles.get(role)
                if found is None:
                    if _is_complete(status) and status["state"] not in ("starting", "recovering") and not _is_changing(status):
                        raise InvalidRequest(f"this node has no role {role!r}; it has {', '.join(sorted(roles))}")
                elif found["state"] == "quarantined":
                    raise InvalidRequest(f"{role} is in quarantine and has no process")
                elif found["is_fresh"] and found["pid"] > 0:  # an outdated report may name a process that has ended
                    return int(found["pid"])
                await asyncio.sleep(POLL_S)

    async def wait_ready(self) -> dict[str, Any]:
        """Wait until every role is ready. Returns the status."""
        async with asyncio.timeout(PATIENCE_S):
            while True:
                with suppress(MajulaError):
                    status = await self.status()
                    if status["state"] == "serving" and not _is_changing(status):
                        return status
                await asyncio.sleep(POLL_S)

    async def until(self, condition: Callable[[], bool]) -> None:
        """Wait until a new line of output makes the condition true.

        Raises:
            AssertionError: the node ended before that.
        """
        async with asyncio.timeout(PATIENCE_S):
            while not condition():
                if self._watching.done():
                    last = self.errors or self.events[-3:]
                    raise AssertionError(f"the node ended with {self.process.returncode}: {last}")
                self._has_output.clear()
                await self._has_output.wait()

    async def until_said(self, event: str, role: str = "", *, after: int = 0) -> dict[str, Any]:
        """Wait for an event of this name, and role, in the log after the first `after` lines."""
        await self.until(lambda: bool(self.said(event, role, after=after)))
        return self.said(event, role, after=after)[0]

    def said(self, event: str, role: str = "", *, after: int = 0) -> list[dict[str, Any]]:
        """The events of this name, and role, in the log after the first `after` lines."""
        return [one for one in self.events[after:] if one["event"] == event and role in ("", one["role"])]

    def log_text(self, lines: int = _SHOWN_LINES) -> str:
        """The end of the node's log, as text."""
        log = [" ".join(f"{key}={value}" for key, value in event.items() if value != "") for event in self.events[-lines:]]
        return "\n".join([f"node {self.node_id} in {self.folder}:", *log, *self.errors[-lines:]])

    # --- faults

    async def kill(self, role: str) -> None:
        """Kill the process of a role, as `kill -9` does, and wait until its supervisor has noticed. To wait for the restart, call
        `wait_ready` next.

        With `processes: single`, this and the next two methods hit the one process of all roles.

        Raises:
            InvalidRequest: this is not Linux.
        """
        lines = len(self.events)
        pid, is_whole = await self._target(role)
        send(pid, signal.Signals["SIGKILL"])
        if is_whole:
            async with asyncio.timeout(PATIENCE_S):
                while is_alive(pid):  # noqa: ASYNC110  # a grandchild: its end is not reported to this process
                    await asyncio.sleep(POLL_S)
        else:
            await self.until(lambda: any(self.said(end, role, after=lines) for end in ("child.died", "child.start_failed")))

    async def pause(self, role: str) -> None:
        """Pause the process of a role, as `kill -STOP` does. After some seconds its supervisor considers it hung and replaces it,
        unless `resume` comes first."""
        pid, is_whole = await self._target(role)
        send(pid, signal.Signals["SIGSTOP"])
        self._paused_whole = pid if is_whole else None

    async def resume(self, role: str) -> None:
        """Resume a paused role."""
        # A node that is paused as a whole cannot be asked.
        pid = self._paused_whole
        self._paused_whole = None
        if pid is None or pid not in descendants(self.process.pid):
            pid, _ = await self._target(role)
        send(pid, signal.Signals["SIGCONT"])

    async def _target(self, role: str) -> tuple[int, bool]:
        """The pid of a role for a fault, and whether all roles have it."""
        if not CAN_FORK_ROLES:
            raise InvalidRequest(f"{needs_linux('a fault of a process')}; skip this test here")
        return await self.pid(role), self._is_single

    @property
    def _is_single(self) -> bool:
        return not CAN_FORK_ROLES or given_values(self.config.read_bytes()).get("processes") == "single"

    async def _next_status(self) -> dict[str, Any]:
        """The status. It waits while a watchdog replaces the process that answers."""
        while True:
            try:
                return await self.status()
            except Unavailable:
                if self.process.returncode is not None or not self._is_single:
                    raise
            await asyncio.sleep(POLL_S)

    # --- inside

    async def _spawn(self) -> asyncio.subprocess.Process:
        return await asyncio.create_subprocess_exec(
            *self._prefix,
            *child_command(self._module, [str(self.config)]),
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            env=self._environment,
            limit=1 << 20,
        )

    def _choose_ports(self) -> None:
        self.ports = free_ports(self._gateways)
        more = f", {self._entry}" if self._entry else ""
        servers = "".join(f"  - {{port: {port}{more}}}\n" for port in self.ports)
        needs_layout = lacks_pidfd() and not _LAYOUT_KEY.search(self._extra)
        layout = "processes: single\n" if needs_layout else ""
        self.config.write_text(
            f"node_id: '{self.node_id}'\ndata_dir: {self.data_dir}\nrun_dir: {self.run_dir}\n{layout}"
            f"log: {{format: json}}\nmajula_servers:\n{servers}{self._extra}\n",
            encoding="utf-8",
        )

    def _make_temporary(self) -> Path:
        usual = Path(tempfile.gettempdir())
        # The path of a Unix socket has at most 107 bytes, and a deep temporary directory may leave too few of them.
        parent = usual if _is_short(usual / _SAMPLE_RUN_DIR) else Path("/tmp")  # noqa: S108  # the directory below is ours alone
        self._temporary_folders.append(Path(tempfile.mkdtemp(prefix="majula-test-", dir=parent)))
        return self._temporary_folders[-1]

    def _remove_temporary(self) -> None:
        for path in self._temporary_folders:
            shutil.rmtree(path, ignore_errors=True)

    async def _watch(self, process: asyncio.subprocess.Process) -> int:
        """Read all its output. Returns its exit code."""
        assert process.stdout is not None
        assert process.stderr is not None
        await asyncio.gather(self._read(process.stdout, self._take_output), self._read(process.stderr, self._take_error))
        try:
            return await process.wait()
        finally:
            asyncio.get_running_loop().call_soon(self._has_output.set)  # after this task is done

    async def _read(self, stream: asyncio.StreamReader, take: Callable[[str], None]) -> None:
        while line := await stream.readline():
            take(line.decode(errors="replace").rstrip("\r\n"))
            self._has_output.set()

    def _take_output(self, line: str) -> None:
        if len(self.out) < _KEPT_LINES:
            self.out.append(line)

    def _take_error(self, line: str) -> None:
        try:
            event = json.loads(line)
        except ValueError:
            event = None
        text = text_of(event) if isinstance(event, dict) else line
        if text is not None:
            if len(self.errors) < _KEPT_LINES:
                self.errors.append(text)
        elif len(self.events) < _KEPT_LINES:
            self.events.append(event)


def _is_complete(status: dict[str, Any]) -> bool:
    """Whether every supervisor has answered in time. The roles of a late one are outdated, or missing."""
    lines = status["roles"]
    supervisors = {line["role"] for line in lines if line["role"].startswith(SUPERVISORS)}
    return bool(lines) and supervisors <= {line["supervisor"] for line in lines if line["is_fresh"]}


def _is_changing(status: dict[str, Any]) -> bool:
    """Whether a role stops or starts for a changed setting. The node counts as serving meanwhile."""
    return any(line.get("is_changing") for line in status["roles"])


def _is_short(run_dir: Path) -> bool:
    return len(os.fsencode(run_dir)) <= MAX_RUN_DIR_BYTES
