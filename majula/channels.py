"""A channel layer of Django Channels: `CHANNEL_LAYERS = {"default": {"BACKEND": "majula.channels.ChannelLayer"}}`.

Messages wait in the process that reads them. `send` calls a function of that process, so the sender learns of a full channel.
A group is a topic, to which the processes of its members subscribe. Guide: docs/guides/celery-and-channels.md.
"""

from __future__ import annotations

import _thread
import asyncio
import atexit
import logging
import os
import re
import secrets
import sys
import threading
from collections import defaultdict, deque
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from concurrent.futures import Future
from contextlib import suppress
from contextvars import Context
from functools import partial
from time import monotonic
from typing import Any

import msgspec

import majula
from majula.errors import InvalidRequest, LimitReached, MajulaError, NoProvider, Overloaded, TooLarge, Unavailable
from majula.system.extras import advice_to_install

try:
    from channels.exceptions import ChannelFull, InvalidChannelLayerError, MessageTooLarge
    from channels.layers import BaseChannelLayer
except ModuleNotFoundError as missing:
    advice = advice_to_install("channels")
    raise ModuleNotFoundError(f"majula.channels needs the extra `channels`: {advice}", name=missing.name) from missing

__all__ = ["ChannelLayer"]


_MAX_CHANNELS = 200_000
_GROUP_TOPICS = 8_000  # A client has at most 10,000 subscriptions. Further groups share one to the topics of all groups.
_AT_ONCE = 512  # A client has at most 4,096 open requests, and a subscription with `sync` must be confirmed within 5 s.
_SWEEP_S = 5.0

_log = logging.getLogger("majula.channels")
_loops: dict[int, Future[asyncio.AbstractEventLoop]] = {}  # by pid; no lock, because a fork could inherit a held one
_decode: Callable[[bytes], dict[str, Any]] = msgspec.msgpack.Decoder(dict).decode


class ChannelLayer(BaseChannelLayer):  # type: ignore[misc]  # Channels ships no types
    """The layer, for any thread and event loop. Each process connects at its first use. The arguments are the keys of `CONFIG`.

    Args:
        prefix: the first level of all topics and functions; it keeps applications apart.
        expiry, group_expiry, capacity, channel_capacity: as in Channels' specification.
        connection: `address`, `token` and `trust`, as for `majula.connect`.
    """

    extensions = ["groups", "flush"]  # noqa: RUF012  # the specification asks for a list
    ChannelFull = ChannelFull
    MessageTooLarge = MessageTooLarge

    def __init__(
        self,
        *,
        prefix: str = "asgi",
        expiry: float = 60,
        group_expiry: float = 86_400,
        capacity: int = 100,
        channel_capacity: dict[str | re.Pattern[str], int] | None = None,
        **connection: Any,
    ) -> None:
        if keys := ", ".join(sorted(connection.keys() - {"address", "token", "trust"})):
            raise InvalidChannelLayerError(f"Majula's layer has no setting {keys}: remove it from CONFIG; `address` names a node")
        if not re.fullmatch(r"[A-Za-z0-9_-]{1,20}", prefix):  # with a channel's 99 bytes, within the 128 of a function's name
            raise InvalidChannelLayerError("`prefix` in CONFIG must be 1 to 20 letters, digits, _ and -")
        if not all(isinstance(limit, int | float) and limit > 0 for limit in (expiry, group_expiry, capacity)):
            raise InvalidChannelLayerError("`expiry`, `group_expiry` and `capacity` in CONFIG must be numbers above 0")
        super().__init__(expiry, capacity, self.compile_capacities(channel_capacity or {}))
        self.prefix = prefix
        self.group_expiry = group_expiry
        self._connect = lambda **more: majula.connect(**connection, **more)  # the repr of a `partial` would show the token
        self._sessions: dict[int, _Session] = {}  # by pid

    async def new_channel(self, prefix: str = "specific") -> str:
        """Return a channel that only this process reads. It keeps its groups at least as long as the calling task runs."""
        return await self._run(_Session.new_channel, prefix, asyncio.current_task())

    async def send(self, channel: str, message: dict[str, Any]) -> None:
        """Return when a reader's process has the message. Without a reader, it waits in this process, and that is logged."""
        self.require_valid_channel_name(channel)
        await self._run(_Session.send, channel, _encode(message))

    async def receive(self, channel: str) -> dict[str, Any]:
        """Return the next message. Cancelling loses none."""
        self.require_valid_channel_name(channel)
        session = self._sessions.get(os.getpid())
        buffer = session.buffers.get(channel) if session else None
        while buffer is None or (data := await buffer.read()) is None:
            buffer = await self._run(_Session.open, channel)
        return _decode(data)

    async def group_add(self, group: str, channel: str) -> None:
        """Return when the channel gets what any reachable node sends to the group."""
        await self._run(_Session.set_member, group, channel, True)

    async def group_discard(self, group: str, channel: str) -> None:
        """Remove the channel from the group, if it is a member."""
        await self._run(_Session.set_member, group, channel, False)

    async def group_send(self, group: str, message: dict[str, Any]) -> None:
        """Return when the node has the message. Raises `ConnectionLost` while the node is down."""
        self.require_valid_group_name(group)
        await self._run(_Session.publish, group, _encode(message))

    async def flush(self) -> None:
        """Forget the messages and memberships that this process holds."""
        await self._run(_Session.flush)

    async def close(self) -> None:
        """Disconnect, which ends the channels of this process. The next use connects again."""
        if session := self._sessions.get(os.getpid()):
            await asyncio.wrap_future(_submit(session.client.close()))

    async def _run[T](self, method: Callable[..., Awaitable[T]], *arguments: object) -> T:
        async def connected() -> T:
            session = self._sessions.get(os.getpid())
            if session is None or session.is_closed:
                session = self._sessions[os.getpid()] = _Session(self, self._connect)
            await asyncio.shield(session.connecting)
            return await method(session, *arguments)

        try:
            return await asyncio.wrap_future(_submit(connected()))
        except TooLarge as error:
            raise MessageTooLarge(str(error)) from None


class _Buffer:
    """The messages of a channel in this process. `read` runs in the reader's loop, so no message is ever between two loops."""

    def __init__(self, on_expired: Callable[[], None]) -> None:
        self.messages: deque[tuple[float, bytes]] = deque()  # each with the time at which it expires
        self.readers: dict[asyncio.Event, asyncio.AbstractEventLoop] = {}
        self.consumer: asyncio.Task[Any] | None = None  # the caller of `new_channel`
        self.forwarding: asyncio.Task[None] | None = None  # it brings the messages to a reader in another process
        self.is_offering = False  # `forwarding` has taken a message out, and may put it back
        self.is_open = False  # this process reads the channel
        self._was_read_by_consumer = False  # so the end of that task is the end of the channel
        self._has_expired = False  # a message, since the last read
        self._on_expired = on_expired
        self._read_at = monotonic()
        self._lock = threading.Lock()

    async def read(self) -> bytes | None:
        """The next message, or None if the channel is not open."""
        self._was_read_by_consumer = self._has_consumer()
        self._has_expired = False
        changed = asyncio.Event()
        self.readers[changed] = asyncio.get_running_loop()
        try:
            while self.is_open:
                if message := self.pop():
                    return message[1]
                await changed.wait()
                changed.clear()
            return None
        finally:
            self._read_at = monotonic()
            del self.readers[changed]

    def pop(self) -> tuple[float, bytes] | None:
        self.drop_expired()
        with self._lock:
            return self.messages.popleft() if self.messages else None

    def drop_expired(self) -> None:
        with self._lock:
            while self.messages and self.messages[0][0] <= monotonic():
                self.messages.popleft()
                self._has_expired = True
                self._on_expired()

    def clear(self) -> None:
        """Drop all messages, also one that is being forwarded."""
        if self.forwarding:
            self.forwarding.cancel()
            self.forwarding = None
            self.is_offering = False
        with self._lock:
            self.messages.clear()

    def is_abandoned(self, expiry_s: float, *, is_member: bool) -> bool:
        """Channels does not tell a layer that a consumer has ended, and a cancelled `receive` may be a mere timeout."""
        is_in_use = self.readers or self.forwarding or self._has_consumer() or monotonic() < self._read_at + expiry_s
        return not is_in_use and (self._was_read_by_consumer or self._has_expired or not (is_member or self.messages))

    def _has_consumer(self) -> bool:
        return self.consumer is not None and not self.consumer.done()


class _Session:
    """The client, channels and groups of one process. It runs in the loop of `_submit`."""

    def __init__(self, layer: ChannelLayer, connect: Callable[..., majula.Client]) -> None:
        self.buffers: dict[str, _Buffer] = {}
        self.is_closed = False
        self._layer = layer
        self._id = secrets.token_hex(12)
        self._members: dict[str, dict[str, float]] = {}  # by group and channel: when the membership expires
        self._topics: dict[str, str] = {}  # by group: the topic or pattern that brings its messages
        self._entries: dict[str, asyncio.Task[Any]] = {}  # by function or topic: the task that makes it known
        self._warned_at: dict[str, float] = {}
        self._publishing = asyncio.Semaphore(_AT_ONCE)
        self._announcing = asyncio.Semaphore(_AT_ONCE)
        self.client = connect(on_state=self._note_state, concurrency=_MAX_CHANNELS)
        self.connecting = asyncio.ensure_future(self.client)
        self._sweeping = asyncio.create_task(self._sweep())
        atexit.register(self._close_at_exit, os.getpid())

    # --- channels

    async def new_channel(self, prefix: str, consumer: asyncio.Task[Any] | None) -> str:
        channel = f"{prefix}.{self._id}!{secrets.token_hex(8)}"
        self._layer.require_valid_channel_name(channel)
        (await self.open(channel)).consumer = consumer
        return channel

    async def open(self, channel: str) -> _Buffer:
        functions: dict[str, Callable[..., Any]] = {self._function(channel): self._accept}
        if _owner(channel) == self._id:
            functions[f"{self._layer.prefix}.member.{self._id}"] = self.set_member
        elif "!" in channel:
            raise InvalidRequest(f"{channel} belongs to another process, or to a closed connection; use `new_channel`")
        buffer = self._buffer(channel)  # If the caller is cancelled, the sweep withdraws the function with this buffer.
        for name, function in functions.items():
            await self._announce(name, partial(self.client.register, name, function))
        buffer.is_open = self.buffers.get(channel) is buffer
        return buffer

    async def send(self, channel: str, data: bytes) -> None:
        is_held = channel in self.buffers and self.buffers[channel].forwarding
        was_accepted = None if is_held else await self._call_reader(channel, data)
        if was_accepted is None:
            self._warn("channel.no_reader", channel, "the message waits in this process until it expires")
            was_accepted = self._accept(channel, data)
        if not was_accepted:
            raise ChannelFull(channel)

    def _function(self, channel: str) -> str:
        return f"{self._layer.prefix}.process.{_owner(channel)}" if "!" in channel else f"{self._layer.prefix}.channel.{channel}"

    async def _call_reader(self, channel: str, data: bytes) -> bool | None:
        """Whether the channel had room, or None if no reader has got the call."""
        try:
            return bool(await self.client.call(self._function(channel), {"channel": channel, "data": data}))
        except MajulaError as error:
            if isinstance(error, NoProvider | Overloaded) or error.detail.get("is_away"):
                return None
            raise

    def _accept(self, channel: str, data: bytes) -> bool:
        """Take a message for a channel of Django Channels. False: the channel is full."""
        _decode(data)  # A malformed message must fail here, and not in the consumer.
        had_room = self._put(channel, data)
        _wake([self.buffers[channel]])
        return had_room

    def _buffer(self, channel: str) -> _Buffer:
        if channel not in self.buffers:
            if len(self.buffers) >= _MAX_CHANNELS:
                raise LimitReached(f"{channel} is refused: a process has at most {_MAX_CHANNELS} channels")
            self.buffers[channel] = _Buffer(partial(self._warn, "message.expired", channel, "nobody has read it in time"))
        return self.buffers[channel]

    def _put(self, channel: str, data: bytes) -> bool:
        buffer = self._buffer(channel)
        buffer.drop_expired()
        held = len(buffer.messages)
        if buffer.is_offering:
            held += 1
        if held >= self._layer.get_capacity(channel):
            return False
        buffer.messages.append((monotonic() + self._layer.expiry, data))
        if not (buffer.forwarding or self._reads(channel)):
            buffer.forwarding = asyncio.create_task(self._forward(channel, buffer))
        return True

    def _reads(self, channel: str) -> bool:
        return self._function(channel) in self._entries

    async def _forward(self, channel: str, buffer: _Buffer) -> None:
        pause_s = 0.05  # It grows, because programs also send to channels that ended long ago.
        while not self._reads(channel) and (message := buffer.pop()):
            buffer.is_offering = True
            try:
                is_gone = self.client.state.name == "connected" and await self._call_reader(channel, message[1])
            except MajulaError as error:
                self._warn("message.unconfirmed", channel, f"it may have arrived, so it is not sent again: {error}")
                is_gone = True
            buffer.is_offering = False
            if not is_gone:
                buffer.messages.appendleft(message)
                _wake([buffer])
                await asyncio.sleep(pause_s := min(2 * pause_s, _SWEEP_S))
        buffer.forwarding = None

    # --- groups

    async def set_member(self, group: str, channel: str, is_member: bool) -> None:
        """Add a channel of Django Channels to a group, or remove it."""
        self._layer.require_valid_group_name(group)
        self._layer.require_valid_channel_name(channel)
        if _owner(channel) not in (None, self._id):
            arguments = {"group": group, "channel": channel, "is_member": is_member}
            try:
                await self.client.call(f"{self._layer.prefix}.member.{_owner(channel)}", arguments, timeout_s=30)
            except NoProvider:
                if is_member:
                    raise NoProvider(f"{channel} cannot join {group}: its process has ended or is unreachable") from None
                self._warn("group.discard_unconfirmed", channel, "its process has ended or is unreachable")
        elif is_member:
            self._buffer(channel)
            self._members.setdefault(group, {})[channel] = monotonic() + self._layer.group_expiry
            topic = self._topics.setdefault(group, self._topic(group if len(self._topics) < _GROUP_TOPICS else ">"))
            try:
                await self._announce(topic, partial(self.client.subscribe, topic, partial(self._fan_out, topic)))
            except MajulaError:
                self._members.get(group, {}).pop(channel, None)  # or it would become a member when another channel joins
                raise
        else:
            self._members.get(group, {}).pop(channel, None)

    async def publish(self, group: str, data: bytes) -> None:
        async with self._publishing:
            await self.client.publish(self._topic(group), data, ack=True)

    def _topic(self, group: str) -> str:
        return f"{self._layer.prefix}.group.{group}"

    def _fan_out(self, subscribed: str, message: majula.Message) -> None:
        group = message.topic.removeprefix(self._topic(""))
        if self._topics.get(group) == subscribed:
            _decode(message.data)  # as in `_accept`
            now = monotonic()
            channels = [channel for channel, expires_at in self._members[group].items() if expires_at > now]
            for channel in channels:
                if not self._put(channel, message.data):
                    self._warn("message.over_capacity", channel, "a member of a group is full; raise `capacity`, or read faster")
            _wake(self.buffers[channel] for channel in channels)

    # --- the session

    async def _announce(self, name: str, request: Callable[..., Awaitable[object]]) -> None:
        """Register or subscribe once. All callers wait for that one request, and the next one repeats it if it has failed."""

        async def everywhere() -> object:
            async with self._announcing:
                try:
                    return await request(sync=True)
                except Unavailable:  # One stalled link must not keep every WebSocket of this node from connecting.
                    self._warn("mesh.unconfirmed", name, "what a node sends is lost until it learns of this entry")
                    return await request()

        task = self._entries.get(name)
        if task is None or (task.done() and task.exception()):
            task = self._entries[name] = asyncio.create_task(everywhere())
        await asyncio.shield(task)

    async def _sweep(self) -> None:
        while True:
            await asyncio.sleep(min(_SWEEP_S, self._layer.expiry, self._layer.group_expiry))
            joined = set[str]().union(*self._members.values())
            now = monotonic()
            for channel, buffer in list(self.buffers.items()):
                buffer.drop_expired()
                if buffer.is_abandoned(self._layer.expiry, is_member="!" in channel and channel in joined):
                    self._end(channel)
            for group, members in list(self._members.items()):
                for channel, expires_at in list(members.items()):
                    if expires_at <= now or ("!" in channel and channel not in self.buffers):  # a normal one is read elsewhere
                        del members[channel]
                if not members:
                    del self._members[group], self._topics[group]
            wanted = {*self._topics.values(), *map(self._function, self.buffers), f"{self._layer.prefix}.member.{self._id}"}
            unwanted = [name for name, task in self._entries.items() if task.done() and name not in wanted]
            await asyncio.gather(*(self._withdraw(name, self._entries.pop(name)) for name in unwanted))

    async def _withdraw(self, name: str, entry: asyncio.Task[Any]) -> None:
        with suppress(MajulaError):  # the request has failed, or the entry has ended with the connection
            subscription = entry.result()  # None for a function
            await (subscription.unsubscribe() if subscription else self.client.unregister(name))

    def _end(self, channel: str) -> None:
        buffer = self.buffers.pop(channel)
        buffer.is_open = False
        if buffer.forwarding:
            self._warn("message.unsent", channel, "the layer was closed while it waited for a reader")
        buffer.clear()
        _wake([buffer])

    async def flush(self) -> None:
        self._members.clear()
        self._topics.clear()
        for buffer in self.buffers.values():
            buffer.clear()

    def _close_at_exit(self, pid: int) -> None:
        if os.getpid() == pid:
            with suppress(TimeoutError):
                _submit(self.client.close()).result(_SWEEP_S)

    def _note_state(self, state: majula.State) -> None:
        if state.name == "slow":
            self._warn("message.lost", "", "this process was too slow for its groups, or a node or a link has failed")
        elif state.name == "disconnected" and self.connecting.done():
            self._warn("node.disconnected", self.client.node_id, "messages to groups are lost until the connection is back")
        elif state.name == "closed":
            self.is_closed = True
            atexit.unregister(self._close_at_exit)
            self._sweeping.cancel()
            for channel in list(self.buffers):
                self._end(channel)

    def _warn(self, event: str, name: str, reason: str) -> None:
        """Log each kind of event at most once in 5 s."""
        if event not in self._warned_at or monotonic() > self._warned_at[event] + _SWEEP_S:
            self._warned_at[event] = monotonic()
            _log.warning("%s name=%s: %s", event, name, reason)


def _submit[T](work: Coroutine[Any, Any, T]) -> Future[T]:
    """Run `work` in the one event loop of this process's clients. `async_to_sync` closes its own loop after each call."""
    new: Future[asyncio.AbstractEventLoop] = Future()
    loop = _loops.setdefault(os.getpid(), new)
    if loop is new:
        gevent = sys.modules.get("gevent.monkey")  # its threads are greenlets, which would all see this loop as their own
        start = gevent.get_original("_thread", "start_new_thread") if gevent else _thread.start_new_thread
        start(_run_loop, (new,))
    # An empty context, so that the client does not keep the variables of the request that came first.
    return Context().run(asyncio.run_coroutine_threadsafe, work, loop.result())


def _run_loop(started: Future[asyncio.AbstractEventLoop]) -> None:
    started.set_result(loop := asyncio.new_event_loop())
    loop.run_forever()


def _wake(buffers: Iterable[_Buffer]) -> None:
    """Wake their readers with one call for each event loop, because a group may have thousands."""
    events = defaultdict(list)
    for buffer in buffers:
        for event, loop in buffer.readers.copy().items():
            events[loop].append(event)
    for loop, waiting in events.items():
        with suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(_set_all, waiting)


def _set_all(events: list[asyncio.Event]) -> None:
    for event in events:
        event.set()


def _owner(channel: str) -> str | None:
    """The id of the session that reads a process-specific channel, or None for a normal channel."""
    return channel.partition("!")[0].rpartition(".")[2] if "!" in channel else None


def _encode(message: dict[str, Any]) -> bytes:
    if not isinstance(message, dict):
        raise TypeError(f"a message is a dict, not {type(message).__name__}")
    return msgspec.msgpack.encode(message, enc_hook=_plain_text)


def _plain_text(value: object) -> str:
    if isinstance(value, str):  # Django's templates render to a subclass
        return str.__str__(value)
    raise TypeError(f"a message cannot contain {type(value).__name__}")
