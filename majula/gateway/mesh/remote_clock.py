"""What a gateway knows of the monotonic clock of another node's gateway, and so of the age of its calls.

The *estimated age* of a call follows from the offset between the two clocks. It is wrong if either clock has stopped or drifted
since the offset was measured. The *proven age* follows from a later reading of the sender's own clock. It may be too low, but it
is never too high. Neither age includes the time that the fastest frame takes.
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
    """The clock of one gateway. A `reading` or `stamped_at` is a time of that clock. All other times are those of our clock.

    Attributes:
        has_waiting_calls: calls of this gateway wait until their age is known, and no other call may overtake them.
    """

    def __init__(self) -> None:
        self.has_waiting_calls = False

        # The last stamp that `strip_timely_stamp` has accepted, and until when further calls with that stamp are timely.
        self._timely_stamp = b""
        self._timely_until = -inf

        # The offset is our clock minus the reading, for the fastest frame.
        self._offset_s = inf
        self._trusted_until = -inf

        # The highest reading, and when it first arrived.
        self._newest = -inf
        self._newest_at = -inf

        # When the last answer to a CLOCK arrived, and how long it took.
        self._answered_at = -inf
        self._round_trip_s: float | None = None

    def observe(self, reading: float, now: float) -> None:
        """Note a reading that may have been in flight for any time."""
        if reading > self._newest:
            self._newest = reading
            self._newest_at = now

        delay_s = now - reading - self._offset_s
        if delay_s < -TOLERANCE_S:
            # No frame is so much faster than the fastest one. Our clock has stopped, perhaps for longer than this frame shows.
            self._trusted_until = -inf
        elif delay_s <= TOLERANCE_S and now < self._trusted_until:
            # A timely frame confirms the offset. It cannot restore trust that has ended, because a drift may hide its delay.
            self._trusted_until = now + TRUSTED_S
        self._offset_s = min(self._offset_s, now - reading)

    def synchronize(self, reading: float, *, asked_at: float, path_rtt_s: float, now: float) -> bool:
        """Take the offset from the answer to a CLOCK. Return whether to ask again at once, because it took unusually long."""
        self.observe(reading, now)
        if asked_at < self._answered_at:
            return False  # It was in flight together with the last answer, and may have shared its stall.

        # The last round trip counts as usual too. Otherwise a path that is slower than its cost would be asked for ever.
        usual_s = max(path_rtt_s, self._round_trip_s or 0.0)
        self._round_trip_s = now - asked_at
        self._answered_at = now
        if self._round_trip_s > 2 * usual_s + TOLERANCE_S:
            return True  # With the offset of a stalled answer, the calls that were stalled with it would look timely.

        self._offset_s = now - reading
        self._trusted_until = now + TRUSTED_S
        return False

    def round_trip_s(self, path_rtt_s: float) -> float:
        """Return the best estimate of the round trip to this gateway."""
        if self._round_trip_s is None:
            return path_rtt_s
        # Either figure can be too high. The last answer may have stalled, and the cost of a metered path exceeds its round trip.
        return min(path_rtt_s, self._round_trip_s)

    def estimated_age_s(self, stamped_at: float, now: float) -> float:
        """Return the age of a call, provided that both clocks have run evenly."""
        sent_before = stamped_at + TICK_S
        return now - self._offset_s - sent_before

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
        """Remove the stamp from the end of a CALL header if the call may begin at once. Otherwise return `tail` unchanged."""
        if self.has_waiting_calls:
            return tail  # This call must not overtake them.

        # All calls of one tick have the same stamp, so only the first of them is examined.
        stamp = tail[-STAMP_BYTES:]
        if stamp != self._timely_stamp or now > self._timely_until:
            stamped_at = read_stamp(stamp[1:].decode("latin-1"))  # The first byte is the msgpack prefix of a string.
            if stamped_at is None:
                return tail
            self.observe(stamped_at, now)
            timely_until = min(stamped_at + TICK_S + self._offset_s + TOLERANCE_S, self._trusted_until)
            if now > timely_until:
                return tail
            self._timely_stamp = stamp
            self._timely_until = timely_until
        return tail[:-STAMP_BYTES]
