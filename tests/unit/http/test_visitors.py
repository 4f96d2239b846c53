"""The socket for the node's nginx, at a gateway in this process. With a real nginx: tests/cluster/proxy/test_gateway.py."""

import asyncio
import contextlib
import socket
import tempfile

import pytest

from tests.local_gateway import serve_http


@pytest.mark.parametrize(("visitor", "network"), [("203.0.113.9", "203.0.113.9"), ("2001:db8::9", "20010db800000000/64")])
async def test_reads_of_a_visitor_take_turns_with_those_of_other_addresses(visitor, network):
    with tempfile.TemporaryDirectory() as folder, socket.create_server(f"{folder}/s", family=socket.AF_UNIX) as listener:
        async with serve_http(auth="token", visitor_socket="visitors", takes_visitors=True) as served:
            await served.transport.start(served.gateway, {"visitors": listener})
            reader, writer = await asyncio.open_unix_connection(f"{folder}/s")
            with contextlib.closing(writer):
                # The body never comes, so the connection outlasts its refusal.
                head = f"POST /majula/v1/calls HTTP/1.1\r\nHost: a\r\nX-Real-IP: {visitor}\r\nX-Forwarded-Proto: https\r\n"
                writer.write(f"{head}Content-Length: 9\r\n\r\n".encode())
                assert b" 401 " in await reader.readline()
                (connection,) = served.transport.connections
                assert (connection.address, connection.meter.network) == (visitor, network)
