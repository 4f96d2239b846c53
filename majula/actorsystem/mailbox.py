"""The life of one actor: start, messages, timer, tasks, drain, stop, crash.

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
from collections.abc import Awaitable, Callable, Container, Coroutine
from enum import IntEnum
from math import inf
from typing import TYPE_CHECKING, Any, Final, Protocol

import msgspec

from majula import roles
from majula.actorsystem.auditing import AuditTrail
from majula.actorsystem.inspector import Inspector, Tap, size_of
from majula.actorsystem.local_endpoint import LocalEndpoint
from majula.actorsystem.process import describe, set_title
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
_events = logging.getLogger("majula.event")
_LEVELS = {"debug": logging.DEBUG, "info": logging.INFO, "warning": logging.WARNING, "error": logging.ERROR}

_HELD_LIMIT: Final = 10_000
"""Messages that wait for the return of `on_start`. Further ones are dropped, and the first is logged."""
_HELD_BATCHES_LIMIT: Final = 16
"""The limit of batches among the held messages, as they are larger."""
_TASKS_LIMIT: Final = 100_000
_QUEUES_SHOWN: Final = 16

# The registry reaches all actors of a node within milliseconds. Batches that wait longer are from an actor that has ended.
EARLY_S: Final = 2.0
EARLY_BATCHES: Final = 64
EARLY_BYTES: Final = 4 << 20

_MOVED_S = 0.1
"""A deadline that is later by so much moves the timer. An idle process pays more for waking than for that."""

_SLEPT_S: Final = 2.5
"""A gap between two pings that counts as a sleep of the machine. A supervisor that is held up for so long looks the same."""


class State(IntEnum):
    """The stage of an actor's life.

    NEW: no Start yet. STARTING: in `on_start`. RUNNING. STOPPING: in `on_stop`. ENDED: no more deliveries.
    """

    NEW = 0
    STARTING = 1
    RUNNING = 2
    STOPPING = 3
    ENDED = 4


class Children(Protocol):
    """The children of one actor; see the methods of `MajulaActor`."""

    def create(self, cls: type[MajulaActor], start: Start, isolation: str) -> Address: ...

    def kill(self, address: Address, number: int) -> None: ...

    def pid(self, address: Address) -> int: ...

    def abandon(self, reason: str) -> None:
        """End all children, after the end of the actor."""


class Owner(Protocol):
    """The process or the host of the actor."""

    def children_of(self, mailbox: ActorMailbox) -> Children:
        """What makes the children of this actor."""

    def ended(self, mailbox: ActorMailbox, error: BaseException | None) -> None:
        """The actor has stopped (None), or ended by this exception."""


class ActorMailbox:
    """Implements `local.Mailbox` for one `MajulaActor`.

    Args:
        local_id: 0 for the first actor of a process; others are hosted.
    """

    def __init__(self, actor: MajulaActor, endpoint: LocalEndpoint, local_id: int, owner: Owner) -> None:
        self.actor = actor
        self.endpoint = endpoint
        self.loop = endpoint.loop
        self.local_id = local_id
        self.address: Address = f"{endpoint.name}#{local_id}" if local_id else endpoint.name
        self.parent: Address = ""
        self.state = State.NEW
        self.has_started = False
        self.log_level = _level_of_host(endpoint)
        self._open = False  # whether messages are delivered: from RUNNING to ENDED
        self.role_entries: dict[Role, RoleEntry] = {}
        self.role_addresses: dict[Role, Address] = {}
        self.audit_trail = AuditTrail(self)
        self.replies = Replies(self)
        self.immediate: dict[type[Message], Callable[[Any, Address], None]] = {
            Start: self._start,
            Roles: self._take_roles,
            Ping: self._pong,
            Drain: self._drain,
            Stop: self._stop,
            Settings: self._take_settings,
            Look: Inspector(self, self._listen).look,
            SetLevel: self._set_level,
            OperationRequest: self._perform,
            Withdraw: self._withdraw,
            Noted: self.audit_trail.noted,
        }
        """Messages that the mailbox handles itself: Settings, OperationRequest and Withdraw after the start of the actor, the
        others always. `Replies` adds the types of replies."""
        self.operations = OperationServer(self)
        self.pid = os.getpid()
        self._taps: tuple[Tap, ...] = ()
        self.owner = owner
        self._roles_version = -1
        self._held: deque[tuple[Message | bytes, Address]] = deque()
        self._held_batches = 0
        self._held_too_many = False
        self._early = EarlyBatches()
        self._tasks: set[asyncio.Task[Any]] = set()
        self._timer: asyncio.Handle | None = None
        self._timer_at = 0.0  # uvloop gives a plain handle, without `when`, for a time that has passed
        self._deadline = inf
        self._awake_at = clock.now()
        self._received = 0
        self._undelivered = 0
        self._lost_events: Counter[str] = Counter()  # by name, until telemetry is told

    # --- deliveries

    def receive(self, message: Message, sender: Address) -> None:
        self._received += 1
        if self._taps:
            for tap in self._taps:
                tap.note("in", sender, type(message).__name__, size_of(message))
        try:
            answer = self.immediate.get(type(message))
            if answer is not None:
                answer(message, sender)
            elif self._open:
                self.actor.on_message(message, sender)
            elif self.state != State.ENDED:
                self._hold(message, sender)
        except BaseException as error:
            self.crash(error)

    def receive_frames(self, frames: bytes, sender: Address) -> None:
        if self._taps:
            for tap in self._taps:
                tap.note("in", sender, "batch of frames", len(frames))
        try:
            if self._open:
                self.actor.on_frames(frames, sender)
            elif self.state != State.ENDED:
                self._hold(frames, sender)
        except BaseException as error:
            self.crash(error)

    def keep_early(self, frames: bytes, sender: Address) -> bool:
        """Keep a batch until the registry lists its sender. False: it does already."""
        if sender in self.role_addresses.values():
            return False
        self._early.keep(frames, sender, self.loop.time())
        return True

    def returned(self, message: Message, target: Address) -> None:
        self._undelivered += 1
        self.replies.returned(message, target)
        if self.state != State.ENDED:
            try:
                self.actor.on_undeliverable(message, target)
            except BaseException as error:
                self.crash(error)

    def writable(self, target: Address) -> None:
        if self.state != State.ENDED:
            try:
                self.actor.on_writable(target)
            except BaseException as error:
                self.crash(error)

    def _hold(self, item: Message | bytes, sender: Address) -> None:
        is_batch = isinstance(item, bytes)
        if len(self._held) >= _HELD_LIMIT or (is_batch and self._held_batches >= _HELD_BATCHES_LIMIT):
            self.endpoint.batches_lost += is_batch
            if not self._held_too_many:
                _log.warning(
                    "%s: too many messages before the end of its start; %s of %s dropped",
                    self.address,
                    type(item).__name__,
                    sender,
                )
            self._held_too_many = True
            return
        self._held.append((item, sender))
        self._held_batches += is_batch

    # --- supervision

    def _start(self, start: Start, sender: Address) -> None:
        if self.state != State.NEW:
            return
        self.state = State.STARTING
        self.parent = sender
        actor = self.actor
        actor.role, actor.node_id, actor.incarnation = start.role, start.node_id, start.incarnation
        if not self.local_id:
            set_title(f"majula {start.node_id} {start.role}")
        self.spawn(self._run_start(start.config), "on_start")

    async def _run_start(self, config: bytes) -> None:
        actor = self.actor
        try:
            await actor.on_start(msgspec.msgpack.decode(config, type=actor.config_type))
        except Exception as error:
            self.endpoint.send_message(
                self.parent, self.local_id, StartFailed(incarnation=actor.incarnation, reason=describe(error))
            )
            raise
        self.has_started = True
        if self.state != State.STARTING:  # stopped meanwhile: `on_stop` follows, and closes what it has opened
            return
        self.state = State.RUNNING
        self._open = True
        self.actor.on_log_level(self.log_level)
        started = Started(actor.incarnation, os.getpid(), self.statistics(), self._findings())
        self.endpoint.send_message(self.parent, self.local_id, started)
        for role, entry in list(self.role_entries.items()):
            if role != actor.role:
                actor.on_role(role, entry.address, entry.incarnation)
        while self._held and self.state == State.RUNNING:
            item, sender = self._held.popleft()
            if isinstance(item, bytes):
                self.receive_frames(item, sender)
            else:
                self.receive(item, sender)

    def _take_roles(self, registry: Roles, sender: Address) -> None:
        if registry.version <= self._roles_version:
            return
        self._roles_version = registry.version
        before, self.role_entries = self.role_entries, registry.entries
        self.role_addresses = {role: entry.address for role, entry in registry.entries.items()}
        self.replies.roles_changed()
        if self.state != State.RUNNING:
            return  # after `on_start`, `on_role` is called for all roles
        for role, entry in registry.entries.items():
            old = before.get(role)
            if role != self.actor.role and (old is None or old.address != entry.address or old.incarnation != entry.incarnation):
                self.actor.on_role(role, entry.address, entry.incarnation)
        for role, old in before.items():
            if role not in registry.entries and role != self.actor.role:
                self.actor.on_role(role, None, old.incarnation)
        for frames, early in self._early.take(self.role_addresses.values(), self.loop.time()):
            self.receive_frames(frames, early)

    def _take_settings(self, new: Settings, sender: Address) -> None:
        if self._open:
            self.actor.on_settings(msgspec.msgpack.decode(new.settings, type=self.actor.config_type))
            applied = SettingsApplied(self.actor.role, new.revision, self.address)
            if (pending := self.actor.settings_in_force()) is None:
                self.endpoint.send_message(sender, self.local_id, applied)
            else:
                self.spawn(self._send_after(pending, sender, applied), "on_settings")
        elif self.state != State.ENDED:
            self._hold(new, sender)

    async def _send_after(self, pending: Awaitable[None], target: Address, message: Message) -> None:
        await pending
        self.endpoint.send_message(target, self.local_id, message)

    def _perform(self, message: OperationRequest, sender: Address) -> None:
        if self._open:
            self.operations.perform(message, sender)
        elif self.state != State.ENDED:
            self._hold(message, sender)

    def _withdraw(self, message: Withdraw, sender: Address) -> None:
        if self._open:
            self.spawn(self.operations.withdraw(message, sender), "on_withdrawal")
        elif self.state != State.ENDED:
            self._hold(message, sender)

    def _set_level(self, order: SetLevel, sender: Address) -> None:
        """Set the actor's log level. A process has one log level: the lowest of its actors, without their host."""
        self.log_level = _LEVELS.get(order.level, logging.INFO)
        hosted = [one for one in self.endpoint.mailboxes.values() if isinstance(one, ActorMailbox) and one.local_id]
        logging.getLogger().setLevel(min(one.log_level for one in (self, *hosted)))
        if self._open:
            self.actor.on_log_level(self.log_level)

    def _pong(self, ping: Ping, sender: Address) -> None:
        self.notice_wake()
        self.report(sender, ping.sequence)
        if self._lost_events and self.actor.send_role(roles.TELEMETRY, EventsLost(dict(self._lost_events))):
            self._lost_events.clear()

    def notice_wake(self) -> None:
        """Call `on_wake` if the machine has slept since the last call."""
        before, self._awake_at = self._awake_at, clock.now()
        if self._awake_at - before > _SLEPT_S and self.state == State.RUNNING:
            self.actor.on_wake(self._awake_at - before)

    def report(self, target: Address, sequence: int = 0) -> None:
        """Send a Pong."""
        queues = self.endpoint.queues()
        if len(queues) > _QUEUES_SHOWN:
            queues = dict(sorted(queues.items(), key=lambda item: -item[1])[:_QUEUES_SHOWN])
        self.endpoint.send_message(target, self.local_id, Pong(sequence, self.statistics(), queues, self._findings()))

    def _findings(self) -> tuple[Finding, ...]:
        return of_role(self.actor.role, self.actor.findings()) if self.state == State.RUNNING else ()

    def statistics(self) -> dict[str, Figure]:
        """Figures of the mailbox and the actor."""
        figures: dict[str, Figure] = {
            "messages_received": self._received,
            "messages_undelivered": self._undelivered,
            "messages_held": len(self._held),
            "batches_lost": self.endpoint.batches_lost + self.endpoint.local.batches_lost + self._early.dropped,
            "tasks": len(self._tasks),
        }
        if self.state == State.RUNNING:
            figures.update(self.actor.statistics())
        return figures

    def _drain(self, drain: Drain, sender: Address) -> None:
        self.spawn(self._run_drain(drain, sender), "on_drain")

    async def _run_drain(self, drain: Drain, sender: Address) -> None:
        deadline_s = drain.deadline_s
        finish = self.actor.on_quiesce if drain.only_quiesces else self.actor.on_drain
        if self.state == State.RUNNING:
            try:
                async with asyncio.timeout(deadline_s):
                    await finish(self.loop.time() + deadline_s)
            except TimeoutError:
                _log.warning("%s: not drained within %.1f s", self.actor.role, deadline_s)
        self.endpoint.send_message(sender, self.local_id, Drained())

    def _stop(self, stop: Stop, sender: Address) -> None:
        self.stop()

    def stop(self) -> None:
        """Await `on_stop`, then end the actor."""
        if self.state < State.STOPPING:
            self.state = State.STOPPING
            self.spawn(self._run_stop(), "on_stop")

    async def _run_stop(self) -> None:
        if self.has_started:
            await self.actor.on_stop()
        self._end(None)

    def _listen(self, taps: tuple[Tap, ...]) -> None:
        self._taps = taps
        if taps:
            self.endpoint.taps[self.local_id] = taps
        else:
            self.endpoint.taps.pop(self.local_id, None)

    # --- calls of the actor

    def event(self, name: str, fields: dict[str, Figure]) -> None:
        """Log an event, and report it to telemetry if that is running."""
        _events.log(_LEVELS[level_of(name)], name, extra={"fields": fields, "actor_role": self.actor.role})
        telemetry = self.role_addresses.get(roles.TELEMETRY)
        if telemetry is not None:
            event = Event(name=name, role=self.actor.role, pid=self.pid, at=time.time(), fields=fields)
            if not self.endpoint.send_message(telemetry, self.local_id, event):
                self._lost_events[name] += 1

    def spawn(self, coroutine: Coroutine[Any, Any, Any], name: str) -> asyncio.Task[Any]:
        if len(self._tasks) >= _TASKS_LIMIT:
            coroutine.close()
            raise RuntimeError(f"{self.address}: more than {_TASKS_LIMIT} tasks")
        task = self.loop.create_task(coroutine, name=name)
        self._tasks.add(task)
        task.add_done_callback(self._task_done)
        return task

    def _task_done(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        if not task.cancelled():
            error = task.exception()
            if error is not None:
                self.crash(error)

    def arm(self, deadline: float) -> None:
        self._deadline = deadline
        timer = self._timer
        if deadline == inf:
            return  # an unnecessary call of the timer is cheaper than cancelling it for each frame
        if timer is not None:
            if 0.0 <= deadline - self._timer_at < _MOVED_S:
                return  # the timer comes a little earlier, and `_fire` checks the deadline again
            timer.cancel()
        self._timer_at = deadline
        self._timer = self.loop.call_at(deadline, self._fire)

    def _fire(self) -> None:
        self._timer = None
        deadline = self._deadline
        if deadline == inf or self.state == State.ENDED:
            return
        # The loop may call this up to one clock tick early.
        if deadline - self.loop.time() > 0.001:
            self._timer_at = deadline
            self._timer = self.loop.call_at(deadline, self._fire)
            return
        self._deadline = inf
        try:
            self.actor.on_deadline(deadline)
        except BaseException as error:
            self.crash(error)

    def crash(self, error: BaseException) -> None:
        """End the actor with this exception."""
        self._end(error)

    def _end(self, error: BaseException | None) -> None:
        if self.state == State.ENDED:
            return
        self.state = State.ENDED
        self._open = False
        self.owner.ended(self, error)  # first, because it frees memory for the rest
        if self._timer is not None:
            self._timer.cancel()
        for task in self._tasks:
            if task is not asyncio.current_task(self.loop):
                task.cancel()
        self._held.clear()


def _level_of_host(endpoint: LocalEndpoint) -> int:
    """The log level with which the process began."""
    first = endpoint.mailboxes.get(0)
    return first.log_level if isinstance(first, ActorMailbox) else logging.getLogger().level


class EarlyBatches:
    """Batches from senders that the registry does not list yet: batches and registry reach an actor by different connections.

    Above the limits, the oldest batches are dropped. The newest one is always kept.

    Attributes:
        dropped: the number of batches dropped by a limit, or because the registry did not list their sender in time.
    """

    def __init__(self) -> None:
        self.dropped = 0
        self._waiting: deque[tuple[float, bytes, Address]] = deque()
        self._bytes = 0

    def keep(self, frames: bytes, sender: Address, now: float) -> None:
        """Keep an early batch."""
        self._waiting.append((now + EARLY_S, frames, sender))
        self._bytes += len(frames)
        while len(self._waiting) > 1 and (len(self._waiting) > EARLY_BATCHES or self._bytes > EARLY_BYTES):
            self._bytes -= len(self._waiting.popleft()[1])
            self.dropped += 1

    def take(self, named: Container[Address], now: float) -> list[tuple[bytes, Address]]:
        """Remove and return the batches of senders that are listed now, in order of arrival."""
        if not self._waiting:
            return []
        waiting, self._waiting, self._bytes = self._waiting, deque(), 0
        found: list[tuple[bytes, Address]] = []
        for until, frames, sender in waiting:
            if until <= now:
                self.dropped += 1
            elif sender in named:
                found.append((frames, sender))
            else:
                self._waiting.append((until, frames, sender))
                self._bytes += len(frames)
        return found
