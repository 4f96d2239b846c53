"""`System`, which starts the actor system of a node, and the base for Thespian's `ActorSystem("majulaBase", ...)`.

Importing this module registers the base under that name.
"""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import sys
import threading
import time
from contextlib import closing, suppress
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any, Final

import thespian.system
from thespian.actors import (
    ActorAddress,
    ActorSystem,
    ActorSystemFailure,
    InvalidActorAddress,
    NoCompatibleSystemForActor,
    ThespianGeneration,
)
from thespian.system.messages.admin import PendingActor, PendingActorResponse
from thespian.system.messages.multiproc import EndpointConnected
from thespian.system.systemBase import systemBase
from thespian.system.transport import ExternalInterfaceTransportInit, ReceiveEnvelope, TransmitIntent
from thespian.system.utilis import thesplog_control

from majula.actorsystem.activity import activity_of
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.forked.forking import ChildProcess, children_of, fork_child
from majula.actorsystem.reference import BASE_NAME, refuse_other_names
from majula.actorsystem.rundir import prepare, remove_actor_sockets, socket_path
from majula.actorsystem.thespian.managers import run_admin
from majula.actorsystem.thespian.transport import EPOCH, RUN_DIRECTORY, UnixTransport
from majula.hangs import Activity, HangTimeout

_STARTS_WITHIN: Final = timedelta(seconds=3)
"""Time limit for the start of the admin, and again for the root actor. Both take some 30 ms. Meanwhile the caller is blocked."""
_START_CHECK_S: Final = 0.5
_ADMIN_ENDS_S: Final = 2.0

_epochs: dict[str, int] = {}
"""The last epoch of this process, by run directory."""


class ActorSystemBase(systemBase):  # type: ignore[misc]  # Thespian has no types
    """The base for Thespian. Capabilities: `Run Directory` (required), `plain_messages`, `Admin Port` (see `transport`).

    Raises:
        RuntimeError: an asyncio loop is running in this thread.
    """

    def __init__(self, system: Any, logDefs: object = None) -> None:
        try:
            asyncio.get_running_loop()
        except RuntimeError:
            pass  # no loop is running, as required
        else:
            raise RuntimeError("an actor system cannot be started from within a running asyncio loop: start it before")
        capabilities = system.capabilities
        capabilities["Thespian ActorSystem Name"] = BASE_NAME
        capabilities["Thespian ActorSystem Version"] = 1
        capabilities["Thespian Watch Supported"] = True
        capabilities["Python Version"] = tuple(sys.version_info)
        capabilities["Thespian Version"] = str(int(time.time() * 1000))
        capabilities["Thespian Generation"] = ThespianGeneration
        capabilities[EPOCH] = _next_epoch(str(capabilities[RUN_DIRECTORY]))
        self.admin_process: ChildProcess | None = None
        self.transport = UnixTransport(ExternalInterfaceTransportInit(), capabilities, logDefs, None)
        super().__init__(system, logDefs)

    def _startAdmin(
        self, adminAddr: ActorAddress, addrOfStarter: ActorAddress, capabilities: dict[str, Any], logDefs: object
    ) -> None:
        with suppress(FileNotFoundError):  # a killed admin has left it
            os.unlink(socket_path(self.transport.run_dir, adminAddr.actorAddressString))
        prepared = self.transport.prepEndpoint(adminAddr, capabilities)
        main = partial(run_admin, prepared, addrOfStarter, capabilities, logDefs, os.getpid())
        # The kernel sends its signal at the end of the *thread* that forked. An admin of a short-lived thread must not get it; it
        # notices the end of this process by its descriptor.
        in_main_thread = threading.current_thread() is threading.main_thread()
        self.admin_process = fork_child(main, keep=prepared.keep, dies_with_parent=in_main_thread)
        self.transport.connectEndpoint(prepared)
        answer = _first_message(self.transport, self.admin_process)
        if not isinstance(answer, EndpointConnected):
            self.admin_process.send_signal(signal.SIGKILL)
            reason = self.admin_process.reap()
            self.transport.close()
            raise InvalidActorAddress(adminAddr, f"not a valid ActorSystem admin: it did not come up ({reason})")

    def newPrimaryActor(
        self, actorClass: Any, targetActorRequirements: object, globalName: str | None, sourceHash: str | None = None
    ) -> Any:
        """Create a child of the admin, for `ActorSystem.createActor`.

        Thespian waits 50 s for a dead or stopped admin. This waits 3 s, if it gets a subclass of `MajulaActor` and has started
        the admin itself. Other requests keep Thespian's limit, because they may have to go to another system.

        Raises:
            ActorSystemFailure: the `MajulaActor` or the admin ended, or did not start in time. Kill the system then.
            NoCompatibleSystemForActor: the requirements are invalid, or ask for a host.
            ValueError: there is a global name or a source hash.
        """
        is_typed = isinstance(actorClass, type) and issubclass(actorClass, MajulaActor)
        if not is_typed or self.admin_process is None:
            return super().newPrimaryActor(actorClass, targetActorRequirements, globalName, sourceHash)
        refuse_other_names(globalName, sourceHash)
        name = actorClass.__name__
        wanted = PendingActor(f"{actorClass.__module__}.{name}", None, 1, targetActorRequirements, globalName=None)
        with closing(self.transport.external_transport_clone()) as transport:
            transport.scheduleTransmit(None, TransmitIntent(self.adminAddr, wanted))
            answer = _first_message(transport, self.admin_process)

        if not isinstance(answer, PendingActorResponse):
            if not self.admin_process.is_alive():
                raise ActorSystemFailure(f"{name} did not come up before its admin died")
            raise ActorSystemFailure(f"{name} did not come up within {_STARTS_WITHIN.total_seconds():g} s")
        if answer.errorCode == PendingActorResponse.ERROR_No_Compatible_ActorSystem:
            raise NoCompatibleSystemForActor(actorClass, f"the admin cannot meet the requirements {targetActorRequirements}")
        if answer.errorCode or not answer.actualAddress:
            raise ActorSystemFailure(f"{name}: {answer.errorStr or answer.errorCode}")
        return answer.actualAddress

    def shutdown(self) -> None:
        super().shutdown()
        if self.admin_process is not None:
            self.admin_process.join(_ADMIN_ENDS_S)
            if self.admin_process.is_alive():
                self.admin_process.send_signal(signal.SIGKILL)
            self.admin_process.reap()


def starting_activity(admin: ChildProcess) -> Activity:
    """The activity of the process that a start waits for: the root actor, or the admin until it has forked that."""
    children = children_of(admin.pid)
    return activity_of(children[-1] if children else admin.pid)


def _first_message(transport: UnixTransport, admin: ChildProcess) -> object:
    """The first message; None: timeout, or the admin has ended."""
    hang_timeout = HangTimeout(_STARTS_WITHIN.total_seconds(), _START_CHECK_S)
    transport.loop.add_reader(admin.fileno(), transport.abort_run)
    try:
        while True:
            found = transport.run(None, timedelta(seconds=_START_CHECK_S))
            if isinstance(found, ReceiveEnvelope):
                return found.message
            hang_timeout.miss(starting_activity(admin))
            if hang_timeout.is_spent or not admin.is_alive():
                return None
    finally:
        transport.loop.remove_reader(admin.fileno())


def _next_epoch(run_dir: str) -> int:
    """Count the starts in this directory, so that names are not reused. Only the main process of a node starts systems in it."""
    path = Path(run_dir) / "epoch"
    try:
        stored = int(path.read_text())
    except FileNotFoundError, ValueError:
        stored = 0
    epoch = _epochs[run_dir] = max(stored, _epochs.get(run_dir, 0)) + 1
    with suppress(OSError):  # a full disk; the processes of this node are gone before the next one starts
        path.write_text(f"{epoch}\n")
    return epoch


class System(ActorSystem):
    """Thespian's `ActorSystem` on our base, for one node or one test.

    All methods block, so no asyncio loop may be running. From within a loop, `ActorClient` sends messages to the actors.

    Args:
        run_dir: a folder for `rundir.prepare`. Old sockets in it are removed, so the caller must hold the node's lock.
    Raises:
        RunDirError: the directory cannot be used.
        RuntimeError: an asyncio loop is running.
    """

    def __init__(self, run_dir: Path | str) -> None:
        self.run_dir = prepare(Path(run_dir))
        # Thespian would write its internal log to a file with a fixed name in a directory of all users.
        thesplog_control(logging.WARNING, False, 0)
        remove_actor_sockets(self.run_dir)
        super().__init__(BASE_NAME, {RUN_DIRECTORY: str(self.run_dir)}, transientUnique=True)
        self._transport: UnixTransport = self._systemBase.transport
        process = self._systemBase.admin_process
        assert isinstance(process, ChildProcess)
        self._reaped = False
        self.admin: ChildProcess = process
        """Thespian's admin. When it ends, its `fileno()` becomes readable, and the whole tree ends with it."""

    def shutdown(self) -> None:
        """Send `ActorExitRequest` to the children of the admin, and then stop the admin."""
        super().shutdown()
        self._reaped = True

    def kill(self) -> str:
        """Kill all processes, and wait for the end of the admin. Returns its reason."""
        self.admin.send_signal(signal.SIGKILL)  # it may not have its process group yet
        if not self._reaped:  # before it is reaped, its pid cannot be reused
            with suppress(ProcessLookupError):
                os.killpg(self.admin.pid, signal.SIGKILL)
            self._reaped = True
        reason = self.admin.reap()
        self._transport.close()
        return reason


sys.modules[f"thespian.system.{BASE_NAME}"] = sys.modules[__name__]
setattr(thespian.system, BASE_NAME, sys.modules[__name__])
