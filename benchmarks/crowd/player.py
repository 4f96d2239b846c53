"""The plain clients of a crowd: `python -m benchmarks.crowd.player majula|unbatched|follower|nats PORT CLIENTS`.

For each line on its standard input, it prints the `Count` of each client. The clients connect after the first line.
They share the machine with the server, so all but followers count the marks of messages instead of decoding them.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import re
import sys
import time
from abc import ABC, abstractmethod
from functools import lru_cache

import msgspec
import uvloop

from benchmarks.crowd.counts import LOG, MARK, ROOM, Count

_TEXT, _BINARY, _CLOSE, _PING, _PONG = 1, 2, 8, 9, 10  # RFC 6455, 5.2
_LENGTH_BYTES = {126: 2, 127: 8}
_UPGRADE = (
    "GET {path} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
    "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n{headers}\r\n"
)
_MARK = MARK.encode()
_NUMBER = re.compile(_MARK + rb"(\d+)")
_RETRY_S = (1.0, 2.0)


class Connection(asyncio.Protocol, ABC):
    """One WebSocket of one client. A subclass speaks the protocol of a server."""

    path = "/"
    headers = ""

    def __init__(self, port: int, user: int, count: Count) -> None:
        self.closed = asyncio.Event()
        self._port = port
        self._topic = f"user.u{user}.news"
        self._count = count
        self._is_upgraded = False
        self._unread = b""

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        self._transport = transport
        transport.write(_UPGRADE.format(path=self.path, port=self._port, headers=self.headers).encode())

    def connection_lost(self, error: Exception | None) -> None:
        if self._count.subscribed_at:
            self._count.subscribed_at = 0.0
            self._count.cut_off += 1
        self.closed.set()

    def data_received(self, data: bytes) -> None:
        self._unread += data
        if not self._is_upgraded and b"\r\n\r\n" in self._unread:
            self._read_response()
        if self._is_upgraded:
            self._read_frames()

    def _read_response(self) -> None:
        response, _, self._unread = self._unread.partition(b"\r\n\r\n")
        if response.startswith(b"HTTP/1.1 101"):
            self._is_upgraded = True
            self._greet()
        else:
            self._transport.close()

    def _read_frames(self) -> None:
        data = self._unread
        at = 0
        while at + 2 <= len(data):
            size = data[at + 1]
            start = at + 2
            if size in _LENGTH_BYTES:
                start += _LENGTH_BYTES[size]
                size = int.from_bytes(data[at + 2 : start])
            if start + size > len(data):
                break
            opcode = data[at] & 0x0F
            at = start + size
            if opcode == _PING:
                self._send(_PONG, data[start:at])
            elif opcode == _CLOSE:
                self._transport.close()
            else:
                self._read_payload(data[start:at])
        self._unread = data[at:]

    def _count_messages(self, payload: bytes) -> None:
        count = self._count
        if messages := payload.count(_MARK):
            count.received += messages
            count.received_at = time.monotonic()
            if count.first is None and (number := _NUMBER.search(payload)):
                count.first = int(number[1]) - count.dropped

    def _send(self, opcode: int, payload: bytes) -> None:
        """Send less than 64 KiB. A mask of zeros leaves the bytes as they are."""
        size = len(payload)
        length = bytes([0x80 | size]) if size < 126 else bytes([0x80 | 126]) + size.to_bytes(2)
        self._transport.write(bytes([0x80 | opcode]) + length + bytes(4) + payload)

    @abstractmethod
    def _greet(self) -> None: ...

    @abstractmethod
    def _read_payload(self, payload: bytes) -> None: ...


class MajulaConnection(Connection):
    """JSON packages, as in docs/guides/websocket.md. The client asks for BATCH."""

    path = "/majula/ws"
    headers = "Sec-WebSocket-Protocol: majula.v1.json\r\n"
    wants_batches = True

    def _greet(self) -> None:
        self._send_package(method="REGISTER_CLIENT", id="client", args={"batch": self.wants_batches})

    def _read_payload(self, payload: bytes) -> None:
        if self._count.subscribed_at and b'"SLOW"' not in payload and b'"RECONNECT"' not in payload:
            self._count_messages(payload)
            return
        decoded = msgspec.json.decode(payload)
        for package in decoded.get("packages", [decoded]):
            match package:
                case {"method": "ACK", "id": "client"}:
                    self._send_package(method="SUBSCRIBE", topic=self._topic, id="personal")
                    self._send_package(method="SUBSCRIBE", topic="prices.>", pattern=True, id="shared")
                case {"method": "ACK", "id": "shared"}:
                    self._count.subscribed_at = time.monotonic()
                case {"method": "SUB_RESULT"}:
                    self._count_messages(package["args"]["mark"].encode())
                case {"method": "SLOW"}:
                    self._count.dropped += package["dropped_messages"]
                case {"method": "ERROR" | "RECONNECT"}:
                    self._transport.close()
                    return

    def _send_package(self, **fields: object) -> None:
        self._send(_TEXT, msgspec.json.encode(fields))


class UnbatchedConnection(MajulaConnection):
    """The client gets one package in each message."""

    wants_batches = False


class _Entry(msgspec.Struct, gc=False):
    sequence: int


class _Arguments(msgspec.Struct, frozen=True, gc=False):
    messages: tuple[_Entry, ...] = ()
    cursor: str = ""
    gap: bool = False
    error: object = None


class _Package(msgspec.Struct, gc=False):
    """The fields that a follower reads, of all methods."""

    method: str
    id: str = ""
    args: _Arguments = _Arguments()
    result: _Arguments = _Arguments()
    error: str = ""
    dropped_messages: int = 0
    packages: tuple[_Package, ...] = ()


_decode_package = lru_cache(maxsize=64)(msgspec.json.Decoder(_Package).decode)  # most followers get the same bytes


class FollowerConnection(MajulaConnection):
    """The client subscribes to the room, and follows it in the log after the cursor of its earlier connections."""

    def _read_payload(self, payload: bytes) -> None:
        count = self._count
        received = count.received
        decoded = _decode_package(payload)
        for package in decoded.packages or [decoded]:
            match package.method:
                case "SUB_RESULT":
                    count.received += 1
                case "FOLLOWED":
                    self._read_batch(package.args)
                case "ACK" if package.id == "client":
                    self._send_package(method="SUBSCRIBE", topic=ROOM, id="room")
                case "ACK":
                    request = {"name": LOG, "topic": ROOM, "after": count.cursor}
                    self._send_package(method="REQUEST", operation="stores.follow", args=request, id="follow")
                case "REPLY":
                    count.cursor = package.result.cursor
                    count.subscribed_at = time.monotonic()
                case "SLOW":
                    count.dropped += package.dropped_messages
                case "ERROR":
                    self._fail(package.error)
                case "RECONNECT":
                    self._transport.close()
        if count.received > received:
            count.received_at = time.monotonic()

    def _read_batch(self, batch: _Arguments) -> None:
        count = self._count
        for entry in batch.messages:
            if entry.sequence != count.sequence + 1:
                count.out_of_sequence += 1
            count.sequence = entry.sequence
        count.received += len(batch.messages)
        count.cursor = batch.cursor or count.cursor
        if batch.gap:
            count.gaps += 1
        if batch.error:
            self._fail(batch.error)

    def _fail(self, error: object) -> None:
        print(error, file=sys.stderr)  # a scene that does not finish shows the last line
        self._transport.close()


class NatsConnection(Connection):
    """The client protocol of NATS. The answer to a PING confirms the subscriptions before it."""

    def _greet(self) -> None:
        self._send(_BINARY, f'CONNECT {{"verbose":false}}\r\nSUB {self._topic} 1\r\nSUB prices.> 2\r\nPING\r\n'.encode())

    def _read_payload(self, payload: bytes) -> None:
        self._count_messages(payload)
        if not self._count.subscribed_at and b"PONG\r\n" in payload:
            self._count.subscribed_at = time.monotonic()
        if b"PING\r\n" in payload:
            self._send(_BINARY, b"PONG\r\n")


async def _stay_connected(kind: type[Connection], port: int, user: int, count: Count) -> None:
    loop = asyncio.get_running_loop()
    while True:
        with contextlib.suppress(ConnectionError, TimeoutError):  # the server is restarting, or its backlog is full
            _, connection = await loop.create_connection(lambda: kind(port, user, count), "127.0.0.1", port)
            await connection.closed.wait()
        await asyncio.sleep(random.uniform(*_RETRY_S))


async def _play(kind: type[Connection], port: int, clients: int) -> None:
    counts = [Count() for _ in range(clients)]
    requests = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(requests), sys.stdin)
    await requests.readline()
    _print(counts)
    async with asyncio.TaskGroup() as tasks:
        for user, count in enumerate(counts):
            tasks.create_task(_stay_connected(kind, port, user, count))
        async for _ in requests:
            _print(counts)


def _print(counts: list[Count]) -> None:
    print(msgspec.json.encode(counts).decode(), flush=True)


if __name__ == "__main__":
    kinds = {"majula": MajulaConnection, "unbatched": UnbatchedConnection, "follower": FollowerConnection, "nats": NatsConnection}
    uvloop.run(_play(kinds[sys.argv[1]], int(sys.argv[2]), int(sys.argv[3])))
