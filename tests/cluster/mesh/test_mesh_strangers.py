"""Who may link and who may not, on real nodes: replayed and relayed handshakes, garbage; and what a node on the way learns."""

from __future__ import annotations

import asyncio
import secrets
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import pytest
import pytest_asyncio
import trustme

import majula
from majula.identity.keys import SEED_BYTES, NodeKeys
from majula.wire.frames import PREFIX_BYTES, FrameReader, encode_frame
from majula.wire.mesh import (
    INTERACTIVE,
    SEALED,
    Forward,
    ForwardHeader,
    Ready,
    encode_forward_header,
    forward_frame,
    life,
    read_forward,
)
from tests.cluster.rigs.mesh_load import Stream
from tests.cluster.rigs.mesh_rig import LINE, PAIR, PATIENT, MeshRig
from tests.cluster.rigs.node_rig import NodeRig
from tests.cluster.rigs.relay import Direction
from tests.cluster.rigs.stranger import greet, knock

pytestmark = [pytest.mark.compact, pytest.mark.asyncio(loop_scope="module")]

BA, CB = ("b", "a"), ("c", "b")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def line(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[MeshRig]:
    """Without TLS: the relays see what b sees. No process dies, whatever strangers do."""
    async with MeshRig(tmp_path_factory.mktemp("line"), LINE, relays=LINE, more={"*": PATIENT}) as rig:
        yield rig
        await rig.until_linked()
        assert [event for node in rig.nodes.values() for event in node.said("child.died")] == []


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def encrypted(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[MeshRig]:
    async with MeshRig(tmp_path_factory.mktemp("pair"), PAIR, relays=PAIR, more={"*": PATIENT}, is_encrypted=True) as rig:
        yield rig
        assert [event for node in rig.nodes.values() for event in node.said("child.died")] == []


async def _refused(node: NodeRig, *reasons: str, after: int = 0) -> None:
    """Until the node has refused somebody for one of these reasons after so many log lines."""
    await node.until(lambda: any(event["reason"] in reasons for event in node.said("link.refused", after=after)))


BAD_PROOF = ("wrong_token", "wrong_signature")
"""A proof over another transcript is that of somebody who has no token, or another key."""


# --- proofs


async def test_a_node_that_takes_the_id_of_another_one_with_another_key_is_refused(line: MeshRig) -> None:
    node = line.nodes["a"]
    await node.until(lambda: any(event["address"] for event in node.said("node.key_seen")))  # only its neighbour b has one
    stranger = await greet(line.ports["a"], node_id="b", token=line.token)
    assert not stranger.is_linked
    assert stranger.code == "other_key"


async def test_a_recorded_handshake_proves_nothing_later(line: MeshRig) -> None:
    node = line.nodes["a"]
    lines = len(node.events)
    replayed = await knock(line.ports["a"])
    await replayed.send(bytes(line.relays[BA].recorded["there"]))
    await replayed.until_closed()
    await _refused(node, *BAD_PROOF, after=lines)


# --- what no node sends


_GARBAGE = {
    "zeros": bytes(64),
    "the longest length": b"\xff\xff\xff\xff\x10\x00" + bytes(64),
    "a header longer than its frame": b"\x10\x00\x00\x00\xff\xff" + bytes(64),
    "http": b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
    "tls": bytes.fromhex("16030100ca010000c6") + bytes(200),
    "an array of four thousand million": b"\x09\x00\x00\x00\x07\x00\xdd\xff\xff\xff\xff\x21\x00",
    "arrays in arrays": b"\x04\x08\x00\x00\x00\x08" + b"\x91" * 2_048,
    "a frame of a client": b"\x05\x00\x00\x00\x03\x00\x92\x01\x01",
}


async def test_garbage_before_the_handshake_closes_that_connection_alone(line: MeshRig) -> None:
    connections = line.relays[BA].connections
    for data in _GARBAGE.values():
        stranger = await knock(line.ports["a"])
        await stranger.send(data)
        await stranger.until_closed()
    assert line.relays[BA].connections == connections


async def test_garbage_of_a_linked_node_closes_its_connection_alone(line: MeshRig) -> None:
    connections = line.relays[BA].connections
    keys = NodeKeys.from_bytes(secrets.token_bytes(SEED_BYTES))
    for name, data in _GARBAGE.items():
        stranger = await greet(line.ports["a"], node_id="eve", token=line.token, keys=keys)
        assert stranger.is_linked, (name, stranger.code)
        await stranger.send(data)
        await stranger.until_closed()
    assert line.relays[BA].connections == connections


async def test_a_linked_node_that_speaks_in_the_name_of_another_one_is_counted_and_named(line: MeshRig) -> None:
    node = line.nodes["a"]
    stranger = await greet(line.ports["a"], token=line.token)
    rest = encode_forward_header(ForwardHeader("b", "gateway:1", life(1, 1), ("a",)))
    await stranger.send(forward_frame(flags=INTERACTIVE, sequence=1, rest=rest, body=b"\x05\x00\x00\x00\x03\x00\x92\x01\x01"))
    await node.until(lambda: any(event["peer"] == "mallory" for event in node.said("link.frames_refused")))
    stranger.close()


# --- what a node on the way learns and can do


async def test_a_node_on_the_way_cannot_read_what_two_others_say(line: MeshRig) -> None:
    secret = secrets.token_hex(16)
    await _say(line, "a", "c", secret)
    for relay in line.relays.values():
        for recorded in relay.recorded.values():
            assert secret.encode() not in recorded
            assert line.token.encode() not in recorded


async def _say(rig: MeshRig, near: str, far: str, secret: str) -> None:
    """A call and a private message."""
    async with (
        majula.connect(rig.nodes[near].address()) as ann,
        majula.connect(rig.nodes[far].address(), client_id="carl") as carl,
    ):
        await carl.register("echo", lambda value: value, sync=True)
        assert await ann.call("echo", secret) == secret
        assert await ann.send("carl", secret, node=far) == "delivered"


class _Tampering:
    """Changes one byte of every sealed body that passes, as a node on the way could."""

    def __init__(self) -> None:
        self.changed = 0
        self._readers: dict[Direction, FrameReader] = {}

    def __call__(self, chunk: bytes, direction: Direction) -> bytes:
        reader = self._readers.setdefault(direction, FrameReader(limit_bytes=16 << 20))
        data, spans = reader.feed(chunk)
        return b"".join(self._frame(data, span) for span in spans)

    def _frame(self, data: bytes, span: tuple[int, int, int]) -> bytes:
        start, _, end = span
        frame = data[start:end]
        if frame[PREFIX_BYTES : PREFIX_BYTES + 2] != b"\x99\x20":
            return frame
        forward: Forward = read_forward(data, span)
        if not forward.flags & SEALED:
            return frame
        self.changed += 1
        return frame[:-1] + bytes([frame[-1] ^ 1])


async def test_a_node_on_the_way_that_alters_a_sealed_body_is_found_out_and_nothing_wrong_arrives(line: MeshRig) -> None:
    node, relay, tampering = line.nodes["c"], line.relays[CB], _Tampering()
    async with Stream(line, "a", "c") as stream:
        await stream.goes_on()
        relay.kill()  # frames are read from the beginning of a connection
        relay.forge = tampering
        await node.until(lambda: any(event["reason"] == "broken_seal" for event in node.said("link.frames_refused")))
        relay.forge = None
        relay.kill()  # it may hold half a frame
        await stream.goes_on()
    assert tampering.changed > 0
    assert stream.received == list(range(stream.sent))
    assert stream.outcomes == {"delivered": stream.sent}


async def test_the_tampering_relay_changes_one_byte_of_sealed_bodies_and_no_others() -> None:
    rest = encode_forward_header(ForwardHeader("a", "gateway:1", 1, ("c",)))
    plain = forward_frame(flags=INTERACTIVE, sequence=1, rest=rest, body=b"plain")
    sealed = forward_frame(flags=INTERACTIVE | SEALED, sequence=2, rest=rest, body=b"sealed")
    other = encode_frame(Ready())
    tampering = _Tampering()
    whole = other + plain + sealed
    changed = b"".join(tampering(whole[at : at + 7], "there") for at in range(0, len(whole), 7))
    assert changed[:-1] == whole[:-1]
    assert changed[-1] != whole[-1]
    assert tampering.changed == 1


# --- TLS between nodes


async def test_the_wire_shows_neither_token_nor_payload(encrypted: MeshRig) -> None:
    secret = secrets.token_hex(16)
    await _say(encrypted, "a", "b", secret)
    for recorded in encrypted.relays[BA].recorded.values():
        assert len(recorded) > 500
        for hidden in (secret.encode(), encrypted.token.encode(), bytes.fromhex(encrypted.token)):
            assert hidden not in recorded


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
async def test_tls_before_1_3_is_refused(encrypted: MeshRig) -> None:
    node = encrypted.nodes["a"]
    for version in (ssl.TLSVersion.TLSv1_1, ssl.TLSVersion.TLSv1_2):
        old = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        old.check_hostname, old.verify_mode = False, ssl.CERT_NONE
        old.set_ciphers("ALL:@SECLEVEL=0")
        old.minimum_version = old.maximum_version = version
        with pytest.raises(OSError):  # told by an alert, or by the end of the connection
            await asyncio.open_connection("127.0.0.1", encrypted.ports["a"], ssl=old)
    await node.until(lambda: bool(node.said("link.turned_away")))
    assert "no TLS" in node.said("link.turned_away")[0]["reason"]


async def test_a_handshake_without_tls_gets_nowhere_where_tls_is_spoken(encrypted: MeshRig) -> None:
    stranger = await greet(encrypted.ports["a"], token=encrypted.token)
    assert stranger.handshake is not None
    assert stranger.handshake.peer is None  # not even a HELLO


async def test_a_handshake_through_somebody_who_ends_tls_is_refused(encrypted: MeshRig) -> None:
    relay = encrypted.relays[BA]
    async with _between(encrypted.ports["a"]) as port:
        relay.retarget(port)
        relay.kill()
        await _refused(encrypted.nodes["b"], *BAD_PROOF)
        await encrypted.until_reached("a", lambda routes: routes == {})
    relay.retarget(encrypted.ports["a"])


@asynccontextmanager
async def _between(target: int) -> AsyncIterator[int]:
    """The port of a TLS server that passes everything on over a TLS connection of its own."""
    server_side, client_side = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    trustme.CA().issue_cert("localhost").configure_cert(server_side)
    client_side.check_hostname, client_side.verify_mode = False, ssl.CERT_NONE

    async def pump(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            while chunk := await reader.read(65_536):
                writer.write(chunk)
        writer.close()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", target, ssl=client_side)
            await asyncio.gather(pump(reader, far_writer), pump(far_reader, writer))

    async with await asyncio.start_server(serve, "127.0.0.1", 0, ssl=server_side) as server:
        yield server.sockets[0].getsockname()[1]
