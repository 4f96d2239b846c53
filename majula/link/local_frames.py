"""Batches of frames from this node's own actors: gateways, the router, roles with streams, other links. The sender's address
tells its role."""

from __future__ import annotations

from collections.abc import Collection

from msgspec import Struct

from majula import roles
from majula.errors import MajulaError
from majula.link.forwarding import Forwarder, Source
from majula.messages.base import Address, Role
from majula.wire.frames import PREFIX_BYTES, find_frames
from majula.wire.mesh import Returned, Trace, decode_link_header


class BadBatch(Struct, frozen=True):
    """A batch that cannot be read: an actor of this node has a bug."""

    sender: Role
    reason: str


class LocalFrames:
    """Takes the batches of this node's actors for one link.

    Args:
        role: this link's role.
        forwarder: takes the frames.
    """

    def __init__(self, role: Role, forwarder: Forwarder) -> None:
        self._role = role
        self._forwarder = forwarder
        self.senders: dict[Address, Source] = {}
        """The present addresses of the actors that may send frames."""
        self.counts = {"bad_batches_total": 0, "stray_batches_total": 0}

    def role_changed(self, role: Role, address: Address | None, running: Collection[Role]) -> None:
        """A role has started (again), or has stopped: address None. running: all roles that run now."""
        if role == self._role or not (role == roles.ROUTER or role.startswith(roles.LINKS) or roles.has_traffic(role)):
            return
        for known, source in list(self.senders.items()):
            if source.name == role:
                self._forwarder.source_gone(source)
                del self.senders[known]
        if address is not None:
            self.senders[address] = self._forwarder.source(role, is_link=role.startswith(roles.LINKS))
        self._forwarder.set_gateways(known for known in running if known.startswith(roles.GATEWAYS))
        self._forwarder.forget_routes()

    def receive(self, frames: bytes, sender: Address, wall_s: float) -> BadBatch | None:
        """Forward the frames of a batch."""
        source = self.senders.get(sender)
        if source is None:
            self.counts["stray_batches_total"] += 1
            return None
        try:
            for start, body, end in self._forwarder.forward(source, frames, find_frames(frames, 0, len(frames))):
                header = decode_link_header(frames[start + PREFIX_BYTES : body])
                if isinstance(header, Trace):
                    self._forwarder.control.trace(source, header, 1e3 * wall_s)
                elif isinstance(header, Returned) and source.is_link:
                    self._forwarder.control.returned(source, header, frames[body:end])
        except MajulaError as error:
            self.counts["bad_batches_total"] += 1
            return BadBatch(source.name, str(error))
        return None
