"""The work that a gateway does at intervals, whether or not there is traffic.

`Housekeeping` measures the load, ends sessions whose tokens have expired, and gives a tick to the parts of the switch that need
one. The rules of the load are in `majula.gateway.load`.
"""

from __future__ import annotations

import asyncio
import gc
import time
from collections.abc import Callable

from majula import roles
from majula.actorsystem.actor import MajulaActor
from majula.gateway.load import SAMPLE_S
from majula.gateway.switch import Switch
from majula.messages import auth
from majula.rates import next_tick
from majula.system.process import resident_bytes

# Seconds between two reports of used tokens.
_TOKEN_REPORT_S = 30.0
# A process that uses less of a core than this cannot be overloaded, so its load is measured only once a second.
_IDLE_SHARE = 0.05
# A crowd is arriving if the sessions grow by this many between two ticks.
_ARRIVING_SESSIONS = 32
_NEVER = 1 << 30


class FullCollections:
    """Postpones Python's full garbage collections while a crowd arrives.

    Each blocks the loop for a time that grows with the sessions. A growing heap causes several, and they free next to nothing.
    Sessions cannot grow for long, as their number is limited.
    """

    def __init__(self) -> None:
        self._sessions = 0
        self._usual_thresholds: tuple[int, int, int] | None = None  # set while collections are postponed

    def update(self, sessions: int) -> None:
        """Note the number of sessions at a tick."""
        is_arriving = sessions >= self._sessions + _ARRIVING_SESSIONS
        self._sessions = sessions
        young, middle, old = gc.get_threshold()
        if is_arriving and old != _NEVER:  # Otherwise this gateway, or another one of its process, has postponed them.
            self._usual_thresholds = (young, middle, old)
            gc.set_threshold(young, middle, _NEVER)
        elif not is_arriving and self._usual_thresholds is not None:
            gc.set_threshold(*self._usual_thresholds)
            self._usual_thresholds = None


class Housekeeping:
    """Samples the load of a gateway on a timer of its own, and runs the less frequent checks from the same timer.

    Args:
        actor: the gateway actor.
        switch: its switch.
        wake: schedules a flush of the switch's outboxes.
        now: the loop time at which the gateway began to start.
    """

    def __init__(self, actor: MajulaActor, switch: Switch, *, wake: Callable[[], None], now: float) -> None:
        self._actor = actor
        self._switch = switch
        self._wake = wake
        self._full_collections = FullCollections()
        self._timer: asyncio.TimerHandle  # `start` sets it.

        # The loop time and the process's CPU time at the last sample.
        self._sampled_at = now
        self._cpu_s = time.process_time()

        # When the less frequent checks are due.
        self._tick_at = next_tick(now)
        self._token_report_at = now + _TOKEN_REPORT_S

    def start(self) -> None:
        """Schedule the first sample."""
        self._timer = self._actor.loop.call_later(SAMPLE_S, self._on_timer, self._sampled_at + SAMPLE_S)

    def stop(self) -> None:
        """Cancel the next sample."""
        self._timer.cancel()
        self._full_collections.update(0)

    def _on_timer(self, due_at: float) -> None:
        now = self._actor.loop.time()
        lag_s = now - due_at
        self._schedule_sample(lag_s, now)
        try:
            self._record_load(lag_s)
            if now >= self._tick_at - SAMPLE_S / 2:  # A timer may fire a little early.
                self._tick_at = next_tick(now)
                self._tick(now)
            if now >= self._token_report_at:
                self._token_report_at = now + _TOKEN_REPORT_S
                self._report_used_tokens()
        except Exception as error:
            # The loop would only log the exception, but it must end the actor.
            self._actor.crash(error)

    def _schedule_sample(self, lag_s: float, now: float) -> None:
        """Set the timer for the next sample, which comes later if the process is idle."""
        cpu_s = time.process_time()
        is_punctual = lag_s < _IDLE_SHARE * SAMPLE_S
        was_idle = cpu_s - self._cpu_s < _IDLE_SHARE * (now - self._sampled_at)
        is_overloaded = bool(self._switch.load.reason)
        self._sampled_at = now
        self._cpu_s = cpu_s

        due_at = now + SAMPLE_S
        if is_punctual and was_idle and not is_overloaded:
            due_at = next_tick(now)
        self._timer = self._actor.loop.call_at(due_at, self._on_timer, due_at)

    def _record_load(self, lag_s: float) -> None:
        """Record a sample, and report an event if an overload has begun, changed its reason, or ended."""
        actor = self._actor
        load = self._switch.load
        memory_bytes = resident_bytes()
        has_changed = load.measured(lag_s=lag_s, memory_bytes=memory_bytes)
        if not has_changed:
            return
        lag_ms = round(1_000 * lag_s)
        if load.reason:
            actor.event("gateway.overloaded", gateway=actor.role, reason=load.reason, lag_ms=lag_ms, memory_bytes=memory_bytes)
        else:
            actor.event("gateway.relieved", gateway=actor.role, lag_ms=lag_ms, memory_bytes=memory_bytes)

    def _tick(self, now: float) -> None:
        """Run the checks that are due once a second."""
        switch = self._switch
        self._full_collections.update(len(switch.sessions))
        expired_tokens = switch.accounts.over()
        switch.tokens.end_sessions(expired_tokens, now)
        switch.tokens.end_signed_sessions(now)
        switch.session_changes.followers.tick(now)
        switch.calls.outliers.tick(now)
        if switch.traffic_log is not None:
            switch.traffic_log.tick(now)
        for address, failures, reason in switch.accounts.take_news(now):
            self._actor.event("auth.failed", address=address, gateway=self._actor.role, reason=reason, repeated=failures - 1)
        for refusal in switch.refused_webhooks.take():
            self._actor.event("webhook.refused", gateway=self._actor.role, **refusal._asdict())
        self._wake()

    def _report_used_tokens(self) -> None:
        """Tell the config actor which tokens were used since the last report."""
        used = self._switch.accounts.take_used()
        if used:
            self._actor.send_role(roles.CONFIG, auth.Used(used))
