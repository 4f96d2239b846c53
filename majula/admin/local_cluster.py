"""`python -m majula.runner cluster FOLDER [--data FOLDER]`: run every node of a folder on this machine, in one terminal.

Each node is a process, as if started alone; its name precedes each of its lines. Ctrl-C drains all nodes, a second one stops them
at once. They also drain if this process is killed.
"""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Callable
from pathlib import Path

import majula
from majula.admin.local_cluster_files import Member, node_files, prepare
from majula.runner.examples import CLUSTERS
from majula.runner.exits import OK, USAGE, NodeExit
from majula.runner.plain_lines import plain_text
from majula.system.files import quoted
from majula.system.programs import HAS_SIGNALS, child_command
from majula.system.terminal import SHUTDOWN_SIGNALS, command_line, on_stop_signals

_LINE_BYTES = 1 << 20
_OF_NODES = range(64, 79)  # the exit codes of sysexits.h
_USAGE = "usage: python -m majula.runner cluster FOLDER [--data FOLDER]"

Print = Callable[[str], None]


def cluster(arguments: list[str]) -> int:
    """Run the nodes until all have ended.

    Returns:
        the first exit code of a node that is not OK, else OK.
    Raises:
        ConfigError, NodeExit: no node was started.
    """
    match arguments:
        case [folder]:
            state = CLUSTERS / (Path(folder).absolute().name.removesuffix(".yaml"))
        case [folder, "--data", data]:
            state = Path(data)
        case _:
            raise NodeExit(USAGE, _USAGE)
    members = prepare(node_files(Path(folder)), state.absolute())
    return asyncio.run(_Cluster(members, state.absolute()).run())


class _Cluster:
    def __init__(self, members: tuple[Member, ...], state: Path) -> None:
        self._members = members
        self._state = state
        self._processes: dict[str, asyncio.subprocess.Process] = {}
        self._ready: set[str] = set()
        self._signals = 0
        self._width = max(len(member.name) for member in members)

    async def run(self) -> int:
        on_stop_signals(asyncio.get_running_loop(), lambda _: self._on_signal(), SHUTDOWN_SIGNALS)
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(self._node(member, self._printer(member))) for member in self._members]
        codes = [task.result() for task in tasks]
        return next((code for code in codes if code != OK), OK)

    async def _node(self, member: Member, show: Print) -> int:
        # The nodes must import the same package as this process, whatever the working directory.
        paths = [str(Path(majula.__file__).parents[1]), os.environ.get("PYTHONPATH", "")]
        process = await asyncio.create_subprocess_exec(
            *child_command("majula.runner", [str(member.file)]),
            cwd=self._state,
            env={**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, paths))},
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            limit=_LINE_BYTES,
            start_new_session=HAS_SIGNALS,  # so that only this process gets Ctrl-C, and forwards it once
        )
        self._processes[member.name] = process
        if self._signals:
            process.terminate()
        assert process.stdout is not None
        assert process.stderr is not None
        await asyncio.gather(
            self._read(process.stdout, lambda line: self._on_output(member, line, show)),
            self._read(process.stderr, lambda line: show(plain_text(line) or line)),
        )
        code = await process.wait()
        if self._signals and (code == -signal.SIGTERM or (not HAS_SIGNALS and code not in _OF_NODES)):
            return OK  # the signal came before the node had installed its handler
        if not self._signals:
            show(f"majula node {member.name} ended by itself, with exit code {code}; the others go on")
        return code

    async def _read(self, stream: asyncio.StreamReader, take: Print) -> None:
        while True:
            try:
                line = await stream.readline()
            except ValueError:
                continue  # longer than the limit: skip it
            if not line:
                return
            take(line.decode(errors="replace").rstrip("\r\n"))

    def _on_output(self, member: Member, line: str, show: Print) -> None:
        """Show only the first line of the summary that a node prints when it is ready."""
        # `majula.runner.status` writes this line, and the guides show it as the sign that a node is ready.
        if not line.startswith("majula node "):
            return
        show(f"{line.partition(' (')[0]}, {member.address}")
        self._ready.add(member.name)
        if len(self._ready) == len(self._members):
            _print(f"cluster is ready: {len(self._members)} nodes, data in {quoted(self._state)}; Ctrl-C drains them")
            copies = quoted(self._members[0].file.parent)
            _print(f"each runs by its copy in {copies}: changes are kept there, the layout stays as it is")
            _print(f"look with: majula nodes --address {command_line([self._members[0].address])}")

    def _on_signal(self) -> None:
        self._signals += 1
        for process in self._processes.values():
            self._terminate(process)

    def _terminate(self, process: asyncio.subprocess.Process) -> None:
        if process.returncode is None and HAS_SIGNALS:  # else Ctrl-C has reached all processes of the console
            process.terminate()

    def _printer(self, member: Member) -> Print:
        return lambda line: _print(f"{member.name:{self._width}} | {line}")


def _print(line: str) -> None:
    try:
        print(line, flush=True)
    except OSError:
        return  # standard output is closed; the nodes work without it
