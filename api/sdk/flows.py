"""Private messages of a client in both directions: `majula.flow` on its event loop."""

from __future__ import annotations

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable
from random import Random
from typing import cast

import msgspec

from majula.api.sdk.inbox import Inbox
from majula.api.sdk.message import messages_of
from majula.errors import InvalidRequest, Overloaded, TooLarge
from majula.flow import MAX_TTL_S, RUN_BYTES, Arrived, Receiver, Sender, Verdict
from majula.wire.frames import MESSAGE_PREFIX_BYTES, encode_frame, split_run
from majula.wire.headers import Encoding, Receipt, Send

UNKNOWN = "unknown"
"""State of a message whose client was closed before the outcome was known."""

_FLUSH_BYTES = 1 << 20
"""Most bytes in one write. The rest follows in the next turn of the loop, or when the gateway has read these."""

_FLUSH_AT_BYTES = 32_768
"""The size at which waiting frames are written before the end of the loop's turn. Otherwise the gateway and the receiver would be
idle while a program queues many messages, and the program would be idle while they work."""


class _Waiting(msgspec.Struct, eq=False):
    """A message that waits for room in its flow; `taken` is done when the flow has taken it."""

    future: asyncio.Future[str]
    data: bytes
    encoding: Encoding
    headers: dict[str, str] | None
    deadline: float
    taken: asyncio.Future[None]


class Flows:
    """The flows of private messages from and to one client.

    Args:
        random: the source for the numbers of flows.
        spawn: starts a task that ends with the client.
        schedule_flush: schedules `take` for the end of this turn of the loop; called once until then.
        flush: called when many bytes wait; may call `take`.
    """

    def __init__(
        self,
        *,
        random: Random,
        spawn: Callable[..., asyncio.Task[None]],
        schedule_flush: Callable[[], None],
        flush: Callable[[], None],
    ) -> None:
        self._sender = Sender(random=random, is_connected=False)
        self._receiver = Receiver()
        self.inbox = Inbox(spawn=spawn, on_room=self._inbox_has_room)
        self._schedule_flush = schedule_flush
        self._flush = flush
        self._waiting_bytes = 0  # of messages since the last `take`
        self.valid_names: set[str] = set()
        """Client ids that were checked before."""
        self._client_id = self._node_id = ""
        self.is_scheduled = False
        """There may be frames for `take`."""
        self._takes_messages = True
        self._settled: asyncio.Future[None] | None = None  # `settle` waits for it
        self.waiting: dict[tuple[str, str], deque[_Waiting]] = {}
        """By target and node, the messages that wait for room. Later messages to that target wait behind them."""

    # --- sending

    def send(
        self,
        future: asyncio.Future[str],
        target: str,
        data: bytes,
        now: float,
        *,
        node: str,
        encoding: Encoding,
        headers: dict[str, str] | None,
        ttl_s: float,
    ) -> None:
        """Queue one message; `future` gets its state.

        Raises:
            InvalidRequest: `ttl_s` is out of range.
            Overloaded: too many messages wait for their receipts; nothing was queued.
        """
        # With the source filled in, the gateway can forward the header as it is.
        self._sender.send(
            target,
            data,
            now,
            node=node,
            source=self._client_id,
            encoding=encoding,
            headers=headers,
            ttl_s=ttl_s,
            ticket=future,
        )
        if not self.is_scheduled:
            self.is_scheduled = True
            self._schedule_flush()
        self._waiting_bytes += len(data)
        if self._waiting_bytes >= _FLUSH_AT_BYTES:
            self._waiting_bytes = 0
            self._flush()

    async def wait_and_send(
        self,
        future: asyncio.Future[str],
        target: str,
        data: bytes,
        now: float,
        *,
        node: str,
        encoding: Encoding,
        headers: dict[str, str] | None,
        ttl_s: float,
    ) -> None:
        """`send` that waits for room, behind the messages that wait already: the order is kept.

        Raises:
            InvalidRequest: `ttl_s` is out of range.
            Overloaded: there was no room in `ttl_s`.
        """
        key = (target, node)
        if key not in self.waiting:
            try:
                self.send(future, target, data, now, node=node, encoding=encoding, headers=headers, ttl_s=ttl_s)
            except Overloaded:
                pass
            else:
                return
        if not 0.0 < ttl_s <= MAX_TTL_S:
            raise InvalidRequest(f"ttl_s is more than 0 and at most {MAX_TTL_S:g}")
        waiting = _Waiting(future, data, encoding, headers, now + ttl_s, asyncio.get_running_loop().create_future())
        queue = self.waiting.setdefault(key, deque())
        queue.append(waiting)
        try:
            async with asyncio.timeout(ttl_s):
                await waiting.taken
        except TimeoutError:
            raise Overloaded(f"earlier messages to {target!r} have no receipts yet", retry_after_s=1.0) from None
        finally:
            with contextlib.suppress(ValueError):  # it was taken
                queue.remove(waiting)
            if not queue and self.waiting.get(key) is queue:
                del self.waiting[key]

    def _send_waiting(self, now: float) -> None:
        """Send the messages that waited for room, as far as there is room now."""
        for (target, node), queue in list(self.waiting.items()):
            while queue:
                first = queue[0]
                if first.deadline > now and not first.taken.done():
                    try:
                        self.send(
                            first.future,
                            target,
                            first.data,
                            now,
                            node=node,
                            encoding=first.encoding,
                            headers=first.headers,
                            ttl_s=first.deadline - now,
                        )
                    except Overloaded:
                        break
                    first.taken.set_result(None)
                queue.popleft()
            if not queue:
                del self.waiting[(target, node)]

    def receive(self, receipt: Receipt, now: float) -> None:
        """A RECEIPT came."""
        self._sender.receive(receipt, now)
        self._resolve(now)
        self._schedule()

    def _resolve(self, now: float) -> None:
        for verdict in self._sender.verdicts():
            state = state_of(verdict)
            for future in cast("tuple[asyncio.Future[str], ...]", verdict.tickets):
                if not future.done():
                    future.set_result(state)
        if self.waiting:
            self._send_waiting(now)
        if self._settled is not None and not self.unacknowledged and not self._settled.done():
            self._settled.set_result(None)

    @property
    def unacknowledged(self) -> int:
        """Number of sent messages without an outcome."""
        return self._sender.statistics()["waiting_messages"] + sum(map(len, self.waiting.values()))

    async def settle(self) -> None:
        """Return when every sent message has an outcome."""
        if self.unacknowledged:
            self._settled = self._settled or asyncio.get_running_loop().create_future()
            await asyncio.shield(self._settled)

    # --- receiving

    def arrive(self, header: Send, chunk: bytes, body: int, end: int, now: float) -> None:
        """A SEND came, its run of messages in `chunk[body:end]`.

        Raises:
            ProtocolError: the run is malformed.
        """
        for arrived in self._receiver.receive(header, split_run(chunk, body, end), now):
            self._deliver(arrived)
        self._schedule()

    def _inbox_has_room(self) -> None:
        """The program has taken messages from a full inbox."""
        if not self._takes_messages:
            return
        for arrived in self._receiver.resume(asyncio.get_running_loop().time()):
            self._deliver(arrived)
        self._schedule()

    def _deliver(self, arrived: Arrived) -> None:
        self.inbox.add(messages_of(arrived))
        if self.inbox.is_full:
            self._receiver.pause()

    async def finish(self) -> None:
        """Take no further messages: they stay with their senders. Return when the callback has handled those that came."""
        self._takes_messages = False
        self._receiver.pause()
        await self.inbox.finish()

    def end(self) -> asyncio.Task[None] | None:
        """Take no further messages. Returns the task of an async callback, which finishes its present message."""
        self._takes_messages = False
        self._receiver.pause()
        return self.inbox.close() if self.inbox.has_callback else None

    # --- the connection

    def resume(self, client_id: str, node_id: str, *, run_bytes: int, now: float) -> None:
        """A session is open, perhaps with another gateway: send again what has no receipt. run_bytes: its `message_bytes`."""
        self._client_id = client_id
        self._node_id = node_id
        self._sender.run_bytes = min(RUN_BYTES, run_bytes + MESSAGE_PREFIX_BYTES)
        self._sender.refuse_above(run_bytes)
        for queue in self.waiting.values():
            for waiting in queue:
                if len(waiting.data) > run_bytes and not waiting.taken.done():
                    waiting.future.set_result(TooLarge.code)
                    waiting.taken.set_result(None)
        self._sender.resume(now)
        self._resolve(now)
        self._receiver.announce(now)
        self._schedule()

    def suspend(self) -> None:
        """The session is over. Messages without a receipt wait for the next one."""
        self._sender.suspend()

    def take(self, now: float) -> bytes:
        """The frames to write now, receipts first."""
        self.is_scheduled = False
        self._waiting_bytes = 0
        frames = [encode_frame(receipt) for receipt in self._receiver.receipts(self._client_id, self._node_id)]
        frames += [encode_frame(header, body) for header, body in self._sender.frames(now, room_bytes=_FLUSH_BYTES)]
        self._schedule()
        return b"".join(frames)

    def close(self) -> None:
        """Nothing more is sent or received."""
        self.inbox.close()
        for future in cast("list[asyncio.Future[str]]", self._sender.close()):
            if not future.done():
                future.set_result(UNKNOWN)
        for queue in self.waiting.values():
            for waiting in queue:
                if not waiting.taken.done():
                    waiting.future.set_result(UNKNOWN)
                    waiting.taken.set_result(None)

    def _schedule(self) -> None:
        if not self.is_scheduled and (self._receiver.owes_receipts() or self._sender.waits()):
            self.is_scheduled = True
            self._schedule_flush()

    # --- time

    def next_deadline(self) -> float:
        return min(self._sender.next_deadline(), self._receiver.next_deadline())

    def on_timer(self, now: float) -> None:
        """The deadline passed."""
        self._sender.on_timer(now)
        self._receiver.on_timer(now)
        self._resolve(now)
        self._schedule()

    def statistics(self) -> dict[str, int]:
        sender = self._sender.statistics()
        receiver = self._receiver.statistics()
        return {
            "private_sent": sender["sent"],
            "private_delivered": sender["delivered"] + sender["written"],
            "private_undelivered": sender["expired"] + sender["no_route"] + sender["refused"],
            "private_unacknowledged": sender["waiting_messages"],
            "private_received": receiver["received"],
            "private_repeated": receiver["duplicates"],
            "private_queued": len(self.inbox),
            "private_failures": self.inbox.failures,
        }


class Elsewhere(str):
    """The state `no_route` of a message to a client that is at several other nodes."""

    nodes: tuple[str, ...] = ()


def state_of(verdict: Verdict) -> str:
    """The outcome in one word: `delivered`, `written`, `expired`, `no_route`, or the code of the refusal."""
    if verdict.nodes:
        state = Elsewhere(verdict.state)
        state.nodes = verdict.nodes
        return state
    return verdict.code if verdict.code and verdict.state in ("refused", "no_route") else verdict.state
