"""Tries a call at another provider, if its provider has refused it or is lost.

Only the caller's gateway does so. A call that was refused has not run, so another provider may always have it. A call whose
provider is lost may have run, so it is repeated only if it is idempotent, and only once. If no other provider takes a call, its
caller gets the fault that says the most; see `History`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, Protocol

from msgspec.structs import replace

from majula.errors import Draining, MajulaError, NoProvider, Overloaded, ProviderLost
from majula.gateway.egress import Egress, Endpoint, fault_of, marked
from majula.gateway.mesh.egress import MeshEgress
from majula.gateway.mesh.peers import Peer
from majula.gateway.rpc.plans import Attempt, History, OpenCall
from majula.gateway.rpc.ranking import Ranking
from majula.gateway.rpc.unavailable import RETRY_AFTER_S
from majula.gateway.session import Session
from majula.rpc.services import Services
from majula.wire.calls import AWAY, BUSY, HELD_BACK, NO_READER
from majula.wire.headers import NOT_BEGUN, Call, Fault

REFUSALS: Final = frozenset({Overloaded.code, Draining.code, NoProvider.code})
"""The codes with which `NOT_BEGUN` counts. With another code, it may be the name of a handler's exception."""


class StartCall(Protocol):
    def __call__(self, origin: Endpoint, header: Call, body: bytes, history: History, *, deadline: float, now: float) -> None:
        """Send a call to the best provider that its history allows, or raise the error for the caller."""


class Retries:
    """The further attempts of one gateway's calls.

    The parameter `kept` of the methods has the arguments of the call. It is None if they were not kept, and the call fails then.

    Args:
        is_away: returns whether the provider of a call has gone with its gateway, and is expected back.

    Attributes:
        repeated: how often a call has been sent again.
    """

    def __init__(
        self,
        *,
        node_id: str,
        services: Services,
        ranking: Ranking,
        egress: Egress,
        mesh: MeshEgress,
        start: StartCall,
        is_away: Callable[[Call, float], bool],
    ) -> None:
        self.repeated = 0
        self._node_id = node_id
        self._services = services
        self._ranking = ranking
        self._egress = egress
        self._mesh = mesh
        self._start = start
        self._is_away = is_away

    def try_handle_fault(self, call: OpenCall, kept: bytes | None, fault: Fault, result_body: bytes, now: float) -> bool:
        """Repeat or fail a call whose fault allows another attempt. Return False, having done nothing, for any other fault."""
        attempt: Attempt = call.context
        is_from_gateway = isinstance(call.target, Peer)

        if fault.type == BUSY and fault.code == Overloaded.code and isinstance(call.origin, Session):
            is_readerless = result_body == NO_READER
            if is_readerless:
                self._ranking.note_readerless(attempt.key, now)
            elif result_body == HELD_BACK:
                self._ranking.note_held_back(attempt.key, call.origin, attempt.header, now)
            else:
                self._ranking.note_full(attempt.key, now)
            self._repeat(call, kept, marked(fault, ""), now, may_have_run=False, is_busy=True, is_readerless=is_readerless)
            return True

        if fault.type == NOT_BEGUN and fault.code in REFUSALS and isinstance(call.origin, Session):
            self._ranking.note_full(attempt.key, now)
            mark = ""
            if is_from_gateway and fault.code == Draining.code:
                mark = AWAY
            self._repeat(call, kept, marked(fault, mark), now, may_have_run=False)
            return True

        # By `no_provider` without the mark, a node of an earlier version says that the table here was outdated.
        is_safe = fault.code == NoProvider.code or (fault.code == ProviderLost.code and attempt.may_repeat)
        if is_safe and is_from_gateway and not attempt.history.may_have_run:
            self._repeat(call, kept, fault, now, may_have_run=True)
            return True
        return False

    def provider_lost(self, call: OpenCall, kept: bytes | None, how: str, now: float) -> None:
        """Repeat or fail a call whose provider cannot answer any more. `how` is part of the error, such as "went away"."""
        attempt: Attempt = call.context
        error = ProviderLost(f"the provider {attempt.provider!r} {how} before it answered", provider=attempt.provider)
        if attempt.may_repeat:
            self._repeat(call, kept, fault_of(error), now, may_have_run=True)
        else:
            self._egress.fail(call.origin, call.origin_call, error, now)

    def can_move(self, call: OpenCall, now: float) -> bool:
        """Return whether the call may be repeated, and a provider that is not stalled can take it."""
        attempt: Attempt = call.context
        if not attempt.may_repeat:
            return False
        providers = self._services.providers(attempt.header.function)
        history = attempt.history
        other = self._ranking.pick(
            providers, call.origin, attempt.header, now, tried=history.tried, readerless=history.readerless
        )
        return other is not None and not self._mesh.is_stalled(other.node)

    def _repeat(
        self,
        call: OpenCall,
        kept: bytes | None,
        fault: Fault,
        now: float,
        *,
        may_have_run: bool,
        is_busy: bool = False,
        is_readerless: bool = False,
    ) -> None:
        """Try another provider. If none takes the call, the caller gets the fault that says the most."""
        attempt: Attempt = call.context
        history = attempt.history.after(
            attempt.key, fault, may_have_run=may_have_run, is_busy=is_busy, is_readerless=is_readerless
        )
        fault = history.fault or fault
        if kept is not None:
            # The attempts of a plan share a header, which has the number of an earlier call.
            header = replace(attempt.header, call=call.origin_call)
            try:
                self._start(call.origin, header, kept, history, deadline=call.deadline, now=now)
            except MajulaError as error:
                is_refusal = isinstance(error, Overloaded) and not history.may_have_run
                if is_refusal and history.has_untried(header, self._services, self._node_id):
                    fault = fault_of(error)
            else:
                self.repeated += 1
                return

        if fault.code == Overloaded.code and not fault.retry_after_s:
            fault = replace(fault, retry_after_s=RETRY_AFTER_S)
        elif fault.code == NoProvider.code and self._is_away(attempt.header, now):
            fault = marked(fault, AWAY)
        self._egress.send_fault(call.origin, call.origin_call, fault, now)
