"""The stranger himself, against the core of the handshake: that a test refuses him for the reason that it means."""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import AsyncIterator
from contextlib import suppress

import pytest

from majula.identity.keys import NodeKeys
from majula.identity.trust import Trust
from majula.link.handshake import Handshake, LocalSide, State
from majula.wire.frames import PREFIX_BYTES, FrameReader
from majula.wire.mesh import LINK_VERSION, HelloLink, decode_link_header
from tests.cluster.rigs.stranger import greet

TOKEN = "a" * 64


@pytest.fixture
async def port() -> AsyncIterator[int]:
    """Where node `a` takes links, with the token above."""
    keys = NodeKeys.from_bytes(bytes(32))
    hello = HelloLink(LINK_VERSION, (), "a", keys.public, keys.sealing, 1, secrets.token_bytes(32), link=bytes(16))
    trust = Trust(node_id="a", keys=keys, mode="token", token=TOKEN)
    known = {"b": bytes(32)}

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        handshake = Handshake(LocalSide(hello, is_dialer=False), trust, lambda: known, now=time.monotonic())
        frames = FrameReader(limit_bytes=1 << 20)
        with suppress(OSError):
            while handshake.state != State.CLOSED:
                writer.writelines(handshake.to_send)
                handshake.to_send.clear()
                if not (data := await reader.read(65_536)):
                    break
                chunk, spans = frames.feed(data)
                for start, body, end in spans:
                    header = decode_link_header(chunk[start + PREFIX_BYTES : body])
                    handshake.receive(header, chunk[start:end], time.monotonic(), time.time())
            writer.writelines(handshake.to_send)
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        yield server.sockets[0].getsockname()[1]


async def test_a_stranger_with_the_token_is_linked(port: int) -> None:
    stranger = await greet(port, token=TOKEN)
    assert stranger.is_linked, stranger.code
    stranger.close()


@pytest.mark.parametrize(
    ("code", "options"),
    [
        ("wrong_token", {"token": "b" * 64}),
        ("same_id", {"token": TOKEN, "node_id": "a"}),
        ("other_key", {"token": TOKEN, "node_id": "b"}),
    ],
)
async def test_a_stranger_hears_why_he_is_refused(port: int, code: str, options: dict[str, str]) -> None:
    stranger = await greet(port, **options)
    assert not stranger.is_linked
    assert stranger.code == code
    stranger.close()
