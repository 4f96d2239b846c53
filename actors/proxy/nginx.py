"""The nginx processes of a node. Part of the proxy manager."""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import signal
import socket
import subprocess
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import psutil

from majula.actors.io.loopback import Endpoint
from majula.actors.proxy import program_files
from majula.actors.proxy.access_log import AccessLog
from majula.errors import Unavailable
from majula.proxy.installation import NO_NGINX, find_nginx
from majula.proxy.nginx import ERROR_LOG, PID_FILE, REVISION_SOCKET
from majula.proxy.signaling_route import ENVELOPE, envelope_pem
from majula.storage import read_file, write_file
from majula.system import linux
from majula.system.linux import signal_at_end_of_parent

_FILE = "nginx.conf"
_TRIED = "tried.conf"
_APPLY_S = 5.0  # beside the time for reading the configuration
_TEST_S = 60.0
_OLDEST = (1, 19, 5)  # the first with the option -e
_ERROR_LOG_BYTES = 64 << 10
_POLL_S = 0.01  # nginx tells nobody when it has reloaded
_LOOK_S = 0.25  # between two looks for requests, at the end
_QUIET_LOOKS = 3  # a visitor who has just connected has so long to begin a request


class Nginx:
    """One master with its workers, in a process group of their own.

    A master inherits sockets and loads its code only at its start. So a socket that opens later needs a new master, and so does
    an update. The former master finishes its connections beside it, as the former workers do after a reload.

    Args:
        sockets: listening; nginx inherits them, so no restart refuses a connection. The caller may change the list.
        has_ended: is set when a master ends.
    """

    def __init__(self, run_dir: Path, sockets: list[socket.socket], has_ended: asyncio.Event) -> None:
        self.folder = run_dir / "nginx"
        self._revision_socket = run_dir / REVISION_SOCKET
        self._sockets = sockets
        self._has_ended = has_ended
        self._loop = asyncio.get_running_loop()
        self._master: subprocess.Popen[bytes] | None = None
        self._former: list[subprocess.Popen[bytes]] = []  # each ends within an hour
        self.served: list[socket.socket] = []
        """The sockets that the master has inherited."""
        self._is_gone = asyncio.Event()
        self._testing = asyncio.Lock()
        self._log = AccessLog()
        self._tested = ""
        self.text = ""
        """The configuration that nginx has last confirmed; empty: it does not run."""
        self._test_s = 0.0
        self.is_in_doubt = False
        """Whether nginx was given another configuration since `text`, which it may still take."""
        self._loaded: program_files.Signatures = {}
        self.is_update_due = False
        """Whether the next `apply` replaces the master by the installed program."""
        self.update_problem = ""
        """Why the installed program cannot replace the master. Meanwhile the master's own program tests new entries."""

    @property
    def master_pids(self) -> list[int]:
        """The pids of the master, and of former ones that still have connections."""
        return [master.pid for master in (self._master, *self._former) if master is not None]

    def end_predecessor(self) -> None:
        """End what a former manager has left. It blocks."""
        with contextlib.suppress(OSError):  # a full disk: `test` tries again, and says so
            self.folder.mkdir(mode=0o700, exist_ok=True)
        groups = self._written_pids()
        if not groups:
            return
        for pid in psutil.pids():
            with contextlib.suppress(OSError):  # it has ended, or is of another user
                if (group := os.getpgid(pid)) in groups and self.folder.samefile(f"/proc/{pid}/cwd"):
                    os.killpg(group, signal.SIGKILL)

    def keep_pid_file(self) -> None:
        """Write the file for `end_predecessor` again, if the master before an update has removed it at its end. It blocks."""
        with contextlib.suppress(OSError):  # a full disk: the next round tries again
            if (master := self._master) is not None and master.pid not in self._written_pids():
                write_file(self.folder / PID_FILE, f"{master.pid}\n".encode())

    async def look_for_update(self) -> bool:
        """Return whether the program or a library of the master was replaced since its start."""
        self.is_update_due = False
        if self._master is not None and await asyncio.to_thread(program_files.is_outdated, self._loaded):
            return True
        self.update_problem = ""
        return False

    async def try_update(self, text: str) -> None:
        """Test a configuration with the installed program, and set `is_update_due` or `update_problem`."""
        async with self._testing:
            try:
                problem = await asyncio.to_thread(self._test, text, _installed_program)
            except Unavailable as error:
                problem = error.message
            self._tested = "" if problem else text
            self.is_update_due = not problem
            self.update_problem = problem if self._master is not None else ""

    async def test(self, text: str) -> str:
        """What `nginx -t` has against a configuration; empty: nothing. Raises Unavailable."""
        async with self._testing:
            problem = "" if text == self._tested else await asyncio.to_thread(self._test, text, self._program)
            self._tested = "" if problem else text
            return problem

    async def apply(self, text: str, revision: str) -> None:
        """Start or reload. When this returns, every new connection gets this configuration. Raises Unavailable."""
        # After a broken update no program may be able to run a test. The master still refuses what it cannot take.
        if not self.update_problem and (problem := await self.test(text)):
            raise Unavailable(problem)
        try:
            workers = await asyncio.to_thread(self._prepare, text)
            self.is_in_doubt = True
            if self._master is None or self.served != self._sockets or self.is_update_due:
                async with self._testing:  # a test binds the socket for a moment
                    await self._replace_master(revision, workers)
            else:
                os.kill(self._master.pid, signal.SIGHUP)
                await self._until_applied(revision, workers)
        except OSError as error:  # TimeoutError is one
            self._tested = ""  # the program may have changed since the test, and only a test shows what it prints
            logged = (await asyncio.to_thread(read_file, self.folder / ERROR_LOG)).decode(errors="replace").strip()
            reason = error.strerror or logged.rpartition("\n")[2] or "it does not answer"
            raise Unavailable(f"nginx has not taken its configuration: {reason}") from None
        if self._master is not None:  # else it has ended after its answer, and must be started again
            self.text = text
        self.is_in_doubt = False

    @property
    def is_running(self) -> bool:
        return self._master is not None

    async def finish(self, followed: set[Endpoint], *, others_until: float) -> None:
        """Let it finish the requests under way, also those of former masters.

        nginx itself also waits for visitors who have sent nothing, and for the members that reach the signaling server by it.

        Args:
            followed: a connection to one of these addresses carries a request. Any other may be a WebSocket, which never ends.
            others_until: the loop time until which those others are waited for.
        """
        if self._master is None:
            return
        ports = {sock.getsockname()[1] for sock in self.served}
        os.kill(self._master.pid, signal.SIGQUIT)
        quiet_looks = 0
        while quiet_looks < _QUIET_LOOKS:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_LOOK_S):
                    await self._is_gone.wait()
                return
            # The quiet looks are part of the others' time.
            awaited = followed if self._loop.time() + _QUIET_LOOKS * _LOOK_S >= others_until else None
            has_requests = partial(_has_requests, ports=ports, awaited=awaited)
            quiet_looks = 0 if await asyncio.to_thread(any, map(has_requests, self.master_pids)) else quiet_looks + 1

    def kill(self) -> None:
        """End all its processes. The workers of a dead master would go on serving."""
        for pid in self.master_pids:
            _kill_group(pid)

    async def close(self) -> None:
        """Kill it, and give up the ports and the log. On a compact node this process goes on."""
        self.kill()
        for sock in self._sockets:
            sock.close()
        await asyncio.to_thread(self._log.close)

    def read_log(self) -> bytes:
        """New whole lines of the access log. An error log that has grown long is emptied. It blocks, and raises OSError."""
        with contextlib.suppress(FileNotFoundError):
            if (self.folder / ERROR_LOG).stat().st_size > _ERROR_LOG_BYTES:
                os.truncate(self.folder / ERROR_LOG, 0)
        return self._log.read()

    def installed_version(self) -> tuple[int, ...]:
        """The version of the installed nginx. Empty: unknown; `test` says why. It blocks."""
        try:
            return _version(_installed_program())
        except Unavailable, OSError, subprocess.TimeoutExpired:
            return ()

    def _written_pids(self) -> set[int]:
        written = (read_file(file).strip() for file in self.folder.glob(f"{PID_FILE}*"))
        return {int(text) for text in written if text.isdigit()}

    def _program(self) -> str:
        """The program that would get the next configuration. The kernel still has that of the master, although it is deleted."""
        master = self._master
        return f"/proc/{master.pid}/exe" if master is not None and self.update_problem else _installed_program()

    def _command(self, program: str, file: str) -> list[str]:
        return [program, "-e", ERROR_LOG, "-p", f"{self.folder}/", "-c", file]

    def _test(self, text: str, find_program: Callable[[], str]) -> str:
        command = self._command(find_program(), _TRIED)
        try:
            _check_version(command[0])
            self.folder.mkdir(mode=0o700, exist_ok=True)
            if ENVELOPE.copy in text and not (self.folder / ENVELOPE.copy).exists():
                write_file(self.folder / ENVELOPE.copy, envelope_pem())
            (self.folder / _TRIED).write_text(text)
            began_at = time.monotonic()
            done = _run(*command, "-t", "-q")
            self._test_s = time.monotonic() - began_at
        except (OSError, subprocess.TimeoutExpired) as error:
            raise Unavailable(f"the configuration of nginx cannot be tried: {error}") from None
        lines = done.stderr.decode(errors="replace").splitlines() or [f"{command[0]} -t has failed with status {done.returncode}"]
        return next((line for line in lines if "[emerg]" in line), lines[-1]) if done.returncode else ""

    def _prepare(self, text: str) -> list[psutil.Process]:
        """Write the file. Returns the present workers."""
        write_file(self.folder / _FILE, text.encode())
        (self.folder / ERROR_LOG).write_bytes(b"")
        with contextlib.suppress(psutil.Error):  # it has just ended
            if (master := self._master) is not None:
                return psutil.Process(master.pid).children()
        return []

    async def _replace_master(self, revision: str, workers: list[psutil.Process]) -> None:
        program = await asyncio.to_thread(_installed_program)
        signature = await asyncio.to_thread(program_files.signature_of, program)  # first, so that no update goes unnoticed
        await self._retire()
        await asyncio.to_thread(self._revision_socket.unlink, missing_ok=True)
        pid = self._start(self._command(program, _FILE))
        self._loaded = signature
        self.is_update_due = False
        await self._until_applied(revision, workers)
        self._loaded = {**await asyncio.to_thread(program_files.loaded_by, pid), **signature}

    async def _retire(self) -> None:
        """Let a running master finish its connections. New ones wait in the sockets for its successor."""
        if (master := self._master) is None:
            return
        self._former.append(master)
        self._master = None
        self.text = ""
        self.served = []
        os.kill(master.pid, signal.SIGQUIT)
        async with asyncio.timeout(_APPLY_S):  # it removes this file, which must not be that of its successor yet
            while master in self._former and await asyncio.to_thread(self._revision_socket.exists):  # noqa: ASYNC110
                await asyncio.sleep(_POLL_S)

    def _start(self, command: list[str]) -> int:
        """Start the master, and return its pid.

        Do not call it in a thread: the kernel would send the signal for the end of the parent when that thread ends.
        """
        descriptors = [sock.fileno() for sock in self._sockets]
        for sock in self._sockets:
            sock.setblocking(False)
        self._is_gone.clear()
        self._master = subprocess.Popen(  # noqa: S603
            command,
            cwd=self.folder,
            env={"NGINX": "".join(f"{descriptor};" for descriptor in descriptors)},
            pass_fds=descriptors,
            stdin=subprocess.DEVNULL,
            stdout=self._log.descriptor,
            stderr=subprocess.DEVNULL,
            start_new_session=True,  # also a group of its own for the scheduler, beside that of the tunnel actor
            preexec_fn=partial(signal_at_end_of_parent, signal.SIGTERM),  # noqa: PLW1509 - one system call, without locks
        )
        self.served = list(self._sockets)
        watched = linux.watch_child(self._master.pid)
        self._loop.add_reader(watched, self._ended, self._master, watched)
        return self._master.pid

    def _ended(self, master: subprocess.Popen[bytes], watched: int) -> None:
        self._loop.remove_reader(watched)
        os.close(watched)
        _kill_group(master.pid)  # before it is reaped, so that its id is nobody else's
        master.poll()
        if master in self._former:
            self._former.remove(master)
        else:
            self._master = None
            self.text = ""
            self.served = []
            self.update_problem = ""
        if not self.master_pids:
            self._is_gone.set()
        self._has_ended.set()

    async def _until_applied(self, revision: str, workers: list[psutil.Process]) -> None:
        """Wait until only the new revision is served. Old workers accept connections for a moment beside the new ones."""
        async with asyncio.timeout(_APPLY_S + 3 * self._test_s):
            while await asyncio.to_thread(any, map(_accepts, workers)) or await self._revision() != revision:
                if self._master is None:
                    raise ChildProcessError
                await asyncio.sleep(_POLL_S)

    async def _revision(self) -> str:
        try:
            reader, writer = await asyncio.open_unix_connection(str(self._revision_socket))
            with contextlib.closing(writer):
                writer.write(b"GET / HTTP/1.0\r\n\r\n")
                return (await reader.read()).rpartition(b"\n")[2].decode()
        except ConnectionError, FileNotFoundError:
            return ""


def _has_requests(master_pid: int, ports: set[int], awaited: set[Endpoint] | None) -> bool:
    """Whether a worker is connected to a target, or has bytes for a visitor. It blocks.

    ports: where visitors connect. awaited: the targets that count; None: all.
    """
    try:
        workers = psutil.Process(master_pid).children()
        connections = [one for worker in workers for one in worker.net_connections("tcp")]
        dialled = {tuple(one.raddr) for one in connections if one.raddr and one.laddr and one.laddr.port not in ports}
        if dialled and (awaited is None or dialled & awaited):
            return True
        sockets = linux.tcp_sockets([worker.pid for worker in workers])
    except OSError, psutil.Error:  # a worker or a socket has just ended
        return True
    return any(unacknowledged if port in ports else awaited is None for port, unacknowledged in sockets)


def _kill_group(master_pid: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.killpg(master_pid, signal.SIGKILL)


def _installed_program() -> str:
    if (program := find_nginx()) is None:
        raise Unavailable(NO_NGINX)
    return program


def _run(*command: str) -> subprocess.CompletedProcess[bytes]:
    return subprocess.run(  # noqa: S603
        command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, timeout=_TEST_S, env={}, check=False
    )


def _version(program: str) -> tuple[int, ...]:
    """The version of an nginx program.

    It is empty for forks with other names: they have other numbers, so `nginx -t` alone judges them.
    """
    found = re.search(r"\bnginx/(\d+)\.(\d+)\.(\d+)", _run(program, "-v").stderr.decode(errors="replace"))
    return tuple(map(int, found.groups())) if found else ()


def _check_version(program: str) -> None:
    if (version := _version(program)) and version < _OLDEST:
        found, oldest = (".".join(map(str, one)) for one in (version, _OLDEST))
        raise Unavailable(f"{program} is nginx {found}, and proxies need {oldest} or newer: install a newer one")


def _accepts(worker: psutil.Process) -> bool:
    try:
        return " ".join(worker.cmdline()).strip().endswith("worker process")
    except psutil.Error:
        return False
