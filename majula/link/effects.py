"""What the connections of a link ask their actor to do. The actor carries the effects out in order."""

from __future__ import annotations

from msgspec import Struct

from majula.link.connection import Connection
from majula.messages.base import Message, Role
from majula.routing.effects import ReportEvent


class SendToRoles(Struct, frozen=True):
    """Send a message to a role of this node. A `role` that ends in a colon stands for all roles with this prefix."""

    role: Role
    message: Message


class CloseSocket(Struct, frozen=True):
    """Write the last frames, then close the socket of a connection."""

    connection: Connection
    last_frames: list[bytes]
    at_once: bool
    """Whether the socket closes without waiting for the peer to read."""
    resets: bool
    """Whether the kernel must discard the bytes that it still holds at the close, so that they never reach the peer."""


class Write(Struct, frozen=True):
    """Write the waiting frames of a connection, and set the timer anew, because its deadline may have moved."""

    connection: Connection


Effect = SendToRoles | ReportEvent | CloseSocket | Write
