"""The probe, which a client may send before HELLO: would this gateway serve it, and what does it know of its session?

A probe opens no session, takes no client id and spends no token. It travels as a REQUEST, which a gateway before 0.5.0 refuses
as the first frame. Such a gateway would ignore a new field of HELLO, and end the client's session.
"""

from __future__ import annotations

from typing import Literal

import msgspec

from majula.errors import ProtocolError
from majula.wire.frames import encode_frame, encode_request
from majula.wire.headers import Header, Reply, Request

OPERATION = "sessions.probe"

SessionStatus = Literal["absent", "idle", "active"]
"""`absent`: the gateway does not have the session. `idle`: it has the session, but hears nothing of the client. `active`: it has
just heard the client, or has paused reading it."""


class Probe(msgspec.Struct, frozen=True):
    """The body of the REQUEST. The fields are those of HELLO."""

    client_id: str
    secret: str
    token: str = ""

    def __repr__(self) -> str:
        """Leave out the secrets, for logs."""
        return f"Probe(client_id={self.client_id!r})"


class _Answer(msgspec.Struct, frozen=True):
    session: SessionStatus


def is_probe(header: Header | None) -> bool:
    """Whether a frame with this header is a probe."""
    return isinstance(header, Request) and header.operation == OPERATION


def encode_probe(probe: Probe) -> bytes:
    """Return the REQUEST frame."""
    return encode_request(Request(0, OPERATION), msgspec.msgpack.encode(probe))


def decode_probe(body: bytes) -> Probe:
    """Read the body of the REQUEST. Raises ProtocolError if it is malformed."""
    try:
        return msgspec.msgpack.decode(body, type=Probe)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ProtocolError(f"the probe is malformed: {error}") from None


def encode_status(status: SessionStatus) -> bytes:
    """Return the REPLY frame."""
    return encode_frame(Reply(0), msgspec.msgpack.encode(_Answer(status)))


def decode_status(body: bytes) -> SessionStatus:
    """Read the body of the REPLY. Raises ProtocolError if it is malformed."""
    try:
        return msgspec.msgpack.decode(body, type=_Answer).session
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ProtocolError(f"the answer to the probe is malformed: {error}") from None
