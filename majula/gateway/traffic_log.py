"""A gateway's lines at the log level `debug`: calls, publications, and HTTP requests that get 404. They have no payloads.

The paths of messages do not ask for the level. While the log is on, taps stand in for the methods by which frames enter and
results leave: an attribute of the instance hides the method of its class. So callers must not keep these methods in attributes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from typing import TYPE_CHECKING, Final

from majula.auth import Grants
from majula.auth.remote_policy import Rights
from majula.errors import ProtocolError
from majula.gateway.egress import Egress, Endpoint
from majula.gateway.ingress import ClientIngress
from majula.gateway.mesh.ingress import MeshIngress
from majula.gateway.mesh.peers import Peer, RemoteGateway
from majula.gateway.rates import Meter
from majula.gateway.rpc.calls import Calls
from majula.gateway.session import Backpressure, Session
from majula.rates import Bucket
from majula.wire.frames import MESSAGE_PREFIX_BYTES, Span, count_run, frame_span, read_header
from majula.wire.headers import AnyHeader, Call, Publish, Result

if TYPE_CHECKING:
    from majula.gateway.switch import Switch

CALL: Final = "traffic.call"
PUBLICATION: Final = "traffic.publication"
NOT_FOUND: Final = "traffic.not_found"
OMITTED: Final = "traffic.omitted"

LINES_PER_S: Final = 10
"""The rate and the burst of each kind. Together they leave room for other lines in the limit of a process (`LineLimit`)."""

# The line of a call waits so long for its outcome. With the rate, this bounds the number of lines that wait.
_OUTCOME_S = 1.0

Write = Callable[[str, dict[str, object]], None]
"""Writes a line with this event and these fields. It cuts long texts, and keeps them on one line."""


@dataclass(slots=True)
class _WatchedCall:
    """A call whose line waits for its outcome."""

    function: str
    provider: str
    provider_node: str
    caller: str
    caller_node: str
    began_at: float


class TrafficLog:
    """The log of one gateway while its level is `debug`. It taps the switch until `close`."""

    def __init__(self, switch: Switch, write: Write) -> None:
        self._switch = switch
        self._write = write
        self._buckets = {kind: Bucket(LINES_PER_S, LINES_PER_S) for kind in (CALL, PUBLICATION, NOT_FOUND)}
        self._omitted: Counter[str] = Counter()
        self._watched: dict[tuple[Endpoint, int], _WatchedCall] = {}  # by origin and number
        self._taps = (
            (switch.client_ingress, "receive", self._receive),
            (switch.client_ingress, "submit", self._submit),
            (switch.client_ingress, "publish_once", self._publish_once),
            (switch.mesh_ingress, "serve_call", self._serve_call),
            (switch.calls, "try_peer_call_plan", self._try_peer_call_plan),
            (switch.egress, "try_now", self._try_now),
            (switch.egress, "result", self._result),
        )
        for part, method, tap in self._taps:
            setattr(part, method, tap)

    def close(self) -> None:
        """Remove the taps, and write the lines that wait."""
        for part, method, _ in self._taps:
            delattr(part, method)
        self.tick(inf)

    def tick(self, now: float) -> None:
        """Write the calls that take long, and how many lines were left out. Call it once a second."""
        for key, call in list(self._watched.items()):
            if now >= call.began_at + _OUTCOME_S:
                self._write_call(self._watched.pop(key), outcome="unanswered")
        for kind, lines in self._omitted.items():
            self._write(OMITTED, {"kind": kind, "lines": lines})
        self._omitted.clear()

    def not_found(self, method: str, path: str, now: float) -> None:
        """An HTTP request gets 404. path: without the query, which may have a token or a payload."""
        if self._admits(NOT_FOUND, now):
            before_values = path.partition("=")[0]  # a query whose `?` was mistyped is part of the path
            self._write(NOT_FOUND, {"method": method, "path": before_values})

    # --- taps

    def _receive(self, session: Session, chunk: bytes, spans: Sequence[Span], now: float) -> None:
        with suppress(ProtocolError):  # the ingress ends the session for it
            for span in spans:
                header = read_header(chunk, span)
                if isinstance(header, Call):
                    self._watch(session, header, now)
                elif isinstance(header, Publish):
                    _, body, end = span
                    count = count_run(chunk, body, end)
                    self._note_publication(header, session.client_id, count, end - body - count * MESSAGE_PREFIX_BYTES, now)
        ClientIngress.receive(self._switch.client_ingress, session, chunk, spans, now)
        self._note_providers()

    def _submit(self, session: Session, header: AnyHeader, body: bytes, now: float) -> None:
        if isinstance(header, Call):  # a publication goes on to `receive`
            self._watch(session, header, now)
        ClientIngress.submit(self._switch.client_ingress, session, header, body, now)
        self._note_providers()

    def _publish_once(self, grants: Grants, meter: Meter, header: Publish, message: bytes, now: float) -> Backpressure | None:
        self._note_publication(header, "", 1, len(message), now)
        return ClientIngress.publish_once(self._switch.client_ingress, grants, meter, header, message, now)

    def _serve_call(self, peer: RemoteGateway, rights: Rights, header: Call, body: bytes, now: float) -> None:
        self._watch(peer, header, now)
        MeshIngress.serve_call(self._switch.mesh_ingress, peer, rights, header, body, now)

    def _try_peer_call_plan(self, peer: Peer, chunk: bytes, span: Span, now: float) -> bool:
        is_forwarded = Calls.try_peer_call_plan(self._switch.calls, peer, chunk, span, now)
        if is_forwarded and peer.node:  # another gateway of this node logs the calls of its own clients
            with suppress(ProtocolError):
                if isinstance(header := read_header(chunk, span), Call):
                    self._watch(peer, header, now)
        return is_forwarded

    def _try_now(self, end: Endpoint, frame: bytes) -> bool:
        self._note_outcome(end, frame)
        return Egress.try_now(self._switch.egress, end, frame)

    def _result(self, end: Endpoint, frame: bytes, call: int, now: float) -> int | None:
        self._note_outcome(end, frame)
        return Egress.result(self._switch.egress, end, frame, call, now)

    # --- lines

    def _admits(self, kind: str, now: float) -> bool:
        if self._buckets[kind].try_take(now):
            return True
        self._omitted[kind] += 1
        return False

    def _note_publication(self, header: Publish, client_id: str, messages: int, size: int, now: float) -> None:
        if self._admits(PUBLICATION, now):
            self._write(PUBLICATION, {"topic": header.topic, "client_id": client_id, "messages": messages, "bytes": size})

    def _watch(self, origin: Endpoint, header: Call, now: float) -> None:
        if cancelled := self._watched.pop((origin, header.call), None):  # its number is used again
            self._write_call(cancelled, outcome="unanswered")
        if not self._admits(CALL, now):
            return
        here = self._switch.node_id
        if isinstance(origin, Session):
            call = _WatchedCall(header.function, header.provider, header.node, origin.client_id, here, now)
        else:
            call = _WatchedCall(header.function, header.provider, here, header.source, origin.node, now)
        self._watched[origin, header.call] = call

    def _note_providers(self) -> None:
        """Note the providers that the gateway has chosen, as most callers name none."""
        for (origin, number), call in self._watched.items():
            if chosen := self._switch.calls.provider_of(origin, number):
                call.provider, call.provider_node = chosen

    def _note_outcome(self, end: Endpoint, frame: bytes) -> None:
        if not self._watched:
            return
        with suppress(ProtocolError):  # frames between nodes have further types
            header = read_header(frame, frame_span(frame))
            if isinstance(header, Result) and (call := self._watched.pop((end, header.call), None)):
                self._write_call(call, outcome="ok" if header.fault is None else header.fault.code)

    def _write_call(self, call: _WatchedCall, *, outcome: str) -> None:
        fields: dict[str, object] = {
            "function": call.function,
            "provider": call.provider,
            "provider_node": call.provider_node,
            "caller": call.caller,
            "caller_node": call.caller_node,
            "outcome": outcome,
        }
        self._write(CALL, fields)
