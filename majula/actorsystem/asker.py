"""Send messages to actors, and wait for their answers, without being one."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import Final

from majula.actorsystem.local_endpoint import LocalEndpoint
from majula.errors import DeadlineExceeded, Unavailable
from majula.messages.base import Address, Message

_UNREAD_LIMIT: Final = 10_000


class Asker:
    """The first address of an endpoint, which sends and receives messages.

    Args:
        on_message: called with each message that is no answer to `ask`. Without it, the newest 10,000 of them wait for `receive`.
    """

    def __init__(self, on_message: Callable[[Message, Address], None] | None = None) -> None:
        self._on_message = on_message
        self._unread: asyncio.Queue[tuple[Message, Address]] = asyncio.Queue()
        self._endpoint: LocalEndpoint | None = None
        self.dropped = 0
        """Number of dropped messages."""

    def attach(self, endpoint: LocalEndpoint) -> None:
        """Begin to send and receive."""
        self._endpoint = endpoint
        endpoint.mailboxes[0] = _Inbox(self)

    @property
    def address(self) -> Address:
        """The address for messages that are no answer to `ask`."""
        return self._open().name

    @property
    def is_open(self) -> bool:
        """Whether it has an endpoint that works."""
        return self._endpoint is not None and not self._endpoint.stopped

    def _open(self) -> LocalEndpoint:
        if self._endpoint is None:
            raise RuntimeError("it has no endpoint yet: use an ActorClient inside `async with`")
        return self._endpoint

    def send(self, target: Address, message: Message) -> bool:
        """Queue a message. False: not queued, because the target is gone or its outbox is full."""
        return self._open().send_message(target, 0, message)

    def send_frames(self, target: Address, frames: bytes | list[bytes]) -> bool:
        """Queue an opaque batch; False as for `send`."""
        return self._open().send_frames(target, 0, frames)

    async def ask(self, target: Address, message: Message, timeout_s: float) -> Message:
        """Send a message, and wait for the answer. Each call has its own address for it.

        Raises:
            Unavailable: the target is gone; reported at once.
            DeadlineExceeded: no answer within `timeout_s`.
        """
        endpoint = self._open()
        number = next(endpoint.local_ids)
        waiting = _Answer(endpoint.loop.create_future())
        endpoint.mailboxes[number] = waiting
        try:
            endpoint.send_message(target, number, message)
            async with asyncio.timeout(timeout_s):
                return await waiting.answer
        except TimeoutError:
            raise DeadlineExceeded(f"{target} did not answer {type(message).__name__} within {timeout_s} s") from None
        finally:
            del endpoint.mailboxes[number]

    async def receive(self) -> tuple[Message, Address]:
        """The next message that is no answer to `ask`, and its sender."""
        return await self._unread.get()

    async def messages(self) -> AsyncIterator[tuple[Message, Address]]:
        """Yield from `receive` for ever."""
        while True:
            yield await self._unread.get()

    def _take(self, message: Message, sender: Address) -> None:
        if self._on_message is not None:
            self._on_message(message, sender)
            return
        if self._unread.qsize() >= _UNREAD_LIMIT:
            self._unread.get_nowait()
            self.dropped += 1
        self._unread.put_nowait((message, sender))


class _Inbox:
    """The mailbox for all messages but answers to `ask`."""

    def __init__(self, outside: Asker) -> None:
        self._outside = outside

    def receive(self, message: Message, sender: Address) -> None:
        self._outside._take(message, sender)

    def receive_frames(self, frames: bytes, sender: Address) -> None:
        self._outside.dropped += 1

    def returned(self, message: Message, target: Address) -> None:
        self._outside.dropped += 1

    def writable(self, target: Address) -> None:
        return None


class _Answer:
    """The mailbox for the answer to one `ask`."""

    def __init__(self, answer: asyncio.Future[Message]) -> None:
        self.answer = answer

    def receive(self, message: Message, sender: Address) -> None:
        if not self.answer.done():
            self.answer.set_result(message)

    def receive_frames(self, frames: bytes, sender: Address) -> None:
        return None

    def returned(self, message: Message, target: Address) -> None:
        if not self.answer.done():
            self.answer.set_exception(Unavailable(f"{target} is gone, {type(message).__name__} was not delivered"))

    def writable(self, target: Address) -> None:
        return None
