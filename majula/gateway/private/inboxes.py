"""Private messages to clients without flows: this gateway orders them, drops duplicates and sends the receipts.

Such a client uses the Go API, JSON packages or HTTP, or is an event stream that reads the messages to a client id. Its receipts
say `written`. They are sent when the message is taken out of the outbox to be written to the socket, not when it is put in. So
messages that a stalled client has not read are retransmitted, or expire.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from functools import partial

from msgspec.structs import replace

from majula.flow import FlowLimits, Receiver
from majula.flow.receiver import Arrived
from majula.gateway.chores import Chores
from majula.gateway.egress import Egress
from majula.gateway.session import Session
from majula.wire.frames import encode_frame, encode_run, frame_body, split_run
from majula.wire.headers import Receipt, Send

_FLOWS = 1_024
_HELD_MESSAGES = 256
_HELD_BYTES = 256 << 10
"""The most that one flow holds after a gap.

When the gap is closed the messages go into the reserve of the outbox, which has room for two flows.
"""


_Owed = dict[tuple[str, str, str, int], Receipt]
"""Receipts by flow. A later one includes an earlier one."""


class _Inbox:
    """The flows to one session. `unwritten`: receipts, each with the count of taken frames at which it is due."""

    __slots__ = ("is_listed", "receiver", "session", "unwritten")

    def __init__(self, session: Session, receiver: Receiver) -> None:
        self.session = session
        self.receiver = receiver
        self.unwritten: deque[tuple[int, _Owed]] = deque()
        self.is_listed = False  # among those that `receipts` looks at next


class Inboxes:
    """Receives private messages for the clients of this gateway that do not run flows.

    Args:
        wake: called when `receipts` has something to return.
    """

    def __init__(self, *, node_id: str, egress: Egress, chores: Chores, message_bytes: int, wake: Callable[[], None]) -> None:
        self._node_id = node_id
        self._egress = egress
        self._chores = chores
        self._wake = wake
        held = min(_HELD_BYTES, message_bytes)
        self._limits = FlowLimits(flows=_FLOWS, messages=_HELD_MESSAGES, bytes=held, total_bytes=2 * held)
        self._inboxes: dict[Session, _Inbox] = {}
        self._readers: dict[str, dict[Session, None]] = {}
        self._listed: list[_Inbox] = []
        self._delivered = 0
        self._owed = 0  # receipts in all `unwritten` together

    # --- streams that read beside a client

    def read(self, client_id: str, session: Session) -> bool:
        """Let the stream `session` read the messages to this client id. True: it is the first such stream here."""
        readers = self._readers.setdefault(client_id, {})
        readers[session] = None
        return len(readers) == 1

    def readers(self, client_id: str) -> Iterable[Session]:
        """The streams here that read the messages to this id, the oldest first."""
        return self._readers.get(client_id, ())

    def has_readers(self, client_id: str) -> bool:
        """Whether there is such a stream."""
        return client_id in self._readers

    def read_ids(self) -> Iterable[str]:
        """The ids whose messages are read here."""
        return self._readers

    # --- messages

    def receive(self, session: Session, header: Send, frame: bytes, now: float, *, is_copy: bool = False) -> bool:
        """Put a run into the outbox. False: there is no room, and nothing was done. `is_copy`: the sender gets no receipts of it,
        so messages without room are dropped and reported by SLOW."""
        outbox = session.outbox
        if not is_copy and not outbox.fits(len(frame)):
            return False
        inbox = self._inboxes.get(session)
        if inbox is None:
            inbox = self._inboxes[session] = _Inbox(session, Receiver(limits=self._limits, state="written"))
            outbox.on_taken = partial(self._taken, inbox)
        messages = split_run(frame_body(frame))
        for arrived in inbox.receiver.receive(header, messages, now):
            if is_copy and not outbox.fits(len(frame)):
                outbox.count_dropped(len(arrived.messages))
                self._egress.dropped(session, len(arrived.messages))
                continue
            self._delivered += len(arrived.messages)
            is_whole = arrived.header is header and len(arrived.messages) == len(messages)
            self._egress.answer(session, frame if is_whole else _partial_frame(arrived), now)
        receipts = inbox.receiver.receipts()
        if not is_copy:
            self._add_receipts(inbox, outbox.taken + outbox.waiting, receipts)
            if outbox.taken >= inbox.unwritten[0][0]:
                self._taken(inbox)
        return True

    def end(self, session: Session) -> str | None:
        """The session has ended. Messages that were not written have no receipt, so their senders retransmit them to the next
        session of the id. Returns the client id if this was its last stream here."""
        inbox = self._inboxes.pop(session, None)
        if inbox is not None:
            self._owed -= sum(len(owed) for _, owed in inbox.unwritten)
            inbox.unwritten.clear()
            session.outbox.on_taken = None
        readers = self._readers.get(session.client_id)
        if readers is None or session not in readers:
            return None
        del readers[session]
        if readers:
            return None
        del self._readers[session.client_id]
        return session.client_id

    def has_receipts(self) -> bool:
        """Whether `receipts` has something to return."""
        return bool(self._listed)

    def receipts(self) -> list[Receipt]:
        """The receipts for messages that were written since the last call, one for each flow."""
        listed = self._listed
        self._listed = []
        due: dict[tuple[str, str, str, int, str], Receipt] = {}
        for inbox in listed:
            inbox.is_listed = False
            taken = inbox.session.outbox.taken
            while inbox.unwritten and inbox.unwritten[0][0] <= taken:
                owed = inbox.unwritten.popleft()[1]
                self._owed -= len(owed)
                for key, receipt in owed.items():
                    due[(*key, inbox.session.client_id)] = receipt
        return [self._signed(receipt, key[4]) for key, receipt in due.items()]

    def sweep(self, now: float) -> bool:
        """Call it every few seconds: it drops expired messages that wait after a gap. False: there are no sessions."""
        for inbox in self._inboxes.values():
            inbox.receiver.on_timer(now)
        return bool(self._inboxes)

    def statistics(self) -> dict[str, int]:
        return {"inboxes": len(self._inboxes), "private_given_total": self._delivered, "private_receipts_owed": self._owed}

    # --- inside

    def _add_receipts(self, inbox: _Inbox, due: int, receipts: list[Receipt]) -> None:
        """`receipts` are due when `due` frames have been taken from the outbox. A frame that puts nothing into the outbox (a
        duplicate, or a message after a gap) shares the entry of the one before it, so retransmissions to a stalled client use no
        extra memory."""
        if not inbox.unwritten or inbox.unwritten[-1][0] != due:
            inbox.unwritten.append((due, {}))
        owed = inbox.unwritten[-1][1]
        before = len(owed)
        for receipt in receipts:
            key = (receipt.target, receipt.node, receipt.via, receipt.flow)
            owed.pop(key, None)
            owed[key] = receipt
            if len(owed) > _FLOWS:
                del owed[next(iter(owed))]  # its sender retransmits
        self._owed += len(owed) - before

    def _taken(self, inbox: _Inbox) -> None:
        if inbox.unwritten and not inbox.is_listed:
            inbox.is_listed = True
            self._chores.are_due = True
            self._listed.append(inbox)
            self._wake()

    def _signed(self, receipt: Receipt, client_id: str) -> Receipt:
        return replace(receipt, source=client_id, source_node=self._node_id)


def _partial_frame(arrived: Arrived) -> bytes:
    """The frame of a run without the messages that had come before."""
    return encode_frame(replace(arrived.header, sequence=arrived.sequence), encode_run(arrived.messages))
