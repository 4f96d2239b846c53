"""What a gateway knows of the monotonic clock of another node's gateway, and so of the age of its calls.

    estimated age   follows from the offset between the two clocks. It is wrong if either has stopped or drifted since.
    proven age      follows from a later reading of the sender's own clock. It may be too low, but never too high.

Neither includes the time that the fastest frame takes.
"""

from __future__ import annotations

from math import inf
from typing import Final

from majula.wire.deadlines import STAMP_BYTES, TICK_S, read_stamp

TOLERANCE_S: Final = 1.0
"""A shorter delay is taken for jitter, and is not worth a round trip."""

TRUSTED_S: Final = 1_800.0
"""How long an offset holds without a timely frame. Clocks that differ by 500 ppm, NTP's limit, stay within the tolerance."""


class RemoteClock:
    """The clock of one gateway. A `reading` or `stamped_at` is a time of that clock; all other times are of ours."""

    def __init__(self) -> None:
        self.has_waiting_calls = False
        """Calls of this gateway wait until their age is known, and no other may overtake them."""
        self._timely_stamp = b""  # the last one that `strip_timely_stamp` has accepted
        self._timely_until = -inf
        self._offset_s = inf  # our clock minus the reading, for the fastest frame
        self._trusted_until = -inf
        self._newest = -inf  # the highest reading
        self._newest_at = -inf
        self._answered_at = -inf
        self._round_trip_s: float | None = None

    def observe(self, reading: float, now: float) -> None:
        """Note a reading that may have been under way for any time."""
        if reading > self._newest:
            self._newest = reading
            self._newest_at = now
        delay_s = now - reading - self._offset_s
        if delay_s < -TOLERANCE_S:
            self._trusted_until = -inf  # Our clock has stopped, perhaps for longer than this frame shows.
        elif delay_s <= TOLERANCE_S and now < self._trusted_until:
            self._trusted_until = now + TRUSTED_S
        self._offset_s = min(self._offset_s, now - reading)

    def synchronize(self, reading: float, *, asked_at: float, path_rtt_s: float, now: float) -> bool:
        """Take the offset from the answer to a CLOCK. Return whether to ask again at once, because it took unusually long."""
        self.observe(reading, now)
        if asked_at < self._answered_at:
            return False  # It was under way together with the last answer, and may have shared its stall.
        usual_s = max(path_rtt_s, self._round_trip_s or 0.0)
        self._round_trip_s = now - asked_at
        self._answered_at = now
        if self._round_trip_s > 2 * usual_s + TOLERANCE_S:
            return True  # By a stalled answer, the calls that were stalled with it would look timely.
        self._offset_s = now - reading
        self._trusted_until = now + TRUSTED_S
        return False

    def round_trip_s(self, path_rtt_s: float) -> float:
        """Return the lower of two figures that can be too high: the last answer may have stalled, and a path may be metered."""
        return path_rtt_s if self._round_trip_s is None else min(path_rtt_s, self._round_trip_s)

    def estimated_age_s(self, stamped_at: float, now: float) -> float:
        """Return the age of a call, provided that both clocks have run evenly."""
        return now - self._offset_s - (stamped_at + TICK_S)

    def proven_age_s(self, stamped_at: float, now: float) -> float:
        """Return the age that a call has at least."""
        sent_before = stamped_at + TICK_S
        if self._newest < sent_before:
            return 0.0  # The clock may have stopped between that reading and the call.
        return (self._newest - sent_before) + (now - self._newest_at)

    def knows_age(self, stamped_at: float, now: float) -> bool:
        """Return whether there is no reason to think that a call is much older than is proven."""
        unproven_s = self.estimated_age_s(stamped_at, now) - self.proven_age_s(stamped_at, now)
        return now < self._trusted_until and unproven_s <= TOLERANCE_S

    def strip_timely_stamp(self, tail: bytes, now: float) -> bytes:
        """Return the end of a CALL header without its stamp if the call may begin as it is, and else unchanged."""
        if self.has_waiting_calls:
            return tail
        stamp = tail[-STAMP_BYTES:]
        if stamp != self._timely_stamp or now > self._timely_until:
            stamped_at = read_stamp(stamp[1:].decode("latin-1"))
            if stamped_at is None:
                return tail
            self.observe(stamped_at, now)
            timely_until = min(stamped_at + TICK_S + self._offset_s + TOLERANCE_S, self._trusted_until)
            if now > timely_until:
                return tail
            self._timely_stamp = stamp
            self._timely_until = timely_until
        return tail[:-STAMP_BYTES]
