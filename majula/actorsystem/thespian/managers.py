"""Thespian's admin and its managers of plain actors, with the processes and the transport of this package.

They replace the start of a child (its socket listens before the fork, and the child drops inherited descriptors) and the
detection of its end (by a descriptor on the loop). They remove the throttle and the locks of each send. Thespian's logger
process is not started: the admin writes the log records of plain actors.
"""

from __future__ import annotations

import logging
import signal
from functools import partial
from typing import Any

from thespian.actors import ActorAddress, ActorSystemFailure, ChildActorExited, NoCompatibleSystemForActor
from thespian.system.actorManager import ActorManager
from thespian.system.logdirector import ThespianLogForwarder
from thespian.system.messages.admin import PendingActorResponse
from thespian.system.messages.multiproc import EndpointConnected
from thespian.system.multiprocCommon import ChildInfo, MultiProcReplicator, get_min_log_level
from thespian.system.sourceLoader import loadModuleFromHashSource
from thespian.system.systemAdmin import ThespianAdmin
from thespian.system.systemCommon import actorStartupFailed
from thespian.system.transport import ReceiveEnvelope, SendStatus, TransmitIntent
from thespian.system.utilis import actualActorClass, checkActorCapabilities

from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.forked.actorprocess import run_actor
from majula.actorsystem.forked.forking import fork_child, found_tree, watch_main
from majula.actorsystem.process import set_title
from majula.actorsystem.thespian.transport import ThespianEndpoint, UnixTransport
from majula.messages.base import Address

_main_root = logging.root
_main_manager = logging.Logger.manager
"""The logging of the main process. A plain actor replaces both by a forwarder to the admin."""


class Replicator(MultiProcReplicator):  # type: ignore[misc]  # Thespian has no types
    """Starts and watches children, for a plain actor and for the admin."""

    transport: UnixTransport
    capabilities: dict[str, Any]

    def _send_intent(self, intent: TransmitIntent, curtime: object = None) -> None:
        """Send without the throttle, which sleeps above 4,480 sends a second."""
        self._send_intent_to_transport(intent)

    def _startChildActor(  # noqa: PLR0917 - the signature is Thespian's
        self,
        childAddr: ActorAddress,
        childClass: Any,
        globalName: str | None,
        parentAddr: ActorAddress,
        notifyAddr: ActorAddress,
        childRequirements: object = None,
        sourceHash: str | None = None,
        sourceToLoad: object = None,
    ) -> None:
        if parentAddr is None:
            raise ActorSystemFailure("parentAddr cannot be None!")
        if self.asLogger is None:
            raise ActorSystemFailure("logger ADDR cannot be None!")
        loader = partial(loadModuleFromHashSource, sourceHash, {sourceHash: sourceToLoad}) if sourceHash else None
        if not checkActorCapabilities(childClass, self.capabilities, childRequirements, loader):
            raise NoCompatibleSystemForActor(childClass, "no system has compatible capabilities")
        prepared = self.transport.prepEndpoint(childAddr, self.capabilities)
        cls = actualActorClass(childClass, loader)
        if isinstance(cls, type) and issubclass(cls, MajulaActor):
            parent = (notifyAddr.actorAddressString, prepared.addrInst)
            main = partial(_run_typed_actor, cls, prepared, parent)
        else:
            main = partial(
                run_plain_actor,
                prepared,
                self,
                (childClass, globalName, sourceHash, sourceToLoad, parentAddr, notifyAddr, childRequirements),
            )
        child = ChildInfo(childAddr, childClass, fork_child(main, keep=prepared.keep), prepared.addrInst)
        if not hasattr(self, "_child_procs"):
            self._child_procs: list[Any] = []
        self._child_procs.append(child)
        self.transport.connectEndpoint(prepared)
        self.transport.loop.add_reader(child.childProc.fileno(), self._process_ended, child)

    def _process_ended(self, child: Any) -> None:
        process = child.childProc
        self.transport.loop.remove_reader(process.fileno())
        address = getattr(child, "childRealAddr", None)
        if address is not None:
            self.transport.endpoint.drain_incoming(address.actorAddressString)
        reason = process.reap()
        if child in self._child_procs:
            self._child_procs.remove(child)
        if getattr(child, "has_reported_end", False):
            return
        if address is None:
            self._never_came_up(child.childNum, reason)
            address = child.childAddr
        # A subclass will not do here: the admin's handlers and the allow-list of pickles go by the name of the class.
        exited = ChildActorExited(address)
        exited.reason = reason  # type: ignore[attr-defined]
        self.transport.deliver(ReceiveEnvelope(self.transport.myAddress, exited))

    def _never_came_up(self, instance: int, reason: str) -> None:
        """A child ended before it reported its start: fail all messages that wait for it."""
        for intent in self._awaitingAddressUpdate.remove_intents_for_address(self._addrManager.getLocalAddress(instance)):
            intent.tx_done(SendStatus.DeadTarget)

    def _childExited(self, childAddr: ActorAddress) -> None:
        """A plain child has reported its own end. The end of its process follows, and must not be reported again."""
        for child in getattr(self, "_child_procs", []):
            if getattr(child, "childRealAddr", child.childAddr) == childAddr:
                child.has_reported_end = True


class PlainActorManager(Replicator, ActorManager):  # type: ignore[misc]  # Thespian has no types
    """Runs one plain Thespian actor."""


class Admin(Replicator, ThespianAdmin):  # type: ignore[misc]  # Thespian has no types
    """Thespian's admin: creates actors for other processes, and keeps global names and dead letters."""

    def report_start(self) -> None:
        """Tell the main process that the admin runs. Thespian itself would wait for a logger process first."""
        self.asLogger = self.transport.myAddress
        self.transport.scheduleTransmit(
            None, TransmitIntent(self.addrOfStarter, EndpointConnected(0)).addCallback(onFailure=actorStartupFailed)
        )
        self._activate()

    def h_LogRecord(self, envelope: ReceiveEnvelope) -> bool:
        logging.getLogger().handle(envelope.message)
        return True

    def _never_came_up(self, instance: int, reason: str) -> None:
        if isinstance(self._pendingChildren, dict):
            for request in self._pendingChildren.pop(instance, []):
                self._sendPendingActorResponse(
                    request, None, errorCode=PendingActorResponse.ERROR_Invalid_ActorClass, errorStr=f"did not come up: {reason}"
                )
        super()._never_came_up(instance, reason)


def run_plain_actor(prepared: ThespianEndpoint, creator: Any, what: tuple[Any, ...]) -> None:
    """The main function of the process of a plain actor."""
    child_class, global_name, source_hash, source, parent, notify, requirements = what
    transport = UnixTransport(prepared)
    _log_to(creator.asLogger, transport, get_min_log_level(creator.logdefs))
    manager = PlainActorManager(
        child_class,
        global_name,
        transport,
        source_hash,
        source,
        parent,
        creator._adminAddr,
        requirements,
        creator.capabilities,
        None,
        creator.logdefs,
    )
    manager.asLogger = creator.asLogger
    transport.scheduleTransmit(
        None, TransmitIntent(notify, EndpointConnected(prepared.addrInst)).addCallback(onFailure=actorStartupFailed)
    )
    set_title(f"{getattr(child_class, '__name__', child_class)} {prepared.name}")
    for number in (signal.SIGTERM, signal.SIGQUIT, signal.SIGABRT):
        signal.signal(number, lambda *_: transport.interrupt_wait(signal_shutdown=True))
    signal.signal(signal.SIGUSR1, lambda *_: manager.thesplogStatus())
    signal.signal(signal.SIGUSR2, signal.SIG_IGN)
    try:
        manager.run()
    finally:
        transport.close()


def _run_typed_actor(cls: type[MajulaActor], prepared: ThespianEndpoint, parent: tuple[Address, int]) -> None:
    # Use the log handlers of the main process again; a parent that is a plain actor has replaced them.
    logging.root = _main_root
    logging.Logger.root = _main_root
    logging.Logger.manager = _main_manager
    run_actor(cls, prepared.run_dir, prepared.name, prepared.listener, parent)


def run_admin(
    prepared: ThespianEndpoint, starter: ActorAddress, capabilities: dict[str, Any], log_definitions: object, main_pid: int
) -> None:
    """The main function of the admin's process. It ends with the main process, and all other processes end with it."""
    found_tree(main_pid)
    transport = UnixTransport(prepared)
    watch_main(transport.loop)
    admin = Admin(transport, ActorAddress(prepared.name), capabilities, log_definitions, None)
    admin.addrOfStarter = starter
    set_title(f"majula admin {prepared.run_dir}")
    admin.report_start()
    try:
        admin.run()
    finally:
        transport.close()


def _log_to(admin: ActorAddress, transport: UnixTransport, level: int) -> None:
    """Forward the log records of this plain actor to the admin."""
    root = ThespianLogForwarder(admin, transport, logLevel=level)
    logging.root = root
    logging.Logger.root = root
    logging.Logger.manager = logging.Manager(root)
