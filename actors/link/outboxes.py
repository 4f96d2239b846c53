"""What a link sends to the other roles of its node, and what it does if their outboxes are full. Part of the link actor."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.outbox import DATA_HIGH_BYTES
from majula.link.dropped_marks import DroppedMarks
from majula.link.forwarding import Forwarder
from majula.messages import link
from majula.messages.base import Address, Message, Role

# So many bytes from the peers' routers may wait for this node's router. Further frames are dropped, and the peers repeat them.
# The link sends its own reports, such as "a peer is down", only once. They must fit into the outbox however much a peer sends.
_ROUTER_BACKLOG_BYTES = 4 << 20

Refuse = Callable[[list[bytes]], None]
"""Takes the frames for which an outbox had no room."""


class RoleOutboxes:
    """Sends frames and messages to the roles of this node.

    Args:
        forwarder: counts the frames for roles that are down.
        counts: the counters of the link.
        schedule_flush: makes the link send the frames that the forwarder has queued.
    """

    def __init__(
        self, actor: MajulaActor, forwarder: Forwarder, *, counts: Counter[str], schedule_flush: Callable[[], None]
    ) -> None:
        self._actor = actor
        self._forwarder = forwarder
        self._counts = counts
        self._schedule_flush = schedule_flush
        # Each batch needs these two methods, so they are looked up only once.
        self._roles = actor.roles
        self._send_frames = actor.send_frames
        self._dropped_marks: dict[Role, DroppedMarks] = {}
        """The MARKs that wait for the roles whose outboxes are full."""

    def role_changed(self, role: Role) -> None:
        """Forget the MARKs for a role that has started or ended."""
        self._dropped_marks.pop(role, None)

    def on_writable(self, target: Address) -> None:
        """Send the MARKs that wait for this address, whose outbox has room again."""
        for role in list(self._dropped_marks):
            if self._roles().get(role) == target:
                self._try_send_marks(role, target)

    def is_behind(self, role: Role) -> bool:
        """Return whether a role's outbox is at least half full. One that is full does not count, as its role may hang."""
        address = self._roles().get(role)
        return address is not None and DATA_HIGH_BYTES // 2 <= self._actor.outbox_bytes(address) < DATA_HIGH_BYTES

    def send_message(self, recipient: Role, message: Message) -> None:
        """Send a message to a role. A recipient that ends in a colon stands for all roles with this prefix."""
        is_prefix = recipient.endswith(":")
        for role, address in self._roles().items():
            is_addressed = role == recipient or (is_prefix and role.startswith(recipient))
            if not is_addressed:
                continue
            if isinstance(message, link.Received) and self._actor.outbox_bytes(address) > _ROUTER_BACKLOG_BYTES:
                self._counts["router_busy_total"] += 1
            else:
                self._actor.send(address, message)

    def send_batches(self, batches: dict[Role, list[bytes]], refuse: Refuse) -> None:
        """Send each role its frames as one batch. Those that cannot be sent go to `handle_unsent`."""
        for role, frames in batches.items():
            address = self._roles().get(role)
            if address is not None:
                # Later publications must not overtake the MARKs of dropped ones.
                is_next = role not in self._dropped_marks or self._try_send_marks(role, address)
                if is_next and self._send_frames(address, frames):
                    continue
            self.handle_unsent(role, frames, refuse)

    def handle_unsent(self, role: Role, frames: list[bytes], refuse: Refuse) -> None:
        """Count the frames as dropped if their role is down. If only its outbox is full, pass them to `refuse`."""
        address = self._roles().get(role)
        if address is None or self._actor.is_gone(address):
            dropped = self._forwarder.dropped
            dropped["no_role"] = dropped.get("no_role", 0) + len(frames)
            return
        dropped_marks = self._dropped_marks.setdefault(role, DroppedMarks())
        for frame in frames:
            dropped_marks.keep(frame)
        refuse(frames)
        # The refusal may have queued frames that return to the senders.
        self._schedule_flush()

    def _try_send_marks(self, role: Role, address: Address) -> bool:
        """Send the MARKs that a role's outbox has refused. Return False if it still refuses them."""
        frames = self._dropped_marks[role].frames()
        if frames and not self._send_frames(address, frames):
            return False
        del self._dropped_marks[role]
        return True
