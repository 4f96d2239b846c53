"""All flows of one sender: their numbers, bounds, timers and verdicts."""

from __future__ import annotations

import heapq
from collections.abc import Hashable
from math import inf
from random import Random

from majula.errors import InvalidRequest, Overloaded, TooLarge
from majula.flow.limits import MAX_NUMBER, MAX_TTL_S, FlowLimits, headers_size
from majula.flow.outflow import ABSENT, RUN_BYTES, SEVERAL, Entry, Outflow, State, Verdict
from majula.wire.frames import MESSAGE_PREFIX_BYTES
from majula.wire.headers import Encoding, Receipt, Send

PASSING = ABSENT | {"overloaded"}
"""Temporary codes of receipts, after which the sender tries again."""

RETRY_AFTER_S = 0.05
"""The pause that is sent with `overloaded`: a round trip of a busy node. After it a part of the buffer is usually free."""

_Key = tuple[str, str, str]


def message_id(flow: int, sequence: int) -> str:
    """The id of a message, the same at both ends."""
    return f"{flow:x}-{sequence}"


class Sender:
    """The sending end of flows, for one session, or in a gateway for clients that do not run flows.

    Args:
        random: draws the numbers of flows and the jitter of retransmissions.
        via: role of the gateway that runs it; empty in a client's library.
        is_connected: False: `frames` returns nothing before `resume`.

    Attributes:
        run_bytes: largest body of a frame, except for a single message.
    """

    def __init__(self, *, random: Random, limits: FlowLimits | None = None, via: str = "", is_connected: bool = True) -> None:
        self.run_bytes = RUN_BYTES
        self._random = random
        self._limits = limits = limits or FlowLimits()
        self._total_bytes = limits.total_bytes
        self._flow_bytes = limits.bytes
        self._flow_messages = limits.messages
        self._via = via
        self._is_connected = is_connected
        self._last: Outflow | None = None  # of the last message
        self._large: Outflow | None = None  # of the last message that waited beside the buffer
        self._flows: dict[_Key, Outflow] = {}  # in the order of their last use
        self._numbers: dict[int, Outflow] = {}
        self._ready: dict[Outflow, None] = {}
        self._wakes: list[tuple[float, int, Outflow]] = []
        self._order = 0
        self._verdicts: list[Verdict] = []
        self._bytes = 0
        self._counts: dict[str, int] = {"delivered": 0, "written": 0, "expired": 0, "no_route": 0, "refused": 0}
        self._sent = self._frames = 0

    # --- sending

    def send(
        self,
        target: str,
        data: bytes,
        now: float,
        *,
        node: str = "",
        source: str = "",
        encoding: Encoding = 0,
        headers: dict[str, str] | None = None,
        ttl_s: float = 60.0,
        ticket: Hashable | None = None,
    ) -> tuple[int, int]:
        """Accept one message. Returns its (flow, sequence).

        Args:
            target, node: client id of the receiver and its node, empty: this one.
            source: the sending client, if this sender serves several.
            ttl_s: seconds in which it may be delivered, more than 0, at most 3,600.
            ticket: identifies the message in its verdict; None: no verdict is needed.
        Raises:
            InvalidRequest: `ttl_s` is out of range.
            Overloaded: the flow or the sender is full, and the message was not accepted.
        """
        if not 0.0 < ttl_s <= MAX_TTL_S:
            raise InvalidRequest(f"ttl_s is more than 0 and at most {MAX_TTL_S:g}")
        # A program mostly writes to the same client again. That saves 0.1 us for finding the flow.
        flow = self._last
        if flow is None or flow.target != target or flow.node != node or flow.source != source:
            flow = self._last = self._flows.get((source, node, target))
        size = len(data) + MESSAGE_PREFIX_BYTES
        if headers:
            size += headers_size(headers)
        if size > self._flow_bytes and (self._large is None or not self._large.large_bytes):
            size = 0  # one such message waits beside the buffer, and leaves the room to the others
        total = self._bytes + size
        if (
            flow is None
            or total > self._total_bytes
            or not (waiting := len(flow.entries))
            or waiting >= self._flow_messages
            or flow.bytes + size > self._flow_bytes
        ):
            flow = self._last = self._make_room((source, node, target), size)
            waiting = len(flow.entries)
        deadline = now + ttl_s
        flow.entries.append(Entry(data, size, encoding, headers, now, deadline, ticket))
        flow.bytes += size
        if not size:
            self._large = flow
            flow.large = flow.base + waiting
        if deadline < flow.expires_at:
            flow.expires_at = deadline
            if deadline < flow.wakes_at:
                self._wake(flow, deadline)
        self._bytes = total
        self._sent += 1
        if not flow.is_halted:
            self._ready[flow] = None
        return flow.number, flow.base + waiting

    def waits(self) -> bool:
        """Whether `frames` has something to return."""
        return self._is_connected and bool(self._ready)

    def frames(self, now: float, *, room_bytes: int = 1 << 30) -> list[tuple[Send, bytes]]:
        """The headers and bodies to write now, each flow in turn, up to `room_bytes`."""
        frames: list[tuple[Send, bytes]] = []
        if not self._is_connected:
            return frames
        ready = self._ready
        jitter = self._jitter()
        while ready and room_bytes > 0:
            flow = next(iter(ready))
            del ready[flow]
            run = flow.next_run(now, min(self.run_bytes, room_bytes), jitter)
            if run is None:
                self._plan(flow)
                continue
            frames.append(run)
            room_bytes -= len(run[1])
            if flow.is_ready():
                ready[flow] = None
            self._plan(flow)
        self._frames += len(frames)
        return frames

    # --- receipts and verdicts

    def receive(self, receipt: Receipt, now: float) -> None:
        """A RECEIPT. One for an unknown flow or for messages that were never sent changes nothing."""
        flow = self._numbers.get(receipt.flow)
        if flow is None or receipt.source not in ("", flow.target):
            return
        if flow.node and receipt.source_node not in ("", flow.node):
            return
        before = flow.bytes
        if not receipt.code:
            tickets = flow.acknowledge(receipt, now, self._jitter())
            state: State = "written" if receipt.state == "written" else "delivered"
            self._tell(tickets, state)
        elif receipt.up_to < flow.base:
            pass  # its messages have their verdicts
        elif flow.must_choose(receipt):
            self._tell(flow.end(), "no_route", receipt.code, tuple(receipt.source_node.split(SEVERAL)))
        elif receipt.code in PASSING:
            flow.refuse(receipt, now, self._jitter())
        elif receipt.code == TooLarge.code:
            self._tell(flow.give_up([receipt.up_to]), "refused", receipt.code)
        else:
            self._tell(flow.end(), "refused", receipt.code)
        self._bytes += flow.bytes - before
        if flow.is_ready():
            self._ready[flow] = None
        self._plan(flow)

    def verdicts(self) -> list[Verdict]:
        """The verdicts since the last call."""
        verdicts = self._verdicts
        self._verdicts = []
        return verdicts

    # --- connections

    def suspend(self) -> None:
        """The connection is lost. Messages still expire."""
        self._is_connected = False

    def resume(self, now: float) -> None:
        """There is a new connection: retransmit all unacknowledged messages."""
        self._is_connected = True
        for flow in self._flows.values():
            if flow.entries:
                flow.retransmit()
                self._ready[flow] = None
                self._plan(flow)

    def refuse_above(self, message_bytes: int) -> None:
        """Give up the waiting messages over this limit: their gateway would close the connection."""
        for flow in self._flows.values():
            before = flow.bytes
            over = [sequence for sequence, entry in enumerate(flow.entries, flow.base) if len(entry.data) > message_bytes]
            self._tell(flow.give_up(over), "refused", TooLarge.code)
            self._bytes += flow.bytes - before

    def close(self) -> list[Hashable]:
        """End all flows. Returns the tickets that get no verdict."""
        tickets = [entry.ticket for flow in self._flows.values() for entry in flow.entries if not entry.is_over]
        self._last = self._large = None
        self._flows.clear()
        self._numbers.clear()
        self._ready.clear()
        self._wakes.clear()
        self._bytes = 0
        self._is_connected = False
        return [ticket for ticket in tickets if ticket is not None]

    # --- time

    def next_deadline(self) -> float:
        """When `on_timer` has something to do; inf: never."""
        wakes = self._wakes
        while wakes and wakes[0][2].wakes_at != wakes[0][0]:
            heapq.heappop(wakes)
        return wakes[0][0] if wakes else inf

    def on_timer(self, now: float) -> None:
        """A deadline has come. An early or repeated call does no harm."""
        while self.next_deadline() <= now:
            _, _, flow = heapq.heappop(self._wakes)
            flow.wakes_at = inf
            before = flow.bytes
            expired, unrouted = flow.on_timer(now, is_connected=self._is_connected)
            self._tell(expired, "expired", flow.code)
            self._tell(unrouted, "no_route", flow.code)
            self._bytes += flow.bytes - before
            if flow.is_ready():
                self._ready[flow] = None
            self._plan(flow)

    def statistics(self) -> dict[str, int]:
        """Counters since the start, and the current size."""
        return {
            "sent": self._sent,
            "frames": self._frames,
            **self._counts,
            "flows": len(self._flows),
            "timers": len(self._wakes),
            "waiting_bytes": self._bytes,
            "waiting_messages": sum(len(flow.entries) for flow in self._flows.values()),
        }

    # --- inside

    def _make_room(self, key: _Key, size: int) -> Outflow:
        """The flow for a message that does not simply fit into a flow in use.

        Raises:
            Overloaded: there is no room.
        """
        if self._bytes and self._bytes + size > self._total_bytes:
            raise Overloaded(f"{self._bytes} bytes of messages are not acknowledged yet", retry_after_s=RETRY_AFTER_S)
        flow = self._flows.get(key)
        if flow is None:
            return self._open(key)
        if not flow.entries:
            self._flows[key] = self._flows.pop(key)
        elif flow.bytes + size > self._flow_bytes or len(flow.entries) >= self._flow_messages:
            raise Overloaded(
                f"{len(flow.entries)} messages to {flow.target!r} are not acknowledged yet", retry_after_s=RETRY_AFTER_S
            )
        return flow

    def _open(self, key: _Key) -> Outflow:
        if len(self._flows) >= self._limits.flows:
            idle = next((known for known, flow in self._flows.items() if not flow.entries), None)
            if idle is None:
                raise Overloaded(f"messages to {len(self._flows)} clients are not acknowledged yet", retry_after_s=RETRY_AFTER_S)
            self._forget(idle)
        source, node, target = key
        number = self._random.randint(1, MAX_NUMBER)
        while number in self._numbers:
            number = self._random.randint(1, MAX_NUMBER)
        flow = self._flows[key] = self._numbers[number] = Outflow(
            number, target, node=node, source=source, via=self._via, limits=self._limits
        )
        return flow

    def _forget(self, key: _Key) -> None:
        flow = self._flows.pop(key)
        self._last = None
        del self._numbers[flow.number]
        self._ready.pop(flow, None)
        flow.wakes_at = inf

    def _tell(self, tickets: list[Hashable], state: State, code: str = "", nodes: tuple[str, ...] = ()) -> None:
        if tickets:
            self._counts[state] += len(tickets)
            self._verdicts.append(Verdict(tuple(tickets), state, code, nodes))

    def _plan(self, flow: Outflow) -> None:
        at = flow.deadline(is_connected=self._is_connected)
        if at < flow.wakes_at:
            self._wake(flow, at)

    def _wake(self, flow: Outflow, at: float) -> None:
        self._order += 1
        flow.wakes_at = at
        heapq.heappush(self._wakes, (at, self._order, flow))
        if len(self._wakes) > 2 * len(self._flows) + 64:
            # A replaced time stays in the heap until it comes, which may be an hour away.
            self._wakes = [wake for wake in self._wakes if wake[2].wakes_at == wake[0]]
            heapq.heapify(self._wakes)

    def _jitter(self) -> float:
        return 1.0 + self._random.random() / 4.0
