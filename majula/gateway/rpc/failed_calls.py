"""The failed calls of a gateway's clients, counted by the code that the caller gets.

A call counts once, when it has ended, and only at the gateway of its caller. So a first attempt that is repeated does not count.

    a RESULT with a fault              its code                  `Egress.fail`, `Calls.result`
    refused by its transport           its code                  `Calls.count_refused`
    CANCEL, or the caller leaves       `cancelled`               a caller with a timeout of its own ends calls like this
    the gateway closes the session     `connection_lost`
"""

from __future__ import annotations

from typing import Final

from majula import errors
from majula.gateway.mesh.peers import Peer
from majula.gateway.session import Session

OTHER: Final = "other"
"""Stands for all codes that `majula.errors` does not declare. Providers choose codes freely, and each would be a series."""

# These are reported as 0 from the start, because Prometheus sees no increase in the first sample of a series. The rare ones are
# not: the figures travel to the supervisor every second.
_USUAL: Final = (
    errors.Cancelled,
    errors.DeadlineExceeded,
    errors.InvalidRequest,
    errors.LimitReached,
    errors.NoProvider,
    errors.NoSuchNode,
    errors.Overloaded,
    errors.PermissionDenied,
    errors.ProviderLost,
    errors.RemoteError,
    errors.TooLarge,
    errors.Unavailable,
)


class FailedCalls:
    """Counts the failed calls of one gateway by error code."""

    def __init__(self) -> None:
        self._by_code = {error.code: 0 for error in _USUAL}

    def count(self, code: str) -> None:
        """A call of a client has failed."""
        label = code if code in errors.BY_CODE else OTHER
        self._by_code[label] = self._by_code.get(label, 0) + 1

    def count_for(self, origin: Session | Peer, code: str) -> None:
        """A call has failed. If it came from another gateway, that one counts it."""
        if isinstance(origin, Session):
            self.count(code)

    def count_abandoned(self, origin: Session | Peer) -> None:
        """The origin of an open call is gone."""
        if isinstance(origin, Session):
            self.count(errors.Cancelled.code if origin.ended_by is None else errors.ConnectionLost.code)

    def statistics(self) -> dict[str, int]:
        """The sum, and a figure for each code."""
        by_code = {f"calls_failed_total|{code}": count for code, count in self._by_code.items()}
        return {"calls_failed_total": sum(by_code.values()), **by_code}
