"""Nodes find each other at remembered addresses, on one machine. `tests/netns/test_server_away.py` has NATs between them."""

import asyncio
import errno
import socket
from contextlib import AsyncExitStack

import pytest

from majula.actors.signaling import remembered
from majula.actors.signaling.remembered import FILE, AddressFile
from majula.errors import NoRoute
from majula.kcp.cookies import COOKIE_BYTES
from majula.kcp.segments import COOKIE, HELLO, PUSH, UNKNOWN, control
from majula.nat.remembered import with_ways
from majula.testing import free_ports
from tests.cluster.rigs.findings_rig import start_again, until_passes
from tests.cluster.rigs.signaling_rig import SignalingRig, until_way
from tests.waiting import TIMEOUT_S

PEERS = with_ways({}, {"b": (bytes(32), ("192.0.2.1", 1))}, 0)
COMPACT = "processes: compact\nmesh: {dead_after_s: 600, auto_connect: traffic}"


async def test_written_addresses_are_read_again(tmp_path):
    file = AddressFile(tmp_path)
    await file.write()
    assert not (tmp_path / FILE).exists()
    file.replace(PEERS)
    await file.write()
    assert AddressFile(tmp_path).peers == PEERS


@pytest.mark.parametrize("content", [b"", b"{", b"\xff", b'{"version":2}', b'{"version":1,"peers":{"b":{"key":""}}}'])
async def test_damaged_file_is_replaced(tmp_path, content):
    (tmp_path / FILE).write_bytes(content)
    file = AddressFile(tmp_path)
    assert file.peers == {}
    file.replace(PEERS)
    await file.write()
    assert AddressFile(tmp_path).peers == PEERS


async def test_addresses_outlast_a_full_disk_in_memory_and_are_written_later(tmp_path, monkeypatch, caplog):
    def refuse(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    file = AddressFile(tmp_path)
    file.replace(PEERS)
    with monkeypatch.context() as patch:
        patch.setattr(remembered, "store_file", refuse)
        await file.write()
        await file.write()
    assert caplog.messages == ["signaling.addresses_not_kept"]
    await file.write()
    assert AddressFile(tmp_path).peers == PEERS


def endpoint_of(address):
    host, _, port = address.rpartition(":")
    return host, int(port)


async def test_stranger_at_a_remembered_address_learns_nothing_and_the_peer_is_linked_when_it_returns(tmp_path):
    loop = asyncio.get_running_loop()
    async with AsyncExitStack() as stack:
        server = await stack.enter_async_context(SignalingRig(tmp_path / "server"))
        # The port that is made from a name may be held by a node of that name in another test, and free at the next start.
        ports = dict(zip("ab", free_ports(2), strict=True))
        a, b = [await stack.enter_async_context(server.node(name, COMPACT, local_port=ports[name])) for name in "ab"]
        await server.until(lambda: len(server.said("signaling.online")) == 2)
        client = await a.connect()
        await client.connect_to_node("b")
        address = (await until_way(client, "b", "direct")).address

        async def is_stored():
            assert (a.data_dir / FILE).exists()

        await until_passes(is_stored)
        for node in (a, b, server):
            await node.stop()  # as by a power cut
        for path in b.data_dir.glob(f"{FILE}*"):
            path.write_bytes(b"damaged")

        with socket.socket(type=socket.SOCK_DGRAM) as stranger:
            stranger.bind(endpoint_of(address))
            stranger.setblocking(False)
            await start_again(a)
            async with asyncio.timeout(TIMEOUT_S):
                request, sender = await loop.sock_recvfrom(stranger, 2_000)
                heard = [request]
                number = int.from_bytes(request[:4], "little")
                # An echo, a server of KCP and a client of KCP. The last datagram has an answer, so none of the others had one.
                cookie = bytes(COOKIE_BYTES)
                for datagram in (request, control(number, COOKIE, cookie), control(1, HELLO, cookie), control(2, PUSH)):
                    stranger.sendto(datagram, sender)
                while heard[-1] != control(2, UNKNOWN):
                    heard.append(await loop.sock_recv(stranger, 2_000))
            assert set(heard[:-1]) == {request}
            client = await a.connect()
            with pytest.raises(NoRoute, match=rf"cannot be used: .*; no answer at the last direct address of b \({address}\)"):
                await client.connect_to_node("b")
            assert f"last direct address of b ({address})" in " ".join((await client.why("b")).words)

        await start_again(b)
        await client.connect_to_node("b")
        assert (await until_way(client, "b", "direct")).address == address
        await until_way(await b.connect(), "a", "direct")
        assert "signaling_unreachable" in [one["code"] for one in (await a.status())["findings"]]
