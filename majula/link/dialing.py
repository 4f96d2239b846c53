"""When to dial a peer, and how long to wait after a failure. Slot 0 is the first connection of the link; the further slots carry
bulk and are dialed only while slot 0 is open.

While the first connection is stalled, the slot `SPARE` is dialed beside it. A stall looks the same as a peer that has restarted,
or as a changed address, and only a new connection tells them apart. If the peer admits it, it becomes slot 0.
"""

from __future__ import annotations

from math import inf
from random import Random
from typing import Final, Literal

from majula.identity.verdicts import DUPLICATE_KEY

SPARE: Final = -1

FIRST_S: Final = 0.1
MAX_PAUSE_S: Final = 10.0
STABLE_S: Final = 0.25
"""A connection that was open for so long resets the backoff: the peer is still there, or will be soon."""
UNSTABLE_FAILURES: Final = 3
"""A shorter one counts as so many failures at most, so that it is tried again within a second, but not ten times in one."""

QUICK_ATTEMPTS: Final = 30
QUICK_S: Final = 1.0
"""The longest pause between the first `QUICK_ATTEMPTS` attempts after a sleep, when the network takes a while to return."""
UNANSWERED_S: Final = 2.0
"""An attempt that has waited so long in vain is repeated after this pause at most: the peer may be a laptop about to wake."""
REBOOT_S: Final = 120.0
"""How long after a stable connection a peer that cannot be reached is dialed after `QUICK_S` at most."""

METERED_UNREACHABLE_S = 60.0
METERED_REFUSED_S = 300.0
"""The longest pauses of a metered node. An attempt that is refused costs a whole handshake."""
_OF_THE_LINE: Final = ("timeout", "closed")  # such an end of a handshake is no refusal, but a line that is just returning

SLOW: Final = frozenset(("duplicate", DUPLICATE_KEY, "same_id", "wrong_peer", "version"))
"""Reasons for which an attempt soon after would fail likewise."""

ROUTER_START_S: Final = 2.0
"""The time within which a router that starts has heard of every link."""

DialState = Literal["dialing", "waiting", "connected", "covered", "refused"]


class Backoff:
    """Pauses between attempts: from 0.1 s doubling up to 10 s, each shortened by a random part of up to one half, so that many
    nodes that have lost the same peer do not return at once.

    Args:
        random: draws the jitter.
    """

    __slots__ = ("_failures", "_max_s", "_quick_attempts", "_random")

    def __init__(self, random: Random, *, max_s: float = MAX_PAUSE_S) -> None:
        self._random = random
        self._max_s = max_s
        self._failures = self._quick_attempts = 0

    def woke(self) -> None:
        """The machine has slept: earlier failures say nothing, and the next ones may only mean that it has no network yet."""
        self._failures = 0
        self._quick_attempts = QUICK_ATTEMPTS

    def failed(self, *, open_s: float = 0.0, is_expected: bool = False) -> float:
        """Seconds to wait.

        Args:
            open_s: how long the connection was open before it failed.
            is_expected: the peer should be back soon; see `REBOOT_S`.
        """
        if open_s >= STABLE_S:
            self._failures = 0
        elif open_s > 0.0:
            self._failures = min(self._failures, UNSTABLE_FAILURES)
        pause_s: float = min(self._max_s, FIRST_S * 2.0 ** min(self._failures, 16))
        self._failures += 1
        if self._quick_attempts or is_expected:
            self._quick_attempts = max(0, self._quick_attempts - 1)
            pause_s = min(pause_s, QUICK_S)
        return pause_s * self._random.uniform(0.5, 1.0)

    def slow(self) -> float:
        """Seconds to wait where an early attempt is useless."""
        return MAX_PAUSE_S * self._random.uniform(0.5, 1.0)


def metered_pause_s(failing_s: float, *, was_refused: bool) -> float:
    """The least pause of a metered node whose attempts have failed for so long."""
    if failing_s < REBOOT_S:
        return 0.0
    return min(failing_s / 10, METERED_REFUSED_S if was_refused else METERED_UNREACHABLE_S)


def metered_search_pause_s(failing_s: float) -> float:
    """The least pause of a metered node that has reached no signaling server for so long.

    An attempt tries two ports of each server, so it costs more than one of the channel. When the channel connects, it ends this
    pause.
    """
    return min(failing_s / 2, METERED_REFUSED_S)


class _Slot:
    __slots__ = ("backoff", "began_at", "is_busy", "opened_at", "try_at")

    def __init__(self, random: Random) -> None:
        self.backoff = Backoff(random)
        self.try_at = 0.0  # at once
        self.is_busy = False
        self.began_at = inf  # of the last attempt
        self.opened_at = -1.0  # below 0: not open


class Dialer:
    """Decides when to dial one peer.

    Args:
        connections: how many to keep open.
        random: draws the jitter of the pauses.
        stale_s: how long the peer may take a dead connection for alive, and so refuse the next one as a duplicate. It cannot
            tell a restarted dialer from a second one.
        is_metered: the pauses grow with the length of a failure.
        is_eager: the peer is expected (`REBOOT_S`) also from the first attempt on, and when it is no longer covered.
    """

    def __init__(
        self, *, connections: int, random: Random, stale_s: float = 0.0, is_metered: bool = False, is_eager: bool = False
    ) -> None:
        self._is_eager = self._begins_to_expect = is_eager
        self._is_metered = is_metered
        self._failing_since = inf
        self._stale_s = stale_s
        self._duplicates = 0  # in a row
        self._expected_until = -inf
        self._random = random
        self._connections = connections
        self._slots = {number: _Slot(random) for number in range(SPARE, connections)}
        self._is_stalled = False
        self._is_covered = False
        self._is_stopped = False
        self.reason_code = ""
        """The code with which the last connection has ended. It is empty if the last attempt has made none."""
        self.reason = ""
        """Why the last attempt failed."""
        self._was_refused = False

    def resize(self, connections: int) -> None:
        """Keep another number of connections. Surplus ones stay until they end."""
        self._connections = connections
        for number in range(connections):
            self._slots.setdefault(number, _Slot(self._random))

    def stall(self, is_stalled: bool) -> None:
        """The first connection is stalled, or no longer."""
        self._is_stalled = is_stalled

    def cover(self, is_covered: bool) -> None:
        """Pause dialing while another link of this node is connected to the peer."""
        if self._is_covered and not is_covered:
            self._slots[0].try_at = 0.0
            self._duplicates = 0
            self._failing_since = inf
            self._begins_to_expect = self._is_eager
        self._is_covered = is_covered

    def hurry(self) -> None:
        """End the pause: the peer may be there now."""
        self._slots[0].try_at = self._slots[SPARE].try_at = 0.0

    def woke(self) -> None:
        """The machine has slept; see `Backoff.woke`."""
        self._slots[0].backoff.woke()
        self._failing_since = inf
        self.hurry()

    def router_restarted(self, now: float) -> None:
        """Forget `cover`, which the former router has said; the new one gets the time to say it again."""
        if self._is_covered:
            self._is_covered = False
            self._slots[0].try_at = now + ROUTER_START_S

    def stop(self) -> None:
        """Make no further attempts."""
        self._is_stopped = True

    def due(self, now: float) -> list[int]:
        """The slots to dial now. Report the result of each by `opened` or `failed`."""
        found = [number for number, slot in self._slots.items() if now >= self._try_at(number, slot)]
        for number in found:
            self._slots[number].is_busy = True
            self._slots[number].began_at = now
        return found

    def next_deadline(self) -> float:
        """When `due` returns slots again; inf: never."""
        return min(self._try_at(number, slot) for number, slot in self._slots.items())

    def promote_spare(self) -> None:
        """The first connection has ended, and the spare's attempt goes on as that of slot 0."""
        self._slots[SPARE].is_busy = False
        self._slots[0].is_busy = True

    def opened(self, number: int, now: float) -> None:
        """The connection of this slot has opened."""
        self._slots[number].opened_at = now
        if number == 0:
            self.reason = ""
            self._was_refused = False
            self.reason_code = ""

    def failed(self, number: int, code: str, reason: str, now: float, *, was_refused: bool = False) -> float:
        """The attempt has failed, or the connection has ended. Returns the seconds until the next attempt."""
        slot = self._slots[number]
        if number == SPARE:
            pause_s = QUICK_S * self._random.uniform(0.5, 1.0)
            slot.is_busy = False
            slot.try_at = now + pause_s
            return pause_s
        open_s = now - slot.opened_at if slot.opened_at >= 0 else 0.0
        if open_s >= STABLE_S or self._begins_to_expect:
            self._expected_until = now + REBOOT_S
            self._begins_to_expect = False
        is_expected = code == "unreachable" and now < self._expected_until
        pause_s = slot.backoff.slow() if code in SLOW else slot.backoff.failed(open_s=open_s, is_expected=is_expected)
        if code == "unreachable" and now - slot.began_at >= UNANSWERED_S:
            pause_s = min(pause_s, UNANSWERED_S * self._random.uniform(0.5, 1.0))
        self._duplicates = self._duplicates + 1 if code == "duplicate" else 0
        if self._stale_s and self._duplicates:
            pause_s = min(pause_s, self._stale_s * self._duplicates)  # the peer may have slower heartbeats
        if self._is_metered and number == 0:
            self._failing_since = now if open_s >= STABLE_S else min(self._failing_since, now)
            is_verdict = was_refused and code not in _OF_THE_LINE
            pause_s = max(pause_s, metered_pause_s(now - self._failing_since, was_refused=is_verdict))
        slot.is_busy = False
        slot.opened_at = -1.0
        slot.try_at = now + pause_s
        if number == 0:
            self.reason = reason
            self._was_refused = was_refused
            self.reason_code = "" if code == "unreachable" else code
            self._is_stalled = False
        return pause_s

    @property
    def has_lost_to_another(self) -> bool:
        """Whether the last attempt ended as a duplicate for the first time: the other connection may be about to open here."""
        return self._duplicates == 1

    def state(self) -> DialState:
        """The state of slot 0, for `majula status`."""
        first = self._slots[0]
        if first.opened_at >= 0:
            return "connected"
        if self._is_covered:
            return "covered"
        if first.is_busy or self._slots[SPARE].is_busy:
            return "dialing"
        return "refused" if self._was_refused else "waiting"

    def next_try_s(self, now: float) -> float:
        """Seconds until slot 0 is dialed again; negative: it is not."""
        at = self._try_at(0, self._slots[0])
        return -1.0 if at == inf else max(0.0, at - now)

    def _try_at(self, number: int, slot: _Slot) -> float:
        if slot.is_busy or self._is_stopped or number >= self._connections:
            return inf
        if number == SPARE:
            return slot.try_at if self._is_stalled else inf
        if number == 0:
            # The peer would take two attempts at once for two machines with one key.
            return inf if self._is_covered or self._slots[SPARE].is_busy else slot.try_at
        return slot.try_at if self._slots[0].opened_at >= 0 else inf
