"""Which providers are considered for a call. `Choice` picks among those of the best rank by distance and load.

    1. providers that are free, as far as this gateway knows
    2. those that have just refused a call
    3. those that are held back, because they keep failing (see `outliers`)
    4. those behind a stalled path
    5. those of other gateways that had no reader a moment ago; a few of them are asked again
    6. those without a reader, if the call can go to no other provider

A provider without a reader is an HTTP session whose event stream is closed, or a client that is silent. Its gateway does not
announce that, but declines each call that has a choice. So a reader that comes and goes costs the mesh nothing. A gateway
declines the calls for a provider that it holds back in the same way, and so decides which call is the trial. While the sound
providers may be too few, the caller's gateway adds trials that cannot be declined (see `majula.rpc.shortage`).
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Collection, Container, Mapping
from typing import NamedTuple

from majula.errors import Overloaded
from majula.gateway.egress import Endpoint
from majula.gateway.mesh.egress import MeshEgress
from majula.gateway.mesh.peers import Peer
from majula.gateway.rpc.outliers import Outliers, caller_of
from majula.gateway.session import Session
from majula.messages.base import Role
from majula.rpc.choice import Choice
from majula.rpc.services import Providers, Service, provider_key
from majula.rpc.shortage import LONG_QUEUE_CALLS, Shortage
from majula.wire.calls import BUSY, HELD_BACK, NO_READER
from majula.wire.frames import encode_frame
from majula.wire.headers import Call, Fault, Result

# A provider that has refused a call keeps its lower rank for so long.
_DEMOTED_S = 1.0
_MAX_DEMOTED = 1_024
# The functions whose `Shortage` is remembered.
_MAX_SHORTAGES = 1_024
# Each provider that is asked again costs the call a round trip, and hundreds can lose their readers together.
_MAX_ASKED_AGAIN = 2
# Hundreds can also fail together. After so many have declined, the table says which others to leave out for the rest of a second.
_MAX_DECLINES = 3


class _Declined(NamedTuple):
    """The providers that have declined within one second, by their `provider_key`, and when that second ends.

    earlier: those of the seconds before. They are asked again when all others have had their turn.
    """

    keys: set[str]
    until: float
    earlier: frozenset[str] = frozenset()

    def is_known_to_fail(self, service: Service) -> bool:
        """Return whether a provider of another gateway is not worth asking."""
        if _key(service) in self.keys:
            return True
        return bool(service.failing) and (len(self.keys) >= _MAX_DECLINES or _key(service) in self.earlier)


_NONE_DECLINED = _Declined(set(), 0.0)


class Ranking:
    """Picks providers, and remembers those that have refused a call.

    Args:
        session_of: returns the session here that has a client id.
    """

    def __init__(
        self,
        choice: Choice,
        outliers: Outliers,
        *,
        node_id: str,
        role: Role,
        session_of: Callable[[str], Session | None],
        peers: Mapping[Role, Peer],
        mesh: MeshEgress,
    ) -> None:
        self.full: OrderedDict[str, float] = OrderedDict()
        """Until when a provider counts as full, by `provider_key`. `Calls` removes it earlier if one of its calls ends."""
        self._readerless: OrderedDict[str, float] = OrderedDict()  # until when one of another gateway counts as without a reader
        self.declined: OrderedDict[tuple[str, str], _Declined] = OrderedDict()
        """The providers that other gateways have just held back, by caller and function."""
        self._shortages: OrderedDict[str, Shortage] = OrderedDict()  # by function
        self._choice = choice
        self._outliers = outliers
        self._node_id = node_id
        self._role = role
        self._session_of = session_of
        self._peers = peers
        self._mesh = mesh

    def note_full(self, key: str, now: float) -> None:
        """The provider with this `provider_key` has refused a call."""
        _demote(self.full, key, now)

    def note_readerless(self, key: str, now: float) -> None:
        """Another gateway has declined a call, because the provider with this `provider_key` has no reader."""
        _demote(self._readerless, key, now)

    def note_held_back(self, key: str, origin: Endpoint, header: Call, now: float) -> None:
        """Another gateway has declined this call, because the provider with this `provider_key` keeps failing."""
        self._expire_declined(now)
        # One that keeps failing for this caller may serve all others.
        subject = (caller_of(origin, header), header.function)
        if subject not in self.declined:
            if len(self.declined) >= _MAX_DEMOTED:
                self.declined.popitem(last=False)
            self.declined[subject] = _Declined(set(), now + _DEMOTED_S)
        self.declined[subject].keys.add(key)

    def has_declines(self, origin: Endpoint, header: Call) -> bool:
        """Return whether other gateways have just held a provider back from calls like this one."""
        return self._declined_for(origin, header) is not _NONE_DECLINED

    def may_decline(self, service: Service, origin: Endpoint, header: Call, busy: Collection[str]) -> bool:
        """Return whether the chosen provider may send a call on to the others. busy: the keys of those that have done so."""
        if _key(service) in self.full or _key(service) in busy:
            return False
        declined = self._declined_for(origin, header)
        if declined.is_known_to_fail(service):
            return False  # It is the call's last resort, or an extra trial.
        # The table is a second or two behind, and meanwhile a call must not visit every provider.
        return min(len(declined.keys), len(busy)) < _MAX_DECLINES

    def pick(
        self,
        providers: Providers,
        origin: Endpoint,
        header: Call,
        now: float,
        *,
        tried: Container[str] = (),
        readerless: Collection[str] = (),
    ) -> Service | None:
        """Return the best provider for a call, or None if none can take it.

        Args:
            tried: the keys of the providers that are left out.
            readerless: the keys of those for which this very call was declined, because they had no reader.
        """
        is_plain = not (tried or readerless or self.full or self._readerless)
        if not is_plain:
            _expire(self.full, now)
            _expire(self._readerless, now)

        if (self._outliers.streaks or self.declined) and not header.provider and len(providers) > 1:
            is_sound = self._test_of_soundness(origin, header, now)
            service = None
            if is_plain:
                service = self._choice.pick(
                    providers, node=header.node, is_usable=lambda service: self._is_ready(service) and is_sound(service)
                )
            if service is None or self._mesh.is_stalled(service.node):
                service = self._pick_by_rank(providers, header, tried, readerless, is_sound)
            if service is not None and self._is_within_reach(service):
                return self._pick_extra_trial(providers, service, origin, header, now, tried=tried) or service
            # A call for one node, or one that a provider has refused, has not had the choice of all.
            if not header.node and not tried:
                self._shortage_of(header.function, now).note_outage(caller_of(origin, header), now)

        if is_plain:
            service = self._choice.pick(providers, provider=header.provider, node=header.node, is_usable=self._is_ready)
            if service is not None:
                return service
        return self._pick_by_rank(providers, header, tried, readerless, lambda _: True)

    def decline(self, peer: Peer, header: Call, now: float) -> bytes | None:
        """Return the RESULT that sends another gateway's call to the other providers, or None if the chosen one gets it."""
        session = self._session_of(header.provider)
        if session is None:
            return None
        if not session.has_reader:
            reason = "has no open event stream"
            body = NO_READER
        elif session.is_silent:
            reason = "does not answer pings"
            body = NO_READER
        elif self._outliers.passes_over(session, header.function, caller_of(peer, header), now):
            reason = "keeps failing"
            body = HELD_BACK
        else:
            return None
        fault = Fault(Overloaded.code, f"{header.provider!r} {reason}", BUSY)
        return encode_frame(Result(header.call, 0, fault), body)

    def is_reachable(self, service: Service) -> bool:
        """Whether the provider's session or gateway exists. The table may be a moment behind."""
        return self._target(service) is not None

    def _test_of_soundness(self, origin: Endpoint, header: Call, now: float) -> Callable[[Service], bool]:
        """Return a function that says whether a provider is not held back from this call."""
        self._expire_declined(now)
        declined = self._declined_for(origin, header)
        caller = caller_of(origin, header)

        def is_sound(service: Service) -> bool:
            target = self._target(service)
            if isinstance(target, Session):
                return not self._outliers.passes_over(target, service.function, caller, now)
            return not declined.is_known_to_fail(service)

        return is_sound

    def _pick_extra_trial(
        self, providers: Providers, sound: Service, origin: Endpoint, header: Call, now: float, *, tried: Container[str]
    ) -> Service | None:
        """Return a provider that is held back, if it gets this call in place of the best sound one."""
        queued_calls = self._outstanding(sound)
        has_long_queue = queued_calls >= LONG_QUEUE_CALLS
        if not has_long_queue and header.function not in self._shortages:
            return None
        shortage = self._shortage_of(header.function, now)
        caller = caller_of(origin, header)
        if has_long_queue:
            shortage.note_long_queue(queued_calls, now)
        elif not shortage.follows_outage(caller, now):
            return None
        if not shortage.try_join_round(now):
            return None
        declined = self._declined_for(origin, header)

        def is_due(service: Service) -> bool:
            if _key(service) in shortage.tried or _key(service) in tried or not self._is_within_reach(service):
                return False
            target = self._target(service)
            if isinstance(target, Session):
                return self._outliers.is_pausing(target, service.function, caller, now)
            return declined.is_known_to_fail(service)

        # The sound one competes, so a trial goes only where the call could go if no provider were held back.
        service = self._choice.pick(providers, node=header.node, is_usable=lambda service: service is sound or is_due(service))
        if service is None or service is sound:
            return None
        shortage.tried.add(_key(service))
        return service

    def _shortage_of(self, function: str, now: float) -> Shortage:
        """Return the function's shortage, which is a new one if the last has ended."""
        shortage = self._shortages.get(function)
        if shortage is None or now >= shortage.ends_at:
            shortage = Shortage()
            self._shortages[function] = shortage
            if len(self._shortages) > _MAX_SHORTAGES:
                self._shortages.popitem(last=False)
        return shortage

    def _is_within_reach(self, service: Service) -> bool:
        """Return whether the provider would get a call now, as far as this gateway knows."""
        if _key(service) in self._readerless:
            return False
        return self._is_ready(service) and not self._mesh.is_stalled(service.node)

    def _declined_for(self, origin: Endpoint, header: Call) -> _Declined:
        return self.declined.get((caller_of(origin, header), header.function), _NONE_DECLINED)

    def _expire_declined(self, now: float) -> None:
        while self.declined and next(iter(self.declined.values())).until <= now:
            subject, declined = self.declined.popitem(last=False)
            # Some were left out. If the same few were asked in each second, the others would get no trial.
            if len(declined.keys - declined.earlier) >= _MAX_DECLINES:
                self.declined[subject] = _Declined(set(), now + _DEMOTED_S, declined.earlier | declined.keys)

    def _pick_by_rank(
        self,
        providers: Providers,
        header: Call,
        tried: Container[str],
        readerless: Collection[str],
        is_considered: Callable[[Service], bool],
    ) -> Service | None:
        def best(is_usable: Callable[[Service], bool]) -> Service | None:
            return self._choice.pick(providers, provider=header.provider, node=header.node, is_usable=is_usable)

        def is_left(service: Service) -> bool:
            target = self._target(service)
            return target is not None and not target.outbox.is_full and _key(service) not in tried and is_considered(service)

        def may_have_reader(service: Service) -> bool:
            target = self._target(service)
            if isinstance(target, Session):
                return target.has_reader and not target.is_silent
            if len(readerless) >= _MAX_ASKED_AGAIN and _key(service) in self._readerless:
                return False
            return target is not None and _key(service) not in readerless

        def is_worth_asking(service: Service) -> bool:
            return is_left(service) and may_have_reader(service)

        def is_reading(service: Service) -> bool:
            return _key(service) not in self._readerless and is_worth_asking(service)

        def is_free(service: Service) -> bool:
            return _key(service) not in self.full and not self._mesh.is_stalled(service.node) and is_reading(service)

        if service := best(is_free) or best(is_reading):
            return service
        # `Choice` compares only some of very many providers.
        named = providers.named(header.provider) if header.provider else providers.values()
        wanted = [service for service in named if header.node in ("", service.node or self._node_id)]
        for is_usable in (is_reading, is_worth_asking):
            if service := min(filter(is_usable, wanted), key=self._outstanding, default=None):
                return service
        if any(map(may_have_reader, wanted)):
            return None  # That provider is full. A refusal serves the caller better than a wait for a program that may be dead.
        # One that has declined this call cannot do so again, whereas each other one would cost a round trip.
        left = list(filter(is_left, wanted))
        declined = [service for service in left if _key(service) in readerless]
        return min(declined or left, key=self._outstanding, default=None)

    def _outstanding(self, service: Service) -> int:
        return self._choice.outstanding(_key(service))

    def _target(self, service: Service) -> Session | Peer | None:
        return self._session_of(service.provider) if service.gateway == self._role else self._peers.get(service.gateway)

    def _is_ready(self, service: Service) -> bool:
        if service.gateway == self._role:
            session = self._session_of(service.provider)
            return session is not None and session.has_reader and not session.is_silent and not session.outbox.is_full
        peer = self._peers.get(service.gateway)
        return peer is not None and not peer.outbox.is_full


def _key(service: Service) -> str:
    return provider_key(service.provider, service.node)


def _demote(demoted: OrderedDict[str, float], key: str, now: float) -> None:
    demoted.pop(key, None)  # The entries stay in the order of their ends.
    if len(demoted) < _MAX_DEMOTED:
        demoted[key] = now + _DEMOTED_S


def _expire(demoted: OrderedDict[str, float], now: float) -> None:
    while demoted and next(iter(demoted.values())) <= now:
        demoted.popitem(last=False)
