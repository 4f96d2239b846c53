"""`UnixTransport`: the interface of an endpoint for Thespian's managers and admin.

`run` runs the asyncio loop of the process. Messages are queued in the endpoint, without throttle, locks or retries, because a
name that refuses a connection has ended for good. Other threads may send and set wakeups while one runs the loop.
A typed `Message` travels as between two of our actors, so `ActorSystem.ask` and `tell` reach those without a pickle.
"""

from __future__ import annotations

import logging
import socket
import threading
from collections import deque
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from typing import Any, Final

from thespian.actors import ActorAddress, ActorExitRequest, DeadEnvelope, WakeupMessage, WatchMessage
from thespian.system.addressManager import ActorLocalAddress, CannotPickleAddress
from thespian.system.messages.convention import CONV_ADDR_IPV4_CAPABILITY
from thespian.system.timing import ExpirationTimer
from thespian.system.transport import (
    ExternalInterfaceTransportInit,
    ReceiveEnvelope,
    SendStatus,
    Thespian__Run_Expired,
    Thespian__Run_HandlerResult,
    Thespian__Run_Terminated,
    Thespian__UpdateWork,
    TransmitIntent,
    TransmitOnly,
)

from majula.actorsystem.address import NameSource, admin_name, outside_name, split
from majula.actorsystem.forked.connection import listen
from majula.actorsystem.forked.endpoint import Endpoint
from majula.actorsystem.frames import MESSAGE, PLAIN
from majula.actorsystem.rundir import socket_path
from majula.actorsystem.thespian import pickling
from majula.messages.base import Address, Message, decode, encode
from majula.system.process import new_loop

_log = logging.getLogger(__name__)

RUN_DIRECTORY: Final = "Run Directory"
"""Capability: the directory of the actors' sockets. Required."""
PLAIN_MESSAGES: Final = "plain_messages"
"""Capability: pickle messages of plain Thespian actors, of any class. Never set in a node."""
ADMIN_PORT: Final = "Admin Port"
"""Capability: distinguishes admins in one run directory. Only for Thespian's test suite."""
EPOCH: Final = "Epoch"
"""Capability, set by the base: the number of the system's start in its run directory."""

_DRAIN_S: Final = 5.0


class ThespianEndpoint:
    """The name and the listening socket of a child, which the parent prepares before the fork.

    Attributes:
        addrInst: the child's number in the parent. Thespian requires this name.
    """

    def __init__(
        self, instance: int, name: str, listener: socket.socket, parent: UnixTransport, capabilities: dict[str, Any]
    ) -> None:
        self.addrInst = instance
        self.name = name
        self.listener = listener
        self.run_dir: str = parent.run_dir
        self.admin: str = parent.admin
        self.plain_messages: bool = parent.plain_messages
        self.epoch = int(capabilities.get(EPOCH, 1))

    @property
    def keep(self) -> tuple[int, ...]:
        """Descriptors that the child needs."""
        return (self.listener.fileno(),)


class _Clone:
    """Makes a separate transport for another thread of an external process."""

    def __init__(self, of: UnixTransport) -> None:
        self.of = of


class _TypedMailbox:
    """Implements `local.Mailbox` for a transport. Thespian has no word for anything but a message."""

    def __init__(self, transport: UnixTransport) -> None:
        self._transport = transport

    def receive(self, message: Message, sender: Address) -> None:
        self._transport.deliver(ReceiveEnvelope(ActorAddress(sender), message))

    def receive_frames(self, frames: bytes, sender: Address) -> None:
        self._transport.endpoint.batches_lost += 1

    def returned(self, message: Message, target: Address) -> None:
        """Do nothing: the send has been settled, and `ask` returns None at its timeout."""

    def writable(self, target: Address) -> None:
        """Do nothing: a send that finds the outbox full fails."""


class UnixTransport:
    """One for each process with actors, or for each thread of an external process.

    Args:
        place: in a child: the `ThespianEndpoint` from its parent. In an external process: Thespian's marker, followed by the
            capabilities and two unused arguments.
    """

    run_dir: str
    admin: str
    plain_messages: bool

    def __init__(self, place: object, *args: Any) -> None:
        if isinstance(place, ThespianEndpoint):
            self.run_dir = place.run_dir
            self.admin = place.admin
            self.plain_messages = place.plain_messages
            name = place.name
            listener = place.listener
            epoch = place.epoch
        else:
            if isinstance(place, _Clone):
                self.run_dir = place.of.run_dir
                self.admin = place.of.admin
                self.plain_messages = place.of.plain_messages
            else:
                assert isinstance(place, ExternalInterfaceTransportInit)
                capabilities: dict[str, Any] = args[0]
                self.run_dir = str(capabilities[RUN_DIRECTORY])
                self.admin = admin_name(capabilities.get(ADMIN_PORT))
                self.plain_messages = bool(capabilities.get(PLAIN_MESSAGES))
            name = outside_name()
            epoch = 1
            listener = listen(self.run_dir, name)
        self.myAddress = ActorAddress(name)
        self.names = NameSource(name, epoch)
        self.loop = new_loop()
        self.endpoint = Endpoint(self.loop, self.run_dir, name, listener)
        self.endpoint.on_plain = self._plain
        self.endpoint.mailboxes[0] = _TypedMailbox(self)
        self._name = name
        self._inbox: deque[ReceiveEnvelope] = deque()
        self._handler: Callable[[ReceiveEnvelope], object] | None = None
        self._running = False
        self._pumping = False
        self._result: object = None
        self._error: BaseException | None = None
        self._aborted = False
        self._drain_on_abort = False
        self._thread = threading.get_ident()
        self._lock = threading.Lock()  # protects the next two: threads outside share a transport
        self._unsettled = 0
        self._wakeups: list[ExpirationTimer] = []
        self._watched: list[int] = []

    # --- names and addresses

    @staticmethod
    def getAdminAddr(capabilities: dict[str, Any]) -> ActorAddress:
        return ActorAddress(admin_name(capabilities.get(ADMIN_PORT)))

    @staticmethod
    def getAddressFromString(spec: object) -> ActorAddress:
        """The admin for the address of a convention. Only the port is used; it distinguishes admins in one run directory."""
        port = spec[1] if isinstance(spec, tuple) else str(spec).rpartition(":")[2]
        return ActorAddress(admin_name(int(str(port))))

    @staticmethod
    def getConventionAddress(capabilities: dict[str, Any]) -> object:
        address = capabilities.get(CONV_ADDR_IPV4_CAPABILITY)
        if not address:
            return None
        if isinstance(address, list):
            return [UnixTransport.getAddressFromString(each) for each in address]
        return [UnixTransport.getAddressFromString(address)]

    def probeAdmin(self, address: ActorAddress) -> bool:
        """Whether the admin is listening."""
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
            try:
                probe.connect(socket_path(self.run_dir, address.actorAddressString))
            except OSError:
                return False
        return True

    def prepEndpoint(self, assigned: ActorAddress, capabilities: dict[str, Any]) -> ThespianEndpoint:
        details = assigned.addressDetails
        if isinstance(details, ActorLocalAddress):
            instance = details.addressInstanceNum
            name = self.names.next()
        else:
            instance = -2
            name = assigned.actorAddressString
        return ThespianEndpoint(instance, name, listen(self.run_dir, name), self, capabilities)

    def connectEndpoint(self, prepared: ThespianEndpoint) -> None:
        """Close the parent's copy of the child's socket, after the fork."""
        prepared.listener.close()

    def setAddressManager(self, manager: object) -> None:
        """Do nothing: a refused connection shows that an address is dead."""

    def deadAddress(self, manager: object, address: object) -> None:
        """Do nothing: otherwise each send would search the list of dead addresses."""

    def enableRXPauseFlowControl(self, enable: bool = True) -> None:
        """Do nothing: this transport reads and writes at the same time."""

    def lostRemote(self, address: object) -> None:
        """Do nothing: the endpoint closes lost connections."""

    # --- sending

    def scheduleTransmit(self, manager: Any, intent: TransmitIntent, has_exclusive_flag: bool = False) -> None:
        """Send a message. The callbacks of the intent get the result later.

        Raises:
            CannotPickleAddress: the target, or an address in the message, is a child that has not started yet.
            Exception: the message cannot be pickled.
        """
        if isinstance(intent.message, Thespian__UpdateWork):
            intent.tx_done(SendStatus.Sent)
            return
        target = intent.targetAddr
        if manager is not None:
            target, message = manager.prepMessageSend(target, intent.message)
            if target is None:
                raise CannotPickleAddress(intent.targetAddr)
            intent.changeTargetAddr(target)
            intent.changeMessage(message)
        # The admin would refuse the pickle of a dead letter with a typed message, and log a warning.
        is_typed_letter = isinstance(intent.message, DeadEnvelope) and isinstance(intent.message.deadMessage, Message)
        if is_typed_letter and not self.plain_messages:
            intent.tx_done(SendStatus.Sent)
            return
        kind, payload = self._encode(intent.message)
        with self._lock:
            self._unsettled += 1
        if self._is_foreign_thread():
            self.loop.call_soon_threadsafe(self._submit, target.actorAddressString, intent, kind, payload)
        else:
            self._submit(target.actorAddressString, intent, kind, payload)

    def _encode(self, message: object) -> tuple[int, bytes]:
        """The kind of the frame for this message, and its payload."""
        if isinstance(message, Message):
            return MESSAGE, encode(message)
        return PLAIN, pickling.dumps(message, plain_messages=self.plain_messages)

    def _is_foreign_thread(self) -> bool:
        return threading.get_ident() != self._thread

    def _submit(self, target: str, intent: TransmitIntent, kind: int, payload: bytes) -> None:
        if split(target)[0] != self._name:
            self.endpoint.send_tracked(target, kind, payload, partial(self._settle, intent))
            return
        if kind == MESSAGE:
            message = decode(payload)
        else:
            message = pickling.loads(payload, plain_messages=self.plain_messages)
        self.loop.call_soon(self.deliver, ReceiveEnvelope(self.myAddress, message))
        self.loop.call_soon(self._settle, intent, True)

    def _settle(self, intent: TransmitIntent, sent: bool) -> None:
        with self._lock:
            self._unsettled -= 1
        try:
            intent.tx_done(SendStatus.Sent if sent else SendStatus.DeadTarget)
        except BaseException as error:  # ActorStartupFailed leaves through `run`
            self._fail(error)
        if self._unsettled == 0 and self._running and self._handler is _until_settled:
            self.loop.stop()

    # --- receiving

    def _plain(self, payload: memoryview, local_id: int, sender: Address) -> None:
        try:
            message = pickling.loads(payload, plain_messages=self.plain_messages)
        except Exception as error:
            _log.warning("%s: message of %s dropped: %s", self._name, sender, error)
            return
        self.deliver(ReceiveEnvelope(ActorAddress(sender), message))

    def deliver(self, envelope: ReceiveEnvelope) -> None:
        """Queue a message for this process, and handle it if `run` is active."""
        self._inbox.append(envelope)
        if self._running and self._handler is not _until_settled:
            self._pump()

    def _pump(self) -> None:
        if self._pumping:
            return
        self._pumping = True
        try:
            while self._inbox and self._result is None and not self._aborted and self._error is None:
                envelope = self._inbox.popleft()
                if self._handler is None:
                    self._result = envelope
                    self._stop_loop()
                    return
                try:
                    go_on = self._handler(envelope)
                except BaseException as error:
                    self._fail(error)
                    return
                if not go_on:
                    self._result = Thespian__Run_HandlerResult(go_on)
                    self._stop_loop()
        finally:
            self._pumping = False

    def _fail(self, error: BaseException) -> None:
        self._error = self._error or error
        self._stop_loop()

    def _stop_loop(self) -> None:
        if self._running:  # else the stop would be remembered, and end the next run at once
            self.loop.stop()

    # --- running

    def run(self, incomingHandler: Any, maximumDuration: timedelta | None = None) -> object:
        """Run the loop until a message came (no handler), the handler is done, the time is over, or `abort_run`.

        With `TransmitOnly`: until all that was sent is out; returns how much is not.
        """
        self._thread = threading.get_ident()
        limit_s = None if maximumDuration is None else max(0.0, maximumDuration.total_seconds())
        if incomingHandler is TransmitOnly or isinstance(incomingHandler, TransmitOnly):
            return self._run_until_settled(limit_s)
        self._result = None
        self._handler = incomingHandler
        self._aborted = False
        self._pump()
        if self._result is None and not self._aborted and self._error is None:
            self._run_loop(limit_s)
        if self._error is not None:
            error = self._error
            self._error = None
            raise error
        if self._aborted:
            self._aborted = False
            if self._drain_on_abort:
                self._drain_on_abort = False
                self._run_until_settled(_DRAIN_S)
            return Thespian__Run_Terminated()
        if self._result is not None:
            return self._result
        return Thespian__Run_Expired()

    def _run_until_settled(self, limit_s: float | None) -> int:
        # An abort does not end this: it comes from a failed send, whose dead letter must still get out.
        self._handler = _until_settled
        if self._unsettled:
            self._run_loop(limit_s)
        if self._error is not None:
            error = self._error
            self._error = None
            raise error
        self._aborted = False
        return self._unsettled

    def _run_loop(self, limit_s: float | None) -> None:
        timer = None if limit_s is None else self.loop.call_later(limit_s, self.loop.stop)
        self._running = True
        try:
            self.loop.run_forever()
        finally:
            self._running = False
            if timer is not None:
                timer.cancel()

    def abort_run(self, drain: bool = False) -> None:
        if self._handler is _until_settled:
            return
        self._aborted = True
        self._drain_on_abort = self._drain_on_abort or drain
        if self._is_foreign_thread():
            self.loop.call_soon_threadsafe(self._stop_loop)
        else:
            self._stop_loop()

    def interrupt_wait(self, signal_shutdown: bool = False, check_children: bool = False) -> None:
        """End the actor, from a signal handler. Children are watched by descriptors, not by SIGCHLD."""
        if signal_shutdown:
            self.loop.call_soon_threadsafe(self.deliver, ReceiveEnvelope(self.myAddress, ActorExitRequest()))

    # --- timers and descriptors

    def addWakeup(self, period: timedelta | float, payload: object) -> None:
        timer = ExpirationTimer(period)
        with self._lock:
            self._wakeups.append(timer)
        if self._is_foreign_thread():
            self.loop.call_soon_threadsafe(self._set_wakeup, timer, payload)
        else:
            self._set_wakeup(timer, payload)

    def _set_wakeup(self, timer: ExpirationTimer, payload: object) -> None:
        self.loop.call_later(max(0.0, timer.view().remainingSeconds() or 0.0), self._wake, timer, payload)

    def _wake(self, timer: ExpirationTimer, payload: object) -> None:
        with self._lock:
            self._wakeups.remove(timer)
        self.deliver(ReceiveEnvelope(self.myAddress, WakeupMessage(timer.duration, payload)))

    def set_watch(self, filenos: list[int]) -> None:
        """Deliver a WatchMessage when one of these descriptors is readable. Replaces those of the previous call."""
        for fd in self._watched:
            self.loop.remove_reader(fd)
        self._watched = list(filenos)
        for fd in self._watched:
            self.loop.add_reader(fd, self._watch_ready, fd)

    def _watch_ready(self, fd: int) -> None:
        self.set_watch([])
        self.deliver(ReceiveEnvelope(self.myAddress, WatchMessage([fd])))

    # --- other calls of Thespian

    def external_transport_clone(self) -> UnixTransport:
        return UnixTransport(_Clone(self))

    def _updateStatusResponse(self, response: Any) -> None:
        with self._lock:
            response.addWakeups([(self.myAddress, timer) for timer in sorted(self._wakeups)])
        for envelope in self._inbox:
            response.addPendingMessage(envelope.sender, self.myAddress, str(envelope.message))

    def close(self) -> None:
        """Close all sockets. Do not use the transport after that."""
        if not self.loop.is_closed():
            self.endpoint.close()
            self.loop.close()


def _until_settled(envelope: ReceiveEnvelope) -> object:
    """Marks a `run` that only sends. Received messages stay in the queue."""
    raise AssertionError("never called")
