"""Calls under way, and CALL headers that will come again.

A program calls few functions, so all of a CALL header but its number repeats. The bytes after the number lead to a `CallPlan` of
a client or a `PeerCallPlan` of another gateway, which holds the decoded header and the bytes that go to the provider.

Headers of another form (fewer fields, a fault, numbers of 64 bits) are decoded.

Between nodes, the last field is a stamp of the time (`majula.wire.deadlines`). Plans hold the bytes before it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct
from msgspec.structs import replace

from majula.errors import Overloaded
from majula.gateway.mesh.peers import Peer
from majula.rpc.pending import PendingCall
from majula.rpc.services import Providers, Service, Services, provider_key
from majula.wire.calls import MAY_DECLINE
from majula.wire.frames import call_tail
from majula.wire.headers import Call, Fault

if TYPE_CHECKING:
    from majula.gateway.egress import Endpoint

MAX_TIMEOUT_MS = 3_600_000
"""The longest time that a call may take. A longer one is cut to it."""

# Plans of one client. A plan is some 600 bytes; programs that call more functions than this in turn decode their headers again.
PLANS_LIMIT = 256
# Plans for calls of other gateways, at most some 2 KB each. Beyond this number the cache starts empty.
_PEER_PLANS = 4_096
_PEER_PLAN_BYTES = 512


class History(Struct, frozen=True):
    """The earlier attempts of a call."""

    tried: frozenset[str] = frozenset()
    """The `provider_key` of each provider that has had its turn."""
    fault: Fault | None = None
    """The fault for the caller, if no other provider takes the call."""
    may_have_run: bool = False
    """One of those providers was lost with the call."""
    busy: frozenset[str] = frozenset()
    """The `provider_key` of each provider that has declined it as busy, and may not again."""
    readerless: frozenset[str] = frozenset()
    """Those of `busy` for which their gateway has declined it, because they had no reader."""

    def after(self, key: str, fault: Fault, *, may_have_run: bool, is_busy: bool, is_readerless: bool) -> History:
        """Return the history after the provider with this `provider_key` has refused or lost the call."""
        if self.fault is not None and not may_have_run and (self.may_have_run or fault.code != Overloaded.code):
            fault = self.fault  # After a lost provider, a refusal would wrongly say that the function has not run.
        readerless = self.readerless
        if is_readerless:
            readerless |= {key}
        if is_busy and key not in self.busy:
            return History(self.tried, fault, self.may_have_run, self.busy | {key}, readerless)
        return History(self.tried | {key}, fault, may_have_run or self.may_have_run, self.busy, readerless)

    def has_untried(self, header: Call, services: Services, own_node: str) -> bool:
        """Whether a provider that this call may go to has not had its turn."""
        return any(
            header.node in ("", service.node or own_node) and provider_key(service.provider, service.node) not in self.tried
            for service in services.providers(header.function).values()
        )


class Attempt(Struct, frozen=True):
    """What a gateway needs to end a call, or to try it at another provider. The calls of one plan to one provider share it."""

    header: Call
    """The header as the caller wrote it; its `call` may be that of an earlier call."""
    provider: str
    """The client that has the call."""
    key: str
    """The `provider_key` of the chosen provider."""
    may_repeat: bool
    """Whether the handler may run twice."""
    tail: bytes = b""
    """The header's bytes after the number in the frame to the provider, if the attempt is part of a plan."""
    history: History = History()
    """The history of a call that other providers had before."""


type OpenCall = PendingCall[Endpoint, Endpoint]
"""A call that is at its provider. Its context is an `Attempt`."""


class CallPlan:
    """What a client's CALL header means, its number aside."""

    __slots__ = ("attempts", "header", "only", "providers", "timeout_s", "version")

    def __init__(self, header: Call, providers: Providers, version: int) -> None:
        self.header = header
        """The decoded header; its `call` is that of the first call."""
        self.providers = providers
        """The providers of the function, valid as long as `version` is the services' version."""
        self.version = version
        self.only: Service | None = None
        """The provider, if there is no choice."""
        if header.provider:
            if not header.node and header.provider not in providers.far:
                self.only = providers.get(header.provider)
        elif len(providers) == 1 and not header.node:
            (self.only,) = providers.values()
        self.timeout_s = header.timeout_ms / 1000.0
        self.attempts: dict[str, Attempt] = {}
        """The prepared attempts, by `provider_key`."""

    def add_attempt(self, service: Service, source: str) -> Attempt:
        """Prepare calls to this provider. source: the caller, which is the same for all calls of a plan."""
        asked = self.header
        provider = service.provider
        node = MAY_DECLINE if self.only is None and not asked.provider else ""
        header = Call(
            0, asked.function, asked.encoding, asked.timeout_ms, provider, node, asked.idempotent, source, asked.headers
        )
        key = provider_key(provider, service.node)
        tail = _tail_before_stamp(header) if service.node else call_tail(header)
        attempt = self.attempts[key] = Attempt(asked, provider, key, asked.idempotent or service.idempotent, tail)
        return attempt


class PeerCallPlan(Struct, frozen=True):
    """What a CALL header of another gateway means here, its number aside."""

    attempt: Attempt
    timeout_s: float
    version: int
    """The version of the services for which this plan is valid."""


def add_plan(plans: dict[bytes, CallPlan], header: Call, services: Services) -> None:
    """Remember a client's header: it will come again with another number."""
    if len(plans) >= PLANS_LIMIT:
        plans.clear()
    plans[call_tail(header)] = CallPlan(header, services.providers(header.function), services.version)


def add_peer_plan(plans: dict[tuple[Peer, bytes], PeerCallPlan], peer: Peer, header: Call, services: Services) -> None:
    """Remember this header: another gateway writes the same one for each call of a client to a function."""
    if header.headers:  # a `traceparent` never comes again
        return
    written = _tail_before_stamp(header) if header.source_node else call_tail(header)
    if len(written) > _PEER_PLAN_BYTES:
        return
    if len(plans) >= _PEER_PLANS:
        plans.clear()
    tail = call_tail(replace(header, node=MAY_DECLINE if header.node == MAY_DECLINE else "", source_node=peer.node))
    attempt = Attempt(header, header.provider, provider_key(header.provider), may_repeat=False, tail=tail)
    plans[peer, written] = PeerCallPlan(attempt, header.timeout_ms / 1000.0, services.version)


def _tail_before_stamp(header: Call) -> bytes:
    return call_tail(replace(header, source_node=""))[:-1]  # An empty text takes one byte.
