"""A channel layer of Django Channels: `CHANNEL_LAYERS = {"default": {"BACKEND": "majula.channels.ChannelLayer"}}`.

It needs the extra `channels`. Messages wait in the process that reads them. `send` calls a function of that process, so the
sender learns of a full channel. A group is a topic, to which the processes of its members subscribe.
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
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from contextvars import Context
from functools import partial
from time import monotonic
from typing import Any, TypeVar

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

T = TypeVar("T")

_log = logging.getLogger("majula.channels")
_loops: dict[int, Future[asyncio.AbstractEventLoop]] = {}  # by pid; no lock, because a fork could inherit a held one

_MAX_NAMES = 200_000  # in each table of a process: channels, groups, channels without a reader
_GROUP_TOPICS = 8_000  # A client has at most 10,000 subscriptions. Further groups share one to the topics of all groups.
_AT_ONCE = 512  # A client has at most 4,096 open requests, and a subscription with `sync` must be confirmed within 5 s.
_SWEEP_S = 5.0
_RETRY_FIRST_S, _RETRY_LIMIT_S = 0.05, 5.0  # The pauses grow, because programs also send to channels that ended long ago.

_WARNINGS = {
    "channel.no_reader": "no reachable process reads the channel; the message waits in this process until it expires",
    "group.discard_unconfirmed": "the process of the channel has ended or is unreachable",
    "mesh.unconfirmed": "a node has not confirmed this entry; what it sends is lost until it learns of it",
    "message.expired": "nobody has read the message in time",
    "message.lost": "this process was too slow for its groups, or a node or a link has failed",
    "message.over_capacity": "a member of a group is full; raise `capacity`, or read faster",
    "message.unconfirmed": "the reader has not confirmed a message that had waited for it",
    "message.unsent": "the layer was closed while the message waited for a reader",
    "node.disconnected": "messages to groups are lost until the connection is back",
}


class ChannelLayer(BaseChannelLayer):  # type: ignore[misc]  # Channels ships no types
    """The layer, for any thread and event loop. Each process connects at its first use. The arguments are the keys of `CONFIG`.

    Args:
        address, token, trust: as for `majula.connect`.
        prefix: the first level of all topics and functions; it keeps applications apart.
        expiry, group_expiry, capacity, channel_capacity: as in Channels' specification.
    """

    extensions = ["groups", "flush"]  # noqa: RUF012  # the specification asks for a list
    ChannelFull, MessageTooLarge = ChannelFull, MessageTooLarge

    def __init__(
        self,
        *,
        address: str | Sequence[str] | None = None,
        token: str | Callable[[], Any] | None = None,
        trust: majula.Trust | None = None,
        prefix: str = "asgi",
        expiry: float = 60,
        group_expiry: float = 86_400,
        capacity: int = 100,
        channel_capacity: Mapping[str | re.Pattern[str], int] | None = None,
        **unknown: object,
    ) -> None:
        if unknown:
            keys = ", ".join(unknown)
            raise InvalidChannelLayerError(f"Majula's layer has no setting {keys}: remove it from CONFIG; `address` names a node")
        if not re.fullmatch(r"[A-Za-z0-9_-]{1,20}", prefix):  # with a channel's 99 bytes, within the 128 of a function's name
            raise InvalidChannelLayerError("`prefix` in CONFIG must be 1 to 20 letters, digits, _ and -")
        if not all(isinstance(limit, int | float) and limit > 0 for limit in (expiry, group_expiry, capacity)):
            raise InvalidChannelLayerError("`expiry`, `group_expiry` and `capacity` in CONFIG must be numbers above 0")
        super().__init__(expiry, capacity, self.compile_capacities(channel_capacity or {}))
        self.prefix, self.group_expiry = prefix, group_expiry
        # Not `partial`, whose repr would show the token.
        self._connect = lambda **more: majula.connect(address, token=token, trust=trust, **more)
        self._sessions: dict[int, _Session] = {}  # by pid

    async def new_channel(self, prefix: str = "specific") -> str:
        """Return a channel that only this process reads. It keeps its groups at least as long as the calling task runs."""
        consumer = asyncio.current_task()
        return await self._run(lambda session: session.new_channel(prefix, consumer))

    async def send(self, channel: str, message: dict[str, Any]) -> None:
        """Return when a reader's process has the message. While there is none, it waits in this process, and that is logged."""
        self.require_valid_channel_name(channel)
        data = _encode(message)
        await self._run(lambda session: session.send(channel, data))

    async def receive(self, channel: str) -> dict[str, Any]:
        """Return the next message. Cancelling loses none."""
        self.require_valid_channel_name(channel)
        session = self._sessions.get(os.getpid())
        inbox = session.inboxes.get(channel) if session else None
        while inbox is None or (data := await inbox.take()) is None:
            inbox = await self._run(lambda session: session.open(channel))
        return _decode(data)

    async def group_add(self, group: str, channel: str) -> None:
        """Return when the channel gets what any reachable node sends to the group."""
        await self._set_member(group, channel, is_member=True)

    async def group_discard(self, group: str, channel: str) -> None:
        """Remove the channel from the group, if it is a member."""
        await self._set_member(group, channel, is_member=False)

    async def group_send(self, group: str, message: dict[str, Any]) -> None:
        """Return when the node has the message. Raises `ConnectionLost` while the node is down."""
        self.require_valid_group_name(group)
        data = _encode(message)
        await self._run(lambda session: session.publish(group, data))

    async def flush(self) -> None:
        """Forget the messages and memberships that this process holds."""
        await self._run(_Session.flush)

    async def close(self) -> None:
        """Disconnect, which ends the channels of this process. The next use connects again."""
        if session := self._sessions.get(os.getpid()):
            await asyncio.wrap_future(_submit(session.close))

    async def _set_member(self, group: str, channel: str, *, is_member: bool) -> None:
        self.require_valid_group_name(group)
        self.require_valid_channel_name(channel)
        await self._run(lambda session: session.set_member(group, channel, is_member))

    async def _run(self, work: Callable[[_Session], Awaitable[T]]) -> T:
        async def connected() -> T:
            session = self._sessions.get(os.getpid())
            if session is None or session.is_closed:
                session = self._sessions[os.getpid()] = _Session(self, self._connect)
            await asyncio.shield(session.connecting)
            return await work(session)

        try:
            return await asyncio.wrap_future(_submit(connected))
        except TooLarge as error:
            raise MessageTooLarge(str(error)) from None


class _Inbox:
    """The unread messages of a channel. `take` runs in the reader's event loop, so no message is ever between two loops."""

    def __init__(self) -> None:
        self.messages: deque[tuple[float, bytes]] = deque()  # each with the time at which it expires
        self.waiters: set[asyncio.Future[None]] = set()
        self.consumer: asyncio.Task[Any] | None = None  # the caller of `new_channel`
        self.is_open = False  # senders can reach it
        self.expired = 0  # messages since the last sweep
        self._read_at = monotonic()
        self._was_read_by_consumer = False
        self._lock = threading.Lock()

    async def take(self) -> bytes | None:
        """The next message, or None if the inbox is not open."""
        self._was_read_by_consumer = self.consumer is not None and not self.consumer.done()
        while True:
            waiter = asyncio.get_running_loop().create_future()
            self.waiters.add(waiter)  # before the check, because the client's thread may add a message at any time
            try:
                self.expire()
                with self._lock:
                    if not self.is_open:
                        return None
                    if self.messages:
                        return self.messages.popleft()[1]
                await waiter
            finally:
                self._read_at = monotonic()
                self.waiters.discard(waiter)

    def expire(self) -> None:
        with self._lock:
            while self.messages and self.messages[0][0] <= monotonic():
                self.messages.popleft()
                self.expired += 1

    def clear(self) -> None:
        with self._lock:
            self.messages.clear()

    def is_abandoned(self, expiry_s: float, *, is_member: bool) -> bool:
        """Channels does not tell a layer that a consumer has ended, and a cancelled `receive` may be a mere timeout."""
        if self.waiters or monotonic() < self._read_at + expiry_s:
            return False
        if not is_member and not self.messages:
            return True
        if self.consumer is not None and not self.consumer.done():
            return False
        return self._was_read_by_consumer or self.expired > 0


class _Session:
    """The client, channels and groups of one process. It runs in the loop of `_submit`."""

    def __init__(self, layer: ChannelLayer, connect: Callable[..., majula.Client]) -> None:
        self.inboxes: dict[str, _Inbox] = {}
        self.is_closed = False
        self._layer, self._id, self._pid = layer, secrets.token_hex(12), os.getpid()
        self._outboxes: dict[str, deque[tuple[float, bytes]]] = {}  # by channel: messages that wait for a reader
        self._members: dict[str, dict[str, float]] = {}  # by group and channel: when the membership expires
        self._topics: dict[str, str] = {}  # by group: the topic or pattern that brings its messages
        self._entries: dict[str, asyncio.Task[Any]] = {}  # by function or topic: the task that makes it known
        self._warnings: dict[str, tuple[str, int]] = {}  # by recent event: the last name, and the count that is not logged yet
        self._publishing, self._announcing = asyncio.Semaphore(_AT_ONCE), asyncio.Semaphore(_AT_ONCE)
        self._client = connect(on_state=self._note_state, concurrency=_MAX_NAMES)
        self.connecting = asyncio.ensure_future(self._client)
        self._tasks: set[asyncio.Task[None]] = set()
        self._spawn(self._sweep_forever())
        atexit.register(self._close_at_exit)

    # --- channels

    async def new_channel(self, prefix: str, consumer: asyncio.Task[Any] | None) -> str:
        channel = f"{prefix}.{self._id}!{secrets.token_hex(8)}"
        self._layer.require_valid_channel_name(channel)
        (await self.open(channel)).consumer = consumer
        return channel

    async def open(self, channel: str) -> _Inbox:
        functions: dict[str, Callable[..., Any]] = {self._function(channel): self._accept}
        if _owner(channel) == self._id:
            functions[f"{self._layer.prefix}.member.{self._id}"] = self.set_member
        elif "!" in channel:
            raise InvalidRequest(f"{channel} belongs to another process, or to a closed connection; use `new_channel`")
        inbox = self._inbox(channel)  # If the caller is cancelled, the sweep withdraws the function with this inbox.
        for name, function in functions.items():
            await self._announce(name, partial(self._client.register, name, function))
        inbox.is_open = self.inboxes.get(channel) is inbox
        return inbox

    async def send(self, channel: str, data: bytes) -> None:
        was_accepted = None if channel in self._outboxes else await self._call_reader(channel, data)
        if was_accepted is None:
            was_accepted = self._hold(channel, data)
            if was_accepted:
                self._warn("channel.no_reader", channel)
        if not was_accepted:
            raise ChannelFull(channel)

    def _function(self, channel: str) -> str:
        return f"{self._layer.prefix}.process.{_owner(channel)}" if "!" in channel else f"{self._layer.prefix}.channel.{channel}"

    async def _call_reader(self, channel: str, data: bytes) -> bool | None:
        """Whether the channel had room, or None if no reader has got the call."""
        try:
            return bool(await self._client.call(self._function(channel), {"channel": channel, "data": data}))
        except MajulaError as error:
            if isinstance(error, NoProvider | Overloaded) or error.detail.get("is_away"):
                return None
            raise

    def _accept(self, channel: str, data: bytes) -> bool:
        """Take a message for a channel of Django Channels. False: the channel is full."""
        _decode(data)  # A malformed message must fail here, and not in the consumer.
        inbox = self._inbox(channel)
        had_room = self._put(channel, inbox.messages, data)
        _wake([inbox])
        return had_room

    def _inbox(self, channel: str) -> _Inbox:
        return _entry(self.inboxes, channel, _Inbox)

    def _put(self, channel: str, messages: deque[tuple[float, bytes]], data: bytes) -> bool:
        if inbox := self.inboxes.get(channel):
            inbox.expire()
        has_room: bool = len(messages) < self._layer.get_capacity(channel)
        if has_room:
            messages.append((monotonic() + self._layer.expiry, data))
        return has_room

    def _hold(self, channel: str, data: bytes) -> bool:
        is_new = channel not in self._outboxes
        outbox = _entry(self._outboxes, channel, deque)
        if is_new:
            self._spawn(self._forward(channel, outbox))
        return self._put(channel, outbox, data)

    async def _forward(self, channel: str, outbox: deque[tuple[float, bytes]]) -> None:
        pause_s = _RETRY_FIRST_S
        while outbox:
            expires_at, data = first = outbox[0]
            try:
                if expires_at <= monotonic():
                    self._warn("message.expired", channel)
                elif self._client.state.name != "connected" or not await self._call_reader(channel, data):
                    await asyncio.sleep(min(pause_s, expires_at - monotonic()))
                    pause_s = min(2 * pause_s, _RETRY_LIMIT_S)
                    continue
                else:
                    pause_s = _RETRY_FIRST_S
            except MajulaError:
                self._warn("message.unconfirmed", channel)  # It may have arrived, so it is not sent again.
            if outbox and outbox[0] is first:  # `flush` may have emptied it
                outbox.popleft()
        del self._outboxes[channel]

    # --- groups

    async def set_member(self, group: str, channel: str, is_member: bool) -> None:
        """Add a channel of Django Channels to a group, or remove it."""
        if _owner(channel) not in (None, self._id):
            arguments = {"group": group, "channel": channel, "is_member": is_member}
            try:
                await self._client.call(f"{self._layer.prefix}.member.{_owner(channel)}", arguments, timeout_s=30)
            except NoProvider:
                if is_member:
                    raise NoProvider(f"{channel} cannot join {group}: its process has ended or is unreachable") from None
                self._warn("group.discard_unconfirmed", channel)
        elif is_member:
            await self._join(group, channel)
        else:
            self._members.get(group, {}).pop(channel, None)

    async def _join(self, group: str, channel: str) -> None:
        if "!" in channel:
            self._inbox(channel)
        members = _entry(self._members, group, dict)
        members[channel] = monotonic() + self._layer.group_expiry
        topic = self._topics.setdefault(group, self._topic(group if len(self._topics) < _GROUP_TOPICS else ">"))
        try:
            await self._announce(topic, partial(self._client.subscribe, topic, partial(self._fan_out, topic)))
        except MajulaError:
            members.pop(channel, None)
            raise

    async def publish(self, group: str, data: bytes) -> None:
        async with self._publishing:
            await self._client.publish(self._topic(group), data, ack=True)

    def _topic(self, group: str) -> str:
        return f"{self._layer.prefix}.group.{group}"

    def _fan_out(self, subscribed: str, message: majula.Message) -> None:
        group = message.topic.removeprefix(self._topic(""))
        if self._topics.get(group) != subscribed:
            return
        _decode(message.data)  # as in `_accept`
        now = monotonic()
        channels = [channel for channel, expires_at in self._members[group].items() if expires_at > now]
        for channel in channels:
            if "!" in channel:
                had_room = self._put(channel, self.inboxes[channel].messages, message.data)
            else:
                had_room = self._hold(channel, message.data)
            if not had_room:
                self._warn("message.over_capacity", channel)
        _wake(self.inboxes[channel] for channel in channels if "!" in channel)

    # --- the session

    async def _announce(self, name: str, request: Callable[..., Awaitable[object]]) -> None:
        """Register or subscribe once. All callers wait for that one request, and the next one repeats it if it has failed."""

        async def everywhere() -> object:
            async with self._announcing:
                try:
                    return await request(sync=True)
                except Unavailable:  # One stalled link must not keep every WebSocket of this node from connecting.
                    self._warn("mesh.unconfirmed", name)
                    return await request()

        task = self._entries.get(name)
        if task is None or (task.done() and task.exception()):
            task = self._entries[name] = asyncio.create_task(everywhere())
        await asyncio.shield(task)

    async def _withdraw(self, name: str) -> None:
        task = self._entries.pop(name, None)
        with suppress(MajulaError):  # the request has failed, or the entry has ended with the connection
            if task is not None:
                subscription = task.result()
                await (subscription.unsubscribe() if subscription else self._client.unregister(name))

    def _is_pending(self, name: str) -> bool:
        return name in self._entries and not self._entries[name].done()

    async def _sweep_forever(self) -> None:
        while True:
            await asyncio.sleep(min(_SWEEP_S, self._layer.expiry, self._layer.group_expiry))
            await self._sweep_channels()
            await self._sweep_groups()
            self._log_warnings()

    async def _sweep_channels(self) -> None:
        joined = set[str]().union(*self._members.values())
        abandoned = []
        for channel, inbox in list(self.inboxes.items()):
            inbox.expire()
            is_abandoned = inbox.is_abandoned(self._layer.expiry, is_member=channel in joined)
            if is_abandoned and not self._is_pending(self._function(channel)):
                abandoned.append(channel)
                self._end(channel)
            elif inbox.expired:
                self._warn("message.expired", channel, inbox.expired)
                inbox.expired = 0
        now = monotonic()
        for members in self._members.values():
            for channel in [name for name, at in members.items() if at <= now or ("!" in name and name not in self.inboxes)]:
                del members[channel]
        for channel in abandoned:
            if "!" not in channel and channel not in self.inboxes:
                await self._withdraw(self._function(channel))

    async def _sweep_groups(self) -> None:
        users = Counter(self._topics.values())
        for group, topic in list(self._topics.items()):
            if not self._members[group] and not self._is_pending(topic):
                del self._members[group], self._topics[group]
                users[topic] -= 1
                # While this loop waits, further groups may begin to use the pattern.
                if not users[topic] and (topic != self._topic(">") or topic not in self._topics.values()):
                    await self._withdraw(topic)

    def _end(self, channel: str) -> None:
        inbox = self.inboxes.pop(channel)
        inbox.is_open = False
        self._warn("message.expired", channel, inbox.expired + len(inbox.messages))
        _wake([inbox])

    async def flush(self) -> None:
        for inbox in self.inboxes.values():
            inbox.clear()
        for members in self._members.values():
            members.clear()
        for outbox in self._outboxes.values():
            outbox.clear()

    async def close(self) -> None:
        await self._client.close()

    def _close_at_exit(self) -> None:
        if os.getpid() == self._pid:
            with suppress(TimeoutError):
                _submit(self.close).result(_SWEEP_S)

    def _note_state(self, state: majula.State) -> None:
        if state.name == "slow":
            self._warn("message.lost", "", state.dropped)
        elif state.name == "disconnected" and self.connecting.done():
            self._warn("node.disconnected", self._client.node_id)  # once for each attempt to reconnect
        elif state.name == "closed":
            self.is_closed = True
            atexit.unregister(self._close_at_exit)
            for task in self._tasks:
                task.cancel()
            for channel, outbox in self._outboxes.items():
                self._warn("message.unsent", channel, len(outbox))
            self._members.clear()
            self._topics.clear()
            for channel in list(self.inboxes):
                self._end(channel)
            self._log_warnings()

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def _warn(self, event: str, name: str, count: int = 1) -> None:
        """Log the first event of a kind at once. The sweeps log the sum of those that follow."""
        if count and event in self._warnings:
            self._warnings[event] = (name, self._warnings[event][1] + count)
        elif count:
            self._warnings[event] = (name, 0)
            _log.warning("%s name=%s count=%d reason=%s", event, name, count, _WARNINGS[event])

    def _log_warnings(self) -> None:
        unlogged, self._warnings = self._warnings, {}
        for event, (name, count) in unlogged.items():
            self._warn(event, name, count)


def _submit(work: Callable[[], Coroutine[Any, Any, T]]) -> Future[T]:
    """Run `work` in the one event loop of this process's clients. `async_to_sync` closes its own loop after each call."""
    new: Future[asyncio.AbstractEventLoop] = Future()
    loop = _loops.setdefault(os.getpid(), new)
    if loop is new:
        # gevent's threads are greenlets, which would all see this loop as their own.
        gevent = sys.modules.get("gevent.monkey")
        start = gevent.get_original("_thread", "start_new_thread") if gevent else _thread.start_new_thread
        start(_run_loop, (new,))
    # An empty context, so that the client does not keep the variables of the request that came first.
    return Context().run(asyncio.run_coroutine_threadsafe, work(), loop.result())


def _run_loop(started: Future[asyncio.AbstractEventLoop]) -> None:
    loop = asyncio.new_event_loop()
    started.set_result(loop)
    loop.run_forever()


def _wake(inboxes: Iterable[_Inbox]) -> None:
    """Wake their readers with one call for each event loop, because a group may have thousands."""

    def release(waiters: list[asyncio.Future[None]]) -> None:
        for waiter in waiters:
            if not waiter.done():
                waiter.set_result(None)

    by_loop: dict[asyncio.AbstractEventLoop, list[asyncio.Future[None]]] = {}
    for inbox in inboxes:
        for waiter in inbox.waiters.copy():
            by_loop.setdefault(waiter.get_loop(), []).append(waiter)
    for loop, waiters in by_loop.items():
        with suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(release, waiters)


def _entry(table: dict[str, T], name: str, make: Callable[[], T]) -> T:
    if name not in table:
        if len(table) >= _MAX_NAMES:
            raise LimitReached(f"{name} is refused: a process has at most {_MAX_NAMES} channels, and as many groups")
        table[name] = make()
    return table[name]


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


_decode: Callable[[bytes], dict[str, Any]] = msgspec.msgpack.Decoder(dict).decode
