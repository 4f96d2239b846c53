"""The supervisor actor, for all levels of the tree: root, control, data. `majula.supervision` decides.

It imports the modules of its children, and then forks them. So it must not use threads, servers, TLS or DNS itself.
"""

from __future__ import annotations

import asyncio
import importlib
import logging
import os
from collections import deque
from math import inf
from typing import assert_never

import msgspec

from majula import roles
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.process import STOPPED, EndedBadly, describe, freeze
from majula.messages.auth import Audit, Audited, Noted, Unstored
from majula.messages.base import Address, Message, Role
from majula.messages.config import Settings, SettingsApplied
from majula.messages.supervision import (
    Drain,
    Drained,
    Escalate,
    Ping,
    Pong,
    RoleEntry,
    Roles,
    RoleSubtree,
    Started,
    StartFailed,
    StatusRequest,
    Stop,
)
from majula.supervision import SupervisorCore, SupervisorSettings
from majula.supervision.audit_copies import AuditCopies
from majula.supervision.events import (
    AllDrained,
    AllStopped,
    ChildAnswered,
    ChildCreated,
    ChildDrained,
    ChildEscalated,
    ChildExited,
    ChildReady,
    Create,
    DrainChild,
    DrainRequested,
    Event,
    Kill,
    PingChild,
    RolesReceived,
    SendEscalation,
    SendReport,
    SendRoles,
    SendSettings,
    SendSubtree,
    SettingsReceived,
    StopChild,
    StopRequested,
    SubtreeReceived,
    SupervisorStarted,
    TimerFired,
)

_log = logging.getLogger(__name__)

# How long a stop waits for the end of a killed child. A hosted one has 1 s before its host is killed.
_KILLED_S = 1.5


def load_actor(path: str) -> type[MajulaActor]:
    """The actor class at a dotted path.

    Raises:
        ImportError, AttributeError: there is no such class. TypeError: it is not a MajulaActor.
    """
    module, _, name = path.rpartition(".")
    found = getattr(importlib.import_module(module), name)
    if not (isinstance(found, type) and issubclass(found, MajulaActor)):
        raise TypeError(f"{path} is not a MajulaActor")
    return found


class SupervisorActor(MajulaActor):
    """Supervises the children of its settings."""

    config_type = SupervisorSettings

    async def on_start(self, config: SupervisorSettings) -> None:
        self._watcher, self._is_root = config.watcher, config.is_root
        self._parent = config.watcher if config.is_root else self.parent
        self._roles_by_address: dict[Address, tuple[Role, int]] = {}
        self._addresses: dict[Role, Address] = {}
        self._start_errors: dict[Role, str] = {}
        self._unstored = dict(config.unstored)
        self._is_stopping = False
        self._new, self._new_from = Settings("", b"", 0), Address("")  # the newest settings, and their sender
        self._has_begun = False
        self._audit_copies = AuditCopies(self.send)
        self._drained, self._stopped = asyncio.Event(), asyncio.Event()
        own = RoleEntry(address=self.address, incarnation=self.incarnation, pid=os.getpid())
        self._core = SupervisorCore(role=self.role, settings=config, entry=own if config.is_root else None)
        # The supervisor forwards the registry, and does not use it itself.
        self._mailbox.immediate[Roles] = lambda registry, sender: self._step(RolesReceived(registry))
        # Settings are for the children.
        self._mailbox.immediate[Settings] = self._on_settings
        for spec in config.children:
            load_actor(spec.actor)  # if a class is missing, this start fails once, instead of each start of the child
        freeze()
        # By the timer, so that the parent gets Started of this actor before its subtree.
        self.arm(self.loop.time())

    def on_deadline(self, deadline: float) -> None:
        # The loop may fire a clock tick early; the core must see its deadline as reached.
        event: Event = TimerFired() if self._has_begun else SupervisorStarted()
        self._has_begun = True
        self._step(event, max(deadline, self.loop.time()))

    def on_message(self, message: Message, sender: Address) -> None:
        if isinstance(message, StatusRequest):
            self.send(sender, self._core.status(message.number, os.getpid(), self.loop.time()))
        elif isinstance(message, Audit):
            self._audit_copies.keep(message)
            self.send(sender, Noted(message.id))
        elif isinstance(message, Audited):
            self._audit_copies.written(message, sender)
        elif (child := self._roles_by_address.get(sender)) is not None:
            self._on_child(message, child[0])
        elif not isinstance(message, Drained):  # see `DrainStage.notifies`
            _log.warning("%s: %s from %s, which is not its child", self.role, type(message).__name__, sender)

    def _on_child(self, message: Message, role: Role) -> None:
        match message:
            case Started():
                self._step(ChildReady(role=role, incarnation=message.incarnation, pid=message.pid))
                self._step(ChildAnswered(role=role, statistics=message.statistics, queues={}, findings=message.findings))
            case Pong():
                self._step(ChildAnswered(role, message.statistics, message.queues, message.findings))
            case StartFailed():
                self._start_errors[role] = message.reason
            case Drained():
                self._step(ChildDrained(role=role))
            case RoleSubtree():
                self._step(SubtreeReceived(role=role, part=message))
            case Escalate():
                self._step(ChildEscalated(role=role, escalate=message))
            case Unstored():
                self._unstored[message.role or role] = message.content
                if self._parent:
                    self.send(self._parent, Unstored(message.content, message.role or role))
            case SettingsApplied():
                self.send(self._new_from, message)
            case _:
                _log.warning("%s: unexpected %s from %s", self.role, type(message).__name__, role)

    def _on_settings(self, new: Settings, sender: Address) -> None:
        self._new, self._new_from = new, sender
        self._step(SettingsReceived(new.role, new.settings))

    def on_writable(self, target: Address) -> None:
        # The outbox was full, and the message is outdated: send the newest one.
        if target in self._roles_by_address:
            self.send(target, self._core.roles)
        elif target == self._parent and not self._is_root:
            self.send(target, self._core.as_subtree())

    def on_child_exited(self, address: Address, reason: str) -> None:
        if address in self._roles_by_address:  # else `_leave_behind` has reported it
            self._step(self._exited(address, reason))

    def on_bystander_exited(self, address: Address, reason: str) -> None:
        if address in self._roles_by_address:
            self._step(msgspec.structs.replace(self._exited(address, reason), is_bystander=True))

    def _kill(self, address: Address) -> None:
        self.kill_child(address)
        if self._is_stopping:
            self.loop.call_later(_KILLED_S, self._leave_behind, address)

    def _leave_behind(self, address: Address) -> None:
        """Count a killed child as ended.

        A process with a thread that waits for a stalled disk ends only when the disk answers. It runs no more code.
        """
        self.on_child_exited(address, "killed, but it waits for a disk")

    def _exited(self, address: Address, reason: str) -> ChildExited:
        role, incarnation = self._roles_by_address.pop(address)
        if self._addresses.get(role) == address:
            del self._addresses[role]
        start_error = self._start_errors.pop(role, "")
        return ChildExited(role=role, incarnation=incarnation, reason=start_error or reason, normal=reason == STOPPED)

    async def on_drain(self, deadline: float) -> None:
        self._step(DrainRequested(deadline_s=deadline - self.loop.time()))
        await self._drained.wait()

    async def on_stop(self) -> None:
        self._is_stopping = True
        self._step(StopRequested())
        await self._stopped.wait()

    def _step(self, event: Event, now: float | None = None) -> None:
        """Pass an event to the core, and carry out the effects: processes, messages and the timer."""
        events = deque([event])
        while events:
            for effect in self._core.handle(events.popleft(), self.loop.time() if now is None else now):
                match effect:
                    case Create():
                        events.append(self._create(effect))
                    case Kill(role=role):
                        self._kill(self._addresses.get(role, ""))
                    case PingChild(role=role, sequence=sequence):
                        self._send_to(role, Ping(sequence=sequence))
                    case StopChild(role=role):
                        self._send_to(role, Stop())
                    case DrainChild():
                        self._drain(effect)
                    case SendSettings(role=role):
                        self._send_to(role, self._new)
                    case SendRoles(roles=roles, to=to, to_watcher=to_watcher):
                        for role in to:
                            self._send_to(role, roles)
                        if to_watcher and self._watcher:
                            self.send(self._watcher, roles)
                    case SendSubtree(part=part):
                        self.send(self._parent, part)
                    case SendReport(report=report):
                        if self._watcher:
                            self.send(self._watcher, report)
                    case SendEscalation(escalate=escalate):
                        self.send(self._parent, escalate)
                    case AllDrained():
                        self._drained.set()
                    case AllStopped():
                        self._stopped.set()
                    case _:
                        assert_never(effect)
        if not self._has_begun:
            return  # the registry may arrive before SupervisorStarted, whose timer must stay
        deadline = self._core.next_deadline()
        self.arm(None if deadline == inf else deadline)

    def _create(self, effect: Create) -> ChildCreated | ChildExited:
        """Create a child. A failure is an event like the end of a child, so the core tries again later."""
        spec = effect.spec
        try:
            cls = load_actor(spec.actor)
            config: bytes = spec.config
            if issubclass(cls, SupervisorActor):
                config = self._settings_below(config, effect.incarnations)
            if unstored := self._unstored.get(spec.role):
                config = msgspec.msgpack.encode({**msgspec.msgpack.decode(config), "unstored": unstored})
            address = self.create_child(
                cls,
                role=spec.role,
                node_id=self.node_id,
                incarnation=effect.incarnation,
                config=config,
                isolation=spec.isolation,
            )
        except (EndedBadly, OSError, ImportError, AttributeError, TypeError, ValueError) as error:
            return ChildExited(role=spec.role, incarnation=effect.incarnation, reason=describe(error))
        self._roles_by_address[address] = (spec.role, effect.incarnation)
        self._addresses[spec.role] = address
        pid = self.child_pid(address)
        return ChildCreated(role=spec.role, incarnation=effect.incarnation, address=address, pid=pid)

    def _settings_below(self, config: bytes, incarnations: dict[Role, int]) -> bytes:
        settings = msgspec.msgpack.decode(config, type=SupervisorSettings)
        own = {spec.role for spec in settings.children}
        # Children of a varying kind may return later, so keep the incarnations of absent ones too.
        known = {role: number for role, number in incarnations.items() if role in own or roles.kind_of(role) in settings.varying}
        settings = msgspec.structs.replace(settings, watcher=self._watcher, incarnations=known, unstored=self._unstored)
        return msgspec.msgpack.encode(settings)

    def _drain(self, effect: DrainChild) -> None:
        drain = Drain(effect.deadline_s, effect.only_quiesces)
        if effect.role in self._addresses:
            self._send_to(effect.role, drain)
        elif (entry := self._core.roles.entries.get(effect.role)) is not None:
            self.send(entry.address, drain)

    def _send_to(self, role: Role, message: Message) -> None:
        """Send a message to a child. If it is gone or does not read, the pings will detect that."""
        if (address := self._addresses.get(role)) is not None:
            self.send(address, message)
