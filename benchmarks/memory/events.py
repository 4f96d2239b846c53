"""The clients of an event: `python -m benchmarks.memory.events ORDER`, where ORDER is JSON.

The process prints a line when it is prepared. After a line on its standard input, it plays the event and closes its connections.
Then it prints how many clients have met each fate.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import sys
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import msgspec

import majula
from benchmarks.memory.sockets import SlowSocket, http_head, http_status, open_ports, text_frame, was_told_why

LARGE = "x" * 900_000
ECHO = b"e"
_DOWNLOAD = b"d"
"""The first byte of a connection to the source says what it wants."""
SERVED = "served"
HELD = "held to the end"
TOLD = "cut and told why"
CUT = "cut without a word"
UNANSWERED = "unanswered"

_TIMEOUT_S = 25.0
_UPLOAD_STALL_S = 7.0  # below `limits.body_stall_s`, after which the node would end the upload anyway
_LAST_BYTES = 1_000
_MESSAGES_PER_PAGE = 3
_ANSWER_S = 3.0
_SLOW_READ_BYTES = 2_048
_SLOW_READ_S = 0.5
_BLOCK = bytes(65_536)
_UPGRADE = (
    "Upgrade: websocket",
    "Connection: Upgrade",
    "Sec-WebSocket-Version: 13",
    "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==",
    "Sec-WebSocket-Protocol: majula.v1.json",
)


class Order(msgspec.Struct, frozen=True, kw_only=True):
    """event: a public method of `Event`. values: retained ones to store first. hold_s: how long the clients stall."""

    event: str
    clients: int
    values: int = 0
    hold_s: float
    port: int
    token_file: str
    tunnel_port: int
    source_port: int


class Event:
    """Each event goes on when the node refuses or cuts off its clients, and counts that in `fates`."""

    def __init__(self, order: Order) -> None:
        self.fates: Counter[str] = Counter()
        self._order = order
        self._token = Path(order.token_file).read_text().strip()

    async def store_values(self) -> None:
        async with self._connect() as client:
            for left in reversed(range(self._order.values)):
                await client.publish(f"state.s{left}", f"{left:0100}", retain=True, ack=left % 100 == 0)

    async def uploads(self) -> None:
        body = msgspec.json.encode({"message": LARGE})
        stall_s = min(self._order.hold_s, _UPLOAD_STALL_S)
        await asyncio.gather(*(self._post("topics/upload/messages", body, stall_s) for _ in range(self._order.clients)))

    async def calls(self) -> None:
        async def answer_slowly(text: str) -> str:
            await asyncio.sleep(min(self._order.hold_s, _ANSWER_S))
            return text

        def note(state: majula.State) -> None:
            if state.name == "disconnected":
                self.fates["cuts of the slow provider"] += 1

        body = msgspec.json.encode({"function": "slow", "arguments": {"text": LARGE}})
        provider = await self._connect(note)
        try:
            await provider.register("slow", answer_slowly, sync=True)
            await asyncio.gather(*(self._post("calls", body, 0.0) for _ in range(self._order.clients)))
        finally:
            await provider.close()

    async def pages(self) -> None:
        async def subscribe(page: SlowSocket, number: int) -> None:
            await self._register(page)
            await page.send(text_frame(method="SUBSCRIBE", topic=f"page.{number}", id="subscribed"))
            await page.read_until(b'"subscribed"')

        publisher = await self._connect()
        async with self._opened(self._order.port, subscribe):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_TIMEOUT_S):
                    for number in list(range(self._order.clients)) * _MESSAGES_PER_PAGE:
                        await self._publish_large(publisher, f"page.{number}")
            await asyncio.sleep(self._order.hold_s / 2)  # the pages have stalled since the first round
        await publisher.close()

    async def dashboards(self) -> None:
        async with self._opened(self._order.port, lambda page, _: self._register(page)) as pages:
            for page in pages:
                with contextlib.suppress(OSError):
                    await page.send(text_frame(method="SUBSCRIBE", topic="state.>", pattern=True, retained=True))
            await self._read_slowly(pages)

    async def downloads(self) -> None:
        async with self._opened(self._order.tunnel_port, lambda reader, _: reader.send(_DOWNLOAD)) as readers:
            await self._read_slowly(readers)

    def _connect(self, on_state: Callable[[majula.State], None] | None = None) -> majula.Client:
        return majula.connect(f"ws://127.0.0.1:{self._order.port}", token=f"file:{self._order.token_file}", on_state=on_state)

    async def _publish_large(self, publisher: majula.Client, topic: str) -> None:
        try:
            await publisher.publish(topic, LARGE, ack=True)
        except majula.MajulaError:
            self.fates["messages refused"] += 1
        else:
            self.fates["messages accepted"] += 1

    async def _post(self, path: str, body: bytes, stall_s: float) -> None:
        headers = ("Content-Type: application/json", f"Content-Length: {len(body)}", "Connection: close")
        with contextlib.closing(SlowSocket()) as request:
            try:
                async with asyncio.timeout(_TIMEOUT_S):
                    with contextlib.suppress(ConnectionError):  # a refusal may come before the body is sent
                        await request.connect(self._order.port)
                        await request.send(http_head(f"POST /majula/v1/{path}", self._order.port, self._token, *headers))
                        await request.send(memoryview(body)[:-_LAST_BYTES])
                        await asyncio.sleep(stall_s)
                        await request.send(body[-_LAST_BYTES:])
                    await request.read_to_end()
            except TimeoutError:
                self.fates[_fate_of_request(request, UNANSWERED)] += 1
            else:
                self.fates[_fate_of_request(request, CUT)] += 1

    async def _register(self, page: SlowSocket) -> None:
        await page.send(http_head("GET /majula/ws", self._order.port, self._token, *_UPGRADE))
        await page.read_until(b"\r\n\r\n")
        if http_status(page.received) != 101:
            raise ConnectionRefusedError
        await page.send(text_frame(method="REGISTER_CLIENT", args={}, id="registered"))
        await page.read_until(b'"registered"')

    @contextlib.asynccontextmanager
    async def _opened(self, port: int, greet: Callable[[SlowSocket, int], Awaitable[None]]) -> AsyncIterator[list[SlowSocket]]:
        """Yield the clients that got in. Afterwards, count which of them the node has cut off, and close all."""
        admitted: list[SlowSocket] = []

        async def enter(client: SlowSocket, number: int) -> None:
            try:
                async with asyncio.timeout(_TIMEOUT_S):
                    await client.connect(port)
                    await greet(client, number)
            except OSError:
                self.fates[_fate_of_request(client, "not admitted")] += 1
            else:
                admitted.append(client)

        with contextlib.ExitStack() as stack:
            clients = [stack.enter_context(contextlib.closing(SlowSocket())) for _ in range(self._order.clients)]
            await asyncio.gather(*(enter(client, number) for number, client in enumerate(clients)))
            yield admitted
            still_open = open_ports(port)
            fates = await asyncio.gather(*(_fate_of_stalled(client, still_open) for client in admitted))
            self.fates.update(fates)

    async def _read_slowly(self, clients: list[SlowSocket]) -> None:
        async def read(client: SlowSocket) -> None:
            with contextlib.suppress(OSError):  # the timeout is one too
                async with asyncio.timeout(self._order.hold_s):
                    while True:
                        await client.read(_SLOW_READ_BYTES)
                        await asyncio.sleep(_SLOW_READ_S)

        await asyncio.gather(*map(read, clients))


def _fate_of_request(request: SlowSocket, without_response: str) -> str:
    status = http_status(request.received)
    if status >= 400:
        return f"refused with {status}"
    return SERVED if status >= 200 and request.received.rstrip().endswith(b"}") else without_response


async def _fate_of_stalled(client: SlowSocket, still_open: set[int]) -> str:
    if client.own_port in still_open:
        return HELD
    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(client.read_to_end(), _ANSWER_S)
    return TOLD if was_told_why(client.received) else CUT


async def _serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """The source behind the tunnel: it sends as fast as it may, or echoes."""
    # A thousand buffers that grow freely would exhaust the memory that the whole machine has for TCP.
    writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, len(_BLOCK))
    with contextlib.closing(writer), contextlib.suppress(OSError):
        is_download = await reader.read(1) == _DOWNLOAD
        while data := (_BLOCK if is_download else await reader.read(len(_BLOCK))):
            writer.write(data)
            await writer.drain()
            await asyncio.sleep(0)  # `drain` need not let the other connections run


async def _play(order: Order) -> None:
    event = Event(order)
    async with await asyncio.start_server(_serve, "127.0.0.1", order.source_port, backlog=4_096):
        await event.store_values()
        print("prepared", flush=True)
        while await asyncio.to_thread(sys.stdin.readline):
            await getattr(event, order.event)()
            print(msgspec.json.encode(event.fates).decode(), flush=True)


if __name__ == "__main__":
    asyncio.run(_play(msgspec.json.decode(sys.argv[1], type=Order)))
