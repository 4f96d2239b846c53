"""Somebody who speaks to a node's server channel as a node would, as far as a test wants him to."""

from __future__ import annotations

import asyncio
import secrets
import time
from contextlib import suppress

from majula.identity.keys import SEED_BYTES, NodeKeys
from majula.identity.trust import Trust
from majula.link.handshake import LINK_BYTES, NONCE_BYTES, Handshake, LocalSide, State
from majula.wire.frames import PREFIX_BYTES, FrameReader
from majula.wire.mesh import LINK_VERSION, HelloLink, decode_link_header

_READ_BYTES = 65_536
_LARGEST = 8 << 20


class Stranger:
    """Made by `greet` or `knock`.

    Attributes:
        handshake: how far it came; None: there was none.
        frames: what has come of the next frame is in it.
    """

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, handshake: Handshake | None = None) -> None:
        self.reader, self.writer, self.handshake = reader, writer, handshake
        self.frames = FrameReader(limit_bytes=_LARGEST)

    @property
    def is_linked(self) -> bool:
        return self.handshake is not None and self.handshake.state == State.OPEN

    @property
    def code(self) -> str:
        """Why he was refused; empty: he was not."""
        return self.handshake.refusal.code if self.handshake is not None and self.handshake.refusal is not None else ""

    async def send(self, data: bytes) -> None:
        """Write bytes; that nobody takes them any more is no error."""
        with suppress(OSError):
            self.writer.write(data)
            await self.writer.drain()

    async def until_closed(self) -> bytes:
        """Say no more; what still comes until the node closes the connection."""
        came = b""
        with suppress(OSError):
            self.writer.write_eof()
            while chunk := await self.reader.read(_READ_BYTES):
                came += chunk
        return came

    def close(self) -> None:
        self.writer.transport.abort()


async def knock(port: int) -> Stranger:
    """Connect, and say nothing."""
    return Stranger(*await asyncio.open_connection("127.0.0.1", port))


async def greet(
    port: int,
    *,
    node_id: str = "mallory",
    token: str = "",
    keys: NodeKeys | None = None,
    trust: Trust | None = None,
) -> Stranger:
    """Go through the handshake, without TLS, until there is a link or a refusal."""
    own = keys or NodeKeys.from_bytes(secrets.token_bytes(SEED_BYTES))
    hello = HelloLink(
        LINK_VERSION,
        (),
        node_id,
        own.public,
        own.sealing,
        1,
        secrets.token_bytes(NONCE_BYTES),
        link=secrets.token_bytes(LINK_BYTES),
    )
    trusting = trust or Trust(node_id=node_id, keys=own, mode="token", token=token)
    handshake = Handshake(LocalSide(hello, is_dialer=True), trusting, dict, now=time.monotonic())
    stranger = Stranger(*await asyncio.open_connection("127.0.0.1", port), handshake)
    with suppress(OSError):
        while handshake.state not in (State.OPEN, State.CLOSED):
            for frame in handshake.to_send:
                stranger.writer.write(frame)
            handshake.to_send.clear()
            if not (data := await stranger.reader.read(_READ_BYTES)):
                break
            chunk, spans = stranger.frames.feed(data)
            for start, body, end in spans:
                if stranger.is_linked:
                    break  # the node's router speaks already, and will again
                header = decode_link_header(chunk[start + PREFIX_BYTES : body])
                handshake.receive(header, chunk[start:end], time.monotonic(), time.time())
        for frame in handshake.to_send:
            stranger.writer.write(frame)
        handshake.to_send.clear()
    return stranger
