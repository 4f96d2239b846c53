"""The tree of processes: Thespian's admin, the root supervisor, and all actors. Only on Linux."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import stat
import time
from pathlib import Path
from typing import Final

from thespian.actors import ActorSystemException

from majula.actors.supervisor import SupervisorActor
from majula.actorsystem.activity import activity_of
from majula.actorsystem.forked.client import ActorClient
from majula.actorsystem.forked.forking import children_of
from majula.actorsystem.process import describe
from majula.actorsystem.rundir import remove_actor_sockets
from majula.actorsystem.thespian.base import System, starting_activity
from majula.errors import DeadlineExceeded, Unavailable
from majula.hangs import Activity, HangTimeout
from majula.messages.base import Address, Message
from majula.messages.supervision import (
    Ping,
    Pong,
    Start,
)
from majula.runner.tree import Tree, TreeCallbacks, TreeEnded
from majula.supervision import PingSettings, SupervisorSettings
from majula.system import linux
from majula.system.process import reap_others

_GONE_S: Final = 2.0


class ForkedTree(Tree):
    """Starts the actor system and the process of the root supervisor. Blocks; no asyncio loop may run.

    Args:
        run_dir: the node's run directory; its lock is held.
    Raises:
        TreeEnded: it did not start.
    """

    def __init__(self, run_dir: Path, start: Start, callbacks: TreeCallbacks) -> None:
        try:
            self._system = System(run_dir)
        except (ActorSystemException, OSError) as error:
            raise TreeEnded(f"the actor system did not start: {describe(error)}") from error
        try:
            root = self._system.createActor(SupervisorActor, {"role": start.role, "isolation": "process"})
        except (ActorSystemException, OSError) as error:
            self._system.kill()  # else its admin would run beside that of the next tree
            raise TreeEnded(f"the root supervisor did not start: {describe(error)}") from error
        self._root = root.actorAddressString
        self._client = ActorClient(run_dir, self._take)
        super().__init__(start, callbacks, self._client)
        self._pings = PingSettings()
        self._has_answered = True
        self._root_pidfd = -1

    @property
    def admin_pid(self) -> int:
        return self._system.admin.pid

    async def serve(self, settings: SupervisorSettings) -> None:
        """Start the root supervisor, and watch it and Thespian's admin until the tree ends."""
        loop = asyncio.get_running_loop()
        self._end = loop.create_future()
        self._pings = settings.pings
        async with self._client:
            loop.add_reader(self._system.admin.fileno(), self._ended, f"the actor system's admin (pid {self.admin_pid}) died")
            watch = loop.create_task(self._watch())
            watch.add_done_callback(self._watch_ended)
            try:
                await self._run_root(settings)
            finally:
                watch.cancel()
                loop.remove_reader(self._system.admin.fileno())
                if self._root_pidfd >= 0:
                    loop.remove_reader(self._root_pidfd)

    def end(self) -> None:
        """Kill all remaining processes of the tree, and wait until they are gone. Blocks; no asyncio loop may run."""
        admin = self._system.admin
        admin.send_signal(signal.SIGKILL)
        # uvloop made its descriptor non-blocking when it watched it, and a wait on that does not wait.
        admin.join(_GONE_S)
        self._system.kill()
        remove_actor_sockets(self._system.run_dir)
        if self._root_pidfd >= 0:
            os.close(self._root_pidfd)
        # This process adopts every orphan of the tree (`process.adopt_orphans`), so without children it is gone.
        until = time.monotonic() + _GONE_S
        while time.monotonic() < until:
            try:
                if os.waitpid(-1, os.WNOHANG)[0] == 0:
                    if {os.getpgid(pid) for pid in children_of(os.getpid())} == {os.getpgrp()}:
                        return  # only the writer of the log is left
                    time.sleep(0.002)
            except ChildProcessError:
                return

    def reap(self) -> None:
        """Reap adopted orphans that have ended, at SIGCHLD. Not the admin: `serve` watches it by its descriptor."""
        reap_others(self.admin_pid)

    async def _watch(self) -> None:
        """Ping the root supervisor, as supervisors ping their children.

        Thespian's admin answers no pings. If it is stopped (SIGSTOP) for as many intervals as a child may miss, the tree ends.
        """
        hang_timeout = self._pings.hang_timeout()
        stopped_intervals = 0
        loop = asyncio.get_running_loop()
        while True:
            await asyncio.sleep(self._pings.next_at(loop.time()) - loop.time())
            if self._root_pid:
                self._ping_root(hang_timeout)
            else:
                await self._check_root_start()
            stopped_intervals = stopped_intervals + 1 if _is_stopped(self.admin_pid) else 0
            if stopped_intervals >= self._pings.misses:
                self._ended(f"the actor system's admin (pid {self.admin_pid}) hung: it is stopped")

    def _ping_root(self, hang_timeout: HangTimeout) -> None:
        if self._has_answered:
            hang_timeout.reset()
        else:
            hang_timeout.miss(activity_of(self._root_pid))
        if hang_timeout.is_spent:
            verdict = hang_timeout.verdict(f"{self._pings.misses} pings unanswered")
            self._ended(f"the root supervisor (pid {self._root_pid}) {verdict}")
        self._has_answered = False
        self._outside.send(self._root, Ping(0))

    def _starting_activity(self) -> Activity:
        return starting_activity(self._system.admin)

    async def _check_root_start(self) -> None:
        """Check that the root supervisor has not died at its start.

        Before the root supervisor has sent its pid, only an undeliverable message shows that it died.
        """
        try:
            await self._outside.ask(self._root, Ping(0), self._pings.interval_s)
        except Unavailable:
            if not self._root_pid:
                self._ended("the root supervisor died during its start")
        except DeadlineExceeded:
            return  # busy or stopped: `_limit_start` decides

    def _watch_ended(self, watch: asyncio.Task[None]) -> None:
        if not watch.cancelled() and (error := watch.exception()) is not None:
            self._ended(f"watching the tree failed: {describe(error)}")

    def _take(self, message: Message, sender: Address) -> None:
        if isinstance(message, Pong):
            self._has_answered = True
        super()._take(message, sender)

    def _root_started(self, pid: int) -> None:
        try:
            self._root_pidfd = linux.pidfd_open(pid)
        except ProcessLookupError:
            self._ended(f"the root supervisor (pid {pid}) died")
            return
        self._root_pid = pid
        asyncio.get_running_loop().add_reader(self._root_pidfd, self._ended, f"the root supervisor (pid {pid}) died")


def wait_for_former_tree(run_dir: Path, *, limit_s: float = 2.0) -> None:
    """Wait for the processes of a killed node in this run directory. They need some milliseconds to end."""
    until = time.monotonic() + limit_s
    while time.monotonic() < until and any(_is_served(path) for path in run_dir.iterdir()):
        time.sleep(0.005)


def _is_served(path: Path) -> bool:
    if path.suffix == ".sock":
        return False  # a socket of the main process
    try:
        if not stat.S_ISSOCK(path.lstat().st_mode):
            return False
        with socket.socket(socket.AF_UNIX) as probe:
            probe.setblocking(False)
            probe.connect(str(path))
    except BlockingIOError:
        return True  # a full backlog: a process listens
    except OSError:
        return False
    return True


def _is_stopped(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][:1] == "T"
    except OSError:
        return False
