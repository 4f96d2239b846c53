"""How many jobs a worker with child processes fetches beyond those that it can begin.

A fetch and a verdict each wait for the store's disk, which takes longer than a short job. So while jobs are short and more of
them wait, the worker fetches what its children finish in `_AHEAD_S`. If a long job holds these up, they go back to the store.
"""

from __future__ import annotations

import asyncio
import time

_AHEAD_S = 0.05
_MAX_AHEAD = 64
_WAIT_S = 1.0
_LONG_S = 2 * _AHEAD_S
_DECAY = 0.8  # one long job ends the prefetching, and four short ones begin it again


class Prefetch:
    """The slots of one worker, and how long its jobs take."""

    def __init__(self, concurrency: int) -> None:
        self._concurrency = concurrency
        self._slots = asyncio.Semaphore(concurrency)
        self._job_s = _LONG_S
        self.has_backlog = False
        """Whether the last fetch has got as many jobs as it asked for."""

    @property
    def ahead(self) -> int:
        """The number of jobs to hold besides those that run."""
        # A single slot keeps the order of the jobs. Later ones could pass those that are handed back.
        if self._concurrency == 1 or not self.has_backlog:
            return 0
        return min(self._concurrency * int(_AHEAD_S / self._job_s), _MAX_AHEAD)

    async def take_slot(self) -> float | None:
        """Wait for a free slot, and return the time for `free_slot`. None: the job should go to another worker."""
        try:
            async with asyncio.timeout(_WAIT_S):
                await self._slots.acquire()
        except TimeoutError:
            self._job_s = _LONG_S
            return None
        return time.perf_counter()

    def free_slot(self, taken_at: float) -> None:
        took_s = min(time.perf_counter() - taken_at, _LONG_S)
        self._job_s = max(took_s, self._job_s * _DECAY, _AHEAD_S / _MAX_AHEAD)
        self._slots.release()
