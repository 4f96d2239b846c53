"""A gateway that asks for tokens, on real sockets of this process: HTTP, the native port by TCP and by a Unix socket."""

from __future__ import annotations

import asyncio
import re
import secrets
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import msgspec

from majula.api.http import HttpTransport
from majula.api.native import NativeTransport
from majula.auth import digest_of, make_token
from majula.auth.book import TokenEntry, encode_entry
from majula.gateway.settings import GatewayLimits, GatewaySettings
from majula.operations import Operation
from tests.local_gateway import LocalGateway
from tests.native_peer import Peer

JSON = "Content-Type: application/json"
SHORTEST: dict[str, Any] = {
    "scopes": ["publish:a"],
    "level": "info",
    "type": "client",
    "change": {},
    "changes": [{"key": "a"}],
    "after": 0,
    "sequence": 1,
    "messages": [{"topic": "a"}],
    "receipts": [],
    "hosts": ["a"],
    "targets": [{"url": "a"}],
    "direction": "upload",
    "invite": "0" * 16,
    "revision": 1,
    "port": 1,
    "line": {},
}
"""The shortest valid value of each field that is not a name."""


def bearer(token: str) -> str:
    """The header that shows it."""
    return f"Authorization: Bearer {token}"


class Guarded:
    """The gateway and where to find it."""

    def __init__(
        self, gateway: LocalGateway, transports: tuple[HttpTransport, NativeTransport], *, port: int, native_port: int, path: str
    ) -> None:
        self.gateway = gateway
        self.http, self.native = transports
        self.port = port
        self.native_port = native_port
        self.path = path
        self._peers: list[Peer] = []

    def token(self, *scopes: str, token_id: str = "tok-1", clients: tuple[str, ...] = ("*",), **more: Any) -> str:
        """A token that is known from now on."""
        token = make_token(secrets.token_bytes(32)).reveal()
        entry = TokenEntry(token_id, scopes, clients, **more)
        self.gateway.switch.accounts.update({digest_of(token): encode_entry(entry)}, ())
        return token

    def revoke(self, token: str) -> None:
        """As the table says it."""
        switch = self.gateway.switch
        switch.tokens.end_sessions(switch.accounts.update({}, [digest_of(token)]).ended, self.gateway.loop.time())
        self.gateway.wake()

    async def peer(self, *, context: ssl.SSLContext | None = None, source: str | None = None) -> Peer:
        """A native client by TCP that has said nothing yet."""
        local = (source, 0) if source is not None else None
        name = "localhost" if context is not None else None
        streams = await asyncio.open_connection(
            "127.0.0.1", self.native_port, ssl=context, server_hostname=name, local_addr=local
        )
        self._peers.append(Peer(*streams))
        return self._peers[-1]

    def close(self) -> None:
        for peer in self._peers:
            peer.writer.close()


@asynccontextmanager
async def serve_guarded(
    directory: Path, *, limits: GatewayLimits | None = None, knows_tokens: bool = True, **more: Any
) -> AsyncIterator[Guarded]:
    """Nothing of it is left at the end, and nothing in it may have crashed.

    Args:
        knows_tokens: the table has come, without any token in it.
        more: of its settings.
    """
    path = str(directory / "native.sock")
    unix = socket.socket(socket.AF_UNIX)
    unix.bind(path)
    listeners = {"http": socket.create_server(("127.0.0.1", 0)), "tcp": socket.create_server(("127.0.0.1", 0)), "unix": unix}
    for listener in listeners.values():
        listener.listen()
        listener.setblocking(False)
    port, native_port = (int(listeners[name].getsockname()[1]) for name in ("http", "tcp"))
    given: dict[str, Any] = {"auth": "token", "limits": limits or GatewayLimits()} | more
    settings = GatewaySettings(port=port, http_socket="http", native_socket="unix", native_tcp_socket="tcp", **given)
    gateway = LocalGateway(settings)
    if knows_tokens:
        gateway.switch.accounts.update({}, ())
    http, native = HttpTransport(), NativeTransport()
    try:
        await http.start(gateway, listeners)
        await native.start(gateway, listeners)
        guarded = Guarded(gateway, (http, native), port=port, native_port=native_port, path=path)
        try:
            yield guarded
        finally:
            guarded.close()
    finally:
        await native.stop()
        await http.stop()
        gateway.close()
        for listener in listeners.values():
            listener.close()
    assert gateway.crashes == []


def shortest_request(operation: Operation) -> dict[str, Any]:
    """The shortest request of an operation."""
    found: dict[str, Any] = {}
    for field in msgspec.structs.fields(operation.request):
        if field.required:
            found[field.encode_name] = SHORTEST.get(field.name, "a")
    for name in re.findall(r"{(\w+)}", operation.path):
        found.setdefault(name, "a")
    if operation.one_of:
        found[operation.one_of[0]] = SHORTEST.get(operation.one_of[0], {})
    return found
