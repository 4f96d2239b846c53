"""Close a stream whose reader has left around its first batch.

Between that batch and the reader's `hold`, a stream has no open call that could be cancelled, and its provider would keep it for
30 s. So the gateway sends the `hold` itself, and cancels it. It does so only after it has seen the batch: an ordinary function
would take the `hold` for a second call.
"""

from __future__ import annotations

import msgspec

from majula.gateway.egress import Egress, Endpoint
from majula.gateway.session import Session
from majula.rpc.pending import PendingCall
from majula.wire.calls import HOLD, OPEN, STREAM, stream_verb
from majula.wire.frames import encode_frame
from majula.wire.headers import JSON, MSGPACK, Call, Cancel, Encoding, Result

_CANCELLED_OPENINGS = 4_096
_ID_CHARACTERS = 64
_HOLD_MS = 1_000  # if the CANCEL is lost, the provider's gateway sends one at this deadline


class _Batch(msgspec.Struct):
    stream: str
    more: bool


_BATCH_DECODERS = {MSGPACK: msgspec.msgpack.Decoder(_Batch).decode, JSON: msgspec.json.Decoder(_Batch).decode}


class AbandonedStreams:
    """Remembers the latest cancelled calls with `open`, because their first batch may be on its way."""

    def __init__(self, egress: Egress) -> None:
        self._egress = egress
        self._holds: dict[int, Call] = {}  # by the number of the cancelled call

    def cancelled(self, call: PendingCall[Endpoint, Endpoint]) -> None:
        """A CANCEL was sent to the provider of this call."""
        if stream_verb(call.context.header.headers) != OPEN:
            return
        if len(self._holds) >= _CANCELLED_OPENINGS:
            del self._holds[next(iter(self._holds))]
        self._holds[call.id] = hold_of(call)

    def late_result(self, target: Endpoint, header: Result, body: bytes, now: float) -> None:
        """A result has come for no open call."""
        hold = self._holds.get(header.call)
        if hold is not None and has_more(stream_id(hold), header.encoding, body):
            del self._holds[header.call]
            close_stream(self._egress, target, hold, now)


def hold_of(opening: PendingCall[Endpoint, Endpoint]) -> Call:
    """The `hold` for the stream of a call that has ended. It takes the number of that call."""
    header: Call = opening.context.header
    origin = opening.origin
    source, source_node = (origin.client_id, "") if isinstance(origin, Session) else (header.source, origin.node)
    return Call(
        opening.id,
        header.function,
        timeout_ms=_HOLD_MS,
        provider=opening.context.provider,
        source=source,
        headers={STREAM: f"{HOLD} {stream_id(header)}"},
        source_node=source_node,
    )


def close_stream(egress: Egress, target: Endpoint, hold: Call, now: float) -> None:
    """Send a `hold` and its CANCEL. If the queue is full, the stream ends at its provider's timer."""
    if target.is_open and egress.call(target, encode_frame(hold), now):
        egress.answer(target, encode_frame(Cancel(hold.call)), now)


def stream_id(header: Call) -> str:
    words = (header.headers or {})[STREAM].split(" ")
    return words[1][:_ID_CHARACTERS] if len(words) > 1 else ""


def has_more(stream: str, encoding: Encoding, body: bytes) -> bool:
    """Whether a result is a batch of this stream, and not its last."""
    decode = _BATCH_DECODERS.get(encoding)
    try:
        return decode is not None and decode(body) == _Batch(stream, more=True)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return False  # the result of an ordinary function
