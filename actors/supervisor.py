"""A supervisor starts its child actors, pings them, and restarts those that end or hang.

The same class serves all levels of the tree: root, control and data. It also passes the registry of roles and changed settings
down the tree, and reports its own subtree upwards. The rules are in `majula.supervision`; this module turns messages into events
for them, and carries out their effects.

A supervisor imports the modules of its children, and then forks them. So it must not use threads, servers, TLS or DNS itself.
The one exception is the thread of `ActorLoader`, which imports a role that is added later. No child starts while that runs.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections import deque
from typing import assert_never

import msgspec
from thespian.actors import ActorAddress, ChildActorExited, WakeupMessage

from majula import roles
from majula.actorsystem.activity import activity_of
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.loading import load_actor, loader_of
from majula.actorsystem.process import STOPPED, EndedBadly, describe, freeze
from majula.actorsystem.reference import ChildEnded
from majula.messages.auth import Audit, Audited, Noted, Unstored
from majula.messages.base import Address, Message, Role
from majula.messages.config import Settings, SettingsApplied
from majula.messages.supervision import (
    ChildSpec,
    Drain,
    Drained,
    Escalate,
    Ping,
    Pong,
    RoleEntry,
    Roles,
    RoleSubtree,
    Start,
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
    CodeLoaded,
    Create,
    DrainChild,
    DrainRequested,
    Effect,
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

# A stop waits so long for the end of a killed child. A child in a shared process has 1 s before that process is killed.
_KILL_TIMEOUT_S = 1.5


class _Child(msgspec.Struct, frozen=True):
    """One start of a supervised role."""

    role: Role
    incarnation: int


class SupervisorActor(MajulaActor):
    """Supervises the children that its settings list."""

    config_type = SupervisorSettings

    # --- start and stop

    async def on_start(self, config: SupervisorSettings) -> None:
        self._is_root = config.is_root
        # The watcher is the node's main process, and gets the reports of all supervisors. It also acts as the root's parent.
        self._watcher = config.watcher
        if config.is_root:
            self._parent = config.watcher
            root_entry = RoleEntry(address=self.myAddress.actorAddressString, incarnation=self.incarnation, pid=os.getpid())
        else:
            self._parent = self.parent
            root_entry = None
        self._core = SupervisorCore(role=self.role, settings=config, entry=root_entry, may_create=self._may_create)
        self._loader = loader_of(self.loop)
        self._awaits_loader = False

        # The children that have not ended yet, and the address of the newest one of each role.
        self._children: dict[Address, _Child] = {}
        self._addresses: dict[Role, ActorAddress] = {}
        # A child says why its start has failed before it ends. That text becomes the reason of its end.
        self._start_errors: dict[Role, str] = {}

        # The supervisor keeps what must outlast the crash of a role: its unstored state, and unwritten audit entries.
        self._unstored = dict(config.unstored)
        self._audit_copies = AuditCopies(self.send)

        # The newest settings for a child, and the actor that waits to hear that they are applied.
        self._latest_settings = Settings(role="", settings=b"", revision=0)
        self._settings_sender = Address("")

        self._is_core_started = False
        self._is_stopping = False
        self._all_drained = asyncio.Event()
        self._all_stopped = asyncio.Event()

        # The mailbox would apply these two messages to this actor, but a supervisor only forwards them to its children.
        self._mailbox.immediate[Roles] = self._forward_registry
        self._mailbox.immediate[Settings] = self._forward_settings

        # If a class is missing, this start fails once, instead of each start of the child.
        for spec in config.children:
            load_actor(spec.actor)
        # A garbage collection in a forked child must not copy the pages that it shares with this process.
        freeze()

        # The timer starts the core, so that the parent gets this actor's `Started` before its subtree.
        self.arm(self.loop.time())

    def on_timer(self, now: float) -> None:
        if self._is_core_started:
            activities = {pid: activity_of(pid) for pid in self._core.awaited_pids()}
            self._step(TimerFired(activities), now)
        else:
            self._is_core_started = True
            self._step(SupervisorStarted(), now)

    async def on_drain(self, deadline: float) -> None:
        self._step(DrainRequested(deadline_s=deadline - self.loop.time()))
        await self._all_drained.wait()

    async def on_stop(self) -> None:
        self._is_stopping = True
        self._step(StopRequested())
        await self._all_stopped.wait()

    # --- messages

    def receiveMessage(self, message: Message | ChildEnded | WakeupMessage, sender: ActorAddress) -> None:
        child = self._children.get(sender.actorAddressString)
        match message:
            case ChildActorExited():
                self._handle_exit(message)
            case WakeupMessage():
                self._abandon(message.payload)
            case StatusRequest():
                self.send(sender, self._core.status(message.number, os.getpid(), self.loop.time()))
            case Audit():
                self._audit_copies.keep(message)
                self.send(sender, Noted(message.id))
            case Audited():
                self._audit_copies.written(message, sender.actorAddressString)
            case _ if child is not None:
                self._handle_child_message(message, child.role)
            case Drained():
                pass  # The drain does not wait for the roles of another supervisor; see `DrainStage.notifies`.
            case _:
                _log.warning(
                    "%s: %s from %s, which is not its child", self.role, type(message).__name__, sender.actorAddressString
                )

    def _handle_child_message(self, message: Message, role: Role) -> None:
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
                self._keep_unstored(message, role)
            case SettingsApplied():
                self.send(self._settings_sender, message)
            case _:
                _log.warning("%s: unexpected %s from %s", self.role, type(message).__name__, role)

    def _keep_unstored(self, message: Unstored, sender_role: Role) -> None:
        """Keep the unstored state of a role for its next start, and pass it up the tree."""
        if not message.role:
            # The state is the child's own. A supervisor below would have named the role.
            message = Unstored(message.content, sender_role)
        self._unstored[message.role] = message.content
        if self._parent:
            self.send(self._parent, message)

    def _forward_registry(self, registry: Roles, sender: Address) -> None:
        self._step(RolesReceived(registry))

    def _forward_settings(self, message: Settings, sender: Address) -> None:
        self._latest_settings = message
        self._settings_sender = sender
        self._step(SettingsReceived(message.role, message.settings))

    def on_writable(self, target: Address) -> None:
        # The message that the full outbox has refused may be outdated, so send the present registry or subtree.
        if target in self._children:
            self.send(target, self._core.roles)
        elif target == self._parent and not self._is_root:
            self.send(target, self._core.as_subtree())

    # --- children that end

    def _handle_exit(self, ended: ChildEnded) -> None:
        child = self._children.pop(ended.childAddress.actorAddressString, None)
        if child is None:
            return  # Both `_abandon` and the real end report a killed child, and only the first report counts.
        if self._addresses.get(child.role) == ended.childAddress:
            del self._addresses[child.role]

        start_error = self._start_errors.pop(child.role, "")
        exited = ChildExited(
            role=child.role,
            incarnation=child.incarnation,
            reason=start_error or ended.reason,
            normal=ended.reason == STOPPED,
            is_bystander=ended.is_bystander,
        )
        self._step(exited)

    def _kill(self, role: Role) -> None:
        address = self._addresses.get(role)
        if address is None:
            return
        self.kill_child(address)
        if self._is_stopping:
            self.wakeupAfter(_KILL_TIMEOUT_S, payload=address)

    def _abandon(self, address: ActorAddress) -> None:
        """Count a killed child as ended, even if its process still exists.

        A process with a thread that waits for a stalled disk ends only when the disk answers. It runs no more code.
        """
        self._handle_exit(ChildEnded(address, "killed, but it waits for a disk"))

    # --- effects

    def _step(self, event: Event, now: float | None = None) -> None:
        """Pass an event to the core, carry out the effects, and set the timer. `now` defaults to the time of the loop."""
        events = deque([event])
        while events:
            handled_at = self.loop.time() if now is None else now
            for effect in self._core.handle(events.popleft(), handled_at):
                outcome = self._carry_out(effect)
                if outcome is not None:
                    events.append(outcome)

        # The registry may arrive before the timer has started the core. That timer must not be replaced.
        if self._is_core_started:
            self.arm(self._core.next_deadline())

    def _carry_out(self, effect: Effect) -> Event | None:
        """Carry out one effect. If the core must learn the outcome, return that as an event."""
        match effect:
            case Create():
                return self._create(effect)
            case Kill(role=role):
                self._kill(role)
            case PingChild(role=role, sequence=sequence):
                self._send_to_child(role, Ping(sequence=sequence))
            case StopChild(role=role):
                self._send_to_child(role, Stop())
            case DrainChild():
                self._send_drain(effect)
            case SendSettings(role=role):
                self._send_to_child(role, self._latest_settings)
            case SendRoles(roles=registry, to=recipients, to_watcher=to_watcher):
                for role in recipients:
                    self._send_to_child(role, registry)
                if to_watcher and self._watcher:
                    self.send(self._watcher, registry)
            case SendSubtree(part=subtree):
                self.send(self._parent, subtree)
            case SendReport(report=report):
                if self._watcher:
                    self.send(self._watcher, report)
            case SendEscalation(escalate=escalation):
                self.send(self._parent, escalation)
            case AllDrained():
                self._all_drained.set()
            case AllStopped():
                self._all_stopped.set()
            case _:
                assert_never(effect)
        return None

    def _may_create(self, spec: ChildSpec) -> bool:
        """Whether the child's code is loaded, and a fork is safe. If not, the core gets `CodeLoaded` later."""
        if self._loader.prepare(spec.actor):
            return True
        if not self._awaits_loader:
            self._awaits_loader = True
            self.spawn(self._await_loader(), name="import")
        return False

    async def _await_loader(self) -> None:
        await self._loader.idle()
        self._awaits_loader = False
        self._step(CodeLoaded())

    def _create(self, effect: Create) -> ChildCreated | ChildExited:
        """Create a child. A failure is reported like the end of a child, so that the core tries again later."""
        spec = effect.spec
        try:
            actor_class = self._loader.take(spec.actor)
            config: bytes = spec.config
            if issubclass(actor_class, SupervisorActor):
                config = self._add_supervisor_state(config, effect.incarnations)
            config = self._add_unstored_state(config, spec.role)
            child = self.createActor(actor_class, {"role": spec.role, "isolation": spec.isolation})
        except (EndedBadly, OSError, ImportError, AttributeError, TypeError, ValueError) as error:
            return ChildExited(role=spec.role, incarnation=effect.incarnation, reason=describe(error))
        self.send(child, Start(spec.role, self.node_id, effect.incarnation, config))

        address = child.actorAddressString
        self._children[address] = _Child(spec.role, effect.incarnation)
        self._addresses[spec.role] = child
        return ChildCreated(role=spec.role, incarnation=effect.incarnation, address=address, pid=self.child_pid(child))

    def _add_supervisor_state(self, config: bytes, incarnations: dict[Role, int]) -> bytes:
        """Complete the encoded settings of a supervisor below, so that it goes on where its predecessor has stopped."""
        settings = msgspec.msgpack.decode(config, type=SupervisorSettings)
        child_roles = {spec.role for spec in settings.children}
        inherited = {}
        for role, incarnation in incarnations.items():
            # Children of a varying kind may return later, so keep the incarnations of absent ones too.
            is_below = role in child_roles or roles.kind_of(role) in settings.varying
            if is_below:
                inherited[role] = incarnation
        settings = msgspec.structs.replace(settings, watcher=self._watcher, incarnations=inherited, unstored=self._unstored)
        return msgspec.msgpack.encode(settings)

    def _add_unstored_state(self, config: bytes, role: Role) -> bytes:
        """Complete the encoded settings of a role with the state that its predecessor has not stored."""
        unstored = self._unstored.get(role)
        if not unstored:
            return config
        fields = msgspec.msgpack.decode(config)
        return msgspec.msgpack.encode({**fields, "unstored": unstored})

    def _send_drain(self, effect: DrainChild) -> None:
        drain = Drain(effect.deadline_s, effect.only_quiesces)
        if effect.role in self._addresses:
            self._send_to_child(effect.role, drain)
            return
        # The role may belong to another supervisor; see `DrainStage.notifies`.
        entry = self._core.roles.entries.get(effect.role)
        if entry is not None:
            self.send(entry.address, drain)

    def _send_to_child(self, role: Role, message: Message) -> None:
        """Send a message to a child. If the child is gone or does not read, the pings will detect that."""
        address = self._addresses.get(role)
        if address is not None:
            self.send(address, message)
