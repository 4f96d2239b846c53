"""The router of a linked stranger: it announces whatever a test wants, with keys that are right."""

from __future__ import annotations

import asyncio
import secrets
from contextlib import suppress

import msgspec

from majula.identity.keys import SEED_BYTES, NodeKeys
from majula.identity.trust import Trust
from majula.routing.announcements import LINKS, Announcement, announce
from majula.routing.flooding import Batch, Greet
from majula.routing.link_state import Adjacency, LinkState, encode_links
from majula.wire.frames import PREFIX_BYTES, encode_frame
from majula.wire.mesh import Routing, decode_link_header
from tests.cluster.rigs.stranger import Stranger, greet

_READ_BYTES = 65_536
_SESSION = 7
_EPOCH = 1 << 20 | 1


class Voice:
    """A node that is heard of: its keys, and what it announces."""

    def __init__(self, node_id: str, token: str, keys: NodeKeys | None = None) -> None:
        self.node_id = node_id
        self.keys = keys or NodeKeys.from_bytes(secrets.token_bytes(SEED_BYTES))
        self._trust = Trust(node_id=node_id, keys=self.keys, mode="token", token=token)
        self._introduction = self._trust.introduce(1)
        self._sequence = 0

    def links(self, adjacencies: dict[str, Adjacency]) -> bytes:
        """The next announcement of its links."""
        self._sequence += 1
        payload = encode_links(LinkState(self._introduction, adjacencies, {}))
        return announce(Announcement(self.node_id, _EPOCH, LINKS, self._sequence, payload), self._trust.sign)


class FalseRouter:
    """A link to the node at `port`. Use it as an async context manager."""

    def __init__(self, port: int, token: str, node_id: str = "mallory") -> None:
        self._port = port
        self.voice = Voice(node_id, token)
        self._token = token
        self._theirs = self._number = 0

    async def __aenter__(self) -> FalseRouter:
        self._stranger: Stranger = await greet(self._port, node_id=self.voice.node_id, token=self._token, keys=self.voice.keys)
        assert self._stranger.is_linked, self._stranger.code
        begun = asyncio.Event()
        self._reading = asyncio.create_task(self._read(begun))
        await begun.wait()
        await self._tell(Greet(_SESSION, self._theirs))
        return self

    async def __aexit__(self, *_: object) -> None:
        self._reading.cancel()
        await asyncio.gather(self._reading, return_exceptions=True)
        self._stranger.close()

    async def announce(self, *blobs: bytes) -> None:
        """Send these in one message."""
        self._number += 1
        await self._tell(Batch(_SESSION, self._theirs, self._number, blobs=blobs))

    async def _tell(self, message: Greet | Batch) -> None:
        await self._stranger.send(encode_frame(Routing(), msgspec.msgpack.encode(message)))

    async def _read(self, begun: asyncio.Event) -> None:
        """Until the node's router has said which session it is; then on, so that nothing waits for us."""
        with suppress(OSError):
            while data := await self._stranger.reader.read(_READ_BYTES):
                chunk, spans = self._stranger.frames.feed(data)
                for start, body, end in spans:
                    if isinstance(decode_link_header(chunk[start + PREFIX_BYTES : body]), Routing):
                        found = msgspec.msgpack.decode(chunk[body:end], type=Greet | Batch)
                        if isinstance(found, Greet) and found.of != self._theirs:
                            self._theirs = found.of
                            begun.set()
