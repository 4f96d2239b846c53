"""One flow at its sender: the unacknowledged messages, and when they are retransmitted.

`base` is the lowest sequence without a verdict, `cursor` the next to transmit, `following` the number of the next new message:

    base ......... cursor ......... following         base + burst: nothing beyond it is transmitted now
      transmitted     not yet

Losses are contiguous here: paths keep the order, and a broken path loses everything from some message on. So if no receipt comes,
the cursor goes back to `base`, and skips messages that the receiver holds already. The burst starts small and doubles with every
receipt. So a silent receiver gets one frame at a time, and a returning one is served at full speed after a few round trips.
If a gateway says that the receiver is absent, the flow probes with one message, and does so more often.

If the sender names no node, the gateways find the receiver. A node that has sent a receipt gets the messages behind it, too
(`place`), so that none goes to two clients of one id. The gateways search again when all messages have their receipts, or when no
client has had the id at that node for 5 s.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Hashable, Iterable
from itertools import islice
from math import inf
from typing import Literal

import msgspec

from majula.flow.limits import DEFAULT_TTL_S, FlowLimits
from majula.rates import RoundTrip
from majula.wire.frames import MESSAGE_PREFIX_BYTES, encode_run
from majula.wire.headers import Encoding, Receipt, Send

State = Literal["delivered", "written", "expired", "no_route", "refused"]

RUN_BYTES = 65_536
"""Size at which a frame is closed. A longer one would delay its first message; the header's cost is negligible already."""

FIRST_BURST = 64
"""Messages that are retransmitted before a receipt comes."""

TIMEOUT_FIRST_S = 0.5
# Longer than the pauses of a busy loop, to avoid needless retransmissions.
TIMEOUT_LEAST_S = 0.2
MAX_TIMEOUT_S = 2.0
"""A receiver that is silent or overloaded for an hour costs 1,800 frames."""

REFUSED_FIRST_S = 0.05
"""Pause after the first refusal. By then all gateways know a new client, and a reconnecting one is back."""

PROBE_S = 0.25
"""Longest pause between probes for an absent receiver. It takes two to find one that has returned at another node."""
PROBING_S = DEFAULT_TTL_S
"""A message that has waited longer is repeated only every `MAX_TIMEOUT_S`."""

LARGE_BYTES_PER_S = 2 << 20
"""A message that is larger than its flow's buffer has the time that it takes at this rate, before it is retransmitted."""

NO_ROUTE = frozenset({"no_route", "no_such_node"})
ABSENT = NO_ROUTE | {"unavailable", "draining"}

SEVERAL = "\n"
"""The separator of the names in `source_node` of a refusal, if clients of several nodes have the id; the names have no line
feed."""


class Verdict(msgspec.Struct, frozen=True):
    """The outcome of messages. Every ticket gets exactly one.

    tickets: the tickets that were passed to `send`, in order.
    state: `delivered`, `written`; `expired`: no receipt in time, though it may have arrived; `no_route`: no client has the id;
        `refused`: see `code`.
    nodes: for `no_route`, several other nodes that have a client of that id. The sender has to choose one.
    """

    tickets: tuple[Hashable, ...]
    state: State
    code: str = ""
    nodes: tuple[str, ...] = ()


class Entry(msgspec.Struct, gc=False):
    """One message. `size`: its bytes with headers; 0: it waits beside the buffer. `is_held`: the receiver has it, after a gap.
    `is_over`: it has its verdict, and keeps its place until the messages before it have theirs."""

    data: bytes
    size: int
    encoding: Encoding
    headers: dict[str, str] | None
    queued_at: float
    deadline: float
    ticket: Hashable | None
    is_held: bool = False
    is_over: bool = False


class Outflow:
    """The state of one flow: some 1.4 KB, and for each message its bytes and 0.12 KB.

    Args:
        number: the flow's number.
        target, node, source, via: the fields of its SEND frames.
    """

    __slots__ = (
        "_away_since",
        "_backoff",
        "_burst",
        "_cursor",
        "_is_known",
        "_limits",
        "_noticed",
        "_refusals",
        "_retry_at",
        "_rtt",
        "_sampled_at",
        "_sampled_to",
        "_transmitted",
        "base",
        "bytes",
        "code",
        "entries",
        "expires_at",
        "is_halted",
        "large",
        "node",
        "number",
        "place",
        "source",
        "target",
        "via",
        "wakes_at",
    )

    def __init__(self, number: int, target: str, *, node: str, source: str, via: str, limits: FlowLimits) -> None:
        self.number = number
        self.target = target
        self.node = node
        self.source = source
        self.via = via
        self.place = node
        self.base = 1
        self.entries: deque[Entry] = deque()  # with the sequences from `base` on
        self.bytes = 0
        self.is_halted = False  # after a refusal nothing is transmitted until the retry
        self.large = 0  # sequence of the last message that waited beside the buffer
        self.wakes_at = inf  # used by `Sender`: when its timer calls this flow
        self._limits = limits
        self._cursor = 1
        self._transmitted = 1  # one more than the highest sequence ever transmitted
        self._burst = limits.messages
        self._retry_at = inf
        self._backoff = 0  # doublings of the timeout
        self._refusals = 0
        self.expires_at = inf  # not after the first deadline of an entry
        self.code = ""  # of the last refusal, if no acknowledgement came since
        self._is_known = False
        self._away_since = inf  # the first of the `NO_ROUTE` refusals in a row
        self._noticed = 0
        self._sampled_to = 0
        self._sampled_at = inf
        self._rtt = RoundTrip()

    @property
    def following(self) -> int:
        """The number of the next new message."""
        return self.base + len(self.entries)

    @property
    def large_bytes(self) -> int:
        """The size of the message that waits beside the buffer; 0: none does."""
        return len(self.entries[self.large - self.base].data) if self.large >= self.base else 0

    def deadline(self, *, is_connected: bool) -> float:
        """When `on_timer` has something to do."""
        return min(self.expires_at, self._retry_at) if is_connected else self.expires_at

    def is_ready(self) -> bool:
        """Whether `next_run` has something to return."""
        return not self.is_halted and (self._cursor < min(self.following, self.base + self._burst) or self._owes_notice())

    # --- to the receiver

    def next_run(self, now: float, room_bytes: int, jitter: float) -> tuple[Send, bytes] | None:
        """The next frame; None: nothing is to be transmitted now.

        Args:
            room_bytes: the largest size of the body; a single message is returned whatever its size.
            jitter: a factor of the time until the retransmission.
        """
        if self.is_halted:
            return None
        end = min(self.following, self.base + self._burst)
        messages: list[bytes] = []
        first = self._cursor
        size = 0
        deadline = inf
        head: Entry | None = None
        encoding: Encoding = 0
        headers: dict[str, str] | None = None
        for entry in islice(self.entries, self._cursor - self.base, end - self.base):
            if entry.is_over or entry.is_held:
                if head is not None:
                    break
                first += 1
                continue
            data = entry.data
            size += len(data) + MESSAGE_PREFIX_BYTES
            if head is None:
                head = entry
                encoding = entry.encoding
                headers = entry.headers
            elif size > room_bytes or entry.encoding != encoding or (entry.headers is not headers and entry.headers != headers):
                break
            messages.append(data)
            if entry.deadline < deadline:  # noqa: PLR1730  # `min` costs three times as much, and this is done for each message
                deadline = entry.deadline
        self._cursor = first + len(messages)
        if head is None:
            if not self._owes_notice():
                # All messages have been transmitted and wait for receipts.
                if self.entries and self._retry_at == inf:
                    self._retry_at = now + self._timeout_s() * jitter
                return None
            head = self.entries[0]
            deadline = self.entries[0].deadline
        self._noticed = self.base
        if self._cursor > self._transmitted:
            if self._sampled_at == inf:
                self._sampled_to = self._cursor - 1
                self._sampled_at = now
            self._transmitted = self._cursor
        if self._retry_at == inf or first == self.large:
            self._retry_at = now + self._timeout_s() * jitter
        ttl_ms = max(1, int((deadline - now) * 1000.0))
        header = Send(
            self.target,
            self.place,
            self.number,
            first,
            self.base,
            ttl_ms,
            head.encoding,
            self.source,
            "",
            self.via,
            head.headers,
        )
        return header, encode_run(messages)

    def retransmit(self) -> None:
        """The path to the receiver has changed: retransmit all unacknowledged messages."""
        self._backoff = self._refusals = 0
        self._away_since = inf
        self._go_back()

    def _owes_notice(self) -> bool:
        """Whether the receiver may wait for transmitted messages below `base` that were given up."""
        return self._noticed == -1 and bool(self.entries)

    def _timeout_s(self) -> float:
        usual_s = self._rtt.timeout_s(unmeasured_s=TIMEOUT_FIRST_S)
        timeout_s = min(MAX_TIMEOUT_S, max(TIMEOUT_LEAST_S, usual_s) * 2.0 ** min(self._backoff, 8))
        return timeout_s + self.large_bytes / LARGE_BYTES_PER_S if self.large >= self.base else timeout_s

    # --- from the receiver

    def acknowledge(self, receipt: Receipt, now: float, jitter: float) -> list[Hashable]:
        """A receipt without a code. Returns the tickets of the messages that it covers."""
        self._is_known = True
        self._away_since = inf
        self.code = ""
        if receipt.source_node:
            self.place = receipt.source_node
        up_to = min(receipt.up_to, self._transmitted - 1)
        entries = self.entries
        tickets: list[Hashable] = []
        count = up_to + 1 - self.base
        if count > 0:
            for _ in range(count):
                entry = entries.popleft()
                if not entry.is_over:
                    self.bytes -= entry.size
                    if entry.ticket is not None:
                        tickets.append(entry.ticket)
            self.base = up_to + 1
            if up_to >= self._sampled_to and self._sampled_at < inf:
                self._rtt.sample(now - self._sampled_at)
                self._sampled_at = inf
            self._backoff = self._refusals = 0
            self._burst = min(max(self._burst * 2, FIRST_BURST), self._limits.messages)
        for sequence in receipt.received:
            at = sequence - self.base
            if 0 <= at < self._transmitted - self.base:
                entries[at].is_held = True
        self._skip_over()
        if self.is_halted:
            # The receiver is back: transmit the refused messages, or at least the new `oldest`.
            self.is_halted = False
            self._cursor = self.base
            self._retry_at = inf
            self._noticed = -1
        elif count > 0:
            self._retry_at = now + self._timeout_s() * jitter if self.base < self._transmitted and entries else inf
        if self.base > up_to + 1 and entries and self._noticed != self.base:
            self._noticed = -1
        return tickets

    def must_choose(self, receipt: Receipt) -> bool:
        """Whether a refusal says that several nodes have the client, and waiting does not help. It may help if the client has
        acknowledged messages: it is probably moving from one node to another."""
        return receipt.code in NO_ROUTE and SEVERAL in receipt.source_node and not self._is_known

    def refuse(self, receipt: Receipt, now: float, jitter: float) -> None:
        """A receipt with a temporary code."""
        if receipt.up_to < self.base or not self.entries:
            return
        self.code = receipt.code
        self._away_since = min(self._away_since, now) if self.code in NO_ROUTE else inf
        if now >= self._away_since + self._limits.unknown_s:
            self.place = self.node
        if self._has_no_route():
            self.expires_at = min(self.expires_at, self._unrouted_at(self.entries[0]))
        if not self.is_halted:
            self.is_halted = True
            self._cursor = self.base
            self._burst = 1 if self.code in ABSENT and self._refusals else FIRST_BURST  # the first only begins the search
            self._sampled_at = inf
            self._retry_at = now + self._refused_pause_s(now) * jitter
            self._backoff = 0 if self.code in ABSENT else self._backoff + 1  # a returning path may lose the first probe
            self._refusals += 1

    def _refused_pause_s(self, now: float) -> float:
        pause_s = min(MAX_TIMEOUT_S, REFUSED_FIRST_S * 2.0 ** min(self._refusals, 8))
        probe = self.entries[0]
        if self.code in ABSENT and now < probe.queued_at + PROBING_S:
            return min(pause_s, PROBE_S + len(probe.data) / LARGE_BYTES_PER_S)
        return pause_s

    def end(self) -> list[Hashable]:
        """A receipt with a refusal that is final. Returns the tickets of all transmitted messages."""
        tickets: list[Hashable] = []
        for entry in islice(self.entries, self._transmitted - self.base):
            self._settle(entry, tickets)
        self._skip_over()
        self._retry_at = inf
        self.is_halted = False
        return tickets

    def give_up(self, sequences: Iterable[int]) -> list[Hashable]:
        """Give up messages that are too large. Returns their tickets. The others of their runs are transmitted again."""
        tickets: list[Hashable] = []
        waiting = [self.entries[at - self.base] for at in sequences if self.base <= at < self.following]
        if any(not entry.is_over for entry in waiting):
            for entry in waiting:
                self._settle(entry, tickets)
            self._skip_over()
            self._go_back()
        return tickets

    # --- time

    def on_timer(self, now: float, *, is_connected: bool) -> tuple[list[Hashable], list[Hashable]]:
        """A deadline has come. Returns the tickets that have expired, and those without a route."""
        expired: list[Hashable] = []
        unrouted: list[Hashable] = []
        if now >= self.expires_at:
            self._expire(now, expired, unrouted)
        if is_connected and now >= self._retry_at:
            self._retry_at = inf
            if self.entries:
                if not self.is_halted:
                    self._backoff += 1
                    self._burst = FIRST_BURST
                self._go_back()
        return expired, unrouted

    def _go_back(self) -> None:
        self.is_halted = False
        self._cursor = self.base
        self._retry_at = self._sampled_at = inf
        for entry in islice(self.entries, self._transmitted - self.base):
            entry.is_held = False  # the receiver may have restarted since (as RFC 2018, 8)

    def _expire(self, now: float, expired: list[Hashable], unrouted: list[Hashable]) -> None:
        is_unrouted = self._has_no_route()
        late = unrouted if is_unrouted else expired
        base = self.base
        next_at = inf
        for entry in self.entries:
            if entry.is_over:
                continue
            # Computed exactly as in `deadline`, so that rounding never makes the timer early.
            given_up_at = min(entry.deadline, self._unrouted_at(entry)) if is_unrouted else entry.deadline
            if given_up_at <= now:
                self._settle(entry, late)
            else:
                next_at = min(next_at, given_up_at)
        self.expires_at = next_at
        self._skip_over()
        if self.base > base and self._transmitted > self.base:
            self._noticed = -1

    def _unrouted_at(self, entry: Entry) -> float:
        """When a message to an unknown receiver is given up. Time without a connection does not count.

        The first frames are refused while the gateway searches the receiver. A large one delays the second attempt.
        """
        return max(entry.queued_at, self._away_since) + self._limits.unknown_s + self.large_bytes / LARGE_BYTES_PER_S

    def _has_no_route(self) -> bool:
        return self.code in NO_ROUTE and not self._is_known

    def _settle(self, entry: Entry, tickets: list[Hashable]) -> None:
        if entry.is_over:
            return
        entry.is_over = True
        self.bytes -= entry.size
        entry.data = b""
        entry.headers = None
        if entry.ticket is not None:
            tickets.append(entry.ticket)

    def _skip_over(self) -> None:
        """Advance `base` to the first message without a verdict."""
        entries = self.entries
        while entries and entries[0].is_over:
            entries.popleft()
            self.base += 1
        self._cursor = max(self._cursor, self.base)
        self._transmitted = max(self._transmitted, self.base)
        if not entries:
            self._retry_at = self.expires_at = inf
            self.place = self.node
            self._backoff = self._refusals = 0
            self.is_halted = False
