"""Input that costs a server much and says nothing, and a client that sends it to a listener of the test."""

from __future__ import annotations

import asyncio
import contextlib
import hmac
import ssl
from pathlib import Path

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from tests.local_gateway import client_frame

FLOOD_BYTES = 400_000
"""More than any budget."""

UPGRADE = (
    b"GET /ws HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
    b"Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Extensions: permessage-deflate\r\n\r\n"
)
PING = client_frame(0x9, b"")


def many(unit: bytes) -> bytes:
    return unit * (FLOOD_BYTES // len(unit))


def chunked(path: str, *headers: str) -> bytes:
    """The head of a request whose body comes in chunks."""
    lines = (f"POST {path} HTTP/1.1", "Host: localhost", "Content-Type: application/json", "Transfer-Encoding: chunked", *headers)
    return "\r\n".join([*lines, "", ""]).encode()


async def until_closed(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, sent: bytes) -> bytes:
    """Send, and return what comes until the server ends the connection."""
    answer = b""
    writer.write(sent)
    try:
        async with asyncio.timeout(30):
            with contextlib.suppress(ConnectionError):
                while data := await reader.read(65_536):
                    answer += data
    finally:
        writer.transport.abort()
    return answer


async def key_updates(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, folder: Path) -> bytes:
    """Make a handshake of TLS 1.3. Returns valid records that only change the key (RFC 8446, 4.6.3); `ssl` cannot send them."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.keylog_filename = str(log := folder / "keys.log")
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    tls = context.wrap_bio(incoming, outgoing)
    while tls.version() is None:
        with contextlib.suppress(ssl.SSLWantReadError):
            tls.do_handshake()
        writer.write(outgoing.read())
        if tls.version() is None:
            incoming.write(await reader.readexactly(1) + await reader.read(65_536))
    assert (tls.cipher() or ("",))[0] == "TLS_AES_256_GCM_SHA384"
    secret = bytes.fromhex([line for line in log.read_text().splitlines() if "CLIENT_TRAFFIC_SECRET_0" in line][-1].split()[2])
    header, records = b"\x17\3\3\0\x16", []
    for _ in range(FLOOD_BYTES // 27):
        sealed = AESGCM(_expand(secret, b"key", 32)).encrypt(_expand(secret, b"iv", 12), b"\x18\0\0\1\0\x16", header)
        records.append(header + sealed)
        secret = _expand(secret, b"traffic upd", 48)
    return b"".join(records)


def _expand(secret: bytes, label: bytes, size: int) -> bytes:
    """HKDF-Expand-Label (RFC 8446, 7.1), for one block."""
    return hmac.digest(secret, bytes((0, size, 6 + len(label))) + b"tls13 " + label + b"\0\1", "sha384")[:size]
