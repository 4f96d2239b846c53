"""Handles the FORWARDs of this gateway that come back because a link on their path was full (`majula.link.control_frames`).

    CALL         The gateway tries another provider, or the caller gets `overloaded`.
    RESULT       The gateway sends it again after a pause, up to three times. Then the caller gets `provider_lost`.
    SEND         Its flow sends it again.
    ASK          The client that asked gets `overloaded`.
    REPLY, ACK   The client that asked gets `unavailable`.

An error that replaces an answer takes the control lane, so that it passes the congestion. All other frames are dropped, because
nobody waits for an answer to them, or their request is repeated.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from majula.errors import Overloaded, ProviderLost, Unavailable
from majula.gateway.egress import error_frame
from majula.gateway.mesh.peers import RemoteGateway
from majula.tables.mesh import far_role
from majula.wire.frames import PREFIX_BYTES, TYPE_AT, Span, encode_frame, read_header
from majula.wire.headers import NOT_BEGUN, Ack, Call, Error, Fault, Reply, Result, Send
from majula.wire.mesh import ASK_TYPE, ForwardHeader, decode_ask

if TYPE_CHECKING:
    from majula.gateway.switch import Switch

# A queue that was full is half empty after this time.
_RETRY_AFTER_S = 0.25
_MAX_RESENDS = 3
# The gateway never learns that a result has arrived. So it counts the returns of so many results, and forgets the oldest.
_MAX_COUNTED_RESULTS = 4_096
_LOST_ANSWER = "the answer was lost on a congested link"


class ReturnedForwards:
    """Handles the FORWARDs of one gateway that a link has returned."""

    def __init__(self, switch: Switch) -> None:
        self._role = switch.role
        self._peers = switch.peers
        self._mesh = switch.mesh
        self._calls = switch.calls
        self._messages = switch.messages
        self._requests = switch.outgoing_requests
        self._overflows = switch.egress.overflows
        # How often each result has come back. The key is the role and life of the caller's gateway, and the number of the call.
        self._returns: dict[tuple[str, int, int], int] = {}

    def receive(self, forward: ForwardHeader, sequence: int, chunk: bytes, spans: Iterable[Span], now: float) -> None:
        """Take the frames of a FORWARD that this node has sent, and that a link has returned.

        Raises:
            ProtocolError: a frame is malformed.
        """
        if forward.sender != self._role or forward.life != self._mesh.life:
            return  # Another gateway or a former life has sent it, so its numbers do not name the calls of this one.
        node = forward.destinations[0]
        if not self._mesh.try_withdraw(node, forward.receiver, sequence, now):
            return  # A copy may still arrive, so a call must not be reported as not begun.

        # There is no peer if the gateway has gone since, or if the FORWARD was addressed to the node's ingress.
        peer = self._peers.get(far_role(node, forward.receiver))
        reason = f"a link on the way to node {node!r} is congested"
        for start, body, end in spans:
            if chunk[start + TYPE_AT] == ASK_TYPE:
                # `read_header` knows only the frames of clients.
                number = decode_ask(chunk[start + PREFIX_BYTES : body]).number
                refusal = Error(number, Overloaded.code, reason, {"retry_after_s": _RETRY_AFTER_S})
                self._requests.receive_answer(node, refusal, b"", now)
                continue

            match read_header(chunk, (start, body, end)):
                case Call(call=number) if peer is not None:
                    fault = Fault(Overloaded.code, reason, NOT_BEGUN, _RETRY_AFTER_S)
                    self._calls.result(peer, Result(number, 0, fault), b"", now)
                case Result(call=number) if isinstance(peer, RemoteGateway):
                    self._resend(peer, number, chunk[start:end], now)
                case Reply(request=number) | Ack(request=number) if isinstance(peer, RemoteGateway):
                    lost_answer = Unavailable(_LOST_ANSWER, retry_after_s=_RETRY_AFTER_S)
                    self._mesh.answer_urgently(peer, error_frame(lost_answer, request=number))
                case Send() as header:
                    self._messages.returned(header, chunk[start:end], now)
                case _:
                    pass

    def _resend(self, peer: RemoteGateway, number: int, frame: bytes, now: float) -> None:
        """Queue a returned RESULT again, or fail its call if it has come back too often."""
        key = (peer.role, peer.life, number)
        returns = self._returns.pop(key, 0) + 1
        if returns > _MAX_RESENDS:
            fault = Fault(ProviderLost.code, _LOST_ANSWER)
            self._mesh.answer_urgently(peer, encode_frame(Result(number, 0, fault)))
            return

        if len(self._returns) >= _MAX_COUNTED_RESULTS:
            oldest = next(iter(self._returns))
            del self._returns[oldest]
        self._returns[key] = returns

        # Without the pause, the result would meet the same full queue at once.
        self._mesh.pause(peer, now)
        self._overflows.put_result(peer, frame, number, now)
