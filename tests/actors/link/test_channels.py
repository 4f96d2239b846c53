"""Channels beside the plain case: strangers at the door, peers that do not answer or do not read, certificates that change."""

from __future__ import annotations

import asyncio
import signal
import time
from pathlib import Path

import msgspec
import pytest
import trustme

from majula.link.send_queue import OTHER_MARKS
from majula.messages import link
from majula.wire.frames import FrameReader, encode_frame
from majula.wire.mesh import INTERACTIVE, RefusedLink, decode_link_header
from tests.actors.supervision.rig import record_recovery
from tests.unit.link.pair import hello
from tests.waiting import POLL_S

from .rig import GATEWAY, LinkRig, TwoNodes, frame, free_port, settings


async def answer(port: int, data: bytes = b"") -> bytes:
    """What a link says to somebody who sends this, until it closes."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(data)
    try:
        return await reader.read()
    except ConnectionError:
        return b""
    finally:
        writer.close()


async def test_strangers_are_turned_away_and_harm_nobody(tmp_path: Path) -> None:
    port = free_port()
    server = settings("b", tmp_path, address=f"127.0.0.1:{port}")
    async with LinkRig(tmp_path, server) as b:
        await b.ready()
        for garbage in (
            b"\xff" * 100,
            b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
            b"\x00" * 100_000,
            (1 << 31).to_bytes(4, "little") + b"\x02\x00\xdd\xff\xff\xff\xff",
        ):
            await answer(port, garbage)
        chunk, spans = FrameReader(limit_bytes=4_096).feed(await answer(port, encode_frame(hello("b"))))
        refused = [decode_link_header(chunk[start + 6 : body]) for start, body, _ in spans][-1]
        assert isinstance(refused, RefusedLink) and refused.code == "same_id"
        assert await b.hears_event("link.refused", reason="same_id")
        b.apply_settings(msgspec.structs.replace(server, ip_whitelist=("192.0.2.0/24",)))
        while await answer(port, garbage):
            await asyncio.sleep(POLL_S)  # until the new list counts: then nobody hears a byte
        assert await b.hears_event("link.turned_away", reason="not_listed")
        assert b.roles["link:server"].incarnation == 1


async def test_a_channel_says_why_it_has_no_link_and_goes_on(tmp_path: Path) -> None:
    async def web(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")
        writer.close()

    port = free_port()
    async with await asyncio.start_server(web, "127.0.0.1", 0) as other:
        addresses = {"web": f"127.0.0.1:{other.sockets[0].getsockname()[1]}", "late": f"127.0.0.1:{port}"}
        channels = [settings("a", tmp_path, name=name, type="client", address=at, tls="on") for name, at in addresses.items()]
        async with LinkRig(tmp_path, *channels) as a:
            await a.ready()
            reasons = {}
            while len(reasons) < len(channels):
                channel = (await a.hears("router", link.ChannelState, lambda state: state.channel.reason != "")).channel
                reasons[channel.name] = channel.reason
            assert reasons["web"].startswith("no TLS there (") and "refused" in reasons["late"].lower()
            assert await a.hears_event("link.unreachable")
            async with LinkRig(tmp_path, settings("b", tmp_path, address=addresses["late"], tls="on")):
                assert (await a.hears("router", link.Up)).peer == "b"


async def test_a_peer_that_the_router_names_is_dialed_found_by_its_silence_and_left(tmp_path: Path) -> None:
    address = f"127.0.0.1:{free_port()}"
    auto = settings("a", tmp_path, name="auto", type="auto")
    async with LinkRig(tmp_path, settings("b", tmp_path, address=address)) as b, LinkRig(tmp_path, auto) as a:
        await a.ready()
        await b.ready()
        a.tell("link:auto", link.Dial("b", (address,)))
        assert (await a.hears("router", link.Up)).peer == "b"
        with b.unsupervised():
            b.kill("link:server", signal.SIGSTOP)
            down = await a.hears("router", link.Down)
        assert down.reason == "silent" and down.silent_s >= 1.0
        assert (await a.hears("router", link.Up)).peer == "b"
        a.tell("link:auto", link.Undial("b"))
        assert (await a.hears("router", link.Down)).reason == "removed"


async def test_kcp_link_that_hangs_or_raises_is_gone_at_the_other_side_and_dialed_again(
    tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    async with TwoNodes(tmp_path, protocol="kcp", tls="on") as nodes:
        await nodes.up()
        with nodes.b.unsupervised():
            stopped = nodes.b.kill("link:server", signal.SIGSTOP)
            await nodes.a.hears("router", link.Down, lambda down: down.reason == "silent")
            nodes.b.resume(stopped)
        await nodes.up()
        began, former = time.monotonic(), nodes.a.harm("link:client", "exception in handler")
        await nodes.b.hears("router", link.Down, lambda down: down.connection == nodes.ups[1].connection)
        await nodes.a.recovered("link:client", former)
        await nodes.up()
        record_recovery("kcp client", "exception in handler", time.monotonic() - began, request.node.nodeid)
        assert [up.protocol for up in nodes.ups] == ["kcp", "kcp"]


@pytest.mark.parametrize(("protocol", "tls"), [("tcp", "off"), ("kcp", "on")])
async def test_peer_that_does_not_read_is_named_and_gateways_are_told_to_stop(tmp_path: Path, protocol: str, tls: str) -> None:
    # The stopped link is not taken for dead here: what is looked at comes before that.
    async with TwoNodes(tmp_path, protocol=protocol, tls=tls, dead_after_s=60.0, queue_bytes=1 << 20) as nodes:
        await nodes.up()
        with nodes.b.unsupervised():
            stopped = nodes.b.kill("link:server", signal.SIGSTOP)
            batch = b"".join(frame("a", "b", b"x" * 60_000, sequence=number, flags=INTERACTIVE) for number in range(16))
            nodes.a.tell_frames(batch, times=40)
            assert await nodes.a.hears(GATEWAY, link.Congested) == link.Congested("b", True, INTERACTIVE)
            assert await nodes.a.hears_event("link.congested", peer="b")
            measured = await nodes.a.hears("router", link.Measured, lambda figures: figures.dropped_frames > 0)
            assert measured.queue_bytes < (OTHER_MARKS << 20) + 64_000
            assert measured.is_congested
            nodes.b.resume(stopped)
        assert await nodes.a.hears(GATEWAY, link.Congested) == link.Congested("b", False, INTERACTIVE)


async def test_certificate_is_replaced_while_it_runs_and_a_bad_one_is_not_taken(tmp_path: Path) -> None:
    authority = trustme.CA()
    cert_file, key_file = tmp_path / "cert.pem", tmp_path / "key.pem"

    def write(name: str) -> None:
        found = authority.issue_cert(name)
        key_file.touch(mode=0o600)
        key_file.write_bytes(found.private_key_pem.bytes())
        cert_file.write_bytes(b"".join(blob.bytes() for blob in found.cert_chain_pems))

    await asyncio.to_thread(write, "one.example")
    async with TwoNodes(tmp_path, tls="on", b_cert_file=str(cert_file), b_key_file=str(key_file)) as nodes:
        await nodes.up()
        assert await nodes.b.hears_event("link.certificate_taken")
        await asyncio.to_thread(cert_file.write_text, "no certificate")
        assert "cert" in str((await nodes.b.hears_event("link.certificate_refused")).fields["reason"]).lower()
        await nodes.a.recovered("link:client", nodes.a.kill("link:client"))
        await nodes.up()
        await asyncio.to_thread(write, "two.example")
        assert await nodes.b.hears_event("link.certificate_taken")
        await nodes.a.recovered("link:client", nodes.a.kill("link:client"))
        await nodes.up()
