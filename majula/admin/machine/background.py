"""A node that outlives the command that starts it: start it, find it, wait for it, stop it."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, suppress
from pathlib import Path
from typing import BinaryIO

import majula
from majula.api.cli import control
from majula.api.local_sockets import LOCK, holder_of, locks_of
from majula.api.node_status import NodeStatus
from majula.config import NodeConfig
from majula.config.moving import dialing_channel
from majula.errors import Unavailable
from majula.findings import RAFT_NO_LEADER, RAFT_NOT_WORKING, READING
from majula.routing.operations import LinkLine
from majula.routing.settings import PUBLIC_CHANNEL
from majula.runner.exits import CRASHED, NOT_READY, NodeExit
from majula.runner.plain_lines import plain_text
from majula.runner.process import LOG_FILE
from majula.system import files, holders, programs
from majula.telemetry.operations import COMMAND_AGENT

RUNNER = "majula.runner"
READY_S = 120.0
STOPPED_S = 120.0
_POLL_S = 0.1
# For a Raft group to read a large file, and to elect a leader with the default `election_s`.
_READING_S = 10.0
_ELECTING_S = 3.0


def start(file: Path, config: NodeConfig, log: Path) -> None:
    """Start the node apart from this terminal, and wait until it is ready.

    Raises:
        NodeExit: it has ended, with its own code and reason; or as `until_ready`.
    """
    environment = os.environ | {LOG_FILE: str(log)}
    environment.pop("NOTIFY_SOCKET", None)
    if environment.get("XDG_RUNTIME_DIR", "").startswith("/run/user/"):
        del environment["XDG_RUNTIME_DIR"]  # logind removes it at logout, and would remove the node's sockets with it
    with _opened(log) as output:
        offset = output.tell()
        process = programs.start_detached(
            [sys.executable, "-P", "-m", RUNNER, str(file)],
            cwd=file.parent,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=output,
        )

    def check_alive() -> None:
        if (code := process.poll()) is not None:
            raise NodeExit(code if 0 < code < 256 else CRASHED, why_not_started(log, offset))

    try:
        until_ready(config, check_alive)
    except KeyboardInterrupt:
        process.terminate()  # before it has its lock, the next command would not see it
        process.wait()
        raise


def reasons_in(log: Path, offset: int) -> list[str]:
    """The lines from this byte on that are no events, or were text before they became one."""
    lines = []
    with suppress(OSError):
        lines = log.read_bytes()[offset:].decode(errors="replace").splitlines()
    # The prefix is cut only for display, because the command that quotes these lines prints its own.
    return [text.removeprefix("majula: ") for text in map(plain_text, lines) if text is not None]


def why_not_started(log: Path, offset: int) -> str:
    """Why a node has ended at its start. offset: the size of its log before."""
    unknown = ["the log has no reason, as on a full disk: `majula up --foreground` prints it"]
    return "\n".join([f"the node did not start; its log is {files.quoted(log)}", *(reasons_in(log, offset)[-10:] or unknown)])


def _opened(log: Path) -> BinaryIO:
    """The log for appending; a node without one, if it cannot be opened."""
    try:
        files.make_private_folder(log.parent)
        return open(programs.open_log(log), "ab")
    except OSError as error:
        print(f"warning: the node runs without its log {files.quoted(log)}: {error.strerror}", file=sys.stderr)
        return open(os.devnull, "ab")


def until_ready(config: NodeConfig, check_alive: Callable[[], None] | None = None) -> NodeStatus:
    """The status of the node, once all its roles run.

    Args:
        check_alive: raises if the node has ended. None: the node holds its lock already.
    Raises:
        NodeExit: a role is in quarantine, or the node has ended or takes too long (NOT_READY).
    """
    deadline = time.monotonic() + READY_S
    while (status := status_of(config)) is None or status.state != "serving" or any(role.is_changing for role in status.roles):
        if check_alive is not None:
            check_alive()
        elif (pid := holder_of(Path(config.data_dir))) is None:
            raise NodeExit(NOT_READY, f"{config.node_id} has stopped meanwhile: run `majula up`")
        elif not status and any(lock.name != LOCK for lock in locks_of(pid, Path(config.data_dir))):
            raise NodeExit(NOT_READY, f"{config.node_id} runs, but its sockets were deleted: run `majula restart`")
        if (status and status.state == "degraded") or time.monotonic() > deadline:
            if status:
                raise NodeExit(NOT_READY, f"{config.node_id} runs, but is {status.state}: `majula status` says why")
            raise NodeExit(NOT_READY, f"{config.node_id} runs, but does not answer: run `majula restart`")
        time.sleep(_POLL_S)
    return status


def until_groups_settle(config: NodeConfig, status: NodeStatus) -> NodeStatus:
    """The status of a node that has just started, once its Raft groups have read their files and found their leaders.

    Args:
        status: the latest one. Problems that last are still in the result.
    """
    began_at = time.monotonic()
    while subjects := [one.subject for one in status.findings if one.code in (RAFT_NOT_WORKING.name, RAFT_NO_LEADER.name)]:
        if time.monotonic() - began_at > (_READING_S if READING in subjects else _ELECTING_S):
            break
        time.sleep(_POLL_S)
        status = status_of(config) or status
    return status


def status_of(config: NodeConfig) -> NodeStatus | None:
    """The status of the node; None: it does not answer."""
    return next(filter(None, map(control.status_at, control.sockets_of_holder(Path(config.data_dir)))), None)


def _ask_to_stop(pid: int, data_dir: Path) -> bool:
    """Ask by the control socket. Returns whether the node has answered."""
    for lock in locks_of(pid, data_dir):
        with suppress(Unavailable):
            return bool(control.ask(lock.parent / control.CONTROL, {"command": "stop"}))
    return False


def link_of(config: NodeConfig, channel: str, timeout_s: float) -> LinkLine | None:
    """The link of a channel once it is up; after `timeout_s`, the channel as it is. None: the node has no Unix socket to ask.

    channel: empty: any.
    """
    socket = socket_of(config)
    if socket is None:
        return None
    dialing = dialing_channel(config)
    public_node = ""
    if dialing is not None and dialing.name == channel:
        public_node = dialing.peer_id or config.signaling_server.peer_id
    return asyncio.run(_await_link(socket, channel, timeout_s, public_node))


def uplink_name(config: NodeConfig) -> str:
    """The name of the channel between the authority and its members, at either end."""
    dialing = dialing_channel(config)
    return PUBLIC_CHANNEL if dialing is None else dialing.name


def socket_of(config: NodeConfig) -> str | None:
    """The address of the node's Unix socket; None: it has none, or does not run."""
    status = status_of(config)
    return None if status is None else status.unix_socket


def connect(socket: str) -> AbstractAsyncContextManager[majula.Client]:
    """A client for a command. socket: the address that `socket_of` returns."""
    return majula.connect(socket, token="", agent=f"{COMMAND_AGENT}{majula.__version__}")


async def _await_link(address: str, channel: str, timeout_s: float, public_node: str) -> LinkLine:
    deadline = time.monotonic() + timeout_s
    async with connect(address) as client:
        while True:
            links = await client.links()
            line = next((one for one in links if one.channel == channel), LinkLine(channel, "", "waiting"))
            if line.state != "up" and public_node:  # the relay, or a link that the other end has dialed, may stand in for it
                line = next((one for one in links if one.state == "up" and one.peer == public_node), line)
            elif line.state == "covered" or not channel:
                line = next((one for one in links if one.state == "up"), line)
            if line.state == "up" or time.monotonic() > deadline:
                return line
            await asyncio.sleep(_POLL_S)


def pid_of(data_dir: Path) -> int | None:
    """The running node of this data directory, also if the directory was moved together with its lock."""
    if (pid := holder_of(data_dir)) is not None or (holders.ASKS_KERNEL and (data_dir / LOCK).exists()):
        return pid
    return next((status.pid for status in control.local_statuses() if Path(status.data_dir) == data_dir), None)


def data_dir_in_use(file: Path) -> Path | None:
    """The data directory of the node which runs with this file. The file may name another one by now."""
    path = os.path.realpath(file)
    return next((Path(status.data_dir) for status in control.local_statuses() if status.file == path), None)


def stop(data_dir: Path, *, kill_after_s: float | None = None) -> None:
    """Let the node of this data directory drain, if it runs, and wait for its end.

    Args:
        kill_after_s: kill it if it takes longer; None: never.
    Raises:
        NodeExit: it takes too long (NOT_READY).
    """
    if (pid := pid_of(data_dir)) is None:
        return
    if not programs.stop_program(
        pid,
        is_meant=lambda: pid_of(data_dir) == pid,
        ask=lambda: _ask_to_stop(pid, data_dir),
        kill_after_s=kill_after_s,
        timeout_s=STOPPED_S,
    ):
        raise NodeExit(NOT_READY, f"the node (pid {pid}) has not stopped yet: another `majula down` ends its draining")
