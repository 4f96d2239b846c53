"""The relay between two nodes, by a server that echoes."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress

import pytest

from tests.cluster.rigs.relay import Relay

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


@pytest.fixture
async def relay() -> AsyncIterator[Relay]:
    async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            while chunk := await reader.read(65_536):
                writer.write(chunk)
        writer.close()

    server = await asyncio.start_server(echo, "127.0.0.1", 0)
    async with Relay(server.sockets[0].getsockname()[1]) as relay:
        yield relay
    server.close()


async def _connect(relay: Relay) -> Streams:
    return await asyncio.open_connection("127.0.0.1", relay.port)


async def _echo(streams: Streams, data: bytes) -> bytes:
    streams[1].write(data)
    return await streams[0].readexactly(len(data))


async def test_relay_passes_and_records_both_directions(relay: Relay) -> None:
    streams = await _connect(relay)
    assert await _echo(streams, b"hello") == b"hello"
    assert (bytes(relay.recorded["there"]), bytes(relay.recorded["back"])) == (b"hello", b"hello")
    streams[1].close()


async def test_frozen_relay_holds_what_comes_until_it_flows(relay: Relay) -> None:
    streams = await _connect(relay)
    await _echo(streams, b"1")
    relay.freeze("back")
    streams[1].write(b"2")
    await relay.until(lambda: relay.recorded["there"] == b"12")
    assert relay.recorded["back"] == b"1"
    relay.flow()
    assert await streams[0].readexactly(1) == b"2"
    streams[1].close()


async def test_killed_connections_are_reset_and_new_ones_pass(relay: Relay) -> None:
    streams = await _connect(relay)
    await _echo(streams, b"1")
    assert relay.kill() == 2
    with pytest.raises(OSError, match=r"reset|closed|0 bytes"):
        await _gone(streams[0])
    again = await _connect(relay)
    assert await _echo(again, b"2") == b"2"
    again[1].close()


async def test_cut_relay_lets_nobody_through_until_it_is_mended(relay: Relay) -> None:
    relay.cut()
    with pytest.raises(OSError, match=r"reset|closed|0 bytes"):
        await _gone((await _connect(relay))[0])
    relay.mend()
    streams = await _connect(relay)
    assert await _echo(streams, b"1") == b"1"
    streams[1].close()


async def test_forging_relay_passes_what_it_is_told_to(relay: Relay) -> None:
    relay.forge = lambda chunk, direction: chunk.upper() if direction == "back" else chunk
    streams = await _connect(relay)
    assert await _echo(streams, b"quiet") == b"QUIET"
    streams[1].close()


async def _gone(reader: asyncio.StreamReader) -> None:
    """Raises when the other end is gone, whichever way."""
    if not await reader.read(1):
        raise ConnectionResetError("closed")
