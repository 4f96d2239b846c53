"""Messages between the routers of any two nodes. They travel in FORWARD frames to the role `router`.

A repeated message does no harm: numbers are used once, and acknowledged positions only rise.
"""

from __future__ import annotations

from typing import Annotated

import msgspec

from majula import roles
from majula.errors import MajulaError, ProtocolError
from majula.messages.base import DECODE_ERRORS, Role
from majula.wire.frames import PREFIX_BYTES, FrameReader, Span, pack_frame
from majula.wire.mesh import (
    CONTROL,
    LIFE_BITS,
    SEALED,
    TOPIC,
    ForwardHeader,
    Trace,
    decode_forward_header,
    decode_link_header,
    encode_forward_header,
    forward_frame,
    read_forward,
)

# The batches come from an actor of this node, which has checked them.
_BATCH_BYTES = 1 << 30
_FORWARD_BEGINS = b"\x99\x20"


class Ping(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """Asks for a Pong."""

    number: int


class Pong(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The answer to a Ping."""

    number: int


class AcknowledgedHere(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """All holders on the sender's node have acknowledged the receiver's table `node.<table>`, up to (epoch, sequence) of its
    STATE."""

    table: str
    epoch: int
    sequence: int


_Text = Annotated[str, msgspec.Meta(max_length=128)]


class CopyRefused(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """The notice of a refused copy, sent to the machine that keeps its place, and to the authority.

    The fields are those of `majula.messages.link.Duplicated`.
    """

    node: _Text
    by: _Text
    kept: _Text
    refused: _Text


RouterMessage = Ping | Pong | AcknowledgedHere | CopyRefused

_encode = msgspec.msgpack.Encoder().encode
_decoder: msgspec.msgpack.Decoder[RouterMessage] = msgspec.msgpack.Decoder(RouterMessage)


def encode_message(word: RouterMessage) -> bytes:
    """The message as one frame."""
    return pack_frame(_encode(word), b"")


class Envelopes:
    """Makes the FORWARD frames of one start of a router. The header for each destination is encoded only once."""

    def __init__(self, node_id: str, life: int) -> None:
        self._node_id = node_id
        self._life = life
        self._headers: dict[str, bytes] = {}
        self._sequence = 0

    def wrap(self, node: str, message: RouterMessage) -> bytes:
        """Return the frame that carries a message to the router of this node."""
        header = self._headers.get(node)
        if header is None:
            header = encode_forward_header(ForwardHeader(self._node_id, roles.ROUTER, self._life, (node,), roles.ROUTER))
            self._headers[node] = header
        self._sequence += 1
        return forward_frame(flags=CONTROL, sequence=self._sequence, rest=header, body=encode_message(message))

    def forget(self, node: str) -> None:
        """Drop the header for a node that has left the mesh."""
        self._headers.pop(node, None)


def decode_message(header: bytes) -> RouterMessage | None:
    """Decode a message of another router; None: it is malformed."""
    try:
        return _decoder.decode(header)
    except DECODE_ERRORS:
        return None


def read_batch(frames: bytes, role: Role) -> tuple[list[tuple[str, int, bytes] | Trace], int]:
    """Read a batch of frames that a link has sent to the router (`role`). Returns the messages, each after its origin and that
    node's boot epoch, the traces, and the number of malformed frames. Each frame may come from another node, so a malformed one
    does not affect the others."""
    found: list[tuple[str, int, bytes] | Trace] = []
    wrong = 0
    chunk, spans = FrameReader(limit_bytes=_BATCH_BYTES).feed(frames)
    for span in spans:
        try:
            found += _read(chunk, span, role)
        except MajulaError:
            wrong += 1
    return found, wrong


def _read(chunk: bytes, span: Span, role: Role) -> list[tuple[str, int, bytes] | Trace]:
    start, body, end = span
    if chunk[start + PREFIX_BYTES : start + PREFIX_BYTES + 2] != _FORWARD_BEGINS:
        header = decode_link_header(chunk[start + PREFIX_BYTES : body])
        return [header] if isinstance(header, Trace) else []
    forward = read_forward(chunk, span)
    rest = decode_forward_header(forward.rest)
    if forward.flags & (SEALED | TOPIC) or rest.role != role:
        raise ProtocolError("not for a router")
    inner, words = FrameReader(limit_bytes=_BATCH_BYTES).feed(chunk[body:end])
    return [(rest.origin, rest.life >> LIFE_BITS, inner[at + PREFIX_BYTES : after]) for at, after, _ in words]
