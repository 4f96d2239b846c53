"""Whenever a feature fails for more than 10 s, `majula status` or `majula nodes` names the cause, at the machine where it fails.

A feature may recover while the commands run. So their silence counts only if an attempt fails that began after their answer.
Once they have named a cause, the feature has 5 s more to recover when that has gone. So it has after a stall of a machine that
it needs: each stall is too short to be named, but several in a row add up to more than 10 s.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from math import inf

from tests.netns.long_run.diagnosis import Cause, Diagnosis
from tests.netns.long_run.features import FAR_ENDS
from tests.netns.long_run.records import Attempt

TOLERATED_S = 10.0
_ASK_AGAIN_S = 15.0
_RECOVERY_S = 5.0  # a node that wakes up elects its bridge anew, which takes 3 s
_CALM_FAILURES = 0.02
"""The share of attempts that may fail while nothing is injected. An attempt has 3 s, and shares a slow uplink with copies."""


@dataclass
class Outage:
    """Failed attempts in a row."""

    machine: str
    feature: str
    fault: str  # the words for what was injected when it began
    began_at: float
    ended_at: float = inf
    answered_at: float = -inf  # when the commands last answered
    silent_from: float = inf  # an attempt that begins later and fails needs an explanation
    named: str = ""  # the first explanation
    unexplained: Diagnosis | None = None  # the last answer, if it had no explanation
    is_violation: bool = False


class Outages:
    def __init__(self) -> None:
        self.causes: list[Cause] = []  # the faults since all was last well
        self.long: list[Outage] = []  # all that were long enough to ask
        self.violations: list[str] = []
        self.worked_at: dict[tuple[str, str], float] = {}  # by machine and feature, the begin of the last success
        self.calm: Counter[bool] = Counter()  # the attempts while nothing was injected, by success
        self._open: dict[tuple[str, str], Outage] = {}

    @property
    def fault(self) -> str:
        return ", and ".join(cause.words for cause in self.causes) or "no fault"

    def attempted(self, attempt: Attempt, now: float) -> None:
        key = attempt.machine, attempt.feature
        if not self.causes:
            self.calm[not attempt.error] += 1
        if not attempt.error:
            self.worked_at[key] = attempt.began_at
            if key in self._open:
                self._open.pop(key).ended_at = now
            return
        outage = self._open.setdefault(key, Outage(*key, self.fault, attempt.began_at))
        if self._follows_stall(attempt):
            return
        if outage.unexplained and attempt.began_at > outage.silent_from and not outage.is_violation:
            outage.is_violation = True
            said = "; ".join(map(str, outage.unexplained.signs)) or "all is well"
            self.violations.append(
                f"{outage.feature} fails at {outage.machine} for {now - outage.began_at:.0f} s ({attempt.error})"
                f" by {self.fault}, and the commands say only: {said}"
            )

    def _follows_stall(self, attempt: Attempt) -> bool:
        needed = {attempt.machine, *FAR_ENDS[attempt.feature]}
        recent = [cause for cause in self.causes if attempt.began_at < cause.stalls_until + _RECOVERY_S]
        return any(needed.intersection(cause.machines) for cause in recent)

    def calm_violations(self) -> list[str]:
        failed = self.calm[False]
        if failed > _CALM_FAILURES * self.calm.total():
            return [f"{failed} of {self.calm.total()} attempts have failed without any fault"]
        return []

    def paused(self, machine: str, now: float) -> None:
        """The program of this machine makes no attempts for a while, so nothing fails there."""
        for key in [key for key in self._open if key[0] == machine]:
            self._open.pop(key).ended_at = now

    def due(self, machine: str, now: float) -> list[Outage]:
        """The outages for which the commands have to be asked now."""
        here = [outage for outage in self._open.values() if outage.machine == machine]
        return [outage for outage in here if now - outage.began_at > TOLERATED_S and now - outage.answered_at > _ASK_AGAIN_S]

    def diagnosed(self, due: list[Outage], diagnosis: Diagnosis, now: float) -> None:
        self.violations += [f"{diagnosis.machine} shows {sign} by {self.fault}" for sign in diagnosis.false_signs(self.causes)]
        # The commands take seconds at a frozen node. Their answer also explains the outages that have become due meanwhile.
        later = [outage for outage in self.due(diagnosis.machine, now) if outage not in due]
        for outage in (*due, *(outage for outage in later if diagnosis.explanation(outage.feature, self.causes))):
            signs = diagnosis.explanation(outage.feature, self.causes)
            if outage.answered_at == -inf:
                self.long.append(outage)
            was_explained = bool(outage.named) and outage.unexplained is None
            outage.answered_at = now
            outage.silent_from = now + _RECOVERY_S if was_explained else now
            outage.named = outage.named or "; ".join(map(str, signs))
            outage.unexplained = None if signs else diagnosis
