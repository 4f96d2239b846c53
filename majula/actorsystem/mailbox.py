"""The life of one actor: its start, messages, timer and tasks, and its drain, stop or crash.

The endpoint delivers messages to the mailbox, and the mailbox calls the actor. An exception in the actor's code ends the actor:
the mailbox delivers no more, and reports the exception to the actor's process or host (`Owner`). The exception must not reach a
callback of the loop, because that would close the connection to a peer.
"""

from __future__ import annotations

import asyncio
import logging
import os
import time
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Coroutine
from enum import IntEnum
from math import inf
from typing import TYPE_CHECKING, Any, Final, Protocol

import msgspec
from thespian.actors import ActorAddress, ActorSystemMessage

from majula import roles
from majula.actorsystem.auditing import AuditTrail
from majula.actorsystem.early import EarlyBatches
from majula.actorsystem.heap import HEAP
from majula.actorsystem.inspector import Inspector, Tap, size_of
from majula.actorsystem.local_endpoint import LocalEndpoint
from majula.actorsystem.process import describe, set_title
from majula.actorsystem.reference import ChildEnded, Reference, Requirements
from majula.actorsystem.replies import Replies
from majula.actorsystem.serving import OperationServer
from majula.findings import Finding, of_role
from majula.messages.auth import Noted, Withdraw
from majula.messages.base import Address, Message, Role
from majula.messages.config import Settings, SettingsApplied
from majula.messages.operations import OperationRequest
from majula.messages.supervision import Drain, Drained, Figure, Ping, Pong, RoleEntry, Roles, Start, Started, StartFailed, Stop
from majula.messages.telemetry import Event, EventsLost, Look, SetLevel
from majula.system import clock
from majula.telemetry.events import level_of

if TYPE_CHECKING:
    from majula.actorsystem.actor import MajulaActor

_log = logging.getLogger(__name__)
_event_log = logging.getLogger("majula.event")
_LEVELS = {"debug": logging.DEBUG, "info": logging.INFO, "warning": logging.WARNING, "error": logging.ERROR}

# Messages and batches wait in a queue until `on_start` returns. Batches are larger, so they have a lower limit within it.
_MAX_HELD: Final = 10_000
_MAX_HELD_BATCHES: Final = 16

# An actor with more tasks is leaking them, and a restart frees them.
_MAX_TASKS: Final = 100_000

# A Pong lists only the longest outboxes, so that its size does not grow with the node.
_MAX_REPORTED_QUEUES: Final = 16

# A deadline that is later than the timer by this much moves the timer. For less, an extra wake-up is cheaper than a new timer.
_MOVE_TIMER_S: Final = 0.1

# The loop counts whole milliseconds, so a timer may fire this much early.
_CLOCK_TICK_S: Final = 0.001

# A longer gap between two pings counts as a sleep of the machine. A supervisor that stalls for so long looks the same.
_SLEEP_GAP_S: Final = 2.5

_Held = Message | ActorSystemMessage | bytes


class State(IntEnum):
    """The stage of an actor's life. It only moves forward."""

    NEW = 0  # Start has not arrived yet.
    STARTING = 1  # `on_start` runs.
    RUNNING = 2
    STOPPING = 3  # `on_stop` runs. If the actor was running, it still gets messages.
    ENDED = 4  # The actor gets no more calls.


class Children(Protocol):
    """The children of one actor. `Reference` and `MajulaActor` document the first three methods."""

    def create(self, cls: type[MajulaActor], requirements: Requirements) -> Address: ...

    def kill(self, address: Address, number: int) -> None: ...

    def pid(self, address: Address) -> int: ...

    def abandon(self, reason: str) -> None:
        """End all children, because their parent has ended."""


class Owner(Protocol):
    """The process or the host in which an actor runs."""

    def children_of(self, mailbox: ActorMailbox) -> Children:
        """Return the object that creates and ends the children of this actor."""

    def ended(self, mailbox: ActorMailbox, error: BaseException | None) -> None:
        """Handle the end of the actor. The error is None after an orderly stop."""


class ActorMailbox:
    """Implements `local.Mailbox` for one `MajulaActor`, and attaches itself to that actor.

    Args:
        local_id: The number of the actor within its process. The first actor has 0, and hosts the others.
    """

    def __init__(self, actor: MajulaActor, endpoint: LocalEndpoint, local_id: int, owner: Owner) -> None:
        self.actor = actor
        self.endpoint = endpoint
        self.owner = owner
        self.loop = endpoint.loop
        self.pid = os.getpid()
        self.local_id = local_id
        self.address: Address = endpoint.name
        if local_id:
            self.address = f"{endpoint.name}#{local_id}"
        self.parent: Address = ""
        self.log_level = _initial_log_level(endpoint)
        self._children: Children | None = None
        actor._mailbox = self
        actor._myRef = Reference(self)

        self.state = State.NEW
        self.has_started = False
        # The actor gets messages from the moment it runs until it ends, so also while it stops.
        self._is_open = False

        # The newest registry of roles.
        self.role_entries: dict[Role, RoleEntry] = {}
        self.role_addresses: dict[Role, Address] = {}
        self._registry_version = -1

        self.audit_trail = AuditTrail(self)
        self.replies = Replies(self)
        self.operations = OperationServer(self)

        # The mailbox handles these messages itself, and `Replies` adds the types of replies. Only Settings, OperationRequest,
        # Withdraw and a Stop with `awaits_start` wait until the actor runs.
        self.immediate: dict[type[Message], Callable[[Any, Address], None]] = {
            Start: self._start,
            Roles: self._apply_registry,
            Ping: self._pong,
            Drain: self._drain,
            Stop: self._handle_stop,
            Settings: self._apply_settings,
            Look: Inspector(self, self._set_taps).look,
            SetLevel: self._set_log_level,
            OperationRequest: self._perform,
            Withdraw: self._withdraw,
            Noted: self.audit_trail.noted,
        }

        # These messages and batches wait for the return of `on_start`.
        self._held: deque[tuple[_Held, Address]] = deque()
        self._held_batches = 0
        self._has_logged_overflow = False
        self._early = EarlyBatches()

        self._tasks: set[asyncio.Task[Any]] = set()

        # The timer may be set to an earlier time than the deadline; see `arm`.
        self._deadline = inf
        self._timer: asyncio.Handle | None = None
        # For a time that has passed, uvloop returns a handle without `when`. So the mailbox keeps that time itself.
        self._timer_at = 0.0
        self._awake_at = clock.now()

        # A tap records the actor's messages for an operator.
        self._taps: tuple[Tap, ...] = ()
        self._received = 0
        self._undelivered = 0
        # These events have found the outbox to telemetry full. They are counted by name until telemetry can be told.
        self._lost_events: Counter[str] = Counter()

    # --- deliveries

    def receive(self, message: Message, sender: Address) -> None:
        """Deliver a message, or hold it until the actor runs."""
        self._received += 1
        # The test is cheaper than an empty loop, and there is rarely a tap.
        if self._taps:
            for tap in self._taps:
                tap.note("in", sender, type(message).__name__, size_of(message))
        try:
            handler = self.immediate.get(type(message))
            if handler is not None:
                handler(message, sender)
            elif self._is_open:
                self.actor.receiveMessage(message, ActorAddress(sender))
            else:
                self._hold(message, sender)
        except BaseException as error:
            self.crash(error)

    def deliver(self, message: Message | ActorSystemMessage, sender: Address) -> None:
        """Pass a message straight to `receiveMessage`, or hold it until the actor runs."""
        if not self._is_open:
            self._hold(message, sender)
            return
        try:
            self.actor.receiveMessage(message, ActorAddress(sender))
        except BaseException as error:
            self.crash(error)

    def receive_frames(self, frames: bytes, sender: Address) -> None:
        """Deliver a batch, or hold it until the actor runs."""
        if self._taps:
            for tap in self._taps:
                tap.note("in", sender, "batch of frames", len(frames))
        try:
            if self._is_open:
                self.actor.on_frames(frames, sender)
            else:
                self._hold(frames, sender)
        except BaseException as error:
            self.crash(error)

    def keep_early(self, frames: bytes, sender: Address) -> bool:
        """Keep a batch until the registry lists its sender. Returns False if the sender is listed already."""
        if sender in self.role_addresses.values():
            return False
        self._early.keep(frames, sender, self.loop.time())
        return True

    def returned(self, message: Message, target: Address) -> None:
        """Tell the actor that its message was not delivered."""
        self._undelivered += 1
        self.replies.returned(message, target)
        if self.state == State.ENDED:
            return
        try:
            self.actor.on_undeliverable(message, target)
        except BaseException as error:
            self.crash(error)

    def writable(self, target: Address) -> None:
        """Tell the actor that the backpressure from this target has ended."""
        if self.state == State.ENDED:
            return
        try:
            self.actor.on_writable(target)
        except BaseException as error:
            self.crash(error)

    def _hold(self, item: _Held, sender: Address) -> None:
        """Queue a message or a batch until `on_start` returns. If the queue is full, drop it."""
        if self.state == State.ENDED:
            return  # Nothing will deliver it.

        is_batch = isinstance(item, bytes)
        is_full = len(self._held) >= _MAX_HELD
        if is_batch and self._held_batches >= _MAX_HELD_BATCHES:
            is_full = True
        if is_full:
            self._count_overflow(item, sender)
            return

        self._held.append((item, sender))
        if is_batch:
            self._held_batches += 1

    def _count_overflow(self, item: _Held, sender: Address) -> None:
        if isinstance(item, bytes):
            self.endpoint.batches_lost += 1
        # A busy sender would flood the log, so only the first drop is logged.
        if not self._has_logged_overflow:
            self._has_logged_overflow = True
            kind = type(item).__name__
            _log.warning("%s: too many messages before the end of its start; %s of %s dropped", self.address, kind, sender)

    # --- start

    def _start(self, start: Start, sender: Address) -> None:
        # An actor starts once. A stop may also have overtaken this message.
        if self.state != State.NEW:
            return
        self.state = State.STARTING
        self.parent = sender
        self.actor.role = start.role
        self.actor.node_id = start.node_id
        self.actor.incarnation = start.incarnation
        # A shared process keeps the title of its host.
        if not self.local_id:
            set_title(f"majula {start.node_id} {start.role}")
        self.spawn(self._run_start(start.config), "on_start")

    async def _run_start(self, encoded_config: bytes) -> None:
        actor = self.actor
        try:
            config = msgspec.msgpack.decode(encoded_config, type=actor.config_type)
            await actor.on_start(config)
        except Exception as error:
            self._send(self.parent, StartFailed(incarnation=actor.incarnation, reason=describe(error)))
            raise

        self.has_started = True
        # A stop has arrived meanwhile. The actor must not be announced as ready, or be given work.
        if self.state != State.STARTING:
            return
        self.state = State.RUNNING
        self._is_open = True
        HEAP.tend(self.loop.time())  # The heap learns its size before any peak.
        actor.on_log_level(self.log_level)
        self._send(self.parent, Started(actor.incarnation, os.getpid(), self.statistics(), self._findings()))

        # The roles come first, because the actor needs their addresses to handle the held messages.
        for role, entry in list(self.role_entries.items()):
            if role != actor.role:
                actor.on_role(role, entry.address, entry.incarnation)
        self._deliver_held()

    def _deliver_held(self) -> None:
        # Any of these deliveries may stop the actor, or crash it.
        while self._held and self.state == State.RUNNING:
            item, sender = self._held.popleft()
            if isinstance(item, bytes):
                self.receive_frames(item, sender)
            elif isinstance(item, Message):
                self.receive(item, sender)
            else:
                self.deliver(item, sender)

    # --- children

    def children(self) -> Children:
        """Return the object that creates and ends the actor's children. Most actors have none, so it is made at its first use."""
        if self._children is None:
            self._children = self.owner.children_of(self)
        return self._children

    def child_ended(self, child: Address, reason: str, *, is_bystander: bool = False) -> None:
        """Tell the actor that one of its children has ended."""
        self.deliver(ChildEnded(ActorAddress(child), reason, is_bystander=is_bystander), child)

    def abandon_children(self, reason: str) -> None:
        """End all children, because the actor has ended and its process goes on."""
        if self._children is not None:
            self._children.abandon(reason)

    # --- the registry of roles

    def _apply_registry(self, registry: Roles, sender: Address) -> None:
        # A supervisor sends the registry again after its outbox was full, so a version can arrive twice.
        if registry.version <= self._registry_version:
            return
        self._registry_version = registry.version
        former_entries = self.role_entries
        self.role_entries = registry.entries
        self.role_addresses = {role: entry.address for role, entry in registry.entries.items()}
        self.replies.roles_changed()

        # A starting actor hears of all roles when `on_start` has returned, and a stopping one needs no more news.
        if self.state != State.RUNNING:
            return
        self._announce_changes(former_entries, registry.entries)
        for frames, batch_sender in self._early.take(self.role_addresses.values(), self.loop.time()):
            self.receive_frames(frames, batch_sender)

    def _announce_changes(self, former_entries: dict[Role, RoleEntry], entries: dict[Role, RoleEntry]) -> None:
        """Call `on_role` for each other role that has started, restarted or ended."""
        actor = self.actor
        for role, entry in entries.items():
            former = former_entries.get(role)
            is_same_start = former is not None and former.address == entry.address and former.incarnation == entry.incarnation
            if role != actor.role and not is_same_start:
                actor.on_role(role, entry.address, entry.incarnation)
        for role, former in former_entries.items():
            if role != actor.role and role not in entries:
                actor.on_role(role, None, former.incarnation)

    # --- messages that need a running actor

    def _apply_settings(self, message: Settings, sender: Address) -> None:
        if not self._is_open:
            self._hold(message, sender)
            return
        config = msgspec.msgpack.decode(message.settings, type=self.actor.config_type)
        self.actor.on_settings(config)

        # The sender tells an operator that the change is in effect, so the confirmation must wait until it is.
        applied = SettingsApplied(self.actor.role, message.revision, self.address)
        pending = self.actor.settings_in_force()
        if pending is None:
            self._send(sender, applied)
        else:
            self.spawn(self._send_after(pending, sender, applied), "on_settings")

    async def _send_after(self, pending: Awaitable[None], target: Address, message: Message) -> None:
        await pending
        self._send(target, message)

    def _perform(self, message: OperationRequest, sender: Address) -> None:
        if self._is_open:
            self.operations.perform(message, sender)
        else:
            self._hold(message, sender)

    def _withdraw(self, message: Withdraw, sender: Address) -> None:
        if self._is_open:
            self.spawn(self.operations.withdraw(message, sender), "on_withdrawal")
        else:
            self._hold(message, sender)

    # --- pings and telemetry

    def _pong(self, ping: Ping, sender: Address) -> None:
        self.notice_wake()
        self.report(sender, ping.sequence)
        HEAP.tend(self.loop.time())
        if self._lost_events:
            is_queued = self.actor.send_role(roles.TELEMETRY, EventsLost(dict(self._lost_events)))
            # If the outbox is still full, the next ping tries again.
            if is_queued:
                self._lost_events.clear()

    def notice_wake(self) -> None:
        """Call `on_wake` if the machine has slept since the last call."""
        now = clock.now()
        gap_s = now - self._awake_at
        self._awake_at = now
        if gap_s > _SLEEP_GAP_S and self.state == State.RUNNING:
            self.actor.on_wake(gap_s)

    def report(self, target: Address, sequence: int = 0) -> None:
        """Send a Pong, with the actor's statistics, queues and findings."""
        queues = self.endpoint.queues()
        if len(queues) > _MAX_REPORTED_QUEUES:
            queues = dict(Counter(queues).most_common(_MAX_REPORTED_QUEUES))
        self._send(target, Pong(sequence, self.statistics(), queues, self._findings()))

    def statistics(self) -> dict[str, Figure]:
        """Return the figures of the mailbox and of the actor."""
        figures: dict[str, Figure] = {
            "messages_received": self._received,
            "messages_undelivered": self._undelivered,
            "messages_held": len(self._held),
            "batches_lost": self.endpoint.batches_lost + self.endpoint.local.batches_lost + self._early.dropped,
            "tasks": len(self._tasks),
        }
        # An actor that starts or stops answers pings too, but its parts may not exist.
        if self.state == State.RUNNING:
            figures.update(self.actor.statistics())
        return figures

    def _findings(self) -> tuple[Finding, ...]:
        if self.state != State.RUNNING:
            return ()
        return of_role(self.actor.role, self.actor.findings())

    def event(self, name: str, fields: dict[str, Figure]) -> None:
        """Log an event, and report it to telemetry if that is running."""
        level = _LEVELS[level_of(name)]
        _event_log.log(level, name, extra={"fields": fields, "actor_role": self.actor.role})

        telemetry = self.role_addresses.get(roles.TELEMETRY)
        if telemetry is None:
            return
        event = Event(name=name, role=self.actor.role, pid=self.pid, at=time.time(), fields=fields)
        if not self._send(telemetry, event):
            self._lost_events[name] += 1

    def _set_log_level(self, message: SetLevel, sender: Address) -> None:
        self.log_level = _LEVELS.get(message.level, logging.INFO)

        # A process has one log level, which must be the lowest that its actors want. The level of their host does not count.
        lowest = self.log_level
        for mailbox in self.endpoint.mailboxes.values():
            if isinstance(mailbox, ActorMailbox) and mailbox.local_id:
                lowest = min(lowest, mailbox.log_level)
        logging.getLogger().setLevel(lowest)

        # An actor that does not run yet gets this call after `on_start`.
        if self._is_open:
            self.actor.on_log_level(self.log_level)

    def _set_taps(self, taps: tuple[Tap, ...]) -> None:
        # The mailbox records the messages that arrive, and the endpoint those that leave.
        self._taps = taps
        if taps:
            self.endpoint.taps[self.local_id] = taps
        else:
            self.endpoint.taps.pop(self.local_id, None)

    def _send(self, target: Address, message: Message) -> bool:
        return self.endpoint.send_message(target, self.local_id, message)

    # --- tasks and the timer

    def spawn(self, coroutine: Coroutine[Any, Any, Any], name: str) -> asyncio.Task[Any]:
        """Run a task whose exception ends the actor."""
        if len(self._tasks) >= _MAX_TASKS:
            coroutine.close()  # Otherwise Python warns that it was never awaited.
            raise RuntimeError(f"{self.address}: more than {_MAX_TASKS} tasks")
        task = self.loop.create_task(coroutine, name=name)
        self._tasks.add(task)
        task.add_done_callback(self._handle_task_end)
        return task

    def _handle_task_end(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        if task.cancelled():
            return
        error = task.exception()
        if error is not None:
            self.crash(error)

    def arm(self, deadline: float) -> None:
        """Replace the actor's deadline. Actors call this after each batch, so it keeps the loop's timer where it can."""
        self._deadline = deadline
        if deadline == inf:
            return  # The timer stays, and `_fire` ignores it.
        if self._timer is not None:
            if 0.0 <= deadline - self._timer_at < _MOVE_TIMER_S:
                return  # The timer fires a little early, and `_fire` sets it again.
            self._timer.cancel()
        self._set_timer(deadline)

    def _set_timer(self, deadline: float) -> None:
        self._timer_at = deadline
        self._timer = self.loop.call_at(deadline, self._fire)

    def _fire(self) -> None:
        self._timer = None
        deadline = self._deadline
        if deadline == inf or self.state == State.ENDED:
            return
        # The deadline has moved since the timer was set.
        if deadline - self.loop.time() > _CLOCK_TICK_S:
            self._set_timer(deadline)
            return

        self._deadline = inf
        try:
            self.actor.on_deadline(deadline)
        except BaseException as error:
            self.crash(error)

    # --- drain, stop and crash

    def _drain(self, drain: Drain, sender: Address) -> None:
        self.spawn(self._run_drain(drain, sender), "on_drain")

    async def _run_drain(self, drain: Drain, sender: Address) -> None:
        # An actor that does not run has no work to finish.
        if self.state == State.RUNNING:
            try:
                await self._finish_work(drain)
            except TimeoutError:
                _log.warning("%s: not drained within %.1f s", self.actor.role, drain.deadline_s)
        # The supervisor waits for this answer before it begins the next stage, so it is sent in every case.
        self._send(sender, Drained())

    async def _finish_work(self, drain: Drain) -> None:
        async with asyncio.timeout(drain.deadline_s):
            deadline = self.loop.time() + drain.deadline_s
            if drain.only_quiesces:
                await self.actor.on_quiesce(deadline)
            else:
                await self.actor.on_drain(deadline)

    def _handle_stop(self, stop: Stop, sender: Address) -> None:
        if stop.awaits_start and self.state == State.STARTING:
            self._hold(stop, sender)
        else:
            self.stop()

    def stop(self) -> None:
        """Await `on_stop`, and then end the actor. A second call does nothing."""
        if self.state < State.STOPPING:
            self.state = State.STOPPING
            self.spawn(self._run_stop(), "on_stop")

    async def _run_stop(self) -> None:
        # `on_stop` may rely on everything that `on_start` creates. An unfinished start is cancelled instead.
        if self.has_started:
            await self.actor.on_stop()
        self._end(None)

    def crash(self, error: BaseException) -> None:
        """End the actor with this exception."""
        self._end(error)

    def _end(self, error: BaseException | None) -> None:
        # One failure often causes more, and only the first is the reason of the end.
        if self.state == State.ENDED:
            return
        self.state = State.ENDED
        self._is_open = False

        # The owner comes first. After a MemoryError, it frees the memory that the other steps need.
        self.owner.ended(self, error)
        if self._timer is not None:
            self._timer.cancel()
        for task in self._tasks:
            if task is not asyncio.current_task(self.loop):
                task.cancel()
        self._held.clear()


def _initial_log_level(endpoint: LocalEndpoint) -> int:
    """Return the level with which the process began. Another hosted actor may have lowered the logger's level since."""
    host = endpoint.mailboxes.get(0)
    if isinstance(host, ActorMailbox):
        return host.log_level
    return logging.getLogger().level
