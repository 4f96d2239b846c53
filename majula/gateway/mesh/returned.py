"""FORWARDs of this gateway that come back, because a link on their path had no room for them (`majula.link.control_frames`).

    CALL             another provider is tried, or its caller gets `overloaded`
    RESULT           is sent again after a pause, three times. Then the caller gets `provider_lost`, on the control lane
    SEND             its flow sends it again
    ASK              the client that asked gets `overloaded`
    REPLY, ACK       the client that asked gets `unavailable`, on the control lane

All other frames are lost: nobody waits for an answer to them, or the request is repeated.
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

# A queue that was full is half empty by then.
_RETRY_AFTER_S = 0.25
_RESENDS = 3
# Results whose returns are counted. The oldest is forgotten.
_COUNTED = 4_096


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
        self._returns: dict[tuple[str, int, int], int] = {}  # by the role and life of the caller's gateway, and its call

    def receive(self, forward: ForwardHeader, sequence: int, chunk: bytes, spans: Iterable[Span], now: float) -> None:
        """The frames of a FORWARD that this gateway had sent.

        Raises:
            ProtocolError: a frame is malformed.
        """
        if forward.sender != self._role or forward.life != self._mesh.life:
            return  # the gateway before this one had sent it, and its calls ended with it
        node = forward.destinations[0]
        if not self._mesh.try_withdraw(node, forward.receiver, sequence, now):
            return
        peer = self._peers.get(far_role(node, forward.receiver))
        congested = f"a link on the way to node {node!r} is congested"
        for start, body, end in spans:
            if chunk[start + TYPE_AT] == ASK_TYPE:
                number = decode_ask(chunk[start + PREFIX_BYTES : body]).number
                refusal = Error(number, Overloaded.code, congested, {"retry_after_s": _RETRY_AFTER_S})
                self._requests.answered(node, refusal, b"", now)
                continue
            match read_header(chunk, (start, body, end)):
                case Call(call=number) if peer is not None:
                    fault = Fault(Overloaded.code, congested, NOT_BEGUN, _RETRY_AFTER_S)
                    self._calls.result(peer, Result(number, 0, fault), b"", now)
                case Result(call=number) if isinstance(peer, RemoteGateway):
                    self._resend(peer, number, chunk[start:end], now)
                case Reply(request=number) | Ack(request=number) if isinstance(peer, RemoteGateway):
                    lost_answer = Unavailable("the answer was lost on a congested link", retry_after_s=_RETRY_AFTER_S)
                    self._mesh.answer_urgently(peer, error_frame(lost_answer, request=number))
                case Send() as header:
                    self._messages.returned(header, chunk[start:end], now)
                case _:
                    pass

    def _resend(self, peer: RemoteGateway, number: int, frame: bytes, now: float) -> None:
        key = (peer.role, peer.life, number)
        returns = self._returns.pop(key, 0) + 1
        if returns > _RESENDS:
            lost = Fault(ProviderLost.code, "the answer was lost on a congested link")
            self._mesh.answer_urgently(peer, encode_frame(Result(number, 0, lost)))
            return
        if len(self._returns) >= _COUNTED:
            del self._returns[next(iter(self._returns))]
        self._returns[key] = returns
        self._mesh.pause(peer, now)
        self._overflows.put_result(peer, frame, number, now)
