"""The budget of a loop turn for work that grows with the number of sessions.

Each kind of work gets a *slice* of every turn, so none starves another, and the loop soon returns to its sockets and to the pings
of its supervisor:

1. Sessions with frames of this turn are written. They come first, so a call does not wait for a broadcast.
2. The *backlog* has the sessions that found no place in that slice, and postponed steps such as ends and sweeps.
3. The current round of `fanout` is delivered.
4. The connections of sessions that have ended are closed.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Callable, Iterator

from majula.gateway.fanout import Fanout
from majula.gateway.session import Session

SLICE_S = 0.01
"""The time of one slice. Its last step may exceed it."""

MAX_SLICE_STEPS = 512
"""The most steps in a slice. The loop does a part of their work later, where the clock does not see it."""

MAX_PROMPT_STEPS = 64
"""The most steps that `run` carries out at once in one turn."""

Step = Callable[[float], None]
"""Work for one session. It gets the time at which it runs."""


class TurnBudget:
    """Spreads the work for many sessions over the turns of the loop.

    Args:
        clock: seconds from any origin. Unlike the loop's time, it must be exact to well below a millisecond.
    """

    def __init__(self, fanout: Fanout, clock: Callable[[], float]) -> None:
        self.backlog: OrderedDict[Session | Step, None] = OrderedDict()
        self.ended: deque[Session] = deque()
        """The sessions whose connections are yet to be closed."""
        self.prompt_steps = 0
        """The steps that have run at once in this turn. `Switch.take_dirty` resets it."""
        self._fanout = fanout
        self._clock = clock
        self._slice_ends_at = 0.0

    def run(self, step: Step, now: float) -> None:
        """Carry out a step at once, or from the backlog if this turn has had many. Equal steps wait there only once."""
        if self.prompt_steps < MAX_PROMPT_STEPS:
            self.prompt_steps += 1
            step(now)
        else:
            self.backlog[step] = None

    def call_after_backlog(self, resume: Callable[[], None]) -> None:
        """Call `resume` when the present backlog is done. If there is none, call it now."""
        if self.backlog:
            self._postpone(resume)
        else:
            resume()

    def charge(self, cost_s: float) -> None:
        """Shorten the current slice, because a connection has left its writing to a task."""
        self._slice_ends_at -= cost_s

    def sessions_to_write(self, dirty: list[Session], now: float) -> Iterator[Session]:
        """Yield the sessions to write in this turn. The time until the caller asks for the next one counts."""
        unwritten = iter(dirty)
        yield from self._slice(unwritten, now)
        self.backlog.update(dict.fromkeys(unwritten))
        if self.backlog:
            yield from self._slice(self._work_off_backlog(now), now)
        if self._fanout.is_pending:
            for resume in self._fanout.begin_turn():
                self._postpone(resume)
            yield from self._slice(self._fanout.advance(now), now)

    def sessions_to_close(self, now: float) -> Iterator[Session]:
        """Yield the sessions whose connections are to be closed in this turn."""
        return self._slice((self.ended.popleft() for _ in range(len(self.ended))), now)

    def _postpone(self, resume: Callable[[], None]) -> None:
        self.backlog[lambda _: resume()] = None

    def _work_off_backlog(self, now: float) -> Iterator[Session | None]:
        while self.backlog:
            entry, _ = self.backlog.popitem(last=False)
            if not isinstance(entry, Session):
                entry(now)
                yield None
            elif entry.is_open:  # Otherwise its connection is lost, or writes the rest when it is closed.
                yield entry

    def _slice(self, steps: Iterator[Session | None], now: float) -> Iterator[Session]:
        """Take steps until the slice is over, and yield their sessions."""
        clock = self._clock
        self._slice_ends_at = clock() + SLICE_S
        for count, session in enumerate(steps, 1):
            if session is not None:
                if session.outbox.backlog:
                    # Retained values are looked up when they are written. They must not overtake older live ones.
                    self._fanout.catch_up(session, now)
                yield session
            if count >= MAX_SLICE_STEPS or clock() >= self._slice_ends_at:
                return
