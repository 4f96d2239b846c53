"""How fast to send: by a model of the path, after BBR (Cardwell and others, 2016).

The model is the highest delivery rate of the last ten round trips, and the shortest round trip of the last ten seconds. Their
product is what the path holds. Only heavy loss is a signal, as these links are for paths that lose packets without being full.

    startup     the pace more than doubles each round trip, until the delivery rate stops growing
    drain       the queue that this has made empties
    probe_bw    at the delivery rate; one round trip in eight is a quarter faster, then it is a quarter slower until the
                queue is empty

After ten seconds without a shortest round trip, the window is half of what the path holds for a moment, so that queues empty
(BBR's ProbeRTT).

A shaper lets a burst pass at full speed, and a lost packet looks like a pause, so the model may promise far more than a slow
path carries. Its window then fills a queue. So when acknowledgements come steadily but late, it forgets high rates and pauses.

Only this side's clock and the sizes of what it has sent go in. What the peer says of its buffer can only slow the sender.
"""

from __future__ import annotations

from collections import deque
from math import inf
from typing import Final, Literal

from majula.kcp.segments import DATAGRAM_BYTES
from majula.rates import FadingSum, RoundTrip

_FIRST_BYTES: Final = 32 * DATAGRAM_BYTES
_LEAST_BYTES: Final = 8 * DATAGRAM_BYTES
_FIRST_RTT_S: Final = 0.1
_START_GAIN: Final = 2.77  # 4 ln 2: the least that doubles the delivery rate in a round trip
_CYCLE: Final = (1.25, 0.75, 1.0, 1.0, 1.0, 1.0, 1.0, 1.0)
_DRAIN_GAIN: Final = 0.5
_MAX_SLOW_ROUNDS: Final = 3  # a queue that lasts longer is of other senders
_ROUNDS: Final = 10
_SHORTEST_FOR_S: Final = 10.0
_MEASURE_S: Final = 0.2

# Both ends are processes, which wait for a processor now and then. Window and bursts allow for so much at least.
SCHEDULING_S: Final = 0.008
_MAX_SLACK_S: Final = 0.25
_BUFFER_SHARE: Final = 0.75  # the rest is for acknowledgements, and for the window's other part on a short path
_RECENT_S: Final = 0.1
_LONG_QUEUE_S: Final = 0.05
_OVERRUN_LOSS: Final = 0.15
_FLOOD_LOSS: Final = 0.5
_LATE_SAMPLES: Final = 3  # in a row; the first ones after a pause are late without a queue


class Rate:
    """The model of one direction.

    Attributes:
        pace: bytes a second to send. window_bytes: under way at most.
        shortest_s, rtt: the shortest round trip, and the smoothed one.
        slack_s: the pause that window and bursts allow for. If acknowledgements come in heaps, as from a busy machine, a window
            without it would limit the delivery rate, which would shrink the window again.
        buffer_bytes: what the buffers of the sockets hold. Less than that is under way beyond the path's part of the window.
    """

    def __init__(self) -> None:
        self.shortest_s = _FIRST_RTT_S
        self.rtt = RoundTrip(_FIRST_RTT_S)
        self.pace = _FIRST_BYTES / _FIRST_RTT_S
        self.window_bytes: float = _FIRST_BYTES
        self.slack_s = SCHEDULING_S
        self.buffer_bytes = inf
        self._late_samples = 0
        self._recent = FadingSum(_RECENT_S)
        self._total = 0
        self._pauses_s = deque([0.0], maxlen=_ROUNDS)  # the longest of each round
        self._phase: Literal["startup", "drain", "probe_bw"] = "startup"
        self._shortest_at = -inf
        self._measure_until = -inf
        self._measured_s = inf
        self._rates = deque([0.0], maxlen=_ROUNDS)  # the highest of each round
        self._round_ends = 0  # with the delivery of what was sent when so many bytes were delivered
        self._round_at = -inf
        self._plateau = 0.0
        self._flat_rounds = 0
        self._step = 0
        self._step_at = -inf

    @property
    def burst_bytes(self) -> float:
        """How much may leave at once after a pause. The receiver may not have read the last burst yet."""
        return min(self.pace * self.slack_s, self.buffer_bytes / 2)

    @property
    def is_slow(self) -> bool:
        """Whether the first window of a new model would fill the path for half a second or more."""
        is_measured = self._phase != "startup" or self.rtt.smoothed_s > _MAX_SLACK_S
        return is_measured and max(self._rates) < 2 * _FIRST_BYTES

    def round_trip(self, seconds: float, silence_s: float, now: float) -> None:
        """One round trip was measured. silence_s: how long nothing was acknowledged before."""
        if self._shortest_at == -inf:
            self.shortest_s = seconds
            self.rtt = RoundTrip(seconds)
        self.rtt.smooth(seconds)
        self._pauses_s[-1] = max(self._pauses_s[-1], min(silence_s, seconds) - self.shortest_s)
        self.slack_s = min(max(SCHEDULING_S, 2 * max(self._pauses_s)), _MAX_SLACK_S)
        is_late = seconds - 2 * self.shortest_s > max(_LONG_QUEUE_S, 3 * silence_s)
        self._late_samples = self._late_samples + 1 if is_late else 0
        if self._measure_until > -inf:
            self._measured_s = min(self._measured_s, seconds)
            if now >= self._measure_until:
                self.shortest_s = self._measured_s
                self._shortest_at = now
                self._measure_until = -inf
        elif seconds <= self.shortest_s:
            self.shortest_s = seconds
            self._shortest_at = now
        elif now - self._shortest_at > _SHORTEST_FOR_S:
            self._measured_s = seconds
            self._measure_until = now + max(_MEASURE_S, 2 * self.rtt.smoothed_s)

    def delivered(
        self, *, before: int, total: int, seconds: float, was_idle: bool, flight_bytes: int, loss: float, now: float
    ) -> None:
        """A segment was acknowledged.

        Args:
            before, total: delivered bytes when it was sent, and now. seconds: the time in which the difference was delivered.
            was_idle: there was not enough to send, so the path may carry more.
            loss: the share of segments that were lost lately.
        """
        if loss > _FLOOD_LOSS and flight_bytes > _FIRST_BYTES:
            was_idle = False  # all that was written fits into the window, but its repetitions fill the path
        is_measuring = self._measure_until > -inf
        if before >= self._round_ends and now - self._round_at >= self.slack_s:
            self._round_ends = total
            self._round_at = now
            self._pauses_s.append(0.0)
            if not was_idle and not is_measuring:
                self._next_round()
        least_s = 1e-4 if total - before >= _LEAST_BYTES else SCHEDULING_S  # a few datagrams pass any shaper at once
        sample = (total - before) / max(seconds, self.shortest_s, least_s)
        if self._late_samples >= _LATE_SAMPLES and flight_bytes > _LEAST_BYTES:
            self._forget_above(2 * sample)
        recent_rate = self._recent.add(total - self._total, now) / _RECENT_S
        self._total = total
        self._rates[-1] = max(self._rates[-1], sample)
        rate = max(self._rates)
        holds = rate * self.shortest_s
        slack_bytes = min(min(rate, recent_rate) * self.slack_s, _BUFFER_SHARE * self.buffer_bytes)
        window = max(_LEAST_BYTES, (holds / 2 if is_measuring else 2 * holds) + slack_bytes)
        if self._phase == "startup":
            self.pace = max(_START_GAIN * rate, _FIRST_BYTES / max(self.rtt.smoothed_s, 1e-3))
            self.window_bytes = max(_FIRST_BYTES, window)
            return
        round_s = max(self.shortest_s, self.slack_s)
        gain = self._next_gain(round_s, now, has_queue=flight_bytes > max(rate * round_s, _LEAST_BYTES))
        least_pace = _LEAST_BYTES / 2 / max(self.rtt.smoothed_s, round_s)
        if loss > _OVERRUN_LOSS and not was_idle:  # a modem with a short queue holds less than these few datagrams
            least_pace = min(least_pace, _CYCLE[0] * rate)
        self.pace = max(gain * rate, least_pace)
        self.window_bytes = window

    def _forget_above(self, max_rate: float) -> None:
        """The path is full."""
        self._rates = deque((min(rate, max_rate) for rate in self._rates), maxlen=_ROUNDS)
        self._pauses_s = deque([0.0], maxlen=_ROUNDS)
        if self._phase == "startup":
            self._phase = "drain"

    def _next_gain(self, round_s: float, now: float, *, has_queue: bool) -> float:
        """Move on through `drain` and the cycle; returns the pace as a share of the delivery rate."""
        if self._phase == "drain":
            if has_queue:
                return _DRAIN_GAIN
            self._phase = "probe_bw"
            self._step = _CYCLE.index(1.0)
            self._step_at = now
        gain = _CYCLE[self._step]
        elapsed_s = now - self._step_at
        if gain > 1:
            is_over = elapsed_s > max(round_s, self.rtt.smoothed_s)  # a sample of the rate spans a real round trip
        elif gain < 1:
            # The highest of noisy samples is too high, so a queue grows in all other steps too.
            is_over = not has_queue or elapsed_s > _MAX_SLOW_ROUNDS * round_s
        else:
            is_over = elapsed_s > round_s
        if is_over:
            self._step = (self._step + 1) % len(_CYCLE)
            self._step_at = now
        return _CYCLE[self._step]

    def _next_round(self) -> None:
        rate = max(self._rates)
        self._rates.append(0.0)
        if self._phase != "startup":
            return
        if rate >= 1.25 * self._plateau:
            self._plateau = rate
            self._flat_rounds = 0
        else:
            self._flat_rounds += 1
            if self._flat_rounds == 3:
                self._phase = "drain"
