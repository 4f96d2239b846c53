"""The calls of a gateway that is stopping: which it still takes, and which it ends early.

A draining gateway takes only the calls that running work needs: those of open streams, and those of its providers that answer
a call. A provider at another gateway may call back the client that waits for it.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf

from majula.errors import Draining, MajulaError
from majula.gateway.egress import Endpoint
from majula.gateway.mesh.peers import Peer
from majula.gateway.rpc.plans import OpenCall
from majula.gateway.rpc.user_calls import UserCalls
from majula.gateway.session import Session
from majula.rpc.pending import PendingCalls
from majula.wire.calls import MAY_DECLINE, continues_stream
from majula.wire.headers import Call
from majula.wire.reserved import is_fetch

# After the first batch of a stream, a draining gateway waits so long for the reader's next calls.
_READER_TIMEOUT_S = 1.0


class Drain:
    """The drain of one gateway's calls. It does nothing before `begin`.

    Args:
        started: the gateway's calls that are at their providers. This class only reads them.
        users: has the calls that wait to be started.
        session_of: returns the session here that has a client id.
        abort: fails a started call with an error, and cancels it at its provider.
    """

    def __init__(
        self,
        started: PendingCalls[Endpoint, Endpoint],
        users: UserCalls,
        *,
        session_of: Callable[[str], Session | None],
        abort: Callable[[OpenCall, MajulaError, float], None],
    ) -> None:
        self._started = started
        self._users = users
        self._session_of = session_of
        self._abort = abort

        # While the gateway is finishing, streams go on and handlers may make calls.
        self._is_finishing = False
        self._finish_until = inf
        self._await_reader_until = inf

    def begin(self, now: float, deadline: float) -> None:
        """Begin a drain that must be over at `deadline`."""
        self._is_finishing = True
        # Streams get only half of the time. Many never end, and new calls wait for the restart meanwhile.
        self._finish_until = (now + deadline) / 2
        # Fetches from stores end now. They may wait for a minute, and their workers can settle nothing.
        self._cut_off(lambda header: is_fetch(header.function), "this gateway is stopping; fetch again", now)

    def takes_client_call(self, session: Session, header: Call) -> bool:
        """Return whether the gateway still takes this call of its own client."""
        is_of_handler = self._started.count_target(session) > 0 and not is_fetch(header.function)
        return self._is_finishing and (is_of_handler or continues_stream(header.headers))

    def takes_peer_call(self, peer: Peer, header: Call) -> bool:
        """Return whether the gateway still takes this call of another gateway."""
        if self._is_finishing and continues_stream(header.headers):
            return True
        if header.node == MAY_DECLINE:
            return False  # Another provider can take it.

        # The provider may be waiting for an answer of this very caller.
        provider = self._session_of(header.provider)
        calls_to_peer = self._started.find_target(peer)
        return any(call.origin is provider and call.context.provider == header.source for call in calls_to_peer)

    def stream_opened(self, now: float) -> None:
        """Note the first batch of a stream. Until its reader calls again, the stream has no open call to wait for."""
        if self._is_finishing:
            self._await_reader_until = now + _READER_TIMEOUT_S

    def awaits_reader(self) -> bool:
        """Return whether a call of a stream's reader is expected."""
        return self._await_reader_until < inf

    def next_deadline(self) -> float:
        """Return when `on_timer` must be called next, or `inf` if nothing is due."""
        return min(self._await_reader_until, self._finish_until)

    def on_timer(self, now: float) -> None:
        """Stop waiting for readers, and end the streams, when their time is over."""
        if now >= self._await_reader_until:
            self._await_reader_until = inf
        if now >= self._finish_until:
            self._is_finishing = False
            self._finish_until = inf
            self._cut_off(lambda header: continues_stream(header.headers), "a gateway of this stream is stopping", now)

    def _cut_off(self, is_meant: Callable[[Call], bool], reason: str, now: float) -> None:
        """End the started and the waiting calls whose header `is_meant` selects."""
        for call in self._started.all():
            if is_meant(call.context.header):
                self._abort(call, Draining(reason), now)
        self._users.cut_off(is_meant, Draining(reason), now)
