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

Once a second, the reasons go into the table `registrations`. They are for people, and no gateway routes by them.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Final

from majula.errors import DeadlineExceeded, InternalError, RemoteError, Unavailable
from majula.findings import PROVIDER_HELD_BACK, Finding
from majula.gateway.egress import Endpoint
from majula.gateway.rpc.abandoned_streams import has_more, stream_id
from majula.gateway.rpc.plans import MAX_TIMEOUT_MS
from majula.gateway.session import Session
from majula.gateway.settings import GatewayLimits
from majula.rpc.pending import PendingCall
from majula.rpc.services import Services
from majula.rpc.streaks import Streak
from majula.wire.calls import HOLD, MAY_DECLINE, OPEN, PULL, stream_verb
from majula.wire.headers import Call, Fault, Result
from majula.wire.reserved import is_reserved

# All other codes are refusals: of the arguments, or for the provider's load.
_FAILURE_CODES: Final = frozenset({RemoteError.code, InternalError.code, Unavailable.code, DeadlineExceeded.code})
_NO_ANSWER: Final = "its calls get no answer in time"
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
        streaks: the streaks by provider and function. It is usually empty, and results then need not be reported here.
    """

    def __init__(self, services: Services, *, limits: GatewayLimits, announce: Callable[[str, bytes], None]) -> None:
        self.streaks: dict[_Offer, Streak] = {}
        self._services = services
        self._limits = limits
        self._announce = announce
        self._silences: dict[Session, _Silence] = {}
        self._announced: dict[_Offer, str] = {}  # the reasons that the table has
        self._failures: Counter[Session] = Counter()

    # --- new calls

    def passes_over(self, provider: Session, function: str, caller: str, now: float) -> bool:
        """Return whether a call that has a choice should go to another provider, because this one keeps failing."""
        streak = self.streaks.get((provider, function))
        return streak is not None and streak.passes_over(caller, now)

    def started(self, call: _OpenCall, now: float) -> None:
        """Note that a call was sent to its provider."""
        streak = self._streak_of(call)
        if streak is not None and self._had_choice(call):
            streak.begin_call(call.id, caller_of(call.origin, call.context.header), now)

    # --- the ends of calls

    def answered(self, call: _OpenCall, result: Result, body: bytes, now: float) -> None:
        """Note the provider's answer to a call."""
        provider = _judged_provider(call)
        if provider is None:
            return
        if result.fault is not None and result.fault.code in _FAILURE_CODES:
            self._add_failure(provider, call, _reason_of(result.fault), now)

        streak = self._streak_of(call)
        if streak is None:
            return
        streak.note_answer()
        header: Call = call.context.header
        verb = stream_verb(header.headers)
        if result.fault is not None:
            streak.add_undecided(call.id, now)
        elif not verb or not has_more(stream_id(header), result.encoding, body):
            del self.streaks[provider, header.function]
        elif verb == OPEN:
            streak.add_first_batch(now)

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
        if not self._limits.provider_failures or not self._had_choice(call):
            return

        streak = self._begin_streak(provider, header.function)
        began_at = call.deadline - timeout_s
        if streak.note_cancel(began_at, now):
            self._add_unanswered(provider, call, now)
        else:
            streak.add_undecided(call.id, now)

    def _add_unanswered(self, provider: Session, call: _OpenCall, now: float) -> None:
        self._add_failure(provider, call, _NO_ANSWER, now)
        # A client of the Go API need not answer pings, so its silence would never end.
        answers_pings = provider.askable is not None and provider.surface != "seed"
        if answers_pings and self._limits.provider_failures:
            self._silences.setdefault(provider, _Silence(now))

    def _add_failure(self, provider: Session, call: _OpenCall, reason: str, now: float) -> None:
        self._failures[provider] += 1
        limit = self._limits.provider_failures
        header: Call = call.context.header
        # A pull names its provider, but the opening of its stream may have had a choice.
        is_pull_of_rival = stream_verb(header.headers) == PULL and self._has_rivals(header.function)
        if limit and (self._had_choice(call) or is_pull_of_rival):
            streak = self._begin_streak(provider, header.function)
            streak.add_failure(call.id, caller_of(call.origin, header), reason, now, limit=limit)

    def _begin_streak(self, provider: Session, function: str) -> Streak:
        """Return the provider's streak, which begins now if it has none."""
        if (provider, function) not in self.streaks:
            self.streaks[provider, function] = Streak()
        return self.streaks[provider, function]

    def _streak_of(self, call: _OpenCall) -> Streak | None:
        if not isinstance(call.target, Session):
            return None
        return self.streaks.get((call.target, call.context.header.function))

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
                self._end_silence(provider)

        for (provider, function), streak in list(self.streaks.items()):
            if not is_enabled or function not in provider.functions or now >= streak.ends_at:
                del self.streaks[provider, function]
        self._announce_reasons(now)

    def end(self, provider: Session) -> None:
        """Forget the failures of a client that is gone. The next tick forgets the rest."""
        self._failures.pop(provider, None)

    def _end_silence(self, provider: Session) -> None:
        del self._silences[provider]
        if provider.is_silent:
            provider.is_silent = False
            # Its calls failed because it was frozen, and that is over.
            for function in provider.functions:
                self.streaks.pop((provider, function), None)

    def _announce_reasons(self, now: float) -> None:
        reasons: dict[_Offer, str] = {}
        for offer, streak in self.streaks.items():
            if now >= streak.held_at + _ANNOUNCED_AFTER_S and streak.was_passed_over(now):
                reasons[offer] = streak.reason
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
        lasting: defaultdict[Session, list[str]] = defaultdict(list)
        for provider, function in self._held_back():
            if self._has_lasted(provider, function, now):
                lasting[provider].append(function)
        for provider, functions in lasting.items():
            named = repr(functions[0])
            if len(functions) > 1:
                named += f" and {len(functions) - 1} more"
            reason = self._announced[provider, functions[0]]
            text = f"the provider {provider.client_id!r} is held back for {named}, because {reason}"
            yield PROVIDER_HELD_BACK(text, subject=provider.client_id)

    def statistics(self) -> dict[str, int]:
        figures = {"providers_held_back": len({provider for provider, _ in self._held_back()})}
        for provider, failures in self._failures.most_common(_MAX_SERIES):
            figures[f"provider_failures_total|{provider.client_id}"] = failures
        return figures

    def _held_back(self) -> list[_Offer]:
        """Return the announced offers whose calls go to a sound provider. If all providers fail, none of them ranks lower."""
        functions = {function for _, function in self._announced}
        covered = {function for function in functions if self._services.has_sound_provider(function)}
        return [(provider, function) for provider, function in self._announced if provider.is_open and function in covered]

    def _has_lasted(self, provider: Session, function: str, now: float) -> bool:
        if provider.is_silent:
            return now >= self._silences[provider].began_at + _FINDING_AFTER_S
        streak = self.streaks.get((provider, function))
        return streak is not None and streak.trials > 0 and now >= streak.held_at + _FINDING_AFTER_S


def caller_of(origin: Endpoint, header: Call) -> str:
    """Return a name that the calls of one program share."""
    if not isinstance(origin, Session):
        return f"{header.source}\n{origin.node}"
    if origin.is_claimed:
        return origin.client_id
    # Each plain HTTP request has a client id of its own.
    return f"\n{origin.who}\n{origin.identity.address}"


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
