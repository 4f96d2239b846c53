"""One table for many holders.

The publisher collects changes for 5 ms, then sends each holder what it lacks (`ChangeLog.after` its position). A message has at
most 256 KiB, and at most 1 MiB is unacknowledged for each holder. A slow holder is never sent more than this window; when it
reads again, it gets the newest values. `Ask` tells from where a holder wants to continue. If the log no longer reaches back
that far, the holder gets a snapshot.

A snapshot is the whole log from version 0, in parts. The table may change while they are sent. A changed key moves to the end
of the log, so it comes in a later part; a key of an earlier part that was removed comes as removed. After the last part the
holder has exactly the publisher's table.

*Acknowledgements.* A holder is complete when it has received everything (`is_last`). `confirm(token)` succeeds when each holder
has acknowledged a complete state that is not older than the token. A part that ends at version n is not enough: a key that was
changed at n may have changed again, and so have moved behind that part.

A confirmation sends its changes at once, unless the holder has several messages to answer. Then they go with its next answer, so
thousands of confirmations share a few messages, and the holder is never far behind.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Iterator, Mapping
from heapq import heappop, heappush
from math import inf

from msgspec import Struct

from majula.messages.base import Address, Message
from majula.messages.tables import Acknowledgement, Ask, Delta, Snapshot
from majula.tables.effects import Acknowledged, Effect, Send, Unacknowledged
from majula.tables.log import ChangeLog

# 5 ms: 100 subscriptions in a row become one delta, and nobody notices 5 ms.
COALESCE_S = 0.005
# Silence after which a holder that owes an acknowledgement is probed. Between two running actors nothing is lost, so this is a
# safety net. The pause doubles, so that a stopped holder is not flooded.
PROBE_S = 1.0
MAX_PROBE_S = 8.0
# Unanswered messages to one holder, beyond which confirmations share the next message. A few keep the holder busy.
MAX_UNANSWERED = 4


class Limits(Struct, frozen=True):
    """Limits of one published table.

    Args:
        part_bytes: the size of one message. 256 KiB delay other messages by no more than about 0.2 ms on a Unix socket.
        part_entries: the most entries in one message.
        window_bytes: unacknowledged data of one holder. 1 MiB keeps the socket busy and is far below the limit of an outbox.
        tombstones: removed keys that are remembered, at most 1 MiB. For a holder that lacks more, a snapshot is cheaper.
        tokens: calls of `confirm` that wait at the same time. That is several for each client of a full gateway.
    """

    part_bytes: int = 256 * 1024
    part_entries: int = 4_096
    window_bytes: int = 1024 * 1024
    tombstones: int = 4_096
    tokens: int = 65_536


LIMITS = Limits()


class _Holder:
    """What the publisher knows of one holder.

    `snapshot_from`: the version at which its snapshot began, None while it gets deltas. `snapshot_began`: that of its last
    snapshot, also after it is finished.
    """

    __slots__ = (
        "acknowledged",
        "asked",
        "blocked",
        "in_flight",
        "in_flight_bytes",
        "probe_at",
        "probe_s",
        "received",
        "sent",
        "snapshot_began",
        "snapshot_from",
    )

    def __init__(self) -> None:
        self.asked = False
        self.blocked = False
        self.sent = self.received = 0
        self.acknowledged = -1  # an empty table has version 0, and that too must be confirmed
        self.snapshot_from: int | None = 0
        self.snapshot_began = 0
        self.in_flight: deque[tuple[int, int]] = deque()
        self.in_flight_bytes = 0
        self.probe_at = inf
        self.probe_s = PROBE_S

    def rewind(self, version: int, snapshot_from: int | None) -> None:
        self.sent = self.received = version
        self.snapshot_from = snapshot_from
        if snapshot_from is not None:
            self.snapshot_began = snapshot_from
        self.in_flight.clear()
        self.in_flight_bytes = 0
        self.blocked = False


class TablePublisher:
    """One table and its holders.

    Args:
        table: its name.
        epoch: which start of the publisher this is; higher than that of any earlier start of the same role.
        needs_holder: without a holder, `confirm` waits for one. Set it for a local part, which is of no use until a control
            actor has it. Do not set it for a merged table, which may have no holders.
        is_open: False: holders may ask, but they are sent nothing until `open`, because the table is not complete yet.
        limits: the limits of what is kept and sent.
    """

    def __init__(
        self, table: str, *, epoch: int, needs_holder: bool = False, is_open: bool = True, limits: Limits = LIMITS
    ) -> None:
        self.table = table
        self.epoch = epoch
        self.is_open = is_open
        self._needs_holder = needs_holder
        self._log = ChangeLog(tombstones=limits.tombstones)
        self._limits = limits
        self._holders: dict[Address, _Holder] = {}
        self._flush_at = inf
        self._flushed = 0  # everything up to this version is to be sent now
        self._urgent = -1  # somebody waits for this version by the token of another publisher

        # The version and token of each waiting `confirm`, by its number. The versions ascend.
        self._tokens: OrderedDict[int, tuple[int, int]] = OrderedDict()
        self._last_number = 0
        # A heap of their deadlines and numbers. The entry of an acknowledged token stays until it is the first.
        self._timeouts: list[tuple[float, int]] = []

    # --- the table

    @property
    def version(self) -> int:
        return self._log.version

    @property
    def size_bytes(self) -> int:
        return self._log.size_bytes

    def get(self, key: str) -> bytes | None:
        return self._log.get(key)

    def items(self) -> Iterator[tuple[str, bytes]]:
        return self._log.items()

    def __len__(self) -> int:
        return len(self._log)

    def put(self, key: str, value: bytes, now: float) -> bool:
        """Set a key. The change is sent within 5 ms. False: nothing changed."""
        return self._log.put(key, value) and self._touch(now)

    def remove(self, key: str, now: float) -> bool:
        """Remove a key. False: it was not there."""
        return self._log.remove(key) and self._touch(now)

    def apply(self, changes: Mapping[str, bytes | None], now: float) -> None:
        """Set the keys of `changes`, and remove those whose value is None."""
        for key, value in changes.items():
            if value is None:
                self.remove(key, now)
            else:
                self.put(key, value, now)

    def load(self, entries: Mapping[str, bytes], *, version: int) -> None:
        """Start with a copy of a table that another publisher had brought to `version`. Call it before any `put`.

        Raises:
            ValueError: `version` is less than the number of entries, which is impossible.
        """
        for key, value in entries.items():
            self._log.put(key, value)
        self._log.skip_to(version)

    def open(self, now: float) -> list[Effect]:
        """The table is complete. Send it to the holders that have asked."""
        self.is_open = True
        return self._pump_all(now)

    # --- holders

    def expect(self, holder: Address) -> None:
        """A holder runs at `holder`. From now on `confirm` waits for it, even before its first `Ask`."""
        self._holders.setdefault(holder, _Holder())

    def gone(self, holder: Address, now: float) -> list[Effect]:
        """The holder is gone. `confirm` no longer waits for it."""
        self._holders.pop(holder, None)
        return self._settle()

    def receive(self, sender: Address, message: Ask | Acknowledgement, now: float) -> list[Effect]:
        """Handle a message of a holder. An `Ask` makes its sender a holder. An `Acknowledgement` of another epoch or from a
        stranger has no effect."""
        if isinstance(message, Ask):
            holder = self._holders.setdefault(sender, _Holder())
            holder.asked = True
            holder.probe_at = inf
            holder.probe_s = PROBE_S
            # In epoch 0 the holder has nothing. The table itself has epoch 0 if it is a copy that was never filled.
            is_known = message.epoch == self.epoch > 0 and self._log.floor <= message.version <= self.version
            if is_known:
                holder.rewind(message.version, None)
                holder.acknowledged = min(holder.acknowledged, message.version)
            else:
                holder.rewind(0, self.version)
                holder.acknowledged = -1
            self._flushed = self.version
            # Answer even if there is nothing to send: the holder waits for an answer, and acknowledges what it has.
            return self._pump(sender, holder, now, is_probe=True) if self.is_open else []
        known = self._holders.get(sender)
        if known is None or message.epoch != self.epoch or not known.asked:
            return []
        self._confirmed(known, message, now)
        # Send only what the window has held back. Newer changes wait for their 5 ms.
        is_due = known.sent < self._flushed or known.snapshot_from is not None
        effects = self._pump(sender, known, now) if is_due else []
        return effects + self._settle()

    def refused(self, holder: Address, message: Message, now: float) -> None:
        """`message` could not be sent because the holder's outbox is full. Sending continues with `writable`, or with the next
        probe."""
        known = self._holders.get(holder)
        if known is None or not isinstance(message, Snapshot | Delta):
            return
        if message.base < known.sent:
            # Go back to the start of the refused part. The holder recognises by the version what it gets twice.
            known.sent = message.base
            known.in_flight = deque(pair for pair in known.in_flight if pair[0] <= message.base)
            known.in_flight_bytes = sum(size for _, size in known.in_flight)
        if isinstance(message, Snapshot):
            known.snapshot_from = known.snapshot_began
        known.blocked = True
        known.probe_at = now + known.probe_s

    def writable(self, holder: Address, now: float) -> list[Effect]:
        """The outbox of `holder` takes messages again."""
        known = self._holders.get(holder)
        if known is None or not known.blocked:
            return []
        known.blocked = False
        return self._pump(holder, known, now)

    # --- confirmation

    def confirm(self, token: int, now: float, *, timeout_s: float = 2.0) -> list[Effect]:
        """Return `Acknowledged(token)`, now or later, once every holder has acknowledged all changes made so far. After
        `timeout_s` seconds it is `Unacknowledged(token)` instead."""
        if len(self._tokens) >= self._limits.tokens:
            return [Unacknowledged(token=token, reason="too_many")]
        if self._needs_holder:
            self.advance()  # so that the acknowledgement covers everybody behind the holder now
        self._last_number += 1
        self._tokens[self._last_number] = (self.version, token)
        heappush(self._timeouts, (now + timeout_s, self._last_number))
        return self._send_unless_busy(now) + self._settle()

    def advance(self) -> None:
        """Begin a new version although nothing has changed, so that the holders acknowledge again. An earlier acknowledgement
        of a relay does not cover holders that have joined behind it since."""
        self._log.skip_to(self.version + 1)

    def flush(self, now: float) -> list[Effect]:
        """Send all changes now instead of within 5 ms, because somebody waits for them. The messages are marked urgent until
        every holder has acknowledged this version. Relays need the mark: without it they do not ask the nodes behind them
        to acknowledge."""
        self._urgent = self.version
        self._flush_at = inf
        return self._pump_all(now)

    def expedite(self, now: float) -> list[Effect]:
        """Do as `flush` does, but let a busy holder answer first. A relay passes on confirmations with this."""
        self._urgent = self.version
        return self._send_unless_busy(now)

    def acknowledged_version(self) -> int:
        """The version that every holder has acknowledged; -1: there is none. That is so while a holder has not acknowledged
        anything, while a needed holder is missing, and while the table is not open."""
        if not self.is_open:
            return -1
        if not self._holders:
            return -1 if self._needs_holder else self.version
        return min(holder.acknowledged for holder in self._holders.values())

    def holders_behind(self, version: int) -> set[Address]:
        """The holders that have not acknowledged this version."""
        return {address for address, holder in self._holders.items() if holder.acknowledged < version}

    # --- time

    def next_deadline(self) -> float:
        """When to call `timer`; inf: not needed."""
        # Actors ask all their tables after each event, and a comparison takes a fraction of the time of `min`.
        deadline = self._flush_at
        if self._timeouts and self._timeouts[0][0] < deadline:
            deadline = self._timeouts[0][0]
        for holder in self._holders.values():
            deadline = holder.probe_at if holder.probe_at < deadline else deadline
        return deadline

    def timer(self, now: float) -> list[Effect]:
        effects: list[Effect] = []
        if now >= self._flush_at:
            self._flush_at = inf
            effects += self._pump_all(now)
        for address, holder in self._holders.items():
            if now >= holder.probe_at:
                holder.probe_s = min(2 * holder.probe_s, MAX_PROBE_S)
                holder.probe_at = inf
                holder.blocked = False
                effects += self._pump(address, holder, now, is_probe=True)
        while self._timeouts and now >= self._timeouts[0][0]:
            _, number = self._timeouts[0]
            effects.append(Unacknowledged(token=self._take_token(number), reason="timeout"))
        return effects

    def statistics(self) -> dict[str, int]:
        return {
            "entries": len(self._log),
            "bytes": self._log.size_bytes,
            "version": self.version,
            "holders": len(self._holders),
            "behind": sum(1 for holder in self._holders.values() if holder.received < self.version),
            "tokens": len(self._tokens),
        }

    # --- inside

    def _touch(self, now: float) -> bool:
        self._flush_at = min(self._flush_at, now + COALESCE_S)
        return True

    def _confirmed(self, holder: _Holder, message: Acknowledgement, now: float) -> None:
        if message.received > holder.sent:
            if holder.snapshot_from is not None or message.received > self.version:
                return  # of an earlier snapshot, which is void since the holder has asked again
            holder.sent = message.received  # it had more than it asked from: its request had crossed our message
        if message.received > holder.received or message.acknowledged > holder.acknowledged:
            holder.probe_s = PROBE_S
        holder.received = max(holder.received, message.received)
        holder.acknowledged = max(holder.acknowledged, message.acknowledged)
        while holder.in_flight and holder.in_flight[0][0] <= holder.received:
            holder.in_flight_bytes -= holder.in_flight.popleft()[1]
        self._watch(holder, now)

    def _watch(self, holder: _Holder, now: float) -> None:
        """Probe the holder later if it owes an acknowledgement."""
        owes = holder.asked and not holder.blocked and (holder.received < holder.sent or holder.acknowledged < holder.sent)
        holder.probe_at = now + holder.probe_s if owes else inf

    def _send_unless_busy(self, now: float) -> list[Effect]:
        """Send all changes. A busy holder gets them from `receive`, when it answers."""
        effects: list[Effect] = []
        self._flush_at = inf
        self._flushed = self.version
        for address, holder in self._holders.items():
            if len(holder.in_flight) < MAX_UNANSWERED:
                effects += self._pump(address, holder, now)
        return effects

    def _pump_all(self, now: float) -> list[Effect]:
        effects: list[Effect] = []
        self._flushed = self.version
        for address, holder in self._holders.items():
            effects += self._pump(address, holder, now)
        return effects

    def _pump(self, address: Address, holder: _Holder, now: float, *, is_probe: bool = False) -> list[Effect]:
        """Send this holder what it lacks, within its window. `is_probe`: send at least the current position."""
        effects: list[Effect] = []
        limits = self._limits
        if not self.is_open or not holder.asked or holder.blocked:
            return effects
        while holder.in_flight_bytes < limits.window_bytes and (holder.snapshot_from is not None or holder.sent < self.version):
            # The tombstone of a removal that this holder lacks was dropped, so it needs a snapshot.
            if self._log.floor > (holder.sent if holder.snapshot_from is None else max(holder.sent, holder.snapshot_from)):
                holder.rewind(0, self.version)
            effects.append(Send(to=address, message=self._part(holder)))
        if is_probe and not effects:
            effects.append(Send(to=address, message=self._probe(holder)))
        if effects:
            self._watch(holder, now)
        return effects

    def _probe(self, holder: _Holder) -> Snapshot | Delta:
        """A message without changes. A holder that lacks something asks for it; any other acknowledges."""
        if holder.snapshot_from is not None:
            return Snapshot(self.table, self.epoch, holder.sent, holder.sent, False, holder.snapshot_from, {})
        is_last = holder.sent == self.version
        return Delta(self.table, self.epoch, holder.sent, holder.sent, is_last, {}, is_urgent=self._is_urgent(holder))

    def _is_urgent(self, holder: _Holder) -> bool:
        return bool(self._tokens) or holder.acknowledged < self._urgent

    def _part(self, holder: _Holder) -> Snapshot | Delta:
        entries: dict[str, bytes] = {}
        removed: list[str] = []
        base = version = holder.sent
        size = 0
        is_last = True
        limits = self._limits
        snapshot_from = holder.snapshot_from
        for changed, key, value in self._log.after(base):
            if size >= limits.part_bytes or len(entries) + len(removed) >= limits.part_entries:
                is_last = False
                break
            version = changed
            if value is not None:
                entries[key] = value
                size += len(key) + len(value)
            elif snapshot_from is None or changed > snapshot_from:
                removed.append(key)
                size += len(key)
        if is_last:
            version = self.version
        holder.sent = version
        holder.in_flight.append((version, size))
        holder.in_flight_bytes += size
        is_urgent = self._is_urgent(holder)
        if snapshot_from is None:
            return Delta(self.table, self.epoch, base, version, is_last, entries, removed, is_urgent)
        if is_last:
            holder.snapshot_from = None
        return Snapshot(self.table, self.epoch, base, version, is_last, snapshot_from, entries, removed, is_urgent)

    def _settle(self) -> list[Effect]:
        """The tokens that are acknowledged now. Their versions ascend, so only the first ones need a look."""
        if not self._tokens and self._urgent < 0:
            return []
        level = self.acknowledged_version()
        if self._urgent <= level:
            self._urgent = -1
        effects: list[Effect] = []
        while self._tokens:
            number, (version, _) = next(iter(self._tokens.items()))
            if version > level:
                break
            effects.append(Acknowledged(token=self._take_token(number)))
        return effects

    def _take_token(self, number: int) -> int:
        """End the wait of a `confirm`, and return its token."""
        _, token = self._tokens.pop(number)
        while self._timeouts and self._timeouts[0][1] not in self._tokens:
            heappop(self._timeouts)
        return token
