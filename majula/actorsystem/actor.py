"""`MajulaActor`, the base class of all actors of a node.

All methods of an actor run on the asyncio loop of its process, one at a time. An actor may have servers, sockets and tasks on
that loop, and `send` from any of them. The class is the same whether the actor has its own process or shares one.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from math import inf
from typing import TYPE_CHECKING, Any, ClassVar

import msgspec

from majula.actorsystem.mailbox import ActorMailbox, Children
from majula.actorsystem.replies import Ask, Reply
from majula.auth.withdrawal import Withdrawals
from majula.findings import Finding
from majula.messages.auth import Audit
from majula.messages.base import Address, Message, Role
from majula.messages.supervision import Start

if TYPE_CHECKING:

    class Actor:
        """Thespian has no types. A base of type Any would hide every misspelled attribute."""
else:
    from thespian.actors import Actor

_SIGKILL = 9  # Windows has no such name


class NoConfig(msgspec.Struct):
    """The configuration of an actor that has none."""


class MajulaActor(Actor):
    """Base class of all actors. Override the `on_...` methods. Methods marked with `serving.serves` answer operations of clients.

    An exception in any of them, or in a task started by `spawn`, ends the actor. Then its supervisor decides.

    Attributes:
        config_type: the type of its configuration.
        ends_its_host: it has sockets, timers or threads that only `on_stop` or the end of its process releases. So if it crashes
            in a shared process, that process ends. After a failed start it ends alone.
        role: its name for other actors. Set at the start, like the next two.
        node_id: the node's name.
        incarnation: the number of this start of the role, from 1.
    """

    config_type: ClassVar[type[Any]] = NoConfig
    ends_its_host: ClassVar[bool] = False

    role: Role = ""
    node_id: str = ""
    incarnation: int = 0

    _mailbox: ActorMailbox
    _child_actors: Children | None = None

    # --- to override

    async def on_start(self, config: Any) -> None:
        """Start. The actor is ready when this returns; an exception is a failed start. Earlier messages wait until it returns."""

    def on_message(self, message: Message, sender: Address) -> None:
        """Handle a message."""

    def on_settings(self, config: Any) -> None:
        """Apply a changed configuration, of `config_type`, as far as that is possible without a restart."""

    def settings_in_force(self) -> Awaitable[None] | None:
        """What the answer to a change waits for after `on_settings`; None: nothing."""
        return None

    def on_log_level(self, level: int) -> None:
        """The role has this level of `logging`. It is called after `on_start`, and whenever the level is set."""

    def on_frames(self, frames: bytes, sender: Address) -> None:
        """Handle an opaque batch that `send_frames` sent."""

    def on_role(self, role: Role, address: Address | None, incarnation: int) -> None:
        """A role has a new address, or is down (None). After `on_start` this is called for each role."""

    def on_undeliverable(self, message: Message, target: Address) -> None:
        """A message of this actor was not delivered: the target is gone, or its outbox is full."""

    def on_writable(self, target: Address) -> None:
        """The outbox to `target`, which was full, is half empty, or the target is gone."""

    def on_timer(self, now: float) -> None:
        """The deadline of `arm` is reached. `now` is the time of the loop, and never earlier than that deadline."""

    def on_deadline(self, deadline: float) -> None:
        """Call `on_timer`. Override this only to get the deadline itself, for example to compare it with another clock."""
        # The loop may fire a clock tick early. A core that saw a time before its deadline would do nothing, and ask again.
        self.on_timer(max(deadline, self.loop.time()))

    def on_wake(self, slept_s: float) -> None:
        """The machine has slept, so connections may be dead and timers may have stood still. It is noticed by a gap between the
        supervisor's pings. A stall of the machine looks the same, so check things instead of ending them."""

    async def on_withdrawal(self, withdrawals: Withdrawals) -> None:
        """End what callers have started with a right that they no longer have. An actor that serves an operation with
        `outlasts_request` gets this call after its start and after each withdrawal. Calls may overlap."""

    async def on_quiesce(self, deadline: float) -> None:
        """Accept no new work from outside the mesh, and return when such work is finished. Go on serving the node's own programs.

        The gateways still serve meanwhile. It is called before `on_drain`, for the roles that `majula.runner.plan.DATA_DRAIN`
        names. If it takes long, `on_drain` begins beside it. Cancelled at `deadline` (loop time).
        """

    async def on_drain(self, deadline: float) -> None:
        """Accept no new work, and return when the work in flight is finished. Cancelled at `deadline` (loop time)."""

    async def on_stop(self) -> None:
        """Clean up. The actor ends when this returns."""

    def on_child_started(self, address: Address) -> None:
        """A child's `on_start` has returned."""

    def on_child_exited(self, address: Address, reason: str) -> None:
        """A child has ended. reason: a text such as `killed by SIGKILL`, `ValueError: bad topic`, `stopped`."""

    def on_bystander_exited(self, address: Address, reason: str) -> None:
        """A hosted child has ended because another one has ended their host."""
        self.on_child_exited(address, reason)

    def statistics(self) -> Mapping[str, int | float | str]:
        """Figures of this actor for `status` and metrics. Called often, so it must be cheap."""
        return {}

    def findings(self) -> Iterable[Finding]:
        """Everything that is wrong with this actor's work now; see `majula.findings`. Called as often as `statistics`."""
        return ()

    # --- to use

    @property
    def address(self) -> Address:
        """The address of this actor."""
        return self._mailbox.address

    @property
    def run_dir(self) -> str:
        """The run directory of the node, with the sockets of all its actors."""
        return self._mailbox.endpoint.run_dir

    @property
    def parent(self) -> Address:
        """The address of its supervisor; empty before the start."""
        return self._mailbox.parent

    @property
    def loop(self) -> asyncio.AbstractEventLoop:
        """The event loop of this actor."""
        return self._mailbox.loop

    def serve(self, *parts: object) -> None:
        """Let the methods of these objects that are marked with `serves` answer operations too. Call it in `on_start`."""
        for part in parts:
            self._mailbox.operations.add(part)

    def send(self, target: Address, message: Message) -> bool:
        """Queue a message. Never blocks, and keeps the order for each target.

        False: it was not queued; unless it is `droppable`, it also comes back to `on_undeliverable`. True does not guarantee
        delivery: if the target dies, messages in the kernel's buffer are lost.
        """
        mailbox = self._mailbox
        return mailbox.endpoint.send_message(target, mailbox.local_id, message)

    def send_role(self, role: Role, message: Message) -> bool:
        """`send` to a role. False: the role is down (then the message does not come back), or `send` returned False."""
        mailbox = self._mailbox
        target = mailbox.role_addresses.get(role)
        return target is not None and mailbox.endpoint.send_message(target, mailbox.local_id, message)

    async def ask(
        self,
        role: Role,
        request: Callable[[int], Message],
        reply: type[Reply],
        timeout_s: float,
        *,
        across_restarts: bool = False,
        address: Address = "",
    ) -> Reply:
        """Send a request to a role, and return the reply of the actor that got it. After an error it may have been carried out.

        Args:
            request: makes the message from its number, which is never 0. It is called when the message is sent.
            reply: the type of the reply, which repeats that number in its field `number`. From now on, `on_message` gets no
                message of this type: one that no request waits for is dropped.
            across_restarts: wait for a role that is down, and repeat the request to each successor, instead of raising
                Unavailable. The request must be idempotent.
            address: where to find a role that the registry does not list, such as the runner.
        Raises:
            Unavailable: the role is down, ends or is replaced, or the request is undeliverable. It is raised at once.
            DeadlineExceeded: no reply has come within `timeout_s`.
        """
        return await self._mailbox.replies.wait_for_reply(Ask(role, request, reply, across_restarts, address), timeout_s)

    def pending_asks(self) -> int:
        """The number of calls of `ask` that wait for their replies."""
        return len(self._mailbox.replies.pending)

    def send_frames(self, target: Address, frames: bytes | Sequence[bytes | memoryview]) -> bool:
        """Queue an opaque batch; a sequence is sent as one batch. Keeps the order of batches, but messages may overtake them.

        False: not queued, because the outbox is full (`on_writable` follows) or the target is gone.
        """
        mailbox = self._mailbox
        return mailbox.endpoint.send_frames(target, mailbox.local_id, frames)

    def hand_over(self, role: Role, frames: bytes | Sequence[bytes | memoryview]) -> bool:
        """`send_frames` to a role. If that shares this process, it gets them within this call, unless `gather` runs."""
        mailbox = self._mailbox
        target = mailbox.role_addresses.get(role)
        return target is not None and mailbox.endpoint.hand_over(target, mailbox.local_id, frames)

    def flush(self) -> None:
        """Write what is queued for other processes now, so that they need not wait for the rest of this turn."""
        self._mailbox.endpoint.flush()

    def gather(self, step: Callable[[], None]) -> None:
        """Run `step`, and write everything that it sends as soon as it returns, instead of in a later turn of the loop."""
        self._mailbox.endpoint.gather(step, self._mailbox.local_id)

    def keep_early(self, frames: bytes, sender: Address) -> bool:
        """Deliver a batch of an unknown sender again when the registry lists the sender. False: the registry lists it already."""
        return self._mailbox.keep_early(frames, sender)

    def event(self, name: str, **fields: int | float | str) -> None:
        """Report an event for operators: in the log, in `events.list`, at the topic `$SYS.<name>`, and as a counter. Never
        blocks. While telemetry is down, the event is only logged.

        Args:
            name: `thing.happened`, declared in `majula.telemetry.events` with its log level.
            fields: plain values, never a payload or a secret. Text is cut to 200 characters, as it may be from a peer.
        """
        cut = {key: value[:200] if isinstance(value, str) else value for key, value in fields.items()}
        self._mailbox.event(name, cut)

    def findings_changed(self) -> None:
        """Report the findings now instead of with the next ping, so that a status right after an answer has them."""
        self._mailbox.report(self.parent)

    def audit(self, who: str, what: str, detail: Mapping[str, object], *, id: str = "") -> None:
        """Record a change in the audit. Never blocks. The answer to the operation `what` waits until the entry is safe.

        The arguments are the fields of `Audit`.
        """
        self._mailbox.audit_trail.record(Audit(who, what, dict(detail), id or os.urandom(12).hex()))

    def roles(self) -> Mapping[Role, Address]:
        """The address of each running role, by the newest registry that this actor has."""
        return self._mailbox.role_addresses

    def outbox_bytes(self, target: Address) -> int:
        """Queued bytes for the process of `target`."""
        return self._mailbox.endpoint.pending_bytes(target)

    def is_gone(self, target: Address) -> bool:
        """Whether a send has failed because `target` has ended. The registry says so only a moment later."""
        return self._mailbox.endpoint.is_gone(target)

    def spawn(self, coroutine: Coroutine[Any, Any, Any], *, name: str) -> asyncio.Task[Any]:
        """Run a task. An unhandled exception in it ends the actor. The end of the actor cancels it."""
        return self._mailbox.spawn(coroutine, name)

    def arm(self, deadline: float | None) -> None:
        """Call `on_timer` once at this loop time. This replaces the former deadline; `inf` or None only cancels it."""
        if deadline is None:
            deadline = inf
        self._mailbox.arm(deadline)

    def notice_wake(self) -> None:
        """If the machine has just slept, call `on_wake` now instead of at the next ping."""
        self._mailbox.notice_wake()

    def crash(self, error: BaseException) -> None:
        """End this actor with this exception."""
        self._mailbox.crash(error)

    def stop(self) -> None:
        """Stop this actor, as the message Stop does."""
        self._mailbox.stop()

    # --- children

    def create_child(
        self,
        cls: type[MajulaActor],
        *,
        role: Role,
        node_id: str,
        incarnation: int,
        config: msgspec.Struct | bytes,
        isolation: str = "process",
    ) -> Address:
        """Create a child, in a new process or in a host, and start it.

        `on_message` gets its Started or StartFailed. `on_child_started` and `on_child_exited` are called too.

        Args:
            config: an instance of its `config_type`, or that as MessagePack.
            isolation: `process`, or `host:NAME` for a process that it shares; the first child creates the host. In a node
                of one process it has no effect.
        Raises:
            OSError: no process could be started.
            ValueError: invalid isolation.
        """
        encoded = config if isinstance(config, bytes) else msgspec.msgpack.encode(config)
        return self._own_children().create(cls, Start(role, node_id, incarnation, encoded), isolation)

    def kill_child(self, address: Address, number: int = _SIGKILL) -> None:
        """Send a signal to the process of a child. For a hosted child, the host ends it; a host that does not answer is
        killed."""
        self._own_children().kill(address, number)

    def child_pid(self, address: Address) -> int:
        """The pid of a child's process; 0: there is no such child."""
        return self._own_children().pid(address)

    def _own_children(self) -> Children:
        if self._child_actors is None:
            self._child_actors = self._mailbox.owner.children_of(self._mailbox)
        return self._child_actors

    def receiveMessage(self, msg: object, sender: object) -> None:
        """Refuse an untyped message: the process answers Thespian's messages, and typed messages go to `on_message`."""
        raise TypeError(f"{type(self).__name__} takes typed messages only, not {type(msg).__name__}")
