"""Who is beside a link in its node: gateway, router, identity, telemetry."""

from __future__ import annotations

from typing import ClassVar

from thespian.actors import ActorAddress

from majula.messages.base import Address, Message, Role
from majula.routing.forwarding import FORWARDING_LINKS
from tests.actors.probe import Probe


class PassFrames(Message, frozen=True, array_like=True, tag="link_probe.PassFrames"):
    """Send this batch to a role, so many times."""

    role: Role
    frames: bytes
    times: int = 1


class HeardFrames(Message, frozen=True, array_like=True, tag="link_probe.HeardFrames"):
    """A batch has come."""

    by: Role
    frames: bytes


class FramesProbe(Probe):
    """Gives frames to links and gets them; otherwise any role."""

    def receiveMessage(self, message: Message, sender: ActorAddress) -> None:
        if isinstance(message, PassFrames):
            for _ in range(message.times):
                self.send_frames(self.roles()[message.role], message.frames)
        else:
            super().receiveMessage(message, sender)

    def on_frames(self, frames: bytes, sender: Address) -> None:
        self._report(HeardFrames(self.role, bytes(frames)))


class RouterProbe(FramesProbe):
    """Says how each node is reached."""

    published: ClassVar[dict[str, Role]] = {FORWARDING_LINKS: "link:"}


class IdentityProbe(FramesProbe):
    """Says which key each node was first seen with."""

    published: ClassVar[dict[str, Role]] = {"known": "link:"}
