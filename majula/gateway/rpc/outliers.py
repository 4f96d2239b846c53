"""Which providers of this gateway keep failing or are silent, so that calls go to other providers of their functions.

Only a provider's own gateway judges it, because it sees the calls of all callers and can ping it. It declines the calls of other
gateways that have a choice, before they begin (see `ranking`). `majula.rpc.streaks` has the pauses and trials.

    the call ends with                                        it is
    a result, or the last batch of a stream                   a success
    an error of the handler, also in the middle of a stream   a failure
    its deadline                                              a failure, and the provider is pinged
    a cancel, after seconds without any answer                likewise
    a refusal, or any other cancel                            neither

A failure begins or lengthens a streak only if the call had a choice. A provider that does not answer the ping is *silent*. It is
then held back for all its functions, and gets further pings instead of trials.

Once a second, the reasons go into the table `registrations`. People read them in the list of services. Other gateways use them
only to skip some declines when many providers fail together.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Final

from majula.errors import DeadlineExceeded, InternalError, Overloaded, RemoteError, Unavailable
from majula.findings import PROVIDER_HELD_BACK, Finding
from majula.gateway.egress import Endpoint
from majula.gateway.rpc.abandoned_streams import has_more, stream_id
from majula.gateway.rpc.plans import MAX_TIMEOUT_MS
from majula.gateway.session import Session
from majula.gateway.settings import GatewayLimits
from majula.rpc.pending import PendingCall
from majula.rpc.services import Services
from majula.rpc.streaks import UNANSWERED_S, Streak
from majula.wire.calls import HOLD, MAY_DECLINE, OPEN, PULL, stream_verb
from majula.wire.headers import NAME_BYTES, Call, Fault, Result
from majula.wire.reserved import is_reserved

# All other codes are refusals: of the arguments, or for the provider's load.
_FAILURE_CODES: Final = frozenset({RemoteError.code, InternalError.code, Unavailable.code, DeadlineExceeded.code})
_NO_ANSWER: Final = "its calls get no answer in time"
_ONE_CALLER: Final = ", all of them from one caller"
_SILENT: Final = "it does not answer pings"

# The caller's gateway has the same deadline, and its CANCEL may come first. So one that comes this late stands for the deadline.
_LATE_SHARE: Final = 0.1
_MAX_LATE_S: Final = 1.0
# A transport leaves out a ping while the client does not read, so it is repeated.
_TICKS_PER_PING: Final = 5

# A streak is announced only if it has lasted for so long, because each change of the table reaches the whole mesh.
_ANNOUNCED_AFTER_S: Final = 1.0
_FINDING_AFTER_S: Final = 10.0
# Providers with a series of their own in the metrics.
_MAX_SERIES: Final = 20

_OpenCall = PendingCall[Endpoint, Endpoint]
_Offer = tuple[Session, str]  # a provider and one of its functions


@dataclass(slots=True)
class _Silence:
    """A provider has sent nothing since `began_at`, when one of its calls ended without an answer."""

    began_at: float
    ticks: int = 0


class Outliers:
    """Judges the providers of one gateway by their calls. Its owner calls `tick` once a second.

    Args:
        limits: the gateway's limits, of which it reads `provider_failures`.
        announce: sets an entry in this gateway's part of `registrations`.

    Attributes:
        streaks: the streaks by provider. It is usually empty, and results then need not be reported here.
    """

    def __init__(self, services: Services, *, limits: GatewayLimits, announce: Callable[[str, bytes], None]) -> None:
        self.streaks: dict[Session, Streak] = {}
        self._services = services
        self._limits = limits
        self._announce = announce
        self._silences: dict[Session, _Silence] = {}
        self._announced: dict[_Offer, str] = {}  # the reasons that the table has
        self._failures: Counter[Session] = Counter()

    # --- new calls

    def passes_over(self, provider: Session, function: str, caller: str, now: float) -> bool:
        """Return whether a call that has a choice should go to another provider, because this one keeps failing."""
        streak = self.streaks.get(provider)
        return streak is not None and streak.passes_over(function, caller, now)

    def is_pausing(self, provider: Session, function: str, caller: str, now: float) -> bool:
        """Return what `passes_over` would, without counting a call."""
        streak = self.streaks.get(provider)
        return streak is not None and streak.is_pausing(function, caller, now)

    def has_failed(self, provider: Session, function: str) -> bool:
        """Return whether the function is part of a streak, so that `passes_over` and `started` must hear of its calls."""
        streak = self.streaks.get(provider)
        return streak is not None and function in streak.functions

    def started(self, call: _OpenCall, now: float) -> None:
        """Note that a call was sent to its provider."""
        header: Call = call.context.header
        if isinstance(call.target, Session) and self.has_failed(call.target, header.function) and self._had_choice(call):
            self.streaks[call.target].begin_call(call.id, header.function, caller_of(call.origin, header), now)

    # --- the ends of calls

    def succeeded(self, provider: Session, function: str, now: float) -> None:
        """Note that a provider with a streak has answered a call with a result, or has completed a stream."""
        streak = self.streaks[provider]
        streak.note_answer(function, now)
        if function in streak.functions:
            del self.streaks[provider]

    def answered(self, call: _OpenCall, result: Result, body: bytes, now: float) -> None:
        """Note any answer of a provider."""
        provider = _judged_provider(call)
        if provider is None:
            return
        fault = result.fault
        if fault is not None and fault.code in _FAILURE_CODES:
            self._add_failure(provider, call, _reason_of(fault), now)

        streak = self.streaks.get(provider)
        if streak is None:
            return
        header: Call = call.context.header
        verb = stream_verb(header.headers)
        if fault is not None:
            streak.note_answer(header.function, now)
            streak.add_undecided(call.id, now, was_full=fault.code == Overloaded.code)
        elif not verb or not has_more(stream_id(header), result.encoding, body):
            self.succeeded(provider, header.function, now)
        elif verb == OPEN:
            streak.add_first_batch(header.function, now)
        else:
            streak.note_answer(header.function, now)

    def expired(self, call: _OpenCall, now: float) -> None:
        """Note that a call has reached its deadline."""
        provider = _judged_provider(call)
        if provider is not None:
            self._add_unanswered(provider, call, now)

    def cancelled(self, call: _OpenCall, now: float) -> None:
        """Note that the caller has cancelled a call, or has left."""
        provider = _judged_provider(call)
        if provider is None:
            return
        header: Call = call.context.header
        timeout_s = min(header.timeout_ms, MAX_TIMEOUT_MS) / 1000.0
        if call.deadline - now <= min(_LATE_SHARE * timeout_s, _MAX_LATE_S):
            self._add_unanswered(provider, call, now)
            return
        if not self._counts(call):
            return
        began_at = call.deadline - timeout_s
        if stream_verb(header.headers) == PULL and now < began_at + UNANSWERED_S:
            return  # The reader has closed a stream that flows.

        streak = self.streaks.setdefault(provider, Streak())
        if streak.note_cancel(header.function, began_at, now):
            self._add_unanswered(provider, call, now)
        else:
            streak.add_undecided(call.id, now)

    def _add_unanswered(self, provider: Session, call: _OpenCall, now: float) -> None:
        self._add_failure(provider, call, _NO_ANSWER, now)
        # A client of the Go API need not answer pings, so its silence would never end.
        if provider.askable is not None and provider.surface != "seed":
            self._silences.setdefault(provider, _Silence(now))

    def _add_failure(self, provider: Session, call: _OpenCall, reason: str, now: float) -> None:
        self._failures[provider] += 1
        if self._counts(call):
            header: Call = call.context.header
            caller = caller_of(call.origin, header)
            streak = self.streaks.setdefault(provider, Streak())
            streak.add_failure(call.id, header.function, caller, reason, now, limit=self._limits.provider_failures)

    def _counts(self, call: _OpenCall) -> bool:
        """Return whether a failure of this call counts against its provider."""
        header: Call = call.context.header
        if not self._limits.provider_failures:
            return False
        # A pull names its provider, but the opening of its stream may have had a choice.
        if stream_verb(header.headers) == PULL:
            return self._has_rivals(header.function)
        return self._had_choice(call)

    def _had_choice(self, call: _OpenCall) -> bool:
        header: Call = call.context.header
        if isinstance(call.origin, Session):
            return not header.provider and self._has_rivals(header.function)
        return header.node == MAY_DECLINE

    def _has_rivals(self, function: str) -> bool:
        return len(self._services.providers(function)) > 1

    # --- time

    def tick(self, now: float) -> None:
        """Ping the quiet providers, forget what is over, and announce who is held back."""
        is_enabled = self._limits.provider_failures > 0
        for provider, silence in list(self._silences.items()):
            if is_enabled and _is_still_quiet(provider, silence):
                _lengthen(provider, silence)
            else:
                # Its streak stays. A handler that blocks the event loop would otherwise be cleared each time that it returns.
                del self._silences[provider]
                provider.is_silent = False

        for provider, streak in list(self.streaks.items()):
            streak.keep_only(provider.functions)
            if not is_enabled or streak.is_over(now):
                del self.streaks[provider]
        self._announce_reasons(now)

    def end(self, provider: Session) -> None:
        """Forget the failures of a client that is gone. The next tick forgets the rest."""
        self._failures.pop(provider, None)

    def _announce_reasons(self, now: float) -> None:
        reasons: dict[_Offer, str] = {}
        for provider, streak in self.streaks.items():
            if now >= streak.held_at + _ANNOUNCED_AFTER_S and streak.was_passed_over(now):
                reason = streak.reason
                if streak.only_caller is not None:
                    reason += _ONE_CALLER
                reasons.update({(provider, function): reason for function in streak.functions})
        for provider in self._silences:
            if provider.is_silent:
                functions = filter(self._has_rivals, provider.functions)
                reasons.update({(provider, function): _SILENT for function in functions})

        for provider, function in self._announced.keys() | reasons.keys():
            # Otherwise the entry is gone, or is that of a new session with the same id.
            if function in provider.functions:
                entry = self._services.set_failing(function, provider.client_id, reasons.get((provider, function), ""))
                if entry is not None:
                    self._announce(*entry)
        self._announced = reasons

    # --- status

    def findings(self, now: float) -> Iterator[Finding]:
        """Yield a finding for each provider that stays held back."""
        for provider, functions in self._held_back().items():
            if not self._has_lasted(provider, now):
                continue
            first = min(functions)
            named = repr(first)
            if len(functions) > 1:
                named += f" and {len(functions) - 1} more"
            text = f"the provider {provider.client_id!r} is held back for {named}, because {self._announced[provider, first]}"
            if not provider.is_silent and (caller := self.streaks[provider].only_caller):
                text += f" ({caller}). If that caller fails at other providers too, the fault is its own"
            yield PROVIDER_HELD_BACK(text, subject=provider.client_id)

    def statistics(self) -> dict[str, int]:
        figures = {"providers_held_back": len(self._held_back())}
        for provider, failures in self._failures.most_common(_MAX_SERIES):
            figures[f"provider_failures_total|{provider.client_id}"] = failures
        return figures

    def _held_back(self) -> dict[Session, list[str]]:
        """Return the announced functions that have a sound provider too. If all providers fail, none of them ranks lower."""
        functions = {function for _, function in self._announced}
        covered = {function for function in functions if self._services.has_sound_provider(function)}
        held_back: dict[Session, list[str]] = {}
        for provider, function in self._announced:
            if provider.is_open and function in covered:
                held_back.setdefault(provider, []).append(function)
        return held_back

    def _has_lasted(self, provider: Session, now: float) -> bool:
        if provider.is_silent:
            return now >= self._silences[provider].began_at + _FINDING_AFTER_S
        streak = self.streaks.get(provider)
        return streak is not None and streak.is_confirmed and now >= streak.held_at + _FINDING_AFTER_S


def caller_of(origin: Endpoint, header: Call) -> str:
    """Return a name that the calls of one program share. It is also shown to people."""
    # Each plain HTTP request has a client id of its own, and only its own gateway knows more about its sender.
    if isinstance(origin, Session):
        if origin.is_claimed:
            return repr(origin.client_id)
        return f"HTTP requests from {origin.identity.address or 'this machine'} {origin.who}".rstrip()
    name = repr(header.source[:NAME_BYTES])
    if header.source.startswith("http-"):
        name = "HTTP requests"
    return f"{name} at {origin.node or origin.role}"


def _judged_provider(call: _OpenCall) -> Session | None:
    """Return the provider of a call, or None if the call says nothing about a provider of this gateway."""
    header: Call = call.context.header
    if not isinstance(call.target, Session) or not call.target.is_open:
        return None
    # Stores and the bridge to NATS have findings of their own, and pass on the failures of others.
    if is_reserved(header.function):
        return None
    # The `hold` of a stream gets an empty result even if the stream fails.
    if stream_verb(header.headers) == HOLD:
        return None
    return call.target


def _reason_of(fault: Fault) -> str:
    """Describe a failure for the whole mesh. The message is left out, because it may quote arguments or secrets."""
    fault = fault.cut()
    return f"its calls fail with {fault.type or fault.code}"


def _is_still_quiet(provider: Session, silence: _Silence) -> bool:
    assert provider.askable is not None
    if not provider.is_open or provider.is_held:  # The gateway does not read a held client, so it could not hear the answer.
        return False
    return provider.askable.heard_at <= silence.began_at


def _lengthen(provider: Session, silence: _Silence) -> None:
    """Ping a quiet provider at the first tick, and call it silent from the second on."""
    assert provider.askable is not None
    provider.is_silent = silence.ticks > 0
    if silence.ticks % _TICKS_PER_PING == 0:
        provider.askable.ping()
    silence.ticks += 1
