"""The budget of a gateway's client before its token, and the time that any client gets of a turn of the loop."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest

from majula.api.http.pages import PAGE_FILES
from majula.api.websocket.connection import TURN_FRAMES
from majula.gateway.settings import GatewayLimits
from majula.wire.frames import encode_frame
from majula.wire.headers import PROTOCOL_VERSION, Hello, Ping
from tests.local_gateway import RawWebSocket, Served, request, status_of
from tests.security.floods import chunked, key_updates, many, until_closed
from tests.security.guarded import JSON, Guarded, bearer, serve_guarded
from tests.security.tls_rig import Operator, authority, operator

__all__ = ["authority", "operator"]  # fixtures

pytestmark = pytest.mark.both_loops

PUBLICATION = b'{"topic": "a", "args": {"text": "%b"}}' % (b"x" * 900_000)


@pytest.fixture
async def guarded(tmp_path: Path) -> AsyncIterator[Guarded]:
    async with serve_guarded(tmp_path) as found:
        yield found


@pytest.fixture
def short_farewell(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("majula.inbound.meter.DROP_S", 0.05)


@pytest.mark.usefixtures("short_farewell")
@pytest.mark.parametrize("path", ["/majula/pub", "/majula/health"])
async def test_small_chunks_without_a_token_end_the_connection(guarded: Guarded, path: str) -> None:
    await until_closed(*await asyncio.open_connection("127.0.0.1", guarded.port), chunked(path) + many(b"1\r\n \r\n"))
    assert guarded.http.statistics()["http_over_budget_total"] == 1


@pytest.mark.usefixtures("short_farewell")
async def test_key_updates_of_tls_count_against_the_budget(tmp_path: Path, operator: Operator) -> None:
    limits = GatewayLimits(header_s=600)  # the records are made while the deadline for the proof runs
    async with serve_guarded(tmp_path, limits=limits, cert_file=operator.cert_file, key_file=operator.key_file) as guarded:
        for port in (guarded.port, guarded.native_port):
            streams = await asyncio.open_connection("127.0.0.1", port)
            await until_closed(*streams, await key_updates(*streams, tmp_path))
        assert guarded.http.statistics()["http_over_budget_total"] == guarded.native.statistics()["native_over_budget_total"] == 1


async def test_clients_without_a_token_load_the_console_and_check_the_health_as_often_as_they_like(guarded: Guarded) -> None:
    headers = {"Cookie": "a=" + "b" * 4_000}
    async with aiohttp.ClientSession(f"http://127.0.0.1:{guarded.port}", headers=headers) as web:
        for path in [*PAGE_FILES, *["/majula/health"] * 100]:
            async with web.get(path) as response:
                assert (response.status, bool(await response.read())) == (200, True)
    counted = guarded.http.statistics()
    assert counted["http_over_budget_total"] == 0
    assert 1 < int(counted["http_connections_opened"]) < 20


@pytest.mark.parametrize(("is_valid", "status"), [(True, 200), (False, 401)])
async def test_long_body_that_comes_with_its_head_gets_its_response(guarded: Guarded, is_valid: bool, status: int) -> None:
    token = guarded.token("publish:>") if is_valid else "expired"
    reader, writer = await asyncio.open_connection("127.0.0.1", guarded.port)
    writer.write(request("POST", "/majula/pub", JSON, bearer(token), body=PUBLICATION))
    await writer.drain()
    assert status_of(await reader.readuntil(b"\r\n\r\n")) == status
    writer.close()


async def test_native_client_that_sends_on_behind_a_wrong_token_gets_its_refusal_and_no_reset(guarded: Guarded) -> None:
    peer = await guarded.peer()
    peer.writer.write(encode_frame(Hello(PROTOCOL_VERSION, "a", token="expired")) + encode_frame(Ping()) * 2_000)
    assert b"unauthorized" in await peer.reader.read()


async def test_longest_message_of_frames_is_served_in_many_turns_and_before_the_next_one(served: Served) -> None:
    client = await RawWebSocket.open(served.port, protocols="majula.v1.msgpack")
    ingress, count = served.gateway.switch.client_ingress, 5 * TURN_FRAMES
    client.send(0x2, encode_frame(Hello(PROTOCOL_VERSION, "a")) + encode_frame(Ping()) * count)
    client.send(0x9, b"last")
    served_frames = {0}
    async with asyncio.timeout(30):
        while ingress.frames < count:
            await asyncio.sleep(0)
            served_frames.add(ingress.frames)
        while await client.receive() != (0xA, b"last"):
            pass
    assert served_frames == set(range(0, count + 1, TURN_FRAMES))
    client.close()
