"""`MajulaActor`, the base class of all actors of a node.

All methods of an actor run on the asyncio loop of its process, one at a time. An actor may have servers, sockets and tasks on
that loop, and `send` from any of them. The class is the same whether the actor has its own process or shares one.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from math import inf
from typing import Any, ClassVar

import msgspec
from thespian.actors import Actor, ActorAddress, ActorExitRequest

from majula.actorsystem.mailbox import ActorMailbox
from majula.actorsystem.reference import BASE_NAME, Reference, Requirements
from majula.actorsystem.replies import Ask
from majula.auth.withdrawal import Withdrawals
from majula.findings import Finding
from majula.messages.auth import Audit
from majula.messages.base import Address, Message, Role
from majula.messages.supervision import Stop

_SIGKILL = 9  # Python on Windows does not define `signal.SIGKILL`.

# The text in an event may come from a peer, so its length is limited.
_MAX_EVENT_TEXT = 200


class NoConfig(msgspec.Struct):
    """The configuration of an actor without settings."""


class MajulaActor(Actor):
    """The base class of all actors.

    A subclass overrides `receiveMessage` and the `on_...` methods. Its methods that are marked with `serving.serves` answer
    operations of clients. An exception in any of them, or in a task of `spawn`, ends the actor. Its supervisor then decides
    whether to restart it.

    From Thespian it inherits `myAddress`, `wakeupAfter` and `createActor`, whose requirements `reference.Requirements` lists.
    A new actor waits for the message Start. An `ActorAddress` cannot be hashed or encoded, so tables, messages and the `on_...`
    methods use its `actorAddressString`, which has the type `Address`.

    Attributes:
        config_type: The type of the actor's configuration.
        ends_its_host: Whether a crash of the actor ends a process that it shares. Set this if the actor has sockets, timers or
            threads that only `on_stop` or the end of the process releases. A failed start never ends the process.
        role: The name by which other actors find it. This and the next two attributes are set before `on_start`.
        node_id: The name of the node.
        incarnation: The number of this start of the role. The first start has 1.
    """

    config_type: ClassVar[type[Any]] = NoConfig
    ends_its_host: ClassVar[bool] = False

    role: Role = ""
    node_id: str = ""
    incarnation: int = 0

    _mailbox: ActorMailbox
    _myRef: Reference

    @staticmethod
    def actorSystemCapabilityCheck(capabilities: Mapping[str, object], requirements: object) -> bool:
        """Tell Thespian where it can create this actor: only on our base, and not in a host. An exception counts as False."""
        is_our_base = capabilities.get("Thespian ActorSystem Name") == BASE_NAME
        return is_our_base and msgspec.convert(requirements, Requirements).isolation == "process"

    # --- to override

    async def on_start(self, config: Any) -> None:
        """Start the actor. It is ready when this returns, and messages wait until then. An exception fails the start."""

    def receiveMessage(self, message: Any, sender: ActorAddress) -> None:
        """Handle a message, unless the mailbox turns it into one of the other calls.

        An override declares the type: `Message`, and also `ChildEnded` if the actor creates children, and `WakeupMessage` if it
        calls `wakeupAfter`. A child answers its Start with Started or StartFailed, and its `ChildEnded` follows all its messages.
        """

    def on_settings(self, config: Any) -> None:
        """Apply a changed configuration as far as that is possible without a restart."""

    def settings_in_force(self) -> Awaitable[None] | None:
        """Return an awaitable if `on_settings` has not finished the change. The confirmation of the change waits for it."""
        return None

    def on_log_level(self, level: int) -> None:
        """Apply a level of `logging`. This is called after `on_start`, and whenever the role's level is set."""

    def on_frames(self, frames: bytes, sender: Address) -> None:
        """Handle an opaque batch that `send_frames` sent."""

    def on_role(self, role: Role, address: Address | None, incarnation: int) -> None:
        """Handle the start or the end of another role. The address is None if the role is down.

        After `on_start`, this is called for each role that is running.
        """

    def on_undeliverable(self, message: Message, target: Address) -> None:
        """Handle a message that this actor could not send, because the target is gone or the outbox to it is full."""

    def on_writable(self, target: Address) -> None:
        """Resume sending after backpressure: the full outbox to `target` is half empty again, or the target is gone."""

    def on_timer(self, now: float) -> None:
        """Handle the deadline that was given to `arm`. `now` is the time of the loop, and never earlier than that deadline."""

    def on_deadline(self, deadline: float) -> None:
        """Call `on_timer`. An override replaces that call, and gets the deadline itself, for example for another clock."""
        # The loop may fire a clock tick early. A core that saw a time before its deadline would do nothing, and ask again.
        self.on_timer(max(deadline, self.loop.time()))

    def on_wake(self, slept_s: float) -> None:
        """Handle a sleep of the machine, after which connections may be dead and timers may have stood still.

        A gap between the supervisor's pings reveals the sleep. A stall of the machine looks the same, so probe a connection
        instead of closing it.
        """

    async def on_withdrawal(self, withdrawals: Withdrawals) -> None:
        """End the work that callers have started with a right that they no longer have.

        Only an actor that serves an operation with `outlasts_request` gets this call: after its start, and after each
        withdrawal. Calls may overlap.
        """

    async def on_quiesce(self, deadline: float) -> None:
        """Accept no new work from outside the mesh, and return when such work is finished. Go on serving the node's own programs.

        The roles that `majula.runner.plan.DATA_DRAIN` names get this call before `on_drain`, while the gateways still serve.
        If it takes long, `on_drain` begins beside it. It is cancelled at `deadline`, which is a time of the loop.
        """

    async def on_drain(self, deadline: float) -> None:
        """Accept no new work, and return when the work in flight is finished. It is cancelled at `deadline` of the loop."""

    async def on_stop(self) -> None:
        """Clean up. The actor ends when this returns, and its remaining children are killed.

        Messages arrive meanwhile, unless the stop has interrupted the start.
        """

    def statistics(self) -> Mapping[str, int | float | str]:
        """Return the actor's figures for `status` and metrics. Each ping calls this, so it must be cheap."""
        return {}

    def findings(self) -> Iterable[Finding]:
        """Return everything that is wrong with the actor's work now; see `majula.findings`. Each ping calls this too."""
        return ()

    # --- to use

    @property
    def run_dir(self) -> str:
        """The run directory of the node, with the sockets of all its actors."""
        return self._mailbox.endpoint.run_dir

    @property
    def parent(self) -> Address:
        """The address of the actor's supervisor. It is empty before the start."""
        return self._mailbox.parent

    @property
    def loop(self) -> asyncio.AbstractEventLoop:
        """The event loop of this actor."""
        return self._mailbox.loop

    def serve(self, *parts: object) -> None:
        """Let these objects answer operations too, by their methods that are marked with `serves`. Call it in `on_start`."""
        for part in parts:
            self._mailbox.operations.add(part)

    def send(self, target: ActorAddress | Address, message: Message | ActorExitRequest) -> bool:
        """Queue a message, and return whether it was queued. This never blocks, and keeps the order for each target.

        A message that was not queued comes back to `on_undeliverable`, unless it is `droppable` and found the outbox full.
        A queued message can still be lost: if the target dies, so do the messages in the kernel's buffer.
        An `ActorExitRequest` travels as a Stop, which only a `MajulaActor` obeys.

        Raises:
            TypeError: The message has another type. It would need a pickle.
        """
        if isinstance(target, ActorAddress):
            target = target.actorAddressString
        if not isinstance(message, Message):
            message = _typed_form(message)
        mailbox = self._mailbox
        return mailbox.endpoint.send_message(target, mailbox.local_id, message)

    def send_role(self, role: Role, message: Message) -> bool:
        """Send a message to a role, as `send` does. If the role is down, this returns False, and nothing comes back."""
        mailbox = self._mailbox
        target = mailbox.role_addresses.get(role)
        if target is None:
            return False
        return mailbox.endpoint.send_message(target, mailbox.local_id, message)

    async def ask[Reply: Message](
        self,
        role: Role,
        request: Callable[[int], Message],
        reply: type[Reply],
        timeout_s: float,
        *,
        across_restarts: bool = False,
        address: Address = "",
    ) -> Reply:
        """Send a request to a role, and return the reply. After an error, the request may still have been carried out.

        Args:
            request: A function that makes the message from its number, which is never 0. It is called when the message is sent.
            reply: The type of the reply, which repeats that number in its field `number`. From now on, `receiveMessage` gets
                no message of this type. A reply that no request waits for is dropped.
            across_restarts: Whether to wait for a role that is down, and repeat the request to each successor, instead of
                raising Unavailable. The request must be idempotent.
            address: The address of a role that the registry does not list, such as the runner.
        Raises:
            Unavailable: The role is down, has ended or was replaced, or the request is undeliverable. This is raised at once.
            DeadlineExceeded: No reply has come within `timeout_s`.
        """
        ask = Ask(role, request, reply, across_restarts, address)
        return await self._mailbox.replies.wait_for_reply(ask, timeout_s)

    def pending_asks(self) -> int:
        """Return the number of calls of `ask` that wait for their replies."""
        return len(self._mailbox.replies.pending)

    def send_frames(self, target: Address, frames: bytes | Sequence[bytes | memoryview]) -> bool:
        """Queue an opaque batch, and return whether it was queued. The parts of a sequence are sent as one batch.

        Batches keep their order, but messages may overtake them. A batch is refused if the target is gone, or if the outbox
        is full. The latter is backpressure: keep the batch until `on_writable` is called.
        """
        mailbox = self._mailbox
        return mailbox.endpoint.send_frames(target, mailbox.local_id, frames)

    def hand_over(self, role: Role, frames: bytes | Sequence[bytes | memoryview]) -> bool:
        """Send a batch to a role, as `send_frames` does. If the role is down, this returns False.

        A role in the same process gets the batch within this call, except during `gather`.
        """
        mailbox = self._mailbox
        target = mailbox.role_addresses.get(role)
        if target is None:
            return False
        return mailbox.endpoint.hand_over(target, mailbox.local_id, frames)

    def flush(self) -> None:
        """Write the outboxes to other processes now, so that those need not wait for the end of this turn of the loop."""
        self._mailbox.endpoint.flush()

    def gather(self, step: Callable[[], None]) -> None:
        """Run `step`, and write everything that it sends as soon as it returns, instead of in a later turn of the loop."""
        self._mailbox.endpoint.gather(step, self._mailbox.local_id)

    def keep_early(self, frames: bytes, sender: Address) -> bool:
        """Deliver a batch again when the registry lists its sender. Returns False if the sender is listed already."""
        return self._mailbox.keep_early(frames, sender)

    def event(self, name: str, **fields: int | float | str) -> None:
        """Report an event to operators. This never blocks.

        The event appears in the log, in `events.list`, at the topic `$SYS.<name>` and in a counter. While telemetry is down,
        it is only logged.

        Args:
            name: A name such as `link.down`, which `majula.telemetry.events` declares with its log level.
            fields: Plain values, never a payload or a secret. A text is cut to 200 characters.
        """
        for key, value in fields.items():
            if isinstance(value, str):
                fields[key] = value[:_MAX_EVENT_TEXT]
        self._mailbox.event(name, fields)

    def findings_changed(self) -> None:
        """Report the findings now instead of with the next ping, so that a status right after an answer has them."""
        self._mailbox.report(self.parent)

    def audit(self, who: str, what: str, detail: Mapping[str, object], *, id: str = "") -> None:
        """Record a change in the audit. This never blocks, but the answer to the operation `what` waits until the entry is safe.

        The arguments are the fields of `Audit`. By default, the entry gets a random id.
        """
        entry_id = id or os.urandom(12).hex()
        self._mailbox.audit_trail.record(Audit(who, what, dict(detail), entry_id))

    def roles(self) -> Mapping[Role, Address]:
        """Return the address of each running role, by the newest registry that this actor has."""
        return self._mailbox.role_addresses

    def outbox_bytes(self, target: Address) -> int:
        """Return the number of bytes that are queued for the process of `target`."""
        return self._mailbox.endpoint.pending_bytes(target)

    def is_gone(self, target: Address) -> bool:
        """Return whether a send has failed because `target` has ended. The registry says so only a moment later."""
        return self._mailbox.endpoint.is_gone(target)

    def spawn(self, coroutine: Coroutine[Any, Any, Any], *, name: str) -> asyncio.Task[Any]:
        """Run a task. An exception in it ends the actor, and the end of the actor cancels it."""
        return self._mailbox.spawn(coroutine, name)

    def arm(self, deadline: float | None) -> None:
        """Call `on_timer` once when `self.loop.time()` reaches the deadline, even if `on_start` has not returned yet.

        This replaces the former deadline. `inf` or None only cancels it.
        """
        if deadline is None:
            deadline = inf
        self._mailbox.arm(deadline)

    def notice_wake(self) -> None:
        """If the machine has just slept, call `on_wake` now instead of at the next ping."""
        self._mailbox.notice_wake()

    def crash(self, error: BaseException) -> None:
        """End this actor with this exception."""
        self._mailbox.crash(error)

    # --- children

    def kill_child(self, child: ActorAddress, number: int = _SIGKILL) -> None:
        """Send a signal to the process of a child. Unlike `ActorExitRequest`, this also ends a child that hangs.

        A child in a shared process is ended by its host instead. If the host does not answer, it is killed.
        """
        self._mailbox.children().kill(child.actorAddressString, number)

    def child_pid(self, child: ActorAddress) -> int:
        """Return the pid of a child's process, or 0 for an address that is not a child."""
        return self._mailbox.children().pid(child.actorAddressString)


def _typed_form(message: object) -> Message:
    """Return the typed message that stands for one of Thespian's."""
    if isinstance(message, ActorExitRequest):
        return Stop(awaits_start=True)
    raise TypeError(f"a MajulaActor sends only a Message or an ActorExitRequest, not {type(message).__name__}")
