"""The client of nats-py for one connection, with some of its faults mended. Importing this module needs the extra `nats`."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

from nats.aio.client import Client
from nats.aio.msg import Msg
from nats.aio.subscription import Subscription
from nats.errors import Error, SlowConsumerError
from nats.protocol.parser import Parser

from majula.actors.io.waiting import until_first
from majula.api.tls import verifying_context
from majula.nats.headers import read_headers

# Subject, subscription, reply subject, bytes of the headers, bytes in all.
_MESSAGE = re.compile(rb"MSG ([^ ]+) +(\d+) +(?:([^ ]+) +)?()(\d+)")
_MESSAGE_WITH_HEADERS = re.compile(rb"HMSG ([^ ]+) +(\d+) +(?:([^ ]+) +)?(\d+) +(\d+)")


class SingleUseClient(Client):
    """A client that is not used again after its connection.

    Attributes:
        ended: set as soon as the connection is given up.
        is_ending: set when the server announces its end (lame duck mode), and with `ended`.
        retired: set when another connection has replaced this one, and with `ended`.
    """

    def __init__(self) -> None:
        super().__init__()
        self.ended = asyncio.Event()
        self.is_ending = asyncio.Event()
        self.retired = asyncio.Event()
        self._ps = MessageParser(self)

    async def is_confirmed(self) -> bool:
        """Wait until the server has handled all that was sent. False: the connection has ended before."""
        while self.is_connected:
            try:
                await self.flush(timeout=1)
                await self.flush(timeout=1)  # nats-py's PING overtakes what waits in its buffer
            except Error:
                continue
            return True
        return False

    async def stop_interest(self, subscription: Subscription) -> None:
        """The server sends no more, but what is under way still arrives. The PING of nats-py's `drain` would overtake this."""
        await self._send_unsubscribe(subscription._id)

    async def finish(self, subscriptions: Sequence[Subscription]) -> None:
        """End the subscriptions when their callbacks have got all that the server has sent, or the connection has ended."""

        async def drain() -> None:
            with suppress(Error):  # the connection has ended
                for subscription in subscriptions:
                    await self.stop_interest(subscription)
                await self.is_confirmed()
                for subscription in subscriptions:
                    await subscription.drain()  # type: ignore[no-untyped-call]

        if self.is_connected:
            await until_first(drain(), self.ended.wait())

    async def abandon(self, subscriptions: Sequence[Subscription]) -> None:
        """End the subscriptions at once."""
        for subscription in subscriptions:
            with suppress(Error):  # it has ended already, alone or with the connection
                await subscription.unsubscribe()

    async def connect(self, *arguments: Any, **options: Any) -> None:
        with _keeping_cancellation():
            await super().connect(*arguments, **options)

    async def request(self, *arguments: Any, **options: Any) -> Msg:
        with _keeping_cancellation():
            return await super().request(*arguments, **options)

    async def flush(self, *arguments: Any, **options: Any) -> None:
        with _keeping_cancellation():
            await super().flush(*arguments, **options)

    async def _flush_pending(self, force_flush: bool = False) -> Any:
        with _keeping_cancellation():
            return await super()._flush_pending(force_flush)

    async def _process_info(self, info: dict[str, Any], initial_connection: bool = False) -> None:
        """Handle the server's INFO.

        A server may demand TLS at a `nats://` address. nats-py would then make a context of its own.
        """
        if initial_connection and info.get("tls_required") and "tls" not in self.options:
            self.options["tls"] = await asyncio.to_thread(verifying_context)
        if info.get("ldm"):
            self.is_ending.set()
        await super()._process_info(info, initial_connection)

    async def _process_pong(self) -> None:
        """Handle a PONG. nats-py stops reading at the answer to a `flush` that was given up."""
        if self._pongs and self._pongs[0].done():
            self._pongs[0] = asyncio.get_running_loop().create_future()
        await super()._process_pong()

    async def _close(self, status: int, do_cbs: bool = True) -> None:
        """Close at once.

        nats-py first writes all that waits: a frozen server would hold it for ever, and get old messages when it thaws.
        """
        self.ended.set()
        self.is_ending.set()
        self.retired.set()
        self._pending = []
        self._pending_data_size = 0
        if (writer := getattr(self._transport, "_io_writer", None)) is not None:
            writer.transport.abort()
        await super()._close(status, do_cbs)

    async def _process_msg(self, sid: int, subject: bytes, reply: bytes, data: bytes, headers: bytes) -> None:
        """Take a message unless too many wait.

        nats-py bounds the payloads that wait in a subscription, but not their headers. Here each waiting message counts with the
        headers of the new one.
        """
        sub = self._subs.get(sid)
        if headers and sub and 0 < sub._pending_bytes_limit < len(headers) * (sub.pending_msgs + 1):
            await self._error_cb(SlowConsumerError(_readable(subject).decode(), _readable(reply).decode(), sid, sub))
        else:
            await super()._process_msg(sid, subject, reply, data, headers)

    async def _process_headers(self, headers: bytes) -> dict[str, str] | None:
        """Parse headers.

        Servers pass on any bytes as headers. nats-py stops reading at a short block, or a status line that is not UTF-8.
        """
        return (read_headers(headers) or None) if headers else None

    def _build_message(self, sid: int, subject: bytes, reply: bytes, data: bytes, headers: dict[str, str] | None) -> Any:
        """Build a message.

        Servers pass on subjects that are not UTF-8, at which nats-py stops reading. Such bytes become a blank here, which no
        valid subject has.
        """
        if not (subject.isascii() and reply.isascii()):
            subject = _readable(subject)
            reply = _readable(reply)
        return super()._build_message(sid, subject, reply, data, headers)


class MessageParser(Parser):
    """A parser that takes any subject.

    Servers pass on subjects with a carriage return, a form feed or a vertical tab. nats-py splits the line there, and then closes
    the connection or takes a part of the subject for the subscription. So it gets only the lines that are no messages.
    """

    def __init__(self, client: Client) -> None:
        super().__init__(client)
        self.other_lines = Parser(client)

    async def parse(self, data: bytes = b"") -> None:
        buffer = self.buf
        buffer += data
        while (line_end := buffer.find(b"\r\n")) >= 0:
            start = line_end + 2
            found = _MESSAGE_WITH_HEADERS.fullmatch(buffer, 0, line_end) or _MESSAGE.fullmatch(buffer, 0, line_end)
            if found is None:
                line = bytes(buffer[:start])
                del buffer[:start]
                await self.other_lines.parse(line)
                continue
            subject, sid, reply, header_bytes, all_bytes = found.groups(b"")
            middle = start + int(header_bytes or 0)
            end = start + int(all_bytes)
            if len(buffer) < end + 2:
                return
            headers = bytes(buffer[start:middle])
            payload = bytes(buffer[middle:end])
            del buffer[: end + 2]
            await self.nc._process_msg(int(sid), subject, reply, payload, headers)


@contextmanager
def _keeping_cancellation() -> Iterator[None]:
    """Keep a cancellation within the block from getting lost, since nats-py may catch it."""
    task = asyncio.current_task()
    assert task is not None
    before = task.cancelling()
    try:
        yield
    finally:
        if task.cancelling() > before:
            raise asyncio.CancelledError


def _readable(subject: bytes) -> bytes:
    text = subject.decode(errors="replace").encode()
    return subject if text == subject else text.replace("\ufffd".encode(), b" ")
