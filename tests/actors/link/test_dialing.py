"""Dialing, as far as it can go wrong before a connection stands."""

from __future__ import annotations

import asyncio
import errno
import os
import socket
import ssl
from types import SimpleNamespace
from typing import Any, cast

import pytest

from majula.actors.link.sockets import LinkSocket, SocketOwner, dial


async def test_a_machine_without_sockets_of_that_kind_is_a_reason_and_no_fault(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: Any, **__: Any) -> socket.socket:
        raise OSError(errno.EAFNOSUPPORT, os.strerror(errno.EAFNOSUPPORT))

    owner = cast(SocketOwner, SimpleNamespace(loop=asyncio.get_running_loop()))
    monkeypatch.setattr("majula.actors.link.sockets.socket.socket", refuse)
    reason = await dial(owner, cast(LinkSocket, None), "127.0.0.1:1", context=None)
    monkeypatch.undo()
    assert reason == os.strerror(errno.EAFNOSUPPORT)


async def test_peer_that_closes_the_connection_before_tls_is_a_reason() -> None:
    """The result of `dial` would else say that it is connected."""
    loop = asyncio.get_running_loop()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with socket.create_server(("127.0.0.1", 0)) as listener:

        async def connect(connection: socket.socket, where: Any) -> None:
            await loop.sock_connect(connection, where)
            accepted, _ = listener.accept()
            accepted.close()

        closing = SimpleNamespace(sock_connect=connect, create_connection=loop.create_connection)
        owner = cast(SocketOwner, SimpleNamespace(loop=closing))
        sock = LinkSocket(owner, address="")
        assert await dial(owner, sock, f"127.0.0.1:{listener.getsockname()[1]}", context=context)
